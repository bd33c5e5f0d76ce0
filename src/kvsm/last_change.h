/* Starts the history at the last change of a snapshot. Only the files of kvsm use this header. */
#ifndef KV_KVSM_LAST_CHANGE_H
#define KV_KVSM_LAST_CHANGE_H

#include "kvsm/kvsm_state.h"

void last_change_restart_history(struct kvsm_state *state);

#endif
