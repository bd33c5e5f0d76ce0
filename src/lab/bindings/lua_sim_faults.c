/* Faults of a simulated cluster (kvserver.sim). `n` is the number of a node. A function returns false if the state of
 * the node does not allow the fault.
 *
 *   world:crash(n [, last])      cuts the power. `last` sets what happens to disk jobs that are running: "not_begun"
 *                                (the default), "done" or "cut_short"
 *   world:kill(n [, last])       ends the process; the disk keeps its power
 *   world:stop(n)                makes the node stop cleanly; it is down when it has finished
 *   world:set_peers(n, ...)      sets the nodes in --peers for the next starts of node n; none: it uses --join
 *   world:move(n)                gives a node that is down another port
 *   world:restart(n)             -> true; false and "refused: ..." if the node is already up, or if its disk is full,
 *                                faulty or damaged
 *   world:cut_start(n, calls)    starts the node, and cuts its power after this number of disk calls
 *   world:wipe(n [, "always"])   deletes all data on the disk if the cluster can survive the loss of this disk.
 *                                With "always", it is enough that one other disk belongs to the cluster
 *   world:restore(n, backup, calls)  empties all disks, and restores a backup on node n, with a power cut after this
 *                                number of disk calls (sim_world_restore) -> true; false and the reason
 *   world:use_copy(n)            replaces the disk with an older copy, if the other nodes can detect that it is a copy
 *   world:rot(n)                 damages a random file and starts the node; if the start fails, wipes the disk
 *                                and starts the node again
 *   world:pause(n)  world:resume(n)
 *   world:transfer(n, to)        starts a transfer of leadership from node n
 *   world:campaign(n)            moves the clock of node n to the end of its election timeout
 *   world:expect(rule)           sets which behaviour is a violation from now on:
 *                                  "persistence"  a leader steps down although no node has a later term
 *                                  "no_election"  as "persistence", and also any successful election
 *                                  "nothing"      neither a step-down nor an election is a violation
 *
 *   world:slow_disk(n, ms)       makes each job of the disk take up to `ms` longer
 *   world:sync_latency(n, ms)    makes each sync in a job take exactly `ms` longer
 *   world:hang_disk(n, hangs)    keeps all work of the disk from completing, or lets it continue
 *   world:set_free_space(n [, bytes])  sets the free space of the disk; the default is unlimited
 *   world:set_memory(n [, bytes])  sets the memory that the node believes to have; the default is unlimited
 *   world:copy_on_write(n)       makes the disk need free space for every write, like ZFS. The node must be down
 *   world:fail_disk(n [, {call = "write", after = 0, once = false, status = "io"}])
 *                                makes calls of the disk fail. Without `call`, calls of any kind fail
 *   world:repair_disk(n)         takes this fault back, unless a call has already failed
 *   world:disk_calls(n [, call]) -> the number of disk calls so far: all, or those of one kind, such as "write"
 *   world:files(n)               -> {["wal/..."] = bytes, ...}
 *   world:flip(n [, pattern])    flips a random bit in a file whose name matches the Lua pattern. The node must be
 *                                down -> name, offset; nil if there is no such file
 *   world:damage(n, name, way)   damages a file, whether the node runs or not. The ways are "flip", "cut", "zero",
 *                                "remove" and "older" (lab/sim/damage.h)
 *   world:keep_files(n)          remembers the content of all files, for the way "older"
 *   world:clock_rate(n, rate)    makes the clock of the node run `rate` times as fast as virtual time
 *
 *   world:cut(from, to)          blocks all messages in this direction until world:reconnect(from, to) or world:heal().
 *                                The blocked messages are then delivered. In a world without `connections`, they are
 *                                lost instead
 *   world:link_down(n, peer)     reports to node n that its connection to `peer` broke
 *   world:silence(from, to, kind [, bytes])   the open connection of this kind ("control", "entries", "snapshot" or
 *                                "forwarding") loses all further bytes. With `bytes`: each connection of a lane does,
 *                                from its first request of this size on, until world:heal()
 *   world:block_incoming(n, how [, clients])   the connections to node n are "refused", "silent" or "open" again: those
 *                                of the other nodes, and with `clients` also those of clients
 *   world:block_new(n, how)      the same only for new connections of the other nodes; needs `wire`
 *   world:misdirect(n, other)    new connections to node n reach the node `other`, until world:heal(); needs `wire`
 *   world:net{delay_us =, jitter_us =, tail =, tail_us =, loss =, duplicate =, reorder =, bandwidth =}
 *                                between all nodes; `bandwidth` is in bytes per second
 *   world:net({...}, from, to)   the same in one direction
 *   world:use_production_sizes() makes messages, snapshot chunks and their windows as large as those of real nodes
 *   world:drop_next(from, to [, type])   drops the next message
 *   world:delay_next(from, to, ms [, type])   delays the next message
 *   world:pending(from, to [, type]) -> the drops that are left, whether a delay is left, whether messages are held,
 *                                        and a number that grows with each message
 *   world:hold(from, to [, type])        holds messages back until world:release([from, to]) or world:heal()
 *                                        `type` is "append", "vote_reply", ..., as in a trace; by default any type
 *
 * A world with `wire` has no faults of single messages. It refuses drop_next, delay_next, hold, `duplicate` and
 * `reorder`, and its `loss` applies to packets, which TCP repeats. */
