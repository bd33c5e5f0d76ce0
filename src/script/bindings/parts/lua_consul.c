#include "script/bindings/parts/lua_consul.h"

#include <lauxlib.h>

#include "base/check.h"
#include "script/bindings/lua_values.h"

/* ---- from Lua ---- */

/* Reads an optional string. The table keeps the string alive. */
static struct bytes opt_text(lua_State *L, int table, const char *field) {
  int type = lua_getfield(L, table, field);
  if (type != LUA_TNIL && type != LUA_TSTRING) luaL_error(L, "%s: expected a string", field);
  struct bytes text = type == LUA_TNIL ? bytes_of("") : lua_check_bytes(L, -1);
  lua_pop(L, 1);
  return text;
}

static uint64_t opt_number(lua_State *L, int table, const char *field) {
  if (lua_getfield(L, table, field) != LUA_TNIL && !lua_isinteger(L, -1))
    luaL_error(L, "%s: expected an integer", field);
  uint64_t number = (uint64_t)lua_tointeger(L, -1);
  lua_pop(L, 1);
  return number;
}

static void encode_ops(lua_State *L, int table, struct buffer *out) {
  if (lua_getfield(L, table, "ops") != LUA_TTABLE) luaL_error(L, "ops: expected a table");
  for (lua_Integer at = 1; lua_geti(L, -1, at) != LUA_TNIL; at++) {
    int item = lua_gettop(L);
    if (!lua_istable(L, item)) luaL_error(L, "ops[%I]: expected a table", (LUAI_UACINT)at);
    struct consul_op op = {.verb = consul_verb_parse(opt_text(L, item, "verb")),
                           .flags = opt_number(L, item, "flags"),
                           .index = opt_number(L, item, "index"),
                           .session = opt_text(L, item, "session"),
                           .key = opt_text(L, item, "key"),
                           .value = opt_text(L, item, "value")};
    consul_append_op(out, &op);
    lua_pop(L, 1);
  }
  lua_pop(L, 2);
  if (!consul_ops_decode(buffer_view(out))) luaL_error(L, "ops: expected 1 to 64 operations with known verbs");
}

struct bytes lua_consul_push_operands(lua_State *L, int table, enum op_type op) {
  struct buffer *out = lua_buffer_push(L);
  struct session session = {.created = 0};
  if (op == OP_CONSUL_TXN) {
    encode_ops(L, table, out);
  } else if (!session_id_parse(opt_text(L, table, "session"), &session.id)) {
    luaL_error(L, "session: expected a UUID");
  } else if (op != OP_SESSION_CREATE) {
    buffer_append(out, session.id.bytes, SESSION_ID_BYTES);
  } else {
    session.ttl_ms = opt_number(L, table, "ttl_ms");
    if (session.ttl_ms > UINT32_MAX) luaL_error(L, "ttl_ms: expected less than 2^32");
    session.delay_ms = opt_number(L, table, "delay_ms");
    session.name = opt_text(L, table, "name");
    session.node = opt_text(L, table, "node");
    session.ttl_text = opt_text(L, table, "ttl");
    lua_getfield(L, table, "deletes_keys");
    session.deletes_keys = lua_toboolean(L, -1);
    lua_pop(L, 1);
    session_encode(&session, out);
  }
  return buffer_view(out);
}

/* ---- to Lua ---- */

static void set_bytes(lua_State *L, const char *field, struct bytes value) {
  lua_push_bytes(L, value);
  lua_setfield(L, -2, field);
}

static void set_session_id(lua_State *L, struct session_id id) {
  struct buffer *text = lua_buffer_push(L);
  session_id_write(id, text);
  lua_push_bytes(L, buffer_view(text));
  lua_setfield(L, -3, "session");
  lua_pop(L, 1);
}

static void set_session(lua_State *L, const struct session *session) {
  set_session_id(L, session->id);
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
    set_session(L, &session);
  } else {
    memcpy(session.id.bytes, command->value.data, SESSION_ID_BYTES);
    set_session_id(L, session.id);
  }
}

void lua_consul_set_marks(lua_State *L, struct key_marks marks) {
  lua_set_integer(L, "flags", marks.flags);
  lua_set_integer(L, "lock_index", marks.lock_index);
  if (session_id_is_set(marks.holder)) set_session_id(L, marks.holder);
}

void lua_consul_set_results(lua_State *L, struct bytes results) {
  static const char *const outcomes[] = {[OUTCOME_OK] = "ok",
                                         [OUTCOME_NO_KEY] = "no_key",
                                         [OUTCOME_KEY_EXISTS] = "key_exists",
                                         [OUTCOME_OTHER_INDEX] = "other_index",
                                         [OUTCOME_OTHER_HOLDER] = "other_holder",
                                         [OUTCOME_DELAYED] = "delayed",
                                         [OUTCOME_MISSING_SESSION] = "missing_session",
                                         [OUTCOME_MALFORMED_SESSION] = "malformed_session",
                                         [OUTCOME_NO_SESSION] = "no_session",
                                         [OUTCOME_FOREIGN_SESSION] = "foreign_session",
                                         [OUTCOME_TOO_LARGE] = "too_large"};
  struct consul_result result;
  lua_newtable(L);
  for (lua_Integer at = 1; consul_next_result(&results, &result); at++) {
    lua_createtable(L, 0, 9);
    lua_set_integer(L, "position", result.position);
    lua_set_string(L, "outcome", outcomes[result.outcome]);
    set_bytes(L, "key", result.entry.key);
    set_bytes(L, "value", result.entry.value);
    lua_set_integer(L, "created", result.entry.created);
    lua_set_integer(L, "modified", result.entry.modified);
    lua_consul_set_marks(L, result.entry.marks);
    lua_seti(L, -2, at);
  }
  lua_setfield(L, -2, "results");
}

/* The sessions are copied first, because an error in Lua must not leave the view unreleased. */
void lua_consul_push_sessions(lua_State *L, struct kvsm *sm) {
  struct buffer *copies = lua_buffer_push(L), encoded = {0};
  struct kvsm_view *view = kvsm_view_take(sm);
  uint64_t time_ms = kvsm_view_time_ms(view);
  struct session session = {.created = 0};
  while (session_id_next(&session.id) && kvsm_view_session_from(view, session.id, &session)) {
    buffer_clear(&encoded);
    session_encode(&session, &encoded);
    command_append_item(copies, OP_BATCH_DELETE, buffer_view(&encoded), bytes_make(NULL, 0));
  }
  buffer_deinit(&encoded);
  kvsm_view_release(sm, view);
  struct bytes rest = buffer_view(copies), record, nothing;
  lua_newtable(L);
  for (lua_Integer at = 1; command_next_item(OP_BATCH_DELETE, &rest, &record, &nothing); at++) {
    CHECK(session_decode(record, &session));
    lua_createtable(L, 0, 10);
    set_session(L, &session);
    lua_set_integer(L, "created", session.created);
    lua_set_integer(L, "expires_in_ms", session.deadline_ms > time_ms ? session.deadline_ms - time_ms : 0);
    if (session.owner != 0) lua_set_integer(L, "token", session.owner);
    lua_seti(L, -2, at);
  }
  lua_remove(L, -2);
}
