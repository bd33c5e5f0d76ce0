#include "raft/snapshot/taker.h"

#include "base/check.h"
#include "base/log.h"

/* The reserve for the next snapshot has a margin of this share, for the entries that the log can still take. */
enum { RESERVE_MARGIN_SHARE = 8 };

enum { FIRST_DOUBLINGS = 4 }; /* a snapshot of up to 16 pieces is written in one job */

/* ---- worker thread ---- */

/* Writes the next pieces of the snapshot. After the last piece, publishes the snapshot. */
static enum status write_pieces(struct snapshot_taker *taker) {
  const struct raft_context *context = taker->context;
  struct snapshot_store *store = context->storage->snapshots;
  enum status status = STATUS_OK;
  if (taker->writer == NULL) status = store->ops->create(store, taker->expected_bytes, &taker->writer, &taker->err);
  if (status != STATUS_OK) return status;
  bool more = true;
  for (uint32_t i = 0; i < taker->pieces && more && status == STATUS_OK; i++) {
    buffer_clear(&taker->piece);
    more = kvsm_writer_next(&taker->source, context->options.snapshots.install_bytes, &taker->piece);
    taker->bytes += taker->piece.len;
    status = atomic_load(&context->stopping)
                 ? error_set(&taker->err, STATUS_CLOSED, "the node stops")
                 : store->ops->write(store, taker->writer, buffer_view(&taker->piece), &taker->err);
  }
  if (status == STATUS_OK && more) return STATUS_OK;
  struct snapshot_writer *writer = taker->writer;
  if (status == STATUS_CLOSED) return status; /* removing a large file would delay the stop; the next start does it */
  taker->writer = NULL;
  if (status != STATUS_OK) {
    store->ops->discard(store, writer);
    return status;
  }
  status = store->ops->publish(store, writer, taker->mark, &taker->err);
  if (status == STATUS_OK) status = store->ops->remove_before(store, taker->mark.index, &taker->err);
  return status;
}

static void run(struct raft_work *work) {
  struct snapshot_taker *taker = (struct snapshot_taker *)(void *)work;
  taker->status = write_pieces(taker);
}

/* ---- loop thread ---- */

/* Returns the lowest index for which the entries after it, up to `last`, are within both limits. */
static uint64_t start_of_tail(struct log_store *log, uint64_t last, uint64_t count_max, uint64_t bytes_max) {
  uint64_t low = log->ops->first_index(log) - 1, high = last;
  if (last - low > count_max) low = last - count_max;
  while (low < high) {
    uint64_t middle = low + (high - low) / 2;
    if (log->ops->bytes(log, middle + 1, last) > bytes_max)
      low = middle + 1;
    else
      high = middle;
  }
  return low;
}

/* Returns true if the log must give up its covered entries: they take much of the space, or the next snapshot is due
 * for lack of space, and may not fit beside them. */
static bool needs_covered_space(const struct raft_context *context) {
  struct raft_storage *storage = context->storage;
  return storage->ops->is_short(storage, context->snapshot.index) ||
         storage->ops->is_short(storage, context->last_applied);
}

static void remove_until(struct raft_context *context, uint64_t index) {
  struct log_store *log = context->storage->log;
  if (context->failed || index < log->ops->first_index(log)) return;
  if (log->ops->truncate_prefix(log, index) != STATUS_OK) raft_context_fail(context);
  context->metrics.snapshots.cut++;
}

/* Shortens the long tail to its limits, which fall when memory becomes short. */
static void cut_long_tail(struct raft_context *context) {
  const struct raft_node_snapshots *options = &context->options.snapshots;
  struct log_store *log = context->storage->log;
  const uint64_t first = log->ops->first_index(log), covered = context->snapshot.index;
  if (first > context->long_tail_until) return;
  if (covered - first < options->long_tail && log->ops->bytes(log, first, covered) <= options->long_tail_bytes) return;
  const uint64_t start = start_of_tail(log, covered, options->long_tail, options->long_tail_bytes);
  remove_until(context, start < context->long_tail_until ? start : context->long_tail_until);
}

