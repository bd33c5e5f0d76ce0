#include "lab/sim/storage.h"

#include <stdlib.h>

#include "base/check.h"
#include "base/time_units.h"
#include "lab/sim/recorder.h"

enum {
  FRONT_BYTES = 8192, /* size of the front part of a file, where the data is; the rest is mostly zeros */
  FRONT_ONE_IN = 2    /* in a large file, one in this many bit flips is placed in the front part */
};

static struct sim_storage *of_base(struct raft_storage *base) {
  return (struct sim_storage *)(void *)base; /* `base` is the first member */
}

static struct sim_storage *of_stable(struct stable_store *store) {
  return CONTAINER_OF(store, struct sim_storage, stable);
}

static struct sim_storage *of_log(struct log_store *store) {
  return CONTAINER_OF(store, struct sim_storage, log);
}

static struct log_store *inner_log(struct log_store *store) {
  return of_log(store)->inner->log;
}

static struct sim_check *check_of(const struct sim_storage *storage) {
  return &storage->node->world->check;
}

/* ---- calls that change the log; they are checked, and recorded in the ledger ---- */

static enum status stable_save(struct stable_store *store, const struct raft_hard_state *state) {
  struct sim_storage *storage = of_stable(store);
  struct stable_store *inner = storage->inner->stable;
  enum status status = inner->ops->save(inner, state);
  if (status == STATUS_OK) sim_ledger_save(&storage->ledger, state);
  return status;
}

static enum status log_append(struct log_store *store, const struct log_entry *entries, size_t count) {
  struct sim_storage *storage = of_log(store);
  struct log_store *inner = storage->inner->log;
  const struct raft *core = raft_node_core(storage->node->raft);
  const uint64_t skipped_ms = storage->node->world->skips.total_us / US_PER_MS;
  enum status status = inner->ops->append(inner, entries, count);
  for (size_t i = 0; i < count && status == STATUS_OK; i++) {
    sim_ledger_append(&storage->ledger, &entries[i]);
    sim_check_appended(check_of(storage), storage->node->number, core, &entries[i]);
    if (core->role == RAFT_LEADER) sim_record_entry(storage->node->world, storage->node->number, &entries[i]);
    if (raft_leads(core))
      sim_check_counted(check_of(storage), storage->node->number, &entries[i], core->now_ms + skipped_ms,
                        sim_node_now_ms(storage->node) + skipped_ms);
  }
  return status;
}

static enum status log_delete_from(struct log_store *store, uint64_t index) {
  struct sim_storage *storage = of_log(store);
  struct log_store *inner = storage->inner->log;
  sim_check_cutting(check_of(storage), storage->node->number, raft_node_core(storage->node->raft), index);
  enum status status = inner->ops->delete_from(inner, index);
  if (status == STATUS_OK) sim_ledger_cut(&storage->ledger, index);
  return status;
}

static enum status log_truncate_prefix(struct log_store *store, uint64_t index) {
  struct sim_storage *storage = of_log(store);
  struct log_store *inner = storage->inner->log;
  sim_check_truncating(check_of(storage), storage->node->number, index);
  return inner->ops->truncate_prefix(inner, index);
}

static enum status log_reset(struct log_store *store, uint64_t index, uint64_t term) {
  struct sim_storage *storage = of_log(store);
  struct log_store *inner = storage->inner->log;
  struct snapshot_mark mark = {index, term};
  struct sim_link *links = sim_check_resetting(check_of(storage), storage->node->number, mark);
  enum status status = inner->ops->reset(inner, index, term);
  if (status == STATUS_OK && links != NULL) sim_ledger_reset(&storage->ledger, mark, links);
  free(links);
  return status;
}

/* Requests a sync. The ledger must record the sync before the log gets the request, because the log can submit the
 * job at once. */
static enum status storage_sync(struct raft_storage *base, uint64_t number) {
  struct sim_storage *storage = of_base(base);
  if (storage->inner->ops->failed(storage->inner)) return STATUS_IO;
  sim_ledger_sync(&storage->ledger, number);
  return storage->inner->ops->sync(storage->inner, number);
}

static enum status storage_record_snapshot(struct raft_storage *base, struct snapshot_mark mark) {
  struct sim_storage *storage = of_base(base);
  sim_check_recording(check_of(storage), storage->node->number, mark);
  enum status status = storage->inner->ops->record_snapshot(storage->inner, mark);
  if (status == STATUS_OK) sim_ledger_snapshot(&storage->ledger, mark);
  return status;
}

/* ---- other calls ---- */

static void stable_load(struct stable_store *store, struct raft_hard_state *out) {
  struct stable_store *inner = of_stable(store)->inner->stable;
  inner->ops->load(inner, out);
}

