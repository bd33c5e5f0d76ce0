-- Compares random sequences of import --prune, copy, move and undo with a model (spec/support/transfer_model.lua).
-- A failure prints the commands and the log entries of its sequence.
local interruptions = require "spec.support.interruptions"
local seeded = require "spec.support.seeded"
local sequences = require "spec.support.sequences"

local COMMON <const> = {
  "import", "copy", "move", "undo", "one entry", "several entries", "refusal", "conflict", "kill", "leader failure",
}
local ALL <const> = {
  "copy --prune", "undo --partial", "undo --prefix", "undo of an undo", "undo of several commands", "only copy kept",
  "refusal: target", "refusal: kept", "refusal: outside", "refusal: not found", "success beside a writer",
  table.unpack(COMMON),
}
local SHORT <const>, LONG <const> = { commands = 4, names = 4 }, { commands = 10, names = 4 }
local WIDE <const> = { commands = 6, names = 90 } -- its jobs are near the limits of a transaction
local SEQUENCES_MAX <const> = 100

-- Runs sequences on a new cluster: at least `count`, and further ones until each of the outcomes has occurred.
local function play(counts, size, count, outcomes)
  local world <close> = interruptions.world {}
  for _ = 1, count do sequences.run(world, size, counts) end
  for _, outcome in ipairs(outcomes or {}) do
    while not counts[outcome] and world.trials < SEQUENCES_MAX do sequences.run(world, size, counts) end
    assert(counts[outcome], "this outcome has not occurred: " .. outcome)
  end
end

describe("random sequences of import --prune, copy, move and undo", function()
  it("follow the model beside another writer, leader failures and kills", seeded.run(function()
    play({}, SHORT, 3, COMMON)
  end))

  it("follow the model with all options, and with large jobs #long", seeded.run(function()
    local counts <const> = {}
    play(counts, WIDE, 3)
    for _ = 1, 6 do play(counts, LONG, 8) end -- with a long log, the restart of a node would be slow
    play(counts, LONG, 4, ALL)
  end))
end)
