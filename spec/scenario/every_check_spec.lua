-- Each function of kvserver.check has a scenario in which it fails, and scenarios in which it has nothing to look at.
local check = require "kvserver.check"
local kv = require "kvserver.scenario"
local expect = require("spec.support.verdicts").expect

local function put(c, value, options)
  assert.equal("ok", c:client():put("k", value, options).outcome)
  kv.sleep "1ms"
end

local function get(c, options)
  c:client(options):get "k"
  kv.sleep "1ms"
end

-- Changes the key as a faulty cluster would: the history does not show it.
local function tamper(c, method, value)
  local target <const> = value and "/kv/k?raw" or "/kv/k"
  assert.equal(200, c.world:http(c:wait_leader().id, method, target, { body = value }).status)
end

local function lose_quorum(c)
  c:node(1):kill()
  c:node(2):kill()
end

local function watched_load(c)
  local load <const> = c:load { clients = 1, keys = 1, watchers = 1, mix = { put = 1, delete = 1 } }
  kv.sleep "300ms"
  return load
end

local function without_first(events, op)
  for i = 3, #events - 1 do
    if events[i].changes[1].op == op then return table.remove(events, i) end
  end
end

-- The name of a check -> its cases: the verdict, a part of its reason, and what happens before the check.
local CASES <const> = {
  linearizable = {
    { "fail", "not linearizable", function(c) put(c, "a") tamper(c, "PUT", "b") get(c) end },
    { "undecided", "the history is empty", function() end },
    { "undecided", "the history has no read", function(c) put(c, "a") end },
    { "undecided", "the history has no read", function(c) -- this delete does not tell whether k has existed
      put(c, "a")
      c:client():delete_prefix "k"
    end },
    { "undecided", "all reads are stale", function(c) put(c, "a") get(c, { read = "stale" }) end },
    { "undecided", "no read got a response", function(c) put(c, "a") lose_quorum(c) get(c) end },
    { "undecided", "no read is about a key that the check can judge", function(c) c:client():add "k" get(c) end },
    { "pass", "2 operations are linearizable, and 1 are left out",
      function(c) put(c, "a") get(c) get(c, { read = "stale" }) end },
    { "pass", "are linearizable; checked key by key\n", function(c) c.kv.mget { "a", "b" } end },
    { "pass", "; checked key by key\n", function(c) put(c, "a") get(c) c.kv.scan "k" end },
    { "pass", "key by key\n", function(c) c.kv.txn({ { key = "b", exists = false } }, { { get = "a" } }) end },
    { "pass", "are linearizable\n", function(c) c.kv.txn({}, { { put = "a", value = "2" }, { get = "a" } }) end },
    { "pass", "the keys of clients with record = false are left out: k\n", function(c)
      c:client { record = false }:put("k", "unrecorded")
      c:client():mget { "k", "other" }
    end },
    { "pass", "the keys of clients with record = false are left out: k\n", function(c)
      put(c, "a")
      c:client { record = false }:delete_prefix "k"
      c:client():mget { "k", "other" }
    end },
  },
  exactly_once = {
    { "fail", "took effect twice", function(c) put(c, "a") get(c) put(c, "b") get(c) tamper(c, "PUT", "a") get(c) end },
    { "undecided", "the history has no read", function(c) put(c, "a") end },
    { "undecided", "written only once", function(c) put(c, "a") put(c, "a") get(c) end },
    { "undecided", "no read is about a key that the check can judge", function(c) c:client():add "k" get(c) end },
    { "pass", "no write took effect twice", function(c) put(c, "a") get(c) end },
  },
  no_acked_write_lost = {
    { "fail", "an acknowledged write is lost", function(c) put(c, "a") tamper(c, "DELETE") end },
    { "fail", "lost: put k = lasting",
      function(c) put(c, "a", { ttl = "1s" }) put(c, "lasting") tamper(c, "DELETE") end },
    { "undecided", "acknowledged write that must last", function() end },
    { "undecided", "acknowledged write that must last", function(c) c:client():put("k", "a", { mode = "async" }) end },
    { "undecided", "acknowledged write that must last", function(c) put(c, "a", { ttl = "1s" }) kv.sleep "2s" end },
    { "pass", "16 keys is lost, as far as their final values show", function(c) -- the load continues meanwhile
      c:load { think = "0ms" }
      kv.sleep "300ms"
    end },
  },
  watches = {
    { "fail", "a watcher missed the write", function(c)
      watched_load(c):stop()
      assert(without_first(c.history.watches[1].events, "put"))
    end },
    { "fail", "delete k1", function(c)
      watched_load(c):stop()
      assert(without_first(c.history.watches[1].events, "delete"))
    end },
    { "fail", "expected a history with events", function() end },
    { "undecided", "a watcher has the changes only up to index", function(c)
      local load <const> = watched_load(c)
      load.watchers[1].task:cancel()
      kv.sleep "300ms"
      load:stop()
    end },
    { "pass", "missed no write", function(c) watched_load(c):stop() end },
  },
  availability = {
    { "fail", "no client received a response for 5", function(c) -- while the requests still wait
      c:load { clients = 1, timeout = "1m" }
      kv.sleep "100ms"
      lose_quorum(c)
      kv.sleep "5500ms"
    end },
    { "fail", "no client received a response", function(c) -- after they have failed
      local load <const> = c:load { clients = 1, timeout = "100ms" }
      kv.sleep "100ms"
      lose_quorum(c)
      kv.sleep "3s"
      load:stop()
    end },
    { "fail", "no client received a response", function(c) -- before the first response
      lose_quorum(c)
      c:load { clients = 1 }
      kv.sleep "3s"
      c:start()
      kv.sleep "1s"
    end },
    { "pass", "the longest time without a response was", function(c) put(c, "a") kv.sleep "3s" put(c, "b") end },
    { "undecided", "no client sent a request during the election", function(c)
      put(c, "a")
      c:leader():kill()
      kv.sleep "3s"
      put(c, "b")
    end },
    { "undecided", "after a request had failed", function(c)
      put(c, "a")
      lose_quorum(c)
      assert.is_false(c:client { timeout = "100ms" }:put("k", "lost").ok)
      c:start()
      kv.sleep "3s"
      put(c, "b")
    end },
    { "pass", "the longest time without a response was", function(c) -- the reads of a check are no clients
      put(c, "a")
      put(c, "b")
      kv.sleep "3s"
      check.no_acked_write_lost(c.history)
    end },
    { "fail", "at least two responses", function(c) -- nor do their responses count
      put(c, "a")
      check.no_acked_write_lost(c.history)
    end },
  },
  same_state = { takes_cluster = true,
    { "fail", "are in different states", function(c)
      local status <const> = c.world.status
      function c.world.status(world, id)
        local changed <const> = status(world, id)
        changed.state_digest = id
        return changed
      end
    end },
    { "undecided", "only n3 runs", lose_quorum },
    { "pass", "2 nodes are in the same state", function(c) c:followers()[1]:kill() end },
  },
  raft = { takes_cluster = true, -- nobody calls the result
    { "fail", "both lead in term", function(c)
      c.world.violation = false -- as with real nodes, only their status can be checked
      function c.world.status() return { role = "leader", term = 1, last_applied = 1 } end
    end },
    { "pass", nil, function() end },
  },
}

for name in pairs(check) do
  describe("check." .. name, function()
    local cases <const> = CASES[name] or {}

    it("has a case in which it fails", function()
      assert.equal("fail", cases[1] and cases[1][1])
    end)

    for number, case in ipairs(cases) do
      local verdict <const>, text <const>, prepare <const> = table.unpack(case, 1, 3)
      it(("has the verdict %s in case %d: %s"):format(verdict, number, ((text or ""):gsub("\n", ""))), function()
        expect(verdict, text, function(c)
          prepare(c)
          check[name](cases.takes_cluster and c or c.history)
        end)
      end)
    end
  end)
end