/* Removes the entries that the newest snapshot covers. Unless disk space is low, these entries are kept:
 * - the last covered entries (`tail`)
 * - the entries that other members need in order to catch up
 * - the long tail */
static void cut_log(struct snapshot_taker *taker) {
  struct raft_context *context = taker->context;
  const struct raft_node_snapshots *options = &context->options.snapshots;
  struct log_store *log = context->storage->log;
  uint64_t covered = context->snapshot.index;
  taker->kept_until = 0;
  if (context->failed || covered < log->ops->first_index(log)) return;
  uint64_t index = start_of_tail(log, covered, options->tail, options->tail_bytes);
  uint64_t needed = snapshot_sender_needed_after(taker->sender);
  if (needs_covered_space(context)) remove_until(context, needed < index ? needed : index); /* the long tail is first */
  if (needs_covered_space(context)) {
    index = covered;
    remove_until(context, covered);
  } else if (needed < index) {
    taker->kept_until = index;
    index = needed;
  }
  uint64_t damaged = context->storage->ops->damaged_until(context->storage);
  remove_until(context, damaged < covered ? damaged : covered);
  context->long_tail_until = index;
  cut_long_tail(context);
}

void snapshot_taker_note_tail(struct snapshot_taker *taker, bool is_unread) {
  if (taker->context->tail_is_unread && !is_unread) cut_log(taker);
  taker->context->tail_is_unread = is_unread;
}

static void set_newest(struct snapshot_taker *taker, struct snapshot_mark mark, uint64_t bytes) {
  taker->context->snapshot = mark;
  taker->context->snapshot_bytes = bytes;
  taker->context->snapshot_is_damaged = false;
  cut_log(taker);
}

void snapshot_taker_record(struct snapshot_taker *taker, struct snapshot_mark mark, uint64_t bytes) {
  struct raft_storage *storage = taker->context->storage;
  if (storage->ops->record_snapshot(storage, mark) == STATUS_OK)
    set_newest(taker, mark, bytes);
  else
    raft_context_fail(taker->context);
}

void snapshot_taker_reset(struct snapshot_taker *taker, struct snapshot_mark mark, uint64_t bytes) {
  struct log_store *log = taker->context->storage->log;
  if (log->ops->reset(log, mark.index, mark.term) == STATUS_OK)
    set_newest(taker, mark, bytes);
  else
    raft_context_fail(taker->context);
}

uint64_t snapshot_retry_wait_ms(uint64_t written_bytes, uint32_t *failures) {
  if (written_bytes == 0) return NODE_RETRY_MS_MIN;
  uint64_t wait_ms = written_bytes / NODE_RETRY_BYTES_PER_MS;
  if (wait_ms < NODE_RETRY_MS_MIN) wait_ms = NODE_RETRY_MS_MIN;
  for (uint32_t i = 0; i < *failures && wait_ms < NODE_RETRY_MS_MAX; i++)
    wait_ms *= 2;
  ++*failures;
  return wait_ms < NODE_RETRY_MS_MAX ? wait_ms : NODE_RETRY_MS_MAX;
}

static void give_up(struct snapshot_taker *taker) {
  if (taker->status == STATUS_CLOSED) return;
  if (taker->bytes > 0 || !taker->failure_logged)
    LOG_WARN("raft", "snapshot_failed", LOG_U64("index", taker->mark.index), LOG_STR("why", taker->err.text));
  taker->failure_logged = true;
  taker->retry_ms = taker->context->now_ms + snapshot_retry_wait_ms(taker->bytes, &taker->failures);
  if (taker->status == STATUS_DISK_FULL) remove_until(taker->context, taker->context->long_tail_until);
  if (taker->status == STATUS_IO) raft_context_fail(taker->context);
}

