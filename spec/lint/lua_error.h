/* Tells the static analyzer of clang-tidy that these Lua API functions never return. Only `make lint` uses this
 * header, and includes it at the start of each C file. */
#include <lauxlib.h>

int luaL_error(lua_State *L, const char *format, ...) __attribute__((analyzer_noreturn));
int luaL_argerror(lua_State *L, int arg, const char *message) __attribute__((analyzer_noreturn));
int luaL_typeerror(lua_State *L, int arg, const char *name) __attribute__((analyzer_noreturn));
int lua_error(lua_State *L) __attribute__((analyzer_noreturn));
