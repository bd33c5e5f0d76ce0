/* Reads and writes views: Lua values without cycles (lua/kvserver/tools/session/view.lua). A table is a LIST if its
 * keys are 1 to N, and otherwise a RECORD. An empty table is a list, unless its metatable has `is_record`.
 *
 * The fields of a record are ordered: first those in the list `columns` of its metatable, then numbers, then strings.
 * All functions run on the loop thread, take absolute stack indices, and can raise Lua errors. */
#ifndef KV_SCRIPT_OUTPUT_VIEW_H
#define KV_SCRIPT_OUTPUT_VIEW_H

#include <lua.h>

#include "base/bytes.h"

enum view_kind { VIEW_LEAF, VIEW_LIST, VIEW_RECORD };

enum view_kind view_kind_of(lua_State *L, int view);
bool view_is_null(lua_State *L, int view); /* nil or json.null */
/* Pushes the `columns` of a table, or nil. Returns their stack index. */
int view_push_columns(lua_State *L, int table);

/* Gets the stack indices of a key and its value. Must leave the stack as it is. */
typedef void view_visitor(lua_State *L, int key, int value, void *context);
/* Calls `visit` for each field of a record, in order. `columns` is the stack index of a list, or of nil. */
void view_visit_fields(lua_State *L, int record, int columns, view_visitor *visit, void *context);

struct view_style {
  bool has_thousands; /* an integer with more than four digits gets commas */
  bool keeps_lines;   /* a string keeps its newlines and tabs */
};

/* Appends a view as text that is safe on a terminal. The style does not apply to the parts of a table. */
void view_write_text(lua_State *L, int view, struct view_style style, struct buffer *out);
/* Appends a view as JSON. `columns` is the stack index of a list that replaces the `columns` of a record, or 0.
 *   - A string that is not UTF-8 becomes {"base64":"..."}.
 *   - A function or userdata becomes {"other":"function: 0x..."}.
 *   - inf and nan become strings. */
void view_write_json(lua_State *L, int view, int columns, struct buffer *out);

/* Pushes the content of a buffer as a string, and frees its memory, which the garbage collector does not count. */
int view_return_text(lua_State *L, struct buffer *out);

/* Add the functions of the files lua_views_NAME.c to the table at the top of the stack. */
void lua_views_add_table(lua_State *L);
void lua_views_add_lines(lua_State *L);

#endif
