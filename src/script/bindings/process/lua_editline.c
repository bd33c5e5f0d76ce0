/* kvserver.editline: line editing at the terminal, while the loop and its tasks keep running
 * (script/terminal/line_editor.h).
 *
 *   width(text) -> the number of columns of the text on a terminal
 *   size() -> columns and rows of the terminal on stdout; nothing if stdout is not a terminal
 *   open{complete =, hint =} -> editor; or nil and a message
 *     complete(before) -> number of characters to delete before the cursor, text to insert, lines to show below or nil
 *     hint(text) -> text to show in grey after the line, or nil
 *
 *   editor:read(prompt) -> the line; or nil and "interrupt" (Ctrl-C) or "end" (Ctrl-D on an empty line)
 *   editor:feed(bytes)         adds bytes that were read from the terminal; nil marks the end of the input
 *   editor:set_prompt(text)    changes the prompt, even during a read; enclose escape sequences in "\1"
 *   editor:print(lines)        prints above the line that is being read
 *   editor:resize(), editor:add_history(text), editor:close()
 *
 * libedit calls `complete` and `hint`, and a Lua error must not unwind the C frames of libedit. So if one of these
 * functions raises an error, it is treated as if it had returned nothing. */
#include <lauxlib.h>
#include <string.h>

#include "base/check.h"
#include "script/bindings/bindings.h"
#include "script/bindings/lua_values.h"
#include "script/terminal/line_editor.h"
#include "script/vm/task.h"

static const char *const metatable_name = "kvserver.editline";

enum { SLOT_COMPLETE = 1, SLOT_HINT = 2, SLOTS_COUNT = 2 };
enum { CALL_STACK_SLOTS = 8 };

struct editor {
  struct line_editor *line; /* owned; NULL when closed */
  struct line_editor_host host;
  lua_State *L; /* the Lua state that runs editor:read, with the editor at index 1 */
  bool fed;
};

static struct editor *check_editor(lua_State *L) {
  struct editor *editor = luaL_checkudata(L, 1, metatable_name);
  luaL_argcheck(L, editor->line != NULL, 1, "the editor is closed");
  return editor;
}

static bool wait_for_input(void *context) {
  struct editor *editor = context;
  editor->fed = false;
  return script_run_until(editor->L, &editor->fed);
}

/* Calls the Lua function in the editor's user value `slot` with `text`. If the call succeeds, returns true and leaves
 * the results on the stack. */
static bool call_slot(struct editor *editor, int slot, struct bytes text, int results_count) {
  lua_State *L = editor->L;
  if (!lua_checkstack(L, CALL_STACK_SLOTS)) return false;
  lua_getiuservalue(L, 1, slot);
  lua_pushlstring(L, (const char *)text.data, text.len);
  if (lua_pcall(L, 1, results_count, 0) == LUA_OK) return true;
  lua_pop(L, 1);
  return false;
}

static void append_string(lua_State *L, int index, struct buffer *out) {
  size_t len;
  const char *text = lua_type(L, index) == LUA_TSTRING ? lua_tolstring(L, index, &len) : NULL;
  if (text != NULL) buffer_append(out, text, len);
}

static void ask_completion(void *context, struct bytes before, struct line_completion *out) {
  struct editor *editor = context;
  if (!call_slot(editor, SLOT_COMPLETE, before, 3)) return;
  lua_Integer erase = lua_tointeger(editor->L, -3);
  out->erase_chars = erase > 0 ? (size_t)erase : 0;
  append_string(editor->L, -2, &out->insert);
  append_string(editor->L, -1, &out->list);
  lua_pop(editor->L, 3);
}

static void ask_hint(void *context, struct bytes text, struct buffer *out) {
  struct editor *editor = context;
  if (!call_slot(editor, SLOT_HINT, text, 1)) return;
  append_string(editor->L, -1, out);
  lua_pop(editor->L, 1);
}

static int push_line(lua_State *L, enum line_outcome outcome, const struct buffer *text) {
  if (outcome == LINE_READ) {
    lua_buffer_push_string(L, text);
    return 1;
  }
  luaL_pushfail(L);
  lua_pushstring(L, outcome == LINE_INTERRUPTED ? "interrupt" : "end");
  return 2;
}

