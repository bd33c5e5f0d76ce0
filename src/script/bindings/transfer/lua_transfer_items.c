/* Checks the keys of an imported file, and converts each to an ITEM: a step (step.h) with one write, which has no
 * condition yet. The POSITION of an item counts from 1 in the order of the file.
 *
 *   collector(input, sorter, options) -> three functions. `sorter` gets the records of comparison.h
 *       add(line, key, value, flags, ttl_ms) is the function `emit` of a format
 *       count() -> the number of items so far
 *       finish() passes the last items on -> whether the keys were ascending; whether all began with the prefix
 *   LARGE_BYTES: the size from which the copies of a value are collected at once
 *   conditions() -> an empty table of conditions
 *       conditions:add(position, modified)
 *       conditions:select(items, first_position) -> the items that have a condition, with it; and their number
 *
 * The options of a collector:
 *
 *   prefix                  the bytes to put before each key
 *   ignores_ttl
 *   block_bytes, block_items   the items are passed on in blocks of about this size
 *   on_items(items, count, has_flags, is_first_binary)   gets each block. A key with flags has its own block, and so
 *                           does the first binary key
 *   on_largest(part, bytes, line, key, value, flags, ttl_ms)   gets each "key", "value" or "step" that is larger than
 *                           all before
 *   on_key(line, bytes, spelling)   is optional, and can refuse a key by raising an error */
#include "script/bindings/lua_values.h"
#include "script/bindings/transfer/comparison.h"
#include "script/bindings/transfer/reader.h"
#include "script/bindings/transfer/sorter.h"
#include "script/bindings/transfer/step.h"
#include "script/bindings/transfer/transfer.h"
#include "types/json.h"
#include "types/key.h"

enum {
  TTL_MS_MIN = 500,      /* as in the HTTP API */
  KEY_BYTES_MAX = 65535, /* no node accepts more */
  LARGE_BYTES = 4 << 20  /* the garbage from copies of a larger value would dominate the memory */
};
static const uint64_t ttl_ms_max = 315360000000;
static const char collector_type[] = "kvserver.transfer.collector", conditions_type[] = "kvserver.transfer.conditions";

enum { UPVALUE_COLLECTOR = 1, UPVALUE_READER, UPVALUE_SORTER, UPVALUE_OPTIONS, UPVALUES = UPVALUE_OPTIONS };
enum { ARG_LINE = 1, ARG_KEY, ARG_VALUE, ARG_FLAGS, ARG_TTL_MS };
enum part { PART_KEY, PART_VALUE, PART_STEP, PARTS };

struct collector {
  bool ignores_ttl, has_on_key;
  size_t block_bytes, block_items;
  struct buffer prefix;

  struct buffer key, previous_key; /* real bytes, with the prefix */
  struct buffer spelling, record;  /* scratch space */
  struct buffer block;
  size_t items_in_block;

  uint64_t count;
  bool has_binary_key, is_sorted, repeats_prefix;
  size_t largest[PARTS];
};

/* ---- collectors ---- */

static struct collector *collector_of(lua_State *L) {
  return lua_touserdata(L, lua_upvalueindex(UPVALUE_COLLECTOR));
}

static void push_callback(lua_State *L, const char *name) {
  lua_getfield(L, lua_upvalueindex(UPVALUE_OPTIONS), name);
}

static void pass_block(lua_State *L, struct collector *collector, bool has_flags, bool is_first_binary) {
  if (collector->items_in_block == 0) return;
  push_callback(L, "on_items");
  lua_buffer_push_string(L, &collector->block);
  lua_pushinteger(L, (lua_Integer)collector->items_in_block);
  lua_pushboolean(L, has_flags);
  lua_pushboolean(L, is_first_binary);
  buffer_shrink(&collector->block, LARGE_BYTES);
  collector->items_in_block = 0;
  lua_call(L, 4, 0);
}

/* Puts the real bytes of the key into `collector->key`, behind the prefix. Returns their spelling. */
static struct bytes read_key(const struct reader *reader, struct collector *collector, lua_Integer line,
                             struct bytes spelling) {
  lua_State *L = reader->L;
  struct buffer *key = &collector->key;
  const struct bytes prefix = buffer_view(&collector->prefix);
  buffer_clear(key);
  buffer_append_bytes(key, prefix);
  buffer_append_bytes(key, spelling);
  const char *error = key_is_text(spelling) ? NULL : key_unspell(key, prefix.len);
  if (error != NULL) reader_fail(reader, line, "the key %s: %s", reader_quote(reader, spelling), error);
  collector->repeats_prefix = collector->repeats_prefix && key->len >= 2 * prefix.len &&
                              bytes_equal(prefix, bytes_make(key->data + prefix.len, prefix.len));
  const struct bytes name = prefix.len == 0 ? spelling : key_spell(buffer_view(key), &collector->spelling);
  if (key->len > KEY_BYTES_MAX)
    reader_fail(reader, line, "%s: expected a key of up to %d bytes", reader_quote_key(reader, name), KEY_BYTES_MAX);
  if (collector->has_on_key) {
    push_callback(L, "on_key");
    lua_pushinteger(L, line);
    lua_buffer_push_string(L, key);
    lua_push_bytes(L, name);
    lua_call(L, 3, 0);
  }
  return name;
}

