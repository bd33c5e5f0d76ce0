/* kvserver.log: the log of the process, in Lua.
 *
 *   configure(level, format)                       `level`: debug, info, warn, error or none; `format`: logfmt or json
 *   write(level, module, event, {key = value...})  writes a log line with at most 8 fields. Values are strings
 *                                                  or non-negative integers
 *   audit(event, {key = value...})                 records an administrative action in the audit log
 *   disable_audit()                                turns the audit log off (log_disable_audit)
 *   say(text [, level])                            writes a message to the user (log_say)
 *   journal_prefix(level) -> text                  the prefix for a line on stderr (base/journal.h)
 *   print(line) -> false when stdout is full       writes `line`, which must end with a newline, to stdout
 *   recent([count [, pattern]]) -> {line, ...}     the newest lines in memory that match the Lua pattern, oldest first,
 *                                                  without newlines; at most `count` (default: all, about 1000) */
#include "script/bindings/bindings.h"

#include "base/journal.h"
#include "base/log.h"
#include "script/bindings/lua_values.h"

#include <lauxlib.h>

enum { FIELDS_MAX = 8 };

static const char *const level_names[] = {"debug", "info", "warn", "error", NULL}; /* indexed by enum log_level */
static const char *const format_names[] = {"logfmt", "json", NULL};                /* indexed by enum log_format */

static int configure(lua_State *L) {
  static const char *const names[] = {"debug", "info", "warn", "error", "none", NULL};
  static const enum log_level levels[] = {LOG_LEVEL_DEBUG, LOG_LEVEL_INFO, LOG_LEVEL_WARN, LOG_LEVEL_ERROR,
                                          LOG_LEVEL_NONE};
  enum log_level level = levels[luaL_checkoption(L, 1, NULL, names)];
  enum log_format format = (enum log_format)luaL_checkoption(L, 2, NULL, format_names);
  log_configure(level, format);
  return 0;
}

/* Converts the key and the value at the top of the stack to a log field. Leaves them on the stack. */
static struct log_field check_field(lua_State *L) {
  if (lua_type(L, -2) != LUA_TSTRING) luaL_error(L, "log fields: keys must be strings");
  const char *key = lua_tostring(L, -2);
  if (lua_type(L, -1) == LUA_TSTRING)
    return log_field_of_bytes(key, bytes_make(lua_tostring(L, -1), lua_rawlen(L, -1)));
  if (!lua_isinteger(L, -1) || lua_tointeger(L, -1) < 0) {
    luaL_error(L, "log field %s: expected a string or a non-negative integer, got %s", key,
               luaL_tolstring(L, -1, NULL));
  }
  return LOG_U64(key, lua_tointeger(L, -1));
}

/* Reads the optional table of log fields at `index`, and returns the number of fields. The table keeps the strings of
 * the fields alive. */
static size_t check_fields(lua_State *L, int index, struct log_field fields[FIELDS_MAX]) {
  size_t count = 0;
  if (lua_isnoneornil(L, index)) return 0;
  luaL_checktype(L, index, LUA_TTABLE);
  lua_pushnil(L);
  while (lua_next(L, index) != 0) {
    if (count == FIELDS_MAX) return (size_t)luaL_error(L, "log fields: expected at most %d fields", FIELDS_MAX);
    fields[count++] = check_field(L);
    lua_pop(L, 1);
  }
  return count;
}

static int write_line(lua_State *L) {
  enum log_level level = (enum log_level)luaL_checkoption(L, 1, NULL, level_names);
  const char *module = luaL_checkstring(L, 2);
  const char *event = luaL_checkstring(L, 3);
  struct log_field fields[FIELDS_MAX];
  size_t count = check_fields(L, 4, fields);
  log_write(level, module, event, fields, count);
  return 0;
}

static int audit(lua_State *L) {
  const char *event = luaL_checkstring(L, 1);
  struct log_field fields[FIELDS_MAX];
  size_t count = check_fields(L, 2, fields);
  log_audit(LOG_AUDIT_ACT, event, fields, count);
  return 0;
}

static int disable_audit(lua_State *L) {
  (void)L;
  log_disable_audit();
  return 0;
}

static int say(lua_State *L) {
  log_say((enum log_level)luaL_checkoption(L, 2, "info", level_names), lua_check_bytes(L, 1));
  return 0;
}

static int prefix(lua_State *L) {
  lua_pushstring(L, journal_prefix((enum log_level)luaL_checkoption(L, 1, NULL, level_names)));
  return 1;
}

static int print_line(lua_State *L) {
  lua_pushboolean(L, log_print(lua_check_bytes(L, 1)));
  return 1;
}

/* Returns whether the line at the top of the stack matches the Lua pattern at the index `pattern`. nil matches every
 * line. */
static bool matches(lua_State *L, int pattern) {
  if (lua_isnil(L, pattern)) return true;
  lua_getfield(L, -1, "find");
  lua_pushvalue(L, -2);
  lua_pushvalue(L, pattern);
  lua_call(L, 2, 1);
  bool found = !lua_isnil(L, -1);
  lua_pop(L, 1);
  return found;
}

static size_t line_start(struct bytes text, size_t end) {
  size_t start = end - 1;
  while (start > 0 && text.data[start - 1] != '\n')
    start--;
  return start;
}

static void reverse(lua_State *L, lua_Integer count) {
  for (lua_Integer low = 1, high = count; low < high; low++, high--) {
    lua_rawgeti(L, -1, low);
    lua_rawgeti(L, -2, high);
    lua_rawseti(L, -3, low);
    lua_rawseti(L, -2, high);
  }
}

static int recent(lua_State *L) {
  lua_Integer count_max = luaL_optinteger(L, 1, LOG_RECENT_LINES_MAX);
  luaL_argcheck(L, count_max >= 0, 1, "expected 0 or more");
  if (!lua_isnoneornil(L, 2)) luaL_checkstring(L, 2);
  lua_settop(L, 2);
  struct buffer *copy = lua_buffer_push(L); /* matching can raise an error, so it must not run under the log's lock */
  log_append_recent(copy);
  struct bytes text = buffer_view(copy);
  lua_Integer count = 0;
  lua_newtable(L);
  for (size_t end = text.len, start; end > 0 && count < count_max; end = start) {
    start = line_start(text, end);
    lua_pushlstring(L, (const char *)text.data + start, end - 1 - start);
    if (matches(L, 2))
      lua_rawseti(L, -2, ++count);
    else
      lua_pop(L, 1);
  }
  reverse(L, count);
  return 1;
}

int luaopen_kvserver_log(lua_State *L) {
  static const luaL_Reg functions[] = {{"configure", configure},
                                       {"write", write_line},
                                       {"recent", recent},
                                       {"say", say},
                                       {"audit", audit},
                                       {"disable_audit", disable_audit},
                                       {"print", print_line},
                                       {"journal_prefix", prefix},
                                       {NULL, NULL}};
  luaL_newlib(L, functions);
  return 1;
}
