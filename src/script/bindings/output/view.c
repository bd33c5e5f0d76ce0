#include "script/bindings/output/view.h"

#include <lauxlib.h>
#include <limits.h>
#include <math.h>
#include <stdlib.h>

#include "base/encoding.h"
#include "base/printable.h"
#include "script/bindings/bindings.h"
#include "script/bindings/lua_values.h"
#include "types/json.h"

enum {
  DEPTH_MAX = 2000, /* protects the C stack */
  UNGROUPED_DIGITS_MAX = 4,
  GROUP_DIGITS = 3
};

/* ---- lists and records ---- */

static void push_from_metatable(lua_State *L, int table, const char *name) {
  if (!lua_getmetatable(L, table)) {
    lua_pushnil(L);
    return;
  }
  lua_getfield(L, -1, name);
  lua_replace(L, -2);
}

enum view_kind view_kind_of(lua_State *L, int view) {
  if (!lua_istable(L, view)) return VIEW_LEAF;
  lua_Integer count = 0, last = 0; /* the length of a table with gaps is any of its borders, so it proves nothing */
  for (lua_pushnil(L); lua_next(L, view) != 0; lua_pop(L, 1), count++) {
    const lua_Integer key = lua_isinteger(L, -2) ? lua_tointeger(L, -2) : 0;
    if (key < 1) {
      lua_pop(L, 2);
      return VIEW_RECORD;
    }
    if (key > last) last = key;
  }
  push_from_metatable(L, view, "is_record");
  const bool is_record = lua_toboolean(L, -1) || count != last;
  lua_pop(L, 1);
  return is_record ? VIEW_RECORD : VIEW_LIST;
}

bool view_is_null(lua_State *L, int view) {
  const int type = lua_type(L, view);
  return type == LUA_TNIL || (type == LUA_TLIGHTUSERDATA && lua_touserdata(L, view) == NULL);
}

int view_push_columns(lua_State *L, int table) {
  push_from_metatable(L, table, "columns");
  return lua_gettop(L);
}

struct sorted_key {
  const char *type;
  struct bytes text;
  long double number; /* holds each integer and each float exactly */
  lua_Integer place;  /* in the list of keys */
};

static int compare_keys(const void *one, const void *other) {
  const struct sorted_key *a = one, *b = other;
  if (a->type != b->type) return strcmp(a->type, b->type); /* "number" < "string" */
  if (a->number != b->number) return a->number < b->number ? -1 : 1;
  return bytes_compare(a->text, b->text);
}

/* Visits the fields whose keys are in the list at the top of the stack. */
static void visit_sorted(lua_State *L, int record, view_visitor *visit, void *context) {
  const int list = lua_gettop(L);
  const size_t count = lua_rawlen(L, list);
  struct buffer *memory = lua_buffer_push(L);
  struct sorted_key *keys = (void *)buffer_reserve(memory, count * sizeof *keys);
  for (size_t i = 0; i < count; i++) {
    const int type = lua_rawgeti(L, list, (lua_Integer)i + 1);
    keys[i] = (struct sorted_key){.type = lua_typename(L, type), .place = (lua_Integer)i + 1};
    if (type == LUA_TSTRING) keys[i].text = lua_check_bytes(L, -1);
    if (type == LUA_TNUMBER)
      keys[i].number = lua_isinteger(L, -1) ? (long double)lua_tointeger(L, -1) : (long double)lua_tonumber(L, -1);
    lua_pop(L, 1);
  }
  qsort(keys, count, sizeof *keys, compare_keys);
  for (size_t i = 0; i < count; i++) {
    lua_rawgeti(L, list, keys[i].place);
    lua_pushvalue(L, -1);
    lua_rawget(L, record);
    visit(L, list + 2, list + 3, context);
    lua_pop(L, 2);
  }
  buffer_deinit(memory);
}

