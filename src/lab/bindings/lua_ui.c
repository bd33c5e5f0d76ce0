/* kvserver.ui: the files of the web pages.
 *
 *   local css = require "kvserver.ui".read "style.css" */
#include <lauxlib.h>

#include "lab/bindings/bindings.h"
#include "ui/ui.h"

/* read(name) -> the text of a file in src/ui; nil if there is none. */
static int read_file(lua_State *L) {
  const struct ui_file *file = ui_file_find(bytes_of(luaL_checkstring(L, 1)));
  struct buffer text = {0};
  if (file == NULL) return 0;
  ui_file_read(file, &text);
  lua_pushlstring(L, (const char *)text.data, text.len);
  buffer_deinit(&text);
  return 1;
}

/* compress(text) -> the text, compressed with gzip */
static int compress_text(lua_State *L) {
  struct buffer compressed = {0};
  size_t len;
  const char *text = luaL_checklstring(L, 1, &len);
  ui_compress(bytes_make(text, len), &compressed);
  lua_pushlstring(L, (const char *)compressed.data, compressed.len);
  buffer_deinit(&compressed);
  return 1;
}

int luaopen_kvserver_ui(lua_State *L) {
  static const luaL_Reg functions[] = {{"read", read_file}, {"compress", compress_text}, {NULL, NULL}};
  luaL_newlib(L, functions);
  return 1;
}
