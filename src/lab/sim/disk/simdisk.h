/* A disk in memory that behaves as badly as the contract in raft/storage/disk.h allows. Synced data survives a crash.
 * Unsynced data survives only by chance, and its sectors can be torn. Calls can be made to fail, and bits can be
 * flipped. The same seeds and calls always give the same content.
 *
 * Any thread may call the operations of simdisk_base. Call the functions below on one thread, while no operation
 * runs. */
#ifndef KV_SIM_SIMDISK_H
#define KV_SIM_SIMDISK_H

#include "base/bytes.h"
#include "raft/storage/disk.h"

struct simdisk;

enum {
  SIMDISK_TORN_PPM = 125000,         /* recommended value of simdisk_config.torn_ppm */
  SIMDISK_TRACE_BYTES_MAX = 1 << 20, /* maximum size of the trace; later calls are not traced */
};
/* Maximum size of a file. A write beyond it fails with STATUS_DISK_FULL. */
#define SIMDISK_FILE_BYTES_MAX (UINT64_C(1) << 32)
#define SIMDISK_UNLIMITED      UINT64_MAX

struct simdisk_config {
  uint64_t seed;           /* seed for the random effects of failed calls */
  uint64_t capacity_bytes; /* limit for the size of all files together; or SIMDISK_UNLIMITED */
  uint32_t torn_ppm;       /* fraction of the surviving unsynced sectors that are torn; 0: sectors are atomic */
};

/* The operations that can fail. Closing a file never fails. */
enum simdisk_call {
  SIMDISK_OPEN,
  SIMDISK_CREATE, /* open with DISK_CREATE */
  SIMDISK_READ,
  SIMDISK_WRITE,
  SIMDISK_SYNC,
  SIMDISK_SIZE,
  SIMDISK_TRUNCATE,
  SIMDISK_RENAME,
  SIMDISK_REMOVE,
  SIMDISK_MAKE_DIRECTORY,
  SIMDISK_SYNC_DIRECTORY,
  SIMDISK_LIST,
  SIMDISK_FREE_BYTES,
  SIMDISK_CALLS /* the number of operations; as an argument: any operation */
};
const char *simdisk_call_name(enum simdisk_call call); /* "open", "sync_directory", ...; static */

struct simdisk *simdisk_create(const struct simdisk_config *config); /* returns owned */
void simdisk_destroy(struct simdisk *disk);                          /* close all files before this call */
/* Copies all files to a new disk, where they are durable. Returns owned. */
struct simdisk *simdisk_clone(const struct simdisk *disk);
struct disk *simdisk_base(struct simdisk *disk);

/* Simulates a power cut. Files that are open at this time can only be closed; other calls on them return STATUS_CLOSED.
 * A fault set by simdisk_fail stays active. */
void simdisk_crash(struct simdisk *disk, uint64_t seed);

/* ---- faults ---- */

struct simdisk_fault {
  enum simdisk_call call; /* the calls that fail; SIMDISK_CALLS: all */
  uint64_t after;         /* number of such calls that succeed first */
  enum status status;     /* STATUS_IO or STATUS_DISK_FULL */
  bool once;              /* true: only one call fails; false: all later calls fail, too */
};

/* Makes calls fail, and replaces the previous fault. A failed call has these effects:
 * - A write writes a random prefix of its data.
 * - A sync makes random unsynced sectors durable. Later syncs of the file return STATUS_OK, but have no effect until a
 *   crash.
 * - A directory sync makes a random number of the oldest changes durable.
 * - Other calls have no effect. */
void simdisk_fail(struct simdisk *disk, const struct simdisk_fault *fault);
void simdisk_heal(struct simdisk *disk);
bool simdisk_failed(const struct simdisk *disk);
/* Changes the capacity. Overwriting existing bytes needs no capacity, unless the disk copies on write. */
void simdisk_set_capacity(struct simdisk *disk, uint64_t capacity_bytes);
/* Makes the disk copy on write, like ZFS with compression. Zeros then need no space, and all other writes need free
 * space, even over existing bytes. If a write does not fit, either this write fails, or the next sync through the same
 * open file fails and drops the unsynced changes. */
void simdisk_copy_on_write(struct simdisk *disk);

/* Flips a bit of a file. Returns false if there is no such byte. */
bool simdisk_flip(struct simdisk *disk, const char *name, uint64_t offset, uint8_t bit);
/* Truncates the file to `size`, durably. Returns false if the file is shorter. */
bool simdisk_cut(struct simdisk *disk, const char *name, uint64_t size);

/* ---- views ---- */

uint64_t simdisk_calls(const struct simdisk *disk, enum simdisk_call call);
/* Returns the number of changed names and changed files that a crash could undo. */
size_t simdisk_unsynced(const struct simdisk *disk);
uint64_t simdisk_used_bytes(const struct simdisk *disk);
size_t simdisk_memory_bytes(const struct simdisk *disk); /* approximate memory use */
/* Calls `visit` for each file, in no particular order. */
typedef void simdisk_visit(void *context, const char *name, uint64_t bytes);
void simdisk_files(const struct simdisk *disk, simdisk_visit *visit, void *context);
/* Sets *bytes to the size of a file. Returns false if there is no such file. */
bool simdisk_file_bytes(const struct simdisk *disk, const char *name, uint64_t *bytes);

/* Starts a new trace with a line for each call, such as "write wal/spare-1.wal 0 512" or "rename a b: io". */
void simdisk_trace_start(struct simdisk *disk);
struct bytes simdisk_trace(const struct simdisk *disk); /* returns the trace, borrowed until the next call */

#endif
