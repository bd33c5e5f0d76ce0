/* The format of the write-ahead log on the disk. The log consists of segment files, a segment contains batches, and a
 * batch contains records. This comment also explains what a crash at each step leaves on the disk.
 *
 * FILES in the directory wal/
 *
 *   SEQUENCE.wal   a segment. SEQUENCE is its number in 16 lower-case hex digits. The numbers begin with 1 and have
 *                  no gaps.
 *   spare-N.wal    a spare: a prepared file that will become a segment. It contains zeros or old data.
 *   filling-N.tmp  an unfinished spare or segment; recovery removes it
 *   Any other file is an error. The file LOG_END is outside this directory; wal_end.h describes it.
 *
 * SEGMENTS. All integers are little endian. A segment begins with a head of 512 bytes:
 *
 *     "KVWAL" 0 0 2 | u64 segment_id | u64 sequence | u64 previous_check | u64 last_index | u64 last_term |
 *     u64 snapshot_index | u64 snapshot_term | u64 term | u64 voted_for (0: nobody) | zeros | u64 check
 *
 *   segment_id      a random number. Each batch of the segment contains the low half of this number, so old batches in
 *                   a reused file can be recognized. The low half is never 0, so zeros are not a valid batch.
 *   previous_check  the checksum `check` of the last batch in the previous segment, or of that segment's head if the
 *                   segment has no batch; 0 in the first segment
 *   last_index ...  the state of the log at the start of the segment: its last entry, the newest durable snapshot and
 *                   the hard state. So the term and the vote survive when older segments are removed.
 *   check           the XXH3-64 of all bytes before it
 *
 * BATCHES follow the head, each at a multiple of 8. The rest of the file is zeros, or old data if the file is reused.
 * One job writes one batch, with one write and one fdatasync:
 *
 *     u64 check | u32 payload bytes, not 0 | u32 low half of segment_id | u64 check of the previous batch, or of the
 *     head | payload | zeros up to a multiple of 8
 *
 *   `check` is the XXH3-64, seeded with segment_id, of all bytes from the payload length to the end of the payload. The
 *   payload is a sequence of records. Each record begins with its type, a u8:
 *
 *   1 hard state  u64 term | u64 voted_for
 *   2 entries     u64 first index | u64 term of the entry before | u32 count | entries as in storage.h. This record
 *                 removes all log entries from the first index on, and then adds the new ones. The count can be 0.
 *   3 snapshot    u64 index | u64 term. A durable snapshot covers the entries up to this index.
 *   4 reset       u64 index | u64 term. A durable snapshot from a leader has replaced all entries. The log continues
 *                 after this index.
 *   5 seal        The node has stopped cleanly. The seal is alone in the last batch. So a valid batch follows every
 *                 batch with data, and damage to any of them can be detected.
 *
 * WRITING
 *
 *   If a batch fits into the current segment, the job writes it and calls fdatasync. After a crash, this batch is
 *   complete, incomplete (torn) or missing. The write can include zeros up to the next multiple of 4,096 bytes in the
 *   file. They are not part of the batch, and the next batch overwrites them.
 *   If it does not fit, the job writes a new head and the batch to a spare, renames it to filling-N.tmp, calls
 *   fdatasync, renames it to the next segment, and calls fsync for the directory. So a segment is always complete, and
 *   a file whose fdatasync has failed is no spare. A power cut can restore the old name, but it also empties the page
 *   cache, which is what makes later syncs of this file unreliable.
 *   If the disk has no space for the write or the fdatasync, a later job writes the batch to a new segment. The head of
 *   that segment refers to the last durable batch, so the refused copy does not belong to the log. If the refused job
 *   has already renamed its spare, the new segment replaces that file. A file that refused a batch is never reused.
 *   Only one job runs at a time, and none after any other error. So only the last batch of the log can be torn.
 *
 * REMOVING SEGMENTS
 *
 *   The oldest segment can be removed when its entries were removed from the log, and a durable record says that a
 *   snapshot covers them. A job removes the file or renames it to a spare, and calls fsync for the directory. Only
 *   then may the next segment be removed, or the spare be used. So a crash never leaves a gap between segments.
 *
 * RECOVERY. First, wal_scan.c reads the log without changing it. It reports damage (STATUS_CORRUPT) in these cases:
 *
 *   - A segment is missing, or a head is invalid.
 *   - The last batch or the final state of a segment does not match the next head.
 *   - In the last segment, a valid batch follows an invalid one. So the invalid batch was once durable.
 *   - A batch follows a seal, or a seal is not alone in its batch.
 *   - A record in a valid batch is malformed, or contradicts the state before it.
 *   - Entries between the newest snapshot and the first segment are missing.
 *   - The log ends before the position in LOG_END.
 *   If none of these cases applies, an invalid batch at the end of the last segment is considered torn, and is ignored.
 *   Beyond the position in LOG_END, a damaged last batch cannot be distinguished from a torn one.
 *   A node skips the segments that its snapshot covers, and reads them later (wal_tail.c).
 *
 * Then wal_open prepares the log for new writes:
 *
 *   1. It calls fsync for the directory. Without this, a power cut could undo the renaming of a segment to a spare,
 *      and the segment would then contain the data that was written to the spare.
 *   2. It removes unfinished files, and spares whose head belongs to a missing segment. An fdatasync of such a file
 *      may have failed, and the next fdatasync could report success although data is lost. For the same reason,
 *      segments that existed before the node started never become spares.
 *   3. It truncates each segment after its last batch, to save disk space. A power cut can undo this.
 *   4. It starts a new segment with a copy of the last batch, unless that batch is a seal. The copy is needed because
 *      the last batch may exist only in the page cache. previous_check in the new head refers to the second-to-last
 *      batch, which is certainly durable. The original of the copied batch no longer belongs to the log.
 *   After a crash before the last rename in step 4, recovery starts again. After a later crash, the log is complete.
 *
 * VERSION 1 can be read, but not continued. Its heads begin with "KVWAL" 0 0 1, and only its hard state is different:
 *
 *     u64 term | u8 position of the candidate among the sorted peers (255: nobody) | u8 unused here
 *
 *   The decoded `voted_for` is this position plus 1, or 0 for nobody. */
