--- A plan collects the changes of a command, and then sends them in batches, or only lists them. So the command can
-- check all keys before it writes one, and a dry run fails where the real run would.
--
--     local steps <close> = plan.open(to)
--     local lane <const> = steps:lane "native"
--     lane:step { { key = "old", modified = 7, deletes = true }, { key = "new", modified = 0, value = "1" } }
--     steps:send { on_changes = print, on_conflict = print }
--
-- A STEP is atomic. If it has conditions, it takes effect only while its keys have the expected versions. Otherwise it
-- is a CONFLICT, and the other steps go on. A LANE has the steps for one kind of request, each as one line of text:
--
--     put      {"key":"a","value":"1"},                                     POST /kv/mput
--     delete   "a",                                                         POST /kv/mdelete
--     native   CONDITIONS <tab> OPERATIONS [<tab> CHANGES]                  POST /txn
--     consul   [CONDITIONS] <tab> OPERATIONS [<tab> CHANGES]                PUT /v1/txn, which alone can set flags
--
-- The parts are items of JSON arrays. CONDITIONS always have the form {"key":"a","modified":7}; Consul's operations
-- repeat them in their own way. CHANGES are for the report: "added", "changed" or "removed", each followed by a key.
-- No two steps of a plan write the same key. Long lanes wait in temporary files.
local arguments = require "kvserver.base.arguments"
local errors = require "kvserver.errors"
local json = require "kvserver.json"
local jsonreader = require "kvserver.jsonreader"
local link = require "kvserver.admin.transfer.link"
local lookup = require "kvserver.admin.transfer.lookup"
local progress = require "kvserver.base.progress"
local queue = require "kvserver.admin.transfer.queue"
local spool = require "kvserver.admin.transfer.spool"
local task = require "kvserver.task"
local types = require "kvserver.types"
local uv = require "luv"

local M = {}

--- The number of operations that fit into a transaction of Consul's API.
M.CONSUL_OPERATIONS_MAX = 128

--- The number of steps in another request. A larger command would delay the writes of other clients.
M.BATCH_STEPS_MAX = 10000

local CONFLICT <const>, TOO_LARGE <const> = 409, 413
local CONSUL_TASKS <const> = 16 -- its transactions are small, so several must share each write to the disk
local json_string <const> = types.json_string

-- ---- lanes ----

local Lane = {}
Lane.__index = Lane

local function end_batch(self)
  if self.batch_steps == 0 then return end
  self.batches:push(table.concat(self.lines))
  table.insert(self.sizes, self.batch_steps)
  self.lines, self.batch_steps, self.batch_bytes = {}, 0, 0
end

