/* Opens data directories (src/manual/reference/data-directory.md). This module owns two files: LOCK
 * prevents another process from using the directory, and FORMAT names the node that owns the directory. FORMAT is one
 * line of JSON:
 *
 *   {"format":2,"id":"n1","number":"9f86d081884c7d65","starts":3,"fixed_leader":"","has_log":true,"check":"0a1b2c3d4e5f6071"}
 *
 * `has_log` is added when the first segment of the log is durable. `check` is a checksum of the other values. Older
 * versions ignore both fields, and remove them.
 *
 * `hooks_since` identifies the first start of an unbroken series of starts with --hooks. The positions of the hooks are
 * valid only for this series. A start without --hooks removes the field, and so does a version that stores no
 * positions. The checksum does not cover it.
 *
 * FORMAT counts the starts, so the node replaces it at each start (write FORMAT.tmp, fdatasync, rename, fsync of the
 * directory). The node then creates FORMAT.tmp again, so that the next start also works while the disk is full. A new
 * directory gets FORMAT before wal/ and snap/. So a directory without FORMAT has no data, and the next start treats it
 * as new. The only exception is an unfinished restore (see datadir_begin_restore).
 *
 * FORMAT.tmp is a second copy of the count. So a FORMAT that was replaced by an older one repeats no start. */
#ifndef KV_SERVER_DATADIR_H
#define KV_SERVER_DATADIR_H

#include "io/disk.h"
#include "types/config.h"

/* The format version of all files in the directory. A node refuses a directory of any other format; a restore
 * converts format 1 (restore.h). Increase this number only if a node cannot continue the files of older versions. */
enum { DATADIR_FORMAT = 2 };

/* Identifies the disk of a node, and one start of the node (types/members.h). */
struct datadir_identity {
  uint64_t number;
  uint64_t start;
  uint64_t hooks_since; /* see above; 0: the node has no hooks, or no data directory */
};

/* The functions below block on disk I/O. They return the errors of the disk, and these two errors, for which `err` says
 * what to do:
 *   STATUS_INVALID   the directory cannot be used
 *   STATUS_CORRUPT   FORMAT is damaged, or the log that it announces is missing */

enum datadir_use {
  DATADIR_FOR_NODE,
  DATADIR_FOR_RESTORE /* refuses a directory with data, unless an unfinished restore left the data */
};
/* Opens and locks config->data. Creates a missing directory if its parent exists. Refuses a directory with files of
 * another program. Keeps `watch` (NULL: none). Returns owned in *out: close it with io_disk_close. */
enum status datadir_open(const struct config *config, enum datadir_use use, struct io_disk_watch *watch,
                         struct disk **out, struct error *err);
/* Checks that the directory belongs to this node, and counts this start. A new directory gets `random` as its number.
 * The lower half of `random` becomes a part of out->start. */
enum status datadir_claim(struct disk *disk, const struct config *config, uint64_t random, struct datadir_identity *out,
                          struct error *err);

/* Records that the directory has a log. Call this after the log is opened. Does nothing if the disk is full. */
enum status datadir_note_log(struct disk *disk, struct error *err);
/* Makes those checks of datadir_claim that do not depend on the options of the node. Changes nothing. */
enum status datadir_check(struct disk *disk, struct error *err);

/* Returns whether FORMAT is missing or damaged. An error of the system says nothing about the file. */
bool datadir_format_is_lost(struct disk *disk);
/* Writes FORMAT again for a running node. `identity` comes from datadir_claim. */
enum status datadir_rewrite_format(struct disk *disk, const struct config *config, struct datadir_identity identity,
                                   struct error *err);

/* Sets the number of starts to 0. Call this when the directory turned out to be an older copy. The other members
 * then recognize the copy, however often it is started. */
enum status datadir_reset_starts(struct disk *disk, struct error *err);

/* A restore (restore.h) writes FORMAT in two steps. The first step writes FORMAT.tmp. This file marks the directory
 * as unfinished: no node starts from the directory, and another restore can replace the snapshot in it. The last step
 * of the restore renames FORMAT.tmp to FORMAT. */
enum status datadir_begin_restore(struct disk *disk, const struct config *config, uint64_t number, struct error *err);
enum status datadir_end_restore(struct disk *disk, struct error *err);
/* Adds the path and the last index of the source to FORMAT.tmp, outside the checksum. The first start logs and removes
 * them. Call this before the snapshot is written, because a failure removes FORMAT.tmp. */
enum status datadir_note_source(struct disk *disk, const char *source, uint64_t index, struct error *err);

#endif
