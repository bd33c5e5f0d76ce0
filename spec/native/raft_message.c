/* Converts Raft messages to Lua tables and back. The table of a message has the fields type, from, to, cluster, start
 * and term. It also has the fields that raft/core/message.h defines for the message type. The term of a snapshot is in
 * snapshot_term. */
#include <lauxlib.h>
#include <stdio.h>
#include <string.h>

#include "raft.h"
#include "script/bindings/lua_values.h"

/* ---- fields ---- */

void lua_raft_set_disk(lua_State *L, const char *field, uint64_t number) {
  if (number != RAFT_NONE) lua_set_integer(L, field, number);
}

uint64_t lua_raft_integer_or(lua_State *L, int table, const char *field, uint64_t fallback) {
  uint64_t value = fallback;
  if (lua_getfield(L, table, field) != LUA_TNIL) {
    int is_integer;
    value = (uint64_t)lua_tointegerx(L, -1, &is_integer);
    if (!is_integer) luaL_error(L, "%s: expected an integer, got %s", field, luaL_typename(L, -1));
  }
  lua_pop(L, 1);
  return value;
}

uint64_t lua_raft_integer(lua_State *L, int table, const char *field) {
  return lua_raft_integer_or(L, table, field, 0);
}

bool lua_raft_boolean(lua_State *L, int table, const char *field) {
  lua_getfield(L, table, field);
  bool value = lua_toboolean(L, -1);
  lua_pop(L, 1);
  return value;
}

/* ---- messages ---- */

static void push_append(lua_State *L, const struct raft_append *append) {
  lua_set_integer(L, "prev_index", append->prev_index);
  lua_set_integer(L, "prev_term", append->prev_term);
  lua_set_integer(L, "commit_index", append->commit_index);
  lua_set_integer(L, "round", append->round);
  lua_set_boolean(L, "after_entries", append->after_entries);
  lua_set_boolean(L, "differs", append->health.differs);
  if (append->health.is_blocked) lua_set_boolean(L, "blocked", true);
  if (append->health.is_crowded) lua_set_boolean(L, "crowded", true);
}

static void push_append_reply(lua_State *L, const struct raft_append_reply *reply) {
  lua_set_boolean(L, "success", reply->success);
  lua_set_integer(L, "match_index", reply->match_index);
  lua_set_integer(L, "received_index", reply->received_index);
  lua_set_integer(L, "prev_index", reply->prev_index);
  lua_set_integer(L, "conflict_index", reply->conflict_index);
  lua_set_integer(L, "conflict_term", reply->conflict_term);
  lua_set_integer(L, "round", reply->round);
  lua_set_boolean(L, "disk_full", reply->health.disk_full);
  if (reply->health.is_unfit) lua_set_boolean(L, "unfit", true);
  if (reply->health.misses_leader) lua_set_boolean(L, "misses_leader", true);
  if (reply->health.could_replace) lua_set_boolean(L, "could_replace", true);
  lua_set_integer(L, "digest_index", reply->health.digest_index);
  lua_set_integer(L, "digest", reply->health.digest);
  if (reply->health.limits.bytes[STORE_QUOTA] > 0) lua_set_integer(L, "quota", reply->health.limits.bytes[STORE_QUOTA]);
  if (reply->health.limits.bytes[STORE_MEMORY] > 0)
    lua_set_integer(L, "memory", reply->health.limits.bytes[STORE_MEMORY]);
  if (reply->health.limits.bytes[STORE_DISK] > 0) lua_set_integer(L, "disk", reply->health.limits.bytes[STORE_DISK]);
}

static void push_vote(lua_State *L, const struct raft_vote *vote) {
  lua_set_boolean(L, "pre", vote->pre);
  lua_set_boolean(L, "transfer", vote->transfer);
  lua_set_integer(L, "last_index", vote->last_index);
  lua_set_integer(L, "last_term", vote->last_term);
  lua_set_integer(L, "founders", vote->founders);
}

static void push_vote_reply(lua_State *L, const struct raft_vote_reply *reply) {
  lua_set_boolean(L, "pre", reply->pre);
  lua_set_boolean(L, "granted", reply->granted);
  lua_set_integer(L, "vote_term", reply->vote_term);
}

static void push_install(lua_State *L, const struct raft_install *install) {
  lua_set_integer(L, "index", install->index);
  lua_set_integer(L, "snapshot_term", install->term);
  lua_set_integer(L, "offset", install->offset);
  lua_set_boolean(L, "done", install->done);
}

