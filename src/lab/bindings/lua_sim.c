/* kvserver.sim: simulated clusters (lab/sim/world.h). Nodes are numbered from 1. Times are milliseconds of virtual
 * time. Probabilities are numbers from 0 to 1.
 *
 *   local sim = require "kvserver.sim"
 *   local world <close> = sim.world{nodes = 3, seed = 7, options = {tokens = true}}     all fields: see read_config
 *
 *   world:run(ms)                runs the cluster for this time -> true; or nil and the text of a violation
 *   world:run(ms, condition)     ends early when condition() returns true; condition() is called every millisecond
 *                                -> true; false if the condition was never true; or nil and the text of a violation
 *   world:run(ms, "response")    ends early when a request of world:send ends -> true; false if no request has ended;
 *                                or nil and the text of a violation
 *   world:stop_at(event | nil)   makes runs end before this event, with the results false and "stopped". Events are
 *                                counted as in stats().events
 *   world:step([n])              handles the next n events (default 1) and ignores stop_at -> the number of handled
 *                                events; or nil and the text of a violation
 *   world:skip(ms)               lets up to 2^31 - 1 ms pass without any event; see sim_world_skip
 *   world:lease_time() -> the cluster time, whether leases exist; nothing until a leader knows the outcome of all skips
 *   world:now() -> ms            world:random(n) -> 1 .. n
 *   world:clock() -> a function that returns world:now(), and ignores its arguments
 *   world:next_event() -> the time of the next event
 *   world:violation() -> the text of the violation, or nil
 *   world:digest() -> 32 hex digits that identify everything that has happened
 *   world:configure(config)      takes the table of sim.world; nodes get its options at their next start
 *   world:close()
 *
 *   world:leader() -> number, term; or nil  world:state(n) -> "up", "down", "paused" or "failed"
 *   world:has_failed_node() -> whether the state of any node is "failed"
 *   world:membership(n) -> "voter", "learner", "reader", "lost", or nil
 *   world:status(n) -> {up =, role =, ...}  world:stats() -> {events =, ...}
 *   world:status_json(n) -> the body of GET /status; "" if the node is down
 *   world:position(n) -> role, term, first_index, last_index, last_term, as in the status; nothing unless "up"
 *   world:address(n) -> HOST:PORT           world:log(n) -> the newest lines of the node's log
 *   world:console_secret(n) -> the token of the node's console; nil without the option `tokens`
 *   world:entry_bytes(from, to) -> bytes of log entries that the node `from` has sent to the node `to`
 *   world:raft_log(n [, from [, to]]) -> {{index =, term =, op =, ...}, ...}
 *
 *   world:trace([records])       -> the newest records (default: 200), one per line, oldest first
 *   world:trace_after(number [, max]) -> {{number =, event =, at_us =, kind =, node =, peer =, text =}, ...}, lost
 *                                the records after this number (0: all records), at most `max`. `event` is the number
 *                                of the latest event when the record was written. `lost` is true if some records were
 *                                overwritten
 *   world:record()               begins to record what happens, for a web page (src/manual/reference/recording.md)
 *   world:note(kind, fields)     adds a record; `fields` is a JSON object
 *   world:recording([after]) -> text, size. `text` has the records after the first `after` bytes of the recording,
 *                                one per line. `size` is the size of the whole recording
 *   world:leaders() -> {{term =, node =, at_ms =}, ...}      the newest 1000 elections, oldest first
 *
 *   sim.prng(seed) -> random; random(n) -> 1 .. n; random(a, b) -> a .. b; random() -> 0 <= x < 1
 *   sim.have_address(...) -> whether a value is a table, a function, a userdata or a thread; for the sandbox
 *   sim.linear(operations [, steps]) -> verdict, report      for kvserver.linear
 *
 * Faults are in lua_sim_faults.c, clients and requests in lua_sim_clients.c, sim.walk in lua_sim_walk.c, and
 * the thresholds in lua_sim_thresholds.c. */
#include "lab/bindings/lua_sim.h"

#include <lauxlib.h>
#include <stdio.h>
#include <string.h>

#include "base/prng.h"
#include "base/time_units.h"
#include "lab/bindings/bindings.h"
#include "raft/storage/wal.h"
#include "script/bindings/lua_values.h"
#include "script/bindings/node/lua_node_config.h"
#include "script/bindings/parts/lua_command.h"
#include "script/vm/heap.h"

#define PRNG_TYPE "kvserver.sim.prng"

enum {
  SEGMENT_BYTES = 65536,
  SEGMENT_BYTES_MAX = 1 << 24,
  CACHE_BYTES = 16384,
  INSTALL_BYTES = 4096,
  TRACE_DEFAULT = 200
};

