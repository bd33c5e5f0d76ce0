-- A cluster grows from one member to five and shrinks to one again, while clients read and write. Even the founding
-- member leaves. The scenario would fail if a write were lost or applied twice during a membership change, or if no
-- client got a response for three seconds.
--
--     kvserver --script scenarios/grow_and_shrink.lua [--world sim|inproc|child]
local kv = require "kvserver.scenario"
local check = require "kvserver.check"

kv.scenario("a cluster grows from one member to five and shrinks to one", {
  nodes = 5, founders = 1, timeout = "180s",
}, function(c)
  kv.always("raft safety", check.raft(c))
  c:wait_leader { within = "3s" }
  local load = c:load { clients = 4, keys = 16, mix = { put = 5, get = 3, cas = 2 }, retry = "same_seq" }

  for number = 2, 5 do c:node(number):join() end
  kv.sleep "500ms"
  for number = 1, 4 do c:node(number):leave() end
  assert.same({ n5 = "voter" }, c:members())

  kv.sleep "500ms"
  load:stop()
  check.linearizable(load.history)
  check.exactly_once(load.history)
  check.no_acked_write_lost(load.history)
  check.availability(load.history, { max_gap = "3s" })
end)
