--- The ordinary loads of routine.lua and recovery.lua, and simulated nodes that are fast enough for them.
--
--     local shape = loads.SHAPES[1]
--     for _ = 1, loads.batch_writes(shape, #value) do send(value) end
local M = {}

local BURST_WRITES <const>, BURST_BYTES <const> = 40, 1200000 -- the limits of one burst

--- A load is a number of batches at fixed intervals. A routine operation begins after the batch `before`.
M.SHAPES = {
  { name = "steady", batches = 30, every_ms = 15, before = 8, writes = 1 },
  { name = "bursts", batches = 4, every_ms = 120, before = 2 },
  { name = "first burst of a term", batches = 2, every_ms = 200, before = 1, new_term = true },
  { name = "burst after a pause", batches = 2, every_ms = 2000, before = 2 },
}

--- The sizes of the values, in bytes.
M.VALUE_BYTES = { 100, 2000, 20000, 50000, 100000 }

--- Returns the number of writes in one batch.
-- @tparam table shape an element of SHAPES
-- @tparam integer bytes the size of each value
function M.batch_writes(shape, bytes)
  return shape.writes or math.min(BURST_WRITES, BURST_BYTES // bytes)
end

--- Gives simulated nodes the speed and the message sizes of real ones. By default, they are too slow for these loads.
-- @tparam table config a configuration of the simulator, which is changed
-- @return config
function M.with_real_speed(config)
  config.byte_ns, config.segment_bytes, config.cache_bytes = 4, 4 << 20, 4 << 20
  config.message_bytes_max, config.install_bytes, config.install_window = 1 << 20, 1 << 18, 4 << 20
  return config
end

return M
