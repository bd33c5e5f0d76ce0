--- Checks that no read of a client goes around the gate (src/distributedkv/gate.h): `kvserver spec/lint/gate.lua src`
-- prints each line that does, and exits with 1 if it finds such a line.
--
-- The code that serves clients and operators may name the node's state machine only as the first argument of a function
-- below. For all other functions, it gets the state machine from gate_enter.

local walk = require "spec.lint.walk"

local ALLOWED <const> = {
  -- A view or a snapshot that has passed the gate.
  "kvsm_view_release", "kvsm_view_bytes", "kvsm_snapshot_release", "kvsm_snapshot_bytes",
  -- Figures about this node, which are right in any state.
  "kvsm_stats", "kvsm_lease_stats", "kvsm_sessions_index", "kvsm_clients",
  -- The history knows its own range, and a watcher gets an error outside of it.
  "kvsm_history",
  -- The checks of a request, for which src/httpapi/access/trust.h confirms the state. They need no keys.
  "kvsm_tokens", "kvsm_token_for_retries", "kvsm_replay", "kvsm_lease", "kvsm_allows_lease", "kvsm_allows_session",
}

local allowed <const> = {}
for _, name in ipairs(ALLOWED) do allowed[name] = true end

local function check(_, line)
  for _, pattern in ipairs { "([%w_]*)%(?[%w_>%-]*%->sm%f[^%w_]", "([%w_]*)%(?server_kvsm%(" } do
    for name in line:gmatch(pattern) do
      if not allowed[name] then return "expected the state machine from gate_enter (distributedkv/gate.h)" end
    end
  end
  return nil
end

local root <const> = (arg[1] or "src"):gsub("/$", "")
walk.run {
  find = ("find '%s' -type f '(' -path '*/httpapi/*.[ch]' -o -name 'lua_server*.c' -o -path '*/server/metrics.c' ')'")
    :format(root),
  check = check,
}
