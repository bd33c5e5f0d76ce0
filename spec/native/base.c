/* native.base: functions of src/base.
 *
 *   local probe = require "native.base"
 *   local buffer = probe.buffer()
 *   buffer: append(bytes) append_byte(n) append_decimal(n) append_format(text, n) consume(n) clear() shrink(n)
 *           reserve(n) view() -> bytes  capacity() -> n
 *   probe.error_text(text) -> the text that error_set stores
 *   probe.status_names() -> {name, ...} in the order of enum status
 *   probe.cgroup_limit(list, mount) -> the result of memory_limit_of_cgroups; -1: none
 *   probe.exhaust(name)                 asks this allocator for more memory than any machine has
 *   probe.discard(first, end) -> "x00x" calls memory_discard for a range within four pages, in units of pages;
 *                                       the result has "0" for each page that was cleared
 *   probe.check(condition)              calls CHECK */
#include <lauxlib.h>
#include <lua.h>
#include <string.h>
#include <unistd.h>

#include "base/bytes.h"
#include "base/check.h"
#include "base/memory_limit.h"
#include "base/status.h"
#include "binding.h"
#include "script/bindings/lua_values.h"

int luaopen_native_base(lua_State *L);

/* ---- buffer ---- */

static const char buffer_type[] = "native.base.buffer";

static struct buffer *check_buffer(lua_State *L) {
  return luaL_checkudata(L, 1, buffer_type);
}

static int buffer_new(lua_State *L) {
  buffer_init(lua_newuserdatauv(L, sizeof(struct buffer), 0));
  luaL_setmetatable(L, buffer_type);
  return 1;
}

static int buffer_op_gc(lua_State *L) {
  buffer_deinit(check_buffer(L));
  return 0;
}

static int buffer_op_append(lua_State *L) {
  size_t len;
  const char *data = luaL_checklstring(L, 2, &len);
  buffer_append(check_buffer(L), data, len);
  return 0;
}

static int buffer_op_append_byte(lua_State *L) {
  buffer_append_byte(check_buffer(L), (uint8_t)luaL_checkinteger(L, 2));
  return 0;
}

static int buffer_op_append_decimal(lua_State *L) {
  buffer_append_u64_decimal(check_buffer(L), (uint64_t)luaL_checkinteger(L, 2));
  return 0;
}

static int buffer_op_append_format(lua_State *L) {
  buffer_append_format(check_buffer(L), "%s=%lld", luaL_checkstring(L, 2), (long long)luaL_checkinteger(L, 3));
  return 0;
}

static int buffer_op_consume(lua_State *L) {
  buffer_consume(check_buffer(L), (size_t)lua_check_natural(L, 2));
  return 0;
}

static int buffer_op_clear(lua_State *L) {
  buffer_clear(check_buffer(L));
  return 0;
}

static int buffer_op_shrink(lua_State *L) {
  buffer_shrink(check_buffer(L), (size_t)lua_check_natural(L, 2));
  return 0;
}

/* Writes the last reserved byte, so that a sanitizer reports an error if too little was reserved. */
static int buffer_op_reserve(lua_State *L) {
  size_t extra = (size_t)lua_check_natural(L, 2);
  uint8_t *room = buffer_reserve(check_buffer(L), extra);
  if (extra > 0) room[extra - 1] = 0xEE;
  return 0;
}

static int buffer_op_view(lua_State *L) {
  lua_buffer_push_string(L, check_buffer(L));
  return 1;
}

static int buffer_op_capacity(lua_State *L) {
  lua_pushinteger(L, (lua_Integer)check_buffer(L)->capacity);
  return 1;
}

static const luaL_Reg buffer_methods[] = {
    {"append", buffer_op_append},
    {"append_byte", buffer_op_append_byte},
    {"append_decimal", buffer_op_append_decimal},
    {"append_format", buffer_op_append_format},
    {"consume", buffer_op_consume},
    {"clear", buffer_op_clear},
    {"shrink", buffer_op_shrink},
    {"reserve", buffer_op_reserve},
    {"view", buffer_op_view},
    {"capacity", buffer_op_capacity},
    {"__gc", buffer_op_gc},
    {NULL, NULL},
};

/* ---- errors and checks ---- */

static int error_text(lua_State *L) {
  struct error err;
  error_set(&err, STATUS_INVALID, "%s", luaL_checkstring(L, 1));
  lua_pushstring(L, err.text);
  return 1;
}

static int status_names(lua_State *L) {
  lua_newtable(L);
  for (enum status status = STATUS_OK; status <= STATUS_CLOSED; status++) {
    lua_pushstring(L, status_name(status));
    lua_rawseti(L, -2, (lua_Integer)status + 1);
  }
  return 1;
}

static int cgroup_limit(lua_State *L) {
  uint64_t bytes = UINT64_MAX;
  CHECK(memory_limit_of_cgroups(luaL_checkstring(L, 1), luaL_checkstring(L, 2), &bytes));
  lua_pushinteger(L, (lua_Integer)bytes);
  return 1;
}

static int exhaust(lua_State *L) {
  static const char *const names[] = {"xmalloc", "xcalloc", "xrealloc", "memory_map", NULL};
  const size_t bytes = (size_t)1 << 60;
  const int which = luaL_checkoption(L, 1, NULL, names);
  if (which == 0) lua_pushlightuserdata(L, xmalloc(bytes));
  if (which == 1) lua_pushlightuserdata(L, xcalloc(1, bytes));
  if (which == 2) lua_pushlightuserdata(L, xrealloc(NULL, bytes));
  if (which == 3) lua_pushlightuserdata(L, memory_map(bytes));
  return 1;
}

static int discard(lua_State *L) {
  const size_t page_bytes = (size_t)sysconf(_SC_PAGESIZE);
  const size_t first = (size_t)(luaL_checknumber(L, 1) * (double)page_bytes);
  const size_t end = (size_t)(luaL_checknumber(L, 2) * (double)page_bytes);
  char marks[4];
  char *pages = memory_map(sizeof marks * page_bytes);
  memset(pages, 'x', sizeof marks * page_bytes);
  memory_discard(pages + first, end - first);
  for (size_t i = 0; i < sizeof marks; i++)
    marks[i] = pages[i * page_bytes] == 0 ? '0' : 'x';
  memory_unmap(pages, sizeof marks * page_bytes);
  lua_pushlstring(L, marks, sizeof marks);
  return 1;
}

static int check(lua_State *L) {
  CHECK(lua_toboolean(L, 1));
  return 0;
}

int luaopen_native_base(lua_State *L) {
  static const luaL_Reg functions[] = {
      {"buffer", buffer_new}, {"error_text", error_text},     {"status_names", status_names}, {"check", check},
      {"exhaust", exhaust},   {"cgroup_limit", cgroup_limit}, {"discard", discard},           {NULL, NULL},
  };
  lua_register_type(L, buffer_type, buffer_methods);
  luaL_newlib(L, functions);
  return 1;
}
