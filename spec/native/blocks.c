/* native.blocks: the cache of http/blocks.h. A block is a light userdata.
 *
 *   take(bytes) -> block, usable bytes
 *   malloc(bytes) -> block
 *   give(block or nil)
 *   join(text, ...) -> text    appends the texts to a buffer that uses http_block_reserve, and releases the buffer */
#include "http/blocks.h"

#include "base/check.h"
#include "binding.h"

int luaopen_native_blocks(lua_State *L);

static int take(lua_State *L) {
  size_t bytes = (size_t)luaL_checkinteger(L, 1);
  void *block = http_block_take(bytes);
  memset(block, 0xff, bytes);
  lua_pushlightuserdata(L, block);
  lua_pushinteger(L, (lua_Integer)memory_block_bytes(block));
  return 2;
}

static int allocate(lua_State *L) {
  lua_pushlightuserdata(L, xmalloc((size_t)luaL_checkinteger(L, 1)));
  return 1;
}

static int give(lua_State *L) {
  http_block_give(lua_touserdata(L, 1));
  return 0;
}

static int join(lua_State *L) {
  struct buffer buffer = {0};
  for (int i = 1; i <= lua_gettop(L); i++) {
    size_t len = 0;
    const char *text = luaL_checklstring(L, i, &len);
    http_block_reserve(&buffer, len);
    CHECK(buffer.capacity - buffer.len >= len);
    buffer_append(&buffer, text, len);
  }
  lua_pushlstring(L, (const char *)buffer.data, buffer.len);
  http_block_release(&buffer);
  CHECK(buffer.data == NULL && buffer.len == 0 && buffer.capacity == 0);
  return 1;
}

int luaopen_native_blocks(lua_State *L) {
  static const luaL_Reg functions[] = {
      {"take", take}, {"malloc", allocate}, {"give", give}, {"join", join}, {NULL, NULL}};
  luaL_newlib(L, functions);
  return 1;
}
