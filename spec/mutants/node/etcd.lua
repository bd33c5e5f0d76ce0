--- Bugs that break a rule of etcd's API, HTTP/2 or reads at an old index. ../list.lua describes the fields.

local API <const> = "src/httpapi/etcd/"
local H2 <const> = "src/http/h2/"
local OVERLAY <const> = "src/kvsm/overlay.c"
local LINEAR <const>, OLD <const>, PROGRESS <const> = { "linearizability" }, { "old revision" }, { "early progress" }
-- A watch writes the chronicle, with which the other checks compare. So they can be the first to notice its bug.
local WATCH <const> = { "watch", "linearizability", "early progress" }

local function bug(name, detectors, text, ...)
  return {
    name = "etcd-" .. name, seen = "this project", bug = text, campaign = "spec/suites/etcd.lua", expect = detectors,
    edits = { ... },
  }
end

return {
  bug("range-is-stale", LINEAR, "a linearizable range does not ask the leader",
    { API .. "keys.c", "plan->is_linearizable || !plan->reads", "!plan->reads" },
    { API .. "keys.c", "applied < (uint64_t)plan->revision_max", "plan->revision_max > 0" }),
  bug("txn-reads-deleted-keys", LINEAR, "a range does not see an earlier deletion of its transaction",
    { API .. "keys_response.c", "    overlay_hide(&selection", "    if (false) overlay_hide(&selection" }),
  {
    name = "etcd-compares-one-part", seen = "this project", bug = "a compare on an interval ends with its first part",
    spec = "spec/httpapi/etcd/txn_spec.lua", expect = { "compares each key of an interval" },
    edits = {
      { "src/kvsm/apply/kvsm_etcd.c", "buffer_append_bytes(&parts->next_key, key);\n      return false;", "break;" },
    },
  },
  bug("timeout-is-no-leader", { "linearizability", "watch" }, "a write with an unknown outcome is reported as refused",
    { API .. "errors.c", '"request timed out"', '"no leader"' }),

  bug("old-read-misses-expiry", OLD, "a read at an old revision does not undo the end of a lease",
    { OVERLAY, "!key_range_has(rewind->range, change.key)",
      "change.kind == CHANGE_EXPIRE || !key_range_has(rewind->range, change.key)" }),
  bug("old-read-skips-lost-value", OLD, "a read at an old revision ignores that a previous value is lost",
    { OVERLAY, "&change, &previous)) return REWIND_COMPACTED;", "&change, &previous)) continue;" }),

  bug("watch-start-is-exclusive", WATCH, "a watch does not get the events of its start_revision",
    { API .. "watch.c", "(uint64_t)start - 1", "(uint64_t)start" }),
  bug("watch-repeats-revision", WATCH, "a watch without a start_revision gets the last change before it",
    { API .. "watch.c", "- 1 : now)", "- 1 : now - 1)" }),
  bug("watch-skips-rest", WATCH, "a watch that catches up gets only its first batch",
    { API .. "watch.c", "watch_skip_until(watch->watcher, batch->until);",
      "watch_skip_until(watch->watcher, history_last(batch->history));" }),
  bug("watch-has-wrong-version", WATCH, "an event has the version 1 for every put",
    { API .. "events.c", ".writes = change->writes,", ".writes = change->writes > 0," }),
  bug("watch-omits-lost-value", WATCH, "an event lacks prev_kv if the history has lost the previous value",
    { API .. "events.c", "change, &out->previous))\n    return false;",
      "change, &out->previous))\n    out->previous = (struct entry){0};" }),

  bug("progress-before-events", PROGRESS, "a progress request is answered while watches catch up",
    { API .. "watch.c", "if (!list_empty(&stream->ready)) return begin_batch(",
      "if (!list_empty(&stream->ready) && stream->progress_requests == 0) return begin_batch(" }),
  bug("progress-before-start", PROGRESS, "a progress request is answered while a watch starts in the future",
    { API .. "watch.c", "->after > revision) return;", "->after > revision) break;" }),

  bug("goaway-refuses-too-much", WATCH, "a GOAWAY refuses the last stream that the node has executed",
    { H2 .. "session.c", "nghttp2_session_get_last_proc_stream_id(h2->session),",
      "nghttp2_session_get_last_proc_stream_id(h2->session) - 2," }),
  bug("window-stays-closed", { "liveness" }, "the window of a stream does not open for a large body",
    { H2 .. "requests.c", "if (bytes <= H2_WINDOW_BYTES) return;", "if (bytes > 0) return;" }),
  bug("slow-reader-gets-bytes-twice", { "framing", "watch" }, "a stream repeats what it sent before its window closed",
    { H2 .. "responses.c", "if (stream->unsent_at > 0) buffer_consume(&stream->unsent, stream->unsent_at);",
      "h2->unsent_bytes += stream->unsent_at;" }),
  bug("renewals-overtake", { "framing" }, "the responses of a stream of renewals do not keep their order",
    { H2 .. "responses.c", "if (is_first || status != 200)", "if (true)" }),

  bug("lock-lease-is-short", { "two holders" }, "a lease lasts for a quarter of its TTL",
    { API .. "leases.c", ".ttl_ms = ttl_ms", ".ttl_ms = ttl_ms / 4" }),
  bug("lock-overlooks-holder", { "two holders", "linearizability", "old revision" },
    "max_create_revision is exclusive, which can hide the holder of a lock",
    { API .. "selection.c", "(int64_t)revision <= max", "(int64_t)revision < max" }),
}
