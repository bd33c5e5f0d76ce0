/* The write-ahead log as the Raft node sees it (storage.h): each change becomes a record, which wal.c writes later. */
#include "raft/storage/wal_internal.h"

#include <inttypes.h>

#include "base/check.h"
#include "base/list.h"

/* The space for entries in a starved log (wal_segments.h). It is enough for the first entry of a new leader, without
 * which the leader could not answer reads. */
enum { STARVED_SPACE_BYTES = 256 };

static struct wal *wal_of(struct raft_storage *base) {
  return (struct wal *)(void *)base;
}

static struct wal *of_stable(struct stable_store *store) {
  return CONTAINER_OF(store, struct wal, stable);
}

static struct wal *of_log(struct log_store *store) {
  return CONTAINER_OF(store, struct wal, log_store);
}

/* ---- the stable store ---- */

static void stable_load(struct stable_store *store, struct raft_hard_state *out) {
  *out = of_stable(store)->now.hard_state;
}

static enum status stable_save(struct stable_store *store, const struct raft_hard_state *state) {
  struct wal *wal = of_stable(store);
  if (wal->failed) return STATUS_IO;
  if (state->term < wal->now.hard_state.term || state->term > RAFT_TERM_MAX) return STATUS_INVALID;
  wal_put_hard_state(wal_records(wal), state);
  wal->now.hard_state = *state;
  return STATUS_OK;
}

static const struct stable_store_ops stable_ops = {stable_load, stable_save};

/* ---- the log store ---- */

static uint64_t log_first_index(struct log_store *store) {
  return of_log(store)->entries.base_index + 1;
}

static uint64_t log_last_index(struct log_store *store) {
  return of_log(store)->now.last_index;
}

static enum status log_term_at(struct log_store *store, uint64_t index, uint64_t *term) {
  return wal_entries_term(&of_log(store)->entries, index, term) ? STATUS_OK : STATUS_NOT_FOUND;
}

static uint64_t log_last_members(struct log_store *store, uint64_t lo, uint64_t hi) {
  return wal_entries_last_members(&of_log(store)->entries, lo, hi);
}

static uint64_t log_batch_end(struct log_store *store, uint64_t lo, uint64_t last, uint64_t bytes_max) {
  return wal_entries_batch_end(&of_log(store)->entries, lo, last, bytes_max);
}

static uint64_t log_bytes(struct log_store *store, uint64_t lo, uint64_t hi) {
  return wal_entries_bytes(&of_log(store)->entries, lo, hi);
}

struct reading {
  struct wal *wal;
  uint64_t sequence; /* the segment of the last read */
  struct error err;
};

static enum status read_stored(void *context, uint32_t segment, uint64_t offset, size_t len, uint8_t *out) {
  struct reading *reading = context;
  reading->sequence = wal_segments_sequence(&reading->wal->segments, segment);
  return wal_segments_read(&reading->wal->segments, reading->sequence, offset, len, out, &reading->err);
}

static enum status log_read_range(struct log_store *store, uint64_t lo, uint64_t hi, log_visit *visit, void *context) {
  struct wal *wal = of_log(store);
  if (lo <= wal->entries.base_index || hi > wal->now.last_index) return STATUS_NOT_FOUND;
  if (wal->failed && lo < wal->entries.cached_from) return STATUS_IO;
  struct reading reading = {.wal = wal};
  enum status status = wal_entries_visit(&wal->entries, lo, hi, read_stored, &reading, visit, context);
  if (status == STATUS_CORRUPT)
    error_set(&reading.err, status, "one of the entries %" PRIu64 " to %" PRIu64 " is damaged on the disk", lo, hi);
  if (status != STATUS_OK) wal_segments_note_damage(&wal->segments, reading.sequence, reading.err.text);
  return status;
}

static enum status check_entries(const struct wal *wal, const struct log_entry *entries, size_t count) {
  uint64_t term = wal->now.last_term;
  for (size_t i = 0; i < count; i++) {
    if (entries[i].index != wal->now.last_index + 1 + i || entries[i].term < term) return STATUS_INVALID;
    if (entries[i].command.len > WAL_COMMAND_BYTES_MAX) return STATUS_TOO_LARGE;
    term = entries[i].term;
  }
  return term <= RAFT_TERM_MAX ? STATUS_OK : STATUS_INVALID;
}

