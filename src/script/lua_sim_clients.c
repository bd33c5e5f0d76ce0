/* Client functions of a simulated cluster (kvserver.sim): load, histories and single requests.
 *
 *   world:load{clients =, nameless =, keys =, think_ms =, timeout_ms =, async =, value_bytes_max =, mix = {put =, ...}}
 *                                        starts clients that send random requests. `nameless` is the number of clients
 *                                        without a client_id; `async` is the fraction of asynchronous writes, 0 to 1;
 *                                        `mix` has the relative frequency of each kind of request
 *   world:stop_load()
 *   world:history() -> {{client =, key =, kind =, outcome =, ...}, ...}
 *                                        the operations of these clients. `kind` is get, put, cas or delete. `value`,
 *                                        `expected` and `saw` are numbers that stand for values; 0: no value. `saw` is
 *                                        the result: for a get, the value that was read; for a cas or delete, 1 if it
 *                                        changed the key and 0 if not
 *   world:check_history([steps]) -> "pass" | "fail" | "undecided", {op = index, states = {...}, steps = n}
 *                                        checks that the history is linearizable (sim/linear.h)
 *
 *   world:submit(n, request [, deadline_ms]) -> number
 *                                        sends one request to node n; deadline_ms is 5000 by default. A request is
 *                                          {op = "get", key =}  {op = "mget", keys = {...}}
 *                                          {op = "scan", prefix =, after =, limit =}
 *                                          {op = "watch", key = or prefix =, after =}   does not wait for changes
 *                                              each with policy = "readindex" | "stale", and min_index
 *                                          a command (lua_command.h), with mode = "sync" | "async"
 *                                          {op = "operation", op_id =}
 *                                          {op = "add", node =, role = "voter" | "reader"}      membership changes
 *                                          {op = "update", node =, role =}  {op = "remove", node =}
 *   world:ended() -> {number, ...}       the requests that have ended since the last call, in the order of completion
 *   world:forget(number)                 frees a request. Without this call, it is kept until the world is closed
 *   world:outcome(number [, forget])     -> nil while the request is in flight; otherwise a table:
 *       status       "ok", "not_leader", ...
 *       failure      nil if there is a response, or the reason why there is none:
 *                      "connect"  the node was down; the request had no effect
 *                      "closed"   the node went down before it responded
 *                      "timeout"  the request may still take effect
 *       index        the log index of the write, or of the state that was read; 0: unknown
 *     If there is a response, the table also has these fields, as in the HTTP API:
 *       ok, err_code, err_msg
 *       leader_hint  {leader_id =, leader_addr =}, with not_leader and no_leader
 *       value, created, modified, lease, expires_in_ms     get
 *       values       mget: in the order of the keys; false for a missing key
 *       entries      scan: {{key =, value =}, ...}
 *       next         scan: the value to pass as `after` in the next scan; "" at the end
 *       events       watch: {{index =, changes = {{op =, key =, ...}, ...}}, ...}. The next watch continues at `index`
 *       deleted, modified, lease, ttl_ms, expires_in_ms, replay ("same" or "older")         writes
 *       succeeded, results, condition              transactions, see script/lua_command.h
 *       op_id        asynchronous writes
 *       ready, result {ok =, ...}                  operation */
#include <lauxlib.h>
#include <string.h>

#include "base/bytes.h"
#include "script/lua_command.h"
#include "script/lua_sim.h"
#include "script/lua_values.h"
#include "types/config.h"

enum { US_PER_MS = 1000, DEADLINE_MS = 5000, LENGTH_BYTES = 4 };

static const char *const kind_names[] = {"get", "put", "cas", "delete", NULL}; /* indexed by enum linear_kind */
static const char *const outcome_names[] = {"ok", "fail", "unknown", NULL};    /* indexed by enum linear_outcome */
static const char *const verdict_names[] = {"pass", "fail", "undecided"};      /* indexed by enum linear_verdict */

/* ---- the load ---- */

static void read_mix(lua_State *L, int table, struct sim_mix_weights *mix) {
  *mix = (struct sim_mix_weights){.put = lua_sim_field_u32(L, table, "put", 0),
                                  .get = lua_sim_field_u32(L, table, "get", 0),
                                  .cas = lua_sim_field_u32(L, table, "cas", 0),
                                  .del = lua_sim_field_u32(L, table, "delete", 0),
                                  .mget = lua_sim_field_u32(L, table, "mget", 0)};
  uint64_t sum = (uint64_t)mix->put + mix->get + mix->cas + mix->del + mix->mget;
  luaL_argcheck(L, sum > 0, 2, "mix: expected at least one number above 0");
}

