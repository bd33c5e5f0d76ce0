--- Bugs in estimates and counters. ../list.lua describes the fields.

local SIZE_SPEC <const> = "spec/kvsm/snapshot_size_spec.lua"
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
}
