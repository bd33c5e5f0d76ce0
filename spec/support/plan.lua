--- Says which spec files run in which build, and which of them take long. spec/support/run.lua follows this plan.
--
--     require("spec.support.plan").runs_in("tsan", "spec/tls/tls_spec.lua") --> true
--
-- A name that ends with a slash is a folder. Any other name is a file, without "spec/" and "_spec.lua".
local M = {}

--- Files that wait for real time during most of their run, slowest first.
M.WAITING = {
  "external/milestones", "external/milestones_without_status", "external/verdicts", "external/misfits",
  "external/relays", "external/doubts", "external/faults", "external/cli", "external/habits",
  "scenario/newcomer", "ctl/exit_codes", "ctl/lock", "world/nodes", "torture/torture",
  "server/security", "server/recovery", "integration/one_cluster", "console/rolling_restart", "soak/nodes", "world/end",
  "manual/tour", "server/member", "console/restart", "manual/cluster", "hooks/hooks", "scenario/waiting",
  "scenario/idle", "testing_programs/clock", "integration/join", "world/disk", "command_line/serve", "world/faults",
  "tls/credentials", "io/names", "ctl/health", "lua_vm/clean_up", "world/network", "integration/cluster_processes",
  "world/messages", "integration/advice", "saved_log/follow", "saved_log/days", "saved_log/faults",
  "integration/first_node",
}

--- Files that need the most processor time, slowest first.
M.BUSY = {
  "scenario/shipped", "sim/campaign", "manual/transcripts", "testing_programs/fencing", "tls/tls",
  "testing_programs/command", "sim/storage", "tls/clients", "server/damage", "testing_programs/commands", "lab/session",
  "kvsm/kvmap", "sim/world", "lab/lessons",
}

--- Files that AddressSanitizer skips. They check documents, tools or Lua code, and other files run the same C code.
M.WITHOUT_OWN_C = {
  "bench/", "install/", "lint/", "manual/", "mutants/", "soak/", "support/", "lab/lessons", "lab/session",
  "scenario/campaign", "scenario/runner", "scenario/shrink", "scenario/newcomer", "scenario/seed",
  "testing_programs/fencing", "external/", "traces/", "saved_log/damage",
}

--- The only files that ThreadSanitizer runs. In them, the loop shares data with the log thread, the workers, the
-- threads for handshakes and host names, or a signal handler. A spec with the tag #one_thread is skipped.
M.WITH_THREADS = {
  "integration/", "tls/", "torture/", "console/backup", "console/restart", "httpapi/consul/cluster", "httpapi/tokens",
  "httpapi/watch", "io/loop", "io/names", "io/workers", "kvsm/hammer", "console/admin", "command_line/backup",
  "command_line/serve", "opcache/hammer", "raft/storage/snapshots_hammer", "lua_vm/exit", "lua_vm/runaway",
  "lua_vm/signals", "server/backup_file", "server/datadir", "server/durable", "server/formats", "server/forwarder",
  "server/restore", "server/server", "server/slow", "world/disk", "world/messages", "world/network", "world/nodes",
}

--- Files that compute much in Lua, and need no preemption of their tasks. They run without the hook that counts
-- instructions for it, which saves about an eighth of their time.
M.WITHOUT_PREEMPTION = { "http/", "httpapi/", "kvsm/", "raft/", "sim/", "types/", "scenario/check_models" }

--- Returns the path that a name in one of the lists stands for.
-- @tparam string name
-- @treturn string
function M.path(name)
  return "spec/" .. name .. (name:find "/$" and "" or "_spec.lua")
end

local function is_in(list, file)
  for _, name in ipairs(list) do
    if file:find(M.path(name), 1, true) == 1 then return true end
  end
  return false
end

--- Returns whether a build runs a file if the user names no files.
-- @tparam ?string sanitizer "asan", "tsan" or nil
-- @tparam string file
-- @treturn boolean
function M.runs_in(sanitizer, file)
  if sanitizer == "tsan" then return is_in(M.WITH_THREADS, file) end
  return sanitizer == nil or not is_in(M.WITHOUT_OWN_C, file)
end

--- Returns whether the process of a file must preempt its tasks.
-- @tparam string file
-- @treturn boolean
function M.needs_preemption(file)
  return not is_in(M.WITHOUT_PREEMPTION, file)
end

return M
