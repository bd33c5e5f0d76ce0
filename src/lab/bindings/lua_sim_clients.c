/* Client functions of a simulated cluster (kvserver.sim): load, histories and single requests.
 *
 *   world:load{clients =, nameless =, keys =, think_ms =, timeout_ms =, async =, forward =, value_bytes_max =, mix =}
 *                                        starts clients that send random requests. `nameless` is the number of clients
 *                                        without a client_id; `async` and `forward` are fractions of the writes;
 *                                        `mix` has the relative frequency of each kind of request. With
 *                                        `binary_keys`, half of the keys are binary (see lab/sim/load.h)
 *   world:stop_load()
 *   world:history() -> {{client =, key =, kind =, outcome =, ...}, ...}
 *                                        the operations of these clients. `kind` is get, put, cas or delete. `value`,
 *                                        `expected` and `saw` are numbers that stand for values; 0: no value. `saw` is
 *                                        the result: for a get, the value that was read; for a cas or delete, 1 if it
 *                                        changed the key and 0 if not
 *   world:check_history([steps]) -> "pass" | "fail" | "undecided", {op = index, states = {...}, steps = n}
 *                                        checks that the history is linearizable (lab/sim/check/linear.h)
 *
 *   world:load_headers(lines)            adds these header lines to the requests of the load
 *
 *   world:client_bandwidth(bytes_per_ms) limits each connection of `send` and `connect`; 0 removes the limit
 *   world:node_bandwidth(n, bytes_per_ms)   the same for each HTTP connection of node n, also for forwarded requests
 *   world:send(request, n) -> number     sends an HTTP request (see kvserver.httpclient) to node n
 *   world:responses() -> {{number, response | nil, kind, message}, ...}
 *                                        the requests that have ended since the last call, in this order
 *   world:connect(n [, is_news]) -> stream   opens a connection for any bytes, a `<close>` value. With `is_news`, what
 *                                        arrives ends world:run(ms, "response"). No method waits:
 *     stream:write(bytes)
 *     stream:read() -> the bytes that have arrived since the last call, and "open", "ended" or "broken"
 *     stream:control("pause" | "resume" | "shutdown" | "close" | "reset")      see lab/sim/clients.h */
#include <lauxlib.h>
#include <stdlib.h>
#include <string.h>

#include "base/check.h"
#include "base/time_units.h"
#include "lab/bindings/lua_sim.h"
#include "script/bindings/io/lua_httpclient.h"
#include "script/bindings/lua_values.h"

static const char *const kind_names[] = {"get", "put", "cas", "delete", "expire", NULL}; /* by enum linear_kind */
static const char *const outcome_names[] = {"ok", "fail", "unknown", NULL}; /* indexed by enum linear_outcome */
static const char *const verdict_names[] = {"pass", "fail", "undecided"};   /* indexed by enum linear_verdict */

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
  lua_check_signature_in(L, 2, LAB_SIGNATURES, "world:load");
  struct sim_load_options options = sim_load_default();
  options.clients_count = lua_sim_field_u32(L, 2, "clients", options.clients_count);
  options.nameless_count = lua_sim_field_u32(L, 2, "nameless", options.nameless_count);
  options.keys_count = lua_sim_field_u32(L, 2, "keys", options.keys_count);
  options.think_us = lua_sim_field_u32(L, 2, "think_ms", options.think_us / US_PER_MS) * US_PER_MS;
  options.timeout_ms = lua_sim_field_u32(L, 2, "timeout_ms", options.timeout_ms);
  options.async_ppm = lua_sim_field_ppm(L, 2, "async", options.async_ppm);
  options.forward_ppm = lua_sim_field_ppm(L, 2, "forward", options.forward_ppm);
  lua_getfield(L, 2, "binary_keys");
  options.binary_keys = lua_toboolean(L, -1);
  lua_pop(L, 1);
  options.value_bytes_max = lua_sim_field_u32(L, 2, "value_bytes_max", options.value_bytes_max);
  if (lua_getfield(L, 2, "mix") != LUA_TNIL) read_mix(L, lua_gettop(L), &options.mix);
  check_load(L, &options);
  if (!sim_world_load(world, &options))
    return luaL_error(L, "load: already called for this world; it can be called only once");
  return 0;
}

