#include "writer/queue.h"

#include <string.h>

#include "base/check.h"
#include "kvsm/work.h"
#include "raft/storage/storage.h"

enum {
  ENTRY_OVERHEAD_BYTES = 64, /* is added to the size of each unfinished entry */
  GATHER_MS = 2,             /* so a leader whose disk is slower than those of its followers delays them by little */
  GATHER_BYTES = 65536       /* a larger batch saves next to nothing */
};

void write_queue_init(struct write_queue *queue, struct intake *intake, struct kvsm *sm,
                      struct lease_clock *lease_clock, struct writer_metrics *metrics) {
  *queue = (struct write_queue){.intake = intake, .sm = sm, .lease_clock = lease_clock, .metrics = metrics};
  list_init(&queue->waits);
}

void write_queue_deinit(struct write_queue *queue) {
  CHECK(list_empty(&queue->waits));
  buffer_deinit(&queue->entries);
}

/* ---- what is ahead of a new write ---- */

uint64_t write_queue_unfinished_bytes(const struct write_queue *queue) {
  const uint64_t queued_bytes = queue->entries.len + (uint64_t)queue->count * ENTRY_OVERHEAD_BYTES;
  return intake_unfinished_bytes(queue->intake, ENTRY_OVERHEAD_BYTES) + queued_bytes;
}

uint64_t write_queue_work_ahead(const struct write_queue *queue) {
  return pending_work_sum(queue->intake->pending) + queue->work;
}

/* Each batch gives a lower bound, because at most all unapplied entries up to its end are writes. The leader's own
 * entries lie between the batches, so the bound of the last batch alone would be too low. */
uint64_t write_queue_last_applied_write(const struct write_queue *queue) {
  const uint64_t applied = intake_view(queue->intake).last_applied;
  uint64_t best = 0;
  for (uint64_t age = 1; age <= RECENT_BATCHES && age <= queue->batches; age++) {
    const struct batch_end *end = &queue->batch_ends[(queue->batches - age) % RECENT_BATCHES];
    const uint64_t unapplied = end->index > applied ? end->index - applied : 0;
    if (end->number > unapplied + best) best = end->number - unapplied;
    if (unapplied == 0) break;
  }
  return best;
}

uint64_t write_queue_work_of(const struct write_queue *queue, struct bytes command, uint64_t counted_max) {
  uint64_t work = kvsm_command_work(queue->sm, command, write_queue_work_ahead(queue), counted_max);
  return work < counted_max ? work : PENDING_WORK_MAX;
}

/* ---- adding and removing ---- */

void write_queue_add(struct write_queue *queue, struct bytes command, struct raft_wait *wait) {
  log_entry_encode(&queue->entries, 0, command);
  if (command.len > LINK_SMALL_WRITE_BYTES) queue->large_bytes += command.len;
  lease_clock_note_write(queue->lease_clock);
  queue->leases_max += command_leases_max(command);
  queue->work += write_queue_work_of(queue, command, PENDING_WORK_MAX);
  wait->queue_number = queue->first_number + queue->count++;
  kvsm_note_attachments(queue->sm, command, wait->queue_number + 1, &queue->attachments);
  list_push_back(&queue->waits, &wait->link);
}

static void drop_first(struct write_queue *queue, uint32_t count, size_t bytes) {
  queue->count -= count;
  buffer_consume(&queue->entries, bytes);
  if (queue->count > 0) return;
  buffer_shrink(&queue->entries, 1 << 20);
  queue->leases_max = 0;
  queue->work = 0;
  queue->large_bytes = 0;
}

void write_queue_note_ended(struct write_queue *queue) {
  queue->has_ended = true;
}

/* Removes the commands for which no write waits from the queue. */
static void drop_ended(struct write_queue *queue) {
  struct buffer *entries = &queue->entries;
  struct bytes rest = buffer_view(entries);
  struct list *link = queue->waits.next;
  struct log_entry entry;
  entries->len = 0;
  queue->count = 0;
  for (uint64_t number = queue->first_number; link != &queue->waits; number++) {
    const uint8_t *start = rest.data;
    CHECK(log_entry_next(&rest, &entry));
    if (raft_wait_of(link)->queue_number != number) continue;
    size_t bytes = (size_t)(rest.data - start);
    memmove(entries->data + entries->len, start, bytes);
    entries->len += bytes;
    raft_wait_of(link)->queue_number = queue->first_number + queue->count++;
    link = link->next;
  }
  queue->has_ended = false;
  drop_first(queue, 0, 0);
}

