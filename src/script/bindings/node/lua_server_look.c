/* Methods of a server (kvserver.server) that show its internal state to operators.
 *
 *   node:raft() -> {voted_for =, last_term =, leader_silent_ms =, campaign_in_ms =, granted = {id, ...},
 *                   peers = {{id =, match_index =, next_index =, inflight =, last_contact_ms =,
 *                             round_trip_ms =}, ...}}
 *                                       see struct raft_status in distributedkv/consensus.h. `peers` is empty unless
 *                                       the node is the leader; `granted` is empty unless the node is the leader or a
 *                                       candidate
 *   node:members() -> {cluster =, members = {{id =, address =, role =, number =}, ...}}
 *                                       the configuration in force at this node; nil if the node has no cluster yet.
 *                                       `role` is "voter", "learner" or "reader"; `number` identifies the disk
 *   node:standing() -> {number =, will_lead =, hooks_since =}
 *                                       `number` identifies this node's disk. `will_lead` is true while the node is
 *                                       about to lead alone. `hooks_since` is described in server/datadir.h
 *   node:clients([prefix [, limit [, after [, token]]]])
 *     -> {{client_id =, token =, last_seq =, last_index =, reply =, deleted =}, ...}, more
 *                                       the clients in the deduplication table whose id begins with `prefix`, sorted by
 *                                       id. Returns at most `limit` clients (default and maximum: CLIENTS_MAX). `reply`
 *                                       is "ok" or an error code. `more` is true if more clients match. The list begins
 *                                       behind the client with the id `after` and this `token` */
#include <lauxlib.h>
#include <lua.h>
#include <string.h>

#include "base/time_units.h"
#include "script/bindings/lua_values.h"
#include "script/bindings/node/lua_server.h"

enum { CLIENTS_MAX = 1000 };

static void push_peers(lua_State *L, const struct raft_status *status) {
  lua_createtable(L, (int)status->peers_count, 0);
  for (uint32_t i = 0; i < status->peers_count; i++) {
    const struct raft_peer_status *peer = &status->peers[i];
    lua_createtable(L, 0, 5);
    lua_set_string(L, "id", peer->id);
    lua_set_integer(L, "match_index", peer->match_index);
    lua_set_integer(L, "next_index", peer->next_index);
    lua_set_integer(L, "inflight", peer->inflight);
    lua_set_integer(L, "last_contact_ms", peer->last_contact_ms);
    if (peer->round_trip_us > 0) {
      lua_pushnumber(L, (double)peer->round_trip_us / US_PER_MS);
      lua_setfield(L, -2, "round_trip_ms");
    }
    lua_rawseti(L, -2, (lua_Integer)i + 1);
  }
}

static void push_granted(lua_State *L, const struct raft_status *status) {
  lua_createtable(L, (int)status->granted_count, 0);
  for (uint32_t i = 0; i < status->granted_count; i++) {
    lua_pushstring(L, status->granted[i]);
    lua_rawseti(L, -2, (lua_Integer)i + 1);
  }
}

static int look_at_raft(lua_State *L) {
  struct raft_status status;
  struct kvsm_stats stats;
  dkv_status(server_dkv(lua_server_check(L, 1)), &status, &stats);
  lua_createtable(L, 0, 6);
  lua_set_string(L, "voted_for", status.voted_for);
  lua_set_integer(L, "last_term", status.last_term);
  lua_set_integer(L, "leader_silent_ms", status.leader_silent_ms);
  lua_set_integer(L, "campaign_in_ms", status.campaign_in_ms);
  push_granted(L, &status);
  lua_setfield(L, -2, "granted");
  push_peers(L, &status);
  lua_setfield(L, -2, "peers");
  return 1;
}

static int look_at_members(lua_State *L) {
  const struct members *members = server_members(lua_server_check(L, 1));
  if (members->cluster == 0) return 0;
  lua_push_members(L, members);
  return 1;
}

static int look_at_standing(lua_State *L) {
  const struct server *server = lua_server_check(L, 1);
  lua_createtable(L, 0, 3);
  lua_set_hex(L, "number", server_number(server));
  lua_set_integer(L, "hooks_since", server_hooks_since(server));
  lua_set_boolean(L, "will_lead", server_will_lead(server));
  return 1;
}

/* ---- clients: copied while the state machine is locked, pushed to Lua after it is unlocked ---- */

static void copy_client(void *context, const struct kvsm_client *client) {
  buffer_append(context, client, sizeof *client);
  buffer_append_bytes(context, client->client_id);
}

static struct kvsm_client take_client(struct bytes *copies) {
  struct kvsm_client client;
  memcpy(&client, copies->data, sizeof client);
  client.client_id.data = copies->data + sizeof client;
  size_t bytes = sizeof client + client.client_id.len;
  *copies = bytes_make(copies->data + bytes, copies->len - bytes);
  return client;
}

static void push_client(lua_State *L, const struct kvsm_client *client) {
  lua_createtable(L, 0, 5);
  lua_pushlstring(L, (const char *)client->client_id.data, client->client_id.len);
  lua_setfield(L, -2, "client_id");
  if (client->token != 0) lua_set_integer(L, "token", client->token);
  lua_set_integer(L, "last_seq", client->last_seq);
  lua_set_integer(L, "last_index", client->last_index);
  lua_set_string(L, "reply", client->reply.ok ? "ok" : err_code_name(client->reply.err_code));
  if (client->reply.has_deleted) lua_set_integer(L, "deleted", client->reply.deleted);
}

static int look_at_clients(lua_State *L) {
  struct server *server = lua_server_check(L, 1);
  size_t len;
  const char *prefix = luaL_optlstring(L, 2, "", &len);
  lua_Integer limit = luaL_optinteger(L, 3, CLIENTS_MAX);
  luaL_argcheck(L, limit >= 1 && limit <= CLIENTS_MAX, 3, "expected a number from 1 to 1000");
  const struct kvsm_client after = {.client_id = luaL_opt(L, lua_check_bytes, 4, bytes_of("")),
                                    .token = luaL_opt(L, lua_check_natural, 5, 0)};
  luaL_argcheck(L, after.client_id.len <= CLIENT_ID_BYTES_MAX, 4, "after: too long for a client_id");
  struct buffer *copies = lua_buffer_push(L);
  bool more = kvsm_clients(server_kvsm(server), bytes_make(prefix, len), &after, (size_t)limit, copy_client, copies);
  struct bytes left = buffer_view(copies);
  lua_newtable(L);
  for (lua_Integer i = 1; left.len > 0; i++) {
    struct kvsm_client client = take_client(&left);
    push_client(L, &client);
    lua_rawseti(L, -2, i);
  }
  lua_pushboolean(L, more);
  return 2;
}

void lua_server_add_looks(lua_State *L) {
  static const luaL_Reg methods[] = {{"raft", look_at_raft},
                                     {"members", look_at_members},
                                     {"standing", look_at_standing},
                                     {"clients", look_at_clients},
                                     {NULL, NULL}};
  luaL_setfuncs(L, methods, 0);
}
