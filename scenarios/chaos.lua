-- Causes many kinds of faults at the same time: kills, power cuts, pauses, network partitions, full and slow disks.
-- Acknowledged writes must not be lost or applied twice, and reads must not return stale values. Within 20 s after the
-- last fault, all nodes must have the same state. Then a write must succeed. Run the scenario with many seeds, or for a
-- long time:
--
--     kvserver --script scenarios/chaos.lua --seeds 1..5000
--     kvserver --script scenarios/chaos.lua --world child --for 10m
--
-- With 50 or more seeds, the scenario also fails if an event declared with kv.sometimes never happens. One such event
-- is the installation of a snapshot.
local kv = require "kvserver.scenario"
local check = require "kvserver.check"
local observer = require "kvserver.observer"

local options <const> = {
  nodes = 5, timeout = "3m", config = { snapshot_threshold = 60, segment_bytes = 16384 },
}

kv.scenario("no acknowledged write is lost under random faults", options, function(c)
  local seen <const> = observer.watch(c)
  kv.always("raft safety", check.raft(c))
  kv.sometimes("a snapshot is installed", seen.snapshot_installed)
  kv.sometimes("a leader is elected while a node needs a snapshot", seen.election_while_one_lags)
  kv.sometimes("a node truncates its log", seen.log_truncated)
  kv.sometimes("two nodes lead at the same time, in different terms", seen.two_leaders)

  local load = c:load {
    clients = 5, keys = 8, think = "100ms", timeout = "2s", async = 0.2,
    mix = { put = 5, get = 4, cas = 2, delete = 1, mput = 1, mget = 1, update = 2, txn = 1, expire = 1 },
  }
  local nemesis = c:nemesis {
    kill = { every = "3s", lasts = "2s" }, partition = { every = "2s", lasts = "2s" },
    pause = { every = "4s", lasts = "1s" }, disk = { every = "4s", lasts = "2s" },
  }
  kv.sleep(kv.duration "20s")
  nemesis:stop()

  kv.mark "the faults are over"
  c:calm { within = "20s" }
  assert.equal("ok", c:client { timeout = "5s" }:put("afterwards", "works").outcome)
  load:stop()

  local unknown <const>, retried <const> = load:stats().unknown, observer.retried(load.history)
  kv.sometimes("an outcome is unknown", function() return unknown > 0 end)
  kv.sometimes("a request is retried", function() return retried end)
  local outcomes <const> = observer.outcomes(load.history)
  kv.sometimes("a node reports that an asynchronous write was applied", function() return outcomes.ok end)
  check.linearizable(load.history)
  check.exactly_once(load.history)
  check.no_acked_write_lost(load.history)
  check.same_state(c)
end)
