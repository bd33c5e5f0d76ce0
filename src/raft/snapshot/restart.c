/* Restores the state machine from the newest snapshot. After a crash, the snapshot file can be complete although the
 * storage has no record of it. Such a snapshot comes from this node or from a leader. If it comes from a leader, the
 * log can contradict it. */
#include "raft/node.h"

#include <inttypes.h>

#include "base/advice.h"
#include "raft/snapshot/loader.h"

static enum status refuse(struct snapshot_mark mark, const char *why, struct error *err) {
  return error_set(err, STATUS_CORRUPT, "the snapshot of index %" PRIu64 ", term %" PRIu64 ": %.*s; " ADVICE_RECOVER,
                   mark.index, mark.term, ADVICE_CAUSE_BYTES_MAX, why);
}

static enum status restore_state(struct snapshot_store *store, struct snapshot_mark mark, struct kvsm *sm,
                                 struct error *err) {
  struct kvsm_restore *restore;
  struct error why = {""};
  enum status status = snapshot_loader_read(store, mark, NULL, &restore, &why);
  if (status == STATUS_OK) return kvsm_restore_finish(restore, sm, err);
  return status == STATUS_CORRUPT ? refuse(mark, why.text, err) : error_set(err, status, "%s", why.text);
}

/* Records the snapshot `mark` in the storage.
 * - If the log contains the last entry that the snapshot covers, the log is kept.
 * - If it does not, the log has no committed entries after the snapshot, so all entries are removed. The node's term is
 *   also raised to the snapshot's term if it is lower. No vote is lost, because a vote in the higher term would already
 *   have raised the term on the disk. */
static enum status record(struct raft_storage *storage, struct snapshot_mark mark) {
  struct log_store *log = storage->log;
  uint64_t term;
  bool holds = mark.index <= log->ops->last_index(log) && log->ops->term_at(log, mark.index, &term) == STATUS_OK &&
               term == mark.term;
  if (holds) return storage->ops->record_snapshot(storage, mark);
  struct raft_hard_state state;
  storage->stable->ops->load(storage->stable, &state);
  enum status status = STATUS_OK;
  if (state.term < mark.term) {
    state.term = mark.term;
    state.voted_for = RAFT_NONE;
    status = storage->stable->ops->save(storage->stable, &state);
  }
  return status == STATUS_OK ? log->ops->reset(log, mark.index, mark.term) : status;
}

enum status raft_restart(struct raft_storage *storage, struct kvsm *sm, struct error *err) {
  struct snapshot_store *store = storage->snapshots;
  struct snapshot_mark newest = {0}, recorded = storage->ops->snapshot(storage);
  enum status status = store->ops->newest(store, &newest, err);
  if (status != STATUS_OK && status != STATUS_NOT_FOUND) return status;
  if (newest.index < recorded.index || (newest.index == recorded.index && newest.term != recorded.term))
    return refuse(recorded, "the log depends on this snapshot, but its file is missing", err);
  if (newest.index == 0) return STATUS_OK;
  status = restore_state(store, newest, sm, err);
  if (status != STATUS_OK || newest.index == recorded.index) return status;
  status = record(storage, newest);
  return status == STATUS_OK ? status : error_set(err, status, "the newest snapshot cannot be recorded in the log");
}
