--- Bugs in the handling of damaged files. ../list.lua describes the fields.

local NODE <const> = "src/raft/"
local STORE <const> = "src/raft/storage/"

return {
  {
    name = "log-end-ignored", seen = "nats-server#7549",
    bug = "a node starts with a log that has lost its last batches",
    expect = { "damage" },
    edits = { { STORE .. "wal_scan.c", "  if (durable.sequence == 0 || last > durable.sequence) return STATUS_OK;",
      "  if (durable.sequence == 0 || last + 1 > 0) return STATUS_OK;" } },
  },
  {
    name = "damaged-snapshot-sent", seen = "nats-server#7556",
    bug = "the leader sends a damaged snapshot again and again",
    expect = { "liveness" },
    edits = {
      { NODE .. "snapshot/sender.c", "transfer->status = check_piece(transfer);",
        "(void)(transfer->piece_bytes == SIZE_MAX && check_piece(transfer) == STATUS_OK);" },
      { NODE .. "health/damage.c", "  context->snapshot_is_damaged = true;\n  context->has_work = true;\n", "" },
    },
  },
  {
    name = "sent-snapshot-unchecked", seen = "nats-server#7556",
    bug = "the leader notices only damage that changes the size of its snapshot",
    spec = "spec/sim/damage_spec.lua",
    expect = { "keeps the writes going" },
    edits = { { NODE .. "snapshot/sender.c", "transfer->status = check_piece(transfer);",
      "(void)(transfer->piece_bytes == SIZE_MAX && check_piece(transfer) == STATUS_OK);" } },
  },
  {
    name = "damaged-entry-stops-leader", seen = "this project",
    bug = "a leader exits if an applied entry that a member needs is damaged",
    spec = "spec/sim/damage_spec.lua",
    expect = { "keeps the writes going" },
    edits = {
      { NODE .. "health/damage.c", "  if (first <= context->last_applied) first = context->last_applied + 1;\n", "" },
    },
  },
  {
    name = "removed-segment-unnoticed", seen = "this project",
    bug = "a running node keeps writing to a segment that was removed",
    spec = "spec/raft/storage/wal_end_spec.lua",
    expect = { "notices that any of its segments was" },
    edits = { { STORE .. "wal_check.c", [[status == STATUS_NOT_FOUND ? "the file is missing" : NULL]], "NULL" } },
  },
}