/* Like luaL_checkudata for argument 1, but without a search in the registry, which takes longer than most methods. */
static void *check_self(lua_State *L, const void *metatable, const char *type) {
  if (lua_type(L, 1) != LUA_TUSERDATA || !lua_getmetatable(L, 1) || lua_topointer(L, -1) != metatable)
    luaL_typeerror(L, 1, type);
  lua_pop(L, 1);
  return lua_touserdata(L, 1);
}

static const void *world_metatable, *prng_metatable; /* a process has only one VM */

struct sim_world *lua_sim_check(lua_State *L) {
  const struct lua_sim_world *handle = check_self(L, world_metatable, LUA_SIM_WORLD_TYPE);
  if (handle->world == NULL) luaL_error(L, "the world is closed");
  return handle->world;
}

uint8_t lua_sim_check_node(lua_State *L, int arg) {
  lua_Integer number = luaL_checkinteger(L, arg);
  struct sim_world *world = lua_sim_check(L);
  luaL_argcheck(L, number >= 1 && number <= sim_world_nodes_count(world), arg, "expected the number of a node");
  return (uint8_t)(number - 1);
}

uint32_t lua_sim_field_u32(lua_State *L, int table, const char *field, uint32_t otherwise) {
  lua_getfield(L, table, field);
  lua_Integer value = luaL_optinteger(L, -1, otherwise);
  if (value < 0 || value > UINT32_MAX) luaL_error(L, "%s: expected an integer from 0 to 4294967295", field);
  lua_pop(L, 1);
  return (uint32_t)value;
}

uint32_t lua_sim_field_ppm(lua_State *L, int table, const char *field, uint32_t otherwise) {
  lua_getfield(L, table, field);
  lua_Number value = luaL_optnumber(L, -1, (lua_Number)otherwise / SIM_MILLION);
  if (!(value >= 0 && value <= 1)) luaL_error(L, "%s: expected 0 to 1", field);
  lua_pop(L, 1);
  return (uint32_t)(value * SIM_MILLION + 0.5);
}

void lua_sim_read_net(lua_State *L, int table, bool is_wired, struct sim_net *net) {
  lua_check_signature_in(L, table, LAB_SIGNATURES, "world:net");
  *net = (struct sim_net){.delay_us = lua_sim_field_u32(L, table, "delay_us", net->delay_us),
                          .jitter_us = lua_sim_field_u32(L, table, "jitter_us", net->jitter_us),
                          .tail_us = lua_sim_field_u32(L, table, "tail_us", net->tail_us),
                          .tail_ppm = lua_sim_field_ppm(L, table, "tail", net->tail_ppm),
                          .loss_ppm = lua_sim_field_ppm(L, table, "loss", net->loss_ppm),
                          .duplicate_ppm = lua_sim_field_ppm(L, table, "duplicate", net->duplicate_ppm),
                          .reorder_ppm = lua_sim_field_ppm(L, table, "reorder", net->reorder_ppm),
                          .bandwidth = lua_sim_field_u32(L, table, "bandwidth", net->bandwidth)};
  if (is_wired && net->duplicate_ppm > 0)
    luaL_error(L, "duplicate: has no effect with `wire`, because TCP delivers each byte once");
  if (is_wired && net->reorder_ppm > 0)
    luaL_error(L, "reorder: has no effect with `wire`, because TCP delivers the bytes in order");
}

void lua_sim_refuse_wire(lua_State *L, const char *name, const char *advice) {
  if (sim_world_is_wired(lua_sim_check(L))) luaL_error(L, "%s: has no effect with `wire`; %s", name, advice);
}

/* ---- creation ---- */

static uint64_t field_u64(lua_State *L, const char *field, uint64_t otherwise) {
  lua_getfield(L, 1, field);
  uint64_t value = (uint64_t)luaL_optinteger(L, -1, (lua_Integer)otherwise);
  lua_pop(L, 1);
  return value;
}

