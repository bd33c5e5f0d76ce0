/* Copies the history up to a snapshot into a stream of bytes, and back. The log supplies the later changes, so with this
 * copy a restarted node reaches as far back as before. Neither direction needs memory for a second history.
 *
 * The copy has no checksum and names no snapshot; server/history_file.h adds both. No other thread may use the state
 * machine during these calls. */
#ifndef KV_KVSM_HISTORY_COPY_H
#define KV_KVSM_HISTORY_COPY_H

#include "kvsm/kvsm.h"

/* Writes the changes up to `index`, which the state must have applied. Returns the first error of the sink. */
enum status history_copy_write(struct kvsm *sm, uint64_t index, kvsm_sink *sink, void *context);

/* Returns the next 1 to `bytes_max` bytes of a copy, borrowed until the next call. Returns no bytes after an error. */
typedef struct bytes history_source(void *context, size_t bytes_max);
/* Fills the history of a state that was just loaded from the snapshot of the copy. If the copy is larger than the
 * history, its oldest changes are dropped on the way. Returns false, and leaves the history empty, if the copy is
 * incomplete. `version` is that of its file. */
bool history_copy_read(struct kvsm *sm, uint64_t version, history_source *source, void *context);

#endif
