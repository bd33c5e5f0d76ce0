--- The signatures (kvserver.base.signature) of the C functions that take a table of options. Such a function calls
-- lua_check_signature (src/script/bindings/lua_values.h) with its name in `checkers`. The C code checks the ranges of
-- the values.
local signature = require "kvserver.base.signature"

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

--- Returns the signature of a function that takes one table of options.
-- @tparam table fields name -> kind
-- @tparam string ... the names of the required options
-- @treturn table
function M.takes(fields, ...)
  return { required("options", { fields = fields, needs = { ... } }) }
end
local takes <const> = M.takes

local SIGNATURES <const> = {
  ["httpclient.open"] = takes({
    host = "string", port = "index", max_body = "integer", tls = "any", member = "string", output = "count",
    times_silence = "boolean", ip = "string",
    on_piece = "function",
  }, "port"),
  ["httpclient:request"] = takes({
    method = "string", target = "word", body = "word", headers = "table", timeout_ms = "integer",
  }, "target"),
  ["server.start"] = { required("options", "table") }, -- kvserver.node.config checks the options of a node
  ["node:fault_link"] = takes(M.LINK_FAULTS),
  ["node:fault_drop_next"] = takes(M.DROP_OPTIONS),
  ["node:fault_disk"] = takes(M.DISK_FAULTS),
}

--- The name of a C function -> a function that checks its table of options.
M.checkers = {}
for name, parameters in pairs(SIGNATURES) do M.checkers[name] = signature.checker(name, parameters) end

return M
