-- Runs spec/suites/campaign.lua, which must pass and be repeatable. campaign_long.lua checks that it injects all kinds
-- of faults.
local child = require "spec.support.child"
local consul = require "spec.support.consul"
local effort = require "spec.support.effort"
local process = require "kvserver.process"
local sanitizer = require "spec.support.sanitizer"

-- A build with a sanitizer runs this campaign nowhere else, so it gets more seeds. spec/README.md lists who has which.
local SEEDS <const> = sanitizer.name() and "43..52" or effort.choose("41..41", "41..42")
local TIMEOUT_MS <const> = sanitizer.name() and 1200000 or 300000 -- a seed takes five times as long with a sanitizer

local function campaign(...)
  return process.run {
    args = { process.self(), "--script", "spec/suites/campaign.lua", ... }, timeout_ms = TIMEOUT_MS,
  }
end

describe("the campaign of random faults", function()
  it("passes with a few seeds", function()
    local done <const> = campaign("--seeds", SEEDS)
    assert.equal(0, done.code, done.stdout)
    assert.matches("\n%d+ seeds in", done.stdout)
  end)

  it("prints the same results for two runs with the same seed #long", function()
    local function run()
      return child.repeatable(campaign("--seed", "11").stdout)
    end
    local first <const> = run()
    assert.matches("PASS: [^\n]*, %d%d%d?%.%d+ s of scenario time", first)
    assert.equal(first, run())
  end)
end)

describe("a workload of the campaign", function()
  local life <const> = dofile "spec/suites/campaign/life.lua"

  it("knows the refusal of a removed node in each API that it uses, and accepts no other 403", function()
    local c <close> = consul.cluster { nodes = 3 }
    assert.equal(200, c:ask("DELETE /cluster/members/n" .. c.follower).status)
    c:run(3000)
    for line, body in pairs {
      ["PUT /kv/a"] = '{"value":""}', ["GET /kv?prefix=a"] = "", ["DELETE /v1/kv/a?recurse"] = "",
      ["GET /v1/kv/a?recurse"] = "", ["PUT /v1/txn"] = '[{"KV":{"Verb":"delete-tree","Key":"a"}}]',
    } do
      assert.is_true(life.is_from_removed_node(c:ask(line, body, { node = c.follower })), line)
      local foreign <const> = c:ask(line, body, { headers = { Origin = "http://other.example" } })
      assert.same({ 403, false }, { foreign.status, life.is_from_removed_node(foreign) }, line)
    end
  end)
end)
