/* The functions of kvserver.views that align text in columns. `style` has the fields `cell_max`, `thousands` and
 * `colour` of lua/kvserver/tools/session/render.lua.
 *
 *   grid(records, columns, headings, style, width_max)   -> a table with a row for each record; nil if it is wider than
 *                                                           `width_max`. A newline in a heading begins another line
 *   fields(record, style)                                -> a line `key = value` for each field
 *
 * The texts have no final line end. */
#include <lauxlib.h>

#include "base/printable.h"
#include "script/bindings/lua_values.h"
#include "script/bindings/output/view.h"
#include "script/terminal/line_editor.h"

enum { GAP_COLUMNS = 3 }; /* " | " and " = " */

struct style {
  size_t cell_max; /* wider text is wrapped */
  bool has_thousands;
  bool has_colour;
};

static struct style check_style(lua_State *L, int arg) {
  luaL_checktype(L, arg, LUA_TTABLE);
  lua_getfield(L, arg, "cell_max");
  lua_getfield(L, arg, "thousands");
  lua_getfield(L, arg, "colour");
  const struct style style = {lua_isnumber(L, -3) ? (size_t)lua_tointeger(L, -3) : SIZE_MAX, lua_toboolean(L, -2),
                              lua_toboolean(L, -1)};
  lua_pop(L, 3);
  return style;
}

/* Numbers that identify something are written without thousands separators. */
static struct view_style style_of_field(lua_State *L, int key, const struct style *style) {
  if (!style->has_thousands || lua_type(L, key) != LUA_TSTRING) return (struct view_style){style->has_thousands, false};
  const struct bytes name = lua_check_bytes(L, key);
  return (struct view_style){!bytes_equal(name, bytes_of("pid")) && !bytes_equal(name, bytes_of("port")), false};
}

static void repeat(struct buffer *out, uint8_t byte, size_t count) {
  memset(buffer_reserve(out, count), byte, count);
  out->len += count;
}

static size_t width_of(struct bytes text) {
  static bool has_locale; /* a node also loads this module, and must keep its locale */
  const size_t ascii = printable_ascii_bytes(text);
  if (ascii == text.len) return ascii;
  if (!has_locale) line_editor_use_utf8();
  has_locale = true;
  return ascii + line_editor_width(bytes_make(text.data + ascii, text.len - ascii));
}

struct line {
  struct bytes text;
  size_t width;
};

/* Takes the first line of a wrapped text, which is UTF-8. A line has at least one visible character. */
static struct line take_line(struct bytes *rest, size_t width_max) {
  struct line line = {.text = bytes_make(rest->data, 0)};
  while (rest->len > 0) {
    struct bytes character = bytes_make(rest->data, 1);
    while (character.len < rest->len && (rest->data[character.len] & 0xc0) == 0x80)
      character.len++;
    const size_t width = width_of(character);
    if (line.width > 0 && line.width + width > width_max && rest->data[0] != '\n') break;
    bytes_take(rest, character.len, &character);
    if (character.data[0] == '\n') break;
    line.text.len += character.len;
    line.width += width;
  }
  return line;
}

/* ---- a table ---- */

enum { RECORDS_ARG = 1, COLUMNS_ARG, HEADINGS_ARG, STYLE_ARG, WIDTH_ARG };

/* The text of a cell that is not written yet. */
struct cell {
  size_t start, len; /* in grid.texts */
  size_t width;      /* SIZE_MAX: the text can have several lines */
};

struct column {
  size_t width;
  bool is_left; /* otherwise it has only numbers, and is right-aligned */
  struct view_style style;
};

struct grid {
  struct style style;
  struct column *columns;
  size_t columns_count;
  struct buffer *texts;
  struct buffer *cells; /* struct cell, row by row; the first row has the headings */
};

/* Adds the cell whose text is at the end of grid->texts, and widens its column. */
static void add_cell(struct grid *grid, struct column *column, size_t start, bool is_heading) {
  struct bytes text = bytes_make(buffer_reserve(grid->texts, 0) - (grid->texts->len - start), grid->texts->len - start);
  struct cell cell = {start, text.len, width_of(text)};
  if (is_heading || cell.width > grid->style.cell_max) cell.width = SIZE_MAX;
  buffer_append(grid->cells, &cell, sizeof cell);
  do {
    const size_t width = cell.width != SIZE_MAX ? cell.width : take_line(&text, grid->style.cell_max).width;
    if (width > column->width) column->width = width;
  } while (cell.width == SIZE_MAX && text.len > 0);
}

static void add_headings(lua_State *L, struct grid *grid) {
  for (size_t i = 0; i < grid->columns_count; i++) {
    const size_t start = grid->texts->len;
    lua_rawgeti(L, COLUMNS_ARG, (lua_Integer)i + 1);
    grid->columns[i] = (struct column){.style = style_of_field(L, lua_gettop(L), &grid->style)};
    lua_rawgeti(L, HEADINGS_ARG, (lua_Integer)i + 1);
    buffer_append_bytes(grid->texts, lua_check_bytes(L, -1));
    add_cell(grid, &grid->columns[i], start, true);
    lua_pop(L, 2);
  }
}

/* Adds the record at the top of the stack. */
static void add_record(lua_State *L, struct grid *grid) {
  const int record = lua_gettop(L), value = record + 1;
  for (size_t i = 0; i < grid->columns_count; i++) {
    struct column *column = &grid->columns[i];
    const size_t start = grid->texts->len;
    lua_rawgeti(L, COLUMNS_ARG, (lua_Integer)i + 1);
    const int type = lua_rawget(L, record);
    if (!view_is_null(L, value)) {
      view_write_text(L, value, column->style, grid->texts);
      if (type != LUA_TNUMBER) column->is_left = true;
    }
    add_cell(grid, column, start, false);
    lua_pop(L, 1);
  }
}

