/* GET /backup: a snapshot of the state as a file. The file is generated in pieces while the client reads it. All pieces
 * come from one immutable copy of the state. The node continues to work meanwhile (bulk.h).
 *
 * Keys and values that are overwritten or deleted during a backup stay in memory for this copy. A client is too slow if
 * this memory exceeds both KEPT_BYTES_MIN and half the size of the current state, or if it overdraws SHARE_BACKUPS.
 * Then its backup ends, and its connection is reset. The client can recognize an incomplete backup, because the last
 * line is missing. */
#include <inttypes.h>
#include <stdlib.h>

#include "base/check.h"
#include "base/log.h"
#include "httpapi/access/trust.h"
#include "httpapi/routes/bulk.h"
#include "httpapi/routes/routes.h"

#define API_LINES "application/x-ndjson"

enum {
  BACKUPS_MAX = 4,         /* maximum number of concurrent backups; further requests get a 503 */
  KEPT_BYTES_MIN = 1 << 26 /* size of the overwritten data that a backup may keep if the memory is not short */
};

struct backup {
  struct list link; /* link in native.backups while `snapshot` is set; must be the first member */
  struct httpapi *api;
  struct kvsm_snapshot *snapshot; /* the state that is sent; NULL after the backup was ended */
  struct kvsm_writer writer;
  struct bulk bulk;
};

static void release(struct backup *backup) {
  if (backup->snapshot == NULL) return;
  gate_release_snapshot(backup->api->dkv, backup->snapshot);
  backup->snapshot = NULL;
  list_remove(&backup->link);
}

static enum http_next next_piece(void *context, struct buffer *out) {
  struct backup *backup = context;
  if (backup->snapshot == NULL) return HTTP_NEXT_FAILED;
  if (bulk_pauses(backup->api, &backup->bulk)) return HTTP_NEXT_LATER;
  return kvsm_writer_next(&backup->writer, API_STEP_BYTES, out) ? HTTP_NEXT_MORE : HTTP_NEXT_LAST;
}

static void end(void *context) {
  struct backup *backup = context;
  release(backup);
  native_of(backup->api)->backups_count--;
  bulk_end(&backup->bulk);
  free(backup);
}

static const struct http_source source = {next_piece, end};

static void end_if_slow(struct httpapi *api, struct backup *backup) {
  uint64_t kept = gate_snapshot_bytes(api->dkv, backup->snapshot);
  const struct share *share = &api->options.shares[SHARE_BACKUPS];
  if (kept <= share->max) return;
  struct kvsm_stats stats;
  gate_stats(api->dkv, &stats);
  if (share->used <= share->max && (kept <= KEPT_BYTES_MIN || kept <= stats.bytes / 2)) return;
  LOG_WARN("http", "backup_too_slow", LOG_U64("index", kvsm_snapshot_index(backup->snapshot)),
           LOG_U64("kept_bytes", kept));
  release(backup);
  http_exchange_wake(backup->bulk.exchange);
}

void backups_end_slow(struct httpapi *api) {
  struct native *native = native_of(api);
  for (struct list *link = native->backups.next, *next; link != &native->backups; link = next) {
    next = link->next;
    end_if_slow(api, (struct backup *)link);
  }
}

struct backup_call {
  bool is_unconfirmed; /* the state may lack acknowledged writes */
};

static void finish_backup(struct call *call, struct gate_state *state) {
  const struct backup_call *own = CALL_DATA(call, struct backup_call);
  struct httpapi *api = call->api;
  struct native *native = native_of(api);
  if (native->backups_count == BACKUPS_MAX) {
    api_write_error(api, call->exchange, ERR_OVERLOADED,
                    "4 backups are being sent, which is the limit; try again later");
    return;
  }
  struct backup *backup = xcalloc(1, sizeof *backup);
  backup->api = api;
  bulk_begin(&backup->bulk, call->exchange);
  backup->snapshot = gate_take_snapshot(state);
  kvsm_snapshot_lower_level(backup->snapshot);
  list_push_back(&native->backups, &backup->link);
  native->backups_count++;
  kvsm_writer_begin(&backup->writer, backup->snapshot);
  uint64_t index = kvsm_snapshot_index(backup->snapshot);
  buffer_clear(&api->value);
  buffer_append_format(&api->value, "Content-Disposition: attachment; filename=\"kvserver-%" PRIu64 ".backup\"\r\n",
                       index);
  if (own->is_unconfirmed) buffer_append_text(&api->value, "X-Stale: true\r\n");
  buffer_append_byte(&api->value, '\0');
  http_exchange_stream(call->exchange, 200, API_LINES, api_headers(api, index, (const char *)api->value.data),
                       HTTP_LENGTH_UNKNOWN, &source, backup);
}

void route_backup(struct request *request) {
  enum read_policy policy = request->params.policy;
  struct call *call = call_begin_read(request, finish_backup);
  call->read.need.is_copy = true;
  CALL_DATA(call, struct backup_call)->is_unconfirmed =
      !trust_is_confirmed(request->api, request->exchange) && policy != READ_POLICY_READINDEX;
  call_read(call, policy);
}
