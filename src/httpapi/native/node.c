/* The routes that report the state of a node: /healthz, /livez, /readyz, /status and /metrics. They respond at
 * once. */
#include "httpapi/native/native.h"
#include "metrics/text.h"
#include "types/json.h"

#include <inttypes.h>
#include <stdio.h>

static void append_text_field(struct buffer *out, const char *prefix, const char *value) {
  buffer_append_text(out, prefix);
  json_write_string(out, bytes_of(value));
}

static void append_number_field(struct buffer *out, const char *prefix, uint64_t value) {
  buffer_append_text(out, prefix);
  buffer_append_u64_decimal(out, value);
}

/* Only the leader knows whether the store refuses growth. */
static void append_store_full(struct httpapi *api, const struct raft_status *raft, struct buffer *out) {
  if (raft->store.thousandths < STORE_USED_WHOLE || !dkv_is_leader(api->dkv)) return;
  buffer_append_text(out, ",\"store_full\":\"");
  api_append_limit(api, &raft->store, out); /* ids need no escapes */
  buffer_append_byte(out, '"');
}

static void write_health(struct httpapi *api, struct http_exchange *exchange, const struct raft_status *raft,
                         const struct leader_hint *hint) {
  struct buffer *out = &api->reply;
  buffer_clear(out);
  append_text_field(out, "{\"ok\":true,\"id\":", api->config->id);
  append_text_field(out, ",\"role\":", raft->role);
  append_number_field(out, ",\"term\":", raft->term);
  append_text_field(out, ",\"leader_id\":", hint->leader_id);
  append_store_full(api, raft, out);
  buffer_append_byte(out, '}');
  char clock[sizeof "X-Clock-Ms: 18446744073709551615\r\n"]; /* Date is too coarse for the times of a saved log */
  (void)snprintf(clock, sizeof clock, "X-Clock-Ms: %" PRIu64 "\r\n", api->options.wall_ms());
  api_write_json(api, exchange, 200, 0, clock, buffer_view(out));
}

void route_healthz(struct request *request) {
  struct httpapi *api = request->api;
  struct raft_status raft;
  struct kvsm_stats stats;
  struct leader_hint hint;
  dkv_status(api->dkv, &raft, &stats);
  dkv_leader_hint(api->dkv, &hint);
  write_health(api, request->exchange, &raft, &hint);
}

enum { BEHIND_TEXT_MAX = 48 };

/* Responds with 503 not_ready. The body gives the reason and says what to do. It also contains `behind`, the number of
 * entries that are not applied yet, unless this number is 0. */
static void write_not_ready(struct httpapi *api, struct http_exchange *exchange, const struct raft_unready *unready,
                            const struct raft_status *raft) {
  const uint64_t behind = api->stopping ? 0 : raft->lag;
  char text[ERROR_TEXT_MAX];
  char by[BEHIND_TEXT_MAX] = "";
  if (behind > 0) snprintf(by, sizeof by, ", %" PRIu64 " entries are missing", behind);
  snprintf(text, sizeof text, "%s%s; %s", unready->text, by, unready->action);
  buffer_clear(&api->reply);
  json_write_error(&api->reply, err_code_name(ERR_NOT_READY), text);
  buffer_append_format(&api->reply, ",\"reason\":\"%s\"", unready->code);
  if (behind > 0) buffer_append_format(&api->reply, ",\"behind\":%" PRIu64, behind);
  append_store_full(api, raft, &api->reply);
  buffer_append_byte(&api->reply, '}');
  api_write_json(api, exchange, api_http_status(ERR_NOT_READY), 0, "", buffer_view(&api->reply));
}

static const struct raft_unready stopping = {"stopping", "the node is stopping", "ask another member"};
static const struct raft_unready no_leader = {"no_leader", "no leader is known", "try again"};

void route_readyz(struct request *request) {
  struct httpapi *api = request->api;
  struct raft_status raft;
  struct kvsm_stats stats;
  struct leader_hint hint;
  dkv_status(api->dkv, &raft, &stats);
  dkv_leader_hint(api->dkv, &hint);
  const struct raft_unready *unready = api->stopping ? &stopping : raft.unready;
  if (unready == NULL && hint.leader_id[0] == '\0') unready = &no_leader;
  if (unready == NULL)
    write_health(api, request->exchange, &raft, &hint);
  else
    write_not_ready(api, request->exchange, unready, &raft);
}

static void append_raft(struct buffer *out, const struct raft_status *raft, const struct leader_hint *hint) {
  append_text_field(out, ",\"role\":", raft->role);
  append_number_field(out, ",\"term\":", raft->term);
  append_text_field(out, ",\"voted_for\":", raft->voted_for);
  if (raft->is_term_unsynced) buffer_append_text(out, ",\"term_unsynced\":true");
  append_text_field(out, ",\"leader_hint\":{\"leader_id\":", hint->leader_id);
  append_text_field(out, ",\"leader_addr\":", hint->leader_addr);
  append_number_field(out, "},\"commit_index\":", raft->commit_index);
  append_number_field(out, ",\"first_index\":", raft->first_index);
  append_number_field(out, ",\"last_index\":", raft->last_index);
  append_number_field(out, ",\"last_term\":", raft->last_term);
  append_number_field(out, ",\"snapshot_index\":", raft->snapshot_index);
  append_number_field(out, ",\"snapshot_term\":", raft->snapshot_term);
}

