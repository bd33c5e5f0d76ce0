/* The production memory storage with some functions replaced. Each sync saves a copy of the whole state. A simulated
 * power cut restores the copy of the last completed sync. */
/* This file uses structs and static functions of memory.c. NOLINTNEXTLINE(bugprone-suspicious-include) */
#include "raft/storage/memory.c"

#include "base/list.h"
#include "faulty_storage.h"

struct pending_sync {
  struct list link;
  uint64_t number;
  struct mem_state state;
};

struct faulty_snapshots {
  struct mem_snapshots base; /* first member */
  uint64_t bytes_max;
  bool is_unreadable;
};

struct faulty_storage {
  struct mem_storage memory; /* first member */
  struct faulty_snapshots *snapshots;
  struct mem_state durable;
  struct list syncs; /* oldest first */
  bool failed;
  bool fails_at_sync;
  bool hides_failure;
  uint64_t space;
  uint64_t space_wanted;
  bool full;
  bool is_short;
};

static struct faulty_storage *of_faulty(struct raft_storage *base) {
  return (struct faulty_storage *)(void *)base;
}

/* ---- states ---- */

static struct mem_state copy_state(const struct mem_state *state) {
  struct mem_state copy = *state;
  copy.log.slots = (struct buffer){0};
  buffer_append_bytes(&copy.log.slots, buffer_view(&state->log.slots));
  for (uint64_t index = copy.log.base_index + 1; index <= last_of(&copy.log); index++)
    slot_at(&copy.log, index)->block->holders++;
  return copy;
}

/* Frees the content of *old and replaces it with `state`. Takes ownership of `state`. */
static void replace_state(struct mem_state *old, struct mem_state state) {
  deinit_log(&old->log);
  *old = state;
}

static struct mem_state empty_state(void) {
  struct mem_state state = {0};
  reset(&state.log, 0, 0);
  return state;
}

static void forget_syncs(struct faulty_storage *storage) {
  struct list *link;
  while ((link = list_pop_front(&storage->syncs)) != NULL) {
    struct pending_sync *sync = (struct pending_sync *)(void *)link;
    replace_state(&sync->state, (struct mem_state){0});
    free(sync);
  }
}

/* ---- functions of a failed storage ---- */

static enum status failed_save(struct stable_store *store, const struct raft_hard_state *state) {
  (void)store;
  (void)state;
  return STATUS_IO;
}

static enum status failed_append(struct log_store *store, const struct log_entry *entries, size_t count) {
  (void)store;
  (void)entries;
  (void)count;
  return STATUS_IO;
}

static enum status failed_cut(struct log_store *store, uint64_t index) {
  (void)store;
  (void)index;
  return STATUS_IO;
}

static enum status failed_reset(struct log_store *store, uint64_t index, uint64_t term) {
  (void)store;
  (void)index;
  (void)term;
  return STATUS_IO;
}

static const struct stable_store_ops failed_stable_ops = {stable_load, failed_save};
static const struct log_store_ops failed_log_ops = {log_first_index, log_last_index,   log_term_at,   failed_append,
                                                    log_read_range,  log_last_members, log_batch_end, log_bytes,
                                                    failed_cut,      failed_cut,       failed_reset};

void faulty_storage_fail(struct faulty_storage *storage) {
  storage->failed = true;
  storage->memory.stable.ops = &failed_stable_ops;
  storage->memory.log_store.ops = &failed_log_ops;
}

void faulty_storage_fail_unnoticed(struct faulty_storage *storage) {
  faulty_storage_fail(storage);
  storage->hides_failure = true;
}

void faulty_storage_fail_sync(struct faulty_storage *storage) {
  storage->fails_at_sync = true;
}

/* ---- syncs and free space ---- */

static enum status faulty_sync(struct raft_storage *base, uint64_t number) {
  struct faulty_storage *storage = of_faulty(base);
  if (storage->fails_at_sync) faulty_storage_fail(storage);
  if (storage->failed) return STATUS_IO;
  struct pending_sync *sync = xcalloc(1, sizeof *sync);
  sync->number = number;
  sync->state = copy_state(&storage->memory.state);
  list_push_back(&storage->syncs, &sync->link);
  return STATUS_OK;
}

bool faulty_storage_complete(struct faulty_storage *storage, uint64_t *number, uint64_t *last_index) {
  struct pending_sync *sync = storage->failed ? NULL : (struct pending_sync *)(void *)list_pop_front(&storage->syncs);
  if (sync == NULL) return false;
  *number = sync->number;
  *last_index = last_of(&sync->state.log);
  replace_state(&storage->durable, sync->state);
  free(sync);
  return true;
}

static enum status faulty_record_snapshot(struct raft_storage *base, struct snapshot_mark mark) {
  return of_faulty(base)->failed ? STATUS_IO : storage_record_snapshot(base, mark);
}

