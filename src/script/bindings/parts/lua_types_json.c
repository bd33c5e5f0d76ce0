/* The encoder of kvserver.types behind kvserver.json, which describes the format. It is written in C because a
 * scenario writes JSON for each request.
 *
 *   json_encode(value, array, arrays)   -> the text. An empty table is written as [] if it has the metatable `array`,
 *                                          or is in the set `arrays`
 *   json_restore_bytes(value)           -> the same value, in which each field NAME_base64 has become NAME */
#include <lauxlib.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/encoding.h"
#include "script/bindings/bindings.h"
#include "script/bindings/lua_values.h"
#include "types/json.h"

enum {
  DEPTH_MAX = 32,
  SPARSE_LENGTH_MAX = 10, /* as in lua-cjson, a longer array must be at least half full */
  NUMBER_CHARS_MAX = 32,
  USUAL_FIELDS = 4,
  FEW_FIELDS = 32,
  KEPT_BYTES = 65536,
  ARRAY_ARG = 2,
  ARRAYS_ARG = 3,
  DELETE = 0x7f
};

/* Like luaL_error, but without a position. */
#define REFUSE(L, ...) (lua_pushfstring(L, __VA_ARGS__), lua_error(L))

/* A float gets 15 digits, or 17 digits if 15 would lose precision. */
void lua_json_write_number(lua_State *L, int index, struct buffer *out) {
  if (lua_isinteger(L, index)) {
    lua_Integer integer = lua_tointeger(L, index);
    if (integer < 0) buffer_append_byte(out, '-');
    buffer_append_u64_decimal(out, integer < 0 ? 0 - (uint64_t)integer : (uint64_t)integer);
    return;
  }
  lua_Number number = lua_tonumber(L, index);
  if (!isfinite(number)) REFUSE(L, "json: expected a finite number, got %f", number);
  char text[NUMBER_CHARS_MAX];
  snprintf(text, sizeof text, "%.15g", number);
  if (strtod(text, NULL) != number) snprintf(text, sizeof text, "%.17g", number);
  lua_append_number_text(out, text);
}

/* Also escapes DEL, so that the text is safe for a terminal. */
void lua_json_write_text(struct bytes text, struct buffer *out) {
  buffer_append_byte(out, '"');
  for (const uint8_t *at; (at = memchr(text.data, DELETE, text.len)) != NULL;) {
    size_t len = (size_t)(at - text.data);
    json_write_text(out, bytes_make(text.data, len));
    buffer_append_text(out, "\\u007f");
    text = bytes_make(at + 1, text.len - len - 1);
  }
  json_write_text(out, text);
  buffer_append_byte(out, '"');
}

static void write_string(lua_State *L, struct bytes text, struct buffer *out) {
  if (!utf8_valid(text)) REFUSE(L, "json: cannot write a string that is not UTF-8");
  lua_json_write_text(text, out);
}

static void write_value(lua_State *L, int index, struct buffer *out, int depth);

/* Returns the length of the array that holds all entries of a table, or -1 if the table needs an object. */
static lua_Integer array_length(lua_State *L, int table) {
  lua_Integer count = 0, length = 0;
  if (luaL_callmeta(L, table, "__pairs")) lua_pop(L, 1); /* a table can add its fields on demand */
  for (lua_pushnil(L); lua_next(L, table) != 0; lua_pop(L, 1), count++) {
    lua_Integer key = lua_isinteger(L, -2) ? lua_tointeger(L, -2) : 0;
    if (key < 1) return -1;
    if (key > length) length = key;
  }
  if (count > 0) return length <= SPARSE_LENGTH_MAX || length <= 2 * count ? length : -1;
  if (lua_getmetatable(L, table) && lua_rawequal(L, -1, ARRAY_ARG)) return 0;
  lua_pushvalue(L, table);
  return lua_rawget(L, ARRAYS_ARG) != LUA_TNIL ? 0 : -1;
}

struct field {
  struct bytes name;
  lua_Integer place; /* of the value in the list of write_object */
};

