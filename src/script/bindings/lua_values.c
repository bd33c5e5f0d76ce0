#include "script/bindings/lua_values.h"

#include <inttypes.h>
#include <lauxlib.h>
#include <locale.h>
#include <stdio.h>
#include <string.h>

void lua_set_integer(lua_State *L, const char *field, uint64_t value) {
  lua_pushinteger(L, (lua_Integer)value);
  lua_setfield(L, -2, field);
}

void lua_set_boolean(lua_State *L, const char *field, bool value) {
  lua_pushboolean(L, value);
  lua_setfield(L, -2, field);
}

void lua_set_string(lua_State *L, const char *field, const char *value) {
  lua_pushstring(L, value);
  lua_setfield(L, -2, field);
}

void lua_set_hex(lua_State *L, const char *field, uint64_t number) {
  char hex[17];
  snprintf(hex, sizeof hex, "%016" PRIx64, number);
  lua_set_string(L, field, hex);
}

void lua_register_type(lua_State *L, const char *type, const luaL_Reg *methods) {
  if (luaL_newmetatable(L, type)) {
    luaL_setfuncs(L, methods, 0);
    lua_pushvalue(L, -1);
    lua_setfield(L, -2, "__index");
  }
  lua_pop(L, 1);
}

void lua_check_signature_in(lua_State *L, int arg, const char *module, const char *name) {
  if (lua_isnone(L, arg))
    lua_pushnil(L);
  else
    lua_pushvalue(L, arg);
  if (lua_getfield(L, LUA_REGISTRYINDEX, module) == LUA_TNIL) {
    lua_getglobal(L, "require");
    lua_pushstring(L, module);
    lua_call(L, 1, 1);
    lua_getfield(L, -1, "checkers");
    lua_copy(L, -1, -3);
    lua_setfield(L, LUA_REGISTRYINDEX, module);
    lua_pop(L, 1);
  }
  lua_getfield(L, -1, name);
  lua_pushvalue(L, -3);
  lua_call(L, 1, 0);
  lua_pop(L, 2);
}

void lua_check_signature(lua_State *L, int arg, const char *name) {
  lua_check_signature_in(L, arg, "kvserver.base.bindings", name);
}

uint64_t lua_check_natural(lua_State *L, int arg) {
  lua_Integer number = luaL_checkinteger(L, arg);
  luaL_argcheck(L, number >= 0, arg, "expected 0 or more");
  return (uint64_t)number;
}

struct bytes lua_check_bytes(lua_State *L, int arg) {
  size_t len;
  const char *text = luaL_checklstring(L, arg, &len);
  return bytes_make(text, len);
}

void lua_push_bytes(lua_State *L, struct bytes view) {
  lua_pushlstring(L, (const char *)view.data, view.len);
}

static const char *const buffer_type = "kvserver.buffer";

static int collect(lua_State *L) {
  buffer_deinit(luaL_checkudata(L, 1, buffer_type));
  return 0;
}

void lua_append_number_text(struct buffer *out, const char *text) {
  const char *point = localeconv()->decimal_point, *at = strstr(text, point);
  if (at != NULL) {
    buffer_append(out, text, (size_t)(at - text));
    buffer_append_byte(out, '.');
    text = at + strlen(point);
  }
  buffer_append_text(out, text);
}

struct buffer *lua_buffer_push(lua_State *L) {
  struct buffer *buffer = lua_newuserdatauv(L, sizeof *buffer, 0);
  buffer_init(buffer);
  if (luaL_newmetatable(L, buffer_type)) {
    lua_pushcfunction(L, collect);
    lua_setfield(L, -2, "__gc");
  }
  lua_setmetatable(L, -2);
  return buffer;
}

void lua_buffer_push_string(lua_State *L, const struct buffer *buffer) {
  lua_pushlstring(L, (const char *)buffer->data, buffer->len);
}

void lua_push_members(lua_State *L, const struct members *members) {
  lua_createtable(L, 0, 2);
  lua_set_hex(L, "cluster", members->cluster);
  lua_createtable(L, members->count, 0);
  for (uint8_t i = 0; i < members->count; i++) {
    const struct member *member = &members->list[i];
    char address[ADDRESS_CHARS_MAX];
    node_address_format(&member->at, address);
    lua_createtable(L, 0, 4);
    lua_set_string(L, "id", member->at.id);
    lua_set_string(L, "address", address);
    lua_set_string(L, "role", member_role_name(member->role));
    lua_set_hex(L, "number", member->number);
    lua_rawseti(L, -2, i + 1);
  }
  lua_setfield(L, -2, "members");
}

void lua_set_raft_status(lua_State *L, const struct raft_status *status) {
  lua_set_string(L, "role", status->role);
  lua_set_integer(L, "term", status->term);
  lua_set_string(L, "voted_for", status->voted_for);
  lua_set_integer(L, "commit_index", status->commit_index);
  lua_set_integer(L, "last_applied", status->last_applied);
  lua_set_integer(L, "first_index", status->first_index);
  lua_set_integer(L, "last_index", status->last_index);
  lua_set_integer(L, "last_term", status->last_term);
  lua_set_integer(L, "snapshot_index", status->snapshot_index);
  lua_set_integer(L, "snapshot_term", status->snapshot_term);
  lua_set_integer(L, "kept_index", status->kept_index);
  lua_set_integer(L, "first_leader_commit", status->first_leader_commit);
  lua_set_string(L, "not_ready", status->unready != NULL ? status->unready->text : NULL);
}

void lua_set_raft_peers(lua_State *L, const struct raft_status *status) {
  lua_createtable(L, 0, (int)status->peers_count);
  for (uint32_t i = 0; i < status->peers_count; i++) {
    const struct raft_peer_status *peer = &status->peers[i];
    lua_createtable(L, 0, 4);
    lua_set_integer(L, "match_index", peer->match_index);
    lua_set_integer(L, "next_index", peer->next_index);
    lua_set_integer(L, "inflight", peer->inflight);
    lua_set_integer(L, "last_contact_ms", peer->last_contact_ms);
    lua_setfield(L, -2, peer->id);
  }
  lua_setfield(L, -2, "peers");
}

int lua_push_failure(lua_State *L, enum status status, const struct error *err) {
  luaL_pushfail(L);
  lua_pushstring(L, status_name(status));
  lua_pushstring(L, err->text);
  return 3;
}

int lua_push_result(lua_State *L, enum status status, const struct error *err) {
  if (status != STATUS_OK) return lua_push_failure(L, status, err);
  lua_pushboolean(L, true);
  return 1;
}
