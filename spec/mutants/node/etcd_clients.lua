--- Bugs that only a client with the rules of etcd's Go client notices. ../list.lua describes the fields.

local API <const> = "src/httpapi/etcd/"
local H2 <const> = "src/http/h2/"

local function bug(name, detector, text, ...)
  return {
    name = "go-client-" .. name, seen = "this project", bug = text, campaign = "spec/suites/etcd_clients.lua",
    expect = { detector }, edits = { ... },
  }
end

return {
  bug("doubled-put", "exactly once", "a call ends at its deadline with a code after which the client repeats it",
    { H2 .. "deadlines.c", "h2_refuse(stream, 504,", "h2_end_call(stream, GRPC_DEADLINE_EXCEEDED," }),
  bug("refused-put-is-applied", "refused write", "a write with an unknown outcome is reported as refused",
    { API .. "errors.c", '"request timed out"', '"too many requests"' }),

  bug("ended-watch", "ended watch", "a watch gets the final error \"no leader\", although it has not asked for it",
    { API .. "errors.c", "if (!must_end) row.text", "if (false) row.text" }),
  bug("ended-quiet-watch", "ended watch", "a watch behind the history ends although its keys have not changed",
    { "src/kvsm/gap.c", "!kvsm_view_has_change_indices(view) ||", "view != NULL ||" }),
  bug("watch-passes-deletion", "watch", "a watch behind the history continues although one of its keys was deleted",
    { "src/kvsm/gap.c", "if (range.index <= gap->after) continue;", "if (range.index <= gap->last) continue;" }),
  bug("resumed-watch-in-past", "header", "a resumed watch is announced before events that its node has sent",
    { API .. "watch.c", "announce(stream, now, id, NULL, out);",
      "announce(stream, start > 1 ? (uint64_t)start - 1 : now, id, NULL, out);" }),

  bug("endless-throttle", "liveness", "the cancellations of a pause count as a flood, and the throttle causes more",
    { H2 .. "flood.c", "SAVED_MS_MAX = 60000", "SAVED_MS_MAX = 1000" },
    { H2 .. "flood.c", "[ALLOWED_RESETS] = ONE / 125, ", "" },
    { H2 .. "flood.c", "REWARD = 8 * ONE", "REWARD = 0" },
    { H2 .. "flood.c", "THROTTLED_DIVISOR = 8", "THROTTLED_DIVISOR = 16" },
    { H2 .. "flood.c", "return now_ms >= flood->since_ms + THROTTLE_MS;", "return false;" }),
  bug("starved-stream", "liveness", "the oldest stream of a connection sends all that it has",
    { H2 .. "session.c", ".inc = 1", ".inc = 0" }),

}
