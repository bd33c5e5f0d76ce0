--- Bugs that turn something slow into something dead. ../list.lua describes the fields.

local CORE <const> = "src/raft/core/"
local NODE <const> = "src/raft/"
local FITNESS <const> = "spec/raft/node/fitness_spec.lua"
local SLOW_DISK <const> = "spec/sim/slow_disk_spec.lua"

local SMALL_PIECES <const> = { "src/base/pace.c", "    stride->doublings++;\n", "" }
local WHOLE_SPARES <const> = { NODE .. "storage/wal_segments.c", "if (need > 0) job->awaited_us += job->run_us;", "" }
local NO_PARTS <const> = { NODE .. "health/stalls.c", "context->storage->ops->progress(context->storage)", "0" }

local function by_spec(name, bug, spec, title, edit)
  return { name = name, seen = "this project", bug = bug, spec = spec, expect = { title }, edits = { edit } }
end

return {
  {
    name = "slow-disk-called-hung", seen = "this project",
    bug = "a spare segment is usable only after a sync for each of its pieces, and the disk counts as hung meanwhile",
    expect = { "slow disks", "needless election" },
    edits = { SMALL_PIECES, WHOLE_SPARES, NO_PARTS },
  },
  by_spec("sync-per-small-piece", "background work syncs as often on a slow disk as on a fast one", SLOW_DISK,
    "writes a snapshot of 32 pieces with a few syncs", SMALL_PIECES),
  by_spec("writes-wait-for-whole-spare", "writes wait for a spare of the usual size, however long it takes", SLOW_DISK,
    "gets smaller segments if writes wait for them", WHOLE_SPARES),
  by_spec("progress-is-no-sign-of-life", "a disk counts as hung while it fills a large spare", SLOW_DISK,
    "does not count as hung while it makes progress", NO_PARTS),
  by_spec("unfit-successor", "a leader hands over to a member that cannot serve", FITNESS,
    "is not the successor of a leader",
    { CORE .. "succession.c", "if (peer->is_unfit || peer->state", "if (peer->state" }),
  by_spec("unfit-leader-stays", "a leader that cannot serve keeps its leadership", FITNESS,
    "wins an election if no other voter can, and then hands over",
    { CORE .. "succession.c", " && !raft->is_unfit)", ")" }),
  by_spec("late-votes-ignored", "no candidate wins if the disks of the voters are slower than the timeout", FITNESS,
    "has a winner if only the disk of the voter is slow",
    { CORE .. "election.c", "raft->earlier_votes = raft->votes;", "raft->earlier_votes = 0;" }),
  by_spec("timeout-while-storing-vote", "a candidate gives up before its slow disk has stored its vote", FITNESS,
    "has a winner if all disks are slow",
    { CORE .. "raft.c", "raft->is_storing_vote = voted_for != RAFT_NONE;", "raft->is_storing_vote = false;" }),
  {
    name = "handshakes-starve", seen = "this project", bug = "all handshakes have a low priority",
    spec = "spec/tls/tls_spec.lua", expect = { "have the normal priority for a few clients" },
    edits = { { "src/io/handshakes.c", "if (step->is_low) io_lower", "io_lower" } },
  },
  by_spec("stop-needs-the-loop", "the time limit of a stop begins only when the loop handles the signal",
    "spec/command_line/serve_spec.lua", "exits on SIGTERM even if its loop is blocked",
    { "src/script/vm/interrupt.c", "  limit_time(stop_limit_ms);\n", "" }),
}
