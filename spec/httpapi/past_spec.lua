-- Tests the recent past: reads with `at`, and watches with `previous`.
local http = require "spec.support.http"
local json = require "kvserver.json"
local openapi = require "spec.support.openapi"
local seeded = require "spec.support.seeded"
local sim = require "kvserver.sim"
local sim_worlds = require "spec.support.sim_worlds"
local wait_until = require "spec.support.wait_until"

local function write(node, line, body)
  local response <const> = node:ask(line, body and json.encode(body))
  assert.equal(200, response.status, response.body)
  return math.tointeger(response.headers["x-raft-index"])
end

local function put(node, key, value) return write(node, "PUT /kv/" .. key, { value = value }) end
local function read(node, line) return json.restore_bytes(json.decode(node:ask(line).body)) end

local function essence(response)
  local headers <const> = response.headers
  return { response.status, response.body, headers.etag, headers["content-type"], headers["x-raft-index"],
    headers.vary }
end

-- Sends requests now. Returns a function that expects the same responses for `at` = index.
local function remember(node, index, requests)
  local responses <const> = {}
  for i, request in ipairs(requests) do responses[i] = essence(node:ask(request[1], request[2], request[3])) end
  return function()
    for i, request in ipairs(requests) do
      local line <const> = request[1] .. (request[1]:find "?" and "&at=" or "?at=") .. index
      assert.same(responses[i], essence(node:ask(line, request[2], request[3])), line)
    end
  end
end