/* Returns an upper bound on the size of a snapshot of the current state. */
static uint64_t state_bytes(struct snapshot_taker *taker) {
  if (taker->measured_index != taker->context->last_applied) {
    struct kvsm_stats stats;
    kvsm_stats(taker->context->sm, &stats);
    taker->measured_index = taker->context->last_applied;
    taker->measured_bytes = stats.snapshot_bytes_max;
  }
  return taker->measured_bytes;
}

static bool is_published(const struct snapshot_taker *taker) {
  struct snapshot_store *store = taker->context->storage->snapshots;
  struct snapshot_mark newest;
  return store->ops->newest(store, &newest, NULL) == STATUS_OK && newest.index >= taker->mark.index;
}

/* Returns how much of the disk the log must leave free for snapshots. A running snapshot needs only the space that it
 * has not used yet, and its end frees the space of the previous snapshot for the next one. Once it is published,
 * that space appears as free, step by step, and the log must not take it. */
static uint64_t reserve_bytes(struct snapshot_taker *taker) {
  uint64_t next = state_bytes(taker), freed = taker->context->snapshot_bytes;
  next += next / RESERVE_MARGIN_SHARE;
  if (taker->view == NULL || is_published(taker)) return next;
  return taker->unwritten_bytes + (next > freed ? next - freed : 0);
}

static uint64_t log_bytes_after_mark(const struct snapshot_taker *taker) {
  struct log_store *log = taker->context->storage->log;
  return log->ops->bytes(log, taker->mark.index + 1, log->ops->last_index(log));
}

static void submit(struct snapshot_taker *taker) {
  const struct raft_worker *worker = &taker->context->options.worker;
  taker->is_paused = false;
  taker->pieces = pace_pieces(&taker->pace);
  worker->submit(worker->context, &taker->work);
}

/* Continues an unfinished snapshot, at once or after a pause. The snapshot is urgent if the log waits for its space,
 * or if a snapshot from a leader has replaced the state: then the loader waits for the memory of the old state. */
static void keep_pace(struct snapshot_taker *taker) {
  const struct raft_context *context = taker->context;
  struct raft_storage *storage = context->storage;
  struct pace_progress progress = {context->core.last_index, taker->bytes, taker->expected_bytes, 0, 0};
  if (taker->mark.index > context->snapshot.index && !storage->ops->is_short(storage, context->last_applied)) {
    uint64_t log_bytes = log_bytes_after_mark(taker);
    progress.growth_bytes = log_bytes > taker->log_bytes ? log_bytes - taker->log_bytes : 0;
    progress.growth_bytes_max = taker->expected_bytes / PACE_GROWTH_DIVISOR;
  }
  taker->is_paused = pace_pauses(&taker->pace, context->now_ms, progress);
  if (!taker->is_paused) submit(taker);
}

void snapshot_taker_note_transfer(struct snapshot_taker *taker, bool goes_on) {
  taker->receives_ms = goes_on ? taker->context->now_ms + taker->context->options.election_max_ms : 0;
}

uint64_t snapshot_taker_deadline_ms(const struct snapshot_taker *taker) {
  return taker->is_paused ? taker->pace.resume_ms : UINT64_MAX;
}