static void check_load(lua_State *L, const struct sim_load_options *options) {
  luaL_argcheck(L, options->clients_count >= 1 && options->clients_count <= SIM_CLIENTS_MAX, 2,
                "clients: expected 1 to 64");
  luaL_argcheck(L, options->nameless_count <= options->clients_count, 2, "nameless: expected at most `clients`");
  luaL_argcheck(L, options->keys_count >= 1 && options->keys_count <= SIM_KEYS_MAX, 2, "keys: expected 1 to 256");
  luaL_argcheck(L, options->timeout_ms > 0, 2, "timeout_ms: expected 1 or more");
  luaL_argcheck(L, options->value_bytes_max >= 8 && options->value_bytes_max <= SIM_VALUE_BYTES_MAX, 2,
                "value_bytes_max: expected 8 to 16384");
}

static int world_load(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  luaL_checktype(L, 2, LUA_TTABLE);
  struct sim_load_options options = sim_load_default();
  options.clients_count = lua_sim_field_u32(L, 2, "clients", options.clients_count);
  options.nameless_count = lua_sim_field_u32(L, 2, "nameless", options.nameless_count);
  options.keys_count = lua_sim_field_u32(L, 2, "keys", options.keys_count);
  options.think_us = lua_sim_field_u32(L, 2, "think_ms", options.think_us / US_PER_MS) * US_PER_MS;
  options.timeout_ms = lua_sim_field_u32(L, 2, "timeout_ms", options.timeout_ms);
  options.async_ppm = lua_sim_field_ppm(L, 2, "async", options.async_ppm);
  options.value_bytes_max = lua_sim_field_u32(L, 2, "value_bytes_max", options.value_bytes_max);
  if (lua_getfield(L, 2, "mix") != LUA_TNIL) read_mix(L, lua_gettop(L), &options.mix);
  check_load(L, &options);
  if (!sim_world_load(world, &options))
    return luaL_error(L, "load: already called for this world; it can be called only once");
  return 0;
}

static int world_stop_load(lua_State *L) {
  if (!sim_world_stop_load(lua_sim_check(L))) return luaL_error(L, "stop_load: no load is running");
  return 0;
}

/* ---- histories ---- */

static void push_op(lua_State *L, const struct linear_op *op) {
  lua_createtable(L, 0, 9);
  lua_set_integer(L, "client", op->client);
  lua_set_integer(L, "key", op->key);
  lua_set_string(L, "kind", kind_names[op->kind]);
  lua_set_string(L, "outcome", outcome_names[op->outcome]);
  lua_set_integer(L, "value", op->value);
  lua_set_integer(L, "expected", op->expected);
  lua_set_integer(L, "saw", op->saw);
  lua_set_integer(L, "called", op->called);
  lua_set_integer(L, "returned", op->returned);
}

static int world_history(lua_State *L) {
  size_t count;
  const struct linear_op *ops = sim_world_history(lua_sim_check(L), &count);
  lua_createtable(L, (int)count, 0);
  for (size_t i = 0; i < count; i++) {
    push_op(L, &ops[i]);
    lua_rawseti(L, -2, (lua_Integer)i + 1);
  }
  return 1;
}

static int push_verdict(lua_State *L, enum linear_verdict verdict, const struct linear_report *report) {
  lua_pushstring(L, verdict_names[verdict]);
  lua_createtable(L, 0, 3);
  lua_set_integer(L, "steps", report->steps);
  if (verdict != LINEAR_VIOLATED) return 2;
  lua_set_integer(L, "op", report->op + 1);
  lua_createtable(L, (int)report->states_count, 0);
  for (size_t i = 0; i < report->states_count; i++) {
    lua_pushinteger(L, (lua_Integer)report->states[i]);
    lua_rawseti(L, -2, (lua_Integer)i + 1);
  }
  lua_setfield(L, -2, "states");
  return 2;
}

