--- Bugs in estimates and counters. ../list.lua describes the fields.

local SIZE_SPEC <const> = "spec/kvsm/snapshot_size_spec.lua"
local MAP_SPEC <const> = "spec/kvsm/kvmap_spec.lua"
local SHRINKING_SPEC <const> = "spec/sim/shrinking_state_spec.lua"

local function bug(name, text, spec, title, path, from, to)
  return { name = name, seen = "this project", bug = text, spec = spec, expect = { title },
    edits = { { path, from, to } } }
end

return {
  bug("estimate-by-ratio", "the next snapshot is estimated by the ratio of the last one to the smallest state since",
    SHRINKING_SPEC, "accepts a second import",
    "src/raft/snapshot/taker.c", "    taker->measured_bytes = stats.snapshot_bytes_max;\n",
    "    static uint64_t share = 1;\n"
      .. "    uint64_t now = taker->context->snapshot_bytes / (stats.bytes + 1);\n"
      .. "    if (now > share) share = now;\n"
      .. "    taker->measured_bytes = stats.snapshot_bytes_max * share;\n"),
  bug("estimate-without-escapes", "the bound on the next snapshot leaves out the escapes of values",
    SIZE_SPEC, "counts every byte of a value as it is written",
    "src/kvsm/snapshot_size.c", "json_value_bytes(key_versions_split(stored, NULL))",
    "key_versions_split(stored, NULL).len"),
  bug("estimate-without-sessions", "the bound on the next snapshot leaves out the texts of sessions",
    SIZE_SPEC, "holds for leases, sessions",
    "src/kvsm/snapshot_size.c", " + sessions->string_bytes;", ";"),
  bug("deleted-data-stays", "after a large deletion, the old snapshot stays until as much was written again",
    SHRINKING_SPEC, "gives the space of deleted keys back",
    "src/raft/snapshot/taker.c", "(has_grown || has_shrunk)", "(has_grown || (has_shrunk && false))"),
  bug("log-of-small-entries", "beside a large state, a log of small entries can need more memory than the state",
    SHRINKING_SPEC, "before many small entries need much memory",
    "src/raft/snapshot/taker.c", " || is_long);", " || (is_long && false));"),
  bug("generation-has-32-bits", "the generation of a map begins again after 2^32 snapshots",
    MAP_SPEC, "takes more than 2^32 snapshots",
    "src/kvsm/map/kvmap.c", "  if ((uint32_t)map->generation == 0) map->generation++;",
    "  if ((uint32_t)map->generation == 0) map->generation = 1;"),
  bug("entry-of-earlier-era", "an entry of an earlier era counts as new, so it is overwritten under a snapshot",
    MAP_SPEC, "does not take an entry for a new one",
    "src/kvsm/map/kvmap.c", "  if (!is_of_this_era(map, original)) {", "  if (original->birth == 0) {"),
  bug("entries-never-move", "a few entries keep all their slabs",
    MAP_SPEC, "gives their memory back",
    "src/kvsm/map/kvmap.c", "  if (old == NULL || !slabs_is_draining(",
    "  if (slot < NODE_SLOTS || !slabs_is_draining("),
}
