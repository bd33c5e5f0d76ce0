/* The interfaces for the storage of a Raft node: StableStore, LogStore and SnapshotStore. Implementations:
 * - memory.h keeps the data in memory.
 * - wal.h and snapshot_files.h keep the data on the disk, where it survives a power cut.
 *
 * A read sees all earlier writes. A write is durable as soon as a later sync is complete. After a failure, every write
 * returns STATUS_IO. Once the node is running, only the loop thread calls the StableStore, the LogStore and
 * raft_storage_ops. Any thread may call the SnapshotStore. */
#ifndef KV_RAFT_STORAGE_STORAGE_H
#define KV_RAFT_STORAGE_STORAGE_H

#include "base/bytes.h"
#include "base/status.h"
#include "raft/core/raft.h"

/* ---- log entries ----
 *
 * An entry has the same encoding in the log, on the disk and in messages, little endian:
 *   u64 term | u32 command bytes | command (types/command.h)
 * The encoding does not contain the index. Encoded entries follow each other without gaps, from a known index. */

enum { LOG_ENTRY_HEAD_BYTES = 12 };

struct log_entry {
  uint64_t index; /* from 1 */
  uint64_t term;
  struct bytes command; /* the encoded command; empty in the no-op entry of a new leader */
};

void log_entry_encode(struct buffer *out, uint64_t term, struct bytes command);
/* Decodes the first entry of `encoded`, and advances `encoded` past it. Returns false if `encoded` contains no complete
 * entry. Does not set entry->index. */
bool log_entry_next(struct bytes *encoded, struct log_entry *entry);

/* ---- StableStore: the term and the vote, in one record ---- */

struct stable_store;
struct stable_store_ops {
  void (*load)(struct stable_store *store, struct raft_hard_state *out);
  /* Saves the term and the vote. The term must not decrease. */
  enum status (*save)(struct stable_store *store, const struct raft_hard_state *state);
};
struct stable_store {
  const struct stable_store_ops *ops;
};

uint64_t stable_get_current_term(struct stable_store *store);
/* Sets the current term. A higher term clears the vote. Returns STATUS_INVALID for a lower term. */
enum status stable_set_current_term(struct stable_store *store, uint64_t term);
/* Sets *number to the candidate that got the vote in the current term. Returns false if there is no such vote. */
bool stable_get_voted_for(struct stable_store *store, uint64_t *number);
/* Records a vote in the current term. Returns STATUS_INVALID if the node has already voted for a different
 * candidate. */
enum status stable_set_voted_for(struct stable_store *store, uint64_t number);

/* ---- LogStore: the entries first_index .. last_index ---- */

typedef void log_visit(void *context, const struct log_entry *entry); /* borrows `entry` */

struct log_store;
struct log_store_ops {
  uint64_t (*first_index)(struct log_store *store); /* index of the first entry; 1 until entries are removed */
  uint64_t (*last_index)(struct log_store *store);  /* index of the last entry; first_index - 1 if the log is empty */
  /* Finds the term of the entry `index`, which can be first_index - 1 .. last_index. Returns STATUS_NOT_FOUND if
   * `index` is 0 or outside this range. */
  enum status (*term_at)(struct log_store *store, uint64_t index, uint64_t *term);
  /* Appends copies of the entries. STATUS_INVALID: they do not begin at last_index + 1, or have gaps or decreasing
   * terms. STATUS_TOO_LARGE: a command is too large for the log. */
  enum status (*append)(struct log_store *store, const struct log_entry *entries, size_t count);
  /* Calls `visit` for the entries lo .. hi. If one is missing, returns STATUS_NOT_FOUND without any call. After any
   * other error, `visit` may have run for the first entries. The storage has then failed, or reports damage
   * (`damaged_until`). */
  enum status (*read_range)(struct log_store *store, uint64_t lo, uint64_t hi, log_visit *visit, void *context);
  /* Returns the last of the entries lo .. hi that contains a configuration (OP_MEMBERS in types/command.h); 0 if there
   * is none. The entries must exist. Does not read the disk. */
  uint64_t (*last_members)(struct log_store *store, uint64_t lo, uint64_t hi);
  /* Returns the largest hi <= last for which the entries lo..hi have at most bytes_max bytes in total; at least lo. */
  uint64_t (*batch_end)(struct log_store *store, uint64_t lo, uint64_t last, uint64_t bytes_max);
  /* Returns the size of the encoded entries lo .. hi, which must exist; 0 if lo > hi. */
  uint64_t (*bytes)(struct log_store *store, uint64_t lo, uint64_t hi);
  /* Removes the entries from `index` on, if there are any. The recorded snapshot must not cover them. Returns
   * STATUS_INVALID if index < first_index. */
  enum status (*delete_from)(struct log_store *store, uint64_t index);
  /* Removes the entries up to `index`. A durable snapshot must cover them. They can reappear after a restart.
   * STATUS_NOT_FOUND: the log ends before `index`. */
  enum status (*truncate_prefix)(struct log_store *store, uint64_t index);
  /* Removes all entries, and records a durable snapshot from a leader. The next entry has the index `index` + 1.
   * STATUS_INVALID: the new snapshot is not newer than the recorded one. */
  enum status (*reset)(struct log_store *store, uint64_t index, uint64_t term);
};
struct log_store {
  const struct log_store_ops *ops;
};

