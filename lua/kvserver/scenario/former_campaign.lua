--- The module kvserver.sim.campaign, which scenarios/campaign.lua of the first release requires (see "Former names" in
-- src/manual/upgrade.md). It runs simulated clusters under random faults, as an ordinary scenario.
--
--     require("kvserver.sim.campaign").main(...)
local arguments = require "kvserver.base.arguments"
local check = require "kvserver.check"
local kv = require "kvserver.scenario"

local M = {}

local OPTIONS <const> = {
  nodes = 5, worlds = { "sim" }, timeout = "3m", config = { snapshot_threshold = 60, segment_bytes = 16384 },
}

local function run(c)
  kv.always("raft safety", check.raft(c))
  local load <const> = c:load { clients = 8, keys = 8, think = "100ms", timeout = "2s", async = 0.2 }
  local often <const> = { every = "3s", lasts = "2s" }
  local nemesis <const> = c:nemesis { kill = often, partition = often, pause = often, disk = often }
  kv.sleep "30s"
  nemesis:stop()
  c:calm { within = "20s" }
  load:stop()
  check.linearizable(load.history)
  check.exactly_once(load.history)
  check.no_acked_write_lost(load.history)
  check.same_state(c)
end

--- Declares the campaign, which runs when the script ends.
-- @tparam string ... `--seeds A..B`, and optionally `--jobs N` and `--trace RECORDS`
function M.main(...)
  local words <const> = { ... }
  for i = #words - 1, 1, -1 do
    if words[i] == "--trace" then
      arguments.warn "--trace: has no effect; the report of a failed seed has its events"
      table.move(words, i + 2, #words + 2, i)
    end
  end
  table.move(words, 1, math.max(#words, #arg), 1, arg)
  kv.scenario("the guarantees of Raft hold under random faults", OPTIONS, run)
end

return M