/* Reads `options`, which are those of kvserver.server, and the fields that go beyond what a real node allows. */
static void read_options(lua_State *L, struct sim_config *config) {
  struct config *options = &config->options;
  if (lua_getfield(L, 1, "options") == LUA_TNIL) lua_newtable(L);
  bool has_segment_bytes = lua_getfield(L, -1, "segment_bytes") != LUA_TNIL;
  lua_node_config_read(L, lua_absindex(L, -2), options);
  options->segment_bytes = field_u64(L, "segment_bytes", has_segment_bytes ? options->segment_bytes : SEGMENT_BYTES);
  luaL_argcheck(L, options->segment_bytes >= WAL_SEGMENT_BYTES_MIN && options->segment_bytes <= SEGMENT_BYTES_MAX, 1,
                "segment_bytes: expected 4096 to 16777216");
  options->snapshot_threshold = field_u64(L, "snapshot_threshold", options->snapshot_threshold);
  uint32_t fixed = lua_sim_field_u32(L, 1, "fixed_leader", 0);
  luaL_argcheck(L, fixed <= config->nodes_count, 1, "fixed_leader: expected the number of a node, at most `nodes`");
  if (fixed > 0) snprintf(options->fixed_leader, sizeof options->fixed_leader, "n%u", fixed);
  options->command_level = lua_sim_field_u32(L, 1, "command_level", options->command_level);
  luaL_argcheck(L, options->command_level >= 1 && options->command_level <= COMMAND_LEVEL, 1,
                "command_level: expected an integer from 1 to kvserver.types.command_level");
}

/* A simulation has little data. So by default, messages and caches are much smaller than in a real node. */
static void read_sizes(lua_State *L, struct sim_config *config) {
  struct server_sizes *sizes = &config->sizes;
  struct raft_node_snapshots *snapshots = &sizes->snapshots;
  *sizes = server_sizes_of(&config->options);
  sizes->inflight_max = lua_sim_field_u32(L, 1, "inflight_max", sizes->inflight_max);
  luaL_argcheck(L, sizes->inflight_max >= 1 && sizes->inflight_max <= RAFT_INFLIGHT_MAX, 1,
                "inflight_max: expected 1 to 64");
  snapshots->threshold_bytes = field_u64(L, "snapshot_threshold_bytes", snapshots->threshold_bytes);
  snapshots->tail = field_u64(L, "snapshot_tail", snapshots->tail);
  snapshots->tail_bytes = field_u64(L, "snapshot_tail_bytes", snapshots->tail_bytes);
  snapshots->long_tail = field_u64(L, "snapshot_long_tail", 0); /* it would hold all that a simulation writes */
  snapshots->catch_up_bytes = field_u64(L, "catch_up_bytes", snapshots->catch_up_bytes);
  uint64_t *values = config->thresholds;
  values[THRESHOLD_MESSAGE_BYTES_MAX] = threshold(THRESHOLD_MESSAGE_BYTES_MAX) / SIM_SCALE;
  values[THRESHOLD_CACHE_BYTES] = CACHE_BYTES;
  values[THRESHOLD_INSTALL_BYTES] = INSTALL_BYTES;
  values[THRESHOLD_INSTALL_WINDOW] = threshold(THRESHOLD_INSTALL_WINDOW) / SIM_SCALE;
  lua_sim_read_thresholds(L, 1, values);
}

/* Reads a boolean that is true by default with `wire`, and cannot be false then. */
static bool read_implied(lua_State *L, const char *field, bool is_wired) {
  const bool is_given = lua_getfield(L, 1, field) != LUA_TNIL, value = lua_toboolean(L, -1);
  if (is_wired && is_given && !value) luaL_error(L, "%s: expected true or nothing, because `wire` implies it", field);
  return value || is_wired;
}

static void read_config(lua_State *L, struct sim_config *config) {
  lua_check_signature_in(L, 1, LAB_SIGNATURES, "sim.world");
  uint32_t nodes = lua_sim_field_u32(L, 1, "nodes", 3);
  luaL_argcheck(L, nodes >= 1 && nodes <= SIM_NODES_MAX, 1, "nodes: expected 1 to 7");
  config->nodes_count = (uint8_t)nodes;
  uint32_t founders = lua_sim_field_u32(L, 1, "founders", 0);
  luaL_argcheck(L, founders <= nodes, 1, "founders: expected at most `nodes`");
  config->founders_count = (uint8_t)founders;
  lua_getfield(L, 1, "down");
  config->is_down = lua_toboolean(L, -1);
  config->seed = field_u64(L, "seed", 1);
  read_options(L, config);
  read_sizes(L, config);
  config->turn_us = lua_sim_field_u32(L, 1, "turn_us", 100);
  config->byte_ns = lua_sim_field_u32(L, 1, "byte_ns", 1000);
  config->slow_bytes_max = lua_sim_field_u32(L, 1, "slow_bytes_max", 0);
  config->key_ns = lua_sim_field_u32(L, 1, "key_ns", 0);
  config->copy_ns = lua_sim_field_u32(L, 1, "copy_ns", 0);
  config->turn_work_ms = lua_sim_field_u32(L, 1, "turn_work_ms", 0);
  config->backlog_ms = lua_sim_field_u32(L, 1, "backlog_ms", 0);
  config->sync_us = lua_sim_field_u32(L, 1, "sync_us", 2000);
  lua_getfield(L, 1, "advertised");
  config->advertised = lua_toboolean(L, -1);
  lua_getfield(L, 1, "wire");
  config->wire = lua_toboolean(L, -1);
  config->connections = read_implied(L, "connections", config->wire);
  config->delay_forwarded = read_implied(L, "delay_forwarded", config->wire);
  config->net = SIM_NET_DEFAULT;
  if (lua_getfield(L, 1, "net") != LUA_TNIL) lua_sim_read_net(L, lua_gettop(L), config->wire, &config->net);
}