void write_queue_refuse(struct write_queue *queue, enum status status) {
  struct list refused;
  list_init(&refused);
  list_move_all(&queue->waits, &refused);
  writer_count_refused(queue->metrics, status, queue->count);
  drop_first(queue, queue->count, queue->entries.len);
  while (!list_empty(&refused))
    intake_refuse_write(queue->intake, raft_wait_of(refused.next), status);
}

/* ---- appending ---- */

uint64_t write_queue_gather_until_ms(const struct write_queue *queue) {
  if (queue->count == 0 || queue->entries.len >= GATHER_BYTES) return UINT64_MAX;
  const struct intake_view node = intake_view(queue->intake);
  if (node.synced_index >= queue->last_write_index) return UINT64_MAX;
  /* A renewal that has arrived in time must precede the entry that would end its lease. */
  if (queue->leases_max > 0 && lease_clock_has_overdue(queue->lease_clock, GATHER_MS)) return UINT64_MAX;
  const uint64_t until_ms = queue->last_write_ms + GATHER_MS;
  return node.now_ms < until_ms && node.leads && !intake_has_failed(queue->intake) ? until_ms : UINT64_MAX;
}

/* Returns how many of the queued commands fit on the disk, and sets *bytes to their size. If none fits, but the disk is
 * not full, the commands wait until the storage has allocated more space. */
static uint32_t count_with_space(const struct write_queue *queue, size_t *bytes) {
  uint64_t space = intake_space(queue->intake);
  *bytes = queue->entries.len;
  if (*bytes <= space) return queue->count;
  struct bytes rest = buffer_view(&queue->entries);
  struct log_entry entry;
  uint32_t count = 0;
  for (*bytes = 0; log_entry_next(&rest, &entry) && queue->entries.len - rest.len <= space; count++)
    *bytes = queue->entries.len - rest.len;
  if (count == 0) intake_want_space(queue->intake, LOG_ENTRY_HEAD_BYTES + entry.command.len);
  return count;
}

/* Appends the first `count` commands, which have `bytes`, and passes their writes to the node. */
static enum status append_first(struct write_queue *queue, uint32_t count, size_t bytes) {
  if (queue->leases_max > 0) lease_clock_count(queue->lease_clock, queue->leases_max, bytes);
  struct intake_batch batch = {.entries = buffer_view(&queue->entries), .count = count};
  if (count == queue->count) {
    batch.work = queue->work;
    batch.large_bytes = queue->large_bytes;
  }
  uint64_t first;
  const enum status status = intake_append_batch(queue->intake, batch, &first);
  if (status != STATUS_OK) return status;
  while (!list_empty(&queue->waits)) {
    struct raft_wait *wait = raft_wait_of(queue->waits.next);
    uint64_t position = wait->queue_number - queue->first_number;
    if (position >= count) break;
    intake_place_write(queue->intake, wait, first + position);
  }
  drop_first(queue, count, bytes);
  queue->first_number += count;
  queue->last_write_index = first + count - 1;
  queue->batch_ends[queue->batches++ % RECENT_BATCHES] = (struct batch_end){first + count - 1, queue->first_number};
  queue->last_write_ms = intake_view(queue->intake).now_ms;
  return STATUS_OK;
}

bool write_queue_append(struct write_queue *queue) {
  if (queue->has_ended) drop_ended(queue);
  lease_clock_note_space(queue->lease_clock, true);
  if (queue->count == 0) return true;
  enum status status = intake_check_leadership(queue->intake);
  if (status == STATUS_OK) {
    size_t bytes;
    const uint32_t count = count_with_space(queue, &bytes);
    if (count == 0) {
      lease_clock_note_space(queue->lease_clock, false);
      return false;
    }
    status = append_first(queue, count, bytes);
  }
  if (status != STATUS_OK) write_queue_refuse(queue, status); /* this node has lost its leadership in the meantime */
  return true;
}
