-- Tests nodes with injected disk faults. The specs check the responses to clients, and the data after the faults.
local admin_client = require "kvserver.admin_client"
local child = require "spec.support.child"
local client = require "kvserver.client"
local directory = require "spec.support.directory"
local nodes = require "spec.support.nodes"
local own_address = require "spec.support.own_address"
local server = require "kvserver.server"
local task = require "kvserver.task"
local virtual_time = require "spec.support.virtual_time"
local wait_until = require "spec.support.wait_until"

local LONG_MS <const> = 60000

-- Starts a single node with its own data directory. To restart the node, call `close` and then `start`.
local function world()
  local dir <const> = directory.new()
  local self <const> = {}
  function self.start()
    self.node = assert(server.start { listen = own_address.ANY_PORT, data = dir.path .. "/d", segment_bytes = 65536,
      enable_faults = true, request_timeout_ms = LONG_MS })
    wait_until(function()
      local status <const> = self.node:status()
      return status.role == "leader" and status.last_applied == status.last_index
    end)
    self.client = client.connect { host = own_address.HOST, port = self.node:port() }
  end
  -- Slows the disk, writes "k", and waits until the write is in the log and a sync is delayed. Returns its task.
  function self.start_put(value, faults)
    local index <const>, syncs <const> = self.node:status().last_index, self.node:faults().disk.slow_syncs
    self.node:fault_disk(faults or { slow_ms = LONG_MS })
    local put <const> = task.spawn(self.client.put, self.client, "k", value, { timeout_ms = LONG_MS })
    wait_until(function()
      return self.node:status().last_index > index and self.node:faults().disk.slow_syncs > syncs
    end)
    return put
  end
  -- Lets the node answer a later request, closes the node, and checks that the write has got no response.
  function self.assert_unanswered(put)
    local other <close> = client.connect { host = own_address.HOST, port = self.node:port() }
    assert(other:http("GET", "/livez", { timeout_ms = LONG_MS }))
    self.node:close()
    assert.is_nil((put:join()))
  end
  function self.close()
    self.client:close()
    self.node:close()
  end
  self.start()
  return setmetatable(self, {
    __close = function()
      self.close()
      dir:remove()
    end,
  })
end

describe("a node whose disk is full", function()
  it("answers writes with 507, still answers reads, and accepts writes again once there is space", function()
    local w <close> = world()
    local value <const> = ("v"):rep(10000)
    -- A node that is still preparing a spare segment notices the full disk at once, and refuses even the next write.
    assert.is_true(w.client:put("k0", value).ok)
    w.node:fault_disk { full = true }
    local written = 1
    local refused = wait_until(function()
      local result = w.client:put("k" .. written, value)
      if not result.ok then return result end
      written = written + 1
    end)
    assert.same({ 507, "disk_full" }, { refused.status, refused.err_code })
    assert.equal(value, w.client:get("k" .. written - 1).value)
    w.node:fault_disk {}
    wait_until(function() return w.client:put("k", value).ok end)
  end)
end)

describe("a node whose disk is slow", function()
  it("acknowledges a write only after the slow sync is complete", function()
    local w <close> = world()
    w.node:fault_disk { slow_ms = 100 }
    local start_ms <const> = task.now_ms()
    assert.is_true(w.client:put("k", "v").ok)
    assert.is_true(task.now_ms() - start_ms >= 100)
    assert.is_true(w.node:faults().disk.slow_syncs > 0)
  end)

  it("acknowledges a waiting write as soon as the fault ends, and can stop without waiting for the disk", function()
    local w <close> = world()
    local put <const> = w.start_put "v"
    w.node:fault_disk {}
    assert.is_true(put:join().ok)
    local start_ms <const> = task.now_ms() -- a stop that waited for the sync would take all of LONG_MS
    local unsynced <const> = w.start_put "w"
    w.close()
    unsynced:join()
    w.start()
    assert.is_true(task.now_ms() - start_ms < LONG_MS)
  end)
end)

describe("a node whose syncs fail", function()
  it("acknowledges no more writes, and reports the error", function()
    local _ <close> = virtual_time.start()
    local w <close> = world()
    assert.is_true(w.client:put("k", "kept").ok)
    w.node:fault_disk { fail_sync = true }
    local put <const> = task.spawn(function() return w.client:put("k", "lost", { timeout_ms = 500 }) end)
    assert.matches("the call failed (injected fault)", w.node:wait_failed(), 1, true)
    w.node:fault_disk {}
    local result = put:join()
    assert.is_true(not result or not result.ok)
    assert.is_nil((w.client:put("k", "lost", { timeout_ms = 100 }) or {}).ok or nil)
  end)
end)

