--- Turns measured rounds into the table of `make bench`. This module has no side effects.
--
--     local rows = { { figure = "PUT", unit = "/s", own = { 800, 900 }, peer_name = "etcd", peer = { 100, 150 },
--       at_least = 8 } }
--     print(results.markdown(rows))
--
-- A series is a list with one number per round. Its field `before` is the series of another build of kvserver. An empty
-- series has the field `absent`, which says why nothing was measured. A row has these fields:
--
--   figure             what was measured
--   unit               the unit of `own` and `peer`
--   own                the series of kvserver
--   peer, peer_name    the series that `own` is compared with, and its name; both are optional
--   limit              the series of the physical limit, in the same unit; optional
--   at_least, at_most  the goal: for the ratio if the row has a peer, otherwise for `own`; both are optional
--   cpu_us             the series of the servers' CPU time per call, and `peer_cpu_us` that of the peer; both optional
--   group              the row's table in the summary: "Throughput", "Latency", "Failover" or "Footprint"; optional
--   is_headline        true: the summary also shows the row in its first table
--   broken             the reason why the run gave no result; such a row has no series
local M = {}

--- Stands in a series for a round that was given up at its time limit. It ranks above every number, and has no ratio.
M.NOT_DONE = math.huge

--- Returns the median, the lowest and the highest number of a list.
-- @tparam {number,...} numbers
-- @treturn number
-- @treturn number
-- @treturn number
function M.median(numbers)
  local sorted <const> = table.move(numbers, 1, #numbers, 1, {})
  table.sort(sorted)
  return (sorted[(#sorted + 1) // 2] + sorted[#sorted // 2 + 1]) / 2, sorted[1], sorted[#sorted]
end

--- Divides each round by the round of the same number, because the speed of a machine changes from minute to minute.
-- @tparam ?{number,...} own
-- @tparam ?{number,...} other
-- @treturn ?{number,...} nil if a series is missing or empty, if a divisor is 0, or if a round was not done
function M.ratios(own, other)
  if not (own and own[1] and other and other[1]) then return nil end
  assert(#own == #other, "two series with different numbers of rounds cannot be compared")
  local ratios <const> = {}
  for round, value in ipairs(own) do
    if other[round] == 0 or math.max(value, other[round]) == M.NOT_DONE then return nil end
    ratios[round] = value / other[round]
  end
  return ratios
end

-- Returns how many times better kvserver is than the peer in each round: by a higher rate or percentage, or by less of
-- anything else.
local function factors(row)
  if row.unit == "%" or row.unit and row.unit:find "/s$" then return M.ratios(row.own, row.peer) end
  return M.ratios(row.peer, row.own)
end

--- Returns the geometric mean of the median factors of rows.
-- @tparam {table,...} rows
-- @treturn ?number nil if a peer was not measured
function M.mean_factor(rows)
  local product = 1
  for _, row in ipairs(rows) do
    local series <const> = factors(row)
    if not series then return nil end
    product = product * M.median(series)
  end
  return product ^ (1 / #rows)
end

--- Writes a number with at most two decimals, fewer if it is large, and with commas between the thousands.
-- @tparam number number
-- @treturn string
function M.number(number)
  if number == M.NOT_DONE then return "not done" end
  local size <const> = math.abs(number)
  local text <const> = (size >= 99.95 and "%.0f" or size >= 9.995 and "%.1f" or "%.2f"):format(number)
  local sign <const>, whole <const>, fraction <const> = text:match "^(%-?)(%d+)(.*)$"
  return sign .. whole:reverse():gsub("%d%d%d", "%0,"):gsub(",$", ""):reverse() .. fraction
end

local function with_unit(text, unit)
  return text .. ((unit == "x" or unit:find "^/") and "" or " ") .. unit
end

-- Writes the median of a series, and its spread.
local function summary(series, unit)
  if not series or not series[1] then return series and series.absent or "" end
  local median <const>, lowest <const>, highest <const> = M.median(series)
  local text <const> = median == M.NOT_DONE and M.number(median) or with_unit(M.number(median), unit)
  if lowest == highest then return text end
  return ("%s (%s to %s)"):format(text, M.number(lowest), M.number(highest))
end

--- Compares a row with its goal.
-- @tparam table row
-- @treturn string "met", "missed by N %" (of the goal), "missed" (a goal of 0), "not measured", "BROKEN: REASON",
-- or "" without a goal
function M.verdict(row)
  if row.broken then return "BROKEN: " .. row.broken end
  local goal <const> = row.at_least or row.at_most
  if not goal then return "" end
  local series = row.own
  if row.peer then series = M.ratios(row.own, row.peer) end
  if not series or not series[1] then return "not measured" end
  local excess <const> = (M.median(series) - goal) * (row.at_least and -1 or 1)
  if excess <= 0 then return "met" end
  return goal == 0 and "missed" or ("missed by %d %%"):format(math.ceil(100 * excess / goal - 1e-9))
end

--- Returns the exit code of a run: 1 if a row is broken, otherwise 0. A missed goal is a result, not a failure.
-- @tparam {table,...} rows
-- @treturn integer
function M.exit_code(rows)
  for _, row in ipairs(rows) do
    if row.broken then return 1 end
  end
  return 0
end

local function cpu_cell(row)
  local function median(series) return series and series[1] and M.number((M.median(series))) .. " us" end
  if not median(row.cpu_us) then return "" end
  local peer <const>, before <const> = median(row.peer_cpu_us), median(row.cpu_us.before)
  return median(row.cpu_us) .. (peer and ("; %s: %s"):format(row.peer_name, peer) or "")
    .. (before and "; before: " .. before or "")
end

-- Returns the cells of a row by their headings. A column appears if any row has a cell for it.
local function cells_of(row, is_summary)
  local goal <const>, before <const> = row.at_least or row.at_most, row.own and row.own.before
  local cells <const> = {
    figure = row.figure, kvserver = summary(row.own, row.unit), ["CPU per call"] = row.cpu_us and cpu_cell(row),
    ["compared with"] = row.peer and row.peer_name .. ": " .. summary(row.peer, row.unit) or "",
    ["physical limit"] = row.limit and summary(row.limit, row.unit),
  }
  if is_summary then
    cells.factor, cells.result = summary(factors(row), "x"), row.broken and M.verdict(row)
  else
    cells.ratio, cells.result = summary(M.ratios(row.own, row.peer), "x"), M.verdict(row)
    cells.goal = not goal and ""
      or with_unit(("%s %g"):format(row.at_least and "≥" or "≤", ("%.2f"):format(goal)), row.peer and "x" or row.unit)
  end
  if before then
    cells.before, cells["kvserver to before"] = summary(before, row.unit), summary(M.ratios(row.own, before), "x")
    cells["ratio before"] = summary(M.ratios(before, row.peer and (row.peer.before or row.peer)), "x")
  end
  return cells
end

local HEADINGS <const> = {
  "figure", "kvserver", "compared with", "physical limit", "ratio", "factor", "CPU per call", "goal", "result",
  "before", "ratio before", "kvserver to before",
}

--- Writes the table as Markdown. The columns about the limit, CPU time and another build appear only if a row has
-- such a series.
-- @tparam {table,...} rows
-- @tparam[opt] boolean is_summary true: the form for the manual, with factors instead of ratios and goals
-- @treturn string
function M.markdown(rows, is_summary)
  local all <const>, is_used <const>, headings <const> = {}, { figure = true }, {}
  for i, row in ipairs(rows) do
    all[i] = cells_of(row, is_summary)
    for heading in pairs(all[i]) do is_used[heading] = true end
  end
  for _, heading in ipairs(HEADINGS) do headings[#headings + 1] = is_used[heading] and heading or nil end
  local lines <const> = { "| " .. table.concat(headings, " | ") .. " |", ("|---"):rep(#headings) .. "|" }
  for _, cells in ipairs(all) do
    local texts <const> = {}
    for i, heading in ipairs(headings) do texts[i] = (cells[heading] or ""):gsub("%c+", " "):gsub("[\\|<`]", "\\%0") end
    lines[#lines + 1] = "| " .. table.concat(texts, " | ") .. " |"
  end
  return table.concat(lines, "\n") .. "\n"
end

local GROUPS <const> = { "Throughput", "Latency", "Failover", "Footprint" }

--- Writes the tables of the manual as Markdown: the headline figures, then each group under its heading. Rows without
-- a group, such as broken ones, come first in the first table. Empty tables are left out.
-- @tparam {table,...} rows
-- @treturn string
function M.grouped_markdown(rows)
  local headlines <const>, rows_of <const> = {}, {}
  for _, group in ipairs(GROUPS) do rows_of[group] = {} end
  for _, row in ipairs(rows) do
    if row.group then table.insert(assert(rows_of[row.group], "unknown group: " .. row.group), row) end
    if row.is_headline or not row.group then
      table.insert(headlines, row.group and #headlines + 1 or 1, { -- without the CPU times
        figure = row.figure, unit = row.unit, own = row.own, peer_name = row.peer_name, peer = row.peer,
        broken = row.broken,
      })
    end
  end
  local tables <const> = { headlines[1] and M.markdown(headlines, true) }
  for _, group in ipairs(GROUPS) do
    if rows_of[group][1] then tables[#tables + 1] = ("### %s\n\n%s"):format(group, M.markdown(rows_of[group], true)) end
  end
  return table.concat(tables, "\n")
end

return M