static uint64_t log_first_index(struct log_store *store) {
  struct log_store *inner = inner_log(store);
  return inner->ops->first_index(inner);
}

static uint64_t log_last_index(struct log_store *store) {
  struct log_store *inner = inner_log(store);
  return inner->ops->last_index(inner);
}

static enum status log_term_at(struct log_store *store, uint64_t index, uint64_t *term) {
  struct log_store *inner = inner_log(store);
  return inner->ops->term_at(inner, index, term);
}

static enum status log_read_range(struct log_store *store, uint64_t lo, uint64_t hi, log_visit *visit, void *context) {
  struct log_store *inner = inner_log(store);
  return inner->ops->read_range(inner, lo, hi, visit, context);
}

static uint64_t log_last_members(struct log_store *store, uint64_t lo, uint64_t hi) {
  struct log_store *inner = of_log(store)->inner->log;
  return inner->ops->last_members(inner, lo, hi);
}

static uint64_t log_batch_end(struct log_store *store, uint64_t lo, uint64_t last, uint64_t bytes_max) {
  struct log_store *inner = inner_log(store);
  return inner->ops->batch_end(inner, lo, last, bytes_max);
}

static uint64_t log_bytes(struct log_store *store, uint64_t lo, uint64_t hi) {
  struct log_store *inner = inner_log(store);
  return inner->ops->bytes(inner, lo, hi);
}

static struct snapshot_mark storage_snapshot(struct raft_storage *base) {
  struct raft_storage *inner = of_base(base)->inner;
  return inner->ops->snapshot(inner);
}

static uint64_t storage_space(struct raft_storage *base) {
  struct raft_storage *inner = of_base(base)->inner;
  return inner->ops->space(inner);
}

static bool storage_want_space(struct raft_storage *base, uint64_t bytes) {
  struct raft_storage *inner = of_base(base)->inner;
  return inner->ops->want_space(inner, bytes);
}

static void storage_reserve(struct raft_storage *base, uint64_t bytes) {
  struct raft_storage *inner = of_base(base)->inner;
  inner->ops->reserve(inner, bytes);
}

static bool storage_is_short(struct raft_storage *base, uint64_t index) {
  struct raft_storage *inner = of_base(base)->inner;
  return inner->ops->is_short(inner, index);
}

static uint64_t storage_progress(struct raft_storage *base) {
  struct raft_storage *inner = of_base(base)->inner;
  return inner->ops->progress(inner);
}

static uint64_t storage_damaged_until(struct raft_storage *base) {
  struct raft_storage *inner = of_base(base)->inner;
  return inner->ops->damaged_until(inner);
}

static bool storage_full(struct raft_storage *base) {
  struct raft_storage *inner = of_base(base)->inner;
  return inner->ops->full(inner);
}

static bool storage_failed(struct raft_storage *base) {
  struct raft_storage *inner = of_base(base)->inner;
  return inner->ops->failed(inner);
}

void sim_storage_note_snapshot(struct sim_storage *storage) {
  struct snapshot_store *store = storage->base.snapshots;
  struct snapshot_mark newest;
  if (store->ops->newest(store, &newest, NULL) == STATUS_OK) sim_ledger_publish(&storage->ledger, newest);
}

static struct simdisk *make_files(struct sim_storage *storage) {
  const struct simdisk_config config = {
      .seed = prng_next(&storage->random), .capacity_bytes = SIMDISK_UNLIMITED, .torn_ppm = SIMDISK_TORN_PPM};
  return simdisk_create(&config);
}

void sim_storage_init(struct sim_storage *storage, struct sim_node *node) {
  static const struct stable_store_ops stable_ops = {.load = stable_load, .save = stable_save};
  static const struct log_store_ops log_ops = {.first_index = log_first_index,
                                               .last_index = log_last_index,
                                               .term_at = log_term_at,
                                               .append = log_append,
                                               .read_range = log_read_range,
                                               .last_members = log_last_members,
                                               .batch_end = log_batch_end,
                                               .bytes = log_bytes,
                                               .delete_from = log_delete_from,
                                               .truncate_prefix = log_truncate_prefix,
                                               .reset = log_reset};
  static const struct raft_storage_ops storage_ops = {.sync = storage_sync,
                                                      .record_snapshot = storage_record_snapshot,
                                                      .snapshot = storage_snapshot,
                                                      .space = storage_space,
                                                      .want_space = storage_want_space,
                                                      .full = storage_full,
                                                      .reserve = storage_reserve,
                                                      .is_short = storage_is_short,
                                                      .progress = storage_progress,
                                                      .damaged_until = storage_damaged_until,
                                                      .failed = storage_failed};
  *storage = (struct sim_storage){.node = node, .stable.ops = &stable_ops, .log.ops = &log_ops};
  storage->base = (struct raft_storage){.ops = &storage_ops, .stable = &storage->stable, .log = &storage->log};
  prng_init(&storage->random, prng_next(&node->world->disk_random));
  storage->files = make_files(storage);
  sim_ledger_init(&storage->ledger);
}

