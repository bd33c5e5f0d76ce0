/* The ballast is a file of random bytes that keeps some space of a copy-on-write disk (btrfs, ZFS) for the node.
 *
 * On other disks, a prepared file owns its space. On a copy-on-write disk, it does not: overwriting needs new space,
 * and compressed zeros need none. If such a disk is full, the node could not even store a vote or count a start. So it
 * shortens the ballast, and uses the freed space. The content of the file has no meaning, and the file can be missing.
 *
 * The functions block. Only one thread at a time may call them for a disk. `segment_bytes` is the usual size of a
 * segment of the log; it determines the size of the ballast. */
#ifndef KV_RAFT_STORAGE_BALLAST_H
#define KV_RAFT_STORAGE_BALLAST_H

#include "raft/storage/disk.h"

/* Brings the ballast to its full size. Subtracts the added bytes from *usable_bytes. STATUS_DISK_FULL: this needs more
 * than *usable_bytes, or more than the disk has. STATUS_TIMEOUT: the ballast is still short, because `clock_us` has
 * advanced by `limit_us`. Without a clock (NULL), there is no limit. */
enum status ballast_fill(struct disk *disk, uint64_t segment_bytes, uint64_t *usable_bytes, uint64_t (*clock_us)(void),
                         uint64_t limit_us, struct error *err);
/* Frees a little more than `bytes`, or the rest of the ballast. STATUS_DISK_FULL: nothing was freed, for example
 * because there is no ballast. Sets `err` only for other errors, so that it keeps the error that caused this call. */
enum status ballast_release(struct disk *disk, uint64_t segment_bytes, uint64_t bytes, struct error *err);

#endif