/* ---- SnapshotStore ---- */

/* Identifies a snapshot by the last entry that it covers. Index 0: there is no snapshot. */
struct snapshot_mark {
  uint64_t index;
  uint64_t term;
};

struct snapshot_store;
struct snapshot_writer;
struct snapshot_reader; /* an open snapshot; stays readable until it is closed, even if the store removes it */

/* These functions block. Any thread may call them, but only one thread at a time may use each writer or reader. `err`
 * may be NULL. */
struct snapshot_store_ops {
  /* Begins a snapshot of about `bytes`. Returns STATUS_DISK_FULL if there is not enough space. */
  enum status (*create)(struct snapshot_store *store, uint64_t bytes, struct snapshot_writer **out, struct error *err);
  enum status (*write)(struct snapshot_store *store, struct snapshot_writer *writer, struct bytes chunk,
                       struct error *err);
  /* Makes the snapshot durable and visible. Replaces a snapshot with the same mark. Takes the writer even if it fails.
   * After an error, the snapshot does not exist, but it can appear after a power cut. Returns STATUS_INVALID if the
   * index or the term is 0, or if another snapshot has the same index and a different term. */
  enum status (*publish)(struct snapshot_store *store, struct snapshot_writer *writer, struct snapshot_mark mark,
                         struct error *err);
  /* Takes the writer, and removes its file. */
  void (*discard)(struct snapshot_store *store, struct snapshot_writer *writer);
  /* Takes the writer, and closes it without removing its file. The next start removes the file. */
  void (*abandon)(struct snapshot_store *store, struct snapshot_writer *writer);
  /* Returns the snapshot with the highest index; STATUS_NOT_FOUND if there is none. */
  enum status (*newest)(struct snapshot_store *store, struct snapshot_mark *out, struct error *err);
  /* Opens a snapshot for reading. The caller must close *out. STATUS_NOT_FOUND: the snapshot does not exist. */
  enum status (*open)(struct snapshot_store *store, struct snapshot_mark mark, struct snapshot_reader **out,
                      uint64_t *bytes, struct error *err);
  /* Reads bytes of the snapshot. *got is less than `len` only at the end of the snapshot. */
  enum status (*read)(struct snapshot_store *store, struct snapshot_reader *reader, uint64_t offset, void *data,
                      size_t len, size_t *got, struct error *err);
  void (*close)(struct snapshot_store *store, struct snapshot_reader *reader);
  /* Removes the snapshots below `index`, but never the newest one. */
  enum status (*remove_before)(struct snapshot_store *store, uint64_t index, struct error *err);
};
struct snapshot_store {
  const struct snapshot_store_ops *ops;
};

enum status snapshot_save(struct snapshot_store *store, struct snapshot_mark mark, struct bytes data,
                          struct error *err);
/* Appends the newest snapshot to `data`. Returns STATUS_NOT_FOUND if there is none. */
enum status snapshot_load(struct snapshot_store *store, struct snapshot_mark *mark, struct buffer *data,
                          struct error *err);

/* ---- the storage of a node ---- */

struct raft_storage;
struct raft_storage_ops {
  /* Requests a sync of everything that was written so far. `number` must increase with each call. When the sync is
   * complete, the owner of the storage calls raft_node_synced, but never from inside this call. A complete sync
   * includes all earlier ones. */
  enum status (*sync)(struct raft_storage *storage, uint64_t number);
  /* Records a durable snapshot. STATUS_INVALID: the snapshot is not newer than the recorded one, or the log does not
   * have the last entry that the snapshot covers. */
  enum status (*record_snapshot)(struct raft_storage *storage, struct snapshot_mark mark);
  struct snapshot_mark (*snapshot)(struct raft_storage *storage); /* the newest recorded snapshot */

  /* Returns how many bytes of encoded entries fit until the next sync. Appended entries that do not fit wait in
   * memory, and so do all later records. On a copy-on-write disk, this can also happen to entries within this limit. */
  uint64_t (*space)(struct raft_storage *storage);
  /* Requests space for `bytes` of entries. Call this if `space` returns less than `bytes`. Soon after the call, either
   * `space` returns enough or `full` returns true.
   * The result is true if the disk has plenty of free space. The caller can then append the entries without waiting. */
  bool (*want_space)(struct raft_storage *storage, uint64_t bytes);
  /* Returns true if the disk is full, so the space for entries cannot grow. */
  bool (*full)(struct raft_storage *storage);
  /* Makes the log leave this many bytes of the disk free for the next snapshot. */
  void (*reserve)(struct raft_storage *storage, uint64_t bytes);
  /* Returns true if the disk has little space left, and a snapshot at `index` would free a large part of the log. */
  bool (*is_short)(struct raft_storage *storage, uint64_t index);

  /* Returns a number that grows whenever the disk completes a part of its work for the log. A sync, or the allocation of
   * space, can consist of many parts. */
  uint64_t (*progress)(struct raft_storage *storage);
  /* Returns the index up to which the log must be replaced by a snapshot, because it is damaged on the disk; 0: none. */
  uint64_t (*damaged_until)(struct raft_storage *storage);
  bool (*failed)(struct raft_storage *storage);
};
struct raft_storage {
  const struct raft_storage_ops *ops;
  struct stable_store *stable;
  struct log_store *log;
  struct snapshot_store *snapshots;
};

#endif
