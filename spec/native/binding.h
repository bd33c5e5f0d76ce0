/* Functions that the bindings in this folder share. */
#ifndef KV_SPEC_BINDING_H
#define KV_SPEC_BINDING_H

#include <lauxlib.h>

#include "base/bytes.h"
#include "script/bindings/lua_values.h"

/* Returns the field `name` of the table at `table`. Raises an error unless it is an integer from 1 to `max`. */
uint64_t lua_check_positive_field(lua_State *L, int table, const char *name, lua_Integer max);

#endif