void sim_storage_deinit(struct sim_storage *storage) {
  simdisk_destroy(storage->files);
  if (storage->older_files != NULL) simdisk_destroy(storage->older_files);
  sim_ledger_deinit(&storage->ledger);
}

void sim_storage_attach(struct sim_storage *storage, struct wal *wal) {
  CHECK(storage->wal == NULL);
  storage->wal = wal;
  storage->inner = wal_base(wal);
  storage->base.snapshots = storage->inner->snapshots;
}

void sim_storage_detach(struct sim_storage *storage) {
  storage->wal = NULL;
  storage->inner = NULL;
  simdisk_heal(storage->files);
  storage->faulty = false;
}

static void add_link(void *context, const struct log_entry *entry) {
  struct sim_link link = sim_link_make(0, entry->term, entry->command);
  buffer_append(context, &link, sizeof link);
}

enum status sim_storage_found(struct sim_storage *storage, struct sim_found *out, struct buffer *links) {
  struct log_store *log = storage->inner->log;
  *out = (struct sim_found){.snapshot = storage->inner->ops->snapshot(storage->inner),
                            .first_index = log->ops->first_index(log),
                            .last_index = log->ops->last_index(log)};
  storage->inner->stable->ops->load(storage->inner->stable, &out->hard_state);
  if (out->first_index > 1) CHECK(log->ops->term_at(log, out->first_index - 1, &out->base_term) == STATUS_OK);
  if (out->first_index > out->last_index) return STATUS_OK;
  enum status status = log->ops->read_range(log, out->first_index, out->last_index, add_link, links);
  out->links = (const struct sim_link *)(void *)links->data;
  return status;
}

void sim_storage_power_cut(struct sim_storage *storage) {
  CHECK(storage->wal == NULL);
  simdisk_crash(storage->files, prng_next(&storage->random));
  storage->end_may_lag = true;
}

static void replace_files(struct sim_storage *storage, struct simdisk *files) {
  CHECK(storage->wal == NULL);
  simdisk_destroy(storage->files);
  if (storage->older_files != NULL) simdisk_destroy(storage->older_files);
  storage->older_files = NULL;
  storage->files = files;
  storage->crowded = false;
  storage->damaged = false;
}

void sim_storage_wipe(struct sim_storage *storage) {
  struct simdisk *files = make_files(storage);
  if (simdisk_base(storage->files)->copies_on_write) simdisk_copy_on_write(files);
  replace_files(storage, files);
  sim_ledger_wipe(&storage->ledger);
}

void sim_storage_replace(struct sim_storage *storage, struct simdisk *files, const struct sim_ledger *ledger) {
  simdisk_set_capacity(files, SIMDISK_UNLIMITED);
  replace_files(storage, files);
  sim_ledger_copy(&storage->ledger, ledger);
}

bool sim_storage_flip(struct sim_storage *storage, const char *name, uint64_t *offset) {
  CHECK(storage->wal == NULL);
  uint64_t bytes;
  if (!simdisk_file_bytes(storage->files, name, &bytes) || bytes == 0) return false;
  if (bytes > FRONT_BYTES && prng_below(&storage->random, FRONT_ONE_IN) == 0) bytes = FRONT_BYTES;
  *offset = prng_below(&storage->random, bytes);
  CHECK(simdisk_flip(storage->files, name, *offset, (uint8_t)prng_below(&storage->random, 8)));
  storage->damaged = true;
  return true;
}

void sim_storage_fail(struct sim_storage *storage, const struct simdisk_fault *fault) {
  simdisk_fail(storage->files, fault);
  storage->faulty = storage->end_may_lag = true;
}

void sim_storage_set_free_space(struct sim_storage *storage, uint64_t bytes) {
  uint64_t used = simdisk_used_bytes(storage->files);
  storage->crowded = bytes < SIMDISK_UNLIMITED - used;
  storage->end_may_lag |= storage->crowded;
  simdisk_set_capacity(storage->files, storage->crowded ? used + bytes : SIMDISK_UNLIMITED);
}

bool sim_storage_is_full(const struct sim_storage *storage) {
  return storage->wal != NULL && wal_disk_full(storage->wal);
}
