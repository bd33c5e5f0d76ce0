--- Bugs that let the data outgrow a voter, or leave no way out of a full store. ../list.lua describes the fields.

local CAPACITY <const> = "src/raft/capacity.c"

local function bug(name, text, detector, ...)
  return {
    name = name, seen = "this project", bug = text, campaign = "scenarios/store_full.lua", expect = { detector },
    edits = { ... },
  }
end

return {
  bug("full-refuses-deletion", "a full store also refuses the deletion that would free it", "refused deletion",
    { "src/kvsm/growth.c", "  count_freed(estimate, key, size_of(&old, 0));\n",
      "  count_change(estimate, (struct data_size){0}, size_of(&old, 0));\n" }),
  bug("full-disk-has-no-limit", "keys fill the disk until the log cannot take a deletion", "refused deletion",
    { "src/raft/storage/disk_budget.c", "if (usage.total_bytes == 0) return", "if (usage.total_bytes != 1) return" }),
  bug("full-ignores-followers", "the leader goes only by its own limits", "overrun",
    { CAPACITY, "  if (at >= 0) set_limits(", "  if (at >= MEMBERS_MAX) set_limits(" }),
  bug("full-ignores-writes-in-flight", "concurrent writes all get the same room", "overrun",
    { CAPACITY, "  if (ahead.exist) ahead_bytes =", "  if (ahead.exist && command.len == 0) ahead_bytes =" }),
  bug("full-for-ever", "a full store does not notice a deletion", "early refusal",
    { CAPACITY, "return excess(full->used_bytes, used) > margin || ", "return " }),
}
