/* A copy of what a power cut would leave of a folder.
 *
 * The model of the disk:
 *   - A file has the content of its last sync, and is empty without one.
 *   - The names are those of the last sync of any file or folder, as with the journal of ext4.
 *   - What is in doubt counts as durable, because a missed bug is better than an invented one.
 *
 * An image knows a file by its inode, and keeps it open, so that no other file gets this number. If anything fails, the
 * image has lost track: it frees its copies, and changes nothing any more. It never follows a symbolic link or enters a
 * mount point, and never writes to a file that also has a name outside the folder. One thread at a time may use it. */
#ifndef KV_PROCESS_POWER_IMAGE_H
#define KV_PROCESS_POWER_IMAGE_H

#include "base/status.h"

#include <stdbool.h>
#include <stdint.h>

enum { IMAGE_MIB_MAX = 512, IMAGE_FILES_MAX = 10000 };

struct image;

struct image_state {
  bool has_synced_inside, has_synced_outside; /* a file of the folder, or another file */
  bool has_files;                             /* the folder had a regular file when image_restore began */
  struct error problem;                       /* why the image has lost track; empty if it has not */
};

enum image_change {
  IMAGE_CONTENT, /* the file has lost writes */
  IMAGE_REMOVED, /* the name was not durable */
  IMAGE_RETURNED /* an earlier name or an earlier file of this name is back */
};

/* `path` begins with the name of the folder. For IMAGE_CONTENT, the sizes are those before and after the power cut. */
typedef void image_report(void *context, enum image_change change, const char *path, int64_t before, int64_t after);

/* Returns an owned image in which the present content of the folder is durable. Borrows `folder`. */
struct image *image_open(const char *folder);
void image_close(struct image *image); /* takes */

/* Follows the sync of a file or a folder, wherever it is. With `is_lasting`, each later write to the file is durable,
 * too. Borrows `handle`, which may have O_PATH. Returns whether it is a regular file of the image's folder. */
bool image_sync(struct image *image, int handle, bool is_lasting);
/* Makes the names and the files of the folder durable. */
void image_write_back(struct image *image);
/* The same for the files outside, too. Their times are coarse, so this can include the writes of the next moment. */
void image_sync_all(struct image *image);
/* Gives up, because `what` has failed with the errno `code`; 0 if `what` is the whole reason. */
void image_lose_track(struct image *image, const char *what, int code);
const struct image_state *image_state(const struct image *image);

/* Gives the folder its durable content, and reports each change. Call it once, when no process uses the folder. */
void image_restore(struct image *image, image_report *report, void *context);

/* Calls openat2 with the given RESOLVE_ flags, and with O_CLOEXEC. Retries EAGAIN a bounded number of times. */
int image_open_at(int folder, const char *path, int flags, unsigned mode, uint64_t resolve);

#endif
