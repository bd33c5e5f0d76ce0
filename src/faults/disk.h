/* A disk that wraps the real file system and injects faults. The disk can be full or slow, its syncs can fail, and its
 * power can be cut. It is only used with --enable-faults.
 *
 * Power cuts. Before each change, the disk writes a record to a journal (DIR/faults/journal). The record says how to
 * undo the change. Syncs are recorded, too. To simulate a power cut, lua/kvserver/node/power_cut.lua undoes all
 * changes that no sync covers. Like the kernel's page cache, the journal outlives the process. So the power can also be
 * cut after the process was killed or restarted. Removed files stay in DIR/faults. When all changes are durable, the
 * journal is emptied, and the removed files are deleted. This also happens when the real disk is full. Then all changes
 * so far survive a power cut, as if the kernel had written them early.
 *
 * A record, little endian: u32 length of everything that follows | u8 kind | u64 inode | u64 offset | u64 size | u64
 * size_before | u16 length, name | u16 length, other name | u32 length, bytes:
 *   write           inode, offset, size, size_before (of the file), bytes (that are overwritten)
 *   truncate        inode, offset (the new size), size_before, bytes (that are cut off)
 *   sync            inode, offset: all changes of the file before this position in the journal are durable
 *   create          name
 *   rename          name, other name, inode of the file that is replaced, or 0
 *   remove          name, inode
 *   make            name (of a directory)
 *   sync_directory  name, offset as in sync
 * If the process ended after it wrote a record, and before it made the change, the last record has no effect.
 *
 * For specs: with KVSERVER_KILL_AT=N in its environment, the process kills itself (SIGKILL) instead of writing its
 * Nth record. With KVSERVER_KILL_NAMES=1, only records of the last five kinds in the list above are counted.
 *
 * Any thread may call these functions. A lock allows only one change at a time. */
#ifndef KV_FAULTS_DISK_H
#define KV_FAULTS_DISK_H

#include "raft/storage/disk.h"

struct fault_disk;

#define FAULT_DISK_DIRECTORY "faults" /* holds the journal and removed files; relative to the root of the disk */

enum { FAULT_SLOW_MS_MAX = 60000 };

/* The current faults of the disk. All zero: no faults. */
struct fault_disk_state {
  bool full;        /* files cannot be created or grow; existing bytes can be overwritten */
  uint32_t slow_ms; /* delay of each sync, up to FAULT_SLOW_MS_MAX; a new value also applies to waiting syncs */
  bool fail_sync;   /* every sync fails with STATUS_IO */
  bool torn_next;   /* at a power cut, a part of the last unsynced write survives */
};

struct fault_disk_view {
  struct fault_disk_state state;
  bool lost;             /* the power was cut */
  uint64_t unsynced;     /* number of files and directories with changes that are not durable */
  uint64_t refused_full; /* number of calls that failed because of `full`, since the disk was opened */
  uint64_t slow_syncs;
  uint64_t failed_syncs;
};

/* Opens a disk that injects faults. Keeps `inner`, which must be a real disk (io/disk.h) whose root is `directory`. The
 * caller owns *out. */
enum status fault_disk_open(struct disk *inner, const char *directory, struct fault_disk **out, struct error *err);
void fault_disk_close(struct fault_disk *disk); /* takes `disk`; all its files must be closed */
struct disk *fault_disk_base(struct fault_disk *disk);
const char *fault_disk_directory(const struct fault_disk *disk); /* the path that was passed to fault_disk_open */

void fault_disk_set(struct fault_disk *disk, const struct fault_disk_state *state);
/* Turns off the delay of syncs. Syncs that are already waiting continue at once. */
void fault_disk_end_delay(struct fault_disk *disk);
/* Simulates the beginning of a power cut: all later calls return STATUS_CLOSED, and power_cut.lua can undo the changes
 * that are not durable. */
enum status fault_disk_cut(struct fault_disk *disk, struct error *err);
void fault_disk_view(struct fault_disk *disk, struct fault_disk_view *out);

#endif
