#include "command.h"

#include <lauxlib.h>

#include "script/bindings/lua_values.h"
#include "types/consul.h"

/* Names a value in error messages: a field such as `key`, or a list element such as `entries[2].key`. */
struct field_name {
  const char *field;
  lua_Integer index; /* 0: the field itself */
  const char *member;
};

static void raise_type(lua_State *L, struct field_name name, const char *expected) {
  const char *got = lua_type(L, -1) == LUA_TNUMBER && !lua_isinteger(L, -1) ? "float" : luaL_typename(L, -1);
  const char *text = name.field;
  if (name.index > 0) text = lua_pushfstring(L, "%s[%I]%s", text, (LUAI_UACINT)name.index, name.member);
  luaL_error(L, "%s: expected %s, got %s", text, expected, got);
}

static struct bytes check_string(lua_State *L, struct field_name name) {
  if (lua_type(L, -1) != LUA_TSTRING) raise_type(L, name, "a string");
  size_t len;
  const char *text = lua_tolstring(L, -1, &len);
  if (len > UINT32_MAX) luaL_error(L, "%s: expected less than 4 GiB", name.field);
  return bytes_make(text, len);
}

/* Reads a string field. Leaves its value on the stack, so that the returned view stays valid. */
static struct bytes push_string_field(lua_State *L, int table, const char *field) {
  lua_getfield(L, table, field);
  return check_string(L, (struct field_name){.field = field});
}

static enum op_type check_op(lua_State *L, int table) {
  struct bytes name = push_string_field(L, table, "op");
  enum op_type op = op_type_parse(name);
  if (op != 0) return op;
  luaL_error(L, "op: expected the name of a command such as put, got \"%s\"", lua_tostring(L, -1));
  return 0;
}

static struct bytes push_client_id(lua_State *L, int table) {
  if (lua_getfield(L, table, "client_id") == LUA_TNIL) return bytes_make(NULL, 0);
  struct bytes client_id = check_string(L, (struct field_name){.field = "client_id"});
  if (client_id.len > UINT16_MAX) luaL_error(L, "client_id: expected at most %d bytes", UINT16_MAX);
  return client_id;
}

static uint64_t check_seq(lua_State *L, int table) {
  if (lua_getfield(L, table, "seq") == LUA_TNIL) return 0;
  if (!lua_isinteger(L, -1)) raise_type(L, (struct field_name){.field = "seq"}, "an integer");
  return (uint64_t)lua_tointeger(L, -1); /* a negative number wraps around, and command_validate rejects it */
}

/* Reads an integer field. Returns 0 if the field is absent. */
static uint64_t opt_number(lua_State *L, int table, const char *field) {
  if (lua_getfield(L, table, field) == LUA_TNIL) {
    lua_pop(L, 1);
    return 0;
  }
  if (!lua_isinteger(L, -1)) raise_type(L, (struct field_name){.field = field}, "an integer");
  uint64_t number = (uint64_t)lua_tointeger(L, -1);
  lua_pop(L, 1);
  return number;
}

/* Returns the lease of an entry or operation, from its field `ttl_ms` or `lease`, for command_append_leased_item. */
static uint64_t opt_item_lease(lua_State *L, int table) {
  bool has_ttl = lua_getfield(L, table, "ttl_ms") != LUA_TNIL;
  lua_pop(L, 1);
  return has_ttl ? LEASE_NEW + opt_number(L, table, "ttl_ms") : opt_number(L, table, "lease");
}

static void append_entry(lua_State *L, enum op_type op, lua_Integer at, struct buffer *items) {
  int entry = lua_gettop(L);
  if (!lua_istable(L, entry)) raise_type(L, (struct field_name){"entries", at, ""}, "a table");
  lua_getfield(L, entry, "key");
  struct bytes key = check_string(L, (struct field_name){"entries", at, ".key"});
  lua_getfield(L, entry, "value");
  struct bytes value = check_string(L, (struct field_name){"entries", at, ".value"});
  if (op == OP_BATCH_PUT_LEASED)
    command_append_leased_item(items, opt_item_lease(L, entry), key, value);
  else
    command_append_item(items, OP_BATCH_PUT, key, value);
  lua_settop(L, entry);
}

static void append_key(lua_State *L, lua_Integer at, struct buffer *items) {
  struct bytes key = check_string(L, (struct field_name){"keys", at, ""});
  command_append_item(items, OP_BATCH_DELETE, key, bytes_make(NULL, 0));
}

