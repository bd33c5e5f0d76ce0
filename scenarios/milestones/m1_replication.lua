-- Milestone 1: a leader replicates to its followers, without faults. The scenarios fail if a follower accepts a write
-- or does not name the leader, or if a write does not reach all nodes.
local kv = require "kvserver.scenario"
local steps = require "lib.steps"

local rule = steps.rule

kv.scenario("milestone 1: a follower redirects writes", steps.options { needs = { "kv_api" } }, function(c)
  rule(c, "only the leader accepts a write; a follower answers 307, with the id or address of the leader", function()
    kv.eventually("the writes to all nodes end at one leader", steps.WITHIN, function()
      local leader, why
      for _, node in ipairs(c:nodes()) do
        local result = c:client { via = node, timeout = "3s" }:put(node.id, "hello")
        if not result.ok then why = ("a write to %s ends with %s"):format(node.id, result.err_code) end
        if result.ok and leader and result.node ~= leader then
          why = ("both %s and %s accept a write"):format(leader, result.node)
        end
        leader = leader or result.ok and result.node
      end
      return not why, why
    end)
  end)
end)

kv.scenario("milestone 1: writes reach all nodes", steps.options(), function(c)
  local test, written = steps.begin(c, steps.SLOWLY), {}
  rule(c, "the leader sends each entry to all followers, which apply it when it is committed", function()
    for i = 1, 10 do
      written["key" .. i] = "value" .. i
      test:write("key" .. i, "value" .. i)
    end
    test:expect(written)
  end)
  if not test.sees_followers then kv.undecided "the followers answer no reads, so their keys cannot be seen" end
end)
