/* GET /backup/log: the applied entries after an index, for `kvctl backup --follow`. The node only reads its log, and
 * keeps nothing for the client. The body is binary and little endian; lua/kvserver/admin/saved_log/feed.lua reads it:
 *
 *   u8 version = 1
 *   u64 applied index | u32 command level | u16 version of the digest | the digest as 32 hex digits
 *   u64 hash of the configuration at the applied index | u64 the same at `after`, or 0 if the node no longer knows it
 *   u8 count | count u64 fingerprints, of the entries that end at `after`
 *   the entries after `after`, each as u64 term | u32 command bytes | command
 *
 * The entries end at the applied index, or at the index `at`, or after about BODY_BYTES_MAX. The default of `after` is
 * the applied index.
 *
 * A cluster that was rolled back to an image keeps its id, and can repeat terms, indices and even commands. But each
 * start of a node puts a random number into the configuration, so the client notices the rollback by that hash. The
 * fingerprints and the digest also reveal an image of a running machine, whose node has not started again. */
#include "base/hash.h"
#include "base/time_units.h"
#include "httpapi/access/audit.h"
#include "httpapi/access/trace.h"
#include "httpapi/native/native.h"

enum {
  BODY_VERSION = 1,
  BODY_BYTES_MAX = 1 << 20,
  FINGERPRINT_BYTES = 8,
  FINGERPRINTS_MAX = 64,
  FINGERPRINTED_BYTES_MAX = 1 << 18, /* of the entries that are read for them */
  AUDIT_INTERVAL_MS = 60 * MS_PER_SECOND
};

struct log_read {
  bool has_after;
  uint64_t after;
  uint64_t at; /* UINT64_MAX: none */
};

static void append_fingerprint(void *out, uint64_t index, uint64_t term, struct bytes command) {
  (void)index;
  buffer_append_le(out, hash64_of(command, term), FINGERPRINT_BYTES);
}

static void append_entry(void *out, uint64_t index, uint64_t term, struct bytes command) {
  (void)index;
  buffer_append_le(out, term, 8);
  buffer_append_le(out, command.len, 4);
  buffer_append_bytes(out, command);
}

/* Appends the fingerprints of the last entries up to `last`, after their count. */
static void append_fingerprints(struct httpapi *api, uint64_t last, struct buffer *out) {
  const uint64_t first = last > FINGERPRINTS_MAX ? last - FINGERPRINTS_MAX + 1 : 1;
  const struct applied_span span = {SPAN_LAST, first, last, FINGERPRINTED_BYTES_MAX};
  const size_t count_at = out->len;
  buffer_append_le(out, 0, 1);
  if (dkv_read_applied(api->dkv, span, append_fingerprint, out) != STATUS_OK) out->len = count_at + 1;
  out->data[count_at] = (uint8_t)((out->len - count_at - 1) / FINGERPRINT_BYTES);
}

/* Saved logs contain this hash, so it must not depend on the encoding of the members. */
static uint64_t hash_members(uint64_t index, const struct members *members) {
  uint64_t hash = hash64_mix(0, index);
  for (uint8_t i = 0; i < members->count; i++)
    hash = hash64_mix(hash64_mix(hash, members->list[i].number), members->list[i].start);
  return hash;
}

static void hash_members_entry(void *hash, uint64_t index, uint64_t term, struct bytes encoded) {
  struct command command;
  struct members members;
  (void)term;
  if (command_decode(encoded, &command) == STATUS_OK && members_decode(command.value, &members) == STATUS_OK)
    *(uint64_t *)hash = hash_members(index, &members);
}

static void append_members(struct httpapi *api, uint64_t after, struct buffer *out) {
  struct members members;
  const uint64_t index = gate_members(api->dkv, &members), current = hash_members(index, &members);
  uint64_t earlier = index <= after ? current : 0;
  if (index > after)
    (void)dkv_read_applied(api->dkv, (struct applied_span){SPAN_MEMBERS, 1, after, 0}, hash_members_entry, &earlier);
  buffer_append_le(out, current, 8);
  buffer_append_le(out, earlier, 8);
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
  struct kvsm_stats stats;
  struct buffer body = {0};
  (void)state;
  gate_stats(api->dkv, &stats);
  const uint64_t after = read->has_after ? read->after : stats.last_applied;
  const uint64_t last = read->at < stats.last_applied ? read->at : stats.last_applied;
  buffer_append_le(&body, BODY_VERSION, 1);
  append_state(&stats, &body);
  append_members(api, after, &body);
  if (after < last || !read->has_after)
    append_fingerprints(api, after, &body);
  else /* the last entry of an idle cluster can be large, and the digest is a better check */
    buffer_append_le(&body, 0, 1);
  const struct applied_span span = {SPAN_FIRST, after + 1, last, BODY_BYTES_MAX};
  const enum status status = after < last ? dkv_read_applied(api->dkv, span, append_entry, &body) : STATUS_OK;
  if (status == STATUS_OVERLOADED)
    api_write_error(api, call->exchange, ERR_OVERLOADED, "this node is still reading its log after a start; try again");
  else if (status != STATUS_OK)
    api_write_error(api, call->exchange, ERR_COMPACTED, "after: this node no longer has the next entry");
  else
    http_exchange_reply(call->exchange, 200, API_RAW, api_headers(api, stats.last_applied, API_NOSNIFF),
                        buffer_view(&body));
  buffer_deinit(&body);
}

/* The read is always linearizable, so that a node that is cut off cannot report that nothing has happened. */
void route_backup_log(struct request *request) {
  const struct params *params = &request->params;
  /* A client polls many times per second, which would bury all other lines of the audit log. */
  if (!activity_note_poll(trace_client(request->exchange), dkv_now_ms(request->api->dkv), AUDIT_INTERVAL_MS))
    audit_set_administrative(request->exchange, false);
  struct call *call = call_begin_read(request, NULL, finish_log);
  call->read.need.is_copy = true; /* there is no digest between the parts of a command */
  *CALL_DATA(call, struct log_read) =
      (struct log_read){.has_after = (params->present & PARAM(AFTER_INDEX)) != 0,
                        .after = params->after_index,
                        .at = (params->present & PARAM(AT)) != 0 ? params->at : UINT64_MAX};
  call_read(call, READ_POLICY_READINDEX);
}
