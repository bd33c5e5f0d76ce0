-- Tests the admin commands `import` and `export` on clusters in this process, in virtual time.
local arguments = require "kvserver.base.arguments"
local client = require "kvserver.client"
local directory = require "spec.support.directory"
local export = require "kvserver.admin.transfer.export"
local import = require "kvserver.admin.transfer.import"
local link = require "kvserver.admin.transfer.link"
local nodes = require "spec.support.nodes"
local remote = require "kvserver.tools.console.remote"
local spool = require "kvserver.admin.transfer.spool"
local task = require "kvserver.task"

local RETRY_MS <const> = 600000

local World = {}
World.__index = World

-- Starts three nodes. The endpoints of the connection begin with a follower.
local function world(options)
  local cluster <const> = nodes.cluster(options)
  local leader <const>, others <const> = cluster:wait_leader()
  local self <const> = setmetatable({
    cluster = cluster, leader = leader, dir = directory.new(), warnings = {}, warn = arguments.warn,
    block_bytes = spool.BLOCK_BYTES, open = link.open,
    endpoints = table.concat({ cluster.peers[others[1]], cluster.peers[leader], cluster.peers[others[2]] }, ","),
  }, World)
  self.node = assert(remote.new(self.endpoints, { client_id = true, retry_ms = RETRY_MS, token = false }))
  function arguments.warn(text) self.warnings[#self.warnings + 1] = text end
  return self
end

function World:import(text, options)
  self.dir:write("in", text)
  return import.run(self.node, self.dir.path .. "/in", options)
end

function World:export(options)
  export.run(self.node, self.dir.path .. "/out", options)
  return self.dir:read "out"
end

function World:assert_refused(text, message)
  local last <const> = self.cluster.servers[self.leader]:status().last_index
  assert.matches(message, tostring(select(2, pcall(self.import, self, text))), 1, true)
  assert.equal(last, self.cluster.servers[self.leader]:status().last_index)
end

function World:__close()
  arguments.warn, spool.BLOCK_BYTES, link.open = self.warn, self.block_bytes, self.open
  self.node:close()
  getmetatable(self.cluster).__close(self.cluster)
  self.dir:remove()
end

local function lines(count, prefix)
  local list <const> = {}
  for i = 1, count do list[i] = ('{"key":"%s%05d","value":"%d"}\n'):format(prefix or "k", i, i) end
  return table.concat(list)
end

describe("import and export", function()
  it("give back an export of Consul byte for byte, also through JSON Lines", function()
    local w <close> = world()
    local items <const> = {}
    for i = 1, 70 do -- more keys with flags than fit into one transaction
      items[i] = ('\t{\n\t\t"key": "/a\\u0026%02d",\n\t\t"flags": %s,\n\t\t"value": "%s"\n\t}'):format(i,
        i == 1 and "0" or "18446744073709551615", i % 2 == 0 and "/wA=" or "")
    end
    local text <const> = "[\n" .. table.concat(items, ",\n") .. "\n]\n"
    assert.same({ keys = 70, format = "consul" }, w:import(text))
    assert.equal(text, w:export { format = "consul" })
    w:import(w:export(), { prefix = "copy" })
    assert.equal(text, w:export { format = "consul", prefix = "copy", strip_prefix = true })
    assert.equal("[]\n", w:export { format = "consul", prefix = "none" })
    assert.same({}, w.warnings)
  end)

  it("warn about flags and TTLs that an export lacks", function()
    local w <close> = world()
    w:import "key,value,flags,ttl_ms\na,1,7,\nb,2,,600000\n"
    assert.equal(600000, w.node:http():lease(w.node:http():get("b").lease).ttl_ms)
    w:export { prefix = "a" }
    assert.same({}, w.warnings)
    assert.equal("key,value\na,1\nb,2\n", w:export { format = "csv" })
    assert.matches("^the format csv has no flags.*\nsome of the keys have a TTL", table.concat(w.warnings, "\n"))
  end)

  it("survive the crash of the leader between two batches", function()
    local w <close> = world()
    spool.BLOCK_BYTES = 1000
    local text <const>, batches = lines(300), 0
    function link.open(...)
      local to <const> = w.open(...)
      local send <const> = to.send
      function to.send(_, method, path, request)
        batches = batches + (path == "/kv/mput?mode=sync" and 1 or 0)
        if batches == 3 and w.cluster.servers[w.leader] then w.cluster:crash(w.leader) end
        return send(to, method, path, request)
      end
      return to
    end
    assert.equal(300, w:import(text).keys)
    assert.is_nil(w.cluster.servers[w.leader])
    assert.equal(text, w:export())
  end)
end)

describe("an import", function()
  it("writes nothing if the last line is bad, too large for the node, or contradicts an earlier one", function()
    local w <close> = world { max_value_bytes = 100, max_key_bytes = 50 }
    spool.BLOCK_BYTES = 500
    local good <const> = lines(50)
    w:assert_refused(good .. '{"key":"z"', "line 51: invalid JSON")
    w:assert_refused(good .. '{"key":"","value":"1"}', "line 51: the key is empty")
    w:assert_refused(good .. '{"key":"a\\u0000","value":"1"}', "in UTF-8, without NUL")
    w:assert_refused(good .. '{"key":"z","value":"1","ttl_ms":1}', "line 51: ttl_ms: expected an integer from 500")
    w:assert_refused(good .. ('{"key":"z","value":"%s"}'):format(("v"):rep(101)), 'line 51: "z": too_large')
    w:assert_refused(good .. ('{"key":"%s","value":""}'):format(("k"):rep(51)), "--max-key-bytes")
    w:assert_refused(good .. '{"key":"k00007","value":"x"}',
      'line 51: the key "k00007" already has another value in line 7')
    assert.equal(50, w:import(good .. good, { dry_run = true }).keys)
    assert.equal("", w:export())
  end)

  it("writes nothing if the token may not write one of the keys", function()
    local w <close> = world { tokens = true }
    local admin <close> = client.connect(w.cluster.peers[w.leader],
      { token = w.cluster.servers[w.leader]:console_secret(), retry_ms = RETRY_MS })
    w.node:close()
    w.node.access.token = admin:create_token({ id = "app", grants = { ["app/"] = "rw", z = "r" } }).secret
    w:assert_refused(lines(3, "app/") .. lines(1, "z"), 'line 4: forbidden: the token may not write the key "z00001"')
    w:import(lines(3, "app/"))
    assert.equal(lines(3, "app/"), w:export { prefix = "app/" })
  end)

  it("makes its requests smaller for a node with a low limit", function()
    local w <close> = world { max_body_bytes = 4096, max_value_bytes = 1024, max_key_bytes = 100 }
    w:import(lines(500))
    assert.equal(lines(500), w:export())
  end)
end)

describe("an export", function()
  it("shows one moment while a client writes", function()
    local w <close> = world()
    w:import(lines(10001)) -- more than one page of a listing
    local c <const>, writes = w.cluster:client(w.leader), 0
    c:mput { a = "0", z = "0" }
    local writer <const> = task.spawn(function()
      while writes >= 0 do
        writes = writes + 1
        c:mput { a = tostring(writes), z = tostring(writes) }
      end
    end)
    local text <const> = w:export { format = "env" }
    writer:cancel()
    assert.equal(assert(text:match "^a=(%d+)\n"), text:match "\nz=(%d+)\n$")
  end)

  it("leaves the old file if a key does not fit the format", function()
    local w <close> = world()
    w:import '{"a":"1","b c":"2"}'
    w.dir:write("out", "old")
    assert.error_matches(function() w:export { format = "env" } end, '"b c": the format env has no way')
    assert.same({ "old", { "in", "out" } }, { w.dir:read "out", w.dir:names() })
  end)
end)
