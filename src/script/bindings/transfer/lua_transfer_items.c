/* Checks the keys of an imported file, and converts each to an ITEM: the line of its step in a plan
 * (lua/kvserver/admin/transfer/plan.lua). The POSITION of an item counts from 1 in the order of the file.
 *
 *   collector(input, sorter, options) -> three functions. `sorter` gets the records of comparison.h
 *       add(line, key, value, flags, ttl_ms) is the function `emit` of a format
 *       count() -> the number of items so far
 *       finish() passes the last items on -> whether the keys were ascending; whether all began with the prefix
 *   key_and_value(key, value) -> the fields of a JSON object, as an item has them
 *   LARGE_BYTES: the size from which the copies of a value are collected at once
 *   positions() -> an empty set of positions
 *       set:add(position)
 *       set:select(items, first_position) -> the items in the set, and their number
 *
 * The options of a collector:
 *
 *   prefix                  the bytes to put before each key
 *   is_conditional          true: an item writes only a missing key
 *   ignores_ttl
 *   block_bytes, block_items   the items are passed on in blocks of about this size
 *   on_items(kind, items, count)   gets each block. Its kind is "first_binary" for the first binary key, "flagged" for
 *                           a key with flags, which only Consul's API can set, and otherwise "other"
 *   on_largest(part, bytes, line, key, value)   gets each "key", "value" or "item" that is larger than all before
 *   on_key(line, bytes, spelling)   is optional, and can refuse a key by raising an error */
#include "base/encoding.h"
#include "script/bindings/lua_values.h"
#include "script/bindings/transfer/comparison.h"
#include "script/bindings/transfer/reader.h"
#include "script/bindings/transfer/sorter.h"
#include "script/bindings/transfer/transfer.h"
#include "types/json.h"
#include "types/key.h"

enum {
  TTL_MS_MIN = 500,      /* as in the HTTP API */
  KEY_BYTES_MAX = 65535, /* no node accepts more */
  LARGE_BYTES = 4 << 20  /* the garbage from copies of a larger value would dominate the memory */
};
static const uint64_t ttl_ms_max = 315360000000;
static const char collector_type[] = "kvserver.transfer.collector", positions_type[] = "kvserver.transfer.positions";

enum { UPVALUE_COLLECTOR = 1, UPVALUE_READER, UPVALUE_SORTER, UPVALUE_OPTIONS, UPVALUES = UPVALUE_OPTIONS };
enum { ARG_LINE = 1, ARG_KEY, ARG_VALUE, ARG_FLAGS, ARG_TTL_MS };
enum part { PART_KEY, PART_VALUE, PART_ITEM, PARTS };

