--- Sends the steps of a plan (kvserver.admin.transfer.plan) in batches, and finds out which of them have a conflict.
--
--     local native <close> = sender.lane(false)
--     native:add(transfer.step { { key = "a", value = "1" } }, 1, 1)
--     local run <const> = sender.new(node, to, { on_done = print, on_conflict = print })
--     run:send_lane(native)
--
-- Only Consul's API can set flags, so the steps that set them go there, and all others to the native API.
local entries = require "kvserver.admin.transfer.entries"
local errors = require "kvserver.errors"
local json = require "kvserver.json"
local link = require "kvserver.admin.transfer.link"
local queue = require "kvserver.admin.transfer.queue"
local spool = require "kvserver.admin.transfer.spool"
local task = require "kvserver.task"
local transfer = require "kvserver.transfer"
local types = require "kvserver.types"
local uv = require "luv"

local M = {}

--- The number of steps in a request of the native API. A larger command would delay the writes of other clients.
M.STEPS_MAX = 10000

--- The number of operations in a transaction of Consul's API.
M.CONSUL_OPERATIONS_MAX = 128

local CONFLICT <const>, TOO_LARGE <const> = 409, 413
local CONSUL_TASKS <const> = 16 -- its transactions are small, so several must share each write to the disk
-- A missing key can be created and deleted again before the sender looks. The batch is then valid again.
local UNEXPLAINED_MAX <const> = 10
local FLICKERING <const> = "another client keeps creating and deleting one of the keys"

-- ---- lanes ----

local Lane = {}
Lane.__index = Lane

--- Creates an empty LANE, which holds the steps for one API, and groups them into the batches of single requests.
-- @tparam boolean is_for_consul
-- @return the lane, a `<close>` value with the field `is_for_consul`
function M.lane(is_for_consul)
  return setmetatable({
    is_for_consul = is_for_consul, weight_max = is_for_consul and M.CONSUL_OPERATIONS_MAX or M.STEPS_MAX,
    ended = queue.new(), counts = {}, blocks = {}, count = 0, weight = 0, bytes = 0,
  }, Lane)
end

local function end_batch(self)
  if self.count == 0 then return end
  self.ended:push(table.concat(self.blocks))
  table.insert(self.counts, self.count)
  self.blocks, self.count, self.weight, self.bytes = {}, 0, 0, 0
end

