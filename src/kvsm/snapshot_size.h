/* An upper bound on the size of the snapshot of a state. The log keeps this much of the disk free. So a bound that is
 * too low lets the disk fill up for good, and one that is too high refuses writes although the disk has space.
 *
 * The bound depends only on the current state, never on earlier snapshots. The state counts the exact size of its
 * strings as they are written, with escapes or as Base64. Each line adds the size of its longest form. */
#ifndef KV_KVSM_SNAPSHOT_SIZE_H
#define KV_KVSM_SNAPSHOT_SIZE_H

#include "kvsm/kvsm_state.h"

/* Returns how many bytes the strings of an entry of `table` take in a snapshot. `stored` is its value in the map. */
uint64_t snapshot_size_of_strings(enum state_table table, struct bytes key, struct bytes stored);
/* Returns the upper bound, in constant time. */
uint64_t snapshot_size_max(const struct kvsm_state *state);
uint64_t snapshot_size_of_clients(const struct kvsm_state *state); /* the part of the bound for the client records */

#endif
