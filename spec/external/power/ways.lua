--- The ways in which store.py stores its keys, and their descriptions.
local servers = require "kvserver.servers"

local M = {}

--- The ways that lose no acknowledged write. As on ext4, the sync of a new file also makes its name durable.
M.RIGHT = {
  "fsync", "fdatasync", "syncfs", "sync_in_child", "sync_without_lock", "o_sync", "o_dsync", "rwf_dsync", "o_direct",
  "preallocation", "msync", "rename", "rename_o_sync", "rename_into_folder", "file_per_key", "hard_link", "o_tmpfile",
  "new_file_without_folder_sync", "compaction", "unsynced_node_id", "sqlite_wal_full", "sqlite_journal_extra",
}

--- The ways that can lose one. SQLite's manual says this of its two.
M.WRONG = {
  "no_sync", "answer_before_sync", "sync_before_write", "periodic_sync", "sync_of_folder_only", "sync_file_range",
  "no_msync", "rename_without_file_sync", "rename_without_folder_sync", "sqlite_wal_normal", "sqlite_journal_full",
}

--- Returns the description of a way.
-- @tparam string way
-- @treturn table
function M.describe(way)
  return servers.http {
    power_cuts = true, start_within = "60s",
    command = function(node) return { "python3", "spec/external/power/store.py", way, node.port, node.data } end,
    get = function(http, op)
      local response <const> = http("GET", "/" .. op.key)
      return "ok", response.status == 200 and response.body or nil
    end,
    put = function(http, op) return http("PUT", "/" .. op.key, op.value).status == 200 and "ok" or "unknown" end,
  }
end

return M