static uint64_t check_steps(lua_State *L, int arg) {
  lua_Integer steps = luaL_optinteger(L, arg, LINEAR_STEPS_DEFAULT);
  luaL_argcheck(L, steps > 0, arg, "expected a positive number");
  return (uint64_t)steps;
}

static int world_check_history(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  uint64_t steps = check_steps(L, 2);
  size_t count;
  const struct linear_op *ops = sim_world_history(world, &count);
  struct linear_report report;
  enum linear_verdict verdict = linear_check(ops, count, steps, &report);
  return push_verdict(L, verdict, &report);
}

static uint64_t op_number(lua_State *L, const char *field) {
  lua_getfield(L, -1, field);
  lua_Integer value = luaL_optinteger(L, -1, 0);
  if (value < 0) luaL_error(L, "%s: expected 0 or more", field);
  lua_pop(L, 1);
  return (uint64_t)value;
}

static int op_choice(lua_State *L, const char *field, const char *const names[]) {
  lua_getfield(L, -1, field);
  const char *name = lua_tostring(L, -1);
  for (int i = 0; name != NULL && names[i] != NULL; i++) {
    if (strcmp(names[i], name) != 0) continue;
    lua_pop(L, 1);
    return i;
  }
  lua_pushfstring(L, "%s: expected %s", field, names[0]);
  for (int i = 1; names[i] != NULL; i++) {
    lua_pushfstring(L, names[i + 1] == NULL ? " or %s" : ", %s", names[i]);
    lua_concat(L, 2);
  }
  return luaL_error(L, "%s", lua_tostring(L, -1));
}

static void read_op(lua_State *L, struct linear_op *op) {
  luaL_checktype(L, -1, LUA_TTABLE);
  *op = (struct linear_op){.client = (uint32_t)op_number(L, "client"),
                           .key = (uint32_t)op_number(L, "key"),
                           .kind = (enum linear_kind)op_choice(L, "kind", kind_names),
                           .outcome = (enum linear_outcome)op_choice(L, "outcome", outcome_names),
                           .value = op_number(L, "value"),
                           .expected = op_number(L, "expected"),
                           .saw = op_number(L, "saw"),
                           .called = op_number(L, "called"),
                           .returned = op_number(L, "returned")};
}

int lua_sim_linear(lua_State *L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  uint64_t steps = check_steps(L, 2);
  lua_Integer count = luaL_len(L, 1);
  struct buffer *memory = lua_buffer_push(L);
  struct linear_op op;
  for (lua_Integer i = 1; i <= count; i++) {
    lua_rawgeti(L, 1, i);
    read_op(L, &op);
    buffer_append(memory, &op, sizeof op);
    lua_pop(L, 1);
  }
  struct linear_report report;
  const struct linear_op *ops = (const struct linear_op *)(void *)memory->data;
  enum linear_verdict verdict = linear_check(ops, (size_t)count, steps, &report);
  return push_verdict(L, verdict, &report);
}

/* ---- submitted requests: the table at index 3 keeps the strings of the request alive ---- */

/* Pops the string at the top of the stack. Raises an error for other values. */
static struct bytes pop_text(lua_State *L, const char *name) {
  size_t len;
  if (lua_type(L, -1) != LUA_TSTRING) luaL_error(L, "%s: expected a string, got %s", name, luaL_typename(L, -1));
  const char *text = lua_tolstring(L, -1, &len);
  lua_pop(L, 1);
  return bytes_make(text, len);
}

static struct bytes text_field(lua_State *L, const char *name, bool optional) {
  if (lua_getfield(L, 3, name) == LUA_TNIL && optional) {
    lua_pop(L, 1);
    return bytes_of("");
  }
  return pop_text(L, name);
}

static lua_Integer integer_field(lua_State *L, const char *name, lua_Integer otherwise, lua_Integer min,
                                 lua_Integer max) {
  int type = lua_getfield(L, 3, name);
  int is_integer = 1;
  lua_Integer value = type == LUA_TNIL ? otherwise : lua_tointegerx(L, -1, &is_integer);
  if (!is_integer || value < min || value > max) {
    luaL_error(L, "%s: expected an integer from %I to %I", name, (LUAI_UACINT)min, (LUAI_UACINT)max);
  }
  lua_pop(L, 1);
  return value;
}

