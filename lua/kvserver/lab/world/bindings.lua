--- The signatures of the laboratory's C functions that take a table of options, as in kvserver.base.bindings.
local bindings = require "kvserver.base.bindings"
local signature = require "kvserver.base.signature"
local sim = require "kvserver.sim"

local takes <const> = bindings.takes

local M = {}

local NET <const> = {
  delay_us = "integer", jitter_us = "integer", tail_us = "integer", tail = "number", loss = "number",
  duplicate = "number", reorder = "number", bandwidth = "integer",
}
local WORLD <const> = {
  nodes = "integer", founders = "integer", down = "boolean", seed = "integer", options = "table",
  segment_bytes = "integer", snapshot_threshold = "integer", fixed_leader = "integer", command_level = "integer",
  inflight_max = "integer", snapshot_threshold_bytes = "integer", snapshot_tail = "integer",
  snapshot_tail_bytes = "integer", snapshot_long_tail = "integer", catch_up_bytes = "integer",
  turn_us = "integer", byte_ns = "integer",
  key_ns = "integer", copy_ns = "integer", turn_work_ms = "integer", backlog_ms = "integer",
  slow_bytes_max = "integer", sync_us = "integer", connections = "boolean", delay_forwarded = "boolean",
  wire = "boolean", advertised = "boolean", net = { fields = NET },
}
for _, row in ipairs(sim.thresholds()) do WORLD[row.name] = "integer" end
local LOAD <const> = {
  clients = "integer", nameless = "integer", keys = "integer", think_ms = "integer", timeout_ms = "integer",
  async = "number", forward = "number", value_bytes_max = "integer", binary_keys = "boolean",
  mix = { fields = { put = "integer", get = "integer", cas = "integer", delete = "integer", mget = "integer" } },
}

local SIGNATURES <const> = {
  ["httpserver.open"] = takes { port = "integer" },
  ["sim.world"] = takes(WORLD),
  ["world:net"] = takes(NET),
  ["world:load"] = takes(LOAD),
  ["world:fail_disk"] = takes { call = "string", after = "integer", once = "boolean", status = "string" },
}

--- The name of a C function -> a function that checks its table of options.
M.checkers = {}
for name, parameters in pairs(SIGNATURES) do M.checkers[name] = signature.checker(name, parameters) end

return M
