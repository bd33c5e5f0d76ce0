/* native.hpack: decodes the header fields of HTTP/2 for a client that has set the size of its table to 0.
 *
 *   hpack.decode(block, fields)    adds the fields to a table, by their names */
#include <nghttp2/nghttp2.h>

#include "base/check.h"
#include "binding.h"

int luaopen_native_hpack(lua_State *L);

static int decode(lua_State *L) {
  size_t len;
  const uint8_t *block = (const uint8_t *)luaL_checklstring(L, 1, &len);
  luaL_checktype(L, 2, LUA_TTABLE);
  nghttp2_hd_inflater *inflater = NULL;
  CHECK(nghttp2_hd_inflate_new(&inflater) == 0);
  int flags = 0;
  for (size_t at = 0; (flags & NGHTTP2_HD_INFLATE_FINAL) == 0;) {
    nghttp2_nv field;
    ssize_t used = nghttp2_hd_inflate_hd2(inflater, &field, &flags, block + at, len - at, 1);
    if (used < 0) break;
    at += (size_t)used;
    if ((flags & NGHTTP2_HD_INFLATE_EMIT) == 0) continue;
    lua_pushlstring(L, (const char *)field.value, field.valuelen);
    lua_setfield(L, 2, (const char *)field.name);
  }
  nghttp2_hd_inflate_del(inflater);
  return (flags & NGHTTP2_HD_INFLATE_FINAL) != 0 ? 0 : luaL_error(L, "the header block is malformed");
}

int luaopen_native_hpack(lua_State *L) {
  static const luaL_Reg functions[] = {{"decode", decode}, {NULL, NULL}};
  luaL_newlib(L, functions);
  return 1;
}
