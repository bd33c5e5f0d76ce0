/* Checks a snapshot without the memory for its state. The check is a restore (kvsm.h) that forgets each line after it
 * has added the line to the digest. So it accepts exactly the snapshots that a restore accepts, with the same messages.
 *
 * The memory does not depend on the keys and values. The check remembers only what later lines refer to: about 20 bytes
 * for each lease and session, and the last index of each client, of which there are at most DEDUPE_CLIENTS_MAX. */
#ifndef KV_KVSM_KVSM_CHECK_H
#define KV_KVSM_KVSM_CHECK_H

#include "kvsm/kvsm.h"

/* Turns a restore into a check. Of the restored state, only kvsm_stats and kvsm_members may be used. Call this before
 * the first chunk. */
void kvsm_restore_only_check(struct kvsm_restore *restore);

#endif
