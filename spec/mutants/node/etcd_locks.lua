--- Bugs in etcd's services Lock and Election. ../list.lua describes the fields.

local CONTENDER <const>, QUEUE <const> = "src/httpapi/etcd/contender.c", "src/httpapi/etcd/queue.c"

local function bug(name, text, title, ...)
  return {
    name = "lock-service-" .. name, seen = "this project", bug = text, spec = "spec/httpapi/etcd/locks_spec.lua",
    expect = { title }, edits = { ... },
  }
end

return {
  bug("trusts-old-state", "a follower grants a lock without asking the leader whether the key still exists",
    "does not get the lock at a slow node after its lease has ended",
    { CONTENDER, "  contender->is_confirmed = false;\n", "" }),
  bug("keeps-place", "the key of a client that has left stays in the queue", "a waiter that leaves gives up its place",
    { CONTENDER, "if (contender->has_won || (", "if (true || (" }),
  bug("deletes-earlier-lock", "a canceled call deletes the lock that an earlier call with its lease has got",
    "spares the lock of an earlier call",
    { CONTENDER, "is_creator = own.created == contender->written", "is_creator = true" }),
  bug("deletes-later-lock", "a canceled call deletes the lock that a later call with its lease has got",
    "unless it has continued at another node",
    { CONTENDER, "own.modified != contender->written", "own.modified == 0" },
    { CONTENDER, "items + 1, 2,", "items + 2, 1," }),
  bug("searches-one-step", "the search for an older key ends after its first step",
    "finds the holder behind more keys than one step reads",
    { QUEUE, "search->is_running = scan.more", "search->is_running = false" }),
}
