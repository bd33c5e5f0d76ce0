/* The steps of step.h, and their functions for Lua. In Lua, a write is a table; `step` in
 * lua/kvserver/admin/transfer/plan.lua describes its fields.
 *
 *   step(writes) -> a block with this step
 *   steps(block) -> a list of steps. Each is a list of writes, and has its own block in the field `block`
 *   request(block, is_for_consul) -> the path and the body of the request for these steps. Either all their writes have
 *       a condition, or all are puts without one
 *   words(block) -> "added", "changed" or "removed" for each key that changes, each followed by that key */
#include "base/encoding.h"
#include "script/bindings/lua_values.h"
#include "script/bindings/transfer/reader.h"
#include "script/bindings/transfer/step.h"
#include "script/bindings/transfer/transfer.h"
#include "types/json.h"

/* ---- the encoding ----
 *
 * A write is a byte with the action and the bits below; [modified]; [ttl_ms, lease, flags]; the key; the value. Numbers
 * are varints, and each text has its size before it. */
enum { ACTION_MASK = 3, IS_CONDITIONAL = 4, CONTINUES = 8, IS_TEXT = 16, HAS_OPTIONS = 32 };

static void append_sized(struct buffer *out, struct bytes text) {
  buffer_append_varint(out, text.len);
  buffer_append_bytes(out, text);
}

/* A text goes in base64, too, if its escapes need more room. */
size_t step_choose_form(struct step_write *write) {
  const size_t base64_bytes = write->value.len * 4 / 3 + strlen("_base64");
  const bool can_be_text = write->flags.len == 0 && utf8_valid(write->value);
  const size_t text_bytes = can_be_text ? json_text_bytes(write->value) : SIZE_MAX;
  write->is_text = text_bytes <= base64_bytes;
  return write->key.len + write->flags.len + (write->is_text ? text_bytes : base64_bytes);
}

void step_append(struct buffer *block, const struct step_write *write) {
  const bool has_options = write->ttl_ms != 0 || write->lease != 0 || write->flags.len > 0;
  const int bits = (write->is_conditional ? IS_CONDITIONAL : 0) | (write->continues ? CONTINUES : 0) |
                   (write->is_text ? IS_TEXT : 0) | (has_options ? HAS_OPTIONS : 0);
  buffer_append_byte(block, (uint8_t)((int)write->action | bits));
  if (write->is_conditional) buffer_append_varint(block, write->modified);
  if (has_options) {
    buffer_append_varint(block, write->ttl_ms);
    buffer_append_varint(block, write->lease);
    append_sized(block, write->flags);
  }
  append_sized(block, write->key);
  append_sized(block, write->value);
}

bool step_take(struct bytes *block, struct step_write *out) {
  uint64_t head;
  if (!bytes_take_le(block, 1, &head)) return false;
  *out = (struct step_write){.action = (enum step_action)(head & ACTION_MASK),
                             .is_conditional = (head & IS_CONDITIONAL) != 0,
                             .continues = (head & CONTINUES) != 0,
                             .is_text = (head & IS_TEXT) != 0};
  if (out->is_conditional && !bytes_take_varint(block, &out->modified)) return false;
  if ((head & HAS_OPTIONS) != 0 && !(bytes_take_varint(block, &out->ttl_ms) && bytes_take_varint(block, &out->lease) &&
                                     bytes_take_sized(block, &out->flags)))
    return false;
  return bytes_take_sized(block, &out->key) && bytes_take_sized(block, &out->value);
}

/* ---- requests ---- */

/* Begins the next item of the JSON array at the end of `out`. */
static void begin_item(struct buffer *out, const char *start, struct bytes key) {
  if (out->data[out->len - 1] != '[') buffer_append_byte(out, ',');
  buffer_append_text(out, start);
  json_write_string(out, key);
}

static void append_number(struct buffer *out, const char *before, uint64_t number) {
  buffer_append_text(out, before);
  buffer_append_u64_decimal(out, number);
}

static void append_base64(struct buffer *out, const char *before, struct bytes value) {
  buffer_append_text(out, before);
  base64_encode(value, out);
  buffer_append_byte(out, '"');
}

