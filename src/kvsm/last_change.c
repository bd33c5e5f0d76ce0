#include "kvsm/last_change.h"

#include "kvsm/deletions.h"

void last_change_restart_history(struct kvsm_state *state) {
  history_restart(state->history, kvsm_state_revisions(state).last_change, state->last_applied,
                  deletions_copy(&state->sessions));
}
