--- The signatures (kvserver.base.signature) of the C functions that take a table of options. Such a function calls
-- lua_check_signature (src/script/bindings/lua_values.h) with its name in `checkers`. The C code checks the ranges of
-- the values.
local signature = require "kvserver.base.signature"
local sim = require "kvserver.sim"

local required <const> = signature.required

local M = {}

--- The types of the messages between members, as faults name them.
M.MESSAGE_TYPES = {
  "any", "append", "append_reply", "vote", "vote_reply", "timeout_now", "read", "read_reply", "install",
  "install_reply", "hello", "identity",
}

--- The faults of a link and of a disk of a real node: name -> kind.
M.LINK_FAULTS = {
  cut = "boolean", delay_ms = "count", jitter_ms = "count", drop = "fraction", dup = "fraction", reorder = "fraction",
}
M.DISK_FAULTS = { full = "boolean", slow_ms = "count", fail_sync = "boolean", torn_next = "boolean" }
--- The options of node:fault_drop_next: name -> kind.
M.DROP_OPTIONS = { add = "boolean" }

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

local function takes(fields, ...)
  return { required("options", { fields = fields, needs = { ... } }) }
end

local SIGNATURES <const> = {
  ["httpclient.open"] = takes({
    host = "string", port = "index", max_body = "integer", tls = "any", member = "string", output = "count",
    times_silence = "boolean", ip = "string",
    on_piece = "function",
  }, "port"),
  ["httpclient:request"] = takes({
    method = "string", target = "word", body = "word", headers = "table", timeout_ms = "integer",
  }, "target"),
  ["httpserver.open"] = takes { port = "integer" },
  ["server.start"] = { required("options", "table") }, -- kvserver.node.config checks the options of a node
  ["node:fault_link"] = takes(M.LINK_FAULTS),
  ["node:fault_drop_next"] = takes(M.DROP_OPTIONS),
  ["node:fault_disk"] = takes(M.DISK_FAULTS),
  ["sim.world"] = takes(WORLD),
  ["world:net"] = takes(NET),
  ["world:load"] = takes(LOAD),
  ["world:fail_disk"] = takes { call = "string", after = "integer", once = "boolean", status = "string" },
}

--- The name of a C function -> a function that checks its table of options.
M.checkers = {}
for name, parameters in pairs(SIGNATURES) do M.checkers[name] = signature.checker(name, parameters) end

return M