void view_visit_fields(lua_State *L, int record, int columns, view_visitor *visit, void *context) {
  const int top = lua_gettop(L);
  const size_t columns_count = lua_istable(L, columns) ? lua_rawlen(L, columns) : 0;
  luaL_checkstack(L, columns_count < INT_MAX / 4 ? 2 * (int)columns_count + LUA_MINSTACK : INT_MAX / 2, "columns");

  /* The stack gets the names of the columns, a slot for the value of each, and the list of the other keys. */
  const int count = (int)columns_count, names = top + 1, values = names + count, others = values + count;
  for (int i = 0; i < count; i++)
    lua_rawgeti(L, columns, i + 1);
  lua_settop(L, others);
  lua_Integer others_count = 0;
  for (lua_pushnil(L); lua_next(L, record) != 0; lua_pop(L, 1)) {
    int i = 0;
    while (i < count && !lua_rawequal(L, names + i, -2))
      i++;
    if (i < count) {
      lua_copy(L, -1, values + i);
      continue;
    }
    if (others_count == 0) {
      lua_createtable(L, 4, 0);
      lua_replace(L, others);
    }
    lua_pushvalue(L, -2);
    lua_rawseti(L, others, ++others_count);
  }
  for (int i = 0; i < count; i++)
    if (!lua_isnil(L, values + i)) visit(L, names + i, values + i, context);
  if (others_count > 0) visit_sorted(L, record, visit, context);
  lua_settop(L, top);
}

/* ---- what text and JSON share ---- */

struct writer {
  struct buffer *out;
  int depth;
  bool has_items; /* the current table already has an item in `out` */
};

static struct writer enter_table(lua_State *L, const struct writer *outer) {
  if (outer->depth == DEPTH_MAX) luaL_error(L, "cannot print more than %d nested tables", DEPTH_MAX);
  luaL_checkstack(L, LUA_MINSTACK, "too many nested tables");
  return (struct writer){.out = outer->out, .depth = outer->depth + 1};
}

static void begin_item(struct writer *writer, const char *separator) {
  if (writer->has_items) buffer_append_text(writer->out, separator);
  writer->has_items = true;
}

/* Pushes the result of Lua's tostring, and returns its bytes. */
static struct bytes push_tostring(lua_State *L, int view) {
  size_t len;
  const char *text = luaL_tolstring(L, view, &len);
  return bytes_make(text, len);
}

int view_return_text(lua_State *L, struct buffer *out) {
  lua_buffer_push_string(L, out);
  buffer_deinit(out);
  return 1;
}

/* ---- text ---- */

static void write_integer(lua_Integer number, bool has_thousands, struct buffer *out) {
  char chars[JSON_I64_CHARS_MAX];
  struct bytes digits = json_format_i64(number, chars), part;
  if (number < 0 && bytes_take(&digits, 1, &part)) buffer_append_bytes(out, part);
  if (has_thousands && digits.len > UNGROUPED_DIGITS_MAX) {
    while (digits.len > GROUP_DIGITS && bytes_take(&digits, (digits.len - 1) % GROUP_DIGITS + 1, &part)) {
      buffer_append_bytes(out, part);
      buffer_append_byte(out, ',');
    }
  }
  buffer_append_bytes(out, digits);
}

static void write_text(lua_State *L, int view, struct view_style style, const struct writer *writer);

static void write_text_field(lua_State *L, int key, int value, void *context) {
  struct writer *writer = context;
  begin_item(writer, ", ");
  write_text(L, key, (struct view_style){0}, writer);
  buffer_append_byte(writer->out, '=');
  write_text(L, value, (struct view_style){0}, writer);
}

static void write_text(lua_State *L, int view, struct view_style style, const struct writer *writer) {
  struct buffer *out = writer->out;
  if (lua_type(L, view) == LUA_TSTRING) {
    const struct bytes text = lua_check_bytes(L, view);
    const size_t start = out->len;
    printable_append(out, text, style.keeps_lines ? PRINTABLE_KEEP_LINES : PRINTABLE_ONE_LINE);
    if (out->len - start == text.len || utf8_valid(text)) return; /* a text without escapes is UTF-8 */
    buffer_append_text(out, " (");
    write_integer((lua_Integer)text.len, true, out);
    buffer_append_text(out, " bytes)");
  } else if (lua_isinteger(L, view)) {
    write_integer(lua_tointeger(L, view), style.has_thousands, out);
  } else if (lua_type(L, view) == LUA_TNUMBER) {
    lua_append_number_text(out, luaL_tolstring(L, view, NULL));
    lua_pop(L, 1);
  } else if (view_is_null(L, view)) {
    buffer_append_text(out, "nil");
  } else if (!lua_istable(L, view)) {
    printable_append(out, push_tostring(L, view), PRINTABLE_ONE_LINE);
    lua_pop(L, 1);
  } else {
    struct writer inner = enter_table(L, writer);
    buffer_append_byte(out, '{');
    if (view_kind_of(L, view) == VIEW_RECORD) {
      view_visit_fields(L, view, view_push_columns(L, view), write_text_field, &inner);
    } else {
      for (lua_Integer i = 1; lua_rawgeti(L, view, i) != LUA_TNIL; i++, lua_pop(L, 1)) {
        begin_item(&inner, ", ");
        write_text(L, lua_gettop(L), (struct view_style){0}, &inner);
      }
    }
    lua_pop(L, 1);
    buffer_append_byte(out, '}');
  }
}

