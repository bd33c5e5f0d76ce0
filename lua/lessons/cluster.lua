-- A cluster of three nodes for the laboratory. Unlike the lessons, it has no task for the reader.
local kv = require "kvserver.scenario"

kv.scenario("A cluster of three nodes", {
  nodes = 3, at_once = true, timeout = "24h",
  text = [[
These nodes are simulated, and run the real code of kvserver. You can run them, stop them between any two events, and
go back.

Choose a node in the diagram to kill it, to cut its power, or to start it again. Drag from one node to another to cut
their link. Everything that you do can be saved as a scenario. There you can add lines such as
c.kv.put("a", "1") and assert.equal("1", c.kv.get "a").

The lessons explain how the nodes agree.]],
}, function()
  kv.wait_by_hand()
end)
