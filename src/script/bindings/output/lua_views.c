/* kvserver.views: examines views (view.h), and writes them as text, JSON or CSV. The files lua_views_NAME.c add the
 * other functions.
 *
 *   kind(view)                     -> "list" or "record"; nil for other views
 *   keys(record)                   -> the list of its keys, in order
 *   columns(view)                  -> the keys of all records in a list, after its own `columns`. nil unless the view is
 *                                     a list of one or more records
 *   leaves(table, bytes_max)       -> the number of its items. nil if it has a table, a longer string, or `__index`
 *   placeholder(text)              -> a view that is printed as this text, like a function
 *   text(view, thousands, lines)   -> text that is safe on a terminal; the two booleans are those of struct view_style
 *   json(view)                     -> JSON
 *   json_rows(records, columns, separator)   -> the records as JSON objects, with the separator between them
 *   csv_line(list)                 -> the items as cells, with a line end
 *   csv_rows(records, columns)     -> such a line for each record, with only these fields */
#include <lauxlib.h>

#include "script/bindings/bindings.h"
#include "script/bindings/lua_values.h"
#include "script/bindings/output/view.h"
#include "types/csv_cell.h"

static const char *const placeholder_type = "kvserver.placeholder";

/* ---- examining ---- */

static int get_kind(lua_State *L) {
  const enum view_kind kind = view_kind_of(L, 1);
  lua_pushstring(L, kind == VIEW_LEAF ? NULL : kind == VIEW_LIST ? "list" : "record");
  return 1;
}

enum { KEYS = 2, SEEN = 3 }; /* stack indices: the list of keys that is being built, and the same keys as a set */

static bool is_seen(lua_State *L, int key) {
  lua_pushvalue(L, key);
  const bool is_found = lua_rawget(L, SEEN) != LUA_TNIL;
  lua_pop(L, 1);
  return is_found;
}

static void add_key(lua_State *L, int key, int value, void *context) {
  (void)value;
  (void)context;
  lua_pushvalue(L, key);
  lua_rawseti(L, KEYS, (lua_Integer)lua_rawlen(L, KEYS) + 1);
}

static void add_new_key(lua_State *L, int key, int value, void *context) {
  if (is_seen(L, key)) return;
  add_key(L, key, value, context);
  lua_pushvalue(L, key);
  lua_pushboolean(L, true);
  lua_rawset(L, SEEN);
}

static int get_keys(lua_State *L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  lua_settop(L, 1);
  lua_newtable(L);
  view_visit_fields(L, 1, view_push_columns(L, 1), add_key, NULL);
  lua_settop(L, KEYS);
  return 1;
}

static bool has_new_key(lua_State *L, int record) {
  for (lua_pushnil(L); lua_next(L, record) != 0; lua_pop(L, 1)) {
    if (is_seen(L, -2)) continue;
    lua_pop(L, 2);
    return true;
  }
  return false;
}

static int get_columns(lua_State *L) {
  lua_settop(L, 1);
  if (view_kind_of(L, 1) != VIEW_LIST || lua_rawgeti(L, 1, 1) == LUA_TNIL) return 0;
  lua_settop(L, 1);
  lua_newtable(L);
  lua_newtable(L);
  const int own = view_push_columns(L, 1), item = own + 1;
  for (lua_Integer i = 1; lua_istable(L, own) && lua_rawgeti(L, own, i) != LUA_TNIL; i++, lua_pop(L, 1))
    add_new_key(L, item, 0, NULL);
  lua_settop(L, own);
  for (lua_Integer i = 1; lua_rawgeti(L, 1, i) != LUA_TNIL; i++, lua_settop(L, own)) {
    if (view_kind_of(L, item) != VIEW_RECORD) return 0;
    if (has_new_key(L, item)) view_visit_fields(L, item, view_push_columns(L, item), add_new_key, NULL);
  }
  lua_settop(L, KEYS);
  return 1;
}

static bool is_short_leaf(lua_State *L, int index, lua_Unsigned bytes_max) {
  const int type = lua_type(L, index);
  return type == LUA_TSTRING ? lua_rawlen(L, index) <= bytes_max : type != LUA_TTABLE;
}

static int count_leaves(lua_State *L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  const lua_Unsigned bytes_max = lua_check_natural(L, 2);
  if (luaL_getmetafield(L, 1, "__index") != LUA_TNIL) return 0;
  lua_Integer count = 0;
  for (lua_pushnil(L); lua_next(L, 1) != 0; lua_pop(L, 1), count++)
    if (!is_short_leaf(L, -2, bytes_max) || !is_short_leaf(L, -1, bytes_max)) return 0;
  lua_pushinteger(L, count);
  return 1;
}

