-- Tests a Lua client that several tasks share, and calls whose task is cancelled.
local client = require "kvserver.client"
local fake_server = require "spec.io.fake_server"
local httpclient = require "kvserver.httpclient"
local kv = require "kvserver.scenario"
local server = require "kvserver.server"
local task = require "kvserver.task"
local verdicts = require "spec.support.verdicts"
local virtual_time = require "spec.support.virtual_time"

local SOON_MS <const> = 20000

local function silent_node()
  return fake_server.start(function() end)
end

local function addresses(...)
  return "127.0.0.1:" .. table.concat({ ... }, ",127.0.0.1:")
end

local function read_in_tasks(c, count)
  local tasks <const>, codes <const> = {}, {}
  for i = 1, count do tasks[i] = task.spawn(c.get, c, "k") end
  for i = 1, count do codes[i] = (tasks[i]:join() or {}).err_code end
  return codes
end

describe("a Lua client with a silent node", function()
  virtual_time.use()

  it("takes all its tasks to the next node", function()
    local silent <close> = silent_node()
    local node <close> = assert(server.start { listen = "127.0.0.1:0" })
    local c <close> = client.connect(addresses(silent.port, node:port()), { retry_ms = SOON_MS })
    assert.same({ "not_found", "not_found" }, read_in_tasks(c, 2))
    assert.equal(1, #silent.connections)
  end)

  for name, leave in pairs {
    ["two reads without retries"] = function(c) read_in_tasks(c, 2) end,
    ["a lock"] = function(c) assert(c:lock "l"):release() end,
    ["a watch"] = function(c) assert(c:watch "k"):close() end,
  } do
    it("does not return there after " .. name, function()
      local silent <close> = silent_node()
      local node <close> = assert(server.start { listen = "127.0.0.1:0" })
      local c <close> = client.connect(addresses(silent.port, node:port()))
      leave(c)
      assert.equal("not_found", assert(c:get "k").err_code)
    end)
  end

  it("skips a silent leader to which another task has moved it", function()
    local leader <close> = silent_node()
    local follower <close> = fake_server.start(function(connection)
      connection:write(("HTTP/1.1 307 X\r\nLocation: http://%s/kv/k\r\nContent-Length: 0\r\n\r\n")
        :format(addresses(leader.port)))
    end)
    local node <close> = assert(server.start { listen = "127.0.0.1:0" })
    local c <close> = client.connect(addresses(follower.port, leader.port, node:port()))
    local reader <const> = task.spawn(c.get, c, "k")
    assert(task.wait_until(function() return leader.connections[1] end, SOON_MS))
    c:leave_node()
    reader:join()
    assert.equal("not_found", assert(c:get "k").err_code)
  end)
end)

describe("a client of a scenario", function()
  it("stays at the node that one task has found, when the attempt of another task times out", function()
    verdicts.expect("pass", nil, function(c)
      local leader <const>, shared <const> = c:wait_leader(), c:client { timeout = "30s" }
      assert.is_true(shared:put("k", "v").ok)
      leader:pause()
      local late <const> = {}
      for i = 1, 3 do late[i] = kv.spawn(function() return shared:get("k", { timeout_ms = 100 + 300 * i }) end) end
      local found <const> = shared:get("k", { timeout_ms = 50, read = "stale" }).node
      assert.equal(found, late[1]:join().attempts[2].node)
      for i = 2, 3 do assert.equal("v", late[i]:join().value) end
    end)
  end)
end)

describe("a cancelled call of the Lua client", function()
  virtual_time.use()

  -- Returns a client, and the set of the open connections of this client and of its locks and watches.
  local function connect(port)
    local open <const> = {}
    return client.connect(addresses(port), { open = function(options)
      local connection <const> = httpclient.open(options)
      open[connection] = true
      return {
        request = function(_, request) return connection:request(request) end,
        close = function()
          open[connection] = nil
          connection:close()
        end,
      }
    end }), open
  end

  local function cancel(f, ...)
    local call <const> = task.spawn(f, ...)
    task.sleep(100)
    assert.equal("waiting", call:status())
    call:cancel()
    assert(task.wait_until(function() return call:status() == "cancelled" end, SOON_MS))
  end

  for name, argument in pairs { changes = { key = "k" }, watch = "k", lock = "k" } do
    it("closes its connection to a silent node: " .. name, function()
      local silent <close> = silent_node()
      local c <close>, open <const> = connect(silent.port)
      cancel(c[name], c, argument)
      assert.is_nil(next(open))
    end)
  end

  it("closes the connections with which it has waited for a lock, and no others", function()
    local node <close> = assert(server.start { listen = "127.0.0.1:0" })
    local c <close>, open <const> = connect(node:port())
    assert.is_true(c:put("k", "held").ok)
    local own <const> = next(open)
    cancel(c.changes, c, { key = "k" })
    for _, fair in ipairs { false, true } do cancel(c.lock, c, "k", { fair = fair }) end
    assert.same({ [own] = true }, open)
    assert.same({}, c:scan { prefix = "k#queue/" }.entries)
  end)

  it("differs from a finished poll, which keeps its connection", function()
    local node <close> = assert(server.start { listen = "127.0.0.1:0" })
    local c <close>, open <const> = connect(node:port())
    assert(c:changes { key = "k", wait_ms = 0 })
    assert.is_not_nil(next(open))
  end)

  it("does not leave its response to the next call", function()
    local node <close> = fake_server.start(function(connection, input)
      if not input:find "/kv/b" then return end
      for value in input:gmatch "/kv/(%a)" do
        connection:write(('HTTP/1.1 200 OK\r\nContent-Length: 13\r\n\r\n{"value":"%s"}'):format(value))
      end
    end)
    local c <close> = connect(node.port)
    cancel(c.get, c, "a")
    assert.equal("b", c:get("b").value)
  end)
end)
