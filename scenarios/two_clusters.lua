-- Two nodes with the same id, but from different clusters, swap their disks and start. Each node must detect that its
-- disk belongs to the other cluster, and exit. The scenario would fail if a node could vote with a disk from a
-- different cluster, or if data could get from one cluster to the other.
--
--     kvserver --script scenarios/two_clusters.lua --world inproc|child
local kv = require "kvserver.scenario"

kv.scenario("a disk from a different cluster is refused", { nodes = 3, needs = { "swap_disk" } }, function(rome)
  local oslo <close> = kv.cluster { nodes = 3, world = rome.world.name }
  oslo:start()
  assert.equal("ok", rome:client():put("city", "Rome").outcome)
  assert.equal("ok", oslo:client():put("city", "Oslo").outcome)

  local ours, theirs = rome:node(3), oslo:node(3)
  ours:stop()
  theirs:stop()
  ours:swap_disk(theirs)
  for _, node in ipairs { ours, theirs } do
    node:start()
    assert.matches("belong to the cluster", node:wait_death())
    node:kill()
  end

  ours:swap_disk(theirs)
  ours:start()
  theirs:start()
  rome:wait_converged()
  oslo:wait_converged()
  assert.equal("Rome", rome:client():get("city").value)
  assert.equal("Oslo", oslo:client():get("city").value)
end)