#include <lauxlib.h>
#include <string.h>

#include "base/time_units.h"
#include "lab/bindings/lua_sim.h"
#include "lab/sim/damage.h"
#include "lab/sim/trace.h"
#include "script/bindings/lua_values.h"

static int push_happened(lua_State *L, bool happened) {
  lua_pushboolean(L, happened);
  return 1;
}

static int go_down(lua_State *L, bool power) {
  static const char *const names[] = {"not_begun", "done", "cut_short", NULL}; /* indexed by enum sim_last_work */
  enum sim_last_work last = (enum sim_last_work)luaL_checkoption(L, 3, names[0], names);
  return push_happened(L, sim_world_crash(lua_sim_check(L), lua_sim_check_node(L, 2), last, power));
}

static int world_crash(lua_State *L) {
  return go_down(L, true);
}

static int world_kill(lua_State *L) {
  return go_down(L, false);
}

static int world_stop(lua_State *L) {
  return push_happened(L, sim_world_stop(lua_sim_check(L), lua_sim_check_node(L, 2)));
}

static int world_move(lua_State *L) {
  return push_happened(L, sim_world_move(lua_sim_check(L), lua_sim_check_node(L, 2)));
}

static int world_set_peers(lua_State *L) {
  uint8_t node = lua_sim_check_node(L, 2), founders = 0;
  for (int arg = 3; arg <= lua_gettop(L); arg++)
    founders |= (uint8_t)(1u << lua_sim_check_node(L, arg));
  sim_world_set_founders(lua_sim_check(L), node, founders);
  return 0;
}

static int world_hang_disk(lua_State *L) {
  sim_world_hang_disk(lua_sim_check(L), lua_sim_check_node(L, 2), lua_toboolean(L, 3));
  return 0;
}

static int world_restart(lua_State *L) {
  struct error why = {.text = ""};
  if (sim_world_restart(lua_sim_check(L), lua_sim_check_node(L, 2), &why)) return push_happened(L, true);
  lua_pushboolean(L, false);
  lua_pushfstring(L, "refused: %s", why.text);
  return 2;
}

static int world_wipe(lua_State *L) {
  static const char *const names[] = {"bearable", "always", NULL};
  bool always = luaL_checkoption(L, 3, names[0], names) == 1;
  return push_happened(L, sim_world_wipe(lua_sim_check(L), lua_sim_check_node(L, 2), always));
}

static int world_use_copy(lua_State *L) {
  return push_happened(L, sim_world_use_copy(lua_sim_check(L), lua_sim_check_node(L, 2)));
}

static int world_pause(lua_State *L) {
  return push_happened(L, sim_world_pause(lua_sim_check(L), lua_sim_check_node(L, 2)));
}

static int world_resume(lua_State *L) {
  return push_happened(L, sim_world_resume(lua_sim_check(L), lua_sim_check_node(L, 2)));
}

static int world_transfer(lua_State *L) {
  uint8_t node = lua_sim_check_node(L, 2);
  return push_happened(L, sim_world_transfer(lua_sim_check(L), node, lua_sim_check_node(L, 3)));
}

static int world_campaign(lua_State *L) {
  return push_happened(L, sim_world_campaign(lua_sim_check(L), lua_sim_check_node(L, 2)));
}

