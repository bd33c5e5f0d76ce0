/* The file HISTORY, in which a clean stop keeps the history up to the newest snapshot (kvsm/history_copy.h).
 *
 * The history follows from the committed log, so the file is only a cache. It is not synced, and no error of it stops a
 * node: the functions only log the outcome. A start removes the file, so it takes no space from a running node. Older
 * versions ignore it. Both functions block, and no other thread may use the state machine meanwhile. */
#ifndef KV_SERVER_HISTORY_FILE_H
#define KV_SERVER_HISTORY_FILE_H

#include "kvsm/kvsm.h"
#include "raft/storage/disk.h"
#include "raft/storage/storage.h"

#define HISTORY_FILE_NAME "HISTORY"

/* `snapshot` is the one that the next start will load. */
void history_file_save(struct disk *disk, struct kvsm *sm, struct snapshot_mark snapshot);
/* Call this when `sm` has just loaded `snapshot`, whose index is 0 if there is none. */
void history_file_load(struct disk *disk, struct kvsm *sm, struct snapshot_mark snapshot);

#endif
