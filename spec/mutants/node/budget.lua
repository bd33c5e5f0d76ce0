--- Bugs of the budget of memory. ../list.lua describes the fields.

local BUDGET <const>, SHARES <const> = "src/server/budget.c", "src/server/shares.c"

local function bug(name, text, title, edit)
  return {
    name = name, seen = "this project", bug = text, spec = "spec/server/budget_spec.lua", expect = { title },
    edits = { edit },
  }
end

return {
  bug("budget-ignores-option", "--max-memory-bytes has no effect", "follows the lower one",
    { BUDGET, "given > 0 ? smaller(given, budget->system_bytes) :", "given == 1 ? given :" }),
  bug("budget-ignores-data", "the history keeps its size beside growing data", "gives way to the data",
    { BUDGET, "BASE_BYTES + need_of(budget, data));", "BASE_BYTES + 0 * need_of(budget, data));" }),
  bug("budget-shrinks-given-history", "a history whose size the user has set shrinks", "has the size that the user",
    { BUDGET, "  if (config->is_given.watch_history_bytes) {\n", "  if (config == NULL) {\n" }),
  bug("budget-ignores-weakest-voter", "a large leader admits a body that kills a small follower",
    "follow the weakest voter", { SHARES, "raft_node_memory_limit(server->raft));", "UINT64_MAX);" }),
  bug("budget-ignores-results", "the results of asynchronous writes outgrow the memory", "refuse asynchronous writes",
    { SHARES, "  dkv_limit_operations(server->dkv, shares[SHARE_RESULTS].max);\n", "" }),
}
