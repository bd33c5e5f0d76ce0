-- Runs the commands of src/manual/cluster.md with real nodes.
local examples = require "spec.support.examples"

describe("src/manual/cluster.md", function()
  it("has commands that work when they are pasted in order", function()
    local page <const> = examples.open "src/manual/cluster.md"
    local outputs <const>, started <const> = page:run_cluster("Starting", "Adding and removing members")
    assert.equal(5, started)
    assert.matches("\n n4 +| [%d.]+:7004 +| voter ", table.remove(outputs, 6))
    assert.matches("\n n[123] +| leader ", table.remove(outputs, 3))
    assert.not_matches(" n2 ", table.remove(outputs)) -- the members after the removal
    assert.same({ "", "hello", "", "hello again" }, outputs)
  end)

  it("grows a single node, which keeps its keys #long", function()
    local outputs <const>, started <const> = examples.open("src/manual/cluster.md"):run_cluster "Growing a single node"
    assert.equal(4, started)
    assert.same({ "", "hello" }, outputs)
  end)
end)
