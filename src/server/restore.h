/* Makes the data directory of a new cluster from a backup, or from the data directory of a node whose cluster has
 * lost its quorum (src/manual/recovery.md). A restore also converts data of format 1. Any
 * thread may call these functions. They block.
 *
 * The new cluster has one member: the node that will use the directory. The disk has a new number, and the cluster
 * has a new id. So members of the old cluster and of the new cluster ignore each other.
 *
 * The keys, their versions and the last requests of clients stay the same. The index must jump above every index that
 * clients have seen, so that an index never refers to two different writes. The source cannot tell how far the lost
 * cluster, or an earlier restore of any backup, has come. So the new index is the wall clock, counted from
 * RESTORE_EPOCH_US in ticks that are faster than the log grows on average:
 *   - Small indices have 125,000 ticks per second. They stay below 10^14 until 2049; lua-cjson rounds longer numbers.
 *   - Large indices have a million. Versions before 0.3.0 know only these.
 * All restores of a cluster and of its descendants must use the same ticks, so the id of the cluster names them. A
 * cluster that an older version has founded keeps large indices, because that version may have restored it before.
 *
 * If the index of the source is ahead of the clock, this clock or that of an earlier restore is wrong. In the first
 * case indices could go back, so the user must confirm the clock. Then the clock is added to the index of the source,
 * so that a later restore of the same source still gets a higher index.
 *
 * A restore has three steps. Each step is durable before the next one begins:
 *   1. snap/ and FORMAT.tmp are created. From now on, no node starts from the data directory.
 *   2. The source is read, and the snapshot is written.
 *   3. FORMAT.tmp is renamed to FORMAT. Now a node can start from the directory. It treats the snapshot like one that
 *      was completed just before a crash (raft/snapshot/restart.c), and creates its log.
 * After a crash or an error, another restore can use the same directory. */
#ifndef KV_SERVER_RESTORE_H
#define KV_SERVER_RESTORE_H

#include "kvsm/kvsm.h"
#include "raft/storage/disk.h"
#include "types/config.h"

#define RESTORE_EPOCH_US UINT64_C(1704067200000000) /* 2024-01-01 00:00 UTC, in microseconds since 1970 */

/* Reads a snapshot file of any version into `sm`, and sets *bytes to its size. Like a node, accepts only the exact
 * bytes; backup_file.h reads the files of users. With `only_checks`, `sm` gets only the figures and the members
 * (kvsm/kvsm_check.h). After an error, `sm` is unchanged. Errors:
 *   STATUS_CORRUPT       the snapshot is damaged or incomplete; `err` gives the line and the reason
 *   STATUS_UNSUPPORTED   a newer version wrote the snapshot */
enum status restore_read_snapshot(struct disk *disk, const char *name, bool only_checks, struct kvsm *sm,
                                  uint64_t *bytes, struct error *err);

enum restore_indices { RESTORE_LIKE_SOURCE, RESTORE_SMALL, RESTORE_LARGE };

/* What the index of the new cluster is made from. */
struct restore_clock {
  uint64_t now_us; /* the wall clock, in microseconds since 1970 */
  enum restore_indices indices;
  bool may_be_behind; /* a source that is ahead of the clock is refused */
};

struct restore_source {
  const char *path;
  const char *name; /* for messages and for the log of the new node; differs from `path` if that is a temporary file */
};

struct restore_report {
  uint64_t source_index; /* the last index in the source */
  uint64_t source_bytes; /* size of the backup, or of the snapshot in the directory */
  uint64_t log_entries;  /* number of entries that came from the log of the directory */
  bool is_ahead;         /* source_index is ahead of the clock */
  uint64_t cluster;
  struct kvsm_stats stats; /* statistics of the restored state */
};

/* Restores `source`, a backup (backup_file.h) or a data directory, into config->data. This directory must be empty or
 * new, and its parent must exist. The only member of the new cluster is config->self. Does not change the source. After
 * an error, `err` names the directory or the file. Errors:
 *   STATUS_INVALID       a directory cannot be used, the source has no data or too high an index, or the clock is
 *                        obviously wrong, or may be behind the source
 *   STATUS_CORRUPT       the source is damaged
 *   STATUS_UNSUPPORTED   a newer version wrote the source */
enum status restore_run(const struct config *config, struct restore_source source, struct restore_clock clock,
                        struct restore_report *report, struct error *err);

/* The steps of restore_run before and after it reads the source, for a directory that is already open. `number` is the
 * random number of the new directory, and `sm` is the state of the source. datadir_end_restore is the last step. */
enum status restore_prepare(struct disk *disk, const struct config *config, uint64_t number, struct error *err);
enum status restore_write(struct disk *disk, const struct config *config, uint64_t number, struct kvsm *sm,
                          struct restore_clock clock, struct restore_report *report, struct error *err);

#endif
