/* Reads the tail of the log after a start: the segments that wal_open has skipped, because a snapshot covers them. The
 * node does not need them to recover, and reading them first would delay its start.
 *
 * A job builds a separate index of these segments on a worker thread. The loop thread then puts this index in front of
 * the log's own. If the node has removed entries meanwhile, it no longer wants the older ones, and the index is
 * dropped. If the job finds damage, the skipped segments are removed. */
#include "raft/storage/wal_internal.h"

bool wal_tail_is_unread(const struct wal *wal) {
  return wal->unread_count > 0;
}

struct wal_tail_job *wal_tail_begin(struct wal *wal, uint64_t entries_max) {
  struct wal_tail_job *job = &wal->tail_job;
  if (wal->unread_count == 0 || job->disk != NULL) return NULL;
  const uint64_t covered = wal->now.snapshot_index;
  *job = (struct wal_tail_job){.disk = wal->disk,
                               .first_sequence = wal->segments.list[0].sequence,
                               .end_sequence = wal->segments.list[wal->unread_count].sequence,
                               .dropped_index = covered > entries_max ? covered - entries_max : 0};
  wal_entries_init(&job->entries);
  return job;
}

static void on_head(void *context, const struct wal_name *file, uint64_t file_bytes, const struct wal_head *head) {
  struct wal_tail_job *job = context;
  (void)file;
  (void)file_bytes;
  if (job->sequence == 0) wal_entries_reset(&job->entries, head->start.last_index, head->start.last_term);
  job->sequence = head->sequence;
}

static void on_record(void *context, uint64_t sequence, uint64_t offset, const struct wal_record *record,
                      const struct wal_state *state) {
  struct wal_tail_job *job = context;
  wal_entries_replay(&job->entries, sequence, offset, record);
  wal_entries_drop(&job->entries, job->dropped_index < state->last_index ? job->dropped_index : state->last_index);
}

void wal_tail_run(struct wal_tail_job *job) {
  const struct wal_visitor visitor = {.context = job, .head = on_head, .record = on_record};
  struct wal_scan scan;
  job->status = wal_scan_range(job->disk, &visitor, job->first_sequence, job->end_sequence, &scan, &job->err);
  /* The scan's own message advises a recovery, which is not needed here. */
  if (scan.verdict == WAL_DAMAGED) error_set(&job->err, job->status, "%s: %s", scan.file.text, scan.what);
  wal_scan_deinit(&scan);
}

void wal_tail_done(struct wal *wal) {
  struct wal_tail_job *job = &wal->tail_job;
  if (wal->unread_count > 0 && job->status != STATUS_CLOSED) {
    if (job->status == STATUS_OK)
      wal_entries_prepend(&wal->entries, &job->entries);
    else
      wal_segments_note_damage(&wal->segments, job->sequence == 0 ? job->first_sequence : job->sequence, job->err.text);
    wal->unread_count = 0;
    wal_keep_spares(wal, false);
  }
  wal_entries_deinit(&job->entries);
  wal_entries_init(&job->entries);
}