/* Returns how many of the entries go into the next record: as many as fit into WAL_BATCH_BYTES_MAX, but at least
 * one. Sets *bytes to their size. */
static size_t entries_in_next_record(const struct log_entry *entries, size_t count, size_t *bytes) {
  size_t taken = 0;
  *bytes = 0;
  while (taken < count && taken < UINT32_MAX) {
    size_t entry_bytes = LOG_ENTRY_HEAD_BYTES + entries[taken].command.len;
    if (taken > 0 && *bytes + entry_bytes > WAL_BATCH_BYTES_MAX) break;
    *bytes += entry_bytes;
    taken++;
  }
  return taken;
}

static enum status log_append(struct log_store *store, const struct log_entry *entries, size_t count) {
  struct wal *wal = of_log(store);
  if (wal->failed) return STATUS_IO;
  enum status status = check_entries(wal, entries, count);
  if (status != STATUS_OK) return status;
  while (count > 0) {
    size_t bytes, taken = entries_in_next_record(entries, count, &bytes);
    struct buffer *batch = wal_records(wal);
    wal_put_entries_head(batch, wal->now.last_index + 1, wal->now.last_term, (uint32_t)taken);
    buffer_reserve(batch, bytes); /* growing with each entry would copy the batch several times */
    for (size_t i = 0; i < taken; i++) {
      size_t offset = batch->len;
      log_entry_encode(batch, entries[i].term, entries[i].command);
      wal_entries_append(&wal->entries, 0, offset, bytes_make(batch->data + offset, batch->len - offset));
    }
    wal->now.last_index = entries[taken - 1].index;
    wal->now.last_term = entries[taken - 1].term;
    entries += taken;
    count -= taken;
  }
  return STATUS_OK;
}

static enum status log_delete_from(struct log_store *store, uint64_t index) {
  struct wal *wal = of_log(store);
  if (wal->failed) return STATUS_IO;
  if (index > wal->now.last_index) return STATUS_OK;
  if (index <= wal->entries.base_index || index <= wal->now.snapshot_index) return STATUS_INVALID;
  uint64_t term = 0;
  if (index > 1) CHECK(wal_entries_term(&wal->entries, index - 1, &term));
  wal_put_entries_head(wal_records(wal), index, term, 0);
  wal_entries_cut(&wal->entries, index, term);
  wal->now.last_index = index - 1;
  wal->now.last_term = term;
  return STATUS_OK;
}

static enum status log_truncate_prefix(struct log_store *store, uint64_t index) {
  struct wal *wal = of_log(store);
  if (wal->failed) return STATUS_IO;
  if (index > wal->now.last_index) return STATUS_NOT_FOUND;
  wal_entries_drop(&wal->entries, index);
  wal->unread_count = 0;
  wal_keep_spares(wal, false);
  return STATUS_OK;
}

static enum status log_reset(struct log_store *store, uint64_t index, uint64_t term) {
  struct wal *wal = of_log(store);
  if (wal->failed) return STATUS_IO;
  if (index <= wal->now.snapshot_index || index == UINT64_MAX || term > RAFT_TERM_MAX) return STATUS_INVALID;
  wal_put_mark(wal_records(wal), WAL_RESET, index, term);
  wal_entries_reset(&wal->entries, index, term);
  wal->unread_count = 0;
  wal->now.last_index = wal->now.snapshot_index = index;
  wal->now.last_term = wal->now.snapshot_term = term;
  return STATUS_OK;
}

static const struct log_store_ops log_ops = {log_first_index, log_last_index,      log_term_at,   log_append,
                                             log_read_range,  log_last_members,    log_batch_end, log_bytes,
                                             log_delete_from, log_truncate_prefix, log_reset};

/* ---- syncs, snapshots and space ---- */

