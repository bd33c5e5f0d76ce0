/* GET /backup/log: the applied entries after an index, for `kvctl backup --follow`. The node only reads its log, and
 * keeps nothing for the client. The body is binary and little endian; lua/kvserver/admin/saved_log/feed.lua reads it:
 *
 *   u8 version = 1
 *   u64 applied index | u32 command level | u16 version of the digest | the digest as 32 hex digits
 *   u8 count | count u64 fingerprints, of the entries that end at `after`
 *   the entries after `after`, each as u64 term | u32 command bytes | command
 *
 * The entries end at the applied index, or at the index `at`, or after about BODY_BYTES_MAX. Without `after`, the
 * response has no entries, and its fingerprints end at the applied index.
 *
 * A cluster that was rolled back to an image keeps its id, and can reuse both terms and indices. The client notices
 * this by the fingerprints, or by the digest if there are no new entries. */
#include "base/hash.h"
#include "base/time_units.h"
#include "httpapi/access/audit.h"
#include "httpapi/access/trace.h"
#include "httpapi/routes/routes.h"

enum {
  BODY_VERSION = 1,
  BODY_BYTES_MAX = 1 << 20,
  FINGERPRINT_BYTES = 8,
  FINGERPRINTS_MAX = 64,
  FINGERPRINTED_BYTES_MAX = 1 << 16, /* of the entries; if they are larger, only the last one gets a fingerprint */
  AUDIT_INTERVAL_MS = 60 * MS_PER_SECOND
};

struct log_read {
  bool has_after;
  uint64_t after;
  uint64_t at; /* UINT64_MAX: none */
};

static void append_fingerprint(void *out, uint64_t term, struct bytes command) {
  buffer_append_le(out, hash64_of(command, term), FINGERPRINT_BYTES);
}

static void append_entry(void *out, uint64_t term, struct bytes command) {
  buffer_append_le(out, term, 8);
  buffer_append_le(out, command.len, 4);
  buffer_append_bytes(out, command);
}

/* Appends the fingerprints of the entries first .. last, after their count. Appends nothing if that fails. */
static bool append_fingerprints(struct httpapi *api, uint64_t first, uint64_t last, struct buffer *out) {
  const size_t start = out->len, count = (size_t)(last - first + 1);
  const struct applied_span span = {first, last, FINGERPRINTED_BYTES_MAX};
  buffer_append_le(out, count, 1);
  const enum status status = dkv_read_applied(api->dkv, span, append_fingerprint, out);
  if (status == STATUS_OK && out->len == start + 1 + count * FINGERPRINT_BYTES) return true;
  out->len = start;
  return false;
}

/* Appends as many fingerprints up to the entry `last` as are cheap to compute. The log begins at `first_index`. */
static void append_overlap(struct httpapi *api, uint64_t first_index, uint64_t last, struct buffer *out) {
  if (last >= first_index) {
    const uint64_t first = last - first_index < FINGERPRINTS_MAX ? first_index : last - FINGERPRINTS_MAX + 1;
    if (append_fingerprints(api, first, last, out) || append_fingerprints(api, last, last, out)) return;
  }
  buffer_append_le(out, 0, 1);
}

static void append_state(const struct kvsm_stats *stats, struct buffer *out) {
  char digest[HASH128_HEX_CHARS + 1];
  hash128_hex(stats->digest, digest);
  buffer_append_le(out, stats->last_applied, 8);
  buffer_append_le(out, stats->level, 4);
  buffer_append_le(out, KVSM_DIGEST_VERSION, 2);
  buffer_append_text(out, digest);
}

static void finish_log(struct call *call, struct gate_state *state) {
  const struct log_read *read = CALL_DATA(call, struct log_read);
  struct httpapi *api = call->api;
  struct raft_status raft;
  struct kvsm_stats stats;
  struct buffer body = {0};
  (void)state;
  dkv_status(api->dkv, &raft, &stats);
  const uint64_t after = read->has_after ? read->after : stats.last_applied;
  const uint64_t last = read->at < stats.last_applied ? read->at : stats.last_applied;
  buffer_append_le(&body, BODY_VERSION, 1);
  append_state(&stats, &body);
  if (after < last || !read->has_after)
    append_overlap(api, raft.first_index, after, &body);
  else
    buffer_append_le(&body, 0, 1);
  const struct applied_span span = {after + 1, last, BODY_BYTES_MAX};
  if (after < last && dkv_read_applied(api->dkv, span, append_entry, &body) != STATUS_OK)
    api_write_error(api, call->exchange, ERR_COMPACTED, "after: this node no longer has the next entry");
  else
    http_exchange_reply(call->exchange, 200, API_RAW, api_headers(api, stats.last_applied, ""), buffer_view(&body));
  buffer_deinit(&body);
}

/* The read is always linearizable, so that a node that is cut off cannot report that nothing has happened. */
void route_backup_log(struct request *request) {
  const struct params *params = &request->params;
  /* A client polls many times per second, which would bury all other lines of the audit log. */
  if (!activity_note_poll(trace_client(request->exchange), dkv_now_ms(request->api->dkv), AUDIT_INTERVAL_MS))
    audit_set_administrative(request->exchange, false);
  struct call *call = call_begin_read(request, finish_log);
  call->read.need.is_copy = true; /* there is no digest between the parts of a command */
  *CALL_DATA(call, struct log_read) =
      (struct log_read){.has_after = (params->present & PARAM(AFTER_INDEX)) != 0,
                        .after = params->after_index,
                        .at = (params->present & PARAM(AT)) != 0 ? params->at : UINT64_MAX};
  call_read(call, READ_POLICY_READINDEX);
}