describe("a node that loses power", function()
  it("keeps its acknowledged writes, and loses a write that was not synced", function()
    local w <close> = world()
    local index
    for i = 1, 20 do index = w.client:put("k" .. i, ("v"):rep(5000) .. i).index end
    local digest <const> = w.node:stats().keys_digest
    local put <const> = w.start_put "never acknowledged"
    assert.is_true(w.node:fault_lose())
    assert.is_true(w.node:faults().disk.lost)
    w.assert_unanswered(put)
    w.close()
    w.start()
    assert.equal("not_found", w.client:get("k").err_code)
    assert.equal(digest, w.node:stats().keys_digest)
    assert.equal("put", w.node:raft_log(index, index)[1].op)
    assert.is_true(w.client:put("k", "v").ok)
  end)

  it("does not acknowledge a write whose sync was in progress", function()
    local w <close> = world()
    local put <const> = w.start_put "v"
    assert.is_true(w.node:fault_lose())
    local why
    task.spawn(function() why = w.node:wait_failed() end)
    wait_until(function() return why end)
    assert.equal("disk: the power is cut", why)
    w.assert_unanswered(put)
  end)

  it("can start again after a torn write", function()
    local w <close> = world()
    assert.is_true(w.client:put("k", "acknowledged").ok)
    local put <const> = w.start_put(("torn"):rep(5000), { slow_ms = LONG_MS, torn_next = true })
    assert.is_true(w.node:fault_lose())
    w.assert_unanswered(put)
    w.close()
    w.start()
    assert.equal("acknowledged", w.client:get("k").value)
  end)

  it("loses no acknowledged write while it takes snapshots and starts new log segments", function()
    local w <close> = world()
    for round = 1, 5 do
      for i = 1, 10 do assert.is_true(w.client:put("k" .. i, ("v"):rep(5000) .. round).ok) end
      w.node:snapshot()
      assert.is_true(w.node:fault_lose())
      w.close()
      w.start()
      for i = 1, 10 do assert.equal(("v"):rep(5000) .. round, w.client:get("k" .. i).value) end
    end
  end)

  it("catches up with the other nodes after its restart", function()
    local dir <close> = directory.new()
    local data = {}
    for _, id in ipairs { "n1", "n2", "n3" } do data[id] = { data = dir.path .. "/" .. id } end
    local c <close> = nodes.cluster({ enable_faults = true, segment_bytes = 65536 }, data)
    local leader = c:wait_leader()
    for i = 1, 10 do assert.is_true(c:client(leader):put("k" .. i, "v").ok) end
    c.servers[leader]:fault_disk { slow_ms = LONG_MS }
    assert.is_true(c.servers[leader]:fault_lose())
    c:crash(leader)
    local other = c:wait_leader()
    local index = c:client(other):put("k", "w").index
    c:start(leader)
    c:wait_applied(leader, index)
    wait_until(function() return c.servers[other]:stats().digest == c.servers[leader]:stats().digest end)
  end)

  it("keeps its acknowledged writes when the power cut also kills its process", function()
    local dir <close> = directory.new()
    local options <const> = {
      "--data", dir.path .. "/d", "--enable-faults", "--request-timeout-ms", tostring(LONG_MS),
    }
    do
      local node <close> = child.node(options, { host = own_address.HOST })
      local c <close> = client.connect(node.address)
      local asker <close> = assert(admin_client.connect(dir.path .. "/d/admin.sock"))
      assert.is_true(c:put("k", "acknowledged").ok)
      assert.is_table(asker:call("fault.disk", { slow_ms = LONG_MS }))
      local put <const> = task.spawn(c.put, c, "k", "lost", { timeout_ms = LONG_MS })
      wait_until(function() return asker:call("fault.get").disk.slow_syncs > 0 end)
      assert.equal(LONG_MS, asker:call("fault.get").disk.slow_ms)
      assert.same({ nil, "the connection is closed" }, { asker:call("fault.lose_power") })
      assert.equal(9, assert(node:wait(LONG_MS)).signal)
      assert.is_nil((put:join()))
    end
    local node <close> = child.node(options, { host = own_address.HOST })
    local c <close> = client.connect(node.address)
    assert.equal("acknowledged", c:get("k").value)
    node:kill()
  end)
end)

describe("a node in memory", function()
  it("rejects disk faults", function()
    local node <close> = assert(server.start { listen = "127.0.0.1:0", enable_faults = true })
    for _, call in ipairs { function() node:fault_disk { full = true } end, function() node:fault_lose() end } do
      assert.has_error(call, "disk faults need a data directory, but this node keeps everything in memory")
    end
    assert.is_nil(node:faults().disk)
  end)
end)
