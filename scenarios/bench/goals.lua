--- Prints measured values and their goals. A benchmark ends with exit code 1 if a value misses its goal.
--
--   local goals = require "scenarios.bench.goals"
--   goals.at_least("GET rate, relative to nginx", 0.81, 0.7, "%.2fx")
--   os.exit(goals.all_met())

local M = {}

local missed = 0

local function show(name, text, goal, met)
  if not met then missed = missed + 1 end
  print(("%-52s %16s   goal %-14s %s"):format(name, text, goal, met and "pass" or "FAIL"))
  io.stdout:flush()
end

--- Prints a value whose goal is a lower bound.
-- @param name the label
-- @param value the measured value
-- @param goal the lowest acceptable value
-- @param format the format of both numbers, such as "%.2fx"
function M.at_least(name, value, goal, format)
  show(name, format:format(value), ">= " .. format:format(goal), value >= goal)
end

--- Prints a value whose goal is an upper bound. Takes the same arguments as `at_least`.
function M.at_most(name, value, goal, format)
  show(name, format:format(value), "<= " .. format:format(goal), value <= goal)
end

--- Prints a value that has no goal.
-- @param name the label
-- @param text the value with its unit
function M.note(name, text)
  print(("%-52s %16s"):format(name, text))
  io.stdout:flush()
end

--- Returns whether all printed values have met their goals.
function M.all_met()
  return missed == 0
end

--- Runs the benchmark parts that the command line names (default: all parts), and exits.
-- @param parts list of {name, function}
function M.run_parts(parts)
  local by_name <const>, names <const> = {}, {}
  for i, part in ipairs(parts) do by_name[part[1]], names[i] = part[2], part[1] end
  for _, name in ipairs(#arg > 0 and arg or names) do
    if not by_name[name] then
      io.stderr:write(("bench: expected %s, got %s\n"):format(table.concat(names, ", "), name))
      os.exit(2)
    end
    by_name[name]()
    print()
  end
  os.exit(M.all_met())
end

function M.median(numbers)
  local sorted = table.move(numbers, 1, #numbers, 1, {})
  table.sort(sorted)
  return sorted[(#sorted + 1) // 2]
end

return M
