--- Bugs in restoring backups, and in opening the data of released versions. ../list.lua describes the fields.

local RESTORE <const> = "src/server/restore.c"
local STORE <const> = "src/raft/storage/"
local RESTORE_SPEC <const> = "spec/server/restore_spec.lua"
local FORMATS_SPEC <const> = "spec/server/formats_spec.lua"

return {
  {
    name = "unsynced-format-reused", seen = "this project",
    bug = "a start uses a FORMAT.tmp whose sync has failed, so a power cut loses the count of starts",
    spec = "spec/sim/storage_spec.lua", expect = { "is not taken for an older copy if a sync has failed" },
    edits = { { "src/server/datadir.c",
      "  if (status != STATUS_OK) (void)disk->ops->remove(disk, FORMAT_TEMPORARY, NULL);", "" } },
  },
  {
    name = "restore-adds-constant", seen = "this project",
    bug = "a restore adds a constant to the index, so two restores of one backup use the same indices",
    spec = RESTORE_SPEC, expect = { "is above all indices of earlier restores" },
    edits = { { RESTORE, "+ clock : clock;", "+ clock : report->source_index + INDEX_STEP;" } },
  },
  {
    name = "restore-ahead-ignores-clock", seen = "this project",
    bug = "two restores of a backup that is ahead of the clock use the same indices",
    spec = RESTORE_SPEC, expect = { "keeps growing after a restore with a clock that was years ahead" },
    edits = { { RESTORE, "+ INDEX_STEP + clock : clock;", "+ INDEX_STEP : clock;" } },
  },
  {
    name = "restore-trusts-unset-clock", seen = "this project",
    bug = "a restore derives the index from a clock that was never set",
    spec = RESTORE_SPEC, expect = { "is not derived from a clock that is obviously wrong" },
    edits = { { RESTORE, "clock.now_us < RESTORE_EPOCH_US + INDEX_STEP || ", "" } },
  },
  {
    name = "restore-index-unbounded", seen = "this project",
    bug = "a restore chooses an index that a double cannot represent, or that is the number of a lease",
    spec = RESTORE_SPEC, expect = { "stays below 2^52" },
    edits = { { RESTORE, "if (*index <= INDEX_MAX) return", "if (*index <= INT64_MAX) return" } },
  },
  {
    name = "restore-reuses-token-numbers", seen = "this project",
    bug = "the first token after a restore gets the number of a token that was created after the backup",
    spec = RESTORE_SPEC, expect = { "gives new leases and tokens higher numbers" },
    edits = { { RESTORE, "renew_tokens(sm, index - 1);", "if (index == 1) renew_tokens(sm, index - 1);" } },
  },
  {
    name = "format-1-snapshot-refused", seen = "this project",
    bug = "a restore calls a snapshot of format 1 damaged",
    spec = FORMATS_SPEC, expect = { "of a stopped node is converted" },
    edits = { { RESTORE, "  kvsm_restore_allow_version_1(restore);\n", "" } },
  },
  {
    name = "format-1-log-refused", seen = "this project",
    bug = "a restore calls a log of format 1 damaged",
    spec = FORMATS_SPEC, expect = { "of a killed member is converted" },
    edits = { { STORE .. "wal_format.c", "version == 1 ? HARD_STATE_1_BYTES", "version == 0 ? HARD_STATE_1_BYTES" } },
  },
  {
    name = "format-1-log-continued", seen = "this project",
    bug = "a node continues a log of format 1, and so writes a segment with records of both formats",
    spec = FORMATS_SPEC, expect = { "is not continued by a node" },
    edits = { { STORE .. "wal_scan.c", "head->version != WAL_VERSION && ", "head->version > WAL_VERSION && " } },
  },
  {
    name = "script-memory-unlimited", seen = "this project",
    bug = "--script-memory-bytes has no effect",
    spec = "spec/lua_vm/memory_limit_spec.lua", expect = { "makes a script fail that needs more memory" },
    edits = { { "src/script/bindings/process/lua_program_memory.c", "max.bytes_max = (size_t)bytes_max;",
      "max.bytes_max = 0;" } },
  },
}
