/* One file of a simulated disk: the content that readers see, the content that is durable, and all changes since the
 * last sync. Pages that contain only zeros use no memory. Files have a reference count. Only one thread may use a
 * file at a time. */
#ifndef KV_SIM_SIMDISK_FILE_H
#define KV_SIM_SIMDISK_FILE_H

#include "base/bytes.h"
#include "base/prng.h"

struct simfile;

struct simfile *simfile_create(bool directory); /* returns one reference */
/* Returns a copy with one reference. All content of the copy is durable. */
struct simfile *simfile_clone(const struct simfile *file);
void simfile_keep(struct simfile *file);
void simfile_drop(struct simfile *file); /* removes a reference; the last one frees the file */

bool simfile_is_directory(const struct simfile *file);
uint64_t simfile_size(const struct simfile *file);
/* Returns the space that the file needs on a disk that stores no pages of zeros. */
uint64_t simfile_stored_bytes(const struct simfile *file);
size_t simfile_memory(const struct simfile *file); /* approximate memory use, in bytes */
bool simfile_unsynced(const struct simfile *file);

/* Reads up to `len` bytes. Returns the number of bytes read, which is smaller at the end of the file. */
size_t simfile_read(const struct simfile *file, uint64_t offset, void *data, size_t len);
void simfile_write(struct simfile *file, uint64_t offset, struct bytes data);
void simfile_truncate(struct simfile *file, uint64_t size); /* truncates or extends the file */
void simfile_sync(struct simfile *file);

/* Simulates a failed sync. A random subset of the unsynced sectors becomes durable; some of these sectors are torn,
 * with probability `torn_ppm`. The durable size becomes any size that the file has had since the last sync. Later
 * syncs of this file have no effect until a crash. Readers still see all changes. */
void simfile_fail_sync(struct simfile *file, struct prng *prng, uint32_t torn_ppm);
/* Simulates a failed sync after which the kernel drops the unsynced changes: readers see only durable content. Later
 * syncs of this file have no effect until a crash. */
void simfile_drop_changes(struct simfile *file);
/* Simulates a power cut. Unsynced changes survive at random. Afterwards, readers see only durable content. */
void simfile_crash(struct simfile *file, struct prng *prng, uint32_t torn_ppm);

bool simfile_flip(struct simfile *file, uint64_t offset, uint8_t bit); /* returns false if the file is too short */
void simfile_cut(struct simfile *file, uint64_t size);                 /* truncates and syncs the file */

#endif