static int world_load_headers(lua_State *L) {
  luaL_argcheck(L, sim_world_set_load_headers(lua_sim_check(L), luaL_checkstring(L, 2)), 2, "no load, or too long");
  return 0;
}

static int world_stop_load(lua_State *L) {
  if (!sim_world_stop_load(lua_sim_check(L))) return luaL_error(L, "stop_load: no load is running");
  return 0;
}

/* ---- histories ---- */

static void push_op(lua_State *L, const struct linear_op *op) {
  lua_createtable(L, 0, 12);
  lua_set_integer(L, "id", op->id);
  lua_set_integer(L, "client", op->client);
  lua_set_integer(L, "key", op->key);
  lua_set_string(L, "kind", kind_names[op->kind]);
  lua_set_string(L, "outcome", outcome_names[op->outcome]);
  lua_set_integer(L, "value", op->value);
  lua_set_integer(L, "expected", op->expected);
  lua_set_integer(L, "saw", op->saw);
  lua_set_integer(L, "called", op->called);
  lua_set_integer(L, "returned", op->returned);
  lua_set_integer(L, "call_order", op->call_order);
  lua_set_integer(L, "return_order", op->return_order);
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
                           .returned = op_number(L, "returned"),
                           .call_order = op_number(L, "call_order"),
                           .return_order = op_number(L, "return_order"),
                           .lease = (uint32_t)op_number(L, "lease")};
  if (op->return_order == 0) op->return_order = UINT64_MAX; /* without an order, equal times overlap */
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

/* ---- single requests ---- */

struct sent {
  struct list link; /* in lua_sim_world.ended; must be the first member */
  struct lua_sim_world *handle;
  lua_Integer number;
  void *outcome;
};

static void on_response(void *context, enum status status, const struct http_message *response, const char *why) {
  struct sent *sent = context;
  sent->outcome = lua_http_copy_outcome(status, response, why);
  list_push_back(&sent->handle->ended, &sent->link);
}

static int world_send(lua_State *L) {
  uint8_t node = lua_sim_check_node(L, 3);
  struct lua_sim_world *handle = lua_touserdata(L, 1);
  struct lua_http_request given;
  lua_http_read_request(L, &given);
  struct sent *sent = xmalloc(sizeof *sent);
  *sent = (struct sent){.handle = handle, .number = ++handle->sent_count};
  struct sim_request request = {given.method, given.target, given.extra, given.body, given.timeout_ms};
  sim_world_send(handle->world, node, &request, on_response, sent);
  lua_pushinteger(L, handle->sent_count);
  return 1;
}

static void free_first(struct lua_sim_world *handle) {
  struct sent *sent = (struct sent *)(void *)list_pop_front(&handle->ended);
  free(sent->outcome);
  free(sent);
}

static int world_responses(lua_State *L) {
  (void)lua_sim_check(L);
  struct lua_sim_world *handle = lua_touserdata(L, 1);
  lua_settop(L, 1);
  lua_newtable(L);
  for (lua_Integer i = 1; !list_empty(&handle->ended); i++) {
    const struct sent *sent = (struct sent *)(void *)handle->ended.next;
    lua_createtable(L, 4, 0);
    lua_pushinteger(L, sent->number);
    for (int count = 1 + lua_http_push_outcome(L, sent->outcome); count > 0; count--)
      lua_rawseti(L, 3, count);
    lua_rawseti(L, 2, i);
    free_first(handle);
  }
  return 1;
}

void lua_sim_free_responses(struct lua_sim_world *handle) {
  while (!list_empty(&handle->ended))
    free_first(handle);
}

/* ---- streams ---- */

static const char stream_type[] = "kvserver.sim.stream";

