/* kvserver.etcdwire: converts etcd's messages between protobuf and tables. A table has the field names of etcd's .proto
 * files, raw bytes, integers, and enums by name. A field that is not in the message is nil.
 *
 * A message is named by the gRPC path of its call, and by "request" or "response". The table `paths` maps each gRPC
 * path to the path in the JSON gateway, if there is one. */
#include "httpapi/etcd/etcd.h"
#include "httpapi/etcd/wire/protobuf.h"
#include "lab/bindings/bindings.h"
#include "script/bindings/lua_values.h"

enum { STACK_SLOTS = 4 * PB_DEPTH_MAX + LUA_MINSTACK };

static const struct etcd_call *call_of(const struct route *row) {
  return row->has_parameter ? NULL : row->details;
}

/* Reads the first two arguments. Returns MESSAGE_TYPES for an unknown call. */
static enum message_type check_type(lua_State *L) {
  struct bytes path = lua_check_bytes(L, 1);
  bool is_request = luaL_checkoption(L, 2, NULL, (const char *const[]){"request", "response", NULL}) == 0;
  for (size_t i = 0; i < etcd_routes.count; i++) {
    const struct etcd_call *call = call_of(&etcd_routes.rows[i]);
    if (call != NULL && bytes_equal(path, call->grpc_path)) return is_request ? call->request : call->response;
  }
  return MESSAGE_TYPES;
}

static void push_number(lua_State *L, const struct field_row *row, uint64_t number) {
  uint64_t names = 0;
  while (row->type == TYPE_ENUM && row->names[names] != NULL)
    names++;
  if (number < names)
    lua_pushstring(L, row->names[number]);
  else if (row->type == TYPE_BOOL)
    lua_pushboolean(L, number != 0);
  else
    lua_pushinteger(L, (lua_Integer)number);
}

/* Pops a value into the message below it. */
static void store(lua_State *L, const struct field_row *row) {
  if (!row->is_repeated) {
    lua_setfield(L, -2, row->name);
    return;
  }
  luaL_getsubtable(L, -2, row->name);
  lua_insert(L, -2);
  lua_rawseti(L, -2, (lua_Integer)lua_rawlen(L, -2) + 1);
  lua_pop(L, 1);
}

/* NOLINTNEXTLINE(misc-no-recursion): at most PB_DEPTH_MAX levels */
static bool push_message(lua_State *L, enum message_type type, struct bytes rest, int depth) {
  if (depth == PB_DEPTH_MAX) return false;
  lua_createtable(L, 0, 4);
  for (struct pb_field field; rest.len > 0;) {
    if (!pb_next(&rest, &field) || field.number == 0) return false;
    const struct field_row *row = field_by_number(type, field.number);
    if (row == NULL) continue;
    if (row->is_repeated && row->type < TYPE_BYTES && field.form == PB_SIZED) { /* packed */
      while (field.bytes.len > 0) {
        if (!bytes_take_varint(&field.bytes, &field.value)) return false;
        push_number(L, row, field.value);
        store(L, row);
      }
      continue;
    }
    if (field.form != (row->type >= TYPE_BYTES ? PB_SIZED : PB_VARINT)) return false;
    if (row->type < TYPE_BYTES)
      push_number(L, row, field.value);
    else if (row->type != TYPE_MESSAGE)
      lua_push_bytes(L, field.bytes);
    else if (!push_message(L, row->inside, field.bytes, depth + 1))
      return false;
    store(L, row);
  }
  return true;
}

/* decode(path, direction, bytes) -> a table; or nil and a message. Skips unknown fields. */
static int decode(lua_State *L) {
  enum message_type type = check_type(L);
  luaL_checkstack(L, STACK_SLOTS, NULL);
  if (type != MESSAGE_TYPES && push_message(L, type, lua_check_bytes(L, 3), 0)) return 1;
  luaL_pushfail(L);
  lua_pushstring(L, type == MESSAGE_TYPES ? "unknown call" : "the message is not valid protobuf");
  return 2;
}