static void done(struct raft_work *work) {
  struct snapshot_taker *taker = (struct snapshot_taker *)(void *)work;
  struct raft_context *context = taker->context;
  if (context->failed) {
    /* the node no longer writes anything */
  } else if (taker->writer != NULL && taker->status == STATUS_OK) {
    taker->unwritten_bytes = taker->expected_bytes > taker->bytes ? taker->expected_bytes - taker->bytes : 0;
    keep_pace(taker);
    return;
  } else if (taker->status != STATUS_OK) {
    give_up(taker);
  } else if (taker->mark.index > context->snapshot.index) { /* false if a leader has sent a newer snapshot */
    LOG_INFO("raft", "snapshot_taken", LOG_U64("index", taker->mark.index), LOG_U64("bytes", taker->bytes));
    raft_context_add_duration(context, &context->metrics.snapshot, taker->start_us);
    context->metrics.snapshots.taken++;
    taker->failures = 0;
    taker->failure_logged = false;
    snapshot_taker_record(taker, taker->mark, taker->bytes);
    struct raft_event event = {.type = RAFT_EVENT_SNAPSHOT, .index = taker->mark.index, .term = taker->mark.term};
    raft_context_step(context, event);
  } else if (taker->mark.index == context->snapshot.index && context->snapshot_is_damaged) {
    LOG_INFO("raft", "snapshot_taken", LOG_U64("index", taker->mark.index), LOG_U64("bytes", taker->bytes));
    context->metrics.snapshots.taken++;
    taker->failures = 0;
    taker->failure_logged = false;
    set_newest(taker, taker->mark, taker->bytes);
  }
  snapshot_taker_deinit(taker);
}

void snapshot_taker_deinit(struct snapshot_taker *taker) {
  struct snapshot_store *store = taker->context->storage->snapshots;
  if (taker->writer != NULL) store->ops->abandon(store, taker->writer);
  if (taker->view != NULL) kvsm_snapshot_release(taker->context->sm, taker->view);
  buffer_deinit(&taker->piece);
  taker->writer = NULL;
  taker->view = NULL;
}

enum status snapshot_taker_begin(struct snapshot_taker *taker) {
  struct raft_context *context = taker->context;
  struct log_store *log = context->storage->log;
  if (context->failed || atomic_load(&context->stopping)) return STATUS_IO;
  if (taker->view != NULL || kvsm_is_applying(context->sm)) return STATUS_OVERLOADED;
  bool can_repeat = context->snapshot_is_damaged && !context->lacks_keys;
  if (context->last_applied <= context->snapshot.index && !can_repeat) return STATUS_INVALID;
  taker->mark.index = context->last_applied;
  CHECK(log->ops->term_at(log, taker->mark.index, &taker->mark.term) == STATUS_OK);
  taker->start_us = raft_context_clock_us(context);
  taker->expected_bytes = taker->unwritten_bytes = state_bytes(taker);
  taker->bytes = 0;
  taker->view = kvsm_snapshot_take(context->sm);
  CHECK(kvsm_snapshot_index(taker->view) == taker->mark.index);
  kvsm_writer_begin(&taker->source, taker->view);
  taker->log_bytes = log_bytes_after_mark(taker);
  taker->pace = (struct pace){.last_index = context->core.last_index, .doublings = FIRST_DOUBLINGS};
  submit(taker);
  return STATUS_OK;
}

bool snapshot_taker_can_free_space(const struct snapshot_taker *taker) {
  const struct raft_context *context = taker->context;
  if (snapshot_sender_frees_space(taker->sender) || context->now_ms < taker->freed_ms) return true;
  bool takes = taker->view != NULL || context->now_ms >= taker->retry_ms;
  return takes && context->options.snapshots.threshold > 0 &&
         context->storage->ops->is_short(context->storage, context->last_applied);
}

/* Replaces damaged files. The pause limits the cost if one snapshot is not enough, or if the disk damages each one. */
static void repair(struct snapshot_taker *taker) {
  struct raft_context *context = taker->context;
  struct log_store *log = context->storage->log;
  uint64_t damaged = context->storage->ops->damaged_until(context->storage);
  if (damaged >= log->ops->first_index(log)) cut_log(taker);
  if (damaged <= context->snapshot.index && !context->snapshot_is_damaged) return;
  if (context->lacks_keys || context->now_ms < taker->retry_ms || context->now_ms < taker->repair_ms) return;
  if (snapshot_taker_begin(taker) == STATUS_OK) taker->repair_ms = context->now_ms + NODE_RETRY_MS_MIN;
}

