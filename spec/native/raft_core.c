/* raft.core: the Raft core (raft/core/raft.h) with a log that contains only terms. Each step applies its changes to
 * this log at once.
 *
 *   local core = raft.core{self = 1, log = {1, 1}, hard_state = {term = 1}}
 *     The table can have most fields of struct raft_config and struct raft_start, and these fields:
 *     nodes: the number of voters (default: 3)
 *     members: a whole configuration, instead of `nodes`
 *     log: the terms of the entries
 *     log_base, log_base_term: index and term of the last entry before `log`
 *     entry_bytes: the size of each entry (default: 1)
 *
 *   core:step{type = "timeout", now = 300} -> {messages = {...}, commit_index = 0, deadline = 600, ...}
 *     The argument has the fields of struct raft_event. The result has the fields of struct raft_output. Field names
 *     omit the suffix _ms. event_names lists the event types. In an append message, `terms` lists the entries' terms.
 *
 *   core:state() -> the fields of struct raft that specs inspect; peers[n] is the state of peer n
 *   core:log() -> the terms of the entries in the log
 *   core:term_at(index) -> term | nil */
#include <lauxlib.h>
#include <stdlib.h>
#include <string.h>

#include "base/check.h"
#include "binding.h"
#include "raft.h"
#include "script/bindings/lua_values.h"

#define CORE_TYPE "kvserver.raft.core"

struct core_handle {
  struct raft raft;
  struct raft_output out;
  uint64_t base; /* index of the entry before terms[0] */
  uint64_t base_term;
  uint64_t *terms;
  size_t count;
  size_t capacity;
  uint64_t entry_bytes;
};

static struct core_handle *check_core(lua_State *L) {
  return luaL_checkudata(L, 1, CORE_TYPE);
}

/* ---- the log ---- */

static uint64_t log_last(const struct core_handle *core) {
  return core->base + core->count;
}

static uint64_t log_first(void *context) {
  const struct core_handle *core = context;
  return core->base + 1;
}

static uint64_t log_term_at(void *context, uint64_t index) {
  const struct core_handle *core = context;
  CHECK(index >= 1 && index <= log_last(core));
  return index <= core->base ? core->base_term : core->terms[index - core->base - 1];
}

static uint64_t log_batch_end(void *context, uint64_t lo, uint64_t last, uint64_t bytes_max) {
  const struct core_handle *core = context;
  uint64_t fit = bytes_max / core->entry_bytes;
  if (fit == 0) fit = 1;
  return last - lo < fit ? last : lo + fit - 1;
}

static uint64_t log_bytes(void *context, uint64_t lo, uint64_t hi) {
  const struct core_handle *core = context;
  return lo > hi ? 0 : (hi - lo + 1) * core->entry_bytes;
}

static void log_append(struct core_handle *core, uint64_t term) {
  if (core->count == core->capacity) {
    core->capacity = core->capacity == 0 ? 16 : core->capacity * 2;
    core->terms = xrealloc(core->terms, core->capacity * sizeof core->terms[0]);
  }
  core->terms[core->count++] = term;
}

static void apply_output(struct core_handle *core, const struct raft_message *message) {
  const struct raft_output *out = &core->out;
  if (out->truncate_from != 0) {
    CHECK(out->truncate_from > core->base && out->truncate_from <= log_last(core));
    core->count = (size_t)(out->truncate_from - core->base - 1);
  }
  if (out->install == RAFT_INSTALL_RESET) {
    core->count = 0;
    core->base = core->raft.last_index;
    core->base_term = core->raft.last_term;
  }
  if (out->append == RAFT_APPEND_NONE) return;
  CHECK(out->append_index == log_last(core) + 1);
  bool received = out->append == RAFT_APPEND_RECEIVED;
  CHECK(!received || message != NULL);
  for (uint32_t i = 0; i < out->append_count; i++) {
    log_append(core, received ? message->as.append.terms[out->append_skip + i] : out->append_term);
  }
}

/* ---- creation ---- */

static struct raft_config check_config(lua_State *L) {
  struct raft_config config = {.self = lua_raft_integer(L, 1, "self"),
                               .has_fixed_leader = lua_raft_integer(L, 1, "fixed_leader") != RAFT_NONE,
                               .heartbeat_ms = (uint32_t)lua_raft_integer_or(L, 1, "heartbeat_ms", 50),
                               .election_min_ms = (uint32_t)lua_raft_integer_or(L, 1, "election_min_ms", 300),
                               .election_max_ms = (uint32_t)lua_raft_integer_or(L, 1, "election_max_ms", 600),
                               .inflight_max = (uint32_t)lua_raft_integer_or(L, 1, "inflight_max", 8),
                               .message_bytes_max = lua_raft_integer_or(L, 1, "message_bytes_max", 10)};
  bool times = config.heartbeat_ms > 0 && config.election_min_ms > config.heartbeat_ms &&
               config.election_max_ms > config.election_min_ms;
  bool window = config.inflight_max >= 1 && config.inflight_max <= RAFT_INFLIGHT_MAX;
  if (config.self == RAFT_NONE || !times || !window)
    luaL_error(L, "expected 0 < heartbeat_ms < election_min_ms < election_max_ms, and valid self and inflight_max");
  return config;
}