static int compare_fields(const void *one, const void *other) {
  return bytes_compare(((const struct field *)one)->name, ((const struct field *)other)->name);
}

/* Replaces the key and the value at the top of the stack with the name and the value of their field, and pushes the
 * key. Uses the end of `out` as scratch space. */
static void push_field(lua_State *L, struct buffer *out) {
  int key = lua_gettop(L) - 1, value = key + 1;
  size_t len = out->len;
  lua_pushvalue(L, key);
  if (lua_type(L, key) == LUA_TNUMBER) {
    lua_json_write_number(L, key, out);
    lua_push_bytes(L, bytes_make(out->data + len, out->len - len));
    lua_replace(L, key);
    out->len = len;
  } else if (lua_type(L, key) != LUA_TSTRING) {
    REFUSE(L, "json: expected a string or a number as a key, got a %s", luaL_typename(L, key));
  }
  if (lua_type(L, value) != LUA_TSTRING || utf8_valid(lua_check_bytes(L, value))) return;
  base64_encode(lua_check_bytes(L, value), out);
  lua_push_bytes(L, bytes_make(out->data + len, out->len - len));
  lua_replace(L, value);
  out->len = len;
  lua_pushvalue(L, key);
  lua_pushliteral(L, "_base64");
  lua_concat(L, 2);
  lua_replace(L, key);
}

static void write_object(lua_State *L, int table, struct buffer *out, int depth) {
  lua_createtable(L, USUAL_FIELDS * 2, 0); /* name, value, name, value, ... */
  int list = lua_gettop(L);
  lua_Integer places = 0;
  for (lua_pushnil(L); lua_next(L, table) != 0; places += 2) {
    push_field(L, out);
    lua_insert(L, -3);
    lua_rawseti(L, list, places + 2);
    lua_rawseti(L, list, places + 1);
  }
  size_t count = (size_t)places / 2;
  struct field few[FEW_FIELDS], *fields = count <= FEW_FIELDS ? few : lua_newuserdatauv(L, count * sizeof *fields, 0);
  for (size_t i = 0; i < count; i++) {
    lua_rawgeti(L, list, 2 * (lua_Integer)i + 1);
    fields[i] = (struct field){lua_check_bytes(L, -1), 2 * (lua_Integer)i + 2};
    lua_pop(L, 1);
  }
  qsort(fields, count, sizeof *fields, compare_fields);
  buffer_append_byte(out, '{');
  for (size_t i = 0; i < count; i++) {
    if (i > 0 && bytes_equal(fields[i - 1].name, fields[i].name))
      REFUSE(L, "json: two fields of a table have the name %s", (const char *)fields[i].name.data);
    if (i > 0) buffer_append_byte(out, ',');
    write_string(L, fields[i].name, out);
    buffer_append_byte(out, ':');
    lua_rawgeti(L, list, fields[i].place);
    write_value(L, lua_gettop(L), out, depth + 1);
    lua_pop(L, 1);
  }
  buffer_append_byte(out, '}');
}

static void write_table(lua_State *L, int table, struct buffer *out, int depth) {
  if (depth == DEPTH_MAX)
    REFUSE(L, "json: expected at most %d nested tables; perhaps a table contains itself", DEPTH_MAX);
  luaL_checkstack(L, LUA_MINSTACK, "json: too many nested tables");
  int top = lua_gettop(L);
  lua_Integer length = array_length(L, table);
  if (length < 0) {
    write_object(L, table, out, depth);
  } else {
    buffer_append_byte(out, '[');
    for (lua_Integer i = 1; i <= length; i++) {
      if (i > 1) buffer_append_byte(out, ',');
      lua_geti(L, table, i);
      write_value(L, lua_gettop(L), out, depth + 1);
      lua_pop(L, 1);
    }
    buffer_append_byte(out, ']');
  }
  lua_settop(L, top);
}

