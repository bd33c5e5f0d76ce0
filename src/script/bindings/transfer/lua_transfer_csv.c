/* Splits the rows of CSV (RFC 4180), for lua/kvserver/admin/transfer/csv.lua. A layout is a result of csv.header.
 *
 *   csv_cells(text, layout) -> the list of the cells in one line; nil if the line is no valid row
 *   csv_rows(lines, layout, header, on_comment) -> an iterator over the rows that are not empty. It returns the number
 *       of the row's first line, and its cells key, value, value_base64, flags, ttl_ms and lease; nil for a missing
 *       one. `lines` is the iterator of the source behind the line `header`. on_comment(number, text) gets each line
 *       that begins with #. The rule below the header of a Markdown table is no row */
#include "script/bindings/lua_values.h"
#include "script/bindings/transfer/reader.h"
#include "script/bindings/transfer/transfer.h"

enum {
  CELLS_MAX = 16384,        /* a spreadsheet has no more columns */
  CELL_BYTES_MAX = 22 << 20 /* fits the largest value in base64 */
};

enum column { KEY, VALUE, VALUE_BASE64, FLAGS, TTL_MS, LEASE, COLUMNS };

struct cell {
  size_t end; /* in `contents`; the cell begins at the end of the previous one */
  bool is_quoted;
};

struct row {
  uint8_t separator;
  bool is_padded;            /* the spaces around cells mean nothing */
  size_t positions[COLUMNS]; /* counted from 1; 0 if the file lacks the column */
  struct buffer *contents;   /* the cells, without their quotes */
  struct buffer *cells;      /* an array of struct cell */
  size_t count;
  lua_Integer header_line;
};

enum split { SPLIT_DONE, SPLIT_OPEN_QUOTE, SPLIT_TEXT_AFTER_QUOTE, SPLIT_TOO_MANY_CELLS };

/* ---- cells ---- */

static struct cell cell_at(const struct row *row, size_t position) {
  struct cell cell;
  memcpy(&cell, row->cells->data + (position - 1) * sizeof cell, sizeof cell);
  return cell;
}

static struct bytes cell_text(const struct row *row, size_t position) {
  const size_t start = position == 1 ? 0 : cell_at(row, position - 1).end, end = cell_at(row, position).end;
  return start == end ? bytes_of("") : bytes_make(row->contents->data + start, end - start);
}

static void skip(struct bytes *rest, size_t bytes) {
  *rest = bytes_make(rest->data + bytes, rest->len - bytes);
}

static void skip_spaces(struct bytes *rest) {
  while (rest->len > 0 && rest->data[0] == ' ')
    skip(rest, 1);
}

/* Appends a quoted cell. `rest` begins behind the opening quote, and ends up behind the closing one, which can be in a
 * later line if there is a reader. Returns false if the cell has no end. */
static bool read_quoted(struct buffer *out, struct bytes *rest, struct reader *reader) {
  const size_t limit = out->len + CELL_BYTES_MAX;
  for (;;) {
    const uint8_t *quote = memchr(rest->data, '"', rest->len);
    if (quote == NULL) {
      if (reader == NULL || out->len + rest->len + reader->line_end_crs + 1 > limit) return false;
      buffer_append_bytes(out, *rest);
      for (size_t i = 0; i < reader->line_end_crs; i++)
        buffer_append_byte(out, '\r');
      buffer_append_byte(out, '\n');
      if (!reader_next_line(reader, rest)) return false;
      continue;
    }
    const size_t before = (size_t)(quote - rest->data);
    const bool is_doubled = before + 1 < rest->len && quote[1] == '"';
    if (is_doubled && out->len + before + 1 > limit) return false;
    buffer_append(out, rest->data, before + is_doubled);
    skip(rest, before + 1 + is_doubled);
    if (!is_doubled) return true;
  }
}