static int world_expect(lua_State *L) {
  /* indexed by enum sim_expectation */
  static const char *const names[] = {"nothing", "persistence", "no_election", NULL};
  sim_world_expect(lua_sim_check(L), (enum sim_expectation)luaL_checkoption(L, 2, NULL, names));
  return 0;
}

static uint32_t check_disk_delay_us(lua_State *L) {
  lua_Number ms = luaL_checknumber(L, 3);
  luaL_argcheck(L, ms >= 0 && ms <= 60000, 3, "expected 0 to 60000 milliseconds");
  return (uint32_t)(ms * US_PER_MS);
}

static int world_slow_disk(lua_State *L) {
  sim_world_slow_disk(lua_sim_check(L), lua_sim_check_node(L, 2), check_disk_delay_us(L));
  return 0;
}

static int world_sync_latency(lua_State *L) {
  sim_world_sync_latency(lua_sim_check(L), lua_sim_check_node(L, 2), check_disk_delay_us(L));
  return 0;
}

static int world_set_free_space(lua_State *L) {
  lua_Integer bytes = luaL_optinteger(L, 3, LUA_MAXINTEGER);
  luaL_argcheck(L, bytes >= 0, 3, "expected 0 or more");
  sim_world_set_free_space(lua_sim_check(L), lua_sim_check_node(L, 2),
                           bytes == LUA_MAXINTEGER ? SIMDISK_UNLIMITED : (uint64_t)bytes);
  return 0;
}

static int world_set_memory(lua_State *L) {
  lua_Integer bytes = luaL_optinteger(L, 3, 0);
  luaL_argcheck(L, bytes >= 0, 3, "expected 0 or more");
  sim_world_set_memory(lua_sim_check(L), lua_sim_check_node(L, 2), (uint64_t)bytes);
  return 0;
}

static int world_copy_on_write(lua_State *L) {
  return push_happened(L, sim_world_copy_on_write(lua_sim_check(L), lua_sim_check_node(L, 2)));
}

static enum simdisk_call opt_call(lua_State *L, int index) {
  const char *name = luaL_optstring(L, index, NULL);
  for (int call = 0; name != NULL && call < SIMDISK_CALLS; call++) {
    if (strcmp(simdisk_call_name((enum simdisk_call)call), name) == 0) return (enum simdisk_call)call;
  }
  if (name != NULL) luaL_error(L, "call: expected a kind of disk call, such as write");
  return SIMDISK_CALLS;
}

static int world_disk_calls(lua_State *L) {
  lua_pushinteger(L, (lua_Integer)sim_world_disk_calls(lua_sim_check(L), lua_sim_check_node(L, 2), opt_call(L, 3)));
  return 1;
}

static void read_fault(lua_State *L, int table, struct simdisk_fault *fault) {
  lua_getfield(L, table, "call");
  fault->call = opt_call(L, -1);
  fault->after = lua_sim_field_u32(L, table, "after", 0);
  lua_getfield(L, table, "once");
  fault->once = lua_toboolean(L, -1);
  lua_getfield(L, table, "status");
  const char *status = luaL_optstring(L, -1, "io");
  bool full = strcmp(status, "disk_full") == 0;
  if (!full && strcmp(status, "io") != 0) luaL_error(L, "status: expected io or disk_full");
  if (full) fault->status = STATUS_DISK_FULL;
}

static int world_fail_disk(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  uint8_t node = lua_sim_check_node(L, 2);
  struct simdisk_fault fault = {.call = SIMDISK_CALLS, .status = STATUS_IO};
  if (!lua_isnoneornil(L, 3)) {
    lua_check_signature_in(L, 3, LAB_SIGNATURES, "world:fail_disk");
    read_fault(L, 3, &fault);
  }
  return push_happened(L, sim_world_fail_disk(world, node, &fault));
}

static int world_repair_disk(lua_State *L) {
  sim_world_repair_disk(lua_sim_check(L), lua_sim_check_node(L, 2));
  return 0;
}

static int world_cut_start(lua_State *L) {
  lua_Integer calls = luaL_checkinteger(L, 3);
  luaL_argcheck(L, calls >= 0, 3, "expected 0 or more");
  return push_happened(L, sim_world_cut_start(lua_sim_check(L), lua_sim_check_node(L, 2), (uint64_t)calls));
}