static void push_install_reply(lua_State *L, const struct raft_install_reply *reply) {
  lua_set_integer(L, "index", reply->index);
  lua_set_integer(L, "snapshot_term", reply->term);
  lua_set_integer(L, "offset", reply->offset);
  if (reply->request_offset != 0) lua_set_integer(L, "request_offset", reply->request_offset);
  lua_set_boolean(L, "done", reply->done);
}

static void push_read_reply(lua_State *L, const struct raft_read_reply *reply) {
  lua_set_integer(L, "id", reply->id);
  lua_set_integer(L, "to_start", reply->to_start);
  lua_set_boolean(L, "ok", reply->ok);
  lua_set_integer(L, "index", reply->index);
}

void lua_raft_push_message(lua_State *L, const struct raft_message *message) {
  lua_createtable(L, 0, 12);
  lua_pushstring(L, raft_message_type_name(message->type));
  lua_setfield(L, -2, "type");
  lua_raft_set_disk(L, "from", message->from);
  lua_raft_set_disk(L, "to", message->to);
  lua_set_integer(L, "cluster", message->cluster);
  lua_set_integer(L, "start", message->start);
  lua_set_integer(L, "term", message->term);
  lua_set_integer(L, "after_sync", message->after_sync);
  switch (message->type) {
  case RAFT_APPEND:
    push_append(L, &message->as.append);
    break;
  case RAFT_APPEND_REPLY:
    push_append_reply(L, &message->as.append_reply);
    break;
  case RAFT_VOTE:
    push_vote(L, &message->as.vote);
    break;
  case RAFT_VOTE_REPLY:
    push_vote_reply(L, &message->as.vote_reply);
    break;
  case RAFT_READ:
    lua_set_integer(L, "id", message->as.read.id);
    break;
  case RAFT_READ_REPLY:
    push_read_reply(L, &message->as.read_reply);
    break;
  case RAFT_INSTALL:
    push_install(L, &message->as.install);
    break;
  case RAFT_INSTALL_REPLY:
    push_install_reply(L, &message->as.install_reply);
    break;
  case RAFT_HELLO:
  case RAFT_IDENTITY:
    lua_set_string(L, "id", message->as.identity.at.id);
    lua_set_string(L, "host", message->as.identity.at.host);
    lua_set_integer(L, "port", message->as.identity.at.port);
    lua_set_integer(L, "version", message->as.identity.program.version);
    lua_set_integer(L, "level", message->as.identity.program.level);
    lua_set_integer(L, "outdated_start", message->as.identity.outdated_start);
    lua_set_integer(L, "removed_index", message->as.identity.removed_index);
    break;
  case RAFT_TIMEOUT_NOW:
    break;
  }
}

static enum raft_message_type check_type(lua_State *L, int table) {
  lua_getfield(L, table, "type");
  const char *name = luaL_tolstring(L, -1, NULL);
  for (enum raft_message_type type = RAFT_APPEND; type <= RAFT_IDENTITY; type++) {
    if (strcmp(name, raft_message_type_name(type)) != 0) continue;
    lua_pop(L, 2);
    return type;
  }
  luaL_error(L, "type: expected the type of a message, got %s", name);
  return RAFT_APPEND;
}

static void check_append_reply(lua_State *L, int table, struct raft_append_reply *out) {
  *out = (struct raft_append_reply){
      .success = lua_raft_boolean(L, table, "success"),
      .match_index = lua_raft_integer(L, table, "match_index"),
      .received_index = lua_raft_integer(L, table, "received_index"),
      .prev_index = lua_raft_integer(L, table, "prev_index"),
      .conflict_index = lua_raft_integer(L, table, "conflict_index"),
      .conflict_term = lua_raft_integer(L, table, "conflict_term"),
      .round = lua_raft_integer(L, table, "round"),
      .health.disk_full = lua_raft_boolean(L, table, "disk_full"),
      .health.is_unfit = lua_raft_boolean(L, table, "unfit"),
      .health.misses_leader = lua_raft_boolean(L, table, "misses_leader"),
      .health.could_replace = lua_raft_boolean(L, table, "could_replace"),
      .health.digest_index = lua_raft_integer(L, table, "digest_index"),
      .health.digest = lua_raft_integer(L, table, "digest"),
      .health.limits = {{lua_raft_integer(L, table, "quota"), lua_raft_integer(L, table, "memory"),
                         lua_raft_integer(L, table, "disk")}}};
}

static void copy_text(lua_State *L, int table, const char *field, char *out, size_t size) {
  lua_getfield(L, table, field);
  snprintf(out, size, "%s", luaL_optstring(L, -1, ""));
  lua_pop(L, 1);
}