static int placeholder_text(lua_State *L) {
  luaL_checkudata(L, 1, placeholder_type);
  lua_getiuservalue(L, 1, 1);
  return 1;
}

static int make_placeholder(lua_State *L) {
  luaL_checkstring(L, 1);
  lua_newuserdatauv(L, 0, 1);
  lua_pushvalue(L, 1);
  lua_setiuservalue(L, -2, 1);
  luaL_setmetatable(L, placeholder_type);
  return 1;
}

/* ---- text and JSON ---- */

static int write_text(lua_State *L) {
  const struct view_style style = {.has_thousands = lua_toboolean(L, 2), .keeps_lines = lua_toboolean(L, 3)};
  lua_settop(L, 1);
  struct buffer *out = lua_buffer_push(L);
  view_write_text(L, 1, style, out);
  return view_return_text(L, out);
}

static int write_json(lua_State *L) {
  lua_settop(L, 1);
  struct buffer *out = lua_buffer_push(L);
  view_write_json(L, 1, 0, out);
  return view_return_text(L, out);
}

static int write_json_rows(lua_State *L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  luaL_checktype(L, 2, LUA_TTABLE);
  const struct bytes separator = lua_check_bytes(L, 3);
  struct buffer *out = lua_buffer_push(L);
  for (lua_Integer i = 1; lua_rawgeti(L, 1, i) != LUA_TNIL; i++, lua_pop(L, 1)) {
    if (i > 1) buffer_append_bytes(out, separator);
    view_write_json(L, lua_gettop(L), 2, out);
  }
  return view_return_text(L, out);
}

/* ---- CSV ---- */

/* Pops a view, and appends it as the cell with this position. */
static void write_cell(lua_State *L, lua_Integer position, struct buffer *out, struct buffer *scratch) {
  const int view = lua_gettop(L);
  if (position > 1) buffer_append_byte(out, ',');
  if (lua_type(L, view) == LUA_TSTRING) {
    csv_cell_append(out, lua_check_bytes(L, view), CSV_CELL_TEXT);
  } else if (!view_is_null(L, view)) {
    buffer_clear(scratch);
    view_write_json(L, view, 0, scratch);
    csv_cell_append(out, buffer_view(scratch), CSV_CELL_VALUE);
  }
  lua_pop(L, 1);
}

static int write_csv_line(lua_State *L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  struct buffer *out = lua_buffer_push(L), *scratch = lua_buffer_push(L);
  for (lua_Integer i = 1; lua_rawgeti(L, 1, i) != LUA_TNIL; i++)
    write_cell(L, i, out, scratch);
  buffer_append_byte(out, '\n');
  buffer_deinit(scratch);
  return view_return_text(L, out);
}

static int write_csv_rows(lua_State *L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  luaL_checktype(L, 2, LUA_TTABLE);
  struct buffer *out = lua_buffer_push(L), *scratch = lua_buffer_push(L);
  const int record = lua_gettop(L) + 1;
  for (lua_Integer row = 1; lua_rawgeti(L, 1, row) == LUA_TTABLE; row++, lua_settop(L, record - 1)) {
    for (lua_Integer i = 1; lua_rawgeti(L, 2, i) != LUA_TNIL; i++) {
      lua_rawget(L, record);
      write_cell(L, i, out, scratch);
    }
    buffer_append_byte(out, '\n');
  }
  buffer_deinit(scratch);
  return view_return_text(L, out);
}

int luaopen_kvserver_views(lua_State *L) {
  static const luaL_Reg of_placeholder[] = {{"__tostring", placeholder_text}, {NULL, NULL}};
  static const luaL_Reg functions[] = {{"kind", get_kind},
                                       {"keys", get_keys},
                                       {"columns", get_columns},
                                       {"leaves", count_leaves},
                                       {"placeholder", make_placeholder},
                                       {"text", write_text},
                                       {"json", write_json},
                                       {"json_rows", write_json_rows},
                                       {"csv_line", write_csv_line},
                                       {"csv_rows", write_csv_rows},
                                       {NULL, NULL}};
  lua_register_type(L, placeholder_type, of_placeholder);
  luaL_newlib(L, functions);
  lua_views_add_table(L);
  lua_views_add_lines(L);
  return 1;
}