static void append_put(struct buffer *out, const char *start, const struct step_write *write) {
  begin_item(out, start, write->key);
  if (write->is_text) {
    buffer_append_text(out, ",\"value\":");
    json_write_string(out, write->value);
  } else {
    append_base64(out, ",\"value_base64\":\"", write->value);
  }
  if (write->ttl_ms != 0) append_number(out, ",\"ttl_ms\":", write->ttl_ms);
  if (write->lease != 0) append_number(out, ",\"lease\":", write->lease);
  buffer_append_byte(out, '}');
}

static void write_mput(struct bytes block, struct buffer *out) {
  buffer_append_text(out, "{\"entries\":[");
  for (struct step_write write; step_take(&block, &write);)
    append_put(out, "{\"key\":", &write);
  buffer_append_text(out, "]}");
}

static void write_txn(struct bytes block, struct buffer *out) {
  struct step_write write;
  buffer_append_text(out, "{\"if\":[");
  for (struct bytes rest = block; step_take(&rest, &write);) {
    begin_item(out, "{\"key\":", write.key);
    append_number(out, ",\"modified\":", write.modified);
    buffer_append_byte(out, '}');
  }
  buffer_append_text(out, "],\"then\":[");
  while (step_take(&block, &write)) {
    if (write.action == STEP_PUT) append_put(out, "{\"put\":", &write);
    if (write.action != STEP_DELETE) continue;
    begin_item(out, "{\"delete\":", write.key);
    buffer_append_byte(out, '}');
  }
  buffer_append_text(out, "]}");
}

static void append_consul_operation(struct buffer *out, const struct step_write *write, enum step_action action) {
  const char *verb = write->is_conditional ? "cas" : "set";
  if (action == STEP_DELETE) verb = "delete-cas";
  if (action == STEP_CHECK) verb = write->modified == 0 ? "check-not-exists" : "check-index";
  begin_item(out, "{\"KV\":{\"Key\":", write->key);
  buffer_append_text(out, ",\"Verb\":");
  json_write_string(out, bytes_of(verb));
  if (write->is_conditional) append_number(out, ",\"Index\":", write->modified);
  if (write->flags.len > 0) {
    buffer_append_text(out, ",\"Flags\":");
    buffer_append_bytes(out, write->flags);
  }
  if (action == STEP_PUT) append_base64(out, ",\"Value\":\"", write->value);
  buffer_append_text(out, "}}");
}

static void write_consul_txn(struct bytes block, struct buffer *out) {
  buffer_append_byte(out, '[');
  for (struct step_write write; step_take(&block, &write);) {
    /* delete-cas also accepts a missing key, whose value the rest of the step would bring back. */
    if (write.action == STEP_DELETE && write.continues) append_consul_operation(out, &write, STEP_CHECK);
    append_consul_operation(out, &write, write.action);
  }
  buffer_append_byte(out, ']');
}

static int make_request(lua_State *L) {
  const struct bytes block = lua_check_bytes(L, 1);
  const bool is_for_consul = lua_toboolean(L, 2);
  struct bytes rest = block;
  struct step_write first;
  luaL_argcheck(L, step_take(&rest, &first), 1, "expected a step");
  struct buffer *body = lua_buffer_push(L);
  if (is_for_consul) {
    lua_pushliteral(L, "/v1/txn");
    write_consul_txn(block, body);
  } else if (first.is_conditional) {
    lua_pushliteral(L, "/txn");
    write_txn(block, body);
  } else {
    lua_pushliteral(L, "/kv/mput");
    write_mput(block, body);
  }
  lua_buffer_push_string(L, body);
  buffer_deinit(body);
  return 2;
}

/* ---- tables ---- */

/* These two functions read a field of the table at the top of the stack, which keeps a string alive. */

static bool get_bytes(lua_State *L, const char *name, struct bytes *out) {
  const int type = lua_getfield(L, -1, name);
  if (type != LUA_TNIL && type != LUA_TSTRING) luaL_error(L, "%s: expected a string", name);
  if (type == LUA_TSTRING) *out = lua_check_bytes(L, -1);
  lua_pop(L, 1);
  return type == LUA_TSTRING;
}