static enum status storage_sync(struct raft_storage *base, uint64_t number) {
  struct wal *wal = wal_of(base);
  if (wal->failed) return STATUS_IO;
  struct wal_batch *newest = wal_entries_newest(&wal->entries);
  struct wal_sync *sync = newest != NULL ? &newest->sync : &wal->completed;
  *sync = (struct wal_sync){number, wal->now.last_index};
  wal_submit_oldest_batch(wal);
  return STATUS_OK;
}

static enum status storage_record_snapshot(struct raft_storage *base, struct snapshot_mark mark) {
  struct wal *wal = wal_of(base);
  uint64_t term;
  if (wal->failed) return STATUS_IO;
  if (mark.index <= wal->now.snapshot_index || mark.index > wal->now.last_index) return STATUS_INVALID;
  if (wal_entries_term(&wal->entries, mark.index, &term) && term != mark.term) return STATUS_INVALID;
  wal_put_mark(wal_records(wal), WAL_SNAPSHOT, mark.index, mark.term);
  wal->now.snapshot_index = mark.index;
  wal->now.snapshot_term = mark.term;
  return STATUS_OK;
}

static struct snapshot_mark storage_snapshot(struct raft_storage *base) {
  const struct wal *wal = wal_of(base);
  return (struct snapshot_mark){wal->now.snapshot_index, wal->now.snapshot_term};
}

/* Returns how much space a segment needs in addition to `bytes` of entries. This is the sum of:
 * - a reserve for hard states and no-ops
 * - the heads of two batches and of their records
 * - 1 byte per 32 KiB for the heads of further batches */
static uint64_t overhead(const struct wal *wal, uint64_t bytes) {
  uint64_t reserve = wal_segments_least(&wal->segments) / 4;
  if (reserve > WAL_RESERVE_BYTES) reserve = WAL_RESERVE_BYTES;
  return reserve + UINT64_C(2) * (WAL_BATCH_HEAD_BYTES + WAL_ENTRIES_HEAD_BYTES + WAL_ALIGN) + bytes / 32768;
}

static uint64_t largest_space(const struct wal *wal) {
  uint64_t largest = wal_segment_space(wal);
  for (size_t i = 0; i < wal->segments.spares_count; i++) {
    uint64_t bytes = wal->segments.spares[i].bytes - WAL_HEAD_BYTES;
    if (bytes > largest) largest = bytes;
  }
  return largest;
}

static uint64_t storage_space(struct raft_storage *base) {
  const struct wal *wal = wal_of(base);
  if (wal->failed) return 0;
  if (wal_segments_starved(&wal->segments)) return wal->segments.batch_refused ? 0 : STARVED_SPACE_BYTES;
  uint64_t largest = largest_space(wal), waiting = wal_entries_waiting_bytes(&wal->entries);
  if (wal->job_busy) waiting -= wal->job.data.len;
  uint64_t taken = waiting + overhead(wal, largest); /* the waiting batches can all go into the same segment */
  return largest > taken ? largest - taken : 0;
}

static bool storage_want_space(struct raft_storage *base, uint64_t bytes) {
  struct wal *wal = wal_of(base);
  uint64_t need = bytes + overhead(wal, 2 * bytes);
  if (largest_space(wal) < need) { /* if false, there is enough space once the waiting batches are written */
    wal->segments.announced_bytes = wal_align(WAL_HEAD_BYTES + need);
    wal_keep_spares(wal, false);
  }
  return !wal_disk_full(wal) && wal_entries_waiting_bytes(&wal->entries) + need < wal->segments.left_bytes / 4;
}

/* Covered segments are removed only once the record of their snapshot is durable. Behind a batch for which the disk has
 * no space, that record frees nothing. The tail counts as free, because storage_is_short makes the node remove it. */
static bool storage_full(struct raft_storage *base) {
  const struct wal *wal = wal_of(base);
  const struct wal_state *state = wal->segments.blocks_batch ? &wal->durable : &wal->now;
  return wal_disk_full(wal) && !wal_segments_gives_back(&wal->segments, state->snapshot_index);
}

