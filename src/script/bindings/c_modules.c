/* Keeps the program's shared libraries out of the way of C modules.
 *
 * The dynamic linker looks for a name in the program and its libraries before it looks in a module. So a module would
 * get zlib's crc32 in place of its own, or libedit's readline in place of GNU's; in lua5.4, it does not. Therefore
 * `require` and package.loadlib first open the module with RTLD_DEEPBIND, which reverses this order. Lua's own dlopen
 * then finds the module open, and reports any error. */
#include "script/vm/vm.h"

#include <dlfcn.h>
#include <lauxlib.h>
#include <stdlib.h>
#include <string.h>

#ifdef RTLD_DEEPBIND
#include <gnu/lib-names.h>

/* Returns whether a library, or one that it needs, defines a name that the process takes from somewhere else. */
static bool has_own(void *library, const char *name) {
  void *found = dlsym(library, name);
  return found != NULL && found != dlsym(RTLD_DEFAULT, name);
}

/* A module must not bypass what replaces parts of the C library, such as a sanitizer or another allocator. */
static bool is_libc_replaced(void) {
  void *libc = dlopen(LIBC_SO, RTLD_NOW | RTLD_NOLOAD);
  if (libc == NULL) return true;
  const char *preloaded = getenv("LD_PRELOAD");
  bool is_replaced = (preloaded != NULL && preloaded[0] != '\0') || has_own(libc, "malloc") || has_own(libc, "environ");
  dlclose(libc);
  return is_replaced;
}

/* The module stays open until the process ends, unless it brings another copy of Lua, which it must not call. */
static void open_ahead(const char *path) {
  void *module = is_libc_replaced() ? NULL : dlopen(path, RTLD_NOW | RTLD_LOCAL | RTLD_DEEPBIND);
  if (module != NULL && has_own(module, "lua_gettop")) dlclose(module);
}
#else
static void open_ahead(const char *path) {
  (void)path;
}
#endif

enum { UPVALUE_ORIGINAL = 1, UPVALUE_PACKAGE = 2 };

static int call_original(lua_State *L) {
  lua_pushvalue(L, lua_upvalueindex(UPVALUE_ORIGINAL));
  lua_insert(L, 1);
  lua_call(L, lua_gettop(L) - 1, LUA_MULTRET);
  return lua_gettop(L);
}

/* Opens the file of package.cpath for the first `length` bytes of the name at index 1, and runs Lua's searcher. */
static int search(lua_State *L, size_t length) {
  int top = lua_gettop(L);
  lua_getfield(L, lua_upvalueindex(UPVALUE_PACKAGE), "searchpath");
  lua_pushlstring(L, lua_tostring(L, 1), length);
  lua_getfield(L, lua_upvalueindex(UPVALUE_PACKAGE), "cpath");
  if (lua_pcall(L, 2, 1, 0) == LUA_OK && lua_isstring(L, -1)) open_ahead(lua_tostring(L, -1));
  lua_settop(L, top);
  return call_original(L);
}

static int search_module(lua_State *L) {
  return search(L, strlen(luaL_checkstring(L, 1)));
}

/* The module a.b can also be in the file of the module a. */
static int search_root(lua_State *L) {
  return search(L, strcspn(luaL_checkstring(L, 1), "."));
}

static int load_library(lua_State *L) {
  open_ahead(luaL_checkstring(L, 1));
  luaL_checkstring(L, 2);
  return call_original(L);
}

void c_modules_install(lua_State *L) {
  static const lua_CFunction searchers[] = {search_module, search_root}; /* the last two of Lua's searchers */
  lua_getglobal(L, "package");
  int package = lua_gettop(L);
  lua_getfield(L, package, "loadlib");
  lua_pushvalue(L, package);
  lua_pushcclosure(L, load_library, 2);
  lua_setfield(L, package, "loadlib");
  lua_getfield(L, package, "searchers");
  lua_Integer first = luaL_len(L, -1) - 1;
  for (int i = 0; i < 2; i++) {
    lua_rawgeti(L, -1, first + i);
    lua_pushvalue(L, package);
    lua_pushcclosure(L, searchers[i], 2);
    lua_rawseti(L, -2, first + i);
  }
  lua_pop(L, 2);
}
