#include "script/bindings/parts/lua_command.h"

#include <lauxlib.h>

#include "base/check.h"
#include "script/bindings/lua_values.h"
#include "script/bindings/parts/lua_consul.h"

/* Sets the field `by`, and those bounds that limit the sum. */
static void set_addition(lua_State *L, struct bytes encoded) {
  struct addition addition = addition_decode(encoded);
  lua_set_integer(L, "by", (uint64_t)addition.by);
  if (addition.min != INT64_MIN) lua_set_integer(L, "min", (uint64_t)addition.min);
  if (addition.max != INT64_MAX) lua_set_integer(L, "max", (uint64_t)addition.max);
}

static void set_bytes(lua_State *L, const char *field, struct bytes value) {
  lua_push_bytes(L, value);
  lua_setfield(L, -2, field);
}

/* Sets `ttl_ms` for a new lease, or `lease` for an existing one. Without a lease, sets neither. */
static void set_item_lease(lua_State *L, uint64_t lease) {
  if (lease >= LEASE_NEW && lease != LEASE_SHARED)
    lua_set_integer(L, "ttl_ms", lease - LEASE_NEW);
  else if (lease != 0)
    lua_set_integer(L, "lease", lease);
}

static void set_items(lua_State *L, const struct command *command) {
  struct bytes cursor = command->items;
  struct bytes key;
  struct bytes value;
  lua_newtable(L);
  for (lua_Integer at = 1; cursor.len > 0; at++) {
    uint64_t lease = command_item_lease(command->op, cursor);
    CHECK(command_next_item(command->op, &cursor, &key, &value));
    if (command->op != OP_BATCH_DELETE) {
      lua_createtable(L, 0, 3);
      set_item_lease(L, lease);
      set_bytes(L, "key", key);
      set_bytes(L, "value", value);
    } else {
      lua_push_bytes(L, key);
    }
    lua_seti(L, -2, at);
  }
  lua_setfield(L, -2, command->op == OP_BATCH_DELETE ? "keys" : "entries");
}

static void set_txn_item(lua_State *L, const struct txn_item *item) {
  if (item->part != TXN_IF) {
    set_bytes(L, txn_op_name(item->op), item->key);
    if (item->op == TXN_ADD) set_addition(L, item->value);
    if (item->op == TXN_PUT) set_bytes(L, "value", item->value);
    set_item_lease(L, item->lease);
    return;
  }
  set_bytes(L, "key", item->key);
  if (item->condition.type == CONDITION_EXISTS) lua_set_boolean(L, "exists", true);
  if (item->condition.type == CONDITION_MODIFIED) lua_set_integer(L, "modified", item->condition.index);
  if (item->condition.type == CONDITION_CREATED) lua_set_integer(L, "created", item->condition.index);
  if (item->condition.type == CONDITION_VALUE) set_bytes(L, "value", item->value);
}

static void set_txn(lua_State *L, const struct command *command) {
  static const char *const part_names[TXN_PARTS] = {[TXN_IF] = "if", [TXN_THEN] = "then", [TXN_ELSE] = "else"};
  for (enum txn_part part = TXN_IF; part <= TXN_ELSE; part++) {
    struct bytes rest = command->items;
    struct txn_item item;
    lua_Integer count = 0;
    if (part == TXN_ELSE && !command->has_else) return;
    lua_newtable(L);
    while (txn_next_item(&rest, &item)) {
      if (item.part != part) continue;
      lua_createtable(L, 0, 2);
      set_txn_item(L, &item);
      lua_seti(L, -2, ++count);
    }
    lua_setfield(L, -2, part_names[part]);
  }
}