/* Splits the row that begins with the line `rest`. */
static enum split split(struct row *row, struct bytes rest, struct reader *reader) {
  buffer_clear(row->contents);
  buffer_clear(row->cells);
  for (row->count = 1;; row->count++) {
    if (row->is_padded) skip_spaces(&rest);
    const bool is_quoted = rest.len > 0 && rest.data[0] == '"';
    if (is_quoted) {
      skip(&rest, 1);
      if (!read_quoted(row->contents, &rest, reader)) return SPLIT_OPEN_QUOTE;
      skip_spaces(&rest);
      if (rest.len > 0 && rest.data[0] != row->separator) return SPLIT_TEXT_AFTER_QUOTE;
    } else {
      const uint8_t *stop = memchr(rest.data, row->separator, rest.len);
      const struct bytes text = bytes_make(rest.data, stop == NULL ? rest.len : (size_t)(stop - rest.data));
      buffer_append_bytes(row->contents, row->is_padded ? without_space_around(text) : text);
      skip(&rest, text.len);
    }
    buffer_append(row->cells, &(struct cell){row->contents->len, is_quoted}, sizeof(struct cell));
    if (rest.len == 0) return SPLIT_DONE;
    if (row->count == CELLS_MAX) return SPLIT_TOO_MANY_CELLS;
    skip(&rest, 1);
  }
}

/* Pushes a row for the layout at argument 2, and its two buffers. */
static struct row *push_row(lua_State *L) {
  static const char *const names[COLUMNS] = {"key", "value", "value_base64", "flags", "ttl_ms", "lease"};
  luaL_checktype(L, 2, LUA_TTABLE);
  struct row *row = lua_newuserdatauv(L, sizeof *row, 0);
  *row = (struct row){0};
  const int top = lua_gettop(L);
  lua_getfield(L, 2, "separator");
  row->separator = (uint8_t)luaL_checkstring(L, -1)[0];
  lua_getfield(L, 2, "is_padded");
  row->is_padded = lua_toboolean(L, -1);
  for (size_t i = 0; i < COLUMNS; i++)
    if (lua_getfield(L, 2, names[i]) != LUA_TNIL) row->positions[i] = (size_t)lua_check_natural(L, -1);
  lua_settop(L, top);
  row->contents = lua_buffer_push(L);
  row->cells = lua_buffer_push(L);
  return row;
}

static int list_cells(lua_State *L) {
  const struct bytes text = lua_check_bytes(L, 1);
  struct row *row = push_row(L);
  if (split(row, text, NULL) == SPLIT_DONE) {
    lua_createtable(L, (int)row->count, 0);
    for (size_t i = 1; i <= row->count; i++) {
      lua_push_bytes(L, cell_text(row, i));
      lua_rawseti(L, -2, (lua_Integer)i);
    }
  } else {
    lua_pushnil(L);
  }
  buffer_deinit(row->contents); /* the garbage collector does not know their size */
  buffer_deinit(row->cells);
  return 1;
}

/* ---- rows ---- */

enum {
  UPVALUE_READER = 1,
  UPVALUE_TITLES,
  UPVALUE_HEADER,
  UPVALUE_ON_COMMENT,
  UPVALUE_ROW,
  UPVALUES = UPVALUE_ROW + 2
};

static const char *quote_separator(const struct reader *reader, const struct row *row) {
  return reader_quote(reader, bytes_make(&row->separator, 1));
}

static bool is_blank(const struct row *row, struct bytes text) {
  for (size_t i = 0; i < text.len; i++)
    if (text.data[i] != ' ' && text.data[i] != '\t' && text.data[i] != row->separator) return false;
  return true;
}

/* Returns whether a line is a rule for at least two columns, such as |---|:-:| in Markdown, or ---+--- in psql. */
static bool is_rule(const struct row *row, struct bytes text) {
  size_t columns = 0;
  for (size_t i = 0; i < text.len; i++) {
    const uint8_t c = text.data[i];
    if (c != '-' && c != '|' && c != '+' && c != ':' && c != ' ' && c != '\t') return false;
    columns += c == '-' && (i == 0 || text.data[i - 1] != '-');
  }
  return row->separator == '|' && columns >= 2;
}

static bool has_cell(const struct row *row, enum column column) {
  return row->positions[column] != 0 && row->positions[column] <= row->count;
}

static void split_or_fail(struct reader *reader, struct row *row, struct bytes text) {
  const lua_Integer line = reader->line;
  switch (split(row, text, reader)) {
  case SPLIT_DONE:
    return;
  case SPLIT_OPEN_QUOTE:
    reader_fail(reader, line, "a quoted cell has no closing quote");
  case SPLIT_TEXT_AFTER_QUOTE:
    reader_fail(reader, line, "expected %s after a quoted cell; write a quote in a cell as two quotes",
                quote_separator(reader, row));
  case SPLIT_TOO_MANY_CELLS:
    reader_fail(reader, line, "expected at most %d cells in a row", CELLS_MAX);
  }
}