static int world_restore(lua_State *L) {
  struct error why = {.text = ""};
  uint8_t node = lua_sim_check_node(L, 2);
  struct bytes backup = lua_check_bytes(L, 3);
  if (sim_world_restore(lua_sim_check(L), node, backup, (uint64_t)luaL_checkinteger(L, 4), &why))
    return push_happened(L, true);
  lua_pushboolean(L, false);
  lua_pushstring(L, why.text);
  return 2;
}

static int world_rot(lua_State *L) {
  return push_happened(L, sim_world_rot(lua_sim_check(L), lua_sim_check_node(L, 2)));
}

static int world_damage(lua_State *L) {
  static const char *const ways[] = {"flip", "cut", "zero", "remove", "older", NULL}; /* as in enum sim_damage */
  uint8_t node = lua_sim_check_node(L, 2);
  const char *name = luaL_checkstring(L, 3);
  enum sim_damage way = (enum sim_damage)luaL_checkoption(L, 4, NULL, ways);
  return push_happened(L, sim_world_damage(lua_sim_check(L), node, name, way));
}

static int world_keep_files(lua_State *L) {
  sim_world_keep_files(lua_sim_check(L), lua_sim_check_node(L, 2));
  return 0;
}

static int world_clock_rate(lua_State *L) {
  lua_Number rate = luaL_checknumber(L, 3);
  luaL_argcheck(L, rate >= 0.5 && rate <= 2, 3, "expected 0.5 to 2");
  sim_world_clock_rate(lua_sim_check(L), lua_sim_check_node(L, 2), (uint32_t)(rate * SIM_MILLION));
  return 0;
}

static int world_cut(lua_State *L) {
  uint8_t from = lua_sim_check_node(L, 2);
  sim_world_cut(lua_sim_check(L), from, lua_sim_check_node(L, 3));
  return 0;
}

static int world_reconnect(lua_State *L) {
  uint8_t from = lua_sim_check_node(L, 2);
  sim_world_reconnect(lua_sim_check(L), from, lua_sim_check_node(L, 3));
  return 0;
}

static int world_heal(lua_State *L) {
  sim_world_heal(lua_sim_check(L));
  return 0;
}

static int world_link_down(lua_State *L) {
  uint8_t node = lua_sim_check_node(L, 2);
  return push_happened(L, sim_world_link_down(lua_sim_check(L), node, lua_sim_check_node(L, 3)));
}

static int world_silence(lua_State *L) {
  static const char *const kinds[] = {[RAFT_LANE_CONTROL] = "control",
                                      [RAFT_LANE_ENTRIES] = "entries",
                                      [RAFT_LANE_SNAPSHOT] = "snapshot",
                                      [RAFT_LANES] = "forwarding",
                                      NULL};
  uint8_t from = lua_sim_check_node(L, 2), to = lua_sim_check_node(L, 3);
  int kind = luaL_checkoption(L, 4, NULL, kinds);
  lua_Integer bytes = luaL_optinteger(L, 5, 0);
  luaL_argcheck(L, bytes == 0 || (bytes > 0 && kind != RAFT_LANES), 5, "expected a positive size, and only for a lane");
  if (kind == RAFT_LANES)
    sim_world_silence_forwarding(lua_sim_check(L), from, to);
  else
    sim_world_silence(lua_sim_check(L), from, to, (enum raft_lane)kind, (size_t)bytes);
  return 0;
}

static enum io_virtual_entry check_entry(lua_State *L, int arg) {
  static const char *const entries[] = {
      [IO_VIRTUAL_OPEN] = "open", [IO_VIRTUAL_REFUSED] = "refused", [IO_VIRTUAL_SILENT] = "silent", NULL};
  return (enum io_virtual_entry)luaL_checkoption(L, arg, NULL, entries);
}

static int world_block_incoming(lua_State *L) {
  uint8_t node = lua_sim_check_node(L, 2);
  sim_world_block_incoming(lua_sim_check(L), node, check_entry(L, 3), lua_toboolean(L, 4));
  return 0;
}

static int world_block_new(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  uint8_t node = lua_sim_check_node(L, 2);
  if (!sim_world_is_wired(world)) return luaL_error(L, "block_new: needs a world with `wire`");
  sim_world_block_new(world, node, check_entry(L, 3));
  return 0;
}