static void append_peers(struct buffer *out, const struct raft_status *raft) {
  buffer_append_text(out, ",\"peers\":{");
  for (uint32_t i = 0; i < raft->peers_count; i++) {
    const struct raft_peer_status *peer = &raft->peers[i];
    append_text_field(out, i == 0 ? "" : ",", peer->id);
    append_number_field(out, ":{\"match_index\":", peer->match_index);
    append_number_field(out, ",\"next_index\":", peer->next_index);
    append_number_field(out, ",\"inflight\":", peer->inflight);
    append_number_field(out, ",\"last_contact_ms\":", peer->last_contact_ms);
    buffer_append_byte(out, '}');
  }
  buffer_append_byte(out, '}');
}

static void append_digest(struct buffer *out, const char *field, struct hash128 digest) {
  char hex[HASH128_HEX_CHARS + 1];
  hash128_hex(digest, hex);
  append_text_field(out, field, hex);
}

/* Appends the fields about the state machine. All these fields describe the same moment. The difference between two
 * digests is the hash of a write, so it would let a client guess short values of keys that it may not read. */
static void append_state(struct buffer *out, const struct kvsm_stats *stats, bool has_digests) {
  append_number_field(out, ",\"last_applied\":", stats->last_applied);
  if (has_digests) {
    append_digest(out, ",\"state_digest\":", stats->digest);
    append_digest(out, ",\"keys_digest\":", stats->keys_digest);
  }
  append_number_field(out, ",\"digest_version\":", KVSM_DIGEST_VERSION);
  append_number_field(out, ",\"keys\":", stats->keys);
  append_number_field(out, ",\"clients\":", stats->clients);
}

static void append_watches_and_leases(struct buffer *out, struct httpapi *api) {
  const struct history *history = gate_history(api->dkv);
  struct kvsm_lease_stats leases;
  gate_lease_stats(api->dkv, &leases);
  append_number_field(out, ",\"leases\":", leases.leases);
  append_number_field(out, ",\"leases_late_ms\":", leases.late_ms);
  append_number_field(out, ",\"watchers\":", api->metrics.watchers);
  append_number_field(out, ",\"watch_events\":", api->metrics.watch_events);
  append_number_field(out, ",\"watch_first_index\":", history_start(history) + 1);
}

void route_append_status(struct httpapi *api, uint64_t now_ms, bool has_digests, struct buffer *out) {
  struct raft_status raft;
  struct kvsm_stats stats;
  struct leader_hint hint;
  dkv_status(api->dkv, &raft, &stats);
  dkv_leader_hint(api->dkv, &hint);
  append_text_field(out, "{\"id\":", api->config->id);
  append_raft(out, &raft, &hint);
  append_state(out, &stats, has_digests);
  buffer_append_format(out, ",\"store_used_ratio\":%u.%03u,\"store_limited_by\":\"%s\"",
                       raft.store.thousandths / STORE_USED_WHOLE, raft.store.thousandths % STORE_USED_WHOLE,
                       raft.store.resource);
  append_watches_and_leases(out, api);
  append_peers(out, &raft);
  const struct httpapi_options *options = &api->options;
  append_number_field(
      out, ",\"sync_p99_ms\":", options->sync_p99_ms != NULL ? options->sync_p99_ms(options->context, now_ms) : 0);
  append_text_field(out, ",\"read_policy\":", read_policy_name(api->config->read_policy));
  append_number_field(out, ",\"uptime_ms\":", now_ms > api->started_ms ? now_ms - api->started_ms : 0);
  append_text_field(out, ",\"version\":", api->config->version);
  append_number_field(out, ",\"command_level\":", stats.level);
  buffer_append_byte(out, '}');
}

void route_status(struct request *request) {
  struct httpapi *api = request->api;
  bool may_read_all = request->token != NULL && token_allows(request->token, RIGHT_READ, bytes_of(""));
  buffer_clear(&api->reply);
  route_append_status(api, api->options.now_ms(api->options.context), may_read_all, &api->reply);
  api_write_json(api, request->exchange, 200, 0, "", buffer_view(&api->reply));
}

void route_metrics(struct request *request) {
  struct httpapi *api = request->api;
  struct buffer *out = &api->reply;
  buffer_clear(out);
  api->options.write_metrics(api->options.context, out);
  http_exchange_reply(request->exchange, 200, METRICS_CONTENT_TYPE, bytes_of(""), buffer_view(out));
}
