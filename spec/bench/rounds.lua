--- Runs the parts of a benchmark, and collects their rows (see results.lua). A part is a function that gets a Bench:
--
--     local function put(b)
--       local got = b:rounds {
--         { "own", per_build = true, run = function(seconds, build) return { rate = ... } end },
--         { "etcd", needs = { "etcd" }, run = function(seconds) return { rate = ... } end },
--       }
--       b:row { "PUT", "/s", got.own.rate, "etcd", got.etcd.rate, at_least = 8 }
--     end
--
-- A part that finds a wrong result raises an error. The error becomes a broken row, and the next part runs.
local M = {}

local Bench = {}
Bench.__index = Bench

--- Creates a Bench.
-- @tparam table settings
-- @tparam integer settings.count the number of rounds
-- @tparam integer settings.seconds the duration of a round that measures a rate
-- @tparam number settings.scale the factor for all numbers of keys
-- @tparam {table,...} settings.builds this build of kvserver, and optionally another one; each is {name =, program =}
-- @tparam boolean settings.is_summary true: contestants and rows with `detail = true` are left out
-- @tparam table settings.given the command line, for the options of single benchmarks
-- @tparam function settings.why_absent the name of a program -> nil if it can be used, otherwise the reason
-- @tparam function settings.on_row is called after each new row, with the list of all rows
-- @tparam function settings.log gets lines about the progress
-- @return the Bench; it has the fields of `settings`, and `rows`
function M.new(settings)
  settings.rows, settings.kept = {}, {}
  return setmetatable(settings, Bench)
end

--- Applies the scale to a number of keys.
-- @tparam integer usual
-- @treturn integer a positive multiple of 1,000
function Bench:keys(usual)
  return 1000 * math.max(1, math.floor(usual * self.scale / 1000 + 0.5))
end

--- Returns a server or another `<close>` value that is kept until the part ends.
-- @param key identifies the value
-- @tparam function open makes the value if it does not exist yet; gets the remaining arguments
-- @return the value
function Bench:keep(key, open, ...)
  self.kept[key] = self.kept[key] or open(...)
  return self.kept[key]
end

--- Closes the kept values.
function Bench:release()
  for key in pairs(self.kept) do
    local _ <close> = self.kept[key]
    self.kept[key] = nil
  end
end

-- Returns the runs of one round, and the table that will get their series.
local function plan(self, contestants)
  local runs <const>, got <const> = {}, {}
  for _, contestant in ipairs(contestants) do
    local absent = self.is_summary and contestant.detail and "left out of the summary" or nil
    for _, program in ipairs(contestant.needs or {}) do absent = absent or self.why_absent(program) end
    got[contestant[1]] = setmetatable({}, { __index = absent and function() return { absent = absent } end })
    for i = 1, absent and 0 or contestant.per_build and #self.builds or 1 do
      runs[#runs + 1] = { name = contestant[1], run = contestant.run, build = self.builds[i], is_before = i > 1 }
    end
  end
  return runs, got
end

--- Runs each contestant once per round. Every second round has the reverse order, so that no contestant always follows
-- the same one.
-- @tparam table contestants a list of {NAME, run =, per_build =, needs =, detail =}:
--   * `run(seconds, build)` measures one round, and returns a table of numbers
--   * `per_build`: true runs the contestant with each build, not only with this one
--   * `needs`: the programs without which the contestant is absent
-- @tparam boolean contestants.warm_up true: a round of one second runs first, and is ignored
-- @treturn table NAME -> the name of a number -> a series
function Bench:rounds(contestants)
  local runs <const>, got <const> = plan(self, contestants)
  for _, each in ipairs(contestants.warm_up and runs or {}) do each.run(1, each.build) end
  for round = 1, self.count do
    self.log(("  round %d of %d"):format(round, self.count))
    for i = 1, #runs do
      local each <const> = runs[round % 2 == 1 and i or #runs + 1 - i]
      for name, number in pairs(each.run(self.seconds, each.build)) do
        local series = got[each.name][name] or {}
        got[each.name][name] = series
        if each.is_before then
          series.before = series.before or {}
          series = series.before
        end
        series[round] = number
      end
    end
  end
  return got
end

local function add(self, row)
  row.part = self.part
  self.rows[#self.rows + 1] = row
  self.on_row(self.rows)
  return row
end

--- Adds a row to the table.
-- @tparam table row {FIGURE, UNIT, SERIES, [PEER_NAME, PEER_SERIES,] at_least =, at_most =, cpu_us =, peer_cpu_us =,
-- limit =, detail =, group =, is_headline =}
-- @treturn ?table the row in the form of results.lua, unless it is left out
function Bench:row(row)
  if self.is_summary and row.detail then return nil end
  assert(row[3] and (row[5] or not row[4]), "a series is missing for: " .. row[1])
  return add(self, {
    figure = row[1], unit = row[2], own = row[3], peer_name = row[4], peer = row[5], at_least = row.at_least,
    at_most = row.at_most, cpu_us = row.cpu_us, peer_cpu_us = row.peer_cpu_us, limit = row.limit,
    group = row.group, is_headline = row.is_headline,
  })
end

--- Runs a part.
-- @tparam table part {NAME, FUNCTION, shares =}. If `shares` is true, the kept values stay for the next part
function Bench:run(part)
  self.part = part[1]
  self.log(part[1])
  local ok <const>, why <const> = pcall(part[2], self)
  if not ok then
    self.log("  broken: " .. tostring(why))
    add(self, { figure = part[1], broken = tostring(why):match "[^\n]*" })
  end
  if not (ok and part.shares) then self:release() end
end

return M