static struct sim_stream *check_stream(lua_State *L) {
  struct sim_stream *stream = *(struct sim_stream **)luaL_checkudata(L, 1, stream_type);
  if (stream->tcp == NULL) luaL_error(L, "the connection is closed");
  return stream;
}

static int stream_write(lua_State *L) {
  size_t len;
  const char *data = luaL_checklstring(L, 2, &len);
  sim_stream_write(check_stream(L), bytes_make(data, len));
  return 0;
}

static int stream_read(lua_State *L) {
  static const char *const states[] = {"open", "ended", "broken"}; /* indexed by enum sim_stream_state */
  struct sim_stream *stream = check_stream(L);
  lua_buffer_push_string(L, &stream->input);
  buffer_clear(&stream->input);
  lua_pushstring(L, states[stream->state]);
  return 2;
}

static int stream_control(lua_State *L) {
  static const char *const actions[] = {"pause", "resume", "shutdown", "close", "reset", NULL};
  sim_stream_control(check_stream(L), (enum sim_stream_action)luaL_checkoption(L, 2, NULL, actions));
  return 0;
}

static int stream_close(lua_State *L) {
  struct sim_stream *stream = *(struct sim_stream **)luaL_checkudata(L, 1, stream_type);
  if (stream->tcp != NULL) sim_stream_control(stream, SIM_STREAM_CLOSE);
  return 0;
}

/* The world keeps its streams until it is closed, so that the garbage collector has no effect on a run. */
static int stream_free(lua_State *L) {
  sim_stream_destroy(*(struct sim_stream **)luaL_checkudata(L, 1, stream_type));
  return 0;
}

static int world_connect(lua_State *L) {
  uint8_t node = lua_sim_check_node(L, 2);
  bool is_news = lua_toboolean(L, 3);
  struct sim_stream **stream = lua_newuserdatauv(L, sizeof(struct sim_stream *), 0);
  *stream = sim_world_connect(lua_sim_check(L), node);
  (*stream)->is_news = is_news;
  luaL_setmetatable(L, stream_type);
  lua_getiuservalue(L, 1, 1);
  lua_pushvalue(L, -2);
  lua_rawseti(L, -2, (lua_Integer)lua_rawlen(L, -2) + 1);
  lua_pop(L, 1);
  return 1;
}

static int world_client_bandwidth(lua_State *L) {
  uint64_t bytes_per_ms = lua_check_natural(L, 2);
  luaL_argcheck(L, bytes_per_ms <= UINT32_MAX, 2, "expected at most 32 bits");
  sim_world_set_client_bandwidth(lua_sim_check(L), (uint32_t)bytes_per_ms);
  return 0;
}

static int world_node_bandwidth(lua_State *L) {
  lua_sim_refuse_wire(L, "node_bandwidth",
                      "limit the links with world:net, or the clients with world:client_bandwidth");
  uint64_t bytes_per_ms = lua_check_natural(L, 3);
  luaL_argcheck(L, bytes_per_ms <= UINT32_MAX, 3, "expected at most 32 bits");
  sim_world_set_node_bandwidth(lua_sim_check(L), lua_sim_check_node(L, 2), (uint32_t)bytes_per_ms);
  return 0;
}

void lua_sim_add_clients(lua_State *L) {
  static const luaL_Reg stream_methods[] = {{"write", stream_write},     {"read", stream_read},
                                            {"control", stream_control}, {"__close", stream_close},
                                            {"__gc", stream_free},       {NULL, NULL}};
  lua_register_type(L, stream_type, stream_methods);
  static const luaL_Reg methods[] = {{"load", world_load},
                                     {"load_headers", world_load_headers},
                                     {"connect", world_connect},
                                     {"send", world_send},
                                     {"responses", world_responses},
                                     {"stop_load", world_stop_load},
                                     {"history", world_history},
                                     {"check_history", world_check_history},
                                     {"client_bandwidth", world_client_bandwidth},
                                     {"node_bandwidth", world_node_bandwidth},
                                     {NULL, NULL}};
  luaL_setfuncs(L, methods, 0);
}
