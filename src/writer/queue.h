/* The accepted writes of a leader, in the order in which they enter the log. Writes are queued during a turn, and
 * appended together at the end of the turn. Only the loop thread calls these functions.
 *
 * While the previous batch is being synced, the disks of all members are busy, and more messages would only cost
 * processor time. So the queue gathers the writes of further turns (group commit), but only for a moment.
 *
 * If the disk has no space for a command, the command stays in the queue. If a queued write is refused, or reaches its
 * deadline, its command never enters the log. If its caller cancels it, the command may still enter the log. */
#ifndef KV_WRITER_QUEUE_H
#define KV_WRITER_QUEUE_H

#include "kvsm/guests.h"
#include "writer/lease_clock.h"
#include "writer/metrics.h"

enum { RECENT_BATCHES = 64 };

struct write_queue {
  struct intake *intake;
  struct kvsm *sm;
  struct lease_clock *lease_clock;
  struct writer_metrics *metrics;

  struct list waits;     /* struct raft_wait: the queued writes, except cancelled ones; sorted by queue_number */
  struct buffer entries; /* the queued commands, including cancelled ones, encoded as log entries */
  uint32_t count;        /* of these commands */
  uint64_t first_number; /* queue_number of the first command: the number of commands that were appended so far */
  bool has_ended;        /* `entries` contains the command of a write that has ended */
  uint64_t leases_max;   /* sum of command_leases_max for the commands since the queue was last empty */
  uint64_t work;         /* the same for kvsm_command_work */
  uint64_t large_bytes;  /* the same for the size of the large commands */

  uint64_t last_write_index; /* the last entry that was appended from the queue */
  uint64_t last_write_ms;    /* when it was appended */

  struct attachments attachments; /* of all writes so far; the number of a write is its queue_number plus 1 */
  struct batch_end {
    uint64_t index, number; /* of the last write of a batch */
  } batch_ends[RECENT_BATCHES];
  uint64_t batches; /* the number of appended batches; the next one replaces the oldest of `batch_ends` */
};

/* Keeps all pointers. */
void write_queue_init(struct write_queue *queue, struct intake *intake, struct kvsm *sm,
                      struct lease_clock *lease_clock, struct writer_metrics *metrics);
void write_queue_deinit(struct write_queue *queue); /* end all writes first */
/* Keeps `wait`, which must be in no list, and copies `command`. */
void write_queue_add(struct write_queue *queue, struct bytes command, struct raft_wait *wait);
/* Notes that a queued write has reached its deadline. The next append drops all commands for which no write waits. */
void write_queue_note_ended(struct write_queue *queue);
/* Returns until when the queued writes should wait for further ones; UINT64_MAX if none should. */
uint64_t write_queue_gather_until_ms(const struct write_queue *queue);
/* Appends queued commands to the log, as many as the disk has space for. Returns false if none of them fits. */
bool write_queue_append(struct write_queue *queue);
/* Refuses all queued writes. Writes that a `done` callback adds during this call stay in the queue. */
void write_queue_refuse(struct write_queue *queue, enum status status);

/* Returns the size of the queue, and of the entries that are not both committed and durable. */
uint64_t write_queue_unfinished_bytes(const struct write_queue *queue);
/* Returns the work of the queue, and of the entries that are not applied. */
uint64_t write_queue_work_ahead(const struct write_queue *queue);
/* Returns a number up to which the writes in `attachments` are applied or lost. The node must have applied the entries
 * of earlier terms. */
uint64_t write_queue_last_applied_write(const struct write_queue *queue);
/* Estimates the work of a command if it were queued now. Stops at `counted_max`, and then returns PENDING_WORK_MAX. */
uint64_t write_queue_work_of(const struct write_queue *queue, struct bytes command, uint64_t counted_max);

#endif