static struct bytes *push_keys(lua_State *L, struct sim_request *request, size_t count) {
  struct bytes *keys = lua_newuserdatauv(L, count * sizeof *keys, 0);
  request->keys = keys;
  request->keys_count = count;
  return keys;
}

static void read_get(lua_State *L, struct sim_request *request) {
  struct bytes *keys = push_keys(L, request, 1);
  keys[0] = text_field(L, "key", false);
}

static void read_mget(lua_State *L, struct sim_request *request) {
  if (lua_getfield(L, 3, "keys") != LUA_TTABLE) luaL_error(L, "keys: expected a table");
  int list = lua_gettop(L);
  lua_Integer count = luaL_len(L, list);
  if (count < 1 || count > BATCH_ITEMS_MAX) luaL_error(L, "keys: expected 1 to %d", BATCH_ITEMS_MAX);
  struct bytes *keys = push_keys(L, request, (size_t)count);
  for (lua_Integer i = 0; i < count; i++) {
    lua_rawgeti(L, list, i + 1);
    keys[i] = pop_text(L, "keys");
  }
}

static void read_scan(lua_State *L, struct sim_request *request) {
  struct bytes *keys = push_keys(L, request, 2);
  keys[0] = text_field(L, "prefix", true);
  keys[1] = text_field(L, "after", true);
  request->limit = (size_t)integer_field(L, "limit", SCAN_LIMIT_DEFAULT, 1, SCAN_LIMIT_MAX);
}

static void read_watch(lua_State *L, struct sim_request *request) {
  struct bytes *keys = push_keys(L, request, 1);
  request->is_prefix = lua_getfield(L, 3, "prefix") != LUA_TNIL;
  lua_pop(L, 1);
  keys[0] = text_field(L, request->is_prefix ? "prefix" : "key", false);
  request->has_after = lua_getfield(L, 3, "after") != LUA_TNIL;
  lua_pop(L, 1);
  request->after = (uint64_t)integer_field(L, "after", 0, 0, LUA_MAXINTEGER);
}

static void read_policy(lua_State *L, struct sim_request *request) {
  request->policy = READ_POLICY_READINDEX;
  request->min_index = (uint64_t)integer_field(L, "min_index", 0, 0, LUA_MAXINTEGER);
  if (lua_getfield(L, 3, "policy") != LUA_TNIL && !read_policy_parse(pop_text(L, "policy"), &request->policy)) {
    luaL_error(L, "policy: expected readindex or stale");
  }
}

static void read_operation(lua_State *L, struct sim_request *request) {
  request->kind = SIM_OPERATION;
  lua_getfield(L, 3, "op_id");
  if (!op_id_parse(pop_text(L, "op_id"), &request->op_id))
    luaL_error(L, "op_id: expected the id of an asynchronous write");
}

static void read_write(lua_State *L, struct sim_request *request) {
  request->kind = SIM_WRITE;
  if (lua_getfield(L, 3, "mode") != LUA_TNIL && !write_mode_parse(pop_text(L, "mode"), &request->mode))
    luaL_error(L, "mode: expected sync or async");
  lua_command_push(L, 3, &request->command);
}

static bool read_change(lua_State *L, const char *op, struct sim_request *request) {
  static const char *const names[] = {"add", "update", "remove"}; /* indexed by enum member_change_kind */
  for (int i = 0; i < 3; i++) {
    if (strcmp(op, names[i]) != 0) continue;
    request->kind = SIM_CHANGE;
    request->change.kind = (enum member_change_kind)i;
    request->change.at = sim_world_address((uint8_t)(integer_field(L, "node", 0, 1, SIM_NODES_MAX) - 1));
    lua_getfield(L, 3, "role");
    const char *role = luaL_optstring(L, -1, "voter");
    request->change.role = strcmp(role, "reader") == 0 ? MEMBER_READER : MEMBER_VOTER;
    lua_pop(L, 1);
    return true;
  }
  return false;
}