static void read_log(lua_State *L, struct core_handle *core) {
  core->base = lua_raft_integer(L, 1, "log_base");
  core->base_term = lua_raft_integer(L, 1, "log_base_term");
  core->entry_bytes = lua_raft_integer_or(L, 1, "entry_bytes", 1);
  if (core->entry_bytes == 0) luaL_error(L, "entry_bytes: expected a positive number");
  lua_getfield(L, 1, "log");
  lua_Integer count = lua_isnil(L, -1) ? 0 : luaL_len(L, -1);
  for (lua_Integer i = 1; i <= count; i++) {
    lua_geti(L, -1, i);
    log_append(core, (uint64_t)luaL_checkinteger(L, -1));
    lua_pop(L, 1);
  }
  lua_pop(L, 1);
}

/* Returns the initial configuration: the option `members`, or by default the disks 1 to `nodes` as voters. */
static struct raft_members first_members(lua_State *L) {
  struct raft_members members = {.cluster = 1, .is_founded = true};
  uint64_t nodes = lua_raft_integer_or(L, 1, "nodes", 3);
  if (lua_getfield(L, 1, "members") != LUA_TNIL) {
    members = lua_raft_check_members(L, lua_gettop(L));
  } else {
    if (nodes > MEMBERS_MAX) luaL_error(L, "nodes: expected at most %d", MEMBERS_MAX);
    for (; members.count < nodes; members.count++)
      members.list[members.count] = (struct raft_member){members.count + 1u, MEMBER_VOTER};
  }
  lua_pop(L, 1);
  members.fixed_leader = lua_raft_integer(L, 1, "fixed_leader");
  return members;
}

static struct raft_start check_start(lua_State *L, struct core_handle *core) {
  struct raft_start start = {.snapshot_index = lua_raft_integer(L, 1, "snapshot_index"),
                             .last_index = log_last(core),
                             .start = lua_raft_integer_or(L, 1, "start", 1),
                             .members = first_members(L)};
  start.unsynced = lua_raft_boolean(L, 1, "unsynced");
  if (start.snapshot_index > start.last_index)
    luaL_error(L, "snapshot_index: expected at most the last index of the log");
  if (start.last_index > 0) start.last_term = log_term_at(core, start.last_index);
  if (lua_getfield(L, 1, "hard_state") != LUA_TNIL) start.hard_state = lua_raft_check_hard_state(L, lua_gettop(L));
  lua_pop(L, 1);
  return start;
}

int lua_raft_core(lua_State *L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  struct raft_config config = check_config(L);
  uint64_t now_ms = lua_raft_integer(L, 1, "now"), random = lua_raft_integer(L, 1, "random");
  struct core_handle *core = lua_newuserdatauv(L, sizeof *core, 0);
  memset(core, 0, sizeof *core);
  luaL_setmetatable(L, CORE_TYPE);
  read_log(L, core);
  struct raft_start start = check_start(L, core);
  config.log = (struct raft_log_view){core, log_first, log_term_at, log_batch_end, log_bytes};
  raft_init(&core->raft, &config, &start, now_ms, random);
  return 1;
}

static int core_gc(lua_State *L) {
  struct core_handle *core = check_core(L);
  free(core->terms);
  core->terms = NULL;
  return 0;
}

/* ---- steps ---- */

static const char *const event_names[] = {
    [RAFT_EVENT_TIMEOUT] = "timeout",     [RAFT_EVENT_MESSAGE] = "message",   [RAFT_EVENT_PROPOSE] = "propose",
    [RAFT_EVENT_READ] = "read",           [RAFT_EVENT_FLUSH] = "flush",       [RAFT_EVENT_SYNCED] = "synced",
    [RAFT_EVENT_PEER_DOWN] = "peer_down", [RAFT_EVENT_TRANSFER] = "transfer", [RAFT_EVENT_LEARN] = "learn",
    [RAFT_EVENT_SNAPSHOT] = "snapshot",   [RAFT_EVENT_DISK] = "disk",         [RAFT_EVENT_CHANGE] = "change",
    [RAFT_EVENT_MEMBERS] = "members",     [RAFT_EVENT_FITNESS] = "fitness",   [RAFT_EVENT_PEER_READ] = "peer_read",
    [RAFT_EVENT_PEER_GONE] = "peer_gone", [RAFT_EVENT_PEER_GONE + 1] = NULL};