static size_t grid_width(const struct grid *grid) {
  size_t width = 0;
  for (size_t i = 0; i < grid->columns_count; i++)
    width += grid->columns[i].width + GAP_COLUMNS;
  return width > 0 ? width - 1 : 0;
}

/* Writes the next line of each cell in a row. Returns whether a cell has further lines. */
static bool write_line(const struct grid *grid, struct cell *cells, struct buffer *out) {
  const size_t start = out->len;
  bool has_more = false;
  for (size_t i = 0; i < grid->columns_count; i++) {
    const struct column *column = &grid->columns[i];
    struct cell *cell = &cells[i];
    struct bytes rest = bytes_make(grid->texts->data + cell->start, cell->len);
    struct line line = {rest, cell->width};
    if (cell->width == SIZE_MAX)
      line = take_line(&rest, grid->style.cell_max);
    else
      rest.len = 0;
    *cell = (struct cell){cell->start + cell->len - rest.len, rest.len, SIZE_MAX};
    has_more |= rest.len > 0;
    buffer_append_text(out, i == 0 ? " " : " | ");
    if (!column->is_left) repeat(out, ' ', column->width - line.width);
    buffer_append_bytes(out, line.text);
    if (column->is_left) repeat(out, ' ', column->width - line.width);
  }
  while (out->len > start && out->data[out->len - 1] == ' ')
    out->len--;
  return has_more;
}

static void write_headings(const struct grid *grid, struct cell *cells, struct buffer *out) {
  for (bool has_more = true; has_more;) {
    if (grid->style.has_colour) buffer_append_text(out, "\033[1m");
    has_more = write_line(grid, cells, out);
    buffer_append_text(out, grid->style.has_colour ? "\033[0m\n" : "\n");
  }
  for (size_t i = 0; i < grid->columns_count; i++) {
    if (i > 0) buffer_append_byte(out, '+');
    repeat(out, '-', grid->columns[i].width + 2);
  }
}

static int write_grid(lua_State *L) {
  for (int arg = RECORDS_ARG; arg <= HEADINGS_ARG; arg++)
    luaL_checktype(L, arg, LUA_TTABLE);
  const size_t width_max = (size_t)luaL_optinteger(L, WIDTH_ARG, LUA_MAXINTEGER);
  struct grid grid = {.style = check_style(L, STYLE_ARG), .columns_count = lua_rawlen(L, COLUMNS_ARG)};
  grid.columns = lua_newuserdatauv(L, grid.columns_count * sizeof *grid.columns, 0);
  grid.texts = lua_buffer_push(L);
  grid.cells = lua_buffer_push(L);
  struct buffer *out = lua_buffer_push(L);
  buffer_reserve(grid.cells, 0);
  add_headings(L, &grid);
  size_t rows = 0;
  for (; grid_width(&grid) <= width_max && lua_rawgeti(L, RECORDS_ARG, (lua_Integer)rows + 1) == LUA_TTABLE; rows++) {
    add_record(L, &grid);
    lua_pop(L, 1);
  }
  const bool fits = grid_width(&grid) <= width_max;
  struct cell *cells = (void *)grid.cells->data;
  if (fits) write_headings(&grid, cells, out);
  for (size_t row = 1; fits && row <= rows; row++) {
    do
      buffer_append_byte(out, '\n');
    while (write_line(&grid, cells + row * grid.columns_count, out));
  }
  buffer_deinit(grid.texts);
  buffer_deinit(grid.cells);
  return fits ? view_return_text(L, out) : 0;
}

/* ---- one record ---- */

struct fields {
  struct style style;
  size_t key_width;
  struct buffer *scratch, *out;
};

static struct bytes scratch_text(lua_State *L, int view, struct view_style style, struct buffer *scratch) {
  buffer_clear(scratch);
  view_write_text(L, view, style, scratch);
  return buffer_view(scratch);
}

static void write_field(lua_State *L, int key, int value, void *context) {
  const struct fields *fields = context;
  struct buffer *out = fields->out;
  if (out->len > 0) buffer_append_byte(out, '\n');
  const struct bytes name = scratch_text(L, key, (struct view_style){0}, fields->scratch);
  const size_t width = width_of(name);
  buffer_append_bytes(out, name);
  if (width < fields->key_width) repeat(out, ' ', fields->key_width - width);
  buffer_append_text(out, " = ");
  struct bytes rest = scratch_text(L, value, style_of_field(L, key, &fields->style), fields->scratch);
  while (rest.len > fields->style.cell_max) { /* a text has no more columns than bytes */
    buffer_append_bytes(out, take_line(&rest, fields->style.cell_max).text);
    if (rest.len == 0) break;
    buffer_append_byte(out, '\n');
    repeat(out, ' ', fields->key_width + GAP_COLUMNS);
  }
  buffer_append_bytes(out, rest);
}

static int write_fields(lua_State *L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  struct fields fields = {.style = check_style(L, 2)};
  fields.scratch = lua_buffer_push(L);
  fields.out = lua_buffer_push(L);
  for (lua_pushnil(L); lua_next(L, 1) != 0; lua_pop(L, 1)) {
    const size_t width = width_of(scratch_text(L, lua_gettop(L) - 1, (struct view_style){0}, fields.scratch));
    if (width > fields.key_width) fields.key_width = width;
  }
  view_visit_fields(L, 1, view_push_columns(L, 1), write_field, &fields);
  buffer_deinit(fields.scratch);
  return view_return_text(L, fields.out);
}

void lua_views_add_table(lua_State *L) {
  static const luaL_Reg functions[] = {{"grid", write_grid}, {"fields", write_fields}, {NULL, NULL}};
  luaL_setfuncs(L, functions, 0);
}
