/* Reads a command from a Lua table of the form that script/bindings/parts/lua_command.h describes. A table can also
 * have the fields `fingerprint` and `is_idempotency_key`. Without client_id and seq, retries are not detected.
 *
 * A missing field or a wrong type raises an error that names the field ("entries[2].key: expected a string, got nil").
 * Most of the content is not checked: see command_validate. */
#ifndef KV_SPEC_COMMAND_H
#define KV_SPEC_COMMAND_H

#include <lua.h>

#include "types/command.h"

/* Encodes the command in the table at `index`. Pushes one value, which owns the encoding. The result and `out` point
 * into the encoding, and are valid while the pushed value is on the stack. */
struct bytes lua_command_push(lua_State *L, int index, struct command *out);

#endif