/* Reads the items of a batch. Pushes the buffer that owns them. */
static void push_items(lua_State *L, int table, struct command *command) {
  bool put = command->op != OP_BATCH_DELETE;
  const char *field = put ? "entries" : "keys";
  struct buffer *items = lua_buffer_push(L);
  if (lua_getfield(L, table, field) != LUA_TTABLE) raise_type(L, (struct field_name){.field = field}, "a table");
  lua_Integer count = luaL_len(L, -1);
  if (count > UINT32_MAX) luaL_error(L, "%s: expected less than 2^32 items", field);
  for (lua_Integer at = 1; at <= count; at++) {
    lua_geti(L, -1, at);
    if (put) {
      append_entry(L, command->op, at, items);
    } else {
      append_key(L, at, items);
    }
    lua_pop(L, 1);
  }
  command->items = buffer_view(items);
  command->items_count = count > 0 ? (uint32_t)count : 0;
}

/* Reads the fields `by`, `min` and `max`. Pushes a string with the encoded addition, and returns a view of it. */
static struct bytes push_addition(lua_State *L, int table) {
  static const char *const names[] = {"by", "min", "max"};
  struct addition addition = ADDITION_DEFAULT;
  int64_t *numbers[] = {&addition.by, &addition.min, &addition.max};
  uint8_t encoded[ADDITION_BYTES];
  for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
    if (lua_getfield(L, table, names[i]) != LUA_TNIL) *numbers[i] = (int64_t)opt_number(L, table, names[i]);
    lua_pop(L, 1);
  }
  lua_push_bytes(L, addition_encode(addition, encoded));
  return lua_check_bytes(L, -1);
}

/* ---- transactions ---- */

static const char *const part_names[TXN_PARTS] = {[TXN_IF] = "if", [TXN_THEN] = "then", [TXN_ELSE] = "else"};

static uint64_t check_index(lua_State *L) {
  if (!lua_isinteger(L, -1) || lua_tointeger(L, -1) < 0) luaL_error(L, "if: expected a log index, 0 or more");
  return (uint64_t)lua_tointeger(L, -1);
}

/* Reads the condition in the table at `at`. Its strings stay on the stack. */
static void push_txn_condition(lua_State *L, int at, struct txn_item *item) {
  item->key = push_string_field(L, at, "key");
  if (lua_getfield(L, at, "exists") != LUA_TNIL) {
    item->condition.type = lua_toboolean(L, -1) ? CONDITION_EXISTS : CONDITION_MODIFIED;
  } else if (lua_getfield(L, at, "modified") != LUA_TNIL) {
    item->condition = (struct condition){CONDITION_MODIFIED, check_index(L)};
  } else if (lua_getfield(L, at, "created") != LUA_TNIL) {
    item->condition = (struct condition){CONDITION_CREATED, check_index(L)};
  } else {
    item->condition.type = CONDITION_VALUE;
    item->value = push_string_field(L, at, "value");
  }
}

static void push_txn_operation(lua_State *L, int at, struct txn_item *item) {
  luaL_checkstack(L, 8, "an operation");
  item->op = TXN_PUT;
  while (item->op <= TXN_ADD && lua_getfield(L, at, txn_op_name(item->op)) == LUA_TNIL)
    item->op++;
  if (item->op > TXN_ADD) item->op = TXN_GET; /* the next line raises the error */
  item->key = push_string_field(L, at, txn_op_name(item->op));
  if (item->op == TXN_ADD) {
    uint64_t ttl_ms = opt_number(L, at, "ttl_ms");
    item->value = push_addition(L, at);
    item->lease = ttl_ms != 0 ? LEASE_NEW | ttl_ms : 0;
  }
  if (item->op != TXN_PUT) return;
  item->value = push_string_field(L, at, "value");
  item->lease = opt_item_lease(L, at);
}