static int make_world(lua_State *L) {
  struct sim_config config = {0};
  read_config(L, &config);
  struct lua_sim_world *handle = lua_newuserdatauv(L, sizeof *handle, 1);
  lua_newtable(L); /* for the streams */
  lua_setiuservalue(L, -2, 1);
  *handle = (struct lua_sim_world){0};
  list_init(&handle->ended);
  luaL_setmetatable(L, LUA_SIM_WORLD_TYPE);
  handle->world = sim_world_create(&config);
  heap_prefer_speed(L); /* only now, because calloc then writes to the large tables of a node that stay mostly unused */
  return 1;
}

static int world_configure(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  struct sim_config config = {0};
  lua_rotate(L, 1, -1); /* moves the table to index 1 */
  read_config(L, &config);
  sim_world_configure(world, &config.options);
  return 0;
}

static int world_close(lua_State *L) {
  struct lua_sim_world *handle = luaL_checkudata(L, 1, LUA_SIM_WORLD_TYPE);
  if (handle->world != NULL) sim_world_destroy(handle->world);
  handle->world = NULL;
  lua_sim_free_responses(handle);
  return 0;
}

/* ---- the run ---- */

static int push_violation(lua_State *L, struct sim_world *world) {
  luaL_pushfail(L);
  lua_pushstring(L, sim_world_violation(world));
  return 2;
}

static bool condition_holds(lua_State *L) {
  lua_pushvalue(L, 3);
  lua_call(L, 0, 1);
  bool holds = lua_toboolean(L, -1);
  lua_pop(L, 1);
  return holds;
}

static int push_stopped(lua_State *L) {
  lua_pushboolean(L, false);
  lua_pushliteral(L, "stopped");
  return 2;
}

static int run_to_response(lua_State *L, struct sim_world *world, uint64_t us) {
  luaL_argcheck(L, strcmp(lua_tostring(L, 3), "response") == 0, 3, "expected a function or \"response\"");
  bool answered;
  if (!sim_world_run_until_ended(world, us, &answered)) return push_violation(L, world);
  if (!answered && sim_world_stopped(world)) return push_stopped(L);
  lua_pushboolean(L, answered);
  return 1;
}

static int run_until_it_holds(lua_State *L, struct sim_world *world, uint64_t left_us) {
  bool holds = condition_holds(L);
  while (!holds && left_us > 0) {
    uint64_t step_us = left_us < US_PER_MS ? left_us : US_PER_MS;
    left_us -= step_us;
    if (!sim_world_run(world, step_us)) return push_violation(L, world);
    holds = condition_holds(L);
    if (!holds && sim_world_stopped(world)) return push_stopped(L);
  }
  lua_pushboolean(L, holds);
  return 1;
}

static int world_run(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  lua_Number ms = luaL_checknumber(L, 2);
  luaL_argcheck(L, ms >= 0 && ms < 1e12, 2, "expected a number of milliseconds");
  uint64_t us = (uint64_t)(ms * US_PER_MS + 0.5);
  if (lua_type(L, 3) == LUA_TSTRING) return run_to_response(L, world, us);
  if (!lua_isnoneornil(L, 3)) {
    luaL_checktype(L, 3, LUA_TFUNCTION);
    return run_until_it_holds(L, world, us);
  }
  if (!sim_world_run(world, us)) return push_violation(L, world);
  if (sim_world_stopped(world)) return push_stopped(L);
  lua_pushboolean(L, true);
  return 1;
}

static int world_stop_at(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  lua_Integer event = 0;
  if (!lua_isnoneornil(L, 2)) {
    event = luaL_checkinteger(L, 2);
    luaL_argcheck(L, event >= 1, 2, "expected 1 or more");
  }
  sim_world_stop_at(world, (uint64_t)event);
  return 0;
}

static int world_step(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  lua_Integer events = luaL_optinteger(L, 2, 1);
  luaL_argcheck(L, events >= 0, 2, "expected 0 or more");
  uint64_t happened = sim_world_step(world, (uint64_t)events);
  if (sim_world_violation(world) != NULL) return push_violation(L, world);
  lua_pushinteger(L, (lua_Integer)happened);
  return 1;
}