static void check_row(const struct reader *reader, const struct row *row, lua_Integer line) {
  lua_State *L = reader->L;
  const int titles = lua_upvalueindex(UPVALUE_TITLES);
  for (size_t i = row->positions[KEY] + 1; i <= row->count; i++) {
    lua_rawgeti(L, titles, (lua_Integer)i);
    if (lua_rawlen(L, -1) == 0 && cell_text(row, i).len > 0)
      reader_fail(reader, line, "the header has no column for cell %d; put a value with %s in double quotes", (int)i,
                  quote_separator(reader, row));
    lua_pop(L, 1);
  }
  if (!has_cell(row, KEY) || !(has_cell(row, VALUE) || has_cell(row, VALUE_BASE64)))
    reader_fail(reader, line, "expected %d cells with %s between them, got %d", (int)lua_rawlen(L, titles),
                quote_separator(reader, row), (int)row->count);
  const struct bytes key = cell_text(row, row->positions[KEY]);
  const bool has_spaces = key.len > 0 && (key.data[0] == ' ' || key.data[0] == '\t' || key.data[key.len - 1] == ' ');
  if (has_spaces && !cell_at(row, row->positions[KEY]).is_quoted)
    reader_fail(reader, line, "the key %s has spaces around it; remove them, or put the key in double quotes",
                reader_quote_key(reader, key));
  reader_check_utf8(reader, line, key);
}

static int push_cells(lua_State *L, struct row *row, lua_Integer line) {
  lua_pushinteger(L, line);
  for (enum column column = KEY; column < COLUMNS; column++) {
    if (has_cell(row, column))
      lua_push_bytes(L, cell_text(row, row->positions[column]));
    else
      lua_pushnil(L);
  }
  buffer_shrink(row->contents, READER_SCRATCH_BYTES_KEPT);
  return 1 + COLUMNS;
}

static int next_row(lua_State *L) {
  struct reader *reader = reader_at(L, lua_upvalueindex(UPVALUE_READER));
  if (reader->has_read) return reader_pause(reader, next_row);
  struct row *row = lua_touserdata(L, lua_upvalueindex(UPVALUE_ROW));
  const struct bytes header = lua_check_bytes(L, lua_upvalueindex(UPVALUE_HEADER));
  for (struct bytes text; reader_next_line(reader, &text);) {
    const lua_Integer line = reader->line;
    if (text.len > 0 && text.data[0] == '#') {
      lua_pushvalue(L, lua_upvalueindex(UPVALUE_ON_COMMENT));
      lua_pushinteger(L, line);
      lua_push_bytes(L, text);
      lua_call(L, 2, 0);
    } else if (bytes_equal(text, header)) {
      reader_fail(reader, line, "the header occurs again; remove this line");
    } else if (!is_blank(row, text) && !(line == row->header_line + 1 && is_rule(row, text))) {
      split_or_fail(reader, row, text);
      if (row->contents->len == 0 && has_cell(row, KEY)) continue;
      check_row(reader, row, line);
      return push_cells(L, row, line);
    }
  }
  return 0;
}

static int open_rows(lua_State *L) {
  luaL_checkudata(L, 1, READER_LINES_TYPE);
  luaL_checktype(L, 3, LUA_TSTRING);
  luaL_checktype(L, 4, LUA_TFUNCTION);
  lua_settop(L, 4);
  push_row(L)->header_line = reader_at(L, 1)->line;
  luaL_argcheck(L, lua_getfield(L, 2, "cells") == LUA_TTABLE, 2, "expected the field cells");
  lua_replace(L, UPVALUE_TITLES);
  lua_pushcclosure(L, next_row, UPVALUES);
  return 1;
}

void lua_transfer_add_csv(lua_State *L) {
  static const luaL_Reg functions[] = {{"csv_cells", list_cells}, {"csv_rows", open_rows}, {NULL, NULL}};
  luaL_setfuncs(L, functions, 0);
}
