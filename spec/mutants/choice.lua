--- Chooses the mutants for a run of `make mutants`.
--
--     local choice = require "spec.mutants.choice"
--     local bugs = choice.matching(choice.all(), "vote-not-stored")
local trials = require "spec.mutants.trials"

local M = {}

local function those(bugs, is_wanted)
  local list <const> = {}
  for _, mutant in ipairs(bugs) do
    if is_wanted(mutant) then list[#list + 1] = mutant end
  end
  return list
end

--- Returns all bugs. Those that a spec must find come first, because they take the least time.
-- @treturn {table,...}
function M.all()
  local bugs <const> = {}
  for _, name in ipairs { "list", "syncs", "scenarios", "milestones", "external", "power", "verdicts" } do
    local list <const> = require("spec.mutants." .. name)
    table.move(list, 1, #list, #bugs + 1, bugs)
  end
  local first <const> = those(bugs, function(mutant) return mutant.spec end)
  local others <const> = those(bugs, function(mutant) return not mutant.spec end)
  return table.move(others, 1, #others, #first + 1, first)
end

--- Returns the bugs with one of the texts in their name, or in the name of their test.
-- @tparam {table,...} bugs
-- @tparam string texts separated by commas
-- @treturn {table,...}
function M.matching(bugs, texts)
  return those(bugs, function(mutant)
    local file <const> = trials.way_of(mutant).test(mutant):match "^[^: ]*"
    for text in texts:gmatch "[^,]+" do
      if mutant.name:find(text, 1, true) or text:find "/" and file:find(text, 1, true) then return true end
    end
  end)
end

return M
