-- Watchers follow the changes of keys, while several leaders lose power in turn, or while there are random faults.
-- If a watcher's node fails, the watcher must continue at another node.
--
-- The scenarios would fail if:
--
--   * a watcher missed a change, or got a change twice
--   * the changes did not arrive in log order
--   * a watcher did not continue after a failure
--   * a node did not tell a watcher that the node's history lacks some changes
--
--     kvserver --script scenarios/watch.lua [--world sim|inproc|child]
local kv = require "kvserver.scenario"
local check = require "kvserver.check"

local KILLS <const> = 3
local WATCHERS <const> = 3
local KEYS <const> = 8

-- Applies the changes of an event to a copy of the keys.
local function apply(copy, event)
  for _, change in ipairs(event.changes) do copy[change.key] = change.value end
end

-- Reads all keys that the load uses. Returns a table that maps each key to its value.
local function read_all(c, prefix)
  local copy, client = {}, c:client()
  for i = 1, KEYS do copy[prefix .. i] = client:get(prefix .. i).value end
  return copy
end

kv.scenario("a watcher gets each change once, even if leaders fail", { nodes = 3, timeout = "60s" }, function(c)
  kv.always("raft safety", check.raft(c))
  local leader = c:wait_leader()
  local watchers = {}
  for i = 1, WATCHERS do
    local changes <const> = assert(c:client():watch "k")
    watchers[i] = { copy = {}, list = {}, task = kv.spawn(function()
      for event in changes do
        local list <const> = watchers[i].list
        assert.is_true(event.index > (list[#list] or 0), "an event arrived twice or out of order")
        list[#list + 1] = event.index
        apply(watchers[i].copy, event)
        if watchers[i].copy.k0 then return end
      end
      error("the watch ended: " .. changes.why)
    end) }
  end

  local load <const> = c:load {
    clients = 4, keys = KEYS, watchers = 1,
    mix = { put = 3, delete = 1, mput = 1, txn = 2, update = 2, expire = 1, delete_prefix = 1, lease = 2, lock = 1 },
  }
  for _ = 1, KILLS do
    kv.sleep "700ms"
    leader:kill { lose_unsynced = true }
    local new_leader <const> = c:wait_leader { among = c:others(leader) }
    leader:start()
    c:wait_converged()
    leader = new_leader
  end
  load:stop()
  check.watches(load.history)
  kv.sleep "3s" -- waits until all keys with a TTL have expired
  c:client():put("k0", "the end")
  for _, watcher in ipairs(watchers) do watcher.task:join() end

  local first <const> = watchers[1]
  kv.mark(("each watcher got %d events"):format(#first.list))
  assert.is_true(#first.list > 50)
  first.copy.k0 = nil
  assert.same(read_all(c, "k"), first.copy)
  for i = 2, WATCHERS do assert.same(first.list, watchers[i].list) end
  check.linearizable(load.history)
  check.same_state(c)
end)

kv.scenario("a watcher's copy of the keys stays correct, whatever fails", {
  nodes = 5, timeout = "3m", config = { snapshot_threshold = 60, segment_bytes = 16384 },
}, function(c)
  kv.always("raft safety", check.raft(c))
  c:wait_leader()
  local keys <const>, copies, new_copies, watchers = {}, {}, 0, {}
  for i = 0, KEYS do keys[i + 1] = "k" .. i end
  for i = 1, WATCHERS do
    watchers[i] = kv.spawn(function()
      -- The first watcher can use all nodes. Each other one has a single node, and so depends on the history there.
      local client <const> = c:client { record = false, timeout = "1m", via = i > 1 and c:node(i) or nil }
      while true do
        local all <const> = client:mget(keys)
        copies[i] = all.values
        if all.values.k0 then return end
        local changes <const> = client:watch { prefix = "k", after = all.index }
        for event in changes do
          apply(copies[i], event)
          if copies[i].k0 then return end
        end
        assert.equal("compacted", changes.why) -- the node installed a snapshot, so its history lacks some changes
        new_copies = new_copies + 1
      end
    end)
  end

  local load <const> = c:load {
    clients = 4, keys = KEYS, think = "50ms", timeout = "2s",
    mix = { put = 3, delete = 1, mput = 1, txn = 2, update = 2, expire = 1 },
  }
  local nemesis <const> = c:nemesis {
    kill = { every = "3s", lasts = "2s" }, partition = { every = "2s", lasts = "2s" },
    pause = { every = "4s", lasts = "1s" },
  }
  kv.sleep(kv.duration "15s")
  nemesis:stop()
  c:calm { within = "20s" }
  load:stop()
  kv.sleep "3s" -- waits until all keys with a TTL have expired
  c:client():put("k0", "the end")
  for _, watcher in ipairs(watchers) do watcher:join() end
  kv.mark(("watchers had to reread all keys %d times"):format(new_copies))
  kv.sometimes("a node no longer has all changes in its history", function() return new_copies > 0 end)
  local values <const> = c:client():mget(keys).values
  for i = 1, WATCHERS do assert.same(values, copies[i]) end
end)
