/* native.past: the revisions, previous entries and overlays of a state machine of native.kvsm. An entry is the text
 * "KEY=VALUE CREATED MODIFIED WRITES LEASE".
 *
 *   past.info(sm) -> {last_change =, mark =, map_bytes =}; with a history also start, past_start, bytes, previous_bytes
 *   past.work(sm, encoded_command) -> its estimated work
 *   past.previous(sm, after [, meanwhile]) -> for each change, the previous entry, or false if it is lost
 *   past.has_filter(sm, number) -> whether the key filter describes this record
 *   past.read(sm, options) -> {ascending = entries, descending = entries, count =, first = entry | nil, steps =}
 *                             | nil, "compacted" | "memory"
 *
 * The options are: first, before (a range; default: all keys), at, hidden = {{first =, before =}, ...}, memory_bytes,
 * and is_before (for kvsm_view_take_before). The function `meanwhile` is called after the cursor of the history was
 * placed, and before each step. It must not raise an error. */
#include <lauxlib.h>

#include "kvsm.h"
#include "kvsm/kvsm_internal.h"
#include "kvsm/overlay.h"
#include "kvsm/work.h"
#include "script/bindings/lua_values.h"

int luaopen_native_past(lua_State *L);

static void push_entry(lua_State *L, const struct entry *entry) {
  const struct key_versions *versions = &entry->versions;
  lua_pushlstring(L, (const char *)entry->key.data, entry->key.len);
  lua_pushliteral(L, "=");
  lua_pushlstring(L, (const char *)entry->value.data, entry->value.len);
  lua_pushfstring(L, " %I %I %I %I", (lua_Integer)versions->created, (lua_Integer)versions->modified,
                  (lua_Integer)versions->writes, (lua_Integer)versions->lease);
  lua_concat(L, 4);
}

static int past_info(lua_State *L) {
  struct kvsm *sm = lua_kvsm_check(L);
  const struct history *history = kvsm_history(sm);
  lua_newtable(L);
  lua_set_integer(L, "last_change", kvsm_revisions(sm).last_change);
  lua_set_integer(L, "mark", kvsm_revisions(sm).mark);
  lua_set_integer(L, "map_bytes", kvmap_bytes(sm->state->entries));
  if (history == NULL) return 1;
  lua_set_integer(L, "start", history_start(history));
  lua_set_integer(L, "past_start", history_past_start(history));
  lua_set_integer(L, "bytes", history_bytes(history));
  lua_set_integer(L, "previous_bytes", history_previous_bytes(history));
  return 1;
}

static int past_work(lua_State *L) {
  lua_pushinteger(L, (lua_Integer)kvsm_command_work(lua_kvsm_check(L), lua_check_bytes(L, 2), 0, UINT32_MAX));
  return 1;
}

static int past_previous(lua_State *L) {
  const struct history *history = kvsm_history(lua_kvsm_check(L));
  struct history_cursor cursor = history_seek(history, (uint64_t)luaL_checkinteger(L, 2));
  struct change change;
  struct entry entry;
  if (lua_gettop(L) == 3) lua_call(L, 0, 0);
  lua_newtable(L);
  for (lua_Integer at = 1; history_next(history, &cursor, UINT64_MAX, &change); at++) {
    if (history_previous(history, cursor.index, &change, &entry))
      push_entry(L, &entry);
    else
      lua_pushboolean(L, false);
    lua_seti(L, -2, at);
  }
  return 1;
}

static int past_has_filter(lua_State *L) {
  struct history_cursor cursor = {.number = (uint64_t)luaL_checkinteger(L, 2)};
  lua_pushboolean(L, history_skip(kvsm_history(lua_kvsm_check(L)), NULL, 0, &cursor, &(size_t){0}));
  return 1;
}

