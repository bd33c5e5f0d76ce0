/* native.heap: how much memory this process has allocated and not freed. Unlike the resident size, this number does not
 * depend on when the allocator returns memory to the system. It does not include the allocations of a sanitizer's heap.
 *
 *   used_bytes() -> integer
 *   prefer_speed()   lets Lua take more memory and less time, as it does in a simulation */
#include "script/vm/heap.h"

#include <lauxlib.h>
#include <malloc.h>

int luaopen_native_heap(lua_State *L);

static int used_bytes(lua_State *L) {
#ifdef __GLIBC__
  struct mallinfo2 info = mallinfo2();
  lua_pushinteger(L, (lua_Integer)info.uordblks + (lua_Integer)info.hblkhd);
  return 1;
#else
  return luaL_error(L, "only glibc tells how much memory is allocated");
#endif
}

static int prefer_speed(lua_State *L) {
  heap_prefer_speed(L);
  return 0;
}

int luaopen_native_heap(lua_State *L) {
  static const luaL_Reg functions[] = {{"used_bytes", used_bytes}, {"prefer_speed", prefer_speed}, {NULL, NULL}};
  luaL_newlib(L, functions);
  return 1;
}
