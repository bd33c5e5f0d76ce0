--- Bugs that stop a cluster although a majority of its members runs. ../list.lua describes the fields.

local CORE <const> = "src/raft/core/"
local NODE <const> = "src/raft/"
local SPEC <const> = "spec/raft/node/progress_spec.lua"

return {
  {
    name = "snapshot-to-old-address", seen = "this project",
    bug = "the leader sends a snapshot to the address that a member has left",
    expect = { "liveness" },
    edits = { { NODE .. "snapshot/sender.c", "raft_context_address(context, to)", "&to->at" } },
  },
  {
    name = "read-to-old-address", seen = "this project",
    bug = "a follower asks for a read index at the address that the leader has left",
    spec = SPEC, expect = { "gets the reads and the clients of a follower" },
    edits = { { NODE .. "health/freshness.c", "raft_context_address(context, member)", "&member->at" } },
  },
  {
    name = "moved-leader-not-introduced", seen = "this project",
    bug = "a member and a leader that have both moved never find each other",
    spec = SPEC, expect = { "finds a leader that has moved, too" },
    edits = { { NODE .. "members/discovery.c", "outdated_start == 0 ? leader_to_introduce",
      "false ? leader_to_introduce" } },
  },
  {
    name = "hung-leader-stays", seen = "this project",
    bug = "a leader whose disk hangs keeps its leadership",
    expect = { "liveness" },
    edits = { { CORE .. "succession.c", "= raft->disk_full || raft->disk_hangs;", "= raft->disk_full;" } },
  },
  {
    name = "pause-counts-as-hang", seen = "this project",
    bug = "a leader that was paused believes that its disk hangs",
    spec = SPEC, expect = { "does not count the time for which its process was paused" },
    edits = { { NODE .. "health/stalls.c", "if (passed_ms > context->options.election_min_ms)", "if (false)" } },
  },
  {
    name = "start-blocks-replacement", seen = "this project",
    bug = "with two voters, an entry for a new start prevents the replacement of a lost disk for ever",
    spec = SPEC, expect = { "replace the follower's lost disk although" },
    edits = { { CORE .. "membership.c", "bool drops = raft_may_drop", "bool drops = false && raft_may_drop" } },
  },
  {
    name = "growth-not-taken-back-after-restart", seen = "this project",
    bug = "the only voter needs a lost second voter for ever if it restarts during the change",
    spec = SPEC, expect = { "goes on if the leader restarts, and the second voter has lost its disk" },
    edits = { { CORE .. "membership.c", "raft->role == RAFT_PRE_CANDIDATE && can_take", "false && can_take" } },
  },
  {
    name = "growth-not-confirmed", seen = "this project",
    bug = "the first voter goes on alone after a restart, although the second voter was committed",
    spec = SPEC, expect = { "needs both voters once the change is confirmed" },
    edits = { { CORE .. "membership.c", "  return raft->members.grown_from != RAFT_NONE &&", "  return false &&" } },
  },
  {
    name = "growth-taken-back-in-later-term", seen = "this project",
    bug = "the first voter goes on alone although a later leader may have changed the voters",
    spec = SPEC, expect = { "needs both voters once the log has an entry of a later term" },
    edits = { { CORE .. "membership.c", "raft_term_of(raft, members->index) == raft->last_term", "true" } },
  },
  {
    name = "ready-without-quorum", seen = "this project",
    bug = "a leader without a majority reports that it is ready",
    spec = SPEC, expect = { "while the leader has no majority" },
    edits = { { NODE .. "health/status.c", "if (!raft_has_contact(&context->core))", "if (false)" } },
  },
  {
    name = "follower-of-blocked-leader-ready", seen = "this project",
    bug = "a follower reports that it is ready although its leader cannot complete writes",
    spec = SPEC, expect = { "while the disks of too many voters hang" },
    edits = { { NODE .. "health/status.c", "= message->as.append.health.is_blocked;", "= message == NULL;" } },
  },
  {
    name = "ready-with-silent-fixed-leader", seen = "this project",
    bug = "a follower reports that it is ready although its fixed leader is down",
    spec = SPEC, expect = { "while its fixed leader is silent" },
    edits = { { NODE .. "health/status.c",
      " || context->now_ms >= freshness_leader_lost_ms(readiness->freshness)", "" } },
  },
}
