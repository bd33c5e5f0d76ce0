/* The records of comparison.h, and their functions for lua/kvserver/admin/transfer/comparison.lua:
 *
 *   add_stored(sorter, key, value, flags) adds a key of the cluster, as its real bytes
 *   add_expiring(sorter, key) adds that this key has a TTL or a lease
 *   changes(sorter, on_repeated) -> an iterator over the keys in byte order. It returns a key, what an import does to
 *       it, and its first position in the file. on_repeated(key, line, first_line, is_same) is called for each further
 *       line that has the key */
#include "base/hash.h"
#include "script/bindings/lua_values.h"
#include "script/bindings/transfer/comparison.h"
#include "script/bindings/transfer/sorter.h"
#include "script/bindings/transfer/transfer.h"

/* A record is the key, a NUL, the origin, and three numbers: the line, the hash of the content, and the position. In
 * the key, the bytes 0 and 1 become 1 1 and 1 2. These escapes and the big-endian numbers keep the order. */
enum { ESCAPE = 1, NUMBER_BYTES = 8, TAIL_BYTES = 2 + 3 * NUMBER_BYTES };

struct record {
  struct bytes escaped_key;
  enum origin origin;
  uint64_t line, hash, position;
};

static uint8_t *store_number(uint8_t *at, uint64_t number) {
  return le_store(at, __builtin_bswap64(number), NUMBER_BYTES);
}

static uint64_t load_number(const uint8_t *numbers, size_t index) {
  return __builtin_bswap64(le_load(numbers + index * NUMBER_BYTES, NUMBER_BYTES));
}

/* A key with a TTL never equals a stored key, because the import starts its TTL again. */
static uint64_t hash_of(const struct compared_key *key) {
  const uint64_t hash = hash64_of(key->value, 0);
  if (key->flags.len == 0 && key->ttl_ms.len == 0) return hash;
  return hash64_of(key->ttl_ms, hash64_of(key->flags, hash));
}

void comparison_add(lua_State *L, int sorter, const struct compared_key *key, struct buffer *scratch) {
  const struct bytes name = key->key;
  buffer_clear(scratch);
  uint8_t *at = buffer_reserve(scratch, 2 * name.len + TAIL_BYTES);
  for (size_t i = 0; i < name.len; i++) {
    const uint8_t byte = name.data[i];
    if (byte <= ESCAPE) *at++ = ESCAPE;
    *at++ = byte <= ESCAPE ? (uint8_t)(byte + 1) : byte;
  }
  *at++ = 0;
  *at++ = (uint8_t)key->origin;
  at = store_number(store_number(store_number(at, key->line), hash_of(key)), key->position);
  sorter_add(L, sorter, bytes_make(scratch->data, (size_t)(at - scratch->data)));
}

static bool first_record(lua_State *L, int sorter, struct record *out) {
  struct bytes bytes;
  if (!sorter_first(L, sorter, &bytes)) return false;
  if (bytes.len < TAIL_BYTES) luaL_error(L, "the sorter has other texts than the records of keys");
  const uint8_t *tail = bytes.data + bytes.len - TAIL_BYTES, *numbers = tail + 2;
  *out = (struct record){bytes_make(bytes.data, bytes.len - TAIL_BYTES), (enum origin)tail[1], load_number(numbers, 0),
                         load_number(numbers, 1), load_number(numbers, 2)};
  return true;
}

static void push_key(lua_State *L, struct bytes escaped) {
  luaL_Buffer key;
  luaL_buffinit(L, &key);
  for (const uint8_t *found; (found = memchr(escaped.data, ESCAPE, escaped.len)) != NULL;) {
    const size_t before = (size_t)(found - escaped.data);
    if (before + 1 == escaped.len) break;
    luaL_addlstring(&key, (const char *)escaped.data, before);
    luaL_addchar(&key, (char)(found[1] - 1));
    escaped = bytes_make(found + 2, escaped.len - before - 2);
  }
  luaL_addlstring(&key, (const char *)escaped.data, escaped.len);
  luaL_pushresult(&key);
}

/* ---- functions for Lua ---- */

enum { UPVALUE_SCRATCH = 1, UPVALUE_SORTER, UPVALUE_ON_REPEATED };

static int next_change(lua_State *L) {
  const int sorter = lua_upvalueindex(UPVALUE_SORTER);
  struct record first, next;
  if (!first_record(L, sorter, &first)) return 0;
  push_key(L, first.escaped_key);
  const int key = lua_gettop(L);
  struct buffer *escaped_key = lua_touserdata(L, lua_upvalueindex(UPVALUE_SCRATCH));
  buffer_clear(escaped_key);
  buffer_append_bytes(escaped_key, first.escaped_key);
  const char *change = first.origin == ORIGIN_FILE ? "added" : "removed";
  for (;;) {
    sorter_drop_first(L, sorter);
    if (!first_record(L, sorter, &next) || !bytes_equal(next.escaped_key, buffer_view(escaped_key))) break;
    if (next.origin == ORIGIN_FILE) {
      lua_pushvalue(L, lua_upvalueindex(UPVALUE_ON_REPEATED));
      lua_pushvalue(L, key);
      lua_pushinteger(L, (lua_Integer)next.line);
      lua_pushinteger(L, (lua_Integer)first.line);
      lua_pushboolean(L, next.hash == first.hash);
      lua_call(L, 4, 0);
    } else if (first.origin == ORIGIN_FILE) {
      change = next.origin == ORIGIN_STORED && next.hash == first.hash ? "unchanged" : "changed";
    }
  }
  lua_pushstring(L, change);
  lua_pushinteger(L, (lua_Integer)first.position);
  return 3;
}

static int open_changes(lua_State *L) {
  luaL_checkudata(L, 1, SORTER_TYPE);
  luaL_checktype(L, 2, LUA_TFUNCTION);
  lua_settop(L, 2);
  lua_buffer_push(L);
  lua_insert(L, UPVALUE_SCRATCH);
  lua_pushcclosure(L, next_change, UPVALUE_ON_REPEATED);
  return 1;
}

static int add_from_cluster(lua_State *L, struct compared_key key) {
  luaL_checkudata(L, 1, SORTER_TYPE);
  key.key = lua_check_bytes(L, 2);
  comparison_add(L, 1, &key, lua_touserdata(L, lua_upvalueindex(UPVALUE_SCRATCH)));
  return 0;
}

static int add_stored(lua_State *L) {
  struct compared_key key = {.origin = ORIGIN_STORED, .value = lua_check_bytes(L, 3)};
  if (!lua_isnoneornil(L, 4)) key.flags = lua_check_bytes(L, 4);
  return add_from_cluster(L, key);
}

static int add_expiring(lua_State *L) {
  return add_from_cluster(L, (struct compared_key){.origin = ORIGIN_EXPIRES, .value = bytes_of("")});
}

void lua_transfer_add_comparison(lua_State *L) {
  static const luaL_Reg functions[] = {
      {"add_stored", add_stored}, {"add_expiring", add_expiring}, {"changes", open_changes}, {NULL, NULL}};
  lua_buffer_push(L);
  luaL_setfuncs(L, functions, 1);
}
