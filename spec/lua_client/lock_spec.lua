-- Tests locks and watches of the Lua client on a cluster of three nodes, including node failures.
local connect = require("kvserver.client").connect
local nodes = require "spec.support.nodes"
local server = require "kvserver.server"
local task = require "kvserver.task"
local virtual_time = require "spec.support.virtual_time"
local wait_until = require "spec.support.wait_until"

local SOON_MS <const> = 10000

describe("a lock of the Lua client", function()
  it("has one holder at a time, and each holder has a greater token than the previous one", function()
    local cluster <close> = nodes.cluster()
    local client <const> = cluster:client((cluster:wait_leader()))
    local holders, last, workers = 0, 0, {}
    for i = 1, 4 do
      workers[i] = task.spawn(function()
        for _ = 1, 3 do
          local lock <close> = assert(client:lock("locks/a", { ttl = "5s" }))
          holders = holders + 1
          assert.same({ 1, true }, { holders, lock:is_held() })
          assert.is_true(lock.token > last)
          last = lock.token
          task.sleep(5)
          holders = holders - 1
        end
      end)
    end
    for i = 1, 4 do workers[i]:join() end
    assert.equal("not_found", client:get("locks/a").err_code)
  end)

  it("is fair with a binary name, too", function()
    local cluster <close> = nodes.cluster()
    local client <const>, name <const> = cluster:client((cluster:wait_leader())), "l\0%FF"
    local first <const>, waiters <const>, order <const> = assert(client:lock(name, { fair = true })), {}, {}
    for i = 1, 2 do
      waiters[i] = task.spawn(function()
        local _ <close> = assert(client:lock(name, { fair = true }))
        table.insert(order, i)
      end)
      wait_until(function() return #client:scan { prefix = name }.entries == 1 + i end)
    end
    first:release()
    for i = 1, 2 do waiters[i]:join() end
    assert.same({ { 1, 2 }, {} }, { order, client:scan { prefix = "l" }.entries })
  end)

  it("cannot be acquired while it is held", function()
    local cluster <close> = nodes.cluster()
    local client <const> = cluster:client((cluster:wait_leader()))
    local lock <close> = assert(client:lock("a", { value = "host 1" }))
    assert.equal("host 1", client:get("a").value)
    for _, wait in ipairs { "0s", "100ms" } do
      assert.same({ nil, "held", "a: another client has this lock" }, { client:lock("a", { wait = wait }) })
    end
    assert.same({ lock.token, true }, { client:get("a").created, lock:is_held() })
  end)

  it("has the name, the value and the lease of its key", function()
    local cluster <close> = nodes.cluster()
    local client <const> = cluster:client((cluster:wait_leader()))
    local lock <close> = assert(client:lock("a", { value = "host 1" }))
    assert.same({ "a", "host 1", client:get("a").lease }, { lock.name, lock.value, lock.lease })
  end)

  it("stays with its holder for longer than the TTL, even if the leader fails", function()
    local cluster <close> = nodes.cluster()
    local leader <const> = cluster:wait_leader()
    local lost
    local function on_lost(why) lost = why end
    local lock <close> = assert(cluster:client(leader):lock("a", { ttl = "1500ms", on_lost = on_lost }))
    cluster:crash(leader)
    local client <const> = cluster:client((cluster:wait_leader()))
    task.sleep(3000)
    assert.same({ true, lock.token }, { lock:is_held(), client:get("a").created })
    lock:release()
    assert.is_nil(lost)
    assert.same({ false, "not_found" }, { lock:is_held(), client:get("a").err_code })
  end)

  it("goes to the next client when the TTL of a holder that has failed is over", function()
    local cluster <close> = nodes.cluster()
    local client <const> = cluster:client((cluster:wait_leader()))
    local elapsed_ms <const> = virtual_time.stopwatch()
    local failed <close> = assert(client:lock("a", { ttl = "1s" }))
    failed.keeper:cancel()
    local next_one <close> = assert(client:lock("a", { wait = "1m" }))
    assert.same({ 1001, true }, { elapsed_ms(), next_one:is_held() })
  end)

  it("tells its holder when the lock is lost, and why", function()
    local cluster <close> = nodes.cluster()
    local leader <const> = cluster:wait_leader()
    local client <const>, lost = cluster:client(leader), {}
    local function take(name)
      return assert(client:lock(name, { ttl = "900ms", on_lost = function(why) lost[name] = why end }))
    end
    local released <close> = take "a"
    local cut_off <close> = take "b"
    client:release_lease(released.lease)
    wait_until(function() return lost.a end)
    assert.same({ "lease_not_found", false, true }, { lost.a, released:is_held(), cut_off:is_held() })
    for id in pairs(cluster.servers) do cluster:crash(id) end
    wait_until(function() return lost.b end)
    assert.same({ "connect", false }, { lost.b, cut_off:is_held() })
  end)
end)

describe("a watch of the Lua client", function()
  it("reports each change once, even if the leader fails", function()
    local cluster <close> = nodes.cluster()
    local leader <const>, others = cluster:wait_leader()
    local changes <close> = assert(cluster:client(leader):watch "a/")
    local addresses <const> = cluster.peers[leader] .. "," .. cluster.peers[others[1]]
    local writer <close> = require("kvserver.client").connect(addresses, { client_id = "w", retry_ms = SOON_MS })
    for i = 1, 60 do
      if i == 30 then cluster:crash(leader) end
      assert.is_true(writer:put("a/" .. i % 3, tostring(i)).ok)
      writer:put("b", "another prefix")
    end
    for i = 1, 60 do assert.equal(tostring(i), changes:next("5s").changes[1].value) end
    assert.same({ nil, "timeout" }, { changes:next "50ms" })
    writer:delete "a/1"
    assert.same({ { op = "delete", key = "a/1", reason = "deleted" } }, changes:next("5s").changes)
  end)

  it("ends with \"compacted\" if the cluster no longer has all changes in its history", function()
    local cluster <close> = nodes.cluster { watch_history_bytes = 4096 }
    local client <const> = cluster:client((cluster:wait_leader()))
    local after <const> = client:put("a", "1").index
    local changes <close> = assert(client:watch { key = "a", after = after })
    for i = 1, 200 do client:put("a", ("x"):rep(100) .. i) end
    local count = 0
    for _ in changes do count = count + 1 end
    assert.same({ 0, "compacted", nil }, { count, changes.why, (changes:next()) })
    local page <const> = client:scan { prefix = "a" }
    local again <close> = assert(client:watch { key = "a", after = page.index })
    client:put("a", "2")
    assert.equal("2", again:next().changes[1].value)
  end)
end)

describe("the release of a lock whose lease has another's key", function()
  -- Calls `meanwhile` with an admin's client and the lock. Returns the results of the release, and the remaining value.
  local function release(meanwhile)
    local node <close> = assert(server.start { listen = "127.0.0.1:0", tokens = true })
    local at <const> = "127.0.0.1:" .. node:port()
    local admin <close> = connect(at, { token = node:console_secret(), timeout_ms = SOON_MS, retry_ms = SOON_MS })
    local secret <const> = admin:create_token({ id = "app", grants = { ["locks/"] = "rw" } }).secret
    local holder <close> = connect(at, { token = secret })
    local lock <const> = assert(holder:lock("locks/a", { ttl = "1h" }))
    assert.is_true(admin:put("other", "1", { lease = lock.lease }).ok)
    lock.keeper:cancel() -- the release must be the first to notice a change
    meanwhile(admin, lock)
    local loss <const>, refusal <const> = lock:release()
    assert.equal("1", admin:get("other").value)
    return { loss = loss, refusal = refusal, value = admin:get("locks/a").value }
  end

  it("deletes a key that was rewritten with the same lease", function()
    assert.same({}, release(function(admin, lock) admin:put("locks/a", "host", { lease = lock.lease }) end))
  end)

  it("leaves a key that is replaced between its read and its move to a new lease", function()
    assert.same({ loss = "overwritten", value = "new" }, release(function(admin, lock)
      local put <const> = lock.client.put
      function lock.client.put(...)
        admin:put("locks/a", "new", { ttl = "1h" })
        return put(...)
      end
    end))
  end)

  it("leaves a key that has another lease", function()
    assert.same({ loss = "overwritten", value = "new" },
      release(function(admin) admin:put("locks/a", "new", { ttl = "1h" }) end))
  end)
end)
