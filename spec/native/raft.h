/* Declarations that the files of the native.raft binding share. In Lua, a disk is represented by its number, and nil
 * means no disk. All functions run on the loop thread. */
#ifndef KV_SPEC_RAFT_H
#define KV_SPEC_RAFT_H

#include <lua.h>

#include "base/bytes.h"
#include "base/status.h"
#include "faulty_storage.h"
#include "raft/core/raft.h"
#include "raft/node.h"

/* ---- raft_message.c: converts C values to Lua tables and back ---- */

/* Stores a disk number in a field of the table at the top of the stack. Does nothing if `number` is RAFT_NONE. */
void lua_raft_set_disk(lua_State *L, const char *field, uint64_t number);
/* These functions read a field of the table at `table`. They return 0, false or `fallback` for an absent field. */
uint64_t lua_raft_integer(lua_State *L, int table, const char *field);
uint64_t lua_raft_integer_or(lua_State *L, int table, const char *field, uint64_t fallback);
bool lua_raft_boolean(lua_State *L, int table, const char *field);

/* Reads the configuration at `table`: {cluster = 1, founded = true, index = 0, founders = 0, fixed_leader = nil,
 * list = {{number =, role = "voter"}, ...}}. */
struct raft_members lua_raft_check_members(lua_State *L, int table);
/* Pushes a table with the fields of the message. For an append, the entries and their terms are omitted. */
void lua_raft_push_message(lua_State *L, const struct raft_message *message);
/* Reads a message from the table at `table`. Raises an error for an unknown type. Leaves as.append.terms NULL and
 * entries_count 0. */
void lua_raft_check_message(lua_State *L, int table, struct raft_message *out);

void lua_raft_push_hard_state(lua_State *L, const struct raft_hard_state *state);
struct raft_hard_state lua_raft_check_hard_state(lua_State *L, int table);
/* Pushes a table with the fields of a Raft core that specs inspect. */
void lua_raft_push_core(lua_State *L, const struct raft *raft);

/* Pushes true for STATUS_OK, otherwise nil and the name of the status. Returns the number of pushed values. */
int lua_raft_push_status(lua_State *L, enum status status);

/* ---- raft_storage.c ---- */

/* A reference-counted memory storage. The storage's userdata and each node that uses the storage hold one reference.
 * Lua can finalize these userdata in any order, so the last one frees the storage. */
struct lua_raft_storage {
  struct faulty_storage *memory;
  size_t users;
};

/* Returns the storage at `arg`, or NULL for other values. */
struct lua_raft_storage *lua_raft_test_storage(lua_State *L, int arg);
/* Creates a memory storage. Returns owned: release the storage with lua_raft_storage_drop. */
struct lua_raft_storage *lua_raft_storage_create(void);
void lua_raft_storage_drop(struct lua_raft_storage *storage);
/* Adds the methods that all storages share (raft/storage/storage.h) to the metatable at the top of the stack. */
void lua_raft_add_storage_methods(lua_State *L);

/* ---- raft_node.c ---- */

/* Reads the fields of *options from the table at `table`. A field that the table lacks is not changed. */
void lua_raft_read_snapshots(lua_State *L, int table, struct raft_node_snapshots *options);

/* ---- the functions of the Lua module, and the registration of its types ---- */

int lua_raft_core(lua_State *L);
int lua_raft_storage(lua_State *L);
int lua_raft_node_create(lua_State *L);
int lua_raft_encode_entries(lua_State *L);
int lua_raft_decode_entries(lua_State *L);
void lua_raft_register_core(lua_State *L);
void lua_raft_register_storage(lua_State *L);
void lua_raft_register_node(lua_State *L);

/* The names of the lanes, and "all" for RAFT_LANES. */
extern const char *const lua_raft_lane_names[];
enum raft_lane lua_raft_opt_lane(lua_State *L, int arg); /* the default is "all" */

#endif