static void check_body(lua_State *L, int table, struct raft_message *out) {
  switch (out->type) {
  case RAFT_APPEND:
    out->as.append = (struct raft_append){.prev_index = lua_raft_integer(L, table, "prev_index"),
                                          .prev_term = lua_raft_integer(L, table, "prev_term"),
                                          .commit_index = lua_raft_integer(L, table, "commit_index"),
                                          .round = lua_raft_integer(L, table, "round"),
                                          .after_entries = lua_raft_boolean(L, table, "after_entries"),
                                          .health.differs = lua_raft_boolean(L, table, "differs"),
                                          .health.is_blocked = lua_raft_boolean(L, table, "blocked"),
                                          .health.is_crowded = lua_raft_boolean(L, table, "crowded")};
    break;
  case RAFT_APPEND_REPLY:
    check_append_reply(L, table, &out->as.append_reply);
    break;
  case RAFT_VOTE:
    out->as.vote = (struct raft_vote){lua_raft_boolean(L, table, "pre"), lua_raft_boolean(L, table, "transfer"),
                                      lua_raft_integer(L, table, "last_index"), lua_raft_integer(L, table, "last_term"),
                                      lua_raft_integer(L, table, "founders")};
    break;
  case RAFT_VOTE_REPLY:
    out->as.vote_reply = (struct raft_vote_reply){.pre = lua_raft_boolean(L, table, "pre"),
                                                  .granted = lua_raft_boolean(L, table, "granted"),
                                                  .vote_term = lua_raft_integer(L, table, "vote_term")};
    break;
  case RAFT_READ:
    out->as.read.id = lua_raft_integer(L, table, "id");
    break;
  case RAFT_READ_REPLY:
    out->as.read_reply =
        (struct raft_read_reply){lua_raft_integer(L, table, "id"), lua_raft_integer(L, table, "to_start"),
                                 lua_raft_boolean(L, table, "ok"), lua_raft_integer(L, table, "index")};
    break;
  case RAFT_INSTALL:
    out->as.install =
        (struct raft_install){lua_raft_integer(L, table, "index"), lua_raft_integer(L, table, "snapshot_term"),
                              lua_raft_integer(L, table, "offset"), lua_raft_boolean(L, table, "done")};
    break;
  case RAFT_INSTALL_REPLY:
    out->as.install_reply =
        (struct raft_install_reply){lua_raft_integer(L, table, "index"), lua_raft_integer(L, table, "snapshot_term"),
                                    lua_raft_integer(L, table, "offset"), lua_raft_boolean(L, table, "done"),
                                    lua_raft_integer(L, table, "request_offset")};
    break;
  case RAFT_HELLO:
  case RAFT_IDENTITY:
    out->as.identity.at.port = (uint16_t)lua_raft_integer(L, table, "port");
    out->as.identity.program.version = lua_raft_integer(L, table, "version");
    out->as.identity.program.level = lua_raft_integer(L, table, "level");
    out->as.identity.outdated_start = lua_raft_integer(L, table, "outdated_start");
    out->as.identity.removed_index = lua_raft_integer(L, table, "removed_index");
    copy_text(L, table, "id", out->as.identity.at.id, sizeof out->as.identity.at.id);
    copy_text(L, table, "host", out->as.identity.at.host, sizeof out->as.identity.at.host);
    break;
  case RAFT_TIMEOUT_NOW:
    break;
  }
}

void lua_raft_check_message(lua_State *L, int table, struct raft_message *out) {
  luaL_checktype(L, table, LUA_TTABLE);
  memset(out, 0, sizeof *out);
  out->type = check_type(L, table);
  out->from = lua_raft_integer(L, table, "from");
  out->to = lua_raft_integer(L, table, "to");
  out->cluster = lua_raft_integer(L, table, "cluster");
  out->start = lua_raft_integer(L, table, "start");
  out->term = lua_raft_integer(L, table, "term");
  check_body(L, table, out);
}

/* ---- hard state, status ---- */

void lua_raft_push_hard_state(lua_State *L, const struct raft_hard_state *state) {
  lua_createtable(L, 0, 3);
  lua_set_integer(L, "term", state->term);
  lua_raft_set_disk(L, "voted_for", state->voted_for);
}

struct raft_hard_state lua_raft_check_hard_state(lua_State *L, int table) {
  return (struct raft_hard_state){lua_raft_integer(L, table, "term"), lua_raft_integer(L, table, "voted_for")};
}