static int world_skip(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  lua_Integer ms = luaL_checkinteger(L, 2);
  luaL_argcheck(L, ms >= 0 && ms <= SIM_SKIP_MS_MAX, 2, "expected 0 to 2147483647");
  sim_world_skip(world, (uint32_t)ms);
  return 0;
}

static int world_lease_time(lua_State *L) {
  uint64_t time_ms, deadline_ms;
  if (!sim_world_lease_time(lua_sim_check(L), &time_ms, &deadline_ms)) return 0;
  lua_pushinteger(L, (lua_Integer)time_ms);
  lua_pushboolean(L, deadline_ms != 0);
  return 2;
}

static int world_now(lua_State *L) {
  lua_pushnumber(L, (lua_Number)sim_world_now_us(lua_sim_check(L)) / US_PER_MS);
  return 1;
}

static int read_clock(lua_State *L) {
  const struct lua_sim_world *handle = lua_touserdata(L, lua_upvalueindex(1));
  if (handle->world == NULL) return luaL_error(L, "the world is closed");
  lua_pushnumber(L, (lua_Number)sim_world_now_us(handle->world) / US_PER_MS);
  return 1;
}

static int world_clock(lua_State *L) {
  (void)lua_sim_check(L);
  lua_settop(L, 1);
  lua_pushcclosure(L, read_clock, 1);
  return 1;
}

static int world_next_event(lua_State *L) {
  lua_pushnumber(L, (lua_Number)sim_world_next_event_us(lua_sim_check(L)) / US_PER_MS);
  return 1;
}

static int world_random(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  lua_Integer bound = luaL_checkinteger(L, 2);
  luaL_argcheck(L, bound > 0, 2, "expected a positive number");
  lua_pushinteger(L, 1 + (lua_Integer)sim_world_random(world, (uint64_t)bound));
  return 1;
}

static int world_violated_rule(lua_State *L) {
  lua_pushstring(L, sim_world_violated_rule(lua_sim_check(L)));
  return 1;
}

static int world_violation(lua_State *L) {
  lua_pushstring(L, sim_world_violation(lua_sim_check(L))); /* nil when NULL */
  return 1;
}

static int world_digest(lua_State *L) {
  char hex[HASH128_HEX_CHARS + 1];
  const struct sim_trace *trace = sim_world_trace(lua_sim_check(L));
  hash128_hex((struct hash128){trace->low, trace->high}, hex);
  lua_pushstring(L, hex);
  return 1;
}

/* ---- views ---- */

static int world_leader(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  uint8_t leader = sim_world_leader(world);
  if (leader == SIM_NO_NODE) return 0;
  lua_pushinteger(L, leader + 1);
  lua_pushinteger(L, (lua_Integer)sim_world_position(world, leader).term);
  return 2;
}

static int world_position(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  uint8_t node = lua_sim_check_node(L, 2);
  if (sim_world_state(world, node) != SIM_UP) return 0;
  struct sim_position position = sim_world_position(world, node);
  lua_pushstring(L, position.role);
  lua_pushinteger(L, (lua_Integer)position.term);
  lua_pushinteger(L, (lua_Integer)position.first_index);
  lua_pushinteger(L, (lua_Integer)position.last_index);
  lua_pushinteger(L, (lua_Integer)position.last_term);
  return 5;
}

static void set_hint(lua_State *L, const struct leader_hint *hint) {
  lua_createtable(L, 0, 2);
  lua_set_string(L, "leader_id", hint->leader_id);
  lua_set_string(L, "leader_addr", hint->leader_addr);
  lua_setfield(L, -2, "leader_hint");
}

static int world_status(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  struct sim_node_view view;
  sim_world_node(world, lua_sim_check_node(L, 2), &view);
  lua_createtable(L, 0, 32);
  lua_set_boolean(L, "up", view.up);
  lua_set_boolean(L, "paused", view.paused);
  lua_set_boolean(L, "faulty", view.faulty);
  lua_set_boolean(L, "failed", view.failed);
  lua_set_boolean(L, "on_copy", view.is_on_copy);
  lua_set_boolean(L, "joins", view.joins);
  lua_set_boolean(L, "disk_full", view.disk_full);
  lua_set_integer(L, "disk_bytes", view.disk_bytes);
  lua_set_integer(L, "memory_bytes", view.memory_bytes);
  lua_set_integer(L, "memory_bytes_peak", view.memory_bytes_peak);
  lua_set_boolean(L, "votes", view.votes);
  if (!view.up) return 1;
  lua_set_raft_status(L, &view.status);
  set_hint(L, &view.hint);
  lua_set_raft_peers(L, &view.status);
  lua_set_integer(L, "keys", view.keys);
  lua_set_integer(L, "clients", view.clients);
  lua_set_integer(L, "level", view.level);
  char hex[HASH128_HEX_CHARS + 1];
  hash128_hex(view.state, hex);
  lua_set_string(L, "state_digest", hex);
  return 1;
}