describe("a read with `at`", function()
  it("gets the response that a read at this index got, in every form", function()
    local node <close> = http.node()
    local etag <const> = ('"%d"'):format(put(node, "a", "old"))
    put(node, "empty", "")
    local index <const> = put(node, "long", ("\xff"):rep(100000))
    local check <const> = remember(node, index, {
      { "GET /kv/a" }, { "GET /kv/a?raw" }, { "GET /kv/empty?raw" }, { "GET /kv/long" }, { "GET /kv/long?raw" },
      { "GET /kv/new?raw" }, { "GET /kv/a", nil, { "If-None-Match: " .. etag } }, { "GET /kv" },
      { "GET /kv/a", nil, { "If-Match: " .. etag } }, { "POST /kv/mget", '{"keys":["new","long","a","a"]}' },
    })
    check()
    write(node, "DELETE /kv?all=true")
    put(node, "new", "1")
    local newer <const> = put(node, "a", "newer")
    check()
    assert.equal(412, node:ask("GET /kv/a?at=" .. index, nil, { ('If-Match: "%d"'):format(newer) }).status)
    assert.same({}, read(node, "GET /kv?at=0").entries)
  end)

  it("is exact after random changes that need many steps", seeded.run(function(random)
    local node <close> = http.node()
    local function key() return ("%04d"):format(random.int(0, 3999)) end
    local checks <const> = {}
    for round = 1, 5 do
      local entries <const>, keys <const> = {}, {}
      for i = 1, 900 do entries[i] = { key = key(), value = ("v"):rep(round) } end
      for i = 1, 2500 do keys[i] = key() end
      write(node, "DELETE /kv?prefix=" .. random.int(0, 3))
      local requests <const> = { { "POST /kv/mget", json.encode { keys = keys } }, { "GET /kv?limit=10000" } }
      for i = 3, 12 do
        requests[i] = { ("GET /kv?prefix=%s&after=%s&limit=%d&keys_only=%s"):format(key():sub(1, random.int(0, 1)),
          key(), random.pick { 1, 7, 300 }, random.chance(50)) }
      end
      checks[round] = remember(node, write(node, "POST /kv/mput", { entries = entries }), requests)
    end
    for _, check in ipairs(checks) do check() end
  end))

  it("fills a page by the sizes of the old values", function()
    local node <close> = http.node()
    local function put_all(value)
      for i = 1, 6 do put(node, i, value) end
      return remember(node, put(node, "last", ""), { { "GET /kv" } })
    end
    put(node, "0", ("x"):rep(70000))
    local check_small <const> = put_all "small"
    put(node, "0", "") -- the first step ends here, before it has seen the small values
    local check_large <const> = put_all(("x"):rep(900000))
    check_small()
    write(node, "DELETE /kv?all=true")
    check_large()
  end)

  it("shows the lease of a key, but no remaining time", function()
    local node <close> = http.node()
    local index <const> = write(node, "PUT /kv/a?ttl=1h", { value = "1" })
    local expected <const> = read(node, "GET /kv/a")
    expected.expires_in_ms = nil
    assert.same(expected, read(node, "GET /kv/a?at=" .. index))
    put(node, "a", "2")
    assert.same(expected, read(node, "GET /kv/a?at=" .. index))
  end)

  it("lists the time that each lease has left now, with `remaining`", function()
    local node <close> = http.node()
    local lease <const> = write(node, "POST /leases", { ttl = "1h" })
    write(node, "PUT /kv/changed", { value = "1", lease = lease })
    write(node, "PUT /kv/ended?ttl=1h", { value = "1" })
    put(node, "permanent", "1")
    local index <const> = write(node, "PUT /kv/same", { value = "1", lease = lease })
    put(node, "changed", "2")
    write(node, "DELETE /kv/ended")
    for _, query in ipairs { "", "&keys_only=true" } do
      local has_time <const> = {}
      for _, entry in ipairs(read(node, "GET /kv?remaining=true&at=" .. index .. query).entries) do
        has_time[entry.key] = entry.expires_in_ms and entry.expires_in_ms > 0
      end
      assert.same({ changed = true, ended = false, same = true }, has_time)
    end
  end)

  it("shows the session that held a key only with `holders`, and in `previous`", function()
    local node <close> = http.node()
    local function hold(key, session)
      local id <const> = json.decode(node:ask("PUT /v1/session/create", json.encode(session)).body).ID
      assert.equal("true", node:ask(("PUT /v1/kv/%s?acquire=%s"):format(key, id), "1").body:match "%a+")
      return id
    end
    local ended <const> = hold("ended", { Behavior = "delete", TTL = "1h" })
    hold("same", {})
    local index <const> = put(node, "permanent", "1")
    local plain <const> = read(node, "GET /kv")
    assert.equal(200, node:ask("PUT /v1/session/destroy/" .. ended).status)
    assert.same(plain, read(node, "GET /kv?remaining=true&at=" .. index))
    local sessions <const> = {}
    for _, entry in ipairs(read(node, "GET /kv?holders=true&at=" .. index).entries) do
      sessions[entry.key] = entry.session
    end
    assert.same({ ended = { behavior = "delete", ttl_ms = 3600000 }, same = { behavior = "release", ttl_ms = 0 } },
      sessions)
    local events <const> = read(node, "GET /watch?prefix=&previous=true&after=" .. index).events
    assert.same(sessions.ended, events[1].changes[1].previous.session)
  end)

  it("gets 410 outside of the history, with the first index that it has", function()
    local node <close> = http.node { watch_history_bytes = 4096 }
    local api <const>, first <const> = openapi.load(node), put(node, "a", "1")
    for _ = 1, 10 do put(node, "a", ("x"):rep(900)) end
    for name, body in pairs { ["GET /kv/{key}"] = false, ["GET /kv"] = false, ["POST /kv/mget"] = '{"keys":["a"]}' } do
      local function ask(at) return node:ask(name:gsub("{key}", "a") .. "?at=" .. at, body or nil) end
      for at, text in pairs { [first] = "not reach back", [first + 11] = "not reached", [1 << 62] = "not reached" } do
        local response <const> = ask(at)
        assert.equal(410, response.status)
        assert.matches(text, response.body)
        api:check(api.operations[name], response)
        local oldest <const> = json.decode(response.body).first_index - 1
        assert.same({ 410, 200 }, { ask(oldest - 1).status, ask(oldest).status })
      end
    end
  end)

  it("gets no 410 from a follower that is only behind", function()
    local world <close> = sim.world { seed = 1, nodes = 3 }
    local leader <const> = sim_worlds.await_start(world)
    local follower <const> = sim_worlds.other_than(world, leader)
    local function set(value) return sim_worlds.ask(world, leader, { op = "put", key = "a", value = value }).index end
    local function get(at, policy)
      return sim_worlds.ask(world, follower, { op = "get", key = "a", read = policy, at = at })
    end
    local applied <const> = set "1"
    assert.equal("1", get(applied, "readindex").value)
    sim_worlds.isolate(world, follower)
    assert.matches("^50[34]$", tostring(get(set "2", "stale").status))
    assert.equal("1", get(applied, "stale").value)
  end)

  it("gets 503 while clients that do not read hold the memory, and succeeds when they have left", function()
    local node <close> = http.node { watch_history_bytes = 5 << 20 }
    for i = 1, 4 do node:ask("PUT /kv/" .. i .. "?raw", ("\1"):rep(1000000)) end
    local at <const>, slow <const> = write(node, "DELETE /kv?all=true") - 1, {}
    local head
    repeat
      slow[#slow + 1] = node:connect()
      slow[#slow]:send(http.request("GET /kv?at=" .. at))
      head = slow[#slow]:expect "\r\n\r\n"
    until #slow == 30 or not head:find "^HTTP/1.1 200"
    assert.matches("^HTTP/1.1 503.*Retry%-After", head)
    assert.matches("memory for reads of the past", slow[#slow]:expect "}")
    for _, connection in ipairs(slow) do connection:__close() end
    wait_until(function() return node:ask("GET /kv?keys_only=true&at=" .. at).status == 200 end)
  end)

  it("is refused where it would have no effect", function()
    local node <close> = http.node()
    assert.equal(400, node:ask("GET /kv/a?at=yesterday").status)
    assert.equal(400, node:ask("PUT /kv/a?at=1", '{"value":"1"}').status)
    assert.equal(400, node:ask("POST /kv/mget", '{"keys":["a"],"at":1}').status)
    assert.equal(400, node:ask("PUT /kv/a", '{"value":"1","at":"noon"}').status)
  end)
end)

describe("a watch with `previous`", function()
  it("has the replaced entry in each change, also with long values", function()
    local node <close> = http.node()
    local text <const>, bytes <const> = ("x€"):rep(40000), ("\xff"):rep(100000)
    local first <const>, second <const> = put(node, "a", text), put(node, "a", bytes)
    write(node, "DELETE /kv/a")
    local api <const>, line <const> = openapi.load(node), "GET /watch?key=a&after=0&previous=true"
    api:check(api.operations["GET /watch"], node:ask(line))
    local events <const> = read(node, line).events
    assert.equal(json.null, events[1].changes[1].previous)
    assert.same({ { op = "put", key = "a", value = bytes, created = first, modified = second,
      previous = { key = "a", value = text, created = first, modified = first } } }, events[2].changes)
    assert.same({ { op = "delete", key = "a", reason = "deleted",
      previous = { key = "a", value = bytes, created = first, modified = second } } }, events[3].changes)
  end)

  it("ends with `compacted` if only the previous entries are gone", function()
    local node <close> = http.node { watch_history_bytes = 4096 }
    local before <const> = put(node, "a", ("x"):rep(5000))
    local stream <close> = node:connect()
    stream:send(http.request("GET /watch?prefix=&previous=true", nil, { "Accept: text/event-stream" }))
    stream:expect "event: progress"
    local index <const> = write(node, "POST /txn", { ["then"] = { { put = "new", value = "" }, { delete = "a" } } })
    assert.not_matches("event: change", stream:expect "event: compacted")
    assert.equal(1, #read(node, "GET /watch?prefix=&after=" .. before).events)
    for _, line in ipairs { "GET /watch?prefix=&previous=true&after=", "GET /kv/a?at=" } do
      local response <const> = node:ask(line .. before)
      assert.same({ 410, index + 1 }, { response.status, json.decode(response.body).first_index })
    end
  end)
end)