void view_write_text(lua_State *L, int view, struct view_style style, struct buffer *out) {
  write_text(L, view, style, &(struct writer){.out = out});
}

/* ---- JSON ---- */

static void write_json_leaf(lua_State *L, int view, struct buffer *out) {
  const int type = lua_type(L, view);
  if (type == LUA_TSTRING) {
    const struct bytes text = lua_check_bytes(L, view);
    if (utf8_valid(text)) {
      lua_json_write_text(text, out);
      return;
    }
    buffer_append_text(out, "{\"base64\":\"");
    base64_encode(text, out);
    buffer_append_text(out, "\"}");
  } else if (type == LUA_TNUMBER && isfinite(lua_tonumber(L, view))) {
    lua_json_write_number(L, view, out);
  } else if (type == LUA_TNUMBER) {
    lua_json_write_text(push_tostring(L, view), out);
    lua_pop(L, 1);
  } else if (type == LUA_TBOOLEAN) {
    buffer_append_text(out, lua_toboolean(L, view) ? "true" : "false");
  } else if (view_is_null(L, view)) {
    buffer_append_text(out, "null");
  } else {
    const struct bytes text = push_tostring(L, view);
    buffer_append_byte(out, '{');
    if (utf8_valid(text)) {
      buffer_append_text(out, "\"other\":");
      lua_json_write_text(text, out);
    } else {
      json_write_bytes_field(out, "other", text);
    }
    buffer_append_byte(out, '}');
    lua_pop(L, 1);
  }
}

static void write_json(lua_State *L, int view, int columns, const struct writer *writer);

static void write_json_field(lua_State *L, int key, int value, void *context) {
  struct writer *writer = context;
  struct buffer *out = writer->out;
  begin_item(writer, ",");
  struct bytes name = {0};
  if (lua_type(L, key) == LUA_TSTRING) name = lua_check_bytes(L, key);
  if (name.data != NULL && utf8_valid(name)) {
    lua_json_write_text(name, out);
  } else { /* uses the end of `out` as scratch space */
    const size_t start = out->len;
    write_text(L, key, (struct view_style){0}, writer);
    lua_push_bytes(L, bytes_make(out->data + start, out->len - start));
    out->len = start;
    lua_json_write_text(lua_check_bytes(L, -1), out);
    lua_pop(L, 1);
  }
  buffer_append_byte(out, ':');
  write_json(L, value, 0, writer);
}

static void write_json(lua_State *L, int view, int columns, const struct writer *writer) {
  if (!lua_istable(L, view)) {
    write_json_leaf(L, view, writer->out);
    return;
  }
  struct writer inner = enter_table(L, writer);
  const int top = lua_gettop(L);
  if (view_kind_of(L, view) == VIEW_RECORD) {
    buffer_append_byte(inner.out, '{');
    view_visit_fields(L, view, columns != 0 ? columns : view_push_columns(L, view), write_json_field, &inner);
    buffer_append_byte(inner.out, '}');
  } else {
    buffer_append_byte(inner.out, '[');
    for (lua_Integer i = 1; lua_rawgeti(L, view, i) != LUA_TNIL; i++, lua_pop(L, 1)) {
      begin_item(&inner, ",");
      write_json(L, top + 1, 0, &inner);
    }
    buffer_append_byte(inner.out, ']');
  }
  lua_settop(L, top);
}

void view_write_json(lua_State *L, int view, int columns, struct buffer *out) {
  write_json(L, view, columns, &(struct writer){.out = out});
}