/* Reads the `if`, `then` and `else` lists of a transaction. Pushes the buffer that owns their items. */
static void push_txn(lua_State *L, int table, struct command *command) {
  struct buffer *items = lua_buffer_push(L);
  for (enum txn_part part = TXN_IF; part <= TXN_ELSE; part++) {
    if (lua_getfield(L, table, part_names[part]) == LUA_TNIL) continue;
    int list = lua_gettop(L);
    if (!lua_istable(L, list)) raise_type(L, (struct field_name){.field = part_names[part]}, "a table");
    if (part == TXN_ELSE) command->has_else = true;
    for (lua_Integer at = 1; lua_geti(L, list, at) != LUA_TNIL; at++) {
      struct txn_item item = {.part = part};
      if (!lua_istable(L, -1)) raise_type(L, (struct field_name){part_names[part], at, ""}, "a table");
      if (part == TXN_IF)
        push_txn_condition(L, lua_gettop(L), &item);
      else
        push_txn_operation(L, lua_gettop(L), &item);
      txn_append_item(items, &item);
      command->has_leases |= item.lease != 0;
      command->has_adds |= item.op == TXN_ADD;
      command->items_count++;
      lua_settop(L, list);
    }
  }
  command->items = buffer_view(items);
}

/* ---- Consul's commands ---- */

/* Reads an optional string. The table keeps the string alive. */
static struct bytes opt_text(lua_State *L, int table, const char *field) {
  int type = lua_getfield(L, table, field);
  if (type != LUA_TNIL && type != LUA_TSTRING) luaL_error(L, "%s: expected a string", field);
  struct bytes text = type == LUA_TNIL ? bytes_of("") : lua_check_bytes(L, -1);
  lua_pop(L, 1);
  return text;
}

static void encode_ops(lua_State *L, int table, struct buffer *out) {
  if (lua_getfield(L, table, "ops") != LUA_TTABLE) luaL_error(L, "ops: expected a table");
  for (lua_Integer at = 1; lua_geti(L, -1, at) != LUA_TNIL; at++) {
    int item = lua_gettop(L);
    if (!lua_istable(L, item)) luaL_error(L, "ops[%I]: expected a table", (LUAI_UACINT)at);
    struct consul_op op = {.verb = consul_verb_parse(opt_text(L, item, "verb")),
                           .flags = opt_number(L, item, "flags"),
                           .index = opt_number(L, item, "index"),
                           .session = opt_text(L, item, "session"),
                           .key = opt_text(L, item, "key"),
                           .value = opt_text(L, item, "value")};
    consul_append_op(out, &op);
    lua_pop(L, 1);
  }
  lua_pop(L, 2);
  if (!consul_ops_decode(buffer_view(out))) luaL_error(L, "ops: expected 1 to 64 operations with known verbs");
}

/* Encodes the operands in the table at `table`. Pushes the buffer that owns the result. */
static struct bytes push_consul_operands(lua_State *L, int table, enum op_type op) {
  struct buffer *out = lua_buffer_push(L);
  struct session session = {.created = 0};
  if (op == OP_CONSUL_TXN) {
    encode_ops(L, table, out);
  } else if (!session_id_parse(opt_text(L, table, "session"), &session.id)) {
    luaL_error(L, "session: expected a UUID");
  } else if (op != OP_SESSION_CREATE) {
    buffer_append(out, session.id.bytes, SESSION_ID_BYTES);
  } else {
    session.ttl_ms = opt_number(L, table, "ttl_ms");
    if (session.ttl_ms > UINT32_MAX) luaL_error(L, "ttl_ms: expected less than 2^32");
    session.delay_ms = opt_number(L, table, "delay_ms");
    session.name = opt_text(L, table, "name");
    session.node = opt_text(L, table, "node");
    session.ttl_text = opt_text(L, table, "ttl");
    lua_getfield(L, table, "deletes_keys");
    session.deletes_keys = lua_toboolean(L, -1);
    lua_pop(L, 1);
    session_encode(&session, out);
  }
  return buffer_view(out);
}

/* ---- commands ---- */

static struct condition check_condition(lua_State *L, int table) {
  struct condition condition = {CONDITION_NONE, 0};
  if (lua_getfield(L, table, "if_modified") != LUA_TNIL) {
    if (!lua_isinteger(L, -1)) raise_type(L, (struct field_name){.field = "if_modified"}, "an integer");
    condition = (struct condition){CONDITION_MODIFIED, (uint64_t)lua_tointeger(L, -1)};
  }
  lua_getfield(L, table, "if_exists");
  if (lua_toboolean(L, -1)) condition = (struct condition){CONDITION_EXISTS, 0};
  lua_pop(L, 2);
  return condition;
}