/* A snapshot is due in four cases:
 * - The log is at least as large as the newest snapshot. So the cost of snapshots stays in proportion to the cost of
 *   writing the log, even if the state is large.
 * - The log has so many small entries that they need a quarter of the size of the newest snapshot in memory.
 * - The state has shrunk, so that a snapshot frees at least as many bytes as it writes. Otherwise deleted data would
 *   stay on the disk, and be loaded at each start, until as much was written again.
 * - Disk space is low. */
void snapshot_taker_run(struct snapshot_taker *taker) {
  struct raft_context *context = taker->context;
  const struct raft_node_snapshots *options = &context->options.snapshots;
  struct raft_storage *storage = context->storage;
  uint64_t covered = context->snapshot.index, applied = context->last_applied;
  if (context->now_ms >= snapshot_taker_deadline_ms(taker)) submit(taker);
  bool is_automatic = options->threshold > 0 && !context->lacks_keys; /* without the keys, state_bytes is wrong */
  if (is_automatic) storage->ops->reserve(storage, reserve_bytes(taker));
  bool caught_up = taker->kept_until > 0 && snapshot_sender_needed_after(taker->sender) >= taker->kept_until;
  if (caught_up || needs_covered_space(context)) cut_log(taker);
  cut_long_tail(context);
  repair(taker);
  bool awaits_space = snapshot_sender_frees_space(taker->sender);
  if (awaits_space) taker->freed_ms = context->now_ms + NODE_RETRY_MS_MIN;
  if (!is_automatic) return;
  if ((awaits_space || context->now_ms < taker->receives_ms) && storage->ops->is_short(storage, applied)) return;
  if (taker->view != NULL) return;
  /* A snapshot that did not fit may fit after a deletion, but only until new writes have taken the space. */
  if (taker->status == STATUS_DISK_FULL && taker->bytes == 0 &&
      state_bytes(taker) < taker->expected_bytes - taker->expected_bytes / RESERVE_MARGIN_SHARE)
    taker->retry_ms = 0;
  if (context->now_ms < taker->retry_ms) return;
  uint64_t bytes = storage->log->ops->bytes(storage->log, covered + 1, applied);
  bool enough = applied - covered >= options->threshold || bytes >= options->threshold_bytes;
  /* A snapshot in the middle of the replay after a start would be outdated at once, and keep old values in memory. */
  bool is_replaying = applied < taker->start_last_index && applied < context->core.commit_index;
  uint64_t memory = (applied - covered) * LOG_ENTRY_MEMORY_BYTES;
  bool is_long = memory >= options->threshold_bytes / 2 && memory >= context->snapshot_bytes / 4;
  bool has_grown = enough && (bytes >= context->snapshot_bytes || is_long);
  uint64_t stored = context->snapshot_bytes + bytes, next = state_bytes(taker);
  bool has_shrunk = stored / 2 >= next && stored - next >= options->threshold_bytes;
  bool due = ((has_grown || has_shrunk) && !is_replaying) || storage->ops->is_short(storage, applied);
  if (due && applied > covered) (void)snapshot_taker_begin(taker);
}

void snapshot_taker_init(struct snapshot_taker *taker, struct raft_context *context,
                         const struct snapshot_sender *sender) {
  struct snapshot_store *store = context->storage->snapshots;
  struct snapshot_mark newest = context->storage->ops->snapshot(context->storage);
  taker->work = (struct raft_work){.run = run, .done = done};
  taker->context = context;
  taker->sender = sender;
  taker->start_last_index = context->storage->log->ops->last_index(context->storage->log);
  if (newest.index == 0) return;
  struct snapshot_reader *reader;
  uint64_t bytes = 0; /* stays 0 if the snapshot cannot be opened; then the next snapshot may be taken early */
  if (store->ops->open(store, newest, &reader, &bytes, NULL) == STATUS_OK) store->ops->close(store, reader);
  set_newest(taker, newest, bytes);
}
