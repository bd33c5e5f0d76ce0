#include "raft/snapshot/loader.h"

#include <stdlib.h>

#include "base/check.h"
#include "base/log.h"
#include "base/thresholds.h"
#include "raft/health/damage.h"

enum {
  KEY_MEMORY_BYTES = 64, /* approximate memory for a key, in addition to the key and its value */
  RECLAIM_STEPS = 512    /* number of allocations that are freed between two looks at the clock */
};

/* ---- worker thread ---- */

enum status snapshot_loader_read(struct snapshot_store *store, struct snapshot_mark mark, const atomic_bool *stopping,
                                 struct kvsm_restore **out, struct error *err) {
  struct snapshot_reader *reader;
  uint64_t total;
  enum status status = store->ops->open(store, mark, &reader, &total, err);
  if (status != STATUS_OK) return status;
  struct kvsm_restore *restore = kvsm_restore_begin();
  const size_t piece_bytes = (size_t)threshold(THRESHOLD_LOAD_PIECE_BYTES);
  const size_t len = total < piece_bytes ? (size_t)total + 1 : piece_bytes;
  uint8_t *piece = xmalloc(len);
  size_t got = len;
  for (uint64_t offset = 0; status == STATUS_OK && got == len; offset += got) {
    status = store->ops->read(store, reader, offset, piece, len, &got, err);
    if (status == STATUS_OK) status = kvsm_restore_feed(restore, bytes_make(piece, got), err);
    if (stopping != NULL && atomic_load(stopping)) status = error_set(err, STATUS_CLOSED, "the node stops");
  }
  free(piece);
  store->ops->close(store, reader);
  if (status == STATUS_OK && !kvsm_restore_complete(restore))
    status = error_set(err, STATUS_CORRUPT, "the file is incomplete");
  if (status == STATUS_OK && kvsm_restore_index(restore) != mark.index)
    status = error_set(err, STATUS_CORRUPT, "the index in the file does not match the file name");
  if (status == STATUS_OK)
    *out = restore;
  else
    kvsm_restore_abort(restore);
  return status;
}

static void run(struct raft_work *work) {
  struct snapshot_loader *loader = (struct snapshot_loader *)(void *)work;
  struct raft_context *context = loader->context;
  memory_trim(); /* other threads have allocated the old state, so this thread could not reuse its memory */
  loader->status = snapshot_loader_read(context->storage->snapshots, loader->mark, &context->stopping, &loader->restore,
                                        &loader->err);
}

/* ---- loop thread ---- */

static void done(struct raft_work *work) {
  struct snapshot_loader *loader = (struct snapshot_loader *)(void *)work;
  struct raft_context *context = loader->context;
  loader->busy = false;
  if (loader->status == STATUS_OK) {
    CHECK(kvsm_restore_finish(loader->restore, context->sm, NULL) == STATUS_OK);
    loader->restore = NULL;
    context->lacks_keys = false;
  } else if (!atomic_load(&context->stopping)) {
    LOG_ERROR("raft", "snapshot_unreadable", LOG_U64("index", loader->mark.index), LOG_STR("why", loader->err.text));
    if (loader->status == STATUS_CORRUPT || loader->status == STATUS_NOT_FOUND || loader->status == STATUS_UNSUPPORTED)
      damage_give_up_snapshot(context, loader->mark, loader->err.text);
    else
      raft_context_fail(context);
  }
}

/* A state that is smaller than the pieces in flight is not worth reading the snapshot twice. */
bool snapshot_loader_is_needed(const struct snapshot_loader *loader) {
  struct kvsm_stats stats;
  kvsm_stats(loader->context->sm, &stats);
  return stats.bytes + stats.keys * KEY_MEMORY_BYTES > loader->context->options.snapshots.install_window;
}

void snapshot_loader_run(struct snapshot_loader *loader) {
  struct raft_context *context = loader->context;
  if (!context->lacks_keys || loader->busy || atomic_load(&context->stopping)) return;
  if (loader->taker->view != NULL) return; /* the old state is still being written to a snapshot */
  raft_context_begin_slice(context);
  while (kvsm_reclaim(context->sm, RECLAIM_STEPS)) {
    if (!raft_context_slice_is_over(context)) continue;
    context->has_work = true;
    return;
  }
  loader->mark = context->snapshot;
  loader->busy = true;
  context->options.worker.submit(context->options.worker.context, &loader->work);
}

void snapshot_loader_init(struct snapshot_loader *loader, struct raft_context *context,
                          const struct snapshot_taker *taker) {
  *loader = (struct snapshot_loader){.work = {.run = run, .done = done}, .context = context, .taker = taker};
}

void snapshot_loader_deinit(struct snapshot_loader *loader) {
  if (loader->restore != NULL) kvsm_restore_abort(loader->restore);
}
