--- Bugs that give a response the revision of another one. ../list.lua describes the fields.

local ETCD <const> = "src/httpapi/etcd/"

-- Returns a mutant that the checks of spec/suites/etcd/revisions.lua must find.
local function bug(name, text, detector, file, old, new)
  return {
    name = "revision-" .. name, seen = "this project", bug = text, campaign = "spec/suites/etcd_revisions.lua",
    expect = { detector }, edits = { { ETCD .. file, old, new } },
  }
end

return {
  bug("of-later-write", "a deposed leader answers its own write with the revision of one that it has relayed",
    "own revision", "keys.c", "etcd_begin_result(", "etcd_begin_message("),
  bug("of-later-grant", "a deposed leader answers its own grant of a lease with the revision of a relayed write",
    "own revision", "leases.c", "etcd_begin_result(", "etcd_begin_message("),
  bug("of-later-holder", "a follower grants a lock with the revision of a later write that it has relayed", "fencing",
    "contender.c", "etcd_begin_result(", "etcd_begin_message("),
  bug("before-finished-write", "a new watch at a follower begins before the writes that this node has relayed",
    "late start", "watch.c", "if (start <= 0 && stream->relayed_revision > now)", "if (false)"),
  {
    name = "revision-of-resumed-watch", seen = "this project",
    bug = "a follower announces a resumed watch at a write that it has only relayed, so a client can skip events",
    spec = "spec/httpapi/etcd/watch_follower_spec.lua", expect = { "announces a resumed watch at its own state" },
    edits = { { ETCD .. "watch.c", "if (start <= 0 && stream->relayed_revision", "if (stream->relayed_revision" } },
  },
}
