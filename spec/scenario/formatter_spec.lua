-- Tests how a failed assertion prints the objects of a scenario.
local child = require "spec.support.child"
local kv = require "kvserver.scenario"

local function message(assertion, ...)
  local ok <const>, why <const> = pcall(assertion, ...)
  assert.is_false(ok)
  return (tostring(why):gsub("^.-Passed in:\n", ""))
end

local function equal(a, b) assert.equal(a, b) end
local function same(a, b) assert.same(a, b) end

describe("a failed comparison", function()
  for _, world in ipairs { "sim", "inproc" } do
    it("names nodes, clusters, clients, loads and histories in " .. world, function()
      local c <close> = kv.cluster { nodes = 2, world = world }
      assert.equal("(node) n2\nExpected:\n(node) n1", message(equal, c:node(1), c:node(2)))
      assert.equal("(node) n2\nExpected:\n(node) n1", message(same, c:node(1), c:node(2)))
      assert.equal("(client) c2\nExpected:\n(client) c1", message(same, c:client(), c:client()))
      assert.equal(("(world) n1, n2 in %s, seed 1\nExpected:\n(cluster) n1, n2 in %s, seed 1"):format(world, world),
        message(equal, c, c.world))
      c:start { within = "1m" }
      local load <const> = c:load { clients = 1, timeout = "1m" }
      kv.eventually("an answer", "1m", function() return c.history[1] and c.history[1].outcome == "ok" end)
      assert.matches("^%(history%) %d+ operations\nExpected:\n%(load%) 1 clients, %d+ operations$",
        message(equal, load, c.history))
    end)
  end

  it("has a line for each node of a list, and marks the difference", function()
    local c <close> = kv.cluster { nodes = 2 }
    assert.equal("(table) {\n *[1] = '(node) n2' }\nExpected:\n(table) {\n *[1] = '(node) n1' }",
      message(same, { c:node(1) }, { c:node(2) }))
  end)

  it("counts the attempts of a result", function()
    local c <close> = kv.cluster { nodes = 1 }
    c:wait_leader():kill()
    local text <const> = message(same, { outcome = "ok" }, c:client():get "k")
    assert.matches("%[attempts%] = '%(list%) of %d%d+'", text)
    assert.is_true(select(2, text:gsub("\n", "")) < 10, text)
  end)

  it("shows the fields of a user's object that resembles a load", function()
    local c <close> = kv.cluster { nodes = 1 }
    local own <const> = setmetatable({ cluster = c, workers = { "alice" } }, { __len = function() return 1 end })
    assert.matches("%[cluster%] = '%(cluster%) n1 .*'alice'", message(equal, 1, own))
  end)

  it("names nodes without busted, too", function()
    local result <const> = child.run_script [[
      local c = require("kvserver.scenario").cluster()
      assert.equal(c:node(1), c:node(2))]]
    assert.matches("Passed in:\n(node) n2\nExpected:\n(node) n1\n", result.stderr, 1, true)
  end)
end)
