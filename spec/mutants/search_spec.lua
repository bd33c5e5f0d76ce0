local search = require "spec.mutants.search"
local trials = require "spec.mutants.trials"

describe("the search for a planted bug", function()
  local BUG <const> = { name = "bug", expect = { "votes" } }
  local SEEDS <const>, RECORDED <const> = 300, 77

  -- Searches in a test whose seeds fail with the given detectors. Returns the number of failures, the result, and the
  -- seeds that have run.
  local function run(detectors, mutant)
    local way <const>, tried <const>, results <const> = trials.way_of(mutant or BUG), {}, {}
    local try <const> = way.try
    finally(function() way.try = try end)
    function way.try(_, _, first, last)
      for seed = first or 0, last or 0 do
        tried[#tried + 1] = seed
        local by <const> = detectors[seed]
        if by == "timeout" then error(by, 0) end
        if by then return { by = by, why = by .. " are wrong", seed = seed, is_expected = by == "votes" } end
      end
    end
    local failures <const> = search.run({ mutant or BUG }, {
      seeds = SEEDS, jobs = 2, recorded = { bug = RECORDED }, open = function() end,
      report = function(result) results[#results + 1] = result end,
    })
    assert.equal(1, #results)
    return failures, results[1], tried
  end

  it("runs only the recorded seed if this seed finds the bug", function()
    local failures <const>, _, tried = run { "votes", [RECORDED] = "votes" }
    assert.same({ 0, { RECORDED } }, { failures, tried })
  end)

  it("goes on up to its last seed if the recorded seed misses the bug", function()
    local failures <const>, result = run { [SEEDS] = "votes" }
    assert.same({ 0, SEEDS }, { failures, result.finding.seed, result.failure })
  end)

  it("fails if all its seeds miss the bug", function()
    local failures <const>, result, tried = run { [SEEDS + 1] = "votes" }
    local expected <const> = { RECORDED }
    for seed = 1, SEEDS do expected[seed + 1] = seed end
    assert.same({ 1, "NOT FOUND by spec/suites/campaign.lua", expected }, { failures, result.failure, tried })
  end)

  it("goes on with the next seed if another check notices the bug first", function()
    local failures <const>, result = run { "terms", "votes", [RECORDED] = "terms" }
    assert.same({ 0, 2 }, { failures, result.finding.seed })
  end)

  it("fails if only other checks notice the bug", function()
    local failures <const>, result = run { "terms" }
    assert.same({ 1, "NOT EXPECTED (votes): terms are wrong" }, { failures, result.failure })
  end)

  it("fails if a run gives no result", function()
    local failures <const>, result = run { "timeout", "votes" }
    assert.same({ 1, "ERROR: timeout" }, { failures, result.failure })
  end)

  it("gives a spec no second chance", function()
    local failures <const>, result, tried = run({}, { name = "bug", spec = "a_spec.lua", expect = { "title" } })
    assert.same({ 1, "NOT FOUND by a_spec.lua: title", 1 }, { failures, result.failure, #tried })
  end)
end)