static int world_misdirect(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  uint8_t node = lua_sim_check_node(L, 2), other = lua_sim_check_node(L, 3);
  if (!sim_world_is_wired(world)) return luaL_error(L, "misdirect: needs a world with `wire`");
  sim_world_misdirect(world, node, other);
  return 0;
}

static void set_net_everywhere(struct sim_world *world, const struct sim_net *net) {
  uint8_t count = sim_world_nodes_count(world);
  for (uint8_t from = 0; from < count; from++) {
    for (uint8_t to = 0; to < count; to++)
      sim_world_net(world, from, to, net);
  }
}

static int world_net(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  luaL_checktype(L, 2, LUA_TTABLE);
  struct sim_net net = SIM_NET_DEFAULT;
  lua_sim_read_net(L, 2, sim_world_is_wired(world), &net);
  if (lua_isnoneornil(L, 3)) {
    set_net_everywhere(world, &net);
  } else {
    uint8_t from = lua_sim_check_node(L, 3);
    sim_world_net(world, from, lua_sim_check_node(L, 4), &net);
  }
  return 0;
}

static int world_use_production_sizes(lua_State *L) {
  sim_world_use_production_sizes(lua_sim_check(L));
  return 0;
}

/* ---- files ---- */

static void set_file(void *context, const char *name, uint64_t bytes) {
  lua_State *L = context;
  lua_pushinteger(L, (lua_Integer)bytes);
  lua_setfield(L, -2, name);
}

static int world_files(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  uint8_t node = lua_sim_check_node(L, 2);
  lua_newtable(L);
  sim_world_files(world, node, set_file, L);
  return 1;
}

enum { PATTERN = 3, FIND, NAMES }; /* stack indices in flip */

/* Adds the name of a file to the list if it matches the pattern. Skips empty files, which have no bit to flip. */
static void add_name(void *context, const char *name, uint64_t bytes) {
  lua_State *L = context;
  if (bytes == 0) return;
  lua_pushvalue(L, FIND);
  lua_pushstring(L, name);
  lua_pushvalue(L, PATTERN);
  lua_call(L, 2, 1);
  bool matches = lua_toboolean(L, -1);
  lua_pop(L, 1);
  if (!matches) return;
  lua_pushstring(L, name);
  lua_rawseti(L, NAMES, (lua_Integer)lua_rawlen(L, NAMES) + 1);
}

static void push_find(lua_State *L) {
  luaL_getsubtable(L, LUA_REGISTRYINDEX, LUA_LOADED_TABLE);
  lua_getfield(L, -1, "string");
  lua_getfield(L, -1, "find");
  lua_replace(L, FIND);
  lua_settop(L, FIND);
}

static int world_flip(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  uint8_t node = lua_sim_check_node(L, 2);
  luaL_optstring(L, PATTERN, "");
  struct sim_node_view view;
  sim_world_node(world, node, &view);
  if (view.up) return 0;
  lua_settop(L, FIND);
  if (lua_isnil(L, PATTERN)) {
    lua_pushliteral(L, "");
    lua_replace(L, PATTERN);
  }
  push_find(L);
  lua_newtable(L);
  sim_world_files(world, node, add_name, L);
  lua_Unsigned count = lua_rawlen(L, NAMES);
  if (count == 0) return 0;
  lua_rawgeti(L, NAMES, 1 + (lua_Integer)sim_world_random(world, count));
  uint64_t offset;
  if (!sim_world_flip(world, node, lua_tostring(L, -1), &offset)) return 0;
  lua_pushinteger(L, (lua_Integer)offset);
  return 2;
}

/* ---- single messages ---- */

static const char whole_connections[] = "use a fault of a connection or link, such as silence, link_down or cut";

static uint32_t opt_message_type(lua_State *L, int arg) {
  const char *name = luaL_optstring(L, arg, NULL);
  if (name == NULL) return SIM_MESSAGE_TYPES;
  for (uint32_t type = 0; type < SIM_MESSAGE_TYPES; type++) {
    if (strcmp(sim_message_name(type), name) == 0) return type;
  }
  return (uint32_t)luaL_argerror(L, arg, "expected a message type such as append");
}

