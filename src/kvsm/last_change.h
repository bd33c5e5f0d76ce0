/* Rebuilds the record of the last change from a state that was loaded from a snapshot.
 *
 * Clients of etcd read the keys, and then watch from the revision of this read, inclusive. Without the record, they
 * could not watch a restarted node until somebody writes. The record has the deleted keys and then the written ones,
 * each in byte order, and no previous entries. Only the files of kvsm use this header. */
#ifndef KV_KVSM_LAST_CHANGE_H
#define KV_KVSM_LAST_CHANGE_H

#include "kvsm/kvsm_state.h"

/* Call this for each key of the snapshot that the last change has written. */
void last_change_note(struct kvsm_state *state, struct bytes key, struct bytes value);
/* Starts the history of the state anew. It gets the record unless the change was large, or kvsm/deletions.h does not know
 * its keys exactly. */
void last_change_restart_history(struct kvsm_state *state);

#endif