/* Reads the request at index 3. `request` points into Lua values, so this function leaves these values on the stack. */
static void read_request(lua_State *L, struct sim_request *request) {
  static const struct {
    const char *op;
    enum sim_request_kind kind;
    void (*read)(lua_State *L, struct sim_request *request);
  } reads[] = {{"get", SIM_GET, read_get},
               {"mget", SIM_MGET, read_mget},
               {"scan", SIM_SCAN, read_scan},
               {"watch", SIM_WATCH, read_watch}};
  lua_getfield(L, 3, "op");
  const char *op = lua_tostring(L, -1);
  for (size_t i = 0; op != NULL && i < sizeof reads / sizeof reads[0]; i++) {
    if (strcmp(op, reads[i].op) != 0) continue;
    request->kind = reads[i].kind;
    read_policy(L, request);
    reads[i].read(L, request);
    return;
  }
  if (op != NULL && read_change(L, op, request)) return;
  if (op != NULL && strcmp(op, "operation") == 0)
    read_operation(L, request);
  else
    read_write(L, request);
}

static int world_submit(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  uint8_t node = lua_sim_check_node(L, 2);
  luaL_checktype(L, 3, LUA_TTABLE);
  lua_Integer deadline_ms = luaL_optinteger(L, 4, DEADLINE_MS);
  luaL_argcheck(L, deadline_ms >= 0 && deadline_ms <= UINT32_MAX, 4, "expected a number of milliseconds");
  struct sim_request request = {.deadline_ms = (uint64_t)deadline_ms};
  read_request(L, &request);
  lua_pushinteger(L, (lua_Integer)sim_world_submit(world, node, &request));
  return 1;
}

/* ---- outcomes ---- */

static struct bytes take(struct bytes *cursor, size_t len) {
  struct bytes view = bytes_make(cursor->data, len);
  *cursor = bytes_make(cursor->data + len, cursor->len - len);
  return view;
}

static void set_number(lua_State *L, const char *name, uint64_t number) {
  if (number > 0) lua_set_integer(L, name, number);
}

/* Pushes the next value of a get or mget, or false if the key does not exist. Returns whether it exists. */
static bool push_value(lua_State *L, struct bytes *found) {
  size_t head = (size_t)le_load(take(found, LENGTH_BYTES).data, LENGTH_BYTES);
  if (head == 0) {
    lua_pushboolean(L, false);
  } else {
    lua_push_bytes(L, take(found, head - 1));
  }
  return head > 0;
}

static void set_value(lua_State *L, struct bytes found, const struct key_versions *versions) {
  bool exists = push_value(L, &found);
  if (exists) {
    lua_setfield(L, -2, "value");
    set_number(L, "created", versions->created);
    set_number(L, "modified", versions->modified);
    set_number(L, "lease", versions->lease);
    set_number(L, "expires_in_ms", versions->expires_in_ms);
  } else {
    lua_pop(L, 1);
    lua_set_string(L, "err_code", err_code_name(ERR_NOT_FOUND));
  }
  lua_set_boolean(L, "ok", exists);
}

static void set_values(lua_State *L, struct bytes found) {
  lua_newtable(L);
  for (lua_Integer i = 1; found.len > 0; i++) {
    push_value(L, &found);
    lua_rawseti(L, -2, i);
  }
  lua_setfield(L, -2, "values");
}

static struct bytes take_sized(struct bytes *found) {
  return take(found, (size_t)le_load(take(found, LENGTH_BYTES).data, LENGTH_BYTES));
}

static void set_entries(lua_State *L, struct bytes found, bool more) {
  struct bytes key = bytes_make(NULL, 0);
  lua_newtable(L);
  for (lua_Integer i = 1; found.len > 0; i++) {
    lua_createtable(L, 0, 2);
    key = take_sized(&found);
    lua_push_bytes(L, key);
    lua_setfield(L, -2, "key");
    lua_push_bytes(L, take_sized(&found));
    lua_setfield(L, -2, "value");
    lua_rawseti(L, -2, i);
  }
  lua_setfield(L, -2, "entries");
  lua_push_bytes(L, more ? key : bytes_make("", 0));
  lua_setfield(L, -2, "next");
}

static void push_change(lua_State *L, const struct change *change, uint64_t index) {
  lua_createtable(L, 0, 5);
  lua_set_string(L, "op", change->kind == CHANGE_PUT ? "put" : "delete");
  lua_push_bytes(L, change->key);
  lua_setfield(L, -2, "key");
  if (change->kind != CHANGE_PUT) {
    lua_set_string(L, "reason", change->kind == CHANGE_EXPIRE ? "expired" : "deleted");
    return;
  }
  lua_push_bytes(L, change->value);
  lua_setfield(L, -2, "value");
  lua_set_integer(L, "created", change->created);
  lua_set_integer(L, "modified", index);
}