/* Appends the value at the top of the stack. Returns false if it does not fit the field. */
static bool append_scalar(lua_State *L, const struct field_row *row, struct buffer *out) {
  int is_valid = 0;
  uint64_t number = 0;
  if (row->type >= TYPE_BYTES) {
    if (row->type == TYPE_MESSAGE || lua_type(L, -1) != LUA_TSTRING) return false;
    pb_append_head(out, row->number, PB_SIZED, lua_rawlen(L, -1));
    buffer_append_bytes(out, lua_check_bytes(L, -1));
    return true;
  }
  if (row->type == TYPE_BOOL) {
    number = (uint64_t)lua_toboolean(L, -1);
    is_valid = lua_isboolean(L, -1);
  } else if (row->type == TYPE_ENUM && lua_type(L, -1) == LUA_TSTRING) {
    while (row->names[number] != NULL && strcmp(row->names[number], lua_tostring(L, -1)) != 0)
      number++;
    is_valid = row->names[number] != NULL;
  } else {
    number = (uint64_t)lua_tointegerx(L, -1, &is_valid);
  }
  pb_append_head(out, row->number, PB_VARINT, number);
  return is_valid;
}

/* NOLINTNEXTLINE(misc-no-recursion): at most PB_DEPTH_MAX levels */
static void append_message(lua_State *L, enum message_type type, struct buffer *out, int depth) {
  if (depth == PB_DEPTH_MAX) luaL_error(L, "the messages are nested too deeply");
  int message = lua_gettop(L);
  for (lua_pushnil(L); lua_next(L, message); lua_pop(L, 1)) {
    const struct field_row *row = lua_type(L, -2) == LUA_TSTRING ? field_by_name(type, lua_check_bytes(L, -2)) : NULL;
    if (row == NULL || strcmp(row->name, lua_tostring(L, -2)) != 0)
      luaL_error(L, "%s: unknown field", luaL_tolstring(L, -2, NULL));
  }
  for (const struct field_row *row = field_rows[type]; row < field_rows[type] + FIELD_SLOTS; row++) {
    lua_settop(L, message);
    if (row->name == NULL || lua_getfield(L, message, row->name) == LUA_TNIL) continue;
    if (row->is_repeated && !lua_istable(L, -1)) luaL_error(L, "%s: expected a list", row->name);
    lua_Integer count = row->is_repeated ? luaL_len(L, -1) : 1;
    for (lua_Integer i = 1; i <= count; i++) {
      if (row->is_repeated) lua_geti(L, message + 1, i);
      if (row->type == TYPE_MESSAGE && lua_istable(L, -1)) {
        size_t begun = pb_begin(out, row->number);
        append_message(L, row->inside, out, depth + 1);
        pb_end(out, begun);
      } else if (!append_scalar(L, row, out)) {
        luaL_error(L, "%s: cannot have the value %s", row->name, luaL_tolstring(L, -1, NULL));
      }
      lua_settop(L, message + 1);
    }
  }
}

/* encode(path, direction, table) -> bytes. Raises an error if the table does not fit the message. */
static int encode(lua_State *L) {
  enum message_type type = check_type(L);
  if (type == MESSAGE_TYPES) return luaL_argerror(L, 1, "unknown call");
  luaL_checktype(L, 3, LUA_TTABLE);
  luaL_checkstack(L, STACK_SLOTS, NULL);
  struct buffer *out = lua_buffer_push(L);
  lua_pushvalue(L, 3);
  append_message(L, type, out, 0);
  lua_buffer_push_string(L, out);
  buffer_deinit(out);
  return 1;
}

int luaopen_kvserver_etcdwire(lua_State *L) {
  static const luaL_Reg functions[] = {{"encode", encode}, {"decode", decode}, {NULL, NULL}};
  luaL_newlib(L, functions);
  lua_newtable(L);
  for (const struct route *row = etcd_routes.rows; row < etcd_routes.rows + etcd_routes.count; row++) {
    if (call_of(row) == NULL || bytes_equal(call_of(row)->grpc_path, bytes_of(row->path))) continue;
    lua_push_bytes(L, call_of(row)->grpc_path);
    lua_push_bytes(L, bytes_make(row->path, row->path_bytes));
    lua_rawset(L, -3);
  }
  lua_setfield(L, -2, "paths");
  return 1;
}