struct collector {
  bool is_conditional, ignores_ttl, has_on_key;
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

/* ---- items ---- */

static void write_base64(struct buffer *out, struct bytes value) {
  buffer_append_byte(out, '"');
  base64_encode(value, out);
  buffer_append_byte(out, '"');
}

/* A text is in base64, too, if its escapes need more room. */
static void write_value(struct buffer *out, struct bytes value) {
  if (utf8_valid(value) && json_text_bytes(value) <= value.len * 4 / 3 + strlen("_base64")) {
    buffer_append_text(out, ",\"value\":");
    json_write_string(out, value);
  } else {
    buffer_append_text(out, ",\"value_base64\":");
    write_base64(out, value);
  }
}

static void write_item(struct buffer *out, bool is_conditional, struct bytes name, const struct compared_key *key,
                       uint64_t ttl_ms) {
  if (is_conditional) {
    buffer_append_text(out, "{\"key\":");
    json_write_string(out, name);
    buffer_append_text(out, ",\"modified\":0}");
  }
  if (key->flags.len > 0) {
    buffer_append_text(out, "\t{\"KV\":{\"Verb\":");
    buffer_append_text(out, is_conditional ? "\"cas\",\"Index\":0,\"Key\":" : "\"set\",\"Key\":");
    json_write_string(out, name);
    buffer_append_text(out, ",\"Flags\":");
    buffer_append_bytes(out, key->flags);
    buffer_append_text(out, ",\"Value\":");
    write_base64(out, key->value);
    buffer_append_text(out, "}}\n");
    return;
  }
  buffer_append_text(out, is_conditional ? "\t{\"put\":" : "{\"key\":");
  json_write_string(out, name);
  write_value(out, key->value);
  if (ttl_ms > 0) {
    buffer_append_text(out, ",\"ttl_ms\":");
    buffer_append_u64_decimal(out, ttl_ms);
  }
  buffer_append_text(out, is_conditional ? "}\n" : "},\n");
}

static int key_and_value(lua_State *L) {
  const struct bytes name = lua_check_bytes(L, 1), value = lua_check_bytes(L, 2);
  struct buffer *out = lua_buffer_push(L);
  buffer_append_text(out, "\"key\":");
  json_write_string(out, name);
  write_value(out, value);
  lua_buffer_push_string(L, out);
  buffer_deinit(out);
  return 1;
}

/* ---- collectors ---- */

static struct collector *collector_of(lua_State *L) {
  return lua_touserdata(L, lua_upvalueindex(UPVALUE_COLLECTOR));
}

static void push_callback(lua_State *L, const char *name) {
  lua_getfield(L, lua_upvalueindex(UPVALUE_OPTIONS), name);
}

static void pass_block(lua_State *L, struct collector *collector, const char *kind) {
  if (collector->items_in_block == 0) return;
  push_callback(L, "on_items");
  lua_pushstring(L, kind);
  lua_buffer_push_string(L, &collector->block);
  lua_pushinteger(L, (lua_Integer)collector->items_in_block);
  buffer_shrink(&collector->block, LARGE_BYTES);
  collector->items_in_block = 0;
  lua_call(L, 3, 0);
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

static void note_size(lua_State *L, struct collector *collector, enum part part, size_t bytes, struct bytes name) {
  static const char *const names[PARTS] = {"key", "value", "item"};
  if (bytes <= collector->largest[part]) return;
  collector->largest[part] = bytes;
  push_callback(L, "on_largest");
  lua_pushstring(L, names[part]);
  lua_pushinteger(L, (lua_Integer)bytes);
  lua_pushvalue(L, ARG_LINE);
  lua_push_bytes(L, name);
  lua_pushvalue(L, ARG_VALUE);
  lua_call(L, 5, 0);
}

static int add_key(lua_State *L) {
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

  const char *own_kind = has_flags ? "flagged" : is_binary && !collector->has_binary_key ? "first_binary" : NULL;
  collector->has_binary_key |= is_binary;
  if (own_kind != NULL) pass_block(L, collector, "other");
  if (key.value.len > LARGE_BYTES) lua_gc(L, LUA_GCCOLLECT);
  const size_t start = collector->block.len;
  write_item(&collector->block, collector->is_conditional, name, &key, ttl_ms);
  collector->items_in_block++;
  note_size(L, collector, PART_KEY, key.key.len, name);
  note_size(L, collector, PART_VALUE, key.value.len, name);
  note_size(L, collector, PART_ITEM, collector->block.len - start, name);
  if (own_kind != NULL)
    pass_block(L, collector, own_kind);
  else if (collector->block.len >= collector->block_bytes || collector->items_in_block == collector->block_items)
    pass_block(L, collector, "other");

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
  pass_block(L, collector, "other");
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
  collector->is_conditional = lua_toboolean(L, option(L, "is_conditional"));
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

/* ---- sets of positions: buffers with one bit per position ---- */

static int add_position(lua_State *L) {
  struct buffer *bits = luaL_checkudata(L, 1, positions_type);
  const uint64_t position = lua_check_natural(L, 2);
  while (bits->len <= position / 8)
    buffer_append_byte(bits, 0);
  bits->data[position / 8] |= (uint8_t)(1U << position % 8);
  return 0;
}

static int select_items(lua_State *L) {
  const struct buffer *bits = luaL_checkudata(L, 1, positions_type);
  struct bytes rest = lua_check_bytes(L, 2), item;
  uint64_t position = lua_check_natural(L, 3);
  lua_Integer count = 0;
  luaL_Buffer selected;
  luaL_buffinit(L, &selected);
  luaL_prepbuffsize(&selected, rest.len);
  for (const uint8_t *end; (end = memchr(rest.data, '\n', rest.len)) != NULL; position++) {
    item = bytes_make(rest.data, (size_t)(end - rest.data) + 1);
    rest = bytes_make(end + 1, rest.len - item.len);
    if (position / 8 >= bits->len || (bits->data[position / 8] >> position % 8 & 1) == 0) continue;
    luaL_addlstring(&selected, (const char *)item.data, item.len);
    count++;
  }
  luaL_pushresult(&selected);
  lua_pushinteger(L, count);
  return 2;
}

static int free_positions(lua_State *L) {
  buffer_deinit(luaL_checkudata(L, 1, positions_type));
  return 0;
}

static int open_positions(lua_State *L) {
  buffer_init(lua_newuserdatauv(L, sizeof(struct buffer), 0));
  luaL_setmetatable(L, positions_type);
  return 1;
}

void lua_transfer_add_items(lua_State *L) {
  static const luaL_Reg collector_methods[] = {{"__gc", free_collector}, {NULL, NULL}};
  static const luaL_Reg positions_methods[] = {
      {"add", add_position}, {"select", select_items}, {"__gc", free_positions}, {NULL, NULL}};
  static const luaL_Reg functions[] = {
      {"collector", open_collector}, {"key_and_value", key_and_value}, {"positions", open_positions}, {NULL, NULL}};
  lua_register_type(L, collector_type, collector_methods);
  lua_register_type(L, positions_type, positions_methods);
  luaL_setfuncs(L, functions, 0);
  lua_set_integer(L, "LARGE_BYTES", LARGE_BYTES);
}