static void write_value(lua_State *L, int index, struct buffer *out, int depth) {
  int type = lua_type(L, index);
  if (type == LUA_TTABLE)
    write_table(L, index, out, depth);
  else if (type == LUA_TSTRING)
    write_string(L, lua_check_bytes(L, index), out);
  else if (type == LUA_TNUMBER)
    lua_json_write_number(L, index, out);
  else if (type == LUA_TBOOLEAN)
    buffer_append_text(out, lua_toboolean(L, index) ? "true" : "false");
  else if (type == LUA_TNIL || (type == LUA_TLIGHTUSERDATA && lua_touserdata(L, index) == NULL))
    buffer_append_text(out, "null");
  else
    REFUSE(L, "json: cannot write a %s", luaL_typename(L, index));
}

/* The upvalue is a spare buffer. It is nil while the buffer is in use, because a finalizer can call this function. */
static int encode(lua_State *L) {
  luaL_checktype(L, ARRAYS_ARG, LUA_TTABLE);
  lua_pushvalue(L, lua_upvalueindex(1));
  struct buffer *out = lua_isnil(L, -1) ? lua_buffer_push(L) : lua_touserdata(L, -1);
  lua_pushnil(L);
  lua_replace(L, lua_upvalueindex(1));
  write_value(L, 1, out, 0);
  lua_buffer_push_string(L, out);
  buffer_clear(out);
  buffer_shrink(out, KEPT_BYTES);
  lua_copy(L, -2, lua_upvalueindex(1));
  return 1;
}

static const char base64_suffix[] = "_base64";

/* Returns NAME if the key at `index` is NAME_base64. Otherwise `data` is NULL. */
static struct bytes restored_name(lua_State *L, int index) {
  const struct bytes suffix = bytes_of(base64_suffix);
  if (lua_type(L, index) != LUA_TSTRING) return bytes_make(NULL, 0);
  struct bytes rest = lua_check_bytes(L, index), name;
  if (rest.len < suffix.len || !bytes_take(&rest, rest.len - suffix.len, &name)) return bytes_make(NULL, 0);
  return bytes_equal(rest, suffix) ? name : bytes_make(NULL, 0);
}

/* Restores the table at the top of the stack. A field with invalid base64 is removed. */
static void restore_table(lua_State *L, struct buffer *scratch, int depth) {
  if (depth > DEPTH_MAX) REFUSE(L, "json: expected at most %d nested tables", DEPTH_MAX);
  luaL_checkstack(L, LUA_MINSTACK, "json: too many nested tables");
  const int table = lua_gettop(L);
  for (lua_pushnil(L); lua_next(L, table) != 0;) { /* leaves the encoded names on the stack */
    const bool is_table = lua_istable(L, -1);
    if (is_table) restore_table(L, scratch, depth + 1);
    lua_pop(L, 1);
    if (is_table || restored_name(L, -1).data == NULL) continue;
    luaL_checkstack(L, LUA_MINSTACK, "json: too many fields");
    lua_pushvalue(L, -1);
  }
  while (lua_gettop(L) > table) {
    lua_push_bytes(L, restored_name(L, -1));
    lua_pushvalue(L, -2);
    lua_rawget(L, table);
    buffer_clear(scratch);
    if (base64_decode(lua_check_bytes(L, -1), scratch) == STATUS_OK)
      lua_buffer_push_string(L, scratch);
    else
      lua_pushnil(L);
    lua_replace(L, -2);
    lua_settable(L, table);
    lua_pushnil(L);
    lua_rawset(L, table);
  }
}

/* The upvalue is a buffer. Its content is not needed across a call that can run a finalizer. */
static int restore_bytes(lua_State *L) {
  struct buffer *scratch = lua_touserdata(L, lua_upvalueindex(1));
  lua_settop(L, 1);
  if (lua_istable(L, 1)) restore_table(L, scratch, 0);
  buffer_shrink(scratch, KEPT_BYTES);
  return 1;
}

void lua_types_add_json(lua_State *L) {
  lua_buffer_push(L);
  lua_pushcclosure(L, restore_bytes, 1);
  lua_setfield(L, -2, "json_restore_bytes");
  static const luaL_Reg functions[] = {{"json_encode", encode}, {NULL, NULL}};
  lua_pushnil(L);
  luaL_setfuncs(L, functions, 1);
}