static int editor_read(lua_State *L) {
  struct editor *editor = check_editor(L);
  struct bytes prompt = lua_check_bytes(L, 2);
  luaL_argcheck(L, !line_editor_is_reading(editor->line), 1, "the editor is already reading a line");
  script_check_wait(L);
  struct buffer *text = lua_buffer_push(L);
  line_editor_set_prompt(editor->line, prompt);
  editor->L = L;
  enum line_outcome outcome = line_editor_read(editor->line, text);
  editor->L = NULL;
  return push_line(L, outcome, text);
}

static int editor_feed(lua_State *L) {
  struct editor *editor = check_editor(L);
  if (lua_isnoneornil(L, 2))
    line_editor_end_input(editor->line);
  else
    line_editor_feed(editor->line, lua_check_bytes(L, 2));
  editor->fed = true;
  return 0;
}

static int editor_set_prompt(lua_State *L) {
  line_editor_set_prompt(check_editor(L)->line, lua_check_bytes(L, 2));
  return 0;
}

static int editor_print(lua_State *L) {
  line_editor_print(check_editor(L)->line, lua_check_bytes(L, 2));
  return 0;
}

static int editor_resize(lua_State *L) {
  line_editor_resize(check_editor(L)->line);
  return 0;
}

static int editor_add_history(lua_State *L) {
  line_editor_add_history(check_editor(L)->line, lua_check_bytes(L, 2));
  return 0;
}

/* Closes the editor. If the program ends while a line is being read, this function runs inside line_editor_read, which
 * then never returns. */
static int editor_close(lua_State *L) {
  struct editor *editor = luaL_checkudata(L, 1, metatable_name);
  if (editor->line != NULL) line_editor_destroy(editor->line);
  editor->line = NULL;
  return 0;
}

static void push_metatable(lua_State *L) {
  static const luaL_Reg methods[] = {{"read", editor_read},
                                     {"feed", editor_feed},
                                     {"set_prompt", editor_set_prompt},
                                     {"print", editor_print},
                                     {"resize", editor_resize},
                                     {"add_history", editor_add_history},
                                     {"close", editor_close},
                                     {NULL, NULL}};
  if (!luaL_newmetatable(L, metatable_name)) return;
  luaL_newlib(L, methods);
  lua_setfield(L, -2, "__index");
  lua_pushcfunction(L, editor_close);
  lua_setfield(L, -2, "__gc");
  lua_pushcfunction(L, editor_close);
  lua_setfield(L, -2, "__close");
}

static void keep_function(lua_State *L, const char *name, int slot) {
  if (lua_getfield(L, 1, name) != LUA_TFUNCTION) luaL_error(L, "open: %s: expected a function", name);
  lua_setiuservalue(L, -2, slot);
}

static int open_editor(lua_State *L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  lua_settop(L, 1);
  struct editor *editor = lua_newuserdatauv(L, sizeof *editor, SLOTS_COUNT);
  *editor = (struct editor){
      .host = {.context = editor, .wait = wait_for_input, .complete = ask_completion, .hint = ask_hint}};
  push_metatable(L);
  lua_setmetatable(L, -2);
  keep_function(L, "complete", SLOT_COMPLETE);
  keep_function(L, "hint", SLOT_HINT);
  editor->line = line_editor_create(&editor->host);
  if (editor->line != NULL) return 1;
  luaL_pushfail(L);
  lua_pushliteral(L, "libedit does not support this terminal");
  return 2;
}

static int width(lua_State *L) {
  lua_pushinteger(L, (lua_Integer)line_editor_width(lua_check_bytes(L, 1)));
  return 1;
}

static int size(lua_State *L) {
  int columns;
  int rows;
  if (!line_editor_terminal_size(&columns, &rows)) return 0;
  lua_pushinteger(L, columns);
  lua_pushinteger(L, rows);
  return 2;
}

int luaopen_kvserver_editline(lua_State *L) {
  static const luaL_Reg functions[] = {{"width", width}, {"size", size}, {"open", open_editor}, {NULL, NULL}};
  line_editor_use_utf8();
  luaL_newlib(L, functions);
  return 1;
}