static uint64_t faulty_space(struct raft_storage *base) {
  return of_faulty(base)->space;
}

static bool faulty_want_space(struct raft_storage *base, uint64_t bytes) {
  of_faulty(base)->space_wanted = bytes;
  return false;
}

static bool faulty_full(struct raft_storage *base) {
  return of_faulty(base)->full;
}

static bool faulty_is_short(struct raft_storage *base, uint64_t index) {
  const struct faulty_storage *storage = of_faulty(base);
  return storage->is_short && index > storage->memory.state.log.base_index;
}

static uint64_t faulty_progress(struct raft_storage *base) {
  (void)base;
  return 0;
}

static bool faulty_failed(struct raft_storage *base) {
  return of_faulty(base)->failed && !of_faulty(base)->hides_failure;
}

static const struct raft_storage_ops faulty_ops = {
    faulty_sync,     faulty_record_snapshot, storage_snapshot, faulty_space,          faulty_want_space, faulty_full,
    storage_reserve, faulty_is_short,        faulty_progress,  storage_damaged_until, faulty_failed};

void faulty_storage_set_space(struct faulty_storage *storage, uint64_t bytes, bool full, bool is_short) {
  storage->space = bytes;
  storage->full = full;
  storage->is_short = is_short;
  storage->space_wanted = 0;
}

uint64_t faulty_storage_space_wanted(const struct faulty_storage *storage) {
  return storage->space_wanted;
}

/* ---- snapshots ---- */

static enum status limited_write(struct snapshot_store *store, struct snapshot_writer *writer, struct bytes chunk,
                                 struct error *err) {
  const struct faulty_snapshots *snapshots = (struct faulty_snapshots *)(void *)store;
  if (writer->data.len + chunk.len > snapshots->bytes_max)
    return error_set(err, STATUS_DISK_FULL, "no space after the first %zu bytes", writer->data.len);
  return snapshot_write(store, writer, chunk, err);
}

static enum status faulty_read(struct snapshot_store *store, struct snapshot_reader *reader, uint64_t offset,
                               void *data, size_t len, size_t *got, struct error *err) {
  const struct faulty_snapshots *snapshots = (struct faulty_snapshots *)(void *)store;
  if (snapshots->is_unreadable) return error_set(err, STATUS_IO, "the snapshot cannot be read");
  return snapshot_read(store, reader, offset, data, len, got, err);
}

static const struct snapshot_store_ops limited_ops = {
    snapshot_create, limited_write, snapshot_publish, snapshot_discard, snapshot_discard,
    snapshot_newest, snapshot_open, faulty_read,      snapshot_close,   snapshot_remove_before};

void faulty_storage_set_snapshot_max(struct faulty_storage *storage, uint64_t bytes_max) {
  storage->snapshots->bytes_max = bytes_max;
}

void faulty_storage_fail_snapshot_reads(struct faulty_storage *storage) {
  storage->snapshots->is_unreadable = true;
}

/* ---- public functions ---- */

struct faulty_storage *faulty_storage_create(void) {
  struct faulty_storage *storage = xcalloc(1, sizeof *storage);
  init_storage(&storage->memory);
  storage->memory.base.ops = &faulty_ops;
  mem_snapshots_destroy(storage->memory.snapshots);
  storage->snapshots = xcalloc(1, sizeof *storage->snapshots);
  storage->snapshots->base.base.ops = &limited_ops;
  storage->snapshots->bytes_max = UINT64_MAX;
  CHECK(pthread_mutex_init(&storage->snapshots->base.mutex, NULL) == 0);
  storage->memory.snapshots = &storage->snapshots->base;
  storage->memory.base.snapshots = &storage->snapshots->base.base;
  storage->durable = empty_state();
  storage->space = UINT64_MAX;
  list_init(&storage->syncs);
  return storage;
}

void faulty_storage_destroy(struct faulty_storage *storage) {
  forget_syncs(storage);
  replace_state(&storage->durable, (struct mem_state){0});
  deinit_storage(&storage->memory);
  free(storage);
}

struct raft_storage *faulty_storage_base(struct faulty_storage *storage) {
  return &storage->memory.base;
}

void faulty_storage_crash(struct faulty_storage *storage) {
  forget_syncs(storage);
  replace_state(&storage->memory.state, copy_state(&storage->durable));
  storage->failed = storage->fails_at_sync = storage->hides_failure = false;
  storage->memory.stable.ops = &stable_ops;
  storage->memory.log_store.ops = &log_ops;
}

void faulty_storage_wipe(struct faulty_storage *storage) {
  forget_syncs(storage);
  replace_state(&storage->durable, empty_state());
  replace_state(&storage->memory.state, empty_state());
  release(storage->snapshots->base.newest);
  storage->snapshots->base.newest = NULL;
}
