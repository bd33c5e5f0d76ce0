/* sim.walk(t): iterates over the fields of a table in a fixed order: numbers first, then strings in byte order. It
 * ignores metamethods. It is written in C for speed, because kvserver.scenario.run.sandbox calls it often on small
 * tables.
 *
 * Returns:
 *   - true if Lua's `next` already returns the fields in this order;
 *   - nil if a key is neither a positive integer nor a string;
 *   - nil if more than REST_MAX keys are outside the sequence 1 .. n;
 *   - an iterator in all other cases. */
#include <lauxlib.h>
#include <string.h>

#include "base/bytes.h"
#include "lab/bindings/lua_sim.h"

enum { REST_MAX = 32 };

struct key {
  bool is_number;
  lua_Integer number;
  struct bytes string; /* the key, if it is a string; owned by the Lua table */
};

struct keys {
  lua_Integer count; /* length of the sequence: the keys 1 .. count were found in order */
  struct key rest[REST_MAX];
  int rest_count;
  bool order_differs; /* the sorted order differs from the order of `next` */
};

static bool is_before(const struct key *a, const struct key *b) {
  if (a->is_number || b->is_number) return a->is_number && (!b->is_number || a->number < b->number);
  size_t a_len = a->string.len, b_len = b->string.len;
  int order = memcmp(a->string.data, b->string.data, a_len < b_len ? a_len : b_len);
  return order != 0 ? order < 0 : a_len < b_len;
}

static bool insert(struct keys *keys, const struct key *key) {
  if (keys->rest_count == REST_MAX) return false;
  int place = keys->rest_count++;
  for (; place > 0 && is_before(key, &keys->rest[place - 1]); place--) {
    keys->rest[place] = keys->rest[place - 1];
    keys->order_differs = true;
  }
  keys->rest[place] = *key;
  return true;
}

/* Adds the key at `index` to `keys`. An integer key that does not extend the sequence 1 .. n is stored in `rest`.
 * Returns false if the key is not supported or `rest` is full. */
static bool add_key(lua_State *L, int index, struct keys *keys) {
  struct key key = {.is_number = lua_isinteger(L, index)};
  if (lua_type(L, index) == LUA_TSTRING) {
    size_t len;
    const char *string = lua_tolstring(L, index, &len);
    key.string = bytes_make(string, len);
    return insert(keys, &key);
  }
  if (!key.is_number) return false;
  key.number = lua_tointeger(L, index);
  if (key.number != keys->count + 1) return key.number >= 1 && insert(keys, &key);
  keys->count++;
  if (keys->rest_count > 0) keys->order_differs = true;
  return true;
}

static void push_rest(lua_State *L, const struct keys *keys) {
  lua_createtable(L, keys->rest_count, 0);
  for (int i = 0; i < keys->rest_count; i++) {
    const struct key *key = &keys->rest[i];
    if (key->is_number) {
      lua_pushinteger(L, key->number);
    } else {
      lua_pushlstring(L, (const char *)key->string.data, key->string.len);
    }
    lua_rawseti(L, -2, i + 1);
  }
}

enum { WALKED = 1, REST, COUNT, PLACE, UPVALUES = PLACE };

/* The iterator. Skips fields that were cleared during the iteration. */
static int next_field(lua_State *L) {
  lua_Integer count = lua_tointeger(L, lua_upvalueindex(COUNT)), place = lua_tointeger(L, lua_upvalueindex(PLACE));
  for (;;) {
    lua_settop(L, 0);
    if (++place <= count) {
      lua_pushinteger(L, place);
    } else if (lua_rawgeti(L, lua_upvalueindex(REST), place - count) == LUA_TNIL) {
      return 1;
    }
    lua_pushvalue(L, 1);
    if (lua_rawget(L, lua_upvalueindex(WALKED)) != LUA_TNIL) break;
  }
  lua_pushinteger(L, place);
  lua_replace(L, lua_upvalueindex(PLACE));
  return 2;
}

int lua_sim_walk(lua_State *L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  struct keys keys;
  keys.count = 0;
  keys.rest_count = 0;
  keys.order_differs = false;
  lua_settop(L, 1);
  for (lua_pushnil(L); lua_next(L, 1) != 0; lua_pop(L, 1)) {
    if (!add_key(L, 2, &keys)) return 0;
  }
  if (!keys.order_differs) {
    lua_pushboolean(L, true);
    return 1;
  }
  push_rest(L, &keys);
  lua_pushinteger(L, keys.count);
  lua_pushinteger(L, 0);
  lua_pushcclosure(L, next_field, UPVALUES);
  return 1;
}