#ifndef KV_RAFT_STORAGE_WAL_FORMAT_H
#define KV_RAFT_STORAGE_WAL_FORMAT_H

#include "base/bytes.h"
#include "raft/core/raft.h"
#include "raft/storage/storage.h"

enum {
  WAL_HEAD_BYTES = 512,
  WAL_HEAD_CHECK_AT = WAL_HEAD_BYTES - 8,
  WAL_BATCH_HEAD_BYTES = 24,
  WAL_ALIGN = 8,
  WAL_ENTRIES_HEAD_BYTES = 21, /* size of an entries record without its entries */
  /* The format version. Increase it only together with DATADIR_FORMAT (server/datadir.h). */
  WAL_VERSION = 2,
  WAL_SEGMENT_BYTES_MAX = 1 << 30 /* maximum size of a segment; a larger file is reported as damaged */
};

enum wal_record_type { WAL_HARD_STATE = 1, WAL_ENTRIES, WAL_SNAPSHOT, WAL_RESET, WAL_SEAL };

struct wal_state {
  uint64_t last_index;
  uint64_t last_term;
  uint64_t snapshot_index; /* 0: none */
  uint64_t snapshot_term;
  struct raft_hard_state hard_state;
};

struct wal_head {
  uint8_t version; /* 1 to WAL_VERSION; decoding sets it, and encoding ignores it */
  uint64_t segment_id;
  uint64_t sequence;
  uint64_t previous_check;
  struct wal_state start;
  uint64_t check; /* checksum of the head; encoding and decoding set it */
};

struct wal_record {
  enum wal_record_type type;
  uint64_t index; /* ENTRIES: index of the first entry; SNAPSHOT, RESET: index */
  uint64_t term;  /* ENTRIES: term of the entry before the first; SNAPSHOT, RESET: term */
  uint32_t count;
  struct bytes entries; /* ENTRIES: the encoded entries; borrows from the payload */
  struct raft_hard_state hard_state;
};

static inline uint64_t wal_align(uint64_t bytes) {
  return (bytes + WAL_ALIGN - 1) / WAL_ALIGN * WAL_ALIGN;
}

#define WAL_DIRECTORY "wal"

enum wal_file_kind { WAL_FILE_SEGMENT, WAL_FILE_SPARE, WAL_FILE_FILLING, WAL_FILE_FOREIGN };

struct wal_name {
  char text[40]; /* the file name, relative to the root directory of the disk */
};

/* Returns the name of a file. `number` is the sequence number of a segment, or the number of a spare. */
struct wal_name wal_name_of(enum wal_file_kind kind, uint64_t number);
/* Parses the name of a file in wal/, without the directory. */
enum wal_file_kind wal_name_parse(const char *name, uint64_t *number);

bool wal_state_equal(const struct wal_state *a, const struct wal_state *b);

/* Returns the `segment_id` of a new segment. The id is a hash of all arguments, so it is unique even if the same
 * `random` value occurs twice. */
uint64_t wal_segment_id(uint64_t random, uint64_t sequence, uint64_t previous_check);
void wal_head_encode(struct wal_head *head, uint8_t out[WAL_HEAD_BYTES]);
bool wal_head_decode(const uint8_t in[WAL_HEAD_BYTES], struct wal_head *head);

/* To make a batch, open it, append records, and close it. Closing fills in the head, and returns the checksum. */
void wal_batch_open(struct buffer *batch);
uint64_t wal_batch_close(struct buffer *batch, uint64_t segment_id, uint64_t previous);

struct wal_batch_head {
  uint64_t check;
  uint64_t previous;
  struct bytes payload; /* the encoded records; borrows from the decoded bytes */
};
/* Returns the size of a batch from its head, without padding; 0 if `segment_id` does not match. */
uint64_t wal_batch_bytes(const uint8_t head[WAL_BATCH_HEAD_BYTES], uint64_t segment_id);
/* Decodes the batch at the beginning of `at`. Returns false if it is invalid, or if `segment_id` does not match. */
bool wal_batch_decode(struct bytes at, uint64_t segment_id, struct wal_batch_head *out);
/* Returns the size of a torn batch from its head, with padding. Returns 0 if the head matches neither `segment_id` nor
 * `previous`, which means that no batch was written here. */
uint64_t wal_batch_claims(struct bytes at, uint64_t segment_id, uint64_t previous);

void wal_put_hard_state(struct buffer *batch, const struct raft_hard_state *state);
/* Appends the beginning of an entries record. The caller must then append `count` entries with log_entry_encode. */
void wal_put_entries_head(struct buffer *batch, uint64_t first, uint64_t term_before, uint32_t count);
void wal_put_mark(struct buffer *batch, enum wal_record_type type, uint64_t index, uint64_t term);
void wal_put_seal(struct buffer *batch);

/* Decodes the first record of `payload`, and advances `payload` past it. Returns false, and leaves `payload` unchanged,
 * if there is no valid record. `version` is the version in the head of the segment. */
bool wal_record_next(struct bytes *payload, uint8_t version, struct wal_record *record);
/* Applies a record to `state`. Returns NULL on success. On an error, returns a static message, and `state` is
 * undefined. */
const char *wal_state_apply(struct wal_state *state, const struct wal_record *record);

#endif
