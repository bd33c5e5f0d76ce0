/* Implements a disk (raft/storage/disk.h) with the files of one directory. All calls block, so the loop thread avoids
 * them while the loop runs. */
#ifndef KV_IO_DISK_H
#define KV_IO_DISK_H

#include "raft/storage/disk.h"

#include <stdatomic.h>

enum io_disk_root {
  IO_DISK_EXISTING, /* if the directory is missing, io_disk_open returns STATUS_NOT_FOUND */
  IO_DISK_MADE      /* a missing directory is created and made durable; its parent must exist */
};

/* Opens a directory as a disk. The caller owns *out. Close all files before the disk. Only the user of this process
 * can read new files. Symbolic links in the path `root` are followed. Links inside the directory are not followed,
 * because other users may have created them. `err` does not name the directory. */
enum status io_disk_open(const char *root, enum io_disk_root how, struct disk **out, struct error *err);
void io_disk_close(struct disk *disk);

/* If other users can write to the directory, changes its mode to 0700, and sets *changed. Returns STATUS_INVALID if
 * such a directory belongs to another user. */
enum status io_disk_make_private(struct disk *disk, bool *changed, struct error *err);

/* If this process runs as root, gives all files to the user who owns the directory, or else its parent, as far as the
 * system allows it. This user is the one who will run the node. */
void io_disk_give_to_owner(struct disk *disk);

/* Lets other threads monitor and stop long-running work on a disk. */
struct io_disk_watch {
  atomic_bool has_log; /* a running log uses the disk; if false, removed files are freed at once, not in steps */
  atomic_bool stop;    /* stop request; while it is set, reads and writes return STATUS_CLOSED */
  atomic_uint_fast64_t got_bytes;
};
/* Attaches `watch` to the disk, which keeps `watch` until io_disk_close. Call this before the disk is used. */
void io_disk_watch(struct disk *disk, struct io_disk_watch *watch);

/* Locks the directory until the disk is closed or the process ends, with an advisory lock on the file LOCK. Returns
 * STATUS_INVALID if another process, or another disk of this process, holds the lock; `err` names the process. */
enum status io_disk_lock(struct disk *disk, struct error *err);
/* Like io_disk_lock, but for reading only: writes nothing, and several readers can hold the lock. */
enum status io_disk_lock_to_read(struct disk *disk, struct error *err);

#endif