static bool get_number(lua_State *L, const char *name, uint64_t *out) {
  const bool is_present = lua_getfield(L, -1, name) != LUA_TNIL;
  if (is_present) *out = lua_check_natural(L, -1);
  lua_pop(L, 1);
  return is_present;
}

/* The upvalue is a scratch buffer. */
static int encode_step(lua_State *L) {
  struct buffer *block = lua_touserdata(L, lua_upvalueindex(1));
  luaL_checktype(L, 1, LUA_TTABLE);
  const lua_Integer count = luaL_len(L, 1);
  buffer_clear(block);
  for (lua_Integer i = 1; i <= count; i++, lua_pop(L, 1)) {
    struct step_write write = {.continues = i < count};
    lua_geti(L, 1, i);
    if (!get_bytes(L, "key", &write.key)) return luaL_error(L, "key: expected a string");
    if (get_bytes(L, "value", &write.value)) write.action = STEP_PUT;
    write.is_conditional = get_number(L, "modified", &write.modified);
    if (write.action == STEP_PUT) {
      get_bytes(L, "flags", &write.flags);
      get_number(L, "ttl_ms", &write.ttl_ms);
      get_number(L, "lease", &write.lease);
      step_choose_form(&write);
    } else {
      lua_getfield(L, -1, "deletes");
      if (lua_toboolean(L, -1)) write.action = STEP_DELETE;
      lua_pop(L, 1);
    }
    step_append(block, &write);
  }
  lua_buffer_push_string(L, block);
  buffer_shrink(block, READER_SCRATCH_BYTES_KEPT);
  return 1;
}

static void set_bytes(lua_State *L, const char *name, struct bytes text) {
  lua_push_bytes(L, text);
  lua_setfield(L, -2, name);
}

static void push_write(lua_State *L, const struct step_write *write) {
  lua_createtable(L, 0, 3);
  set_bytes(L, "key", write->key);
  if (write->is_conditional) lua_set_integer(L, "modified", write->modified);
  if (write->action == STEP_DELETE) lua_set_boolean(L, "deletes", true);
  if (write->action == STEP_PUT) set_bytes(L, "value", write->value);
  if (write->flags.len > 0) set_bytes(L, "flags", write->flags);
  if (write->ttl_ms != 0) lua_set_integer(L, "ttl_ms", write->ttl_ms);
  if (write->lease != 0) lua_set_integer(L, "lease", write->lease);
}

static int decode_steps(lua_State *L) {
  struct bytes rest = lua_check_bytes(L, 1);
  lua_newtable(L);
  for (lua_Integer count = 1; rest.len > 0; count++) {
    const uint8_t *start = rest.data;
    struct step_write write = {.continues = true};
    lua_newtable(L);
    for (lua_Integer i = 1; write.continues; i++) {
      luaL_argcheck(L, step_take(&rest, &write), 1, "expected complete steps");
      push_write(L, &write);
      lua_rawseti(L, -2, i);
    }
    set_bytes(L, "block", bytes_make(start, (size_t)(rest.data - start)));
    lua_rawseti(L, -2, count);
  }
  return 1;
}

static int list_words(lua_State *L) {
  struct bytes rest = lua_check_bytes(L, 1);
  lua_Integer count = 0;
  lua_newtable(L);
  for (struct step_write write; step_take(&rest, &write);) {
    if (write.action == STEP_CHECK) continue;
    lua_pushstring(L, write.action == STEP_DELETE ? "removed" : write.modified == 0 ? "added" : "changed");
    lua_rawseti(L, -2, ++count);
    lua_push_bytes(L, write.key);
    lua_rawseti(L, -2, ++count);
  }
  return 1;
}

void lua_transfer_add_steps(lua_State *L) {
  static const luaL_Reg functions[] = {
      {"step", encode_step}, {"steps", decode_steps}, {"request", make_request}, {"words", list_words}, {NULL, NULL}};
  lua_buffer_push(L);
  luaL_setfuncs(L, functions, 1);
}
