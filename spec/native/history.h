/* The history of a state machine (kvsm/history.h) as a Lua value. */
#ifndef KV_SPEC_HISTORY_H
#define KV_SPEC_HISTORY_H

#include <lua.h>

#include "kvsm/history.h"

/* Pushes the changes after an index: {{index =, {key =, value =, created =}, ...}, ...}. A deletion has only the field
 * `key`, plus `expired` if the key has expired. If some changes after this index are missing, pushes nil and the lowest
 * index after which the history is complete. Returns the number of pushed values. */
int lua_history_push(lua_State *L, const struct history *history, uint64_t after);

#endif