static void set_events(lua_State *L, struct bytes found) {
  struct change change;
  lua_newtable(L);
  for (lua_Integer i = 1; found.len > 0; i++) {
    uint64_t index = le_load(take(&found, 8).data, 8);
    struct bytes changes = take_sized(&found);
    lua_createtable(L, 0, 2);
    lua_set_integer(L, "index", index);
    lua_newtable(L);
    for (lua_Integer at = 1; change_next(&changes, &change); at++) {
      push_change(L, &change, index);
      lua_rawseti(L, -2, at);
    }
    lua_setfield(L, -2, "changes");
    lua_rawseti(L, -2, i);
  }
  lua_setfield(L, -2, "events");
}

static void set_replay(lua_State *L, enum replay replay) {
  if (replay != REPLAY_NONE) lua_set_string(L, "replay", replay == REPLAY_SAME ? "same" : "older");
}

static void set_result(lua_State *L, const struct apply_result *result) {
  lua_set_boolean(L, "ok", result->ok);
  if (result->has_deleted) lua_set_integer(L, "deleted", result->deleted);
  if (result->has_more) lua_set_boolean(L, "more", result->more);
  lua_command_set_txn(L, result);
  set_number(L, "lease", result->lease);
  set_number(L, "ttl_ms", result->ttl_ms);
  set_number(L, "expires_in_ms", result->expires_in_ms);
  if (result->err_code == ERR_NONE) return;
  if (result->err_code == ERR_CONDITION_FAILED) lua_set_integer(L, "modified", result->modified);
  lua_set_string(L, "err_code", err_code_name(result->err_code));
  lua_set_string(L, "err_msg", result->err_msg);
}

static void push_op_id(lua_State *L, const struct op_id *id) {
  struct buffer *text = lua_buffer_push(L);
  op_id_write(id, text);
  lua_push_bytes(L, buffer_view(text));
  lua_remove(L, -2);
}

static void set_operation(lua_State *L, const struct sim_outcome *outcome) {
  const struct op_result *operation = &outcome->operation;
  if (outcome->op_found != OP_FOUND) {
    lua_set_boolean(L, "ok", false);
    lua_set_string(L, "err_code", err_code_name(outcome->op_found == OP_OF_OTHER_NODE ? ERR_NOT_OWNER : ERR_NOT_FOUND));
    return;
  }
  push_op_id(L, &outcome->op_id);
  lua_setfield(L, -2, "op_id");
  lua_set_boolean(L, "ready", operation->ready);
  if (!operation->ready) return;
  set_replay(L, operation->result.replay);
  lua_newtable(L);
  set_result(L, &operation->result);
  lua_setfield(L, -2, "result");
}

static void set_write(lua_State *L, const struct sim_outcome *outcome) {
  if (outcome->mode == WRITE_MODE_SYNC) {
    set_result(L, &outcome->result);
    set_replay(L, outcome->result.replay);
    if (outcome->result.ok && outcome->result.modified > 0) lua_set_integer(L, "modified", outcome->result.modified);
    return;
  }
  lua_set_boolean(L, "ok", true);
  push_op_id(L, &outcome->op_id);
  lua_setfield(L, -2, "op_id");
}

static void set_response(lua_State *L, const struct sim_outcome *outcome) {
  if (outcome->kind == SIM_MGET || outcome->kind == SIM_SCAN) lua_set_boolean(L, "ok", true);
  switch (outcome->kind) {
  case SIM_WRITE:
    set_write(L, outcome);
    break;
  case SIM_CHANGE:
    set_result(L, &outcome->result);
    break;
  case SIM_OPERATION:
    set_operation(L, outcome);
    break;
  case SIM_GET:
    set_value(L, outcome->found, &outcome->versions);
    break;
  case SIM_MGET:
    set_values(L, outcome->found);
    break;
  case SIM_SCAN:
    set_entries(L, outcome->found, outcome->more);
    break;
  case SIM_WATCH:
    set_result(L, &outcome->result);
    if (outcome->result.ok) set_events(L, outcome->found);
    break;
  }
}

/* Returns the error code of the HTTP API. Only writes and membership changes get not_leader, because any node can
 * answer a read. */