struct raft_members lua_raft_check_members(lua_State *L, int table) {
  static const char *const roles[] = {"voter", "learner", "reader", NULL};
  struct raft_members members = {.cluster = lua_raft_integer_or(L, table, "cluster", 1),
                                 .index = lua_raft_integer(L, table, "index"),
                                 .founders = lua_raft_integer(L, table, "founders"),
                                 .fixed_leader = lua_raft_integer(L, table, "fixed_leader")};
  members.is_founded = lua_getfield(L, table, "founded") == LUA_TNIL || lua_toboolean(L, -1);
  lua_getfield(L, table, "list");
  lua_Integer count = luaL_len(L, -1);
  if (count > MEMBERS_MAX) luaL_error(L, "list: expected at most %d members", MEMBERS_MAX);
  for (; members.count < count; members.count++) {
    lua_geti(L, -1, members.count + 1);
    int member = lua_gettop(L);
    lua_getfield(L, member, "role");
    members.list[members.count] =
        (struct raft_member){lua_raft_integer(L, member, "number"),
                             (enum member_role)(MEMBER_VOTER + luaL_checkoption(L, -1, "voter", roles))};
    lua_settop(L, member - 1);
  }
  lua_pop(L, 2);
  return members;
}

int lua_raft_push_status(lua_State *L, enum status status) {
  if (status == STATUS_OK) {
    lua_pushboolean(L, true);
    return 1;
  }
  luaL_pushfail(L);
  lua_pushstring(L, status_name(status));
  return 2;
}

/* ---- a core's state ---- */

static void push_peer(lua_State *L, const struct raft_peer *peer) {
  lua_createtable(L, 0, 8);
  static const char *const states[] = {
      [RAFT_PEER_PROBE] = "probe", [RAFT_PEER_REPLICATE] = "replicate", [RAFT_PEER_SNAPSHOT] = "snapshot"};
  lua_pushstring(L, states[peer->state]);
  lua_setfield(L, -2, "state");
  lua_set_integer(L, "match_index", peer->match_index);
  lua_set_integer(L, "received_index", peer->received_index);
  lua_set_integer(L, "next_index", peer->next_index);
  lua_set_integer(L, "acked_round", peer->acked_round);
  lua_set_integer(L, "inflight", peer->inflight_count);
  lua_set_integer(L, "contact", peer->contact_ms);
  lua_set_boolean(L, "disk_full", peer->disk_full);
}

static void push_peers(lua_State *L, const struct raft *raft) {
  lua_newtable(L);
  for (uint8_t i = 0; i < raft->members.count; i++) {
    push_peer(L, &raft->peers[i]);
    lua_set_string(L, "member", member_role_name(raft->members.list[i].role));
    lua_rawseti(L, -2, (lua_Integer)raft->members.list[i].number);
  }
}

void lua_raft_push_core(lua_State *L, const struct raft *raft) {
  bool pre = raft->role == RAFT_PRE_CANDIDATE;
  lua_raft_push_hard_state(L, &raft->hard_state);
  lua_pushstring(L, pre ? "pre-candidate" : raft_role_name(raft->role));
  lua_setfield(L, -2, "role");
  lua_raft_set_disk(L, "leader", raft->leader);
  lua_raft_set_disk(L, "transfer_to", raft->transfer_to);
  lua_set_integer(L, "cluster", raft->members.cluster);
  lua_set_boolean(L, "founded", raft->members.is_founded);
  lua_set_integer(L, "members_index", raft->members.index);
  lua_set_integer(L, "last_index", raft->last_index);
  lua_set_integer(L, "last_term", raft->last_term);
  lua_set_integer(L, "commit_index", raft->commit_index);
  lua_set_integer(L, "verified_index", raft->verified_index);
  lua_set_integer(L, "synced", raft->synced);
  lua_set_integer(L, "durable_index", raft->durable_index);
  lua_set_integer(L, "term_first_index", raft->term_first_index);
  lua_set_integer(L, "round", raft->round);
  lua_set_integer(L, "confirmed_round", raft->confirmed_round);
  lua_set_integer(L, "now", raft->now_ms);
  lua_set_boolean(L, "disk_full", raft->disk_full);
  lua_set_boolean(L, "has_space", raft_has_space(raft));
  push_peers(L, raft);
  lua_setfield(L, -2, "peers");
  if (!raft_must_take_back(raft)) return;
  lua_newtable(L);
  for (uint8_t i = 0; i < raft->settled.count; i++) {
    lua_pushstring(L, member_role_name(raft->settled.list[i].role));
    lua_rawseti(L, -2, (lua_Integer)raft->settled.list[i].number);
  }
  lua_setfield(L, -2, "take_back");
}

const char *const lua_raft_lane_names[] = {"control", "entries", "snapshot", "all", NULL};

enum raft_lane lua_raft_opt_lane(lua_State *L, int arg) {
  return (enum raft_lane)luaL_checkoption(L, arg, "all", lua_raft_lane_names);
}
