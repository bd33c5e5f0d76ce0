#include "raft/snapshot/receiver.h"

#include <inttypes.h>

#include "base/check.h"
#include "base/log.h"

/* ---- worker thread ---- */

static struct snapshot_store *store_of(const struct snapshot_receiver *receiver) {
  return receiver->context->storage->snapshots;
}

static void drop(struct snapshot_receiver *receiver) {
  if (receiver->writer != NULL) store_of(receiver)->ops->discard(store_of(receiver), receiver->writer);
  if (receiver->restore != NULL) kvsm_restore_abort(receiver->restore);
  receiver->writer = NULL;
  receiver->restore = NULL;
}

static enum status publish(struct snapshot_receiver *receiver) {
  struct snapshot_store *store = store_of(receiver);
  struct snapshot_writer *writer = receiver->writer;
  if (!kvsm_restore_complete(receiver->restore))
    return error_set(&receiver->err, STATUS_CORRUPT, "the snapshot is incomplete: its trailer is missing");
  uint64_t index = kvsm_restore_index(receiver->restore);
  if (index != receiver->mark.index)
    return error_set(&receiver->err, STATUS_CORRUPT, "the snapshot has the index %" PRIu64 ", expected %" PRIu64, index,
                     receiver->mark.index);
  receiver->writer = NULL; /* publish takes the writer, even if it fails */
  enum status status = store->ops->publish(store, writer, receiver->mark, &receiver->err);
  return status == STATUS_OK ? store->ops->remove_before(store, receiver->mark.index, &receiver->err) : status;
}

static enum status take(struct snapshot_receiver *receiver) {
  struct snapshot_store *store = store_of(receiver);
  struct bytes bytes = buffer_view(&receiver->processing);
  enum status status = STATUS_OK;
  if (receiver->restore == NULL) {
    receiver->restore = kvsm_restore_begin();
    receiver->skips_keys = receiver->state_is_large;
    if (receiver->skips_keys) kvsm_restore_skip_keys(receiver->restore);
    status = store->ops->create(store, receiver->least_bytes, &receiver->writer, &receiver->err);
  }
  if (status == STATUS_OK) status = store->ops->write(store, receiver->writer, bytes, &receiver->err);
  if (status == STATUS_OK) status = kvsm_restore_feed(receiver->restore, bytes, &receiver->err);
  if (status == STATUS_OK && receiver->processing_last) status = publish(receiver);
  return status;
}

static void run(struct raft_work *work) {
  struct snapshot_receiver *receiver = (struct snapshot_receiver *)(void *)work;
  if (receiver->drop_first) drop(receiver);
  receiver->drop_first = false;
  if (receiver->only_drop) return;
  receiver->status = take(receiver);
  if (receiver->status != STATUS_OK) drop(receiver);
}

/* ---- loop thread ---- */

static void send_reply(struct snapshot_receiver *receiver, const struct queued_piece *piece, uint64_t offset,
                       bool installed) {
  struct raft_message message = raft_context_message(receiver->context, RAFT_INSTALL_REPLY, piece->from);
  message.after_sync = receiver->context->core.sync_next - 1;
  message.as.install_reply = (struct raft_install_reply){.index = receiver->mark.index,
                                                         .term = receiver->mark.term,
                                                         .offset = offset,
                                                         .done = installed,
                                                         .request_offset = piece->offset};
  outbox_send(receiver->outbox, &message, piece->token);
}

/* Replies to the processed pieces. After a failure, replies to all pieces, so that the leader sends them again. */
static void reply_to_pieces(struct snapshot_receiver *receiver, bool failed, bool installed) {
  size_t count = 0;
  while (count < receiver->pieces_count && (failed || receiver->pieces[count].end <= receiver->processed_bytes)) {
    const struct queued_piece *piece = &receiver->pieces[count++];
    send_reply(receiver, piece, failed ? receiver->processed_bytes : piece->end,
               installed && piece->end == receiver->processed_bytes);
  }
  receiver->pieces_count -= count;
  memmove(receiver->pieces, receiver->pieces + count, receiver->pieces_count * sizeof receiver->pieces[0]);
}

