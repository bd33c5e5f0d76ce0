/* native.operations: the table of operations (types/operations.h), and the table of stored replies (kvsm/replies.h).
 *
 *   local operations = require "native.operations"
 *   operations.rows -> {{name = "put", level = 1, rights = "write", has_key = true, needs_outcome = false, ...}, ...}
 *   operations.replies -> {"ok", "deleted", ...}
 *   operations.level(encoded)     operations.leases_max(encoded)     operations.fingerprint(encoded) */
#include "binding.h"
#include "kvsm/replies.h"
#include "types/command.h"

int luaopen_native_operations(lua_State *L);

static int level(lua_State *L) {
  lua_pushinteger(L, (lua_Integer)command_level(lua_check_bytes(L, 1)));
  return 1;
}

static int leases_max(lua_State *L) {
  lua_pushinteger(L, (lua_Integer)command_leases_max(lua_check_bytes(L, 1)));
  return 1;
}

static int fingerprint(lua_State *L) {
  struct command command;
  luaL_argcheck(L, command_decode(lua_check_bytes(L, 1), &command) == STATUS_OK, 1, "expected an encoded command");
  lua_pushinteger(L, (lua_Integer)command_hash(&command));
  return 1;
}

static const char *rights_name(enum op_rights rights) {
  switch (rights) {
  case RIGHTS_ADMIN:
    break;
  case RIGHTS_WRITE:
    return "write";
  case RIGHTS_READ_WRITE:
    return "read_write";
  case RIGHTS_OF_ITEMS:
  case RIGHTS_WRITE_ALL:
    return "items";
  case RIGHTS_USE_LEASE:
  case RIGHTS_END_LEASE:
    return "lease";
  }
  return "admin";
}

static void set_rows(lua_State *L) {
  lua_newtable(L);
  for (enum op_type op = OP_PUT; op < OP_TYPES; op++) {
    if (!op_is_known(op)) continue;
    lua_newtable(L);
    lua_set_string(L, "name", op_rows[op].name);
    lua_set_integer(L, "level", op_rows[op].level);
    lua_set_string(L, "rights", rights_name(op_rows[op].rights));
    lua_set_boolean(L, "has_key", op_has_operand(op, OPERAND_KEY));
    lua_set_boolean(L, "has_no_client", op_has_flag(op, OP_HAS_NO_CLIENT));
    lua_set_boolean(L, "needs_outcome", op_has_flag(op, OP_NEEDS_OUTCOME));
    lua_rawseti(L, -2, (lua_Integer)lua_rawlen(L, -2) + 1);
  }
  lua_setfield(L, -2, "rows");
}

static void set_replies(lua_State *L) {
  lua_newtable(L);
  for (enum client_reply reply = CLIENT_REPLY_OK; reply < CLIENT_REPLIES; reply++) {
    lua_pushstring(L, reply_rows[reply].name);
    lua_rawseti(L, -2, (lua_Integer)reply + 1);
  }
  lua_setfield(L, -2, "replies");
}

int luaopen_native_operations(lua_State *L) {
  static const luaL_Reg functions[] = {
      {"level", level}, {"leases_max", leases_max}, {"fingerprint", fingerprint}, {NULL, NULL}};
  luaL_newlib(L, functions);
  set_rows(L);
  set_replies(L);
  return 1;
}