static uint64_t read_ttl(const struct reader *reader, lua_Integer line, struct bytes text) {
  struct bytes digits = text;
  while (digits.len > 1 && digits.data[0] == '0')
    digits = bytes_make(digits.data + 1, digits.len - 1);
  uint64_t ms;
  if (!json_number_u64(digits, ttl_ms_max, &ms) || ms < TTL_MS_MIN)
    reader_fail(reader, line, "ttl_ms: expected an integer from %d to %I, got %s", TTL_MS_MIN, (lua_Integer)ttl_ms_max,
                reader_quote(reader, text));
  return ms;
}

static void note_size(lua_State *L, struct collector *collector, enum part part, size_t bytes,
                      const struct step_write *item) {
  static const char *const names[PARTS] = {"key", "value", "step"};
  if (bytes <= collector->largest[part]) return;
  collector->largest[part] = bytes;
  push_callback(L, "on_largest");
  lua_pushstring(L, names[part]);
  lua_pushinteger(L, (lua_Integer)bytes);
  lua_pushvalue(L, ARG_LINE);
  lua_push_bytes(L, item->key);
  lua_pushvalue(L, ARG_VALUE);
  lua_pushvalue(L, ARG_FLAGS);
  lua_pushinteger(L, (lua_Integer)item->ttl_ms);
  lua_call(L, 7, 0);
}

static int add_key(lua_State *L) {
  lua_settop(L, ARG_TTL_MS);
  struct collector *collector = collector_of(L);
  const struct reader *reader = reader_at(L, lua_upvalueindex(UPVALUE_READER));
  const lua_Integer line = luaL_checkinteger(L, ARG_LINE);
  const struct bytes spelling = lua_check_bytes(L, ARG_KEY);
  struct compared_key key = {.origin = ORIGIN_FILE, .value = lua_check_bytes(L, ARG_VALUE), .line = (uint64_t)line};
  const bool has_flags = lua_toboolean(L, ARG_FLAGS), has_ttl = lua_toboolean(L, ARG_TTL_MS) && !collector->ignores_ttl;
  if (has_flags) key.flags = lua_check_bytes(L, ARG_FLAGS);
  if (has_ttl) key.ttl_ms = lua_check_bytes(L, ARG_TTL_MS);

  if (spelling.len == 0) reader_fail(reader, line, "the key is empty");
  reader_check_size(reader, line, key.value.len);
  const struct bytes name = read_key(reader, collector, line, spelling);
  key.key = buffer_view(&collector->key);
  const bool is_binary = name.len != key.key.len;
  if (is_binary && has_flags)
    reader_fail(reader, line, "%s: a binary key cannot have flags", reader_quote_key(reader, name));
  const uint64_t ttl_ms = has_ttl ? read_ttl(reader, line, key.ttl_ms) : 0;
  if (has_ttl && has_flags) reader_fail(reader, line, "a key cannot have both flags and ttl_ms");

  const bool is_first_binary = is_binary && !collector->has_binary_key;
  const bool has_own_block = has_flags || is_first_binary;
  collector->has_binary_key |= is_binary;
  if (has_own_block) pass_block(L, collector, false, false);
  if (key.value.len > LARGE_BYTES) lua_gc(L, LUA_GCCOLLECT);
  struct step_write item = {.action = STEP_PUT, .ttl_ms = ttl_ms, .key = name, .value = key.value, .flags = key.flags};
  note_size(L, collector, PART_STEP, step_choose_form(&item), &item);
  note_size(L, collector, PART_KEY, key.key.len, &item);
  note_size(L, collector, PART_VALUE, key.value.len, &item);
  step_append(&collector->block, &item);
  collector->items_in_block++;
  if (has_own_block)
    pass_block(L, collector, has_flags, is_first_binary);
  else if (collector->block.len >= collector->block_bytes || collector->items_in_block == collector->block_items)
    pass_block(L, collector, false, false);

  key.position = ++collector->count;
  comparison_add(L, lua_upvalueindex(UPVALUE_SORTER), &key, &collector->record);
  collector->is_sorted = collector->is_sorted && bytes_compare(buffer_view(&collector->previous_key), key.key) < 0;
  const struct buffer unused = collector->previous_key;
  collector->previous_key = collector->key;
  collector->key = unused;
  return 0;
}

