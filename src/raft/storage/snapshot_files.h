/* Stores snapshots in files: the SnapshotStore of storage.h that survives a power cut.
 *
 * Files in the directory snap/:
 *   INDEX-TERM.snap  a complete, durable snapshot of all entries up to INDEX. Both numbers have 16 lower-case hex
 *                    digits. The content is exactly what was written (for a node: the lines of
 *                    kvsm/snapshot/kvsm_snapshot.c).
 *   writing-N.tmp    a snapshot that is being written; the next start removes it
 *   Any other file is an error.
 *
 * The snapshot with the highest INDEX is the current one. Two snapshots with the same INDEX and different terms mean
 * that the directory is damaged.
 *
 * A snapshot is written to writing-N.tmp. To publish it, the store calls fdatasync, renames the file to
 * INDEX-TERM.snap, and calls fsync for the directory. Only then may the log depend on the snapshot. A crash before
 * the rename leaves a writing-N.tmp. A crash between the rename and the fsync leaves one of the two names, and in
 * both cases the state is valid.
 *
 * While a snapshot is written, fdatasync is called after every SNAPSHOT_SYNC_BYTES, or less often on a slow disk
 * (base/pace.h). Without this, an fdatasync of the log on the same disk could have to wait for the whole snapshot.
 *
 * An error or a full disk only affects the snapshot that is being written. If the fsync of the directory fails, the
 * new file is removed, unless it has replaced a file with the same name.
 *
 * At startup, the store reads only the file names. Damage to the content is found when a node loads the snapshot. The
 * node does not fall back to an older snapshot, because the log entries between the two snapshots can be missing. */
#ifndef KV_RAFT_STORAGE_SNAPSHOT_FILES_H
#define KV_RAFT_STORAGE_SNAPSHOT_FILES_H

#include "raft/storage/disk.h"
#include "raft/storage/storage.h"

#define SNAPSHOT_DIRECTORY "snap"

enum { SNAPSHOT_SYNC_BYTES = 1 << 18 };

struct snapshot_files;

/* Creates the directory if necessary, and removes unfinished snapshots. Keeps `disk`. Returns owned in *out.
 * STATUS_CORRUPT: there is an unknown file, or one index has two snapshots. */
enum status snapshot_files_open(struct disk *disk, struct snapshot_files **out, struct error *err);
/* Makes the store time its syncs with a monotonic clock, and sync less often if they are slow. */
void snapshot_files_time_syncs(struct snapshot_files *files, uint64_t (*clock_us)(void));
/* Makes another thread call fdatasync repeatedly while a snapshot is written, so that the snapshot is complete
 * sooner. Call this only if no log is on the same disk. */
void snapshot_files_sync_behind(struct snapshot_files *files);
/* Frees the store. Close all readers and writers first. */
void snapshot_files_close(struct snapshot_files *files);
struct snapshot_store *snapshot_files_base(struct snapshot_files *files);

enum snapshot_file_kind { SNAPSHOT_FILE_WHOLE, SNAPSHOT_FILE_WRITING, SNAPSHOT_FILE_FOREIGN };

/* Parses the name of a file in snap/, without the directory. Sets *mark if the file is a complete snapshot. */
enum snapshot_file_kind snapshot_name_parse(const char *name, struct snapshot_mark *mark);
/* Sets *out to the size of the removed snapshots that readers keep on the disk. Returns false while a file is being
 * freed, because the size of its rest is unknown. */
bool snapshot_files_removed_bytes(struct snapshot_files *files, uint64_t *out);

#endif
