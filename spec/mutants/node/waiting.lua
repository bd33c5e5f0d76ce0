--- Bugs that make clients wait for a timer, or that depose a live leader. ../list.lua describes the fields.

local ELECTION <const> = "src/raft/core/election.c"

local function of_commit(name, text, title, edit)
  return {
    name = name, seen = "this project", bug = text, spec = "spec/raft/node/commit_notice_spec.lua", expect = { title },
    edits = { edit },
  }
end

local function of_failover(name, text, detector, ...)
  return {
    name = name, seen = "this project", bug = text, campaign = "scenarios/dead_leader.lua", expect = { detector },
    edits = { ... },
  }
end

return {
  of_commit("commit-told-to-all", "each write costs a message to followers at which nobody waits", "is sent at once",
    { "src/raft/core/leader.c", "possible && reply->awaits_commit", "possible" }),
  of_commit("commit-misses-late-waiter", "a client that comes after the acknowledgement waits for a heartbeat",
    "reaches a client that comes after",
    { "src/raft/reads.c", "core->verified_index;\n  ask_leader(reads);", "core->verified_index;" }),
  of_failover("dead-leader-keeps-votes", "followers refuse their votes for the sake of a dead leader", "failover",
    { ELECTION, "  if (raft->leader_is_gone) return false;\n", "" }),
  of_failover("dead-leader-needs-one-witness", "an early election skips the pre-vote", "leadership",
    { ELECTION, "  plan_next_attempt(raft);\n",
      "  if (raft->leader_is_gone) {\n campaign(raft, out, true);\n return;\n }\n  plan_next_attempt(raft);\n" }),
}