--- Adds steps. They go into the same batch.
-- @tparam string block see src/script/bindings/transfer/step.h
-- @tparam integer count the number of its steps
-- @tparam integer weight the same; for Consul's API, the number of operations
function Lane:add(block, count, weight)
  if self.weight + weight > self.weight_max or self.bytes >= spool.BLOCK_BYTES then end_batch(self) end
  self.blocks[#self.blocks + 1] = block
  self.count, self.weight, self.bytes = self.count + count, self.weight + weight, self.bytes + #block
end

--- Returns the batches in their order. Call it after the last `add`.
-- @treturn function an iterator that returns a block, and the number of its steps
-- @treturn integer the number of batches
function Lane:batches()
  end_batch(self)
  local next_block <const>, taken = self.ended:texts(), 0
  return function()
    taken = taken + 1
    return next_block(), self.counts[taken]
  end, #self.counts
end

function Lane:__close()
  local _ <close> = self.ended
end

-- ---- sending ----

local Sender = {}
Sender.__index = Sender

--- Creates a sender.
-- @param node the connection of a console (see kvserver.tools.session.node)
-- @param to a link to its cluster (kvserver.admin.transfer.link)
-- @tparam table callbacks `on_done` gets each block of steps that have taken effect, and the number of all such steps.
--   `on_conflict` gets the key of a conflict, and whether it has vanished; it returns true if the job has failed
-- @return the sender. Its field `done` counts the steps that have taken effect, `has_begun` is true once a request may
--   have written, and `is_in_doubt` if an attempt without a response may have done more than `done` says
function M.new(node, to, callbacks)
  return setmetatable({
    node = node, to = to, on_done = callbacks.on_done, on_conflict = callbacks.on_conflict, done = 0,
    client_id = ("plan-%016x"):format(string.unpack("I8", uv.random(8))), seq = 0,
  }, Sender)
end

local function note_done(self, block, count)
  self.done = self.done + count
  self.on_done(block, self.done)
end

-- With a client id, the cluster applies a retried batch only once, so a late copy cannot overwrite a newer value.
-- Consul's API has no such id. Returns the response, and whether an attempt without a response may have had an effect.
local function request(self, block, is_for_consul)
  local path <const>, body <const> = transfer.request(block, is_for_consul)
  if is_for_consul then return self.to:send("PUT", path, { body = body }) end
  self.seq = self.seq + 1
  local headers <const> = { ["X-Client-Id"] = self.client_id, ["X-Seq"] = self.seq }
  return self.to:send("POST", path .. "?mode=sync", { body = body, headers = headers }), false
end

-- The operations that a plan sends to Consul's API can fail only because of their conditions.
local function is_conflict(response)
  local body <const> = response.status == CONFLICT and json.decode(response.body)
  return type(body) == "table" and (body.Errors ~= nil or body.err_code == "condition_failed")
end

-- Returns whether the keys are as a step leaves them. A value counts only if this sender may have written it.
local function has_taken_effect(step, present, is_in_doubt)
  if #step > 1 and step[1].deletes and not is_in_doubt then return false end -- a move needs its source
  for _, write in ipairs(step) do
    local entry <const> = present[write.key]
    if write.deletes and entry.modified ~= 0 then return false end
    if write.value then
      local is_same <const> = entry.hash == types.hash(write.value) and entry.flags == write.flags and not entry.lease
      if not (is_same and is_in_doubt) then return false end
    end
  end
  return true
end

-- Reads the keys of refused steps, and reports their conflicts. Returns the steps that can be sent again; nil if an
-- atomic job has failed.
local function sort_out(self, steps, is_in_doubt, is_atomic)
  local keys <const>, rest <const>, done <const>, has_failed = {}, {}, {}, false
  for _, step in ipairs(steps) do
    for _, write in ipairs(step) do keys[#keys + 1] = write.key end
  end
  local present <const> = entries.summaries(self.node, keys)
  for _, step in ipairs(steps) do
    local changed = nil
    for _, write in ipairs(step) do
      if present[write.key].modified ~= write.modified then changed = changed or write.key end
    end
    if not changed or has_taken_effect(step, present, is_in_doubt) then
      table.insert(changed and done or rest, step)
    else
      self.is_in_doubt = self.is_in_doubt or is_in_doubt
      has_failed = self.on_conflict(changed, present[changed].modified == 0) or has_failed
    end
  end
  if has_failed and is_atomic then return nil end
  for _, step in ipairs(done) do note_done(self, step.block, 1) end
  return rest
end

local function joined(steps, first, last)
  local blocks <const> = {}
  for i = first, last do blocks[#blocks + 1] = steps[i].block end
  return table.concat(blocks)
end

-- Sends a batch. After a conflict, sends the other steps, unless the batch is atomic and the job has failed. If the
-- batch is too large for the node, sends each half; for an atomic one, returns false instead.
local function send_batch(self, block, count, is_for_consul, is_atomic)
  local unexplained = 0
  while count > 0 do
    local response <const>, is_in_doubt <const> = request(self, block, is_for_consul)
    if response.status == 200 and response.body:find "^{" then return true, note_done(self, block, count) end
    if response.status == TOO_LARGE and is_atomic then return false end
    if response.status == TOO_LARGE and count > 1 then
      local steps <const>, half <const> = transfer.steps(block), (count + 1) // 2
      send_batch(self, joined(steps, 1, half), half, is_for_consul)
      block, count = joined(steps, half + 1, count), count - half
    elseif is_conflict(response) then
      local rest <const> = sort_out(self, transfer.steps(block), is_in_doubt, is_atomic)
      if not rest then break end
      if #rest == count then unexplained = unexplained + 1 end
      if unexplained == UNEXPLAINED_MAX then errors.raise("condition_failed", FLICKERING) end
      block, count = joined(rest, 1, #rest), #rest
    else
      error(link.failure(response))
    end
  end
  return true
end

--- Sends steps as one transaction. If one of them fails, none takes effect. Raises an error if the request fails.
-- @tparam string block
-- @tparam integer count the number of its steps
-- @tparam boolean is_for_consul
-- @treturn boolean false if the transaction is too large for the node
function Sender:send_atomic(block, count, is_for_consul)
  self.has_begun = true
  self.has_begun = send_batch(self, block, count, is_for_consul, true)
  return self.has_begun
end

--- Sends the batches of a lane. A conflict does not stop the other steps. Raises an error if a request fails.
-- @param lane
function Sender:send_lane(lane)
  local next_batch <const>, batches <const> = lane:batches()
  local failure = nil
  local function work()
    while not failure do
      local block <const>, count <const> = coroutine.wrap(next_batch)() -- in a coroutine, no other task interrupts it
      if not block then return end
      self.has_begun = true
      local ok <const>, why <const> = pcall(send_batch, self, block, count, lane.is_for_consul)
      if not ok then failure = failure or why end
    end
  end
  local workers <const> = {}
  for i = 1, math.min(lane.is_for_consul and CONSUL_TASKS or 1, batches) do workers[i] = task.spawn(work) end
  local _ <close> = setmetatable({}, { __close = function()
    for _, worker in ipairs(workers) do worker:cancel() end
  end })
  for _, worker in ipairs(workers) do worker:join() end
  if failure then error(failure, 0) end
end

return M
