--- Orders the trials of `kvserver --test --kill`, so that a long loop cannot use up the time of the search.
--
--     local ordered = order.wide_first(trials_by_cost)
--
-- Each kind of request meets each kind of fault once, before any such pair is repeated.
local http = require "kvserver.http"
local key_patterns = require "kvserver.scenario.program.key_patterns"
local kinds = require "kvserver.scenario.program.fault_kinds"
local values = require "kvserver.base.values"

local M = {}

local AFTER_MAX <const> = 2 -- faults with a larger `after` differ only in a number

--- Returns a text that is equal for requests that have the same status, and differ only in numbers, ids and values.
-- @tparam table request of kvserver.scenario.test.run
-- @treturn string
function M.kind_of(request)
  local target <const> = request.target:gsub("=[^&]*", "")
  local parts <const> = {}
  for _, list in ipairs { { http.percent_decode(target) or target }, request.keys, request.actions or {} } do
    for _, text in ipairs(list) do parts[key_patterns.without_numbers(text)] = true end
  end
  return ("%s %s %s"):format(request.method, request.status, table.concat(values.sorted_keys(parts), " "))
end

--- Returns the trials in four rounds: the first one of each pair, the other variants of its fault, the other kills,
-- and the rest. A write has about ten other faults, so a loop's later kills would rarely get their turn among them.
-- @tparam table trials of kvserver.scenario.test.plan; each round keeps their order
-- @treturn table
function M.wide_first(trials)
  local firsts <const>, variants <const>, kills <const>, repeats <const>, seen <const> = {}, {}, {}, {}, {}
  for _, trial in ipairs(trials) do
    local fault <const> = trial.fault
    local pair <const> = fault.kind .. " " .. trial.request_kind
    local variant <const> = ("%d %s "):format(math.min(fault.after or -1, AFTER_MAX), fault.node) .. pair
    if not seen[pair] then
      table.insert(firsts, trial)
    elseif not seen[variant] then
      table.insert(variants, trial)
    elseif kinds[fault.kind].kills then
      table.insert(kills, trial)
    else
      table.insert(repeats, trial)
    end
    seen[pair], seen[variant] = true, true
  end
  for _, round in ipairs { variants, kills, repeats } do table.move(round, 1, #round, #firsts + 1, firsts) end
  return firsts
end

return M