static enum raft_event_type check_event_type(lua_State *L) {
  lua_getfield(L, 2, "type");
  int type = luaL_checkoption(L, -1, NULL, event_names);
  lua_pop(L, 1);
  return (enum raft_event_type)type;
}

static enum raft_lane check_event_lane(lua_State *L) {
  lua_getfield(L, 2, "lane");
  enum raft_lane lane = lua_raft_opt_lane(L, -1);
  lua_pop(L, 1);
  return lane;
}

/* Reads the field `terms` of an append. Pushes the userdata that keeps the terms alive. */
static void push_terms(lua_State *L, int table, struct raft_append *append) {
  if (lua_getfield(L, table, "terms") == LUA_TNIL) return;
  luaL_checktype(L, -1, LUA_TTABLE);
  lua_Integer count = luaL_len(L, -1);
  uint64_t *terms = lua_newuserdatauv(L, (size_t)(count + 1) * sizeof *terms, 0);
  for (lua_Integer i = 0; i < count; i++) {
    lua_rawgeti(L, -2, i + 1);
    terms[i] = (uint64_t)luaL_checkinteger(L, -1);
    lua_pop(L, 1);
  }
  append->terms = terms;
  append->entries_count = (uint32_t)count;
}

static void check_message(lua_State *L, const struct core_handle *core, struct raft_message *out) {
  lua_getfield(L, 2, "message");
  int table = lua_gettop(L);
  lua_raft_check_message(L, table, out);
  uint64_t self = core->raft.config.self;
  if (out->from == self || out->from == RAFT_NONE || out->to != self)
    luaL_error(L, "from, to: expected a message from another disk to this disk");
  if (out->type == RAFT_READ || out->type == RAFT_READ_REPLY) luaL_error(L, "the core does not handle read messages");
  if (out->type == RAFT_APPEND) push_terms(L, table, &out->as.append);
}

static void check_event(lua_State *L, const struct core_handle *core, struct raft_event *event) {
  const struct raft *raft = &core->raft;
  *event = (struct raft_event){.type = check_event_type(L),
                               .now_ms = lua_raft_integer_or(L, 2, "now", raft->now_ms),
                               .random = lua_raft_integer(L, 2, "random"),
                               .count = (uint32_t)lua_raft_integer_or(L, 2, "count", 1),
                               .peer = lua_raft_integer(L, 2, "peer"),
                               .lane = check_event_lane(L),
                               .round_trip_ms = lua_raft_integer(L, 2, "round_trip_ms"),
                               .sync = lua_raft_integer(L, 2, "sync"),
                               .index = lua_raft_integer(L, 2, "index"),
                               .term = lua_raft_integer(L, 2, "term"),
                               .disk_full = lua_raft_boolean(L, 2, "disk_full"),
                               .disk_hangs = lua_raft_boolean(L, 2, "disk_hangs"),
                               .is_unfit = lua_raft_boolean(L, 2, "is_unfit")};
  if (event->now_ms < raft->now_ms) luaL_error(L, "now: expected a time that is not earlier than the previous time");
  if (event->type == RAFT_EVENT_SYNCED && event->sync >= raft->sync_next)
    luaL_error(L, "sync: expected the number of an earlier sync");
}

static void set_terms(lua_State *L, struct core_handle *core, const struct raft_append *append) {
  lua_createtable(L, (int)append->entries_count, 0);
  for (uint32_t i = 1; i <= append->entries_count; i++) {
    lua_pushinteger(L, (lua_Integer)log_term_at(core, append->prev_index + i));
    lua_rawseti(L, -2, i);
  }
  lua_setfield(L, -2, "terms");
}

static void set_messages(lua_State *L, struct core_handle *core) {
  lua_createtable(L, (int)core->out.messages_count, 0);
  for (uint32_t i = 0; i < core->out.messages_count; i++) {
    const struct raft_message *message = &core->out.messages[i];
    lua_raft_push_message(L, message);
    if (message->type == RAFT_APPEND) set_terms(L, core, &message->as.append);
    lua_rawseti(L, -2, i + 1);
  }
  lua_setfield(L, -2, "messages");
}

static void set_append(lua_State *L, const struct raft_output *out) {
  static const char *const sources[] = {
      [RAFT_APPEND_NONE] = NULL,           [RAFT_APPEND_NOOP] = "noop",         [RAFT_APPEND_FOUNDING] = "founding",
      [RAFT_APPEND_PROPOSED] = "proposed", [RAFT_APPEND_RECEIVED] = "received", [RAFT_APPEND_TAKE_BACK] = "take_back",
  };
  if (out->append == RAFT_APPEND_NONE) return;
  lua_createtable(L, 0, 5);
  lua_pushstring(L, sources[out->append]);
  lua_setfield(L, -2, "source");
  lua_set_integer(L, "index", out->append_index);
  lua_set_integer(L, "count", out->append_count);
  lua_set_integer(L, "skip", out->append_skip);
  lua_set_integer(L, "term", out->append_term);
  lua_setfield(L, -2, "append");
}

