/* The interface to the disk, for the write-ahead log and the snapshot files. Implementations: real files (io/disk.c),
 * and a simulated disk with crashes, torn sectors and failures (lab/sim/disk/simdisk.c).
 *
 * The functions block. Any thread may call them. Calls for the same file must not overlap, except that `sync` may run
 * during another call. Names are relative to the root directory of the disk, with '/' as the separator.
 *
 * After a power cut, the disk has:
 *   - all bytes that were written before a successful `sync` of their file. Each sector (512 bytes) that was written
 *     later can be old, new, or a mixture (torn).
 *   - all changes to file names that were made before a successful `sync_directory`. Later changes can be lost, from
 *     the newest one backwards.
 *
 * Errors:
 *   - STATUS_NOT_FOUND: the file or directory does not exist.
 *   - STATUS_DISK_FULL: there is no space. This includes EDQUOT and EFBIG. Any call that changes the disk can fail in
 *     this way, even a `sync` or a `write` over existing bytes.
 *   - STATUS_CLOSED: the disk was stopped, or the file was open during a simulated power cut.
 *   - STATUS_IO: any other error.
 * `err` may be NULL. It receives the operation, the file and the error message. After a failed `sync`, the content of
 * the file is unknown: do not use this file any more. */
#ifndef KV_RAFT_STORAGE_DISK_H
#define KV_RAFT_STORAGE_DISK_H

#include "base/bytes.h"
#include "base/status.h"

enum {
  DISK_SECTOR_BYTES = 512,
  DISK_NAME_BYTES_MAX = 255 /* maximum length of a relative name, without NUL */
};

struct disk;
struct disk_file;

enum disk_open {
  DISK_OPEN_READ,  /* opens an existing file for reading only */
  DISK_OPEN_WRITE, /* opens an existing file for reading and writing */
  DISK_CREATE,     /* creates an empty file for reading and writing; the file must not exist yet */
  /* Like DISK_CREATE, for a file that will be overwritten. Turns off copy-on-write for this file, if the disk can. */
  DISK_CREATE_IN_PLACE
};

static inline bool disk_open_creates(enum disk_open how) {
  return how == DISK_CREATE || how == DISK_CREATE_IN_PLACE;
}

typedef void disk_name(void *context, const char *name); /* borrows `name` */

struct disk_ops {
  enum status (*open)(struct disk *disk, const char *name, enum disk_open how, struct disk_file **out,
                      struct error *err);
  void (*close)(struct disk *disk, struct disk_file *file);
  /* Reads bytes of the file. *got is less than `len` only at the end of the file. */
  enum status (*read)(struct disk *disk, struct disk_file *file, uint64_t offset, void *data, size_t len, size_t *got,
                      struct error *err);
  /* Writes all of `data`. After an error, the file can contain any part of it. */
  enum status (*write)(struct disk *disk, struct disk_file *file, uint64_t offset, struct bytes data,
                       struct error *err);
  enum status (*sync)(struct disk *disk, struct disk_file *file, struct error *err); /* fdatasync */
  enum status (*size)(struct disk *disk, struct disk_file *file, uint64_t *out, struct error *err);
  enum status (*truncate)(struct disk *disk, struct disk_file *file, uint64_t size, struct error *err);
  /* Renames a file within its directory. Replaces the file `to` if it exists. */
  enum status (*rename)(struct disk *disk, const char *from, const char *to, struct error *err);
  /* Removes a file. If the file is open, it can still be used. */
  enum status (*remove)(struct disk *disk, const char *name, struct error *err);
  /* Creates a directory, whose parent must exist. Returns STATUS_OK if the directory exists already. */
  enum status (*make_directory)(struct disk *disk, const char *name, struct error *err);
  enum status (*sync_directory)(struct disk *disk, const char *name, struct error *err); /* "." is the root */
  /* Calls `visit` for each name in the directory, in any order. `visit` must not change the directory. */
  enum status (*list)(struct disk *disk, const char *name, disk_name *visit, void *context, struct error *err);
  enum status (*free_bytes)(struct disk *disk, uint64_t *out, struct error *err); /* free space on the disk */
};

struct disk {
  const struct disk_ops *ops;
  bool copies_on_write; /* the disk is known to need free space for overwriting bytes (ballast.h) */
};

#endif
