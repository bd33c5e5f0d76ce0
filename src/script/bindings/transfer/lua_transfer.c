/* kvserver.transfer: the readers of imported files, and the work per key of an import. The files lua_transfer_NAME.c
 * add most functions.
 *
 *   lines(input) -> an iterator over the text and the number of each line of a source
 *   VALUE_BYTES_MAX: the largest value that a node can be configured to accept */
#include "script/bindings/bindings.h"
#include "script/bindings/lua_values.h"
#include "script/bindings/transfer/reader.h"
#include "script/bindings/transfer/transfer.h"

static int next_line(lua_State *L) {
  luaL_checkudata(L, 1, READER_LINES_TYPE);
  struct reader *reader = reader_at(L, 1);
  if (reader->has_read) return reader_pause(reader, next_line);
  struct bytes text;
  if (!reader_next_line(reader, &text)) return 0;
  lua_push_bytes(L, text);
  lua_pushinteger(L, reader->line);
  return 2;
}

static int open_lines(lua_State *L) {
  reader_push(L, 1, READER_LINES_TYPE);
  return 1;
}

int luaopen_kvserver_transfer(lua_State *L) {
  static const luaL_Reg functions[] = {{"lines", open_lines}, {NULL, NULL}};
  static const luaL_Reg methods[] = {{"__call", next_line}, {NULL, NULL}};
  lua_register_type(L, READER_LINES_TYPE, methods);
  luaL_newlib(L, functions);
  lua_set_integer(L, "VALUE_BYTES_MAX", READER_VALUE_BYTES_MAX);
  lua_transfer_add_json(L);
  lua_transfer_add_csv(L);
  lua_transfer_add_env(L);
  lua_transfer_add_sorter(L);
  lua_transfer_add_comparison(L);
  lua_transfer_add_items(L);
  lua_transfer_add_steps(L);
  return 1;
}