/* The bounds borrow from the table. */
static struct key_range range_of(lua_State *L, int table) {
  struct key_range range = {bytes_of(""), KEY_RANGE_NO_END};
  if (lua_getfield(L, table, "first") != LUA_TNIL) range.first = lua_check_bytes(L, -1);
  if (lua_getfield(L, table, "before") != LUA_TNIL) range.end = lua_check_bytes(L, -1);
  lua_pop(L, 2);
  return range;
}

static void push_walks(lua_State *L, const struct kvsm_view *view, const struct overlay *overlay,
                       struct key_range range) {
  struct key_walk walk;
  struct entry entry;
  uint64_t count = 0;
  lua_newtable(L);
  for (int descends = 0; descends < 2; descends++) {
    lua_Integer at = 0;
    lua_newtable(L);
    key_walk_begin(&walk, view, overlay, range, descends == 1);
    for (enum key_walk_step step; (step = key_walk_next(&walk, &entry)) != WALK_END;) {
      if (step == WALK_SKIPPED) continue;
      push_entry(L, &entry);
      lua_seti(L, -2, ++at);
    }
    lua_setfield(L, -2, descends == 1 ? "descending" : "ascending");
  }
  key_walk_begin(&walk, view, overlay, range, false);
  while (key_walk_count(&walk, &count))
    continue;
  lua_set_integer(L, "count", count);
  if (!key_range_has(range, range.first) || !overlay_get(overlay, view, range.first, &entry)) return;
  push_entry(L, &entry);
  lua_setfield(L, -2, "first");
}

static int past_read(lua_State *L) {
  struct kvsm *sm = lua_kvsm_check(L);
  struct key_range range = range_of(L, 2);
  lua_getfield(L, 2, "memory_bytes");
  struct share share = {.max = (uint64_t)luaL_optinteger(L, -1, LUA_MAXINTEGER)};
  struct read_memory memory = {.share = &share};
  struct overlay overlay = {.memory = &memory};
  struct kvsm_view *view = lua_getfield(L, 2, "is_before") != LUA_TNIL ? kvsm_view_take_before(sm) : kvsm_view_take(sm);
  enum rewind_progress progress = REWIND_DONE;
  uint64_t steps = 0;
  struct catalog *catalog = catalog_create();
  while (catalog_count_scan(catalog) < 10) /* only repeated reads use the catalog */
    continue;
  if (lua_getfield(L, 2, "hidden") != LUA_TNIL)
    for (lua_Integer at = 1; lua_geti(L, -1, at) != LUA_TNIL; at++, lua_pop(L, 1))
      overlay_hide(&overlay, range_of(L, lua_gettop(L)));
  if (lua_getfield(L, 2, "at") != LUA_TNIL) {
    struct rewind rewind = rewind_begin(kvsm_history(sm), catalog, view, (uint64_t)lua_tointeger(L, -1), range);
    for (progress = REWIND_MORE; progress == REWIND_MORE; steps++) {
      lua_settop(L, 2);
      if (lua_getfield(L, 2, "meanwhile") != LUA_TNIL) lua_call(L, 0, 0);
      progress = rewind_step(&rewind, &overlay, &(size_t){0});
    }
  }
  if (progress == REWIND_DONE) {
    push_walks(L, view, &overlay, range);
    lua_set_integer(L, "steps", steps);
  } else {
    lua_pushnil(L);
    lua_pushstring(L, progress == REWIND_COMPACTED ? "compacted" : "memory");
  }
  catalog_destroy(catalog);
  overlay_deinit(&overlay);
  read_memory_deinit(&memory); /* checks that all memory was released */
  kvsm_view_release(sm, view);
  return progress == REWIND_DONE ? 1 : 2;
}

int luaopen_native_past(lua_State *L) {
  static const luaL_Reg functions[] = {{"info", past_info},
                                       {"work", past_work},
                                       {"previous", past_previous},
                                       {"read", past_read},
                                       {"has_filter", past_has_filter},
                                       {NULL, NULL}};
  luaL_newlib(L, functions);
  return 1;
}