static int world_status_json(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  uint8_t node = lua_sim_check_node(L, 2);
  struct buffer *out = lua_buffer_push(L);
  sim_world_append_status(world, node, out);
  lua_push_bytes(L, buffer_view(out));
  return 1;
}

static int world_membership(lua_State *L) {
  static const char *const names[] = {NULL, "voter", "learner", "reader", "lost"}; /* indexed by enum sim_membership */
  struct sim_world *world = lua_sim_check(L);
  lua_pushstring(L, names[sim_world_membership(world, lua_sim_check_node(L, 2))]); /* nil when NULL */
  return 1;
}

static int world_address(lua_State *L) {
  char address[ADDRESS_CHARS_MAX];
  node_address_format(sim_world_address(lua_sim_check(L), lua_sim_check_node(L, 2)), address);
  lua_pushstring(L, address);
  return 1;
}

static int world_log(lua_State *L) {
  lua_push_bytes(L, sim_world_node_log(lua_sim_check(L), lua_sim_check_node(L, 2)));
  return 1;
}

static int world_console_secret(lua_State *L) {
  lua_pushstring(L, sim_world_console_secret(lua_sim_check(L), lua_sim_check_node(L, 2))); /* nil when NULL */
  return 1;
}

static int world_entry_bytes(lua_State *L) {
  uint8_t from = lua_sim_check_node(L, 2);
  lua_pushinteger(L, (lua_Integer)sim_world_entry_bytes(lua_sim_check(L), from, lua_sim_check_node(L, 3)));
  return 1;
}

static int world_state(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  enum sim_state state = sim_world_state(world, lua_sim_check_node(L, 2));
  static const char *const names[] = {"down", "up", "paused", "failed"}; /* indexed by enum sim_state */
  lua_pushstring(L, names[state]);
  return 1;
}

static int world_has_failed_node(lua_State *L) {
  const struct sim_world *world = lua_sim_check(L);
  bool found = false;
  for (uint8_t i = 0; i < sim_world_nodes_count(world) && !found; i++)
    found = sim_world_state(world, i) == SIM_FAILED;
  lua_pushboolean(L, found);
  return 1;
}

struct log_copy {
  struct buffer *encoded;
  uint64_t first;
};

/* Only copies the entry. Creating a table can raise an error, which must not happen while the store is locked. */
static void copy_entry(void *context, const struct log_entry *entry) {
  struct log_copy *copy = context;
  if (copy->first == 0) copy->first = entry->index;
  log_entry_encode(copy->encoded, entry->term, entry->command);
}

static int world_raft_log(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  uint8_t node = lua_sim_check_node(L, 2);
  lua_Integer from = luaL_optinteger(L, 3, 1), to = luaL_optinteger(L, 4, LUA_MAXINTEGER);
  luaL_argcheck(L, from >= 1, 3, "expected 1 or more");
  luaL_argcheck(L, to >= 0, 4, "expected 0 or more");
  struct log_copy copy = {lua_buffer_push(L), 0};
  sim_world_log(world, node, (uint64_t)from, (uint64_t)to, copy_entry, &copy);
  lua_command_push_entries(L, buffer_view(copy.encoded), copy.first);
  return 1;
}

static void push_snapshots(lua_State *L, const struct raft_snapshot_metrics *counts) {
  lua_createtable(L, 0, 5);
  lua_set_integer(L, "taken", counts->taken);
  lua_set_integer(L, "installed", counts->installed);
  lua_set_integer(L, "sent", counts->sent);
  lua_set_integer(L, "resumed", counts->resumed);
  lua_set_integer(L, "cut", counts->cut);
}

