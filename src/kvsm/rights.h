/* Decides which access tokens may use a lease or a session. The state machine decides this when it applies a command,
 * because keys can be attached while the command is on its way.
 *
 * The OWNER is the token that created the lease or session. Below SHARED_USE_LEVEL, only the owner may use it. From
 * this level on, the keys decide, so a program keeps its locks when it gets a new token:
 *   - A token that may write all keys of a lease or session may use it and end it.
 *   - The owner may always use it. But the owner, too, may end it only if it may write all keys.
 *   - While there are no keys, a token needs the right to write wherever the owner has it. If the owner was removed,
 *     every token that may write is enough. If there is no owner, no token is.
 * Admins may do everything; the number 0 stands for them. The caller must hold the mutex of the state machine. */
#ifndef KV_KVSM_RIGHTS_H
#define KV_KVSM_RIGHTS_H

#include "kvsm/kvsm_state.h"

/* Updates state->tokens_by_number. Call this when state->tokens has changed. */
void rights_index_tokens(struct kvsm_state *state);

bool rights_allow_lease(const struct kvsm_state *state, uint64_t token, uint64_t lease, uint64_t owner,
                        enum kvsm_use use);
bool rights_allow_session(const struct kvsm_state *state, uint64_t token, const struct session *session,
                          enum kvsm_use use);
/* Returns whether a token may write all keys of a lease, at any command level and whoever owns the lease. */
bool rights_write_lease(const struct kvsm_state *state, uint64_t token, uint64_t lease);

#endif