static void set_operand(lua_State *L, const struct command *command, enum operand operand) {
  switch (operand) {
  case OPERAND_NONE:
  case OPERAND_OPTIONAL_TTL_MS: /* the caller sets these fields */
  case OPERAND_TOKENS_INDEX:
    return;
  case OPERAND_KEY:
  case OPERAND_PREFIX:
    set_bytes(L, operand == OPERAND_KEY ? "key" : "prefix", command->key);
    return;
  case OPERAND_VALUE:
  case OPERAND_MEMBERS:
  case OPERAND_TOKENS:
  case OPERAND_ETCD_ITEMS:
    set_bytes(L, "value", command->value);
    return;
  case OPERAND_EXPECTED:
    set_bytes(L, "expected", command->expected);
    return;
  case OPERAND_MARK:
    lua_set_integer(L, "mark", command->mark);
    return;
  case OPERAND_LIMIT:
    lua_set_integer(L, "limit", command->limit);
    return;
  case OPERAND_LEASE:
    lua_set_integer(L, "lease", command->lease);
    return;
  case OPERAND_TTL_MS:
    lua_set_integer(L, "ttl_ms", command->ttl_ms);
    return;
  case OPERAND_ELAPSED_MS:
    lua_set_integer(L, "elapsed_ms", command->elapsed_ms);
    return;
  case OPERAND_LEVEL:
    lua_set_integer(L, "level", command->level);
    return;
  case OPERAND_ENTRIES:
  case OPERAND_LEASED_ENTRIES:
  case OPERAND_KEYS:
    set_items(L, command);
    return;
  case OPERAND_TXN:
    set_txn(L, command);
    return;
  case OPERAND_ADDITION:
    set_addition(L, command->value);
    return;
  case OPERAND_CONSUL_OPS:
  case OPERAND_SESSION:
  case OPERAND_SESSION_ID:
    lua_consul_set_operands(L, command);
    return;
  }
}

void lua_command_push_table(lua_State *L, const struct command *command) {
  luaL_checkstack(L, 6, "a command");
  lua_createtable(L, 0, 6);
  lua_pushstring(L, op_type_name(command->op));
  lua_setfield(L, -2, "op");
  set_bytes(L, "client_id", command->client_id);
  lua_pushinteger(L, (lua_Integer)command->seq);
  lua_setfield(L, -2, "seq");
  if (command->token != 0) lua_set_integer(L, "token", command->token);
  if (command->is_admin) lua_set_boolean(L, "is_admin", true);
  if (command->condition.type == CONDITION_MODIFIED) lua_set_integer(L, "if_modified", command->condition.index);
  if (command->condition.type == CONDITION_EXISTS) lua_set_boolean(L, "if_exists", true);
  if (command->lease != 0) lua_set_integer(L, "lease", command->lease);
  if (command->ttl_ms != 0) lua_set_integer(L, "ttl_ms", command->ttl_ms);
  if (command->binary_keys) lua_set_boolean(L, "binary_keys", true);
  for (const enum operand *operand = command_row(command)->operands; *operand != OPERAND_NONE; operand++)
    set_operand(L, command, *operand);
}

static void push_entry(lua_State *L, const struct log_entry *entry) {
  struct command command;
  struct members members;
  if (entry->command.len > 0 && command_decode(entry->command, &command) == STATUS_OK) {
    if (command.op == OP_MEMBERS && members_decode(command.value, &members) == STATUS_OK) {
      lua_push_members(L, &members);
      lua_set_string(L, "op", op_type_name(command.op));
    } else {
      lua_command_push_table(L, &command);
    }
  } else {
    lua_createtable(L, 0, 3);
    lua_pushstring(L, entry->command.len > 0 ? "unknown" : "noop");
    lua_setfield(L, -2, "op");
  }
  lua_set_integer(L, "index", entry->index);
  lua_set_integer(L, "term", entry->term);
}

void lua_command_push_entries(lua_State *L, struct bytes encoded, uint64_t index) {
  struct log_entry entry = {.index = index};
  lua_newtable(L);
  for (lua_Integer i = 1; log_entry_next(&encoded, &entry); i++, entry.index++) {
    push_entry(L, &entry);
    lua_rawseti(L, -2, i);
  }
}
