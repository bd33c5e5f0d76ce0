/* Lets the readers of a history share their pass over it. Without this, a thousand watches that resume after a
 * reconnect would each compare all changes with their keys.
 *
 * A reader that meets a long run of other keys sorts the next few thousand changes by key, into a PAGE of the catalog.
 * Later readers cross this page with a binary search, whenever they arrive and whichever keys they want. A page takes
 * 8 bytes per change. Writes, and readers near the end of the history, make no pages.
 *
 * A catalog serves one history. Only the thread that applies commands may use it. */
#ifndef KV_KVSM_CATALOG_H
#define KV_KVSM_CATALOG_H

#include "kvsm/history.h"
#include "types/key_range.h"

struct catalog;

struct catalog *catalog_create(void); /* returns owned */
void catalog_destroy(struct catalog *catalog);

/* Moves a valid cursor over changes outside of `range`. It may stop before the next change in the range, so that a call
 * takes a bounded time. Adds its cost to *work_bytes. */
void catalog_skip(struct catalog *catalog, const struct history *history, struct key_range range,
                  struct history_cursor *cursor, size_t *work_bytes);
/* Counts a reader that could use the catalog. Returns the number of such readers since it last expired. */
uint64_t catalog_count_scan(struct catalog *catalog);
/* Frees the pages when no reader has used them for some seconds. Call this regularly. */
void catalog_expire(struct catalog *catalog, uint64_t now_ms);

#endif
