/* native.raft: the Raft core, a memory storage, and complete Raft nodes. Nodes are numbered from 1. Times are in
 * milliseconds.
 *
 *   local raft = require "native.raft"
 *   raft.core{...}      the Raft core, with a log that contains only terms: see raft_core.c
 *   raft.storage()      a memory storage: see raft_storage.c
 *   raft.node{...}      a complete node with its state machine; the spec delivers the messages: see raft_node.c
 *   raft.encode_entries{{term =, command = {op = ...} | bytes | nil}, ...} -> bytes     a nil command is a no-op
 *   raft.decode_entries(bytes) -> {{term =, command =}, ...}, or nil if the bytes are incomplete
 */
#include "raft.h"

#include <lauxlib.h>

int luaopen_native_raft(lua_State *L);

static const luaL_Reg functions[] = {{"core", lua_raft_core},
                                     {"storage", lua_raft_storage},
                                     {"node", lua_raft_node_create},
                                     {"encode_entries", lua_raft_encode_entries},
                                     {"decode_entries", lua_raft_decode_entries},
                                     {NULL, NULL}};

int luaopen_native_raft(lua_State *L) {
  lua_raft_register_core(L);
  lua_raft_register_storage(L);
  lua_raft_register_node(L);
  luaL_newlib(L, functions);
  return 1;
}