static int world_drop_next(lua_State *L) {
  lua_sim_refuse_wire(L, "drop_next", whole_connections);
  uint8_t from = lua_sim_check_node(L, 2), to = lua_sim_check_node(L, 3);
  sim_world_drop_next(lua_sim_check(L), from, to, opt_message_type(L, 4));
  return 0;
}

static int world_delay_next(lua_State *L) {
  lua_sim_refuse_wire(L, "delay_next", whole_connections);
  uint8_t from = lua_sim_check_node(L, 2), to = lua_sim_check_node(L, 3);
  lua_Number ms = luaL_checknumber(L, 4);
  luaL_argcheck(L, ms >= 0 && ms <= 60000, 4, "expected 0 to 60000 milliseconds");
  sim_world_delay_next(lua_sim_check(L), from, to, opt_message_type(L, 5), (uint64_t)(ms * US_PER_MS));
  return 0;
}

static int world_pending(lua_State *L) {
  uint8_t from = lua_sim_check_node(L, 2), to = lua_sim_check_node(L, 3);
  struct sim_pending pending = sim_world_pending(lua_sim_check(L), from, to, opt_message_type(L, 4));
  lua_pushinteger(L, pending.drops);
  lua_pushboolean(L, pending.is_delayed);
  lua_pushboolean(L, pending.has_held);
  lua_pushinteger(L, (lua_Integer)pending.sent);
  return 4;
}

static int world_hold(lua_State *L) {
  lua_sim_refuse_wire(L, "hold", whole_connections);
  uint8_t from = lua_sim_check_node(L, 2), to = lua_sim_check_node(L, 3);
  sim_world_hold(lua_sim_check(L), from, to, opt_message_type(L, 4));
  return 0;
}

static void release_everywhere(struct sim_world *world) {
  uint8_t count = sim_world_nodes_count(world);
  for (uint8_t from = 0; from < count; from++) {
    for (uint8_t to = 0; to < count; to++)
      sim_world_release(world, from, to);
  }
}

static int world_release(lua_State *L) {
  struct sim_world *world = lua_sim_check(L);
  if (lua_isnoneornil(L, 2)) {
    release_everywhere(world);
  } else {
    uint8_t from = lua_sim_check_node(L, 2);
    sim_world_release(world, from, lua_sim_check_node(L, 3));
  }
  return 0;
}

void lua_sim_add_faults(lua_State *L) {
  static const luaL_Reg methods[] = {{"files", world_files},
                                     {"flip", world_flip},
                                     {"crash", world_crash},
                                     {"kill", world_kill},
                                     {"stop", world_stop},
                                     {"move", world_move},
                                     {"set_peers", world_set_peers},
                                     {"hang_disk", world_hang_disk},
                                     {"restart", world_restart},
                                     {"cut_start", world_cut_start},
                                     {"wipe", world_wipe},
                                     {"restore", world_restore},
                                     {"use_copy", world_use_copy},
                                     {"rot", world_rot},
                                     {"damage", world_damage},
                                     {"keep_files", world_keep_files},
                                     {"pause", world_pause},
                                     {"resume", world_resume},
                                     {"transfer", world_transfer},
                                     {"campaign", world_campaign},
                                     {"expect", world_expect},
                                     {"slow_disk", world_slow_disk},
                                     {"sync_latency", world_sync_latency},
                                     {"fail_disk", world_fail_disk},
                                     {"repair_disk", world_repair_disk},
                                     {"set_free_space", world_set_free_space},
                                     {"set_memory", world_set_memory},
                                     {"copy_on_write", world_copy_on_write},
                                     {"disk_calls", world_disk_calls},
                                     {"clock_rate", world_clock_rate},
                                     {"cut", world_cut},
                                     {"reconnect", world_reconnect},
                                     {"heal", world_heal},
                                     {"drop_next", world_drop_next},
                                     {"delay_next", world_delay_next},
                                     {"pending", world_pending},
                                     {"hold", world_hold},
                                     {"release", world_release},
                                     {"link_down", world_link_down},
                                     {"silence", world_silence},
                                     {"block_incoming", world_block_incoming},
                                     {"block_new", world_block_new},
                                     {"misdirect", world_misdirect},
                                     {"net", world_net},
                                     {"use_production_sizes", world_use_production_sizes},
                                     {NULL, NULL}};
  luaL_setfuncs(L, methods, 0);
}