void snapshot_receiver_install(struct snapshot_receiver *receiver, enum raft_install_action action) {
  struct raft_context *context = receiver->context;
  struct snapshot_mark mark = receiver->mark;
  if (action == RAFT_INSTALL_RESET)
    snapshot_taker_reset(receiver->taker, mark, receiver->processed_bytes);
  else
    snapshot_taker_record(receiver->taker, mark, receiver->processed_bytes);
  if (context->failed) return;
  /* The worker thread has validated the snapshot. */
  CHECK(kvsm_restore_finish(receiver->restore, context->sm, NULL) == STATUS_OK);
  receiver->restore = NULL;
  context->lacks_keys = receiver->skips_keys;
  context->metrics.snapshots.installed++;
  LOG_INFO("raft", "snapshot_installed", LOG_U64("index", mark.index), LOG_U64("bytes", receiver->processed_bytes));
  applier_skip_to(receiver->applier, mark);
  const struct raft_observer *observer = &context->options.observer;
  if (observer->installed != NULL) observer->installed(observer->context, mark);
}

/* Runs when the file of a received snapshot is durable. The file has replaced the previous snapshot, so the storage
 * must record it, even if this node has committed later entries meanwhile. If the state machine has already applied the
 * covered entries, it keeps its state. If it has not, the snapshot replaces the state. */
static void use_snapshot(struct snapshot_receiver *receiver) {
  struct raft_context *context = receiver->context;
  struct snapshot_mark mark = receiver->mark;
  if (mark.index <= context->last_applied && mark.index > context->snapshot.index)
    snapshot_taker_record(receiver->taker, mark, receiver->processed_bytes);
  raft_context_step(context, (struct raft_event){.type = RAFT_EVENT_SNAPSHOT, .index = mark.index, .term = mark.term});
  bool is_ahead = mark.index > context->last_applied && context->core.commit_index >= mark.index;
  if (is_ahead && !context->failed) snapshot_receiver_install(receiver, RAFT_INSTALL_KEEP);
}

/* Returns true if this node has committed a different entry at the snapshot's index. The snapshot is then wrong. */
static bool contradicts_log(const struct raft_context *context, struct snapshot_mark mark) {
  struct log_store *log = context->storage->log;
  uint64_t term;
  return mark.index <= context->core.commit_index && log->ops->term_at(log, mark.index, &term) == STATUS_OK &&
         term != mark.term;
}

static void end_transfer(struct snapshot_receiver *receiver) {
  struct raft_context *context = receiver->context;
  bool contradicts = contradicts_log(context, receiver->mark);
  if (contradicts) {
    LOG_WARN("raft", "snapshot_refused", LOG_U64("index", receiver->mark.index),
             LOG_STR("why", "the log has a different committed entry at this index"));
    (void)snapshot_taker_begin(receiver->taker); /* a new snapshot replaces the file of the wrong one */
  } else {
    use_snapshot(receiver);
  }
  reply_to_pieces(receiver, false, !contradicts && context->core.commit_index >= receiver->mark.index);
  receiver->drop_first = true;
  receiver->failures = 0;
  receiver->least_bytes = 0;
  receiver->lacks_space = false;
  receiver->processed_bytes = 0;
  receiver->mark = (struct snapshot_mark){0};
  buffer_shrink(&receiver->processing, 0);
  buffer_shrink(&receiver->queue, 0);
}

