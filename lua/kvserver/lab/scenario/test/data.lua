--- Compares the data that a run of `kvserver --test` leaves with the data of the runs without faults.
--
--     local baseline = data.baseline(run_without_faults, 6000)
--     baseline:add(data.read(first_cluster), 0)
--     local differences = baseline:confirm(data.compare(baseline.expected, data.read(other_cluster)))
--
-- Data maps each key to its *entry*: `text` (the value as it is shown), `hash`, `expires` and `is_rewritten`.
-- A *difference* has `key`, `entry` (nil for a missing key) and `text`, such as "visits is 2; without faults 1". All
-- can be sent as JSON.
local json = require "kvserver.json"
local key_patterns = require "kvserver.scenario.program.key_patterns"
local spelling = require "kvserver.base.spelling"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local types = require "kvserver.types"

local M = {}

local Baseline = {}
Baseline.__index = Baseline

local READ_MS <const>, RETRY_MS <const> = 30000, 100 -- on the clock of the cluster
local SHOWN_BYTES_MAX <const> = 80
local SHOWN_MAX <const> = 5 -- differences
local RUNS_WANTED <const> = 10 -- a value that is chosen by a coin is the same in so many runs once in 500 searches

local function shown(bytes)
  return texts.terminal(texts.short(bytes, SHOWN_BYTES_MAX, SHOWN_BYTES_MAX - 3))
end

local function shown_key(key)
  return shown(spelling.to_word(key))
end

--- Returns a key as messages show it.
-- @function shown_key
-- @tparam string key
-- @treturn string
M.shown_key = shown_key

