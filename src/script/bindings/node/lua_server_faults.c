/* Fault injection for a node of kvserver.server. All methods raise an error unless the node was started with
 * enable_faults = true.
 *
 *   node:fault_link(peer [, {cut =, delay_ms =, jitter_ms =, drop =, dup =, reorder =}])
 *                                       sets all faults of the link to this peer; an absent field turns its fault off.
 *                                       Without a table, clears all faults of the link, including those set by
 *                                       fault_hold and fault_drop_next
 *   node:fault_drop_next(peer [, type [, count [, {add =}]]])
 *                                       drops the next `count` (default 1) messages of this type: "append",
 *                                       "vote_reply", ... or "any" (the default). `count` replaces the count of
 *                                       an earlier call, so 0 cancels the fault. With `add`, the counts add up
 *   node:fault_hold(peer)               holds back all messages to this peer
 *   node:fault_release(peer)            sends the held messages in order, and ends fault_hold
 *   node:fault_disk{full =, slow_ms =, fail_sync =, torn_next =}
 *                                       sets all faults of the disk; {} turns them off
 *   node:fault_lose() -> true, or nil, status, message
 *                                       simulates a power cut: undoes all writes that are not synced. Close the node
 *                                       afterwards
 *   node:faults() -> {links = {n2 = {cut =, ..., held =, sent =, waiting =, withheld =, drop_next = {}}, ...},
 *                     counts = {dropped =, delayed =, duplicated =, overtaking =, held =},
 *                     disk = {full =, ..., lost =, unsynced =, refused_full =, slow_syncs =, failed_syncs =}}
 *                                       shows the current faults. `waiting` is the number of delayed or held messages,
 *                                       `withheld` the number of replies that a cut holds back. `disk` is absent if
 *                                       the node has no data directory
 *
 * Probabilities are numbers from 0 to 1, times are milliseconds up to 60000. */
/* faults/transport.h and faults/disk.h have the exact meaning of each fault. */
#include <lauxlib.h>
#include <lua.h>
#include <string.h>

#include "script/bindings/lua_values.h"
#include "script/bindings/node/lua_fault_disk.h"
#include "script/bindings/node/lua_server.h"
#include "server/server.h"

static const char any_type[] = "any";

static struct fault_transport *check_transport(lua_State *L) {
  struct fault_transport *faults = server_fault_transport(lua_server_check(L, 1));
  if (faults == NULL) luaL_error(L, "faults are not enabled: the node was started without enable_faults");
  return faults;
}

static struct fault_disk *check_disk(lua_State *L) {
  (void)check_transport(L);
  struct fault_disk *disk = server_fault_disk(lua_server_check(L, 1));
  if (disk == NULL) luaL_error(L, "disk faults need a data directory, but this node keeps everything in memory");
  return disk;
}

/* Returns whether `id` names a member or a founder of the cluster, other than this node. */
static bool is_other_node(const struct server *server, const char *id) {
  const struct config *config = server_config(server);
  bool known = members_find(server_members(server), id) != NULL;
  for (uint8_t i = 0; i < config->peers_count; i++)
    known = known || strcmp(config->peers[i].id, id) == 0;
  return known && strcmp(config->id, id) != 0;
}

static const char *check_peer(lua_State *L) {
  const char *id = luaL_checkstring(L, 2);
  if (!is_other_node(lua_server_check(L, 1), id))
    luaL_argerror(L, 2, lua_pushfstring(L, "expected another member of the cluster, got \"%s\"", id));
  return id;
}

/* A fault can also be ended if its peer has left the cluster meanwhile. */
static const char *check_former_peer(lua_State *L, const struct fault_transport *faults) {
  const char *id = luaL_checkstring(L, 2);
  return id[0] != '\0' && fault_transport_knows(faults, id) ? id : check_peer(L);
}

static uint32_t read_chance(lua_State *L) {
  return (uint32_t)(lua_tonumber(L, -1) * FAULT_MILLION + 0.5);
}

static void read_link_field(lua_State *L, const char *name, struct fault_link *link) {
  if (strcmp(name, "cut") == 0)
    link->cut = lua_toboolean(L, -1);
  else if (strcmp(name, "delay_ms") == 0)
    link->delay_ms = lua_fault_ms(L, name, FAULT_DELAY_MS_MAX);
  else if (strcmp(name, "jitter_ms") == 0)
    link->jitter_ms = lua_fault_ms(L, name, FAULT_DELAY_MS_MAX);
  else if (strcmp(name, "drop") == 0)
    link->drop_ppm = read_chance(L);
  else if (strcmp(name, "dup") == 0)
    link->dup_ppm = read_chance(L);
  else if (strcmp(name, "reorder") == 0)
    link->reorder_ppm = read_chance(L);
}

static struct fault_link check_link(lua_State *L, int table) {
  struct fault_link link = {.cut = false};
  lua_check_signature(L, table, "node:fault_link");
  for (lua_pushnil(L); lua_next(L, table) != 0; lua_pop(L, 1))
    read_link_field(L, lua_tostring(L, -2), &link);
  return link;
}

static int fault_link(lua_State *L) {
  struct fault_transport *faults = check_transport(L);
  if (lua_isnoneornil(L, 3)) {
    fault_transport_link(faults, check_former_peer(L, faults), NULL);
  } else {
    const char *peer = check_peer(L);
    struct fault_link link = check_link(L, 3);
    fault_transport_link(faults, peer, &link);
  }
  return 0;
}