static void fail_transfer(struct snapshot_receiver *receiver) {
  uint64_t bytes = receiver->processed_bytes + receiver->processing.len;
  bool no_space = receiver->status == STATUS_DISK_FULL;
  bool still_no_space = no_space && receiver->processed_bytes == 0 && receiver->failures > 0;
  if (!still_no_space)
    LOG_WARN("raft", "snapshot_refused", LOG_U64("index", receiver->mark.index), LOG_STR("why", receiver->err.text));
  receiver->lacks_space = no_space;
  /* The leader replaces a damaged file, so the first retry is soon, however large the snapshot is. */
  if (receiver->status == STATUS_CORRUPT && receiver->failures == 0) bytes = 1;
  receiver->retry_ms =
      receiver->context->now_ms + snapshot_retry_wait_ms(still_no_space ? 0 : bytes, &receiver->failures);
  if (no_space && receiver->least_bytes < bytes) { /* until the disk has this much space, attempts write nothing */
    receiver->least_bytes = bytes;
    receiver->least_index = receiver->mark.index;
    receiver->least_until_ms = receiver->retry_ms;
    receiver->retry_ms = receiver->context->now_ms + NODE_RETRY_MS_MIN;
  }
  receiver->processed_bytes = 0;
  if (receiver->status == STATUS_IO) raft_context_fail(receiver->context);
}

static void submit(struct snapshot_receiver *receiver) {
  const struct raft_worker *worker = &receiver->context->options.worker;
  receiver->busy = true;
  worker->submit(worker->context, &receiver->work);
}

static void submit_queue(struct snapshot_receiver *receiver) {
  struct buffer empty = receiver->processing;
  receiver->processing = receiver->queue;
  receiver->queue = empty;
  receiver->processing_last = receiver->queue_last;
  receiver->queue_last = false;
  receiver->state_is_large = snapshot_loader_is_needed(&receiver->loader);
  submit(receiver);
}

static void done(struct raft_work *work) {
  struct snapshot_receiver *receiver = (struct snapshot_receiver *)(void *)work;
  struct raft_context *context = receiver->context;
  CHECK(receiver->busy);
  receiver->busy = false;
  if (receiver->only_drop) {
    receiver->only_drop = false;
    return;
  }
  bool ok = receiver->status == STATUS_OK;
  if (ok) {
    receiver->processed_bytes += receiver->processing.len;
    context->metrics.snapshot_received_bytes += receiver->processing.len;
  } else if (!context->failed) {
    fail_transfer(receiver);
  }
  buffer_clear(&receiver->processing);
  if (!ok || receiver->processing_last) snapshot_taker_note_transfer(receiver->taker, false);
  if (ok && receiver->processing_last && !context->failed) {
    end_transfer(receiver);
    return;
  }
  reply_to_pieces(receiver, !ok, false);
  if (!ok) {
    buffer_clear(&receiver->queue);
    receiver->queue_last = false;
  } else if (receiver->queue.len > 0 && !context->failed && !atomic_load(&context->stopping)) {
    submit_queue(receiver);
  }
}

/* Returns true if a transfer must not begin yet, because this node's own snapshot needs the free space. */
static bool awaits_space(const struct snapshot_receiver *receiver) {
  struct raft_storage *storage = receiver->context->storage;
  return receiver->taker->view != NULL && storage->ops->is_short(storage, receiver->context->last_applied);
}

/* Returns how many bytes of the snapshot this node has accepted. */
static uint64_t accepted_bytes(const struct snapshot_receiver *receiver) {
  return receiver->processed_bytes + receiver->processing.len + receiver->queue.len;
}

static bool fits(const struct snapshot_receiver *receiver, const struct raft_install *install, struct bytes piece) {
  uint64_t end = accepted_bytes(receiver);
  if (end == 0 && awaits_space(receiver)) return false;
  bool space = receiver->queue.len == 0 || receiver->queue.len + piece.len <= QUEUE_BYTES_MAX;
  bool complete = receiver->busy && (receiver->processing_last || receiver->queue_last);
  return install->offset == end && space && !complete && receiver->pieces_count < QUEUE_PIECES_MAX &&
         receiver->context->now_ms >= receiver->retry_ms;
}