local function sorted_keys(map)
  local keys <const> = {}
  for key in pairs(map) do keys[#keys + 1] = key end
  table.sort(keys, spelling.is_before)
  return keys
end

local function read_page(cluster, after)
  local world <const> = cluster.world
  local deadline_ms <const>, why = world:now() + READ_MS, "there is no leader"
  while world:now() < deadline_ms do
    local leader <const> = cluster:leader()
    local response <const> = leader
      and world:http(leader.id, "GET", "/kv?after=" .. key_patterns.encode(after), { timeout_ms = READ_MS })
    local page <const> = response and json.decode(response.body)
    if page and page.ok then return page end
    why = page and page.err_code or why
    if response and response.status < 500 then break end
    world:sleep(RETRY_MS)
  end
  return nil, why
end

--- Returns the `hash` of an entry with this value.
-- @tparam string value
-- @treturn string
function M.hash(value)
  return ("%x"):format(types.hash(value))
end

--- Reads all keys of a cluster, without a trace in its history.
-- @param cluster
-- @treturn ?table the data; or nil and why it cannot be read
function M.read(cluster)
  local data <const>, is_of_session <const>, after = {}, {}, ""
  for _, op in ipairs(cluster.history) do
    if op.ends_with then is_of_session[op.key] = true end
  end
  repeat
    local page <const>, why <const> = read_page(cluster, after)
    if not page then return nil, why end
    for _, entry in ipairs(page.entries) do
      local value <const> = entry.value or types.base64_decode(entry.value_base64)
      data[entry.key] = {
        text = value == "" and '""' or shown(value), hash = M.hash(value),
        expires = entry.lease ~= nil or is_of_session[entry.key], is_rewritten = entry.modified ~= entry.created or nil,
      }
    end
    after = page.next
  until after == ""
  return data
end

-- Returns the difference of one key, or nil. Whether a key has expired yet depends on the duration of the run.
local function difference_of(expected, key, entry)
  local usual <const> = expected.entries[key]
  if usual and entry then
    if usual.always_expires and not entry.expires then
      return { key = key, entry = entry, text = shown_key(key) .. " is permanent; without faults it expires" }
    end
    if usual.varies or usual.hash == entry.hash then return nil end
  elseif not (usual or entry) or (usual or entry).expires then
    return nil
  end
  for _, prefix in ipairs(not usual and expected.prefixes or {}) do
    if spelling.has_prefix(key, prefix) then return nil end
  end
  local other <const> = not usual and "it does not exist" or usual.varies and "it exists"
    or entry and entry.text == usual.text and "it has another end" or usual.text
  return {
    key = key, entry = entry,
    text = ("%s is %s; without faults %s"):format(shown_key(key), entry and entry.text or "missing", other),
  }
end

--- Compares the data of a run.
-- @tparam table expected the field `expected` of a baseline
-- @tparam table data
-- @treturn ?table the differences, sorted by key; nil if there is none
function M.compare(expected, data)
  local list <const> = {}
  for key, entry in pairs(data) do list[#list + 1] = difference_of(expected, key, entry) end
  for key in pairs(expected.entries) do list[#list + 1] = not data[key] and difference_of(expected, key) or nil end
  table.sort(list, function(a, b) return spelling.is_before(a.key, b.key) end)
  return list[1] and list
end

--- Returns the first few items of a list as lines, and how many more there are.
-- @tparam table list tables with `text`
-- @treturn {string,...}
function M.lines(list)
  local lines <const> = {}
  for i = 1, math.min(#list, SHOWN_MAX) do lines[i] = list[i].text end
  if #list > SHOWN_MAX then lines[#lines + 1] = ("and %d more"):format(#list - SHOWN_MAX) end
  return lines
end

-- ---- the runs without faults ----

--- Creates what is known about the runs without faults.
-- @tparam function run does another such run, and calls `add` if it leaves data
-- @tparam number budget_ms the time for the runs that are not strictly needed
-- @return the baseline. After the first `add`, `expected` has `code` (the exit code of the program), `entries` (the
-- keys of all runs, with `varies` if their values differ, and `always_expires`) and `prefixes` (those of the keys that
-- only some runs leave)
function M.baseline(run, budget_ms)
  return setmetatable({ run = run, left_ms = budget_ms, runs = {}, asked_count = 1 }, Baseline)
end

-- Returns the beginnings of a key that cannot be a part of a number: "", "job/" and "job/run-" for "job/run-17/log".
local function stems_of(key)
  local stems <const>, start <const> = { "" }, spelling.bytes(key):match "^%D*"
  for at in start:gmatch "%p()" do stems[#stems + 1] = spelling.of(start:sub(1, at - 1)) end
  return stems
end

-- Returns the prefixes that cover the keys with ids or times in their names, also those of runs that are still to come.
-- Such a prefix occurs in the unique keys of several runs.
local function prefixes_of(unique_keys)
  local first_run <const>, is_shared <const>, prefixes <const> = {}, { [""] = true }, {}
  for _, one in ipairs(unique_keys) do
    for _, stem in ipairs(stems_of(one.key)) do
      first_run[stem] = first_run[stem] or one.run
      is_shared[stem] = is_shared[stem] or first_run[stem] ~= one.run
    end
  end
  for _, one in ipairs(unique_keys) do
    local stems <const> = stems_of(one.key)
    while not is_shared[stems[#stems]] do stems[#stems] = nil end
    prefixes[stems[#stems]] = true
  end
  return json.array(sorted_keys(prefixes))
end

--- Adds a run without faults.
-- @tparam table data
-- @tparam integer code the exit code of the program
function Baseline:add(data, code)
  table.insert(self.runs, data)
  local entries <const>, counts <const>, unique_keys <const> = {}, {}, {}
  for _, run in ipairs(self.runs) do
    for key, entry in pairs(run) do
      local usual <const> = entries[key] or { text = entry.text, hash = entry.hash }
      usual.varies, usual.expires = usual.varies or usual.hash ~= entry.hash, usual.expires or entry.expires
      usual.always_expires = usual.always_expires ~= false and entry.expires == true
      usual.is_rewritten = usual.is_rewritten or entry.is_rewritten
      entries[key], counts[key] = usual, (counts[key] or 0) + 1
    end
  end
  for number, run in ipairs(self.runs) do
    for key, entry in pairs(run) do
      if counts[key] < #self.runs and not entry.expires then
        unique_keys[#unique_keys + 1], entries[key] = { key = key, run = number }, nil
      end
    end
  end
  self.expected = { code = (self.expected or {}).code or code, entries = entries, prefixes = prefixes_of(unique_keys) }
end

--- Returns those differences that the runs without faults do not explain so far.
-- @tparam table differences
-- @treturn table
function Baseline:filter(differences)
  local list <const> = {}
  for _, one in ipairs(differences) do list[#list + 1] = difference_of(self.expected, one.key, one.entry) end
  return list
end

--- Does further runs without faults, and returns the differences that remain. The first run is always needed: a time
-- that has changed since the earlier runs has also changed for this one.
-- @tparam table differences
-- @treturn table
-- @treturn boolean false if they are unconfirmed, because no further run has left data
function Baseline:confirm(differences)
  local count <const>, is_first = #self.runs, true
  differences = self:filter(differences)
  while differences[1] and (is_first or self.asked_count < RUNS_WANTED and self.left_ms > 0) do
    local started_ms <const> = task.now_ms()
    self.asked_count, is_first = self.asked_count + 1, false
    self.run()
    self.left_ms, differences = self.left_ms - (task.now_ms() - started_ms), self:filter(differences)
  end
  return differences, #self.runs > count
end

--- Does a run for --same-data. If a part of its differences turns out to be none, repeats it, so that its verdict and
-- its report have only the true ones.
-- @tparam function run gets `expected`, and returns a result of kvserver.scenario.test.run, or nil
-- @tparam function discard gets a result that is not needed
-- @treturn ?table the result
function Baseline:judge(run, discard)
  local result <const> = run(self.expected)
  if not (result and result.differences) or #self:confirm(result.differences) == #result.differences then
    return result
  end
  discard(result)
  return self:judge(run, discard)
end

--- Returns the keys that the comparison leaves out, or whose values it leaves out.
-- @treturn table tables with `text`, such as "started" or "jobs/*"
function Baseline:left_out()
  local list <const> = {}
  for _, key in ipairs(sorted_keys(self.expected.entries)) do
    list[#list + 1] = self.expected.entries[key].varies and { text = shown_key(key) } or nil
  end
  for _, prefix in ipairs(self.expected.prefixes) do
    list[#list + 1] = { text = prefix == "" and "further keys" or shown_key(prefix) .. "*" }
  end
  return list
end

return M
