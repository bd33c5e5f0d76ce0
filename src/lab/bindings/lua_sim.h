/* Declarations that the files of the kvserver.sim binding share. All functions run on the loop thread. */
#ifndef KV_SCRIPT_LUA_SIM_H
#define KV_SCRIPT_LUA_SIM_H

#include <lua.h>

#include "lab/bindings/bindings.h"
#include "lab/sim/world.h"

#define LUA_SIM_WORLD_TYPE "kvserver.sim.world"

struct lua_sim_world {
  struct sim_world *world; /* owned; NULL: closed */
  struct list ended;       /* the requests that world:responses() has not returned yet */
  lua_Integer sent_count;
};
void lua_sim_free_responses(struct lua_sim_world *handle);

/* Returns the world at argument 1; raises an error if it is not an open world. */
struct sim_world *lua_sim_check(lua_State *L);
/* Reads the number of a node. Lua counts nodes from 1, C from 0. */
uint8_t lua_sim_check_node(lua_State *L, int arg);
uint32_t lua_sim_field_u32(lua_State *L, int table, const char *field, uint32_t otherwise);
/* Reads a fraction from 0 to 1 and returns it in parts per million. */
uint32_t lua_sim_field_ppm(lua_State *L, int table, const char *field, uint32_t otherwise);
/* Reads the fields of *net from the table at `table`. Absent fields keep their value. Refuses the fields that have no
 * effect with `wire`, if `is_wired`. */
void lua_sim_read_net(lua_State *L, int table, bool is_wired, struct sim_net *net);
/* Raises an error if the world at argument 1 has `wire`, with which the function `name` would have no effect. */
void lua_sim_refuse_wire(lua_State *L, const char *name, const char *advice);

/* These functions add methods to the metatable at the top of the stack. */
void lua_sim_add_faults(lua_State *L);
void lua_sim_add_clients(lua_State *L);

/* Reads the thresholds from the table at `table`. An absent one keeps its value; if that is 0, it gets the value of
 * production. */
void lua_sim_read_thresholds(lua_State *L, int table, uint64_t values[THRESHOLDS]);

/* The Lua functions sim.linear, sim.walk, sim.thresholds and sim.draw_thresholds. */
int lua_sim_linear(lua_State *L);
int lua_sim_walk(lua_State *L);
int lua_sim_thresholds(lua_State *L);
int lua_sim_draw_thresholds(lua_State *L);

#endif