static int world_stats(lua_State *L) {
  struct sim_stats stats;
  sim_world_stats(lua_sim_check(L), &stats);
  lua_createtable(L, 0, 12);
  lua_set_integer(L, "nodes", sim_world_nodes_count(lua_sim_check(L)));
  lua_set_integer(L, "events", stats.events);
  lua_set_integer(L, "messages", stats.messages);
  lua_set_integer(L, "commits", stats.commits);
  lua_set_integer(L, "elections", stats.elections);
  lua_set_integer(L, "leader_changes", stats.leader_changes);
  lua_set_integer(L, "acked_writes", stats.acked_writes);
  lua_set_integer(L, "async_writes", stats.async_writes);
  lua_set_integer(L, "answered_reads", stats.answered_reads);
  lua_set_integer(L, "operations", stats.operations);
  lua_set_integer(L, "unanswered", stats.unanswered);
  lua_set_integer(L, "load_operations", stats.load_operations);
  lua_set_integer(L, "load_gap_us", stats.load_gap_us);
  lua_set_integer(L, "leases_expired", stats.leases_expired);
  lua_set_integer(L, "longest_work_us", stats.longest_work_us);
  lua_set_integer(L, "longest_backlog_us", stats.longest_backlog_us);
  push_snapshots(L, &stats.snapshots);
  lua_setfield(L, -2, "snapshots");
  lua_createtable(L, 0, SIM_FAULTS);
  for (int fault = 0; fault < SIM_FAULTS; fault++)
    lua_set_integer(L, sim_fault_name((enum sim_fault)fault), stats.faults[fault]);
  lua_setfield(L, -2, "faults");
  return 1;
}

/* ---- the trace ---- */

static int world_trace(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  lua_Integer records = luaL_optinteger(L, 2, TRACE_DEFAULT);
  luaL_argcheck(L, records >= 0, 2, "expected 0 or more");
  struct buffer *text = lua_buffer_push(L);
  sim_trace_text(sim_world_trace(world), (size_t)records, text);
  lua_buffer_push_string(L, text);
  return 1;
}

static void set_node(lua_State *L, const char *field, uint8_t node) {
  if (node != SIM_NO_NODE) lua_set_integer(L, field, node + 1u);
}

static void push_record(lua_State *L, uint64_t number, const struct sim_trace_record *record, struct buffer *text) {
  buffer_clear(text);
  sim_trace_record_text(record, text);
  lua_createtable(L, 0, 7);
  lua_set_integer(L, "number", number);
  lua_set_integer(L, "event", record->event);
  lua_set_integer(L, "at_us", record->at_us);
  set_node(L, "node", record->node);
  set_node(L, "peer", record->peer);
  lua_pushstring(L, sim_trace_record_name(record));
  lua_setfield(L, -2, "kind");
  lua_buffer_push_string(L, text);
  lua_setfield(L, -2, "text");
}

static int world_trace_after(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  lua_Integer after = luaL_checkinteger(L, 2), max = luaL_optinteger(L, 3, LUA_MAXINTEGER);
  luaL_argcheck(L, after >= 0, 2, "expected 0 or more");
  luaL_argcheck(L, max >= 0, 3, "expected 0 or more");
  struct buffer *text = lua_buffer_push(L);
  const struct sim_trace *trace = sim_world_trace(world);
  uint64_t lost = trace->count - sim_trace_kept(trace); /* number of records that were overwritten */
  uint64_t first = ((uint64_t)after < lost ? lost : (uint64_t)after) + 1;
  lua_newtable(L);
  for (lua_Integer i = 0; i < max; i++) {
    const struct sim_trace_record *record = sim_trace_record_at(trace, first + (uint64_t)i);
    if (record == NULL) break;
    push_record(L, first + (uint64_t)i, record, text);
    lua_rawseti(L, -2, i + 1);
  }
  lua_pushboolean(L, first > (uint64_t)after + 1);
  return 2;
}

static int world_record(lua_State *L) {
  sim_world_record(lua_sim_check(L));
  return 0;
}

static int world_note(lua_State *L) {
  size_t len;
  const char *kind = luaL_checkstring(L, 2), *fields = luaL_checklstring(L, 3, &len);
  luaL_argcheck(L, len >= 2 && fields[0] == '{', 3, "expected a JSON object");
  sim_world_note(lua_sim_check(L), kind, bytes_make(fields, len));
  return 0;
}

static int world_recorded_operations(lua_State *L) {
  struct bytes lines = sim_world_recorded_operations(lua_sim_check(L));
  lua_pushlstring(L, lines.len > 0 ? (const char *)lines.data : "", lines.len);
  return 1;
}

static int world_recording(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  lua_Integer after = luaL_optinteger(L, 2, 0);
  luaL_argcheck(L, after >= 0, 2, "expected 0 or more");
  struct bytes parts[2];
  uint64_t size = sim_world_recording(world, (uint64_t)after, parts);
  luaL_Buffer text;
  luaL_buffinitsize(L, &text, parts[0].len + parts[1].len);
  for (int i = 0; i < 2; i++)
    luaL_addlstring(&text, (const char *)parts[i].data, parts[i].len);
  luaL_pushresult(&text);
  lua_pushinteger(L, (lua_Integer)size);
  return 2;
}

