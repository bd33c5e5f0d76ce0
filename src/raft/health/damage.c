#include "raft/health/damage.h"

#include <inttypes.h>

#include "base/advice.h"
#include "base/log.h"

void damage_note_snapshot(struct raft_context *context, struct snapshot_mark mark, const char *why) {
  struct snapshot_store *store = context->storage->snapshots;
  struct snapshot_mark newest;
  if (context->failed || context->snapshot_is_damaged || mark.index != context->snapshot.index) return;
  /* A worker thread removes the old file before the node records the new snapshot. */
  if (store->ops->newest(store, &newest, NULL) == STATUS_OK && newest.index > mark.index) return;
  context->snapshot_is_damaged = true;
  context->has_work = true;
  LOG_WARN("raft", "snapshot_damaged", LOG_U64("index", mark.index), LOG_STR("why", why),
           LOG_STR("effect", "this node replaces the file with a new snapshot"));
}

static void ignore_entry(void *context, const struct log_entry *entry) {
  (void)context;
  (void)entry;
}

void damage_note_entries(struct raft_context *context, uint64_t first, uint64_t last) {
  struct log_store *log = context->storage->log;
  if (first <= context->last_applied) first = context->last_applied + 1;
  enum status status = first <= last ? log->ops->read_range(log, first, last, ignore_entry, NULL) : STATUS_OK;
  if (context->storage->ops->failed(context->storage)) status = STATUS_IO;
  if (status != STATUS_OK) damage_give_up_log(context, first, last, status);
}

void damage_give_up_log(struct raft_context *context, uint64_t first, uint64_t last, enum status status) {
  if (status != STATUS_CORRUPT) /* the data can be intact, so a restart may help */
    raft_context_fail(context);
  else
    raft_context_refuse(context,
                        "one of the entries %" PRIu64 " to %" PRIu64
                        " is damaged on the disk, and the node has not applied it yet; %s",
                        first, last, ADVICE_RECOVER);
}

void damage_give_up_snapshot(struct raft_context *context, struct snapshot_mark mark, const char *why) {
  raft_context_refuse(context, "the received snapshot of index %" PRIu64 " is damaged on the disk: %.*s; %s",
                      mark.index, ADVICE_CAUSE_BYTES_MAX, why, ADVICE_RECOVER);
}
