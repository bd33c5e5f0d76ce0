/* libFuzzer target of the readers and writers of imports and exports. They are C and Lua code; the checks are in
 * spec/fuzz/import.lua. Run the target in the root of the project.
 *
 * libFuzzer cannot see which Lua code an input reaches, so a hook counts each step from one line to the next in
 * libFuzzer's extra counters. */
#include <lauxlib.h>
#include <lualib.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/check.h"
#include "lab/bindings/bindings.h"
#include "script/vm/vm.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);
int __lsan_is_turned_off(void);

/* Lua frees its garbage later, so libFuzzer would search the whole heap for leaks after nearly every input. */
int __lsan_is_turned_off(void) {
  return 1;
}

enum { COUNTERS = 1 << 14, LINES_PER_FUNCTION = 1021 };

static uint8_t counters[COUNTERS] __attribute__((section("__libfuzzer_extra_counters")));
static size_t previous_place;

static void count_step(lua_State *L, lua_Debug *step) {
  lua_getinfo(L, "S", step);
  size_t place = ((size_t)step->linedefined + step->srclen) * LINES_PER_FUNCTION + (size_t)step->currentline;
  counters[(place ^ previous_place) % COUNTERS]++;
  previous_place = place * 3;
}

static void check_status(lua_State *L, int status) {
  if (status == LUA_OK) return;
  fprintf(stderr, "%s\n", lua_tostring(L, -1));
  abort();
}

/* Returns a Lua state that has the function of import.lua on its stack. */
static lua_State *open_state(void) {
  lua_State *L = luaL_newstate();
  CHECK(L != NULL);
  luaL_openlibs(L);
  preload_install(L, lab_modules);
  check_status(L, luaL_loadfile(L, "spec/fuzz/import.lua"));
  check_status(L, lua_pcall(L, 0, 1, 0));
  lua_sethook(L, count_step, LUA_MASKLINE, 0);
  return L;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
  static lua_State *L;
  if (L == NULL) L = open_state();
  previous_place = 0;
  lua_pushvalue(L, -1);
  lua_pushlstring(L, (const char *)data, size);
  check_status(L, lua_pcall(L, 1, 0, 0));
  return 0;
}