static void set_install(lua_State *L, enum raft_install_action action) {
  static const char *const names[] = {[RAFT_INSTALL_NONE] = NULL,
                                      [RAFT_INSTALL_TAKE] = "take",
                                      [RAFT_INSTALL_KEEP] = "keep",
                                      [RAFT_INSTALL_RESET] = "reset"};
  if (action == RAFT_INSTALL_NONE) return;
  lua_pushstring(L, names[action]);
  lua_setfield(L, -2, "install");
}

static void push_output(lua_State *L, struct core_handle *core) {
  const struct raft_output *out = &core->out;
  lua_createtable(L, 0, 12);
  lua_set_integer(L, "sync", out->sync);
  if (out->hard_state_changed) {
    lua_raft_push_hard_state(L, &out->hard_state);
    lua_setfield(L, -2, "hard_state");
  }
  if (out->truncate_from != 0) lua_set_integer(L, "truncate_from", out->truncate_from);
  set_append(L, out);
  set_install(L, out->install);
  set_messages(L, core);
  lua_set_integer(L, "commit_index", out->commit_index);
  lua_set_boolean(L, "accepted", out->accepted);
  lua_set_integer(L, "read_round", out->read_round);
  lua_set_integer(L, "read_index", out->read_index);
  lua_set_integer(L, "confirmed_round", out->confirmed_round);
  lua_set_boolean(L, "leader_changed", out->leader_changed);
  lua_set_integer(L, "deadline", out->deadline_ms);
  if (out->vote != RAFT_VOTE_NOT_ASKED) {
    lua_pushstring(L, raft_vote_reason_name(out->vote));
    lua_setfield(L, -2, "vote");
  }
}

static int core_step(lua_State *L) {
  struct core_handle *core = check_core(L);
  luaL_checktype(L, 2, LUA_TTABLE);
  struct raft_event event;
  struct raft_message message;
  struct raft_members members;
  check_event(L, core, &event);
  if (event.type == RAFT_EVENT_CHANGE || event.type == RAFT_EVENT_MEMBERS) {
    lua_getfield(L, 2, "members");
    members = lua_raft_check_members(L, lua_gettop(L));
    event.members = &members;
  }
  if (event.type == RAFT_EVENT_MESSAGE) {
    check_message(L, core, &message);
    event.message = &message;
  }
  raft_step(&core->raft, &event, &core->out);
  apply_output(core, event.message);
  push_output(L, core);
  return 1;
}

/* ---- state ---- */

static int core_state(lua_State *L) {
  lua_raft_push_core(L, &check_core(L)->raft);
  return 1;
}

static int core_log(lua_State *L) {
  const struct core_handle *core = check_core(L);
  lua_createtable(L, (int)core->count, 0);
  for (size_t i = 0; i < core->count; i++) {
    lua_pushinteger(L, (lua_Integer)core->terms[i]);
    lua_rawseti(L, -2, (lua_Integer)i + 1);
  }
  return 1;
}

static int core_term_at(lua_State *L) {
  struct core_handle *core = check_core(L);
  uint64_t index = (uint64_t)luaL_checkinteger(L, 2);
  if (index < 1 || index > log_last(core)) return 0;
  lua_pushinteger(L, (lua_Integer)log_term_at(core, index));
  return 1;
}

/* core:truncate_prefix(index): removes all entries up to `index`, as the node does after a snapshot. */
static int core_truncate_prefix(lua_State *L) {
  struct core_handle *core = check_core(L);
  uint64_t index = (uint64_t)luaL_checkinteger(L, 2);
  if (index < core->base || index > log_last(core)) return luaL_error(L, "expected an index in the log");
  if (index == core->base) return 0;
  size_t gone = (size_t)(index - core->base);
  core->base_term = core->terms[gone - 1];
  memmove(core->terms, core->terms + gone, (core->count - gone) * sizeof core->terms[0]);
  core->count -= gone;
  core->base = index;
  return 0;
}

static const luaL_Reg core_methods[] = {{"truncate_prefix", core_truncate_prefix},
                                        {"step", core_step},
                                        {"state", core_state},
                                        {"log", core_log},
                                        {"term_at", core_term_at},
                                        {"__gc", core_gc},
                                        {NULL, NULL}};

void lua_raft_register_core(lua_State *L) {
  lua_register_type(L, CORE_TYPE, core_methods);
}
