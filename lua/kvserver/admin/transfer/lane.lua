--- A lane holds the steps of a plan for one API, and groups them into the batches of single requests. A long lane waits
-- in a temporary file.
--
--     local native <close> = lane.new(false)
--     native:add(transfer.step { { key = "a", value = "1" } }, 1, 1)
--     for block, count in native:batches() do print(count, transfer.request(block)) end
local queue = require "kvserver.admin.transfer.queue"
local spool = require "kvserver.admin.transfer.spool"

local M = {}

--- The number of steps in a request of the native API. A larger command would delay the writes of other clients.
M.STEPS_MAX = 10000

local CONSUL_OPERATIONS_MAX <const> = 128 -- in one transaction

local Lane = {}
Lane.__index = Lane

--- Creates an empty lane.
-- @tparam boolean is_for_consul
-- @return the lane, a `<close>` value with the field `is_for_consul`
function M.new(is_for_consul)
  return setmetatable({
    is_for_consul = is_for_consul, weight_max = is_for_consul and CONSUL_OPERATIONS_MAX or M.STEPS_MAX,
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

return M