static int world_leaders(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  struct sim_stats stats;
  sim_world_stats(world, &stats);
  uint64_t number = stats.elections > SIM_ELECTIONS_KEPT ? stats.elections - SIM_ELECTIONS_KEPT : 0;
  lua_newtable(L);
  for (lua_Integer i = 1; ++number <= stats.elections; i++) {
    const struct sim_election *election = sim_world_election(world, number);
    lua_createtable(L, 0, 3);
    lua_set_integer(L, "term", election->term);
    set_node(L, "node", election->node);
    lua_pushnumber(L, (lua_Number)election->at_us / US_PER_MS);
    lua_setfield(L, -2, "at_ms");
    lua_rawseti(L, -2, i);
  }
  return 1;
}

/* ---- random numbers ---- */

static int make_prng(lua_State *L) {
  lua_Integer seed = luaL_checkinteger(L, 1);
  struct prng *prng = lua_newuserdatauv(L, sizeof *prng, 0);
  prng_init(prng, (uint64_t)seed);
  luaL_setmetatable(L, PRNG_TYPE);
  return 1;
}

static int prng_call(lua_State *L) {
  struct prng *prng = check_self(L, prng_metatable, PRNG_TYPE);
  if (lua_isnoneornil(L, 2)) {
    lua_pushnumber(L, (lua_Number)(prng_next(prng) >> 11) / (lua_Number)(UINT64_C(1) << 53));
    return 1;
  }
  lua_Integer low = 1, high = luaL_checkinteger(L, 2);
  if (!lua_isnoneornil(L, 3)) {
    low = high;
    high = luaL_checkinteger(L, 3);
  }
  uint64_t distance = (uint64_t)high - (uint64_t)low; /* unsigned, because high - low can overflow */
  luaL_argcheck(L, low <= high, 2, "the range is empty");
  luaL_argcheck(L, distance < UINT64_C(1) << 62, 2, "expected a range of at most 2^62 numbers");
  lua_pushinteger(L, low + (lua_Integer)prng_below(prng, distance + 1));
  return 1;
}

/* ---- the module ---- */

static int have_address(lua_State *L) {
  bool found = false;
  for (int i = lua_gettop(L); i > 0; i--)
    found = found || lua_type(L, i) >= LUA_TTABLE || lua_islightuserdata(L, i);
  lua_pushboolean(L, found);
  return 1;
}

static const luaL_Reg world_methods[] = {{"run", world_run},
                                         {"now", world_now},
                                         {"skip", world_skip},
                                         {"lease_time", world_lease_time},
                                         {"clock", world_clock},
                                         {"position", world_position},
                                         {"next_event", world_next_event},
                                         {"stop_at", world_stop_at},
                                         {"step", world_step},
                                         {"random", world_random},
                                         {"violation", world_violation},
                                         {"violated_rule", world_violated_rule},
                                         {"digest", world_digest},
                                         {"leader", world_leader},
                                         {"state", world_state},
                                         {"has_failed_node", world_has_failed_node},
                                         {"status", world_status},
                                         {"membership", world_membership},
                                         {"address", world_address},
                                         {"log", world_log},
                                         {"status_json", world_status_json},
                                         {"console_secret", world_console_secret},
                                         {"entry_bytes", world_entry_bytes},
                                         {"raft_log", world_raft_log},
                                         {"stats", world_stats},
                                         {"trace", world_trace},
                                         {"trace_after", world_trace_after},
                                         {"record", world_record},
                                         {"note", world_note},
                                         {"recording", world_recording},
                                         {"recorded_operations", world_recorded_operations},
                                         {"leaders", world_leaders},
                                         {"configure", world_configure},
                                         {"close", world_close},
                                         {"__gc", world_close},
                                         {"__close", world_close},
                                         {NULL, NULL}};

int luaopen_kvserver_sim(lua_State *L) {
  static const luaL_Reg functions[] = {{"world", make_world},
                                       {"prng", make_prng},
                                       {"linear", lua_sim_linear},
                                       {"walk", lua_sim_walk},
                                       {"have_address", have_address},
                                       {"thresholds", lua_sim_thresholds},
                                       {"draw_thresholds", lua_sim_draw_thresholds},
                                       {NULL, NULL}};
  luaL_newmetatable(L, PRNG_TYPE);
  prng_metatable = lua_topointer(L, -1);
  lua_pushcfunction(L, prng_call);
  lua_setfield(L, -2, "__call");
  luaL_newmetatable(L, LUA_SIM_WORLD_TYPE);
  world_metatable = lua_topointer(L, -1);
  luaL_setfuncs(L, world_methods, 0);
  lua_sim_add_faults(L);
  lua_sim_add_clients(L);
  lua_pushvalue(L, -1);
  lua_setfield(L, -2, "__index");
  luaL_newlib(L, functions);
  return 1;
}
