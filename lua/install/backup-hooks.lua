-- Hooks that take a backup every hour, and keep the newest 24:
--
--     kvserver --hooks backup-hooks.lua
--
-- `backup` verifies each file before it deletes an older one. A failure is written to the log of the node, and counted
-- in the metric kvserver_hook_errors_total. On the node's own disk, fewer backups stay if the node needs the space.
--
-- Only the leader takes backups, so the newest ones can be on any member. A backup should not depend on the disk of its
-- node: choose a directory on another file system, preferably one that all members share.
local directory <const> = os.getenv "KVSERVER_BACKUP_DIR" or "backups"
local interval <const> = os.getenv "KVSERVER_BACKUP_EVERY" or "1h"
local keep <const> = tonumber(os.getenv "KVSERVER_BACKUP_KEEP" or 24)

every(interval, { leader_only = true, timeout = "1h" }, function()
  local written <const> = backup(directory, { keep = assert(keep, "KVSERVER_BACKUP_KEEP: expected a number") })
  print(("wrote %s with %d keys"):format(written.path, written.keys))
  for _, path in ipairs(written.deleted) do print("deleted " .. path) end
end)

-- A former leader still has its backups, while the data can grow.
every(interval, function()
  for _, path in ipairs(prune_backups(directory).deleted) do print("deleted " .. path) end
end)