--- Adds steps as text. They go into the same request, if the node accepts its size.
-- @tparam string lines each with its line end
-- @tparam[opt=1] integer count their number
function Lane:add(lines, count)
  count = count or 1
  if self.batch_steps + count > self.steps_max or self.batch_bytes >= self.bytes_max then end_batch(self) end
  self.lines[#self.lines + 1] = lines
  self.batch_steps, self.batch_bytes = self.batch_steps + count, self.batch_bytes + #lines
  self.plan.count = self.plan.count + count
end

local function native_operation(write, key)
  if write.deletes then return '{"delete":' .. key .. "}" end
  if not write.value then return nil end
  local text <const>, ending = json_string(write.value), "}"
  if write.lease then
    ending = (',"lease":%d}'):format(write.lease)
  elseif write.ttl_ms then
    ending = (',"ttl_ms":%d}'):format(write.ttl_ms)
  end
  local is_short <const> = text and #text <= #write.value * 4 // 3 + #'_base64""'
  if is_short then return '{"put":' .. key .. ',"value":' .. text .. ending end
  return '{"put":' .. key .. ',"value_base64":"' .. types.base64_encode(write.value) .. '"' .. ending
end

local function consul_operation(write, key)
  local start <const> = ('{"KV":{"Index":%d,"Key":%s,"Verb":'):format(write.modified, key)
  if write.value then
    return ('%s"cas","Flags":%s,"Value":"%s"}}'):format(start, write.flags or "0", types.base64_encode(write.value))
  end
  return start .. (write.deletes and '"delete-cas"}}' or '"check-index"}}')
end

local function joined(list, item)
  if list and item then return list .. "," .. item end
  return list or item
end

--- Adds a step with conditions to a lane of the kind "native" or "consul".
-- @tparam {table,...} writes in their order. Each has the spelling `key`, and the version `modified` that this key must
--   have (0: missing). With `deletes`, it deletes the key. With `value`, it sets the key, with one of `lease`, `ttl_ms`
--   and `flags`, as far as the lane can express them. Otherwise it is only a condition. Consul's API also accepts the
--   deletion of a key that is missing by now, unless such a condition precedes it
function Lane:step(writes)
  local operation_of <const> = self.kind == "consul" and consul_operation or native_operation
  local conditions, operations, changes = nil, nil, nil
  for _, write in ipairs(writes) do
    local key <const> = json_string(write.key)
    conditions = joined(conditions, '{"key":' .. key .. ',"modified":' .. write.modified .. "}")
    operations = joined(operations, operation_of(write, key))
    if write.deletes then
      changes = joined(changes, '"removed",' .. key)
    elseif write.value then
      changes = joined(changes, (write.modified == 0 and '"added",' or '"changed",') .. key)
    end
  end
  self:add(conditions .. "\t" .. operations .. "\t" .. changes .. "\n")
end

-- ---- batches ----

local function lines_of(batch)
  local lines <const>, at = {}, 1
  while at <= #batch do
    local stop <const> = batch:find("\n", at, true)
    lines[#lines + 1], at = batch:sub(at, stop), stop + 1
  end
  return lines
end

-- Returns the three parts of all steps of a batch, each joined by commas.
local function parts_of(batch)
  local conditions <const>, operations <const>, changes <const>, at = {}, {}, {}, 1
  while at <= #batch do
    local first <const>, stop <const> = batch:find("\t", at, true), batch:find("\n", at, true)
    local second <const> = math.min(batch:find("\t", first + 1, true) or stop, stop)
    if first > at then conditions[#conditions + 1] = batch:sub(at, first - 1) end
    operations[#operations + 1] = batch:sub(first + 1, second - 1)
    if second < stop then changes[#changes + 1] = batch:sub(second + 1, stop - 1) end
    at = stop + 1
  end
  return table.concat(conditions, ","), table.concat(operations, ","), table.concat(changes, ",")
end

-- For each kind of lane, a function that returns the path and the body of the request for a batch, and its changes.
local REQUESTS <const> = {
  put = function(batch) return "/kv/mput", '{"entries":[' .. batch:sub(1, -3) .. "]}", "" end,
  delete = function(batch) return "/kv/mdelete", '{"keys":[' .. batch:sub(1, -3) .. "]}", "" end,
  native = function(batch)
    local conditions <const>, operations <const>, changes <const> = parts_of(batch)
    return "/txn", '{"if":[' .. conditions .. '],"then":[' .. operations .. "]}", changes
  end,
  consul = function(batch)
    local _, operations <const>, changes <const> = parts_of(batch)
    return "/v1/txn", "[" .. operations .. "]", changes
  end,
}

local function report(run, changes, count)
  run.done = run.done + count
  if changes ~= "" then
    run.line:erase()
    run.on_changes(json.decode("[" .. changes .. "]"))
  end
  run.line:show("%s %d of %d keys", run.is_dry and "listed" or "wrote", run.done, run.plan.count)
end

-- With a client id, the cluster applies a retried batch only once, so a late copy cannot overwrite a newer value.
-- Consul's API has no such id. Returns the response, and whether an attempt without a response may have had an effect.
local function request(run, lane, path, body)
  if lane.kind == "consul" then return run.plan.to:send("PUT", path, { body = body }) end
  run.seq = run.seq + 1
  local headers <const> = { ["X-Client-Id"] = run.client_id, ["X-Seq"] = run.seq }
  return run.plan.to:send("POST", path .. "?mode=sync", { body = body, headers = headers }), false
end

local function is_conflict(response)
  local body <const> = response.status == CONFLICT and json.decode(response.body)
  if type(body) ~= "table" then return false end
  local consul_error <const> = type(body.Errors) == "table" and body.Errors[1]
  if not consul_error then return body.err_code == "condition_failed" end
  local text <const> = consul_error.What
  return (text:find "index is stale$" or text:find "^failed index check" or text:find "doesn't exist$") ~= nil
end

-- Returns whether the keys are as a step for Consul's API leaves them. `entries` are their present entries.
local function has_taken_effect(line, entries)
  for _, operation in ipairs(jsonreader.read("[" .. select(2, parts_of(line)) .. "]", 1)) do
    local wanted <const>, entry <const> = operation.KV, entries[operation.KV.Key]
    if wanted.Verb == "delete-cas" and entry.modified ~= 0 then return false end
    if wanted.Verb == "cas" then
      local is_same <const> = entry.hash == types.hash(types.base64_decode(wanted.Value))
      if not is_same or (entry.flags or "0") ~= wanted.Flags then return false end
    end
  end
  return true
end

-- Reads the keys of the steps of a refused batch, and reports the steps that cannot be sent again. Returns the others.
local function sort_out(run, lines, is_in_doubt)
  local conditions <const>, keys <const>, entries <const>, rest <const> = {}, {}, {}, {}
  for i, line in ipairs(lines) do
    conditions[i] = json.decode("[" .. parts_of(line) .. "]")
    for _, condition in ipairs(conditions[i]) do keys[#keys + 1] = condition.key end
  end
  for key, entry in lookup.each(run.plan.to, keys) do
    entries[key] = { modified = entry.modified, flags = entry.flags, hash = entry.value and types.hash(entry.value) }
  end
  for i, line in ipairs(lines) do
    local changed = nil
    for _, condition in ipairs(conditions[i]) do
      if entries[condition.key].modified ~= condition.modified then changed = changed or condition.key end
    end
    if not changed and #lines > 1 then
      rest[#rest + 1] = line
    elseif is_in_doubt and has_taken_effect(line, entries) then
      report(run, select(3, parts_of(line)), 1)
    else
      run.line:erase()
      run.conflicts = run.conflicts + 1
      run.on_conflict(changed or conditions[i][1].key) -- a missing key can have been created and deleted again
    end
  end
  return rest
end

-- Sends a batch. After a conflict, sends the other steps. If the batch is too large for the node, or if the conflict
-- cannot be found any more, sends each half.
local function send_batch(run, lane, batch, count)
  local path <const>, body <const>, changes <const> = REQUESTS[lane.kind](batch)
  if run.is_dry then return report(run, changes, count) end
  local response <const>, is_in_doubt <const> = request(run, lane, path, body)
  if response.status == 200 and response.body:find "^{" then return report(run, changes, count) end
  local has_conflict <const> = is_conflict(response)
  if not has_conflict and (response.status ~= TOO_LARGE or count == 1) then error(link.failure(response)) end
  local rest <const> = has_conflict and sort_out(run, lines_of(batch), is_in_doubt) or lines_of(batch)
  if has_conflict and lane.is_atomic then
    run.conflicts = run.conflicts + #rest
    return
  end
  local size <const> = #rest < count and #rest or (#rest + 1) // 2
  for first = 1, #rest, math.max(size, 1) do
    local last <const> = math.min(first + size - 1, #rest)
    send_batch(run, lane, table.concat(rest, "", first, last), last - first + 1)
  end
end

local function send_lane(run, lane)
  end_batch(lane)
  local next_batch <const>, taken, failure = lane.batches:texts(), 0, nil
  local function take()
    taken = taken + 1
    return next_batch(), lane.sizes[taken]
  end
  local function work()
    while not failure do
      local batch <const>, count <const> = coroutine.wrap(take)() -- in a coroutine, no other task interrupts it
      if not batch then return end
      local ok <const>, why <const> = pcall(send_batch, run, lane, batch, count)
      if not ok then failure = failure or why end
    end
  end
  local workers <const> = {}
  for i = 1, lane.kind == "consul" and math.min(CONSUL_TASKS, #lane.sizes) or 1 do workers[i] = task.spawn(work) end
  local _ <close> = setmetatable({}, { __close = function()
    for _, worker in ipairs(workers) do worker:cancel() end
  end })
  for _, worker in ipairs(workers) do worker:join() end
  if failure then error(failure, 0) end
end

-- ---- plans ----

local Plan = {}
Plan.__index = Plan

--- Begins an empty plan.
-- @param to a link of kvserver.admin.transfer.link
-- @return the plan, a `<close>` value. Its field `count` is the number of its steps
function M.open(to)
  return setmetatable({ to = to, lanes = {}, count = 0 }, Plan)
end

--- Adds a lane. The lanes are sent one after the other.
-- @tparam string kind "put", "delete", "native" or "consul"
-- @tparam[opt] table options `steps_max`: the most steps per request; the default suits steps with one operation.
--   `is_atomic`: all steps go into one request, and one conflict stops them all
-- @return the lane
function Plan:lane(kind, options)
  options = options or {}
  local steps_max <const> = options.steps_max or kind == "consul" and M.CONSUL_OPERATIONS_MAX or M.BATCH_STEPS_MAX
  local lane <const> = setmetatable({
    plan = self, kind = kind, is_atomic = options.is_atomic, batches = queue.new(), sizes = {},
    steps_max = options.is_atomic and math.huge or steps_max,
    bytes_max = options.is_atomic and math.huge or spool.BLOCK_BYTES,
    lines = {}, batch_steps = 0, batch_bytes = 0,
  }, Lane)
  table.insert(self.lanes, lane)
  return lane
end

--- Sends the steps, and shows the progress. Raises an error if a request fails.
-- @tparam table how
-- @tparam ?boolean how.is_dry true: reports the steps as if they had succeeded, but sends nothing
-- @tparam ?function how.on_changes gets the changes of the steps that have succeeded: a list of words and keys in turn
-- @tparam ?function how.on_conflict gets, for each conflict, the key that another client has changed
-- @tparam string how.name the command, for messages
-- @treturn integer the number of steps that conflicts have prevented
function Plan:send(how)
  local line <close> = progress.open()
  local run <const> = {
    plan = self, line = line, is_dry = how.is_dry, on_changes = how.on_changes, on_conflict = how.on_conflict,
    client_id = ("plan-%016x"):format(string.unpack("I8", uv.random(8))), seq = 0, done = 0, conflicts = 0,
  }
  local function state_text()
    return ("at least %d of %d keys are written, and the %s can be repeated"):format(run.done, self.count, how.name)
  end
  local is_writing = not how.is_dry
  local _ <close> = setmetatable({}, { __close = function()
    line:erase()
    if is_writing then arguments.warn("interrupted; " .. state_text()) end
  end })
  local ok <const>, why <const> = pcall(function()
    for _, lane in ipairs(self.lanes) do send_lane(run, lane) end
  end)
  is_writing = false
  if ok then return run.conflicts end
  error(how.is_dry and why or errors.failure(errors.kind_of(why), ("%s; %s"):format(why, state_text())), 0)
end

function Plan:__close()
  for _, lane in ipairs(self.lanes) do
    local _ <close> = lane.batches
  end
end

return M