static int count_items(lua_State *L) {
  lua_pushinteger(L, (lua_Integer)collector_of(L)->count);
  return 1;
}

static int finish(lua_State *L) {
  struct collector *collector = collector_of(L);
  pass_block(L, collector, false, false);
  buffer_deinit(&collector->block);
  lua_pushboolean(L, collector->is_sorted);
  lua_pushboolean(L, collector->repeats_prefix);
  return 2;
}

static int free_collector(lua_State *L) {
  struct collector *collector = luaL_checkudata(L, 1, collector_type);
  buffer_deinit(&collector->prefix);
  buffer_deinit(&collector->key);
  buffer_deinit(&collector->previous_key);
  buffer_deinit(&collector->spelling);
  buffer_deinit(&collector->record);
  buffer_deinit(&collector->block);
  return 0;
}

/* Pushes a field of the options of open_collector, and returns its index. */
static int option(lua_State *L, const char *name) {
  lua_getfield(L, 3, name);
  return lua_gettop(L);
}

static int open_collector(lua_State *L) {
  static const lua_CFunction functions[] = {add_key, count_items, finish};
  luaL_checkudata(L, 2, SORTER_TYPE);
  luaL_checktype(L, 3, LUA_TTABLE);
  lua_settop(L, 3);
  struct collector *collector = lua_newuserdatauv(L, sizeof *collector, 0);
  *collector = (struct collector){.is_sorted = true, .repeats_prefix = true};
  luaL_setmetatable(L, collector_type);
  reader_push(L, 1, READER_LINES_TYPE); /* only for the errors */
  const int top = lua_gettop(L);
  collector->ignores_ttl = lua_toboolean(L, option(L, "ignores_ttl"));
  collector->has_on_key = lua_toboolean(L, option(L, "on_key"));
  collector->block_bytes = (size_t)lua_check_natural(L, option(L, "block_bytes"));
  collector->block_items = (size_t)lua_check_natural(L, option(L, "block_items"));
  buffer_append_bytes(&collector->prefix, lua_check_bytes(L, option(L, "prefix")));
  lua_settop(L, top);
  for (size_t i = 0; i < sizeof functions / sizeof *functions; i++) {
    lua_pushvalue(L, top - 1);
    lua_pushvalue(L, top);
    lua_pushvalue(L, 2);
    lua_pushvalue(L, 3);
    lua_pushcclosure(L, functions[i], UPVALUES);
  }
  return lua_gettop(L) - top;
}

/* ---- conditions: buffers with a uint64_t for each position: 1 + its version, or 0 ---- */

static int add_condition(lua_State *L) {
  struct buffer *versions = luaL_checkudata(L, 1, conditions_type);
  const uint64_t position = lua_check_natural(L, 2), modified = lua_check_natural(L, 3);
  while (versions->len / sizeof modified <= position)
    buffer_append_le(versions, 0, sizeof modified);
  le_store(versions->data + position * sizeof modified, 1 + modified, sizeof modified);
  return 0;
}

static int select_items(lua_State *L) {
  const struct buffer *versions = luaL_checkudata(L, 1, conditions_type);
  struct bytes rest = lua_check_bytes(L, 2);
  uint64_t position = lua_check_natural(L, 3);
  struct buffer *selected = lua_buffer_push(L);
  lua_Integer count = 0;
  for (struct step_write item; position < versions->len / sizeof(uint64_t) && step_take(&rest, &item); position++) {
    const uint64_t stored = le_load(versions->data + position * sizeof stored, sizeof stored);
    if (stored == 0) continue;
    item.is_conditional = true;
    item.modified = stored - 1;
    step_append(selected, &item);
    count++;
  }
  lua_buffer_push_string(L, selected);
  buffer_deinit(selected);
  lua_pushinteger(L, count);
  return 2;
}

static int free_conditions(lua_State *L) {
  buffer_deinit(luaL_checkudata(L, 1, conditions_type));
  return 0;
}

static int open_conditions(lua_State *L) {
  buffer_init(lua_newuserdatauv(L, sizeof(struct buffer), 0));
  luaL_setmetatable(L, conditions_type);
  return 1;
}

void lua_transfer_add_items(lua_State *L) {
  static const luaL_Reg collector_methods[] = {{"__gc", free_collector}, {NULL, NULL}};
  static const luaL_Reg conditions_methods[] = {
      {"add", add_condition}, {"select", select_items}, {"__gc", free_conditions}, {NULL, NULL}};
  static const luaL_Reg functions[] = {{"collector", open_collector}, {"conditions", open_conditions}, {NULL, NULL}};
  lua_register_type(L, collector_type, collector_methods);
  lua_register_type(L, conditions_type, conditions_methods);
  luaL_setfuncs(L, functions, 0);
  lua_set_integer(L, "LARGE_BYTES", LARGE_BYTES);
}
