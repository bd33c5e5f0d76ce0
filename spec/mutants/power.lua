--- Mistakes in the power cuts of other servers. Each would give a false verdict, or change a file that is not the
-- node's. The format is as in external.lua.
local IMAGE <const>, WATCH <const> = "src/lab/power/image.c", "src/lab/power/power.c"
local WORLD <const>, DISKS <const> = "lua/kvserver/lab/world/external.lua", "lua/kvserver/lab/world/external/disks.lua"

local mutants <const> = {}

-- `title` is a part of the title of the test that must fail.
local function add(name, bug, title, path, from, to)
  mutants[#mutants + 1] = {
    name = "power-" .. name, seen = "this project", bug = bug, edits = { { path, from, to } }, expect = { title },
    spec = path:find "^src/" and "spec/io/power_spec.lua" or "spec/external/power_spec.lua",
  }
end

-- ---- the image ----

add("link-outside", "a cut rewrites a file that also has a name outside", "a file has a hard link there",
  IMAGE, "about.st_nlink == file->links_inside", "about.st_nlink >= file->links_inside")

add("unnamed-dropped", "a synced file of O_TMPFILE is forgotten before it gets its name",
  "keeps a synced file of O_TMPFILE that gets its name after another sync",
  IMAGE, "file->is_named || !file->had_link || ", "file->is_named || ")

add("deleted-counts", "deleted files count towards the limit of data", "does not count deleted files towards its limit",
  IMAGE, "      image->read_bytes -= file->read_bytes;\n      close(file->fd);", "      close(file->fd);")

add("link-target", "a symbolic link with another target counts as the same", "undoes a new target of a symbolic link",
  IMAGE, " && (one->target == NULL || strcmp(one->target, other->target) == 0);", ";")

add("lasting-names", "a write with O_SYNC does not make the names durable", "keeps the names after a write with O_SYNC",
  IMAGE, "  if (has_synced) keep_names(image);", "")

add("old-file", "an old file that is moved into the folder counts as not synced",
  "keeps a file from elsewhere that is older than the start",
  IMAGE, "if (ns_of(about.st_mtim) <= image->all_synced_ns)", "if (false)")

add("only-top-folder", "a sync misses the new names in the folders below",
  "keeps a new name in a folder below, which had long been unchanged",
  IMAGE, "if (i > 0 && !S_ISDIR(name->mode)) continue;", "if (i > 0) continue;")

-- ---- the watch ----

add("rwf-sync", "a write with RWF_SYNC is not seen", "keeps a write with RWF_SYNC",
  WATCH, "SYNCED_WRITE_FLAGS = 2 | 4,", "SYNCED_WRITE_FLAGS = 2,")

add("cloexec", "a new file with O_SYNC loses O_CLOEXEC", "the flag O_CLOEXEC only on request",
  WATCH, "(uint32_t)opening->flags & O_CLOEXEC}", "0}")

add("folder-descriptor", "openat with O_SYNC ignores its folder", "was opened from the descriptor of its folder",
  WATCH, "call->data.nr == SYS_openat ? (int)call->data.args[0] : AT_FDCWD", "AT_FDCWD")

add("named-descriptor", "a file that is opened as /dev/fd/N with O_SYNC is not seen", "by the name of a descriptor",
  WATCH, "    sync_each_write(power, open_descriptor(power, call, named));\n", "")

-- ---- the world ----

add("new-node", "a cut takes the files of a node that was never ready", "from a node that has not been ready yet",
  DISKS, "  if disk.is_new then watch:write_back() end\n", "")

add("stays-new", "a node that restarts before it was ready is no longer new", "from a node that has not been ready yet",
  DISKS, "disk.is_new = disk.is_new or is_new", "disk.is_new = is_new")

add("configured-is-old", "a node is not new if `command` has written a file", "has put a file into its folder",
  WORLD, "self.disks:open(id, is_new)", "self.disks:open(id, not files.names(node.data)[1])")

add("start-during-cut", "a power cut closes the watch of the next start", "ends before another task starts the node",
  WORLD, "  while self.ending[id] do self:sleep(1) end\n", "")

add("copying-forgotten", "a restart forgets the time of the copies", "own copies excuses a missed time limit",
  DISKS, "  disk.was_slowed = disk.was_slowed or state.excess_ms > EXCESS_MS_MAX\n", "")

add("slow-stop", "a slow disk counts against the time for a stop", "that syncs at its stop miss its time limit",
  WORLD, "  self.disks:set_delay(id, nil) -- the time for the stop is the server's\n", "")

return mutants