static enum err_code code_of(const struct sim_outcome *outcome) {
  bool is_change = outcome->kind == SIM_WRITE || outcome->kind == SIM_CHANGE;
  switch (outcome->status) {
  case STATUS_NOT_LEADER:
    return is_change && outcome->hint.leader_addr[0] != '\0' ? ERR_NOT_LEADER : ERR_NO_LEADER;
  case STATUS_NO_LEADER:
  case STATUS_NO_QUORUM:
    return ERR_NO_LEADER;
  case STATUS_REMOVED:
    return ERR_REMOVED;
  case STATUS_TIMEOUT:
    return ERR_TIMEOUT;
  case STATUS_INVALID:
    return ERR_BAD_REQUEST;
  case STATUS_TOO_LARGE:
    return ERR_TOO_LARGE;
  case STATUS_OVERLOADED:
    return ERR_OVERLOADED;
  case STATUS_TOO_MANY:
    return ERR_TOO_MANY_REQUESTS;
  case STATUS_DISK_FULL:
    return ERR_DISK_FULL;
  case STATUS_UNSUPPORTED:
    return ERR_UNSUPPORTED;
  case STATUS_OK:
  case STATUS_NOT_FOUND:
  case STATUS_CORRUPT:
  case STATUS_IO:
  case STATUS_CLOSED:
    break;
  }
  return ERR_INTERNAL;
}

static void set_refusal(lua_State *L, const struct sim_outcome *outcome) {
  enum err_code code = code_of(outcome);
  lua_set_boolean(L, "ok", false);
  if (outcome->kind == SIM_CHANGE && outcome->status == STATUS_INVALID) {
    set_result(L, &outcome->result);
    return;
  }
  lua_set_string(L, "err_code", err_code_name(code));
  lua_set_string(L, "err_msg", outcome->why);
  if (code != ERR_NOT_LEADER && code != ERR_NO_LEADER) return;
  lua_createtable(L, 0, 2);
  lua_set_string(L, "leader_id", code == ERR_NOT_LEADER ? outcome->hint.leader_id : "");
  lua_set_string(L, "leader_addr", code == ERR_NOT_LEADER ? outcome->hint.leader_addr : "");
  lua_setfield(L, -2, "leader_hint");
}

static void push_outcome(lua_State *L, const struct sim_outcome *outcome) {
  static const char *const failures[] = {NULL, "connect", "closed", "timeout"}; /* indexed by enum sim_failure */
  lua_createtable(L, 0, 6);
  lua_set_string(L, "status", status_name(outcome->status));
  lua_set_integer(L, "index", outcome->index);
  lua_set_string(L, "failure", failures[outcome->failure]);
  if (outcome->failure != SIM_ANSWERED) return;
  if (outcome->status == STATUS_OK) {
    set_response(L, outcome);
  } else {
    set_refusal(L, outcome);
  }
}

static uint64_t check_number(lua_State *L, int arg) {
  lua_Integer number = luaL_checkinteger(L, arg);
  luaL_argcheck(L, number >= 1 && (uint64_t)number <= sim_world_submitted(lua_sim_check(L)), arg,
                "no request has this number");
  return (uint64_t)number;
}

static int world_outcome(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  uint64_t number = check_number(L, 2);
  bool forget = lua_toboolean(L, 3);
  struct sim_outcome outcome;
  if (!sim_world_outcome(world, number, &outcome)) return 0;
  push_outcome(L, &outcome);
  if (forget) sim_world_forget(world, number);
  return 1;
}

static int world_forget(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  sim_world_forget(world, check_number(L, 2));
  return 0;
}

static int world_ended(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  lua_newtable(L);
  uint64_t number;
  for (lua_Integer i = 1; (number = sim_world_next_ended(world)) != 0; i++) {
    lua_pushinteger(L, (lua_Integer)number);
    lua_rawseti(L, -2, i);
  }
  return 1;
}

void lua_sim_add_clients(lua_State *L) {
  static const luaL_Reg methods[] = {{"load", world_load},
                                     {"submit", world_submit},
                                     {"outcome", world_outcome},
                                     {"forget", world_forget},
                                     {"ended", world_ended},
                                     {"stop_load", world_stop_load},
                                     {"history", world_history},
                                     {"check_history", world_check_history},
                                     {NULL, NULL}};
  luaL_setfuncs(L, methods, 0);
}
