--- Bugs that each remove one sync of a file or a directory. spec/torture/run.lua, which kills nodes and cuts their
-- power, must find most of them. Specs must find the others. The format is as in list.lua.
--
-- This list omits the syncs in src/server/restore.c, because an interrupted restore begins again. It also omits syncs
-- that only improve speed: the syncs of a spare segment while it is filled with zeros, and the syncs between the parts
-- of a snapshot (wal_format.h, snapshot_files.h). The syncs of the ballast protect no data either (ballast.h).

local WAL <const> = "src/raft/storage/"
local SEGMENT_NAME <const> =
  "  if (status == STATUS_OK) status = disk->ops->rename(disk, filling.text, to.text, err);\n"

-- Returns a bug that removes a sync. The changed code continues as if the sync had succeeded.
local function without(name, bug, path, from, to)
  return {
    name = "no-" .. name, seen = "etcd#6368", bug = bug, torture = true,
    edits = { { path, from, to } },
  }
end

-- Returns a bug that removes a sync from src/io/disk.c, which makes the system calls. The torture cannot find such a
-- bug, so a spec must find it.
local function without_call(name, bug, from, to)
  return {
    name = "no-" .. name, seen = "etcd#6368", bug = bug, spec = "spec/io/disk_spec.lua",
    expect = { "calls fdatasync for files, and fsync for directories and for the parent of a new directory" },
    edits = { { "src/io/disk.c", from, to } },
  }
end

-- Returns a bug that removes a sync of the FORMAT file. With this bug, a node can forget the number of its last start,
-- although it has reported this number to the other members.
local function without_start(name, bug, from, to)
  return {
    name = "no-" .. name, seen = "etcd#6368", bug = bug, spec = "spec/server/format_spec.lua",
    expect = { "gives the next start a higher count, even if the power is cut at any disk call" },
    edits = { { "src/server/datadir.c", from, to } },
  }
end

return {
  without("sync-of-batch", "a batch of the log is written, but not synced", WAL .. "wal.c",
    "    job->status = disk->ops->sync(disk, job->file, &job->err);\n", ""),
  without("sync-of-segment-start", "the header and the first batch of a segment are not synced",
    WAL .. "wal_segments.c",
    "  if (status == STATUS_OK) status = disk->ops->sync(disk, file, err);\n" .. SEGMENT_NAME, SEGMENT_NAME),
  without("sync-of-segment-name", "the name of a new segment is not durable", WAL .. "wal_segments.c",
    "  if (status == STATUS_OK) status = disk->ops->sync_directory(disk, WAL_DIRECTORY, err);\n", ""),
  without("sync-of-reused-name", "the new name of a reused segment is not durable", WAL .. "wal_segments.c",
    "  if (status == STATUS_OK) status = disk->ops->sync_directory(disk, WAL_DIRECTORY, &job->err);\n", ""),
  {
    name = "no-sync-of-wal-directory", seen = "etcd#6368", bug = "the new directory wal/ is not durable",
    spec = "spec/raft/storage/wal_crash_spec.lua",
    expect = { "makes its directory durable before it acknowledges the first write" },
    edits = { { WAL .. "wal_segments.c",
      [[  if (status == STATUS_OK) status = disk->ops->sync_directory(disk, ".", err);]] .. "\n", "" } },
  },
  { -- the torture finds this bug only in some runs
    name = "no-sync-of-names-found", seen = "etcd#6368",
    bug = "a restarted node relies on names of segments that might not be durable",
    spec = "spec/raft/storage/wal_crash_spec.lua",
    expect = { "syncs the directory before it writes into a segment that a killed process has renamed" },
    edits = {
      { WAL .. "wal.c", "  status = disk->ops->sync_directory(disk, WAL_DIRECTORY, err); /* must", "  /* must" },
    },
  },
  {
    name = "no-sync-of-log-end", seen = "nats-server#7549", bug = "LOG_END is never durable",
    spec = "spec/raft/storage/wal_end_spec.lua",
    expect = { "is durable after a check of the files" },
    edits = { { WAL .. "wal_end.c", "    status = disk->ops->sync(disk, file, err);\n", "" } },
  },
  without("sync-of-snapshot", "the bytes of a snapshot are not durable", WAL .. "snapshot_files.c",
    "  return disk->ops->sync(disk, writer->file, err);", "  (void)disk;\n  (void)err;\n  return STATUS_OK;"),
  without("sync-of-snapshot-name", "the name of a new snapshot is not durable", WAL .. "snapshot_files.c",
    "  status = disk->ops->sync_directory(disk, SNAPSHOT_DIRECTORY, err);\n", ""),
  {
    name = "no-sync-of-snapshots-found", seen = "etcd#6368",
    bug = "a restarted node relies on names of snapshots that might not be durable",
    spec = "spec/raft/storage/snapshot_files_spec.lua",
    expect = { "are durable once a restarted node has found them" },
    edits = { { WAL .. "snapshot_files.c",
      "  return status == STATUS_OK ? disk->ops->sync_directory(disk, SNAPSHOT_DIRECTORY, err) : status;",
      "  return status;" } },
  },
  without_start("sync-of-format", "the bytes of the file FORMAT are not durable",
    "  if (status == STATUS_OK) status = disk->ops->sync(disk, file, err);\n", ""),
  without_start("sync-of-format-name", "the name of the file FORMAT is not durable",
    "FORMAT_NAME, err);\n" .. [[  return status == STATUS_OK ? disk->ops->sync_directory(disk, ".", err) : status;]],
    "FORMAT_NAME, err);\n  return status;"),
  without_call("sync-of-data-directory", "a new data directory is not durable",
    [[made ? sync_directory_at(fd, "..", err) : STATUS_OK;]],
    "made ? STATUS_OK : STATUS_OK;"),
  without_call("fdatasync", "a sync of a file does not call fdatasync",
    "    result = fdatasync(file->fd);", "    result = file->fd < 0 ? -1 : 0;"),
  without_call("fsync", "a sync of a directory does not call fsync",
    "    result = fsync(fd);", "    result = fd < 0 ? -1 : 0;"),
  -- A node creates snap/ first and wal/ later. Then it syncs the parent directory, which makes both directories
  -- durable. So only a spec of the snapshot files can find this bug.
  {
    name = "no-sync-of-snapshot-directory", seen = "etcd#6368", bug = "the new directory snap/ is not durable",
    spec = "spec/raft/storage/snapshot_files_spec.lua",
    expect = { "contain the old snapshot or the new one after a power cut at any disk call" },
    edits = { { WAL .. "snapshot_files.c",
      [[  return status == STATUS_OK ? disk->ops->sync_directory(disk, ".", err) : status;]], "  return status;" } },
  },
}
