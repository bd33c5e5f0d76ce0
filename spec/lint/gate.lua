--- Checks that no admin command reads keys without the gate (src/distributedkv/gate.h): `kvserver spec/lint/gate.lua
-- src` prints each line that does, and exits with 1 if it finds such a line.
--
-- The HTTP API cannot reach the state machine at all. But the bindings of a node have server_kvsm, because they also
-- report on a node that does not serve yet. They may pass its result only to the functions below.

local walk = require "spec.lint.walk"

-- Figures about this node, which are right in any state.
local ALLOWED <const> = { kvsm_stats = true, kvsm_lease_stats = true, kvsm_clients = true, kvsm_history = true }

local function check(_, line)
  for name in line:gmatch "([%w_]*)%(?server_kvsm%(" do
    if not ALLOWED[name] then return "expected the state from gate_enter (distributedkv/gate.h)" end
  end
  return nil
end

local root <const> = (arg[1] or "src"):gsub("/$", "")
walk.run { find = ("find '%s' -type f -path '*/bindings/node/*.[ch]'"):format(root), check = check }