static void storage_reserve(struct raft_storage *base, uint64_t bytes) {
  struct wal_segments *segments = &wal_of(base)->segments;
  segments->reserve_bytes =
      segments->budget.snapshot_bytes_max == STORE_DISK_OVERFULL ? bytes / WAL_OVERFULL_SHARE : bytes;
}

uint64_t wal_plan_space(struct wal *wal, struct disk_usage usage, uint64_t snapshot_bytes) {
  struct wal_segments *segments = &wal->segments;
  const struct disk_demand demand = {wal_segments_least(segments), segments->usual_bytes,
                                     wal_segments_bytes_until(segments, 0, wal->now.snapshot_index),
                                     wal->now.snapshot_index, snapshot_bytes};
  disk_budget_update(&segments->budget, usage, &demand);
  if (!usage.is_outdated) segments->measured_free_bytes = usage.total_bytes > 0 ? usage.free_bytes : UINT64_MAX;
  if (segments->reserve_bytes == 0) storage_reserve(&wal->base, snapshot_bytes); /* for the first spare after a start */
  return segments->budget.snapshot_bytes_max;
}

/* Returns true if the log has no space although the data is within its limit. Then any snapshot that frees a segment is
 * worth its cost. */
static bool is_blocked(const struct wal_segments *segments) {
  return segments->disk_full && disk_budget_holds_data(&segments->budget);
}

/* Returns the space for more spares, less what the next snapshot can grow until the log looks at the disk again. */
static uint64_t surely_left(const struct wal_segments *segments) {
  uint64_t limit = segments->budget.snapshot_bytes_max,
           growth = WAL_GROWTH_SEGMENTS * segments->budget.segment_bytes_max;
  if (is_blocked(segments)) return 0;
  if (limit <= segments->reserve_bytes) return segments->left_bytes;
  if (growth > limit - segments->reserve_bytes) growth = limit - segments->reserve_bytes;
  return segments->left_bytes > growth ? segments->left_bytes - growth : 0;
}

static bool storage_is_short(struct raft_storage *base, uint64_t index) {
  const struct wal *wal = wal_of(base);
  /* A snapshot that began before the covered segments are removed could fail for lack of their space. */
  if (index > wal->now.snapshot_index && wal_segments_gives_back(&wal->segments, wal_covered(wal, &wal->now)))
    return false;
  uint64_t bytes = wal_segments_bytes_until(&wal->segments, wal_covered(wal, &wal->now), index);
  /* Removing the tail costs nothing. It must also go if another program fills the disk while the log makes no spare. */
  if (index <= wal->now.snapshot_index && bytes > 0)
    return wal_disk_full(wal) || bytes / 2 > surely_left(&wal->segments) ||
           bytes / 2 + wal->segments.reserve_bytes > wal->segments.measured_free_bytes;
  return bytes / 2 > surely_left(&wal->segments) &&
         (bytes >= wal->segments.reserve_bytes / WAL_WORTH_SHARE || is_blocked(&wal->segments));
}

static uint64_t storage_progress(struct raft_storage *base) {
  return wal_of(base)->progress;
}

static uint64_t storage_damaged_until(struct raft_storage *base) {
  const struct wal *wal = wal_of(base);
  const struct wal_segments *segments = &wal->segments;
  if (segments->damaged_sequence < segments->list[0].sequence) return 0;
  size_t next = (size_t)(segments->damaged_sequence - segments->list[0].sequence) + 1;
  return next < segments->count ? segments->list[next].start_last_index : wal->now.last_index;
}

static bool storage_failed(struct raft_storage *base) {
  return wal_of(base)->failed;
}

static const struct raft_storage_ops storage_ops = {
    storage_sync,    storage_record_snapshot, storage_snapshot, storage_space,         storage_want_space, storage_full,
    storage_reserve, storage_is_short,        storage_progress, storage_damaged_until, storage_failed};

struct raft_storage *wal_base(struct wal *wal) {
  return &wal->base;
}

void wal_store_init(struct wal *wal) {
  wal->base = (struct raft_storage){&storage_ops, &wal->stable, &wal->log_store, wal->options.snapshots};
  wal->stable.ops = &stable_ops;
  wal->log_store.ops = &log_ops;
}
