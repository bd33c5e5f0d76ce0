-- Tests the console's commands for the sessions, holders and flags of Consul's API.
local child = require "spec.support.child"
local client = require "kvserver.client"
local console = require "spec.support.console"
local json = require "kvserver.json"

local FLAGS <const> = "18446744073709551615"
local NAME <const> = 'pg1 ","Flags":1, é'

-- Sends a write, and returns its decoded response.
local function put(http, target, body)
  local response <const> = assert(http:http("PUT", target, { body = body }))
  assert(response.status == 200, response.body)
  return json.decode(response.body)
end

describe("the commands for Consul's API", function()
  for _, way in ipairs { "the admin socket", "HTTP" } do
    it("show sessions, holders and flags through " .. way, function()
      local w <close> = console.world()
      local url <const> = "http://127.0.0.1:" .. w.node:port()
      local http <close> = client.connect(url)
      local c <close> = console.attach(way == "HTTP" and url or w.path)
      assert.same({ {}, {} }, { c:run "consul.sessions(), consul.locks()" })
      assert.is_nil((c:run "consul.key 'a b/?'"))

      local id <const> = put(http, "/v1/session/create", json.encode { Name = NAME, TTL = "1h" }).ID
      local other <const> = put(http, "/v1/session/create", '{"TTL":"2h","LockDelay":"1.5s","Behavior":"delete"}').ID
      assert.is_true(put(http, ("/v1/kv/a%%20b/%%3F?acquire=%s&flags=%s"):format(id, FLAGS), "v"))
      assert.is_true(put(http, "/v1/kv/z?acquire=" .. other))
      local index <const> = http:put("a b/plain", "v").index

      local sessions <const> = c:run "consul.sessions()"
      assert.equal("session", getmetatable(sessions).columns[1])
      assert.is_true(sessions[1].created < sessions[2].created)
      sessions[1].created, sessions[2].created = nil, nil
      assert.same({
        { session = id, name = NAME, node = "n1", ttl = "1h", lock_delay_ms = 15000, behavior = "release" },
        { session = other, name = "", node = "n1", ttl = "2h", lock_delay_ms = 1500, behavior = "delete" },
      }, sessions)
      local version <const> = http:get("a b/?").modified
      local lock <const> = {
        key = "a b/?", session = id, name = NAME, flags = FLAGS, lock_index = 1, created = version, modified = version,
      }
      assert.same({ lock, { lock }, 2 }, { c:run "consul.key 'a b/?', consul.locks 'a b/', #consul.locks()" })
      assert.same({ key = "a b/plain", flags = "0", lock_index = 0, created = index, modified = index },
        c:run "consul.key 'a b/plain'")

      put(http, "/v1/session/destroy/" .. id)
      assert.same({ {}, 1 }, { c:run "consul.locks 'a b/', #consul.sessions()" })
    end)
  end

  it("need neither memory for the values of the keys nor a temporary file #long", function()
    local w <close> = console.world()
    local http <close> = client.connect("127.0.0.1:" .. w.node:port(), { timeout_ms = 60000 })
    local id <const> = put(http, "/v1/session/create", '{"TTL":"1h","Name":"pg"}').ID
    for i = 1, 80 do assert(http:put("k" .. i, ("v"):rep(1000000)).ok) end
    assert.is_true(put(http, "/v1/kv/k40?acquire=" .. id, ("v"):rep(1000000)))
    local result <const> = child.run({ "--console", w.path, "-X", "-e", [[
      require("kvserver.program").set_memory_max(20000000)
      for _, lock in ipairs(consul.locks()) do print(lock.key .. " " .. lock.name) end]],
    }, nil, { TMPDIR = w.dir.path .. "/missing" })
    assert.same({ code = 0, signal = 0, stdout = "k40 pg\n", stderr = "" }, result)
  end)

  it("show only what the token of the console allows, and name the reason of a refusal", function()
    local w <close> = console.world { tokens = true }
    local c <close> = w:console { rw = true }
    local id <const> = put(c.node:http(), "/v1/session/create", '{"TTL":"1h","Name":"secret"}').ID
    put(c.node:http(), "/v1/kv/app/lock?acquire=" .. id)
    c.node.access.token = c:run "token.create('app', { grants = { ['app/'] = 'r' } }).secret"
    c.node:http():close()
    c.node.http_client = nil
    assert.same({ {}, id }, { c:run "consul.sessions(), consul.key('app/lock').session" })
    assert.is_nil((c:run "consul.key('app/lock').name"))
    assert.matches("consul.locks: Permission denied", c:fail "consul.locks()", 1, true)
  end)
end)