/* Reads the fields of an operand. String values stay on the stack. */
static void push_operand(lua_State *L, int table, struct command *command, enum operand operand) {
  switch (operand) {
  case OPERAND_NONE:
    return;
  case OPERAND_KEY:
  case OPERAND_PREFIX:
    command->key = push_string_field(L, table, operand == OPERAND_KEY ? "key" : "prefix");
    return;
  case OPERAND_VALUE:
  case OPERAND_MEMBERS:
  case OPERAND_TOKENS:
  case OPERAND_ETCD_ITEMS:
    command->value = push_string_field(L, table, "value");
    return;
  case OPERAND_EXPECTED:
    command->expected = push_string_field(L, table, "expected");
    return;
  case OPERAND_MARK:
    command->mark = opt_number(L, table, "mark");
    return;
  case OPERAND_LIMIT:
    command->limit = opt_number(L, table, "limit");
    return;
  case OPERAND_LEASE:
    command->lease = opt_number(L, table, "lease");
    return;
  case OPERAND_TTL_MS:
  case OPERAND_OPTIONAL_TTL_MS:
    command->ttl_ms = opt_number(L, table, "ttl_ms");
    return;
  case OPERAND_ELAPSED_MS:
    command->elapsed_ms = opt_number(L, table, "elapsed_ms");
    return;
  case OPERAND_LEVEL:
    if (lua_getfield(L, table, "level") != LUA_TNUMBER || !lua_isinteger(L, -1))
      raise_type(L, (struct field_name){.field = "level"}, "an integer");
    command->level = (uint64_t)lua_tointeger(L, -1);
    return;
  case OPERAND_ENTRIES:
  case OPERAND_LEASED_ENTRIES:
  case OPERAND_KEYS:
    push_items(L, table, command);
    return;
  case OPERAND_TXN:
    push_txn(L, table, command);
    return;
  case OPERAND_ADDITION:
    command->value = push_addition(L, table);
    return;
  case OPERAND_TOKENS_INDEX:
    command->condition = check_condition(L, table);
    return;
  case OPERAND_CONSUL_OPS:
  case OPERAND_SESSION:
  case OPERAND_SESSION_ID:
    command->value = push_consul_operands(L, table, command->op);
    return;
  }
}

static void push_operands(lua_State *L, int table, struct command *command) {
  for (const enum operand *operand = command_row(command)->operands; *operand != OPERAND_NONE; operand++)
    push_operand(L, table, command, *operand);
  if (op_has_flag(command->op, OP_TAKES_CONDITION)) command->condition = check_condition(L, table);
  if (op_has_flag(command->op, OP_TAKES_LEASE)) {
    command->lease = opt_number(L, table, "lease");
    command->ttl_ms = opt_number(L, table, "ttl_ms");
  }
}

struct bytes lua_command_push(lua_State *L, int index, struct command *out) {
  luaL_checktype(L, index, LUA_TTABLE);
  luaL_checkstack(L, 16, "a command");
  int table = lua_absindex(L, index);
  int result = lua_gettop(L) + 1;
  struct buffer *encoded = lua_buffer_push(L);
  struct command command = {.op = check_op(L, table), .seq = check_seq(L, table)};
  command.client_id = push_client_id(L, table);
  command.token = opt_number(L, table, "token");
  if (command.token > INT64_MAX) luaL_error(L, "token: expected a non-negative integer");
  lua_getfield(L, table, "is_admin");
  command.is_admin = lua_toboolean(L, -1);
  command.fingerprint.hash = opt_number(L, table, "fingerprint");
  if (command.fingerprint.hash > INT64_MAX) luaL_error(L, "fingerprint: expected a non-negative integer");
  lua_getfield(L, table, "is_idempotency_key");
  command.fingerprint.is_idempotency_key = lua_toboolean(L, -1);
  lua_getfield(L, table, "binary_keys");
  command.binary_keys = lua_toboolean(L, -1);
  lua_pop(L, 2);
  push_operands(L, table, &command);
  command_encode(&command, encoded);
  lua_settop(L, result);
  if (command_decode(buffer_view(encoded), out) != STATUS_OK) {
    if (command.op == OP_TOKENS) luaL_error(L, "value: expected an encoded list of tokens");
    if (command.op == OP_MEMBERS) luaL_error(L, "value: expected an encoded configuration");
    if (command.op == OP_LEVEL) luaL_error(L, "level: unknown to this version");
    luaL_error(L, "%s: the operands are malformed", op_type_name(command.op));
  }
  return buffer_view(encoded);
}
