/* The records of comparison.h, and their functions for lua/kvserver/admin/transfer/comparison.lua:
 *
 *   add_stored(sorter, key, value, modified, flags, expires) adds a key of the cluster, as its real bytes
 *   changes(sorter, on_repeated) -> an iterator over the keys in byte order. It returns the spelling of a key, what an
 *       import does to it, its first position in the file, and its version in the cluster.
 *       on_repeated(spelling, line, first_line, is_same) is called for each further line that has the key
 *   counts(sorter, on_repeated) -> a similar iterator that returns only how many keys each of its steps has passed */
#include "base/hash.h"
#include "script/bindings/lua_values.h"
#include "script/bindings/transfer/comparison.h"
#include "script/bindings/transfer/sorter.h"
#include "script/bindings/transfer/transfer.h"
#include "types/key.h"

/* A record is the key, a NUL, the origin, and three numbers: the line, the hash of the content, and the position or
 * the version. In the key, the bytes 0 and 1 become 1 1 and 1 2. These escapes and the big-endian numbers keep the order. */
enum { ESCAPE = 1, NUMBER_BYTES = 8, TAIL_BYTES = 2 + 3 * NUMBER_BYTES };
enum { KEYS_PER_COUNT = 10000 };

struct record {
  struct bytes escaped_key;
  enum origin origin;
  uint64_t line, hash, position_or_version;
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
    uint8_t byte = name.data[i];
    if (byte <= ESCAPE) {
      *at++ = ESCAPE;
      byte++;
    }
    *at++ = byte;
  }
  *at++ = 0;
  *at++ = (uint8_t)key->origin;
  at = store_number(store_number(store_number(at, key->line), hash_of(key)),
                    key->origin == ORIGIN_FILE ? key->position : key->modified);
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

/* ---- functions for Lua ---- */

enum { UPVALUE_SCRATCH = 1, UPVALUE_SPELLING, UPVALUE_ESCAPED_KEY, UPVALUE_SORTER, UPVALUE_ON_REPEATED };

static struct buffer *buffer_at(lua_State *L, int upvalue) {
  return lua_touserdata(L, lua_upvalueindex(upvalue));
}

/* Pushes the spelling of the key of take_key. */
static void push_key(lua_State *L) {
  const struct bytes escaped = buffer_view(buffer_at(L, UPVALUE_ESCAPED_KEY));
  uint8_t *key = buffer_reserve(buffer_at(L, UPVALUE_SCRATCH), escaped.len);
  size_t bytes = 0;
  for (size_t i = 0; i < escaped.len; i++)
    key[bytes++] =
        escaped.data[i] == ESCAPE && i + 1 < escaped.len ? (uint8_t)(escaped.data[++i] - 1) : escaped.data[i];
  lua_push_bytes(L, key_spell(bytes_make(key, bytes), buffer_at(L, UPVALUE_SPELLING)));
}

/* Takes the records of the next key. Returns what an import does to this key; NULL if there is none. */
static const char *take_key(lua_State *L, uint64_t *position, uint64_t *modified) {
  const int sorter = lua_upvalueindex(UPVALUE_SORTER);
  struct record first, next;
  if (!first_record(L, sorter, &first)) return NULL;
  struct buffer *escaped_key = buffer_at(L, UPVALUE_ESCAPED_KEY);
  buffer_clear(escaped_key);
  buffer_append_bytes(escaped_key, first.escaped_key);
  *position = first.origin == ORIGIN_FILE ? first.position_or_version : 0;
  *modified = first.origin == ORIGIN_FILE ? 0 : first.position_or_version;
  for (const char *change = first.origin == ORIGIN_FILE ? "added" : "removed";;) {
    sorter_drop_first(L, sorter);
    if (!first_record(L, sorter, &next) || !bytes_equal(next.escaped_key, buffer_view(escaped_key))) return change;
    if (next.origin == ORIGIN_FILE) {
      lua_pushvalue(L, lua_upvalueindex(UPVALUE_ON_REPEATED));
      push_key(L);
      lua_pushinteger(L, (lua_Integer)next.line);
      lua_pushinteger(L, (lua_Integer)first.line);
      lua_pushboolean(L, next.hash == first.hash);
      lua_call(L, 4, 0);
    } else if (first.origin == ORIGIN_FILE) {
      *modified = next.position_or_version;
      change = next.origin == ORIGIN_PERMANENT && next.hash == first.hash ? "unchanged" : "changed";
    }
  }
}

static int next_change(lua_State *L) {
  uint64_t position, modified;
  const char *change = take_key(L, &position, &modified);
  if (change == NULL) return 0;
  push_key(L);
  lua_pushstring(L, change);
  lua_pushinteger(L, (lua_Integer)position);
  lua_pushinteger(L, (lua_Integer)modified);
  return 4;
}

static int next_count(lua_State *L) {
  lua_Integer count = 0;
  for (uint64_t position, modified; count < KEYS_PER_COUNT && take_key(L, &position, &modified) != NULL;)
    count++;
  lua_pushinteger(L, count);
  return count > 0 ? 1 : 0;
}

static int push_iterator(lua_State *L, lua_CFunction next) {
  luaL_checkudata(L, 1, SORTER_TYPE);
  luaL_checktype(L, 2, LUA_TFUNCTION);
  lua_settop(L, 2);
  while (lua_gettop(L) < UPVALUE_ON_REPEATED) {
    lua_buffer_push(L);
    lua_insert(L, 1);
  }
  lua_pushcclosure(L, next, UPVALUE_ON_REPEATED);
  return 1;
}

static int open_changes(lua_State *L) {
  return push_iterator(L, next_change);
}

static int open_counts(lua_State *L) {
  return push_iterator(L, next_count);
}

static int add_stored(lua_State *L) {
  luaL_checkudata(L, 1, SORTER_TYPE);
  struct compared_key key = {.origin = lua_toboolean(L, 6) ? ORIGIN_EXPIRING : ORIGIN_PERMANENT};
  key.key = lua_check_bytes(L, 2);
  key.value = lua_check_bytes(L, 3);
  key.modified = lua_check_natural(L, 4);
  if (!lua_isnoneornil(L, 5)) key.flags = lua_check_bytes(L, 5);
  comparison_add(L, 1, &key, lua_touserdata(L, lua_upvalueindex(UPVALUE_SCRATCH)));
  return 0;
}

void lua_transfer_add_comparison(lua_State *L) {
  static const luaL_Reg functions[] = {
      {"add_stored", add_stored}, {"changes", open_changes}, {"counts", open_counts}, {NULL, NULL}};
  lua_buffer_push(L);
  luaL_setfuncs(L, functions, 1);
}
