/* native.http, native.kvsm and native.types: the same as the modules kvserver.http, kvserver.kvsm and kvserver.types of
 * the program. */
#include "script/bindings/bindings.h"

int luaopen_native_http(lua_State *L);
int luaopen_native_kvsm(lua_State *L);
int luaopen_native_types(lua_State *L);

int luaopen_native_http(lua_State *L) {
  return luaopen_kvserver_http(L);
}

int luaopen_native_kvsm(lua_State *L) {
  return luaopen_kvserver_kvsm(L);
}

int luaopen_native_types(lua_State *L) {
  return luaopen_kvserver_types(L);
}
