#include "script/bindings/parts/lua_consul.h"

#include <lauxlib.h>

#include "base/check.h"
#include "script/bindings/lua_values.h"

static void set_bytes(lua_State *L, const char *field, struct bytes value) {
  lua_push_bytes(L, value);
  lua_setfield(L, -2, field);
}

void lua_consul_set_session_id(lua_State *L, struct session_id id) {
  struct buffer *text = lua_buffer_push(L);
  session_id_write(id, text);
  lua_push_bytes(L, buffer_view(text));
  lua_setfield(L, -3, "session");
  lua_pop(L, 1);
}

void lua_consul_set_session(lua_State *L, const struct session *session) {
  lua_consul_set_session_id(L, session->id);
  lua_set_integer(L, "ttl_ms", session->ttl_ms);
  lua_set_integer(L, "delay_ms", session->delay_ms);
  lua_set_boolean(L, "deletes_keys", session->deletes_keys);
  set_bytes(L, "name", session->name);
  set_bytes(L, "node", session->node);
  set_bytes(L, "ttl", session->ttl_text);
}

static void set_ops(lua_State *L, struct bytes ops) {
  struct consul_op op;
  lua_newtable(L);
  for (lua_Integer at = 1; consul_next_op(&ops, &op); at++) {
    lua_createtable(L, 0, 4);
    lua_set_string(L, "verb", consul_verb_name(op.verb));
    set_bytes(L, "key", op.key);
    if (op.value.len > 0) set_bytes(L, "value", op.value);
    if (op.session.len > 0) set_bytes(L, "session", op.session);
    if (op.flags != 0) lua_set_integer(L, "flags", op.flags);
    if (op.index != 0) lua_set_integer(L, "index", op.index);
    lua_seti(L, -2, at);
  }
  lua_setfield(L, -2, "ops");
}

void lua_consul_set_operands(lua_State *L, const struct command *command) {
  struct session session;
  if (command->op == OP_CONSUL_TXN) {
    set_ops(L, command->value);
  } else if (command->op == OP_SESSION_CREATE) {
    CHECK(session_decode(command->value, &session));
    lua_consul_set_session(L, &session);
  } else {
    memcpy(session.id.bytes, command->value.data, SESSION_ID_BYTES);
    lua_consul_set_session_id(L, session.id);
  }
}
