/* Receives a snapshot from a leader (thesis 5.1), piece by piece:
 *
 * 1. The core decides whether to accept a piece. Accepted pieces are added to a queue.
 * 2. A worker thread writes the queued bytes to a file, and builds a new state machine from them. The leader then
 *    gets a reply with the number of processed bytes.
 * 3. After the last piece, the worker thread checks the whole snapshot, and gives the file its final name.
 * 4. The core decides whether the log is kept. The new state replaces the old one, and the storage records the
 *    snapshot. When this record is durable, the leader gets the last reply.
 *
 * Special cases:
 * - If the old state is large, the new state gets its keys only after step 4 (snapshot/loader.h).
 * - A piece is ignored if it arrives out of order or does not fit into the queue. The reply says where the leader
 *   should continue.
 * - A partly received snapshot is dropped when a newer snapshot arrives, or a snapshot from a different leader. The
 *   exception is a snapshot with the same index and term: its bytes are identical, so the transfer continues.
 * - A partly received snapshot is also dropped if its transfer was abandoned, and the log has no space.
 * - A damaged snapshot is dropped, and so is one that does not fit on the disk. A retry follows after a delay. */
#ifndef KV_RAFT_SNAPSHOT_RECEIVER_H
#define KV_RAFT_SNAPSHOT_RECEIVER_H

#include "raft/applier.h"
#include "raft/outbox.h"
#include "raft/snapshot/loader.h"

enum {
  QUEUE_BYTES_MAX = 2 * RAFT_PIECE_BYTES_MAX, /* maximum size of the queue; a piece of any size fits into it */
  QUEUE_PIECES_MAX = 64                       /* pieces without a reply */
};

/* A piece in the queue, or one that the worker thread is processing. It has no reply yet. */
struct queued_piece {
  uint64_t from;
  void *token;
  uint64_t offset, end; /* the positions in the snapshot where the piece begins and ends */
};

struct snapshot_receiver {
  struct raft_work work; /* must be the first member */
  struct raft_context *context;
  struct outbox *outbox;
  struct applier *applier;
  struct snapshot_taker *taker;
  struct snapshot_loader loader;

  /* The worker thread uses these members while `busy` is true. */
  bool busy;
  bool drop_first;                /* drop the bytes of the previous transfer before processing new ones */
  bool only_drop;                 /* drop the received bytes, and process no new ones */
  struct snapshot_mark mark;      /* the snapshot that is being received; index 0: none */
  struct snapshot_writer *writer; /* the writer of the file; NULL: nothing was written, or the file is complete */
  struct kvsm_restore *restore;   /* the new state; NULL: no bytes were processed */
  bool state_is_large;            /* a transfer that begins now must not keep the keys */
  bool skips_keys;                /* `restore` does not keep the keys */
  struct buffer processing;       /* the bytes that are being processed */
  bool processing_last;           /* `processing` contains the end of the snapshot */
  uint64_t least_bytes;           /* lower bound on the snapshot size, learned when the disk was full */
  enum status status;
  struct error err;

  uint64_t term;     /* term of the leader that has sent the last piece */
  uint64_t piece_ms; /* when that piece arrived */
  uint64_t processed_bytes;
  struct buffer queue;                          /* received bytes that follow `processing`; empty unless `busy` */
  bool queue_last;                              /* `queue` contains the end of the snapshot */
  struct queued_piece pieces[QUEUE_PIECES_MAX]; /* sorted by `end` */
  size_t pieces_count;
  uint64_t retry_ms;       /* the earliest time at which a piece is accepted again */
  uint64_t least_index;    /* the snapshot for which `least_bytes` was learned */
  uint64_t least_until_ms; /* until then, `least_bytes` is assumed for other snapshots, too */
  bool lacks_space;        /* the last transfer has failed because the disk was full */
  uint32_t failures;       /* number of failed transfers since the last success */
};

void snapshot_receiver_init(struct snapshot_receiver *receiver, struct raft_context *context, struct outbox *outbox,
                            struct applier *applier, struct snapshot_taker *taker);
void snapshot_receiver_deinit(struct snapshot_receiver *receiver);
/* Queues a piece of a snapshot for a worker thread, or rejects it. In both cases, replies to the request that `token`
 * identifies. Call this after the core has returned RAFT_INSTALL_TAKE. */
void snapshot_receiver_take(struct snapshot_receiver *receiver, const struct raft_message *message, struct bytes piece,
                            void *token);
/* Replaces the node's state. Call this after the core has returned RAFT_INSTALL_KEEP or RAFT_INSTALL_RESET. */
void snapshot_receiver_install(struct snapshot_receiver *receiver, enum raft_install_action action);
/* Drops a partly received snapshot if this node has meanwhile committed the entries that the snapshot covers, or if
 * the transfer was abandoned and the log has no space. Also runs the loader. Call this once per turn. */
void snapshot_receiver_run(struct snapshot_receiver *receiver);

#endif
