/* Lets a watcher pass the GAP between its position and the start of the history, if the state proves that the watcher
 * misses nothing there. A gap comes from a snapshot, a full history, or a command that was too large for the history.
 *
 * A change in the gap leaves one of three traces:
 *   - a key whose last write is in the gap,
 *   - a change in the history that has replaced such an entry,
 *   - a range of kvsm/deletions.h with an index in the gap or later.
 * In doubt, the keys count as changed.
 *
 * Many clients resume one index early, at the last change that they know. The traces of this first index are exact,
 * because no earlier change can hide behind them. So its record can be REBUILT: the deleted keys and then the written
 * ones, each in byte order, without previous entries. The exception is a command that has changed a key twice.
 *
 * A check runs in bounded steps, and keeps no view between them. Only the thread that applies commands may use it. */
#ifndef KV_KVSM_GAP_H
#define KV_KVSM_GAP_H

#include "kvsm/catalog.h"
#include "kvsm/overlay.h"

/* The changes that a watcher must not miss. */
struct gap_query {
  struct key_range range;
  bool skips_puts;
  bool takes_rebuilt;  /* it accepts a rebuilt record */
  bool needs_previous; /* but only if this record replaces no entry */
};

enum gap_verdict { GAP_UNDECIDED, GAP_PASSED, GAP_CHANGED };

struct gap;

/* Begins a check for the changes after an index below history_start. Keeps the bounds of the range, `catalog` and
 * `memory`. Returns owned. */
struct gap *gap_create(const struct gap_query *query, uint64_t after, struct catalog *catalog,
                       struct read_memory *memory);
void gap_destroy(struct gap *gap);
/* Continues the check with a view of the current state. Adds its cost, as a number of bytes copied, to *work_bytes. */
enum gap_verdict gap_step(struct gap *gap, const struct kvsm_view *view, size_t *work_bytes);

/* After GAP_PASSED: the new position of the watcher. The history may have left this one behind, too. */
uint64_t gap_end(const struct gap *gap);
/* After GAP_PASSED: a history with only the rebuilt record, borrowed; NULL: the watcher has passed no change. */
const struct history *gap_rebuilt(const struct gap *gap);

#endif