static unsigned check_kind(lua_State *L, int arg) {
  const char *name = luaL_optstring(L, arg, any_type);
  if (strcmp(name, any_type) == 0) return FAULT_TYPES;
  for (unsigned type = 0; type < FAULT_TYPES; type++)
    if (strcmp(name, raft_message_type_name((enum raft_message_type)type)) == 0) return type;
  return (unsigned)luaL_argerror(
      L, arg, lua_pushfstring(L, "expected \"any\" or a message type such as \"append\", got \"%s\"", name));
}

static int fault_drop_next(lua_State *L) {
  struct fault_transport *faults = check_transport(L);
  lua_Integer count = luaL_optinteger(L, 4, 1);
  const char *peer = count == 0 ? check_former_peer(L, faults) : check_peer(L);
  unsigned kind = check_kind(L, 3);
  luaL_argcheck(L, count >= 0 && count <= UINT32_MAX, 4, "expected 0 or more");
  if (!lua_isnoneornil(L, 5)) {
    lua_check_signature(L, 5, "node:fault_drop_next");
    lua_getfield(L, 5, "add");
    struct fault_link_view view;
    fault_transport_view(faults, peer, &view);
    if (lua_toboolean(L, -1)) count += view.drop_next[kind];
  }
  fault_transport_drop_next(faults, peer, kind, count < UINT32_MAX ? (uint32_t)count : UINT32_MAX);
  return 0;
}

static int fault_hold(lua_State *L) {
  struct fault_transport *faults = check_transport(L);
  fault_transport_hold(faults, check_peer(L));
  return 0;
}

static int fault_release(lua_State *L) {
  struct fault_transport *faults = check_transport(L);
  fault_transport_release(faults, check_former_peer(L, faults));
  return 0;
}

static int fault_disk(lua_State *L) {
  struct fault_disk *disk = check_disk(L);
  struct fault_disk_state state = lua_fault_disk_check(L, 2);
  fault_disk_set(disk, &state);
  return 0;
}

static int fault_lose(lua_State *L) {
  return lua_fault_disk_lose(L, check_disk(L));
}

static void set_chance(lua_State *L, const char *field, uint32_t ppm) {
  lua_pushnumber(L, (lua_Number)ppm / FAULT_MILLION);
  lua_setfield(L, -2, field);
}

static void push_drop_next(lua_State *L, const struct fault_link_view *view) {
  lua_newtable(L);
  for (unsigned kind = 0; kind <= FAULT_TYPES; kind++) {
    const char *name = kind == FAULT_TYPES ? any_type : raft_message_type_name((enum raft_message_type)kind);
    if (view->drop_next[kind] > 0) lua_set_integer(L, name, view->drop_next[kind]);
  }
}

static void push_link(lua_State *L, const struct fault_link_view *view) {
  lua_createtable(L, 0, 10);
  lua_set_boolean(L, "cut", view->link.cut);
  lua_set_integer(L, "delay_ms", view->link.delay_ms);
  lua_set_integer(L, "jitter_ms", view->link.jitter_ms);
  set_chance(L, "drop", view->link.drop_ppm);
  set_chance(L, "dup", view->link.dup_ppm);
  set_chance(L, "reorder", view->link.reorder_ppm);
  lua_set_boolean(L, "held", view->held);
  lua_set_integer(L, "sent", view->sent);
  lua_set_integer(L, "waiting", view->waiting);
  lua_set_integer(L, "withheld", view->withheld);
  push_drop_next(L, view);
  lua_setfield(L, -2, "drop_next");
}

static void push_links(lua_State *L, const struct server *server, const struct fault_transport *faults) {
  const struct members *members = server_members(server);
  const struct config *config = server_config(server);
  lua_newtable(L);
  for (int i = 0; i < members->count + config->peers_count; i++) {
    const char *id = i < members->count ? members->list[i].at.id : config->peers[i - members->count].id;
    if (strcmp(id, config->id) == 0) continue;
    struct fault_link_view view;
    fault_transport_view(faults, id, &view);
    push_link(L, &view);
    lua_setfield(L, -2, id);
  }
}

static void push_counts(lua_State *L, struct fault_counts counts) {
  lua_createtable(L, 0, 5);
  lua_set_integer(L, "dropped", counts.dropped);
  lua_set_integer(L, "delayed", counts.delayed);
  lua_set_integer(L, "duplicated", counts.duplicated);
  lua_set_integer(L, "overtaking", counts.overtaking);
  lua_set_integer(L, "held", counts.held);
}

static int faults_view(lua_State *L) {
  const struct fault_transport *faults = check_transport(L);
  struct fault_disk *disk = server_fault_disk(lua_server_check(L, 1));
  lua_createtable(L, 0, 3);
  push_links(L, lua_server_check(L, 1), faults);
  lua_setfield(L, -2, "links");
  push_counts(L, fault_transport_counts(faults));
  lua_setfield(L, -2, "counts");
  if (disk == NULL) return 1;
  lua_fault_disk_push(L, disk);
  lua_setfield(L, -2, "disk");
  return 1;
}

void lua_server_add_faults(lua_State *L) {
  static const luaL_Reg methods[] = {{"fault_link", fault_link}, {"fault_drop_next", fault_drop_next},
                                     {"fault_hold", fault_hold}, {"fault_release", fault_release},
                                     {"fault_disk", fault_disk}, {"fault_lose", fault_lose},
                                     {"faults", faults_view},    {NULL, NULL}};
  luaL_setfuncs(L, methods, 0);
}