void snapshot_receiver_take(struct snapshot_receiver *receiver, const struct raft_message *message, struct bytes piece,
                            void *token) {
  struct raft_context *context = receiver->context;
  const struct raft_install *install = &message->as.install;
  bool stopping = atomic_load(&context->stopping);
  if (receiver->mark.index != install->index || receiver->mark.term != install->term) {
    bool late = message->term == receiver->term && install->index < receiver->mark.index;
    if (late || receiver->busy || stopping || context->lacks_keys) {
      raft_context_reply(context, token, NULL);
      return;
    }
    if (receiver->restore != NULL) receiver->drop_first = true;
    receiver->mark = (struct snapshot_mark){install->index, install->term};
    receiver->processed_bytes = 0;
  }
  receiver->term = message->term;
  receiver->piece_ms = context->now_ms;
  /* The reply to the original follows. A refusal of the copy would make a slow disk look like a loss. */
  if (install->offset >= receiver->processed_bytes && install->offset < accepted_bytes(receiver)) {
    raft_context_reply(context, token, NULL);
    return;
  }
  const struct queued_piece queued = {message->from, token, install->offset, install->offset + piece.len};
  if (stopping || !fits(receiver, install, piece)) {
    send_reply(receiver, &queued, receiver->processed_bytes, false);
    return;
  }
  /* Another snapshot may be smaller, because keys were deleted. */
  if (!receiver->busy && install->index != receiver->least_index && context->now_ms >= receiver->least_until_ms)
    receiver->least_bytes = 0;
  buffer_append_bytes(&receiver->queue, piece);
  snapshot_taker_note_transfer(receiver->taker, true);
  receiver->queue_last = install->done;
  receiver->pieces[receiver->pieces_count++] = queued;
  if (!receiver->busy) submit_queue(receiver);
}

/* Returns true if the transfer was abandoned, and its file may hold the space that the log lacks. The leader can have
 * turned to entries instead, which this node could then never store. Within a term, a pause may only be a slow link. */
static bool blocks_log(const struct snapshot_receiver *receiver) {
  const struct raft_context *context = receiver->context;
  const bool is_silent =
      context->now_ms - receiver->piece_ms >= raft_timeouts_ms(&context->core, SILENT_RECEIVER_TIMEOUTS);
  return (is_silent || receiver->term < context->core.hard_state.term) && context->storage->ops->full(context->storage);
}

void snapshot_receiver_run(struct snapshot_receiver *receiver) {
  const struct raft_context *context = receiver->context;
  snapshot_loader_run(&receiver->loader);
  if (receiver->busy || atomic_load(&context->stopping)) return;
  bool holds = receiver->restore != NULL || receiver->writer != NULL;
  if (!holds || (receiver->mark.index > context->core.commit_index && !blocks_log(receiver))) return;
  receiver->mark = (struct snapshot_mark){0};
  receiver->processed_bytes = 0;
  receiver->drop_first = true;
  receiver->only_drop = true;
  submit(receiver);
}

/* ---- start and end ---- */

void snapshot_receiver_init(struct snapshot_receiver *receiver, struct raft_context *context, struct outbox *outbox,
                            struct applier *applier, struct snapshot_taker *taker) {
  receiver->context = context;
  receiver->outbox = outbox;
  receiver->applier = applier;
  receiver->taker = taker;
  snapshot_loader_init(&receiver->loader, context, taker);
  receiver->work = (struct raft_work){.run = run, .done = done};
}

void snapshot_receiver_deinit(struct snapshot_receiver *receiver) {
  const struct raft_context *context = receiver->context;
  for (size_t i = 0; i < receiver->pieces_count; i++)
    raft_context_reply(context, receiver->pieces[i].token, NULL);
  if (receiver->writer != NULL) store_of(receiver)->ops->abandon(store_of(receiver), receiver->writer);
  if (receiver->restore != NULL) kvsm_restore_abort(receiver->restore);
  snapshot_loader_deinit(&receiver->loader);
  buffer_deinit(&receiver->processing);
  buffer_deinit(&receiver->queue);
}
