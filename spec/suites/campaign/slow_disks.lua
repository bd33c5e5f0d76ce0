--- A phase in which the disks are slow, and nothing else is wrong: each sync takes 30 to 100 ms. One client writes
-- enough for several segments of the log. No write may fail, and no election may happen.
local M = {}

local SEGMENTS <const> = 4       -- more than the current segment and the spares can hold
local WRITES_PER_SEGMENT <const> = 8
local VALUE_BYTES_MAX <const> = 16384
local TIMEOUT_MS <const> = 10000 -- longer than the nodes' own timeout, so that the client gets their refusals
local KEY <const> = "/kv/slow"

--- Runs the phase. It begins and ends with a healthy cluster without load.
-- @tparam table run a run of spec/suites/campaign.lua
-- @param witness see witness.lua
function M.write_slowly(run, witness)
  local leader <const>, config <const> = run:leader(), run.config
  local sync_ms <const> = run.random(2) == 1 and 30 or run.random(30, 100)
  local value <const> = ("s"):rep(math.min(config.segment_bytes // WRITES_PER_SEGMENT, VALUE_BYTES_MAX))
  local function write(line, body)
    local response <const> = witness:send(leader, line, { body = body, timeout_ms = TIMEOUT_MS })
    witness:check(response and response.status == 200, "slow disks: with %d ms per sync, %s gets %s", sync_ms, line,
      response and response.body or "no response")
  end
  run.world:expect "no_election"
  for node = 1, config.nodes do run.world:sync_latency(node, sync_ms) end
  for _ = 1, SEGMENTS * config.segment_bytes // #value do write("PUT " .. KEY .. "?raw", value) end
  write("DELETE " .. KEY)
  for node = 1, config.nodes do run.world:sync_latency(node, 0) end
  run:await_voters()
  run.world:expect "nothing"
end

return M
