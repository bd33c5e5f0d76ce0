/* native.kvsm: the state machine (kvsm/kvsm.h).
 *
 *   local kvsm = require "native.kvsm"
 *   local sm <close> = kvsm.new()                                   or kvsm.new{clients_max = 3, history_bytes = 4096}
 *   sm:apply(1, {op = "put", key = "k", value = "v"})               -> {ok = true}; also takes an encoded command
 *   sm:apply_noop(2)
 *   sm:get("k") -> "v", created, modified, lease, expires_in_ms | nil       lease, expires_in_ms: only with a lease
 *   sm:lease(3) -> {ttl_ms =, expires_in_ms =, keys =} | nil
 *   sm:lease_keys(3) -> {key, ...}
 *   sm:leases() -> {time_ms =, leases =, first_deadline_ms =, ended =}
 *   sm:marks("k") -> {flags =, lock_index =, session =}      sm:sessions() -> see push_sessions
 *   sm:mget{"k", "x"} -> {k = "v"}      sm:last_seen("c1") -> seq | nil
 *   sm:scan{prefix = "a", after = "ab", before = "ax", reverse = true, limit = 10, bytes_max = n}
 *     -> {{key =, value =, created =, modified =}, ...}, more
 *   sm:stats() -> {last_applied =, keys =, clients =, bytes =, level =, digest =, keys_digest =}
 *   sm:changes(after) -> see history.h
 *   sm:resize_history(bytes)
 *   sm:members() -> the index of the configuration, and the encoded configuration if there is one
 *   sm:snapshot() -> text       sm:restore(text [, piece_bytes]) -> true | nil, message
 *   sm:snapshot_view() -> view  view:index()  view:write() -> text  view:release()
 *   sm:snapshot_bytes_max() -> an upper bound on the size of sm:snapshot()
 *   sm:reclaim(steps) -> more   frees memory in small steps; `more` is true if there is more to do
 *   sm:close()
 *   kvsm.map() -> map           see kvmap.h */
#include "kvsm.h"

#include <lauxlib.h>
#include <stdlib.h>

#include "base/check.h"
#include "command.h"
#include "history.h"
#include "kvmap.h"
#include "kvsm/kvsm.h"
#include "kvsm/overlay.h"
#include "script/bindings/lua_values.h"
#include "script/bindings/parts/lua_consul.h"

int luaopen_native_kvsm(lua_State *L);

#define MACHINE_TYPE "native.kvsm"
#define VIEW_TYPE    "native.kvsm.view"

/* A reference-counted state machine. Lua can finalize the userdata that use the state machine in any order, so the last
 * one frees it. */
struct shared_machine {
  struct kvsm *sm;
  size_t users; /* number of userdata that use the state machine */
};

struct machine_handle {
  struct shared_machine *shared; /* the wrapped state machine; NULL once closed */
};

struct view_handle {
  struct shared_machine *shared;
  struct kvsm_snapshot *snapshot; /* NULL once released */
};

static void drop_user(struct shared_machine *shared) {
  if (--shared->users > 0) return;
  kvsm_destroy(shared->sm);
  free(shared);
}

struct kvsm *lua_kvsm_check(lua_State *L) {
  struct machine_handle *handle = luaL_checkudata(L, 1, MACHINE_TYPE);
  if (handle->shared == NULL) luaL_error(L, "the state machine is closed");
  return handle->shared->sm;
}

/* ---- transactions and sessions as tables ---- */

static void set_bytes(lua_State *L, const char *field, struct bytes value) {
  lua_push_bytes(L, value);
  lua_setfield(L, -2, field);
}

/* Adds the result of a transaction to the table at the top of the stack: either the fields `succeeded` and `results`,
 * or the field `condition`. Does nothing for the results of other commands. */
static void set_txn_result(lua_State *L, const struct apply_result *result) {
  if (!result->is_txn) return;
  if (!result->ok) {
    if (err_code_is_of_add(result->err_code))
      lua_set_integer(L, "operation", result->operation);
    else
      lua_set_integer(L, "condition", result->condition);
    return;
  }
  lua_set_boolean(L, "succeeded", result->succeeded);
  if (!result->has_results) return;
  struct bytes rest = result->results;
  struct txn_result part;
  lua_newtable(L);
  for (lua_Integer at = 1; txn_next_result(&rest, &part); at++) {
    lua_createtable(L, 0, 4);
    lua_set_integer(L, part.op == TXN_DELETE ? "deleted" : "modified", part.number);
    if (part.lease != 0) lua_set_integer(L, "lease", part.lease);
    if (part.expires_in_ms != 0) lua_set_integer(L, "expires_in_ms", part.expires_in_ms);
    if (part.is_omitted)
      lua_set_boolean(L, "omitted", true);
    else if ((part.op == TXN_GET || part.op == TXN_ADD) && part.number > 0)
      set_bytes(L, "value", part.value);
    lua_seti(L, -2, at);
  }
  lua_setfield(L, -2, "results");
}

/* Sets `flags` and `lock_index`, and `session` if the key has a holder. */
static void set_marks(lua_State *L, struct key_marks marks) {
  lua_set_integer(L, "flags", marks.flags);
  lua_set_integer(L, "lock_index", marks.lock_index);
  if (session_id_is_set(marks.holder)) lua_consul_set_session_id(L, marks.holder);
}

/* Sets `results`: a list of {position =, outcome =, key =, value =, created =, modified =}, with the marks. `position`
 * counts from 0, and `outcome` is a name such as "ok" or "delayed". */
static void set_consul_results(lua_State *L, struct bytes results) {
  static const char *const outcomes[] = {[OUTCOME_OK] = "ok",
                                         [OUTCOME_NO_KEY] = "no_key",
                                         [OUTCOME_KEY_EXISTS] = "key_exists",
                                         [OUTCOME_OTHER_INDEX] = "other_index",
                                         [OUTCOME_OTHER_HOLDER] = "other_holder",
                                         [OUTCOME_DELAYED] = "delayed",
                                         [OUTCOME_MISSING_SESSION] = "missing_session",
                                         [OUTCOME_MALFORMED_SESSION] = "malformed_session",
                                         [OUTCOME_NO_SESSION] = "no_session",
                                         [OUTCOME_FOREIGN_SESSION] = "foreign_session",
                                         [OUTCOME_TOO_LARGE] = "too_large"};
  struct consul_result result;
  lua_newtable(L);
  for (lua_Integer at = 1; consul_next_result(&results, &result); at++) {
    lua_createtable(L, 0, 9);
    lua_set_integer(L, "position", result.position);
    lua_set_string(L, "outcome", outcomes[result.outcome]);
    set_bytes(L, "key", result.entry.key);
    set_bytes(L, "value", result.entry.value);
    lua_set_integer(L, "created", result.entry.created);
    lua_set_integer(L, "modified", result.entry.modified);
    set_marks(L, result.entry.marks);
    lua_seti(L, -2, at);
  }
  lua_setfield(L, -2, "results");
}

/* Pushes a list of all sessions. Each has the fields of session_create, `created`, `expires_in_ms` and `token`.
 * The sessions are copied first, because an error in Lua must not leave the view unreleased. */
static void push_sessions(lua_State *L, struct kvsm *sm) {
  struct buffer *copies = lua_buffer_push(L), encoded = {0};
  struct kvsm_view *view = kvsm_view_take(sm);
  uint64_t time_ms = kvsm_view_time_ms(view);
  struct session session = {.created = 0};
  while (session_id_next(&session.id) && kvsm_view_session_from(view, session.id, &session)) {
    buffer_clear(&encoded);
    session_encode(&session, &encoded);
    command_append_item(copies, OP_BATCH_DELETE, buffer_view(&encoded), bytes_make(NULL, 0));
  }
  buffer_deinit(&encoded);
  kvsm_view_release(sm, view);
  struct bytes rest = buffer_view(copies), record, nothing;
  lua_newtable(L);
  for (lua_Integer at = 1; command_next_item(OP_BATCH_DELETE, &rest, &record, &nothing); at++) {
    CHECK(session_decode(record, &session));
    lua_createtable(L, 0, 10);
    lua_consul_set_session(L, &session);
    lua_set_integer(L, "created", session.created);
    lua_set_integer(L, "expires_in_ms", session.deadline_ms > time_ms ? session.deadline_ms - time_ms : 0);
    if (session.owner != 0) lua_set_integer(L, "token", session.owner);
    lua_seti(L, -2, at);
  }
  lua_remove(L, -2);
}

/* ---- creation ---- */

/* Reads a positive number from the options table at index 1. Returns `fallback` if there is no such field. */
static lua_Integer opt_number(lua_State *L, const char *name, lua_Integer fallback) {
  if (lua_isnoneornil(L, 1)) return fallback;
  luaL_checktype(L, 1, LUA_TTABLE);
  lua_getfield(L, 1, name);
  lua_Integer number = luaL_optinteger(L, -1, fallback);
  if (!lua_isnil(L, -1) && number <= 0) luaL_error(L, "%s: expected a positive number", name);
  return number;
}

static int machine_new(lua_State *L) {
  lua_Integer clients_max = opt_number(L, "clients_max", DEDUPE_CLIENTS_MAX);
  lua_Integer history_bytes = opt_number(L, "history_bytes", 0);
  struct machine_handle *handle = lua_newuserdatauv(L, sizeof(*handle), 0);
  handle->shared = NULL;
  luaL_setmetatable(L, MACHINE_TYPE);
  handle->shared = xcalloc(1, sizeof(*handle->shared));
  handle->shared->users = 1;
  handle->shared->sm = kvsm_create();
  kvsm_set_clients_max(handle->shared->sm, (uint64_t)clients_max);
  if (history_bytes > 0) kvsm_keep_history(handle->shared->sm, (uint64_t)history_bytes);
  return 1;
}

static int machine_close(lua_State *L) {
  struct machine_handle *handle = luaL_checkudata(L, 1, MACHINE_TYPE);
  if (handle->shared != NULL) drop_user(handle->shared);
  handle->shared = NULL;
  return 0;
}

/* ---- apply ---- */

static const char *const replay_names[] = {
    [REPLAY_NONE] = NULL, [REPLAY_SAME] = "same", [REPLAY_OTHER] = "same", [REPLAY_OLDER] = "older"};

/* Sets the fields `succeeded`, `last_change` and `deletions` from the result of an OP_ETCD_TXN (types/etcd.h). */
static void set_etcd_results(lua_State *L, const struct apply_result *result) {
  lua_set_boolean(L, "succeeded", result->succeeded);
  lua_set_integer(L, "last_change", le_load(result->results.data, 8));
  lua_newtable(L);
  for (size_t at = 1; at < result->results.len / 8; at++) {
    lua_pushinteger(L, (lua_Integer)le_load(result->results.data + 8 * at, 8));
    lua_seti(L, -2, (lua_Integer)at);
  }
  lua_setfield(L, -2, "deletions");
}

static int push_result(lua_State *L, const struct command *command, const struct apply_result *result) {
  lua_createtable(L, 0, 4);
  lua_pushboolean(L, result->ok);
  lua_setfield(L, -2, "ok");
  if (result->has_deleted) {
    lua_pushinteger(L, (lua_Integer)result->deleted);
    lua_setfield(L, -2, "deleted");
  }
  if (result->has_sum) lua_set_integer(L, "sum", (uint64_t)result->sum);
  if (result->has_more) lua_set_boolean(L, "more", result->more);
  if (result->modified > 0 || result->err_code == ERR_CONDITION_FAILED) {
    lua_pushinteger(L, (lua_Integer)result->modified);
    lua_setfield(L, -2, "modified");
  }
  set_txn_result(L, result);
  if (command->op == OP_CONSUL_TXN) set_consul_results(L, result->results);
  if (command->op == OP_ETCD_TXN && result->ok) set_etcd_results(L, result);
  if (result->lease > 0) lua_set_integer(L, "lease", result->lease);
  if (result->ttl_ms > 0) lua_set_integer(L, "ttl_ms", result->ttl_ms);
  if (result->expires_in_ms > 0) lua_set_integer(L, "expires_in_ms", result->expires_in_ms);
  if (result->err_code != ERR_NONE) {
    lua_pushstring(L, err_code_name(result->err_code));
    lua_setfield(L, -2, "err_code");
    lua_pushstring(L, result->err_msg);
    lua_setfield(L, -2, "err_msg");
  }
  lua_pushstring(L, replay_names[result->replay]); /* nil when NULL */
  lua_setfield(L, -2, "replay");
  return 1;
}

static uint64_t check_next_index(lua_State *L, struct kvsm *sm) {
  lua_Integer index = luaL_checkinteger(L, 2);
  struct kvsm_stats stats;
  kvsm_stats(sm, &stats);
  luaL_argcheck(L, index > 0 && (uint64_t)index > stats.last_applied, 2,
                "expected an index greater than the last applied index");
  return (uint64_t)index;
}

/* Reads a command from a table, or from its encoding. */
static void push_command(lua_State *L, int arg, struct command *out) {
  if (lua_type(L, arg) != LUA_TSTRING)
    lua_command_push(L, arg, out);
  else
    luaL_argcheck(L, command_decode(lua_check_bytes(L, arg), out) == STATUS_OK, arg, "expected an encoded command");
}

static int machine_apply(lua_State *L) {
  struct kvsm *sm = lua_kvsm_check(L);
  uint64_t index = check_next_index(L, sm);
  struct command command;
  push_command(L, 3, &command);
  struct apply_result result = kvsm_apply(sm, index, &command);
  return push_result(L, &command, &result);
}

/* apply_part(index, command) -> the result; or nil if the command is not completely applied yet. After nil, call
 * apply_part again. */
static int machine_apply_part(lua_State *L) {
  struct kvsm *sm = lua_kvsm_check(L);
  uint64_t index = check_next_index(L, sm);
  struct command command;
  push_command(L, 3, &command);
  struct apply_result result;
  if (kvsm_apply_part(sm, index, &command, true, &result)) return push_result(L, &command, &result);
  lua_pushnil(L);
  return 1;
}

static int machine_apply_noop(lua_State *L) {
  struct kvsm *sm = lua_kvsm_check(L);
  kvsm_apply_noop(sm, check_next_index(L, sm));
  return 0;
}

/* ---- reads ----
 *
 * These functions copy the results while the state machine is locked, and push the copies to Lua after unlocking. */

static int machine_get(lua_State *L) {
  struct kvsm *sm = lua_kvsm_check(L);
  struct bytes key = lua_check_bytes(L, 2);
  struct buffer *value = lua_buffer_push(L);
  struct key_versions versions;
  if (!kvsm_get(sm, key, SIZE_MAX, value, &versions)) {
    lua_pushnil(L);
    return 1;
  }
  lua_buffer_push_string(L, value);
  lua_pushinteger(L, (lua_Integer)versions.created);
  lua_pushinteger(L, (lua_Integer)versions.modified);
  if (versions.lease == 0) return 3;
  lua_pushinteger(L, (lua_Integer)versions.lease);
  lua_pushinteger(L, (lua_Integer)versions.expires_in_ms);
  return 5;
}

/* Pushes and returns an array that points to the strings in the table at `arg`. Do not change the table while the array
 * is in use. */
static const struct bytes *push_keys(lua_State *L, int arg, size_t *count) {
  luaL_checktype(L, arg, LUA_TTABLE);
  *count = (size_t)luaL_len(L, arg);
  struct bytes *keys = lua_newuserdatauv(L, (*count + 1) * sizeof(*keys), 0);
  for (size_t i = 0; i < *count; i++) {
    if (lua_geti(L, arg, (lua_Integer)i + 1) != LUA_TSTRING) {
      luaL_error(L, "keys[%I]: expected a string, got %s", (LUAI_UACINT)i + 1, luaL_typename(L, -1));
    }
    keys[i].data = (const uint8_t *)lua_tolstring(L, -1, &keys[i].len);
    lua_pop(L, 1);
  }
  return keys;
}

static int machine_mget(lua_State *L) {
  struct kvsm *sm = lua_kvsm_check(L);
  size_t count;
  const struct bytes *keys = push_keys(L, 2, &count);
  struct buffer *copies = lua_buffer_push(L);
  struct kvsm_view *view = kvsm_view_take(sm);
  struct bytes key, value;
  for (size_t i = 0; i < count; i++)
    if (kvsm_view_get(view, keys[i], &value, NULL)) command_append_item(copies, OP_BATCH_PUT, keys[i], value);
  kvsm_view_release(sm, view);
  struct bytes cursor = buffer_view(copies);
  lua_newtable(L);
  while (command_next_item(OP_BATCH_PUT, &cursor, &key, &value)) {
    lua_pushlstring(L, (const char *)key.data, key.len);
    lua_pushlstring(L, (const char *)value.data, value.len);
    lua_rawset(L, -3);
  }
  return 1;
}

static struct bytes push_string_option(lua_State *L, int table, const char *field) {
  size_t len;
  lua_getfield(L, table, field);
  const char *text = luaL_optlstring(L, -1, "", &len);
  return bytes_make(text, len);
}

static size_t size_option(lua_State *L, int table, const char *field, lua_Integer fallback) {
  lua_getfield(L, table, field);
  lua_Integer size = luaL_optinteger(L, -1, fallback);
  lua_pop(L, 1);
  luaL_argcheck(L, size >= 0, table, "expected 0 or more");
  return (size_t)size;
}

/* Pushes a list of entries. `copies` contains the key and the value of each entry. */
static void push_found_entries(lua_State *L, struct bytes copies, const struct key_versions *versions) {
  struct bytes key, value;
  lua_newtable(L);
  for (lua_Integer at = 1; command_next_item(OP_BATCH_PUT, &copies, &key, &value); at++) {
    lua_createtable(L, 0, 4);
    lua_pushlstring(L, (const char *)key.data, key.len);
    lua_setfield(L, -2, "key");
    lua_pushlstring(L, (const char *)value.data, value.len);
    lua_setfield(L, -2, "value");
    lua_set_integer(L, "created", versions[at - 1].created);
    lua_set_integer(L, "modified", versions[at - 1].modified);
    if (versions[at - 1].lease != 0) {
      lua_set_integer(L, "lease", versions[at - 1].lease);
      lua_set_integer(L, "expires_in_ms", versions[at - 1].expires_in_ms);
    }
    lua_seti(L, -2, at);
  }
}

static int machine_scan(lua_State *L) {
  struct kvsm *sm = lua_kvsm_check(L);
  luaL_checktype(L, 2, LUA_TTABLE);
  size_t limit = size_option(L, 2, "limit", SCAN_LIMIT_DEFAULT);
  size_t bytes_max = size_option(L, 2, "bytes_max", LUA_MAXINTEGER);
  struct bytes prefix = push_string_option(L, 2, "prefix");
  struct bytes after = push_string_option(L, 2, "after");
  struct bytes before = push_string_option(L, 2, "before");
  lua_getfield(L, 2, "reverse");
  const bool is_descending = lua_toboolean(L, -1);
  const struct key_range range = key_walk_range(prefix, after, before, lua_buffer_push(L));
  struct buffer *copies = lua_buffer_push(L);
  struct buffer *found = lua_buffer_push(L);
  struct kvsm_view *view = kvsm_view_take(sm);
  struct key_walk walk;
  struct entry entry;
  bool more = false;
  key_walk_begin(&walk, view, &(struct overlay){0}, range, is_descending);
  for (size_t count = 0, bytes = 0; key_walk_next(&walk, &entry) == WALK_FOUND; count++) {
    bytes += entry.key.len + entry.value.len;
    more = count == limit || (count > 0 && bytes > bytes_max);
    if (more) break;
    command_append_item(copies, OP_BATCH_PUT, entry.key, entry.value);
    buffer_append(found, &entry.versions, sizeof entry.versions);
  }
  kvsm_view_release(sm, view);
  push_found_entries(L, buffer_view(copies), (const struct key_versions *)(const void *)found->data);
  lua_pushboolean(L, more);
  return 2;
}

static int machine_changes(lua_State *L) {
  const struct history *history = kvsm_history(lua_kvsm_check(L));
  luaL_argcheck(L, history != NULL, 1, "expected a state machine with history_bytes");
  return lua_history_push(L, history, (uint64_t)luaL_checkinteger(L, 2));
}

static int machine_resize_history(lua_State *L) {
  struct kvsm *sm = lua_kvsm_check(L);
  const lua_Integer bytes = luaL_checkinteger(L, 2);
  luaL_argcheck(L, kvsm_history(sm) != NULL, 1, "expected a state machine with history_bytes");
  luaL_argcheck(L, bytes > 0, 2, "expected a positive size");
  kvsm_keep_history(sm, (uint64_t)bytes);
  return 0;
}

static int machine_lease(lua_State *L) {
  struct kvsm_lease lease;
  if (!kvsm_lease(lua_kvsm_check(L), (uint64_t)luaL_checkinteger(L, 2), &lease)) {
    lua_pushnil(L);
    return 1;
  }
  lua_createtable(L, 0, 3);
  lua_set_integer(L, "ttl_ms", lease.ttl_ms);
  lua_set_integer(L, "expires_in_ms", lease.expires_in_ms);
  lua_set_integer(L, "keys", lease.keys);
  return 1;
}

static bool add_lease_key(void *context, struct bytes key) {
  buffer_append_bytes(context, key);
  buffer_append_byte(context, '\0');
  return true;
}

static int machine_lease_keys(lua_State *L) {
  struct kvsm *sm = lua_kvsm_check(L);
  uint64_t lease = (uint64_t)luaL_checkinteger(L, 2);
  struct buffer *keys = lua_buffer_push(L);
  kvsm_lease_keys(sm, lease, bytes_make(NULL, 0), add_lease_key, keys);
  lua_newtable(L);
  for (size_t at = 0, count = 0; at < keys->len; at += strlen((const char *)keys->data + at) + 1) {
    lua_pushstring(L, (const char *)keys->data + at);
    lua_rawseti(L, -2, (lua_Integer)++count);
  }
  return 1;
}

static int machine_marks(lua_State *L) {
  struct kvsm *sm = lua_kvsm_check(L);
  struct bytes key = lua_check_bytes(L, 2);
  struct kvsm_view *view = kvsm_view_take(sm);
  struct key_marks marks = kvsm_view_marks(view, key);
  kvsm_view_release(sm, view);
  lua_newtable(L);
  set_marks(L, marks);
  return 1;
}

static int machine_sessions(lua_State *L) {
  push_sessions(L, lua_kvsm_check(L));
  return 1;
}

static int machine_leases(lua_State *L) {
  struct kvsm_lease_stats stats;
  kvsm_lease_stats(lua_kvsm_check(L), &stats);
  lua_createtable(L, 0, 4);
  lua_set_integer(L, "time_ms", stats.time_ms);
  lua_set_integer(L, "leases", stats.leases);
  lua_set_integer(L, "first_deadline_ms", stats.first_deadline_ms);
  lua_set_integer(L, "ended", stats.ended);
  return 1;
}

static int machine_members(lua_State *L) {
  struct members members;
  lua_pushinteger(L, (lua_Integer)kvsm_members(lua_kvsm_check(L), &members));
  if (members.cluster == 0) return 1;
  struct buffer *encoded = lua_buffer_push(L);
  members_encode(&members, encoded);
  lua_buffer_push_string(L, encoded);
  lua_remove(L, -2);
  return 2;
}

static int machine_last_seen(lua_State *L) {
  struct kvsm *sm = lua_kvsm_check(L);
  uint64_t seq;
  if (kvsm_last_seen(sm, lua_check_bytes(L, 2), &seq)) {
    lua_pushinteger(L, (lua_Integer)seq);
  } else {
    lua_pushnil(L);
  }
  return 1;
}

static int machine_stats(lua_State *L) {
  struct kvsm_stats stats;
  char digest[HASH128_HEX_CHARS + 1];
  kvsm_stats(lua_kvsm_check(L), &stats);
  lua_createtable(L, 0, 7);
  lua_set_integer(L, "last_applied", stats.last_applied);
  lua_set_integer(L, "keys", stats.keys);
  lua_set_integer(L, "clients", stats.clients);
  lua_set_integer(L, "bytes", stats.bytes);
  lua_set_integer(L, "level", stats.level);
  hash128_hex(stats.digest, digest);
  lua_pushstring(L, digest);
  lua_setfield(L, -2, "digest");
  hash128_hex(stats.keys_digest, digest);
  lua_pushstring(L, digest);
  lua_setfield(L, -2, "keys_digest");
  return 1;
}

/* ---- snapshots ---- */

static int machine_snapshot_bytes_max(lua_State *L) {
  struct kvsm_stats stats;
  kvsm_stats(lua_kvsm_check(L), &stats);
  lua_pushinteger(L, (lua_Integer)stats.snapshot_bytes_max);
  return 1;
}

static enum status append_chunk(void *context, struct bytes chunk) {
  buffer_append_bytes(context, chunk);
  return STATUS_OK;
}

static int machine_snapshot(lua_State *L) {
  struct kvsm *sm = lua_kvsm_check(L);
  struct buffer *text = lua_buffer_push(L);
  struct kvsm_snapshot *snapshot = kvsm_snapshot_take(sm);
  CHECK(kvsm_snapshot_write(snapshot, append_chunk, text) == STATUS_OK);
  kvsm_snapshot_release(sm, snapshot);
  lua_buffer_push_string(L, text);
  return 1;
}

static int machine_snapshot_view(lua_State *L) {
  struct kvsm *sm = lua_kvsm_check(L);
  struct machine_handle *machine = lua_touserdata(L, 1);
  struct view_handle *view = lua_newuserdatauv(L, sizeof(*view), 0);
  view->snapshot = NULL;
  luaL_setmetatable(L, VIEW_TYPE);
  view->shared = machine->shared;
  view->shared->users++;
  view->snapshot = kvsm_snapshot_take(sm);
  return 1;
}

static const struct kvsm_snapshot *check_view(lua_State *L) {
  struct view_handle *view = luaL_checkudata(L, 1, VIEW_TYPE);
  if (view->snapshot == NULL) luaL_error(L, "the view is released");
  return view->snapshot;
}

static int view_index(lua_State *L) {
  lua_pushinteger(L, (lua_Integer)kvsm_snapshot_index(check_view(L)));
  return 1;
}

static int view_write(lua_State *L) {
  const struct kvsm_snapshot *snapshot = check_view(L);
  struct buffer *text = lua_buffer_push(L);
  CHECK(kvsm_snapshot_write(snapshot, append_chunk, text) == STATUS_OK);
  lua_buffer_push_string(L, text);
  return 1;
}

static int view_release(lua_State *L) {
  struct view_handle *view = luaL_checkudata(L, 1, VIEW_TYPE);
  if (view->snapshot == NULL) return 0;
  kvsm_snapshot_release(view->shared->sm, view->snapshot);
  view->snapshot = NULL;
  drop_user(view->shared);
  return 0;
}

static enum status restore_text(struct kvsm *sm, struct bytes text, size_t piece_bytes, struct error *err) {
  struct kvsm_restore *restore = kvsm_restore_begin();
  while (text.len > 0) {
    struct bytes piece = bytes_make(text.data, text.len < piece_bytes ? text.len : piece_bytes);
    text = bytes_make(text.data + piece.len, text.len - piece.len);
    enum status status = kvsm_restore_feed(restore, piece, err);
    if (status == STATUS_OK) continue;
    kvsm_restore_abort(restore);
    return status;
  }
  return kvsm_restore_finish(restore, sm, err);
}

static int machine_restore(lua_State *L) {
  struct kvsm *sm = lua_kvsm_check(L);
  struct bytes text = lua_check_bytes(L, 2);
  lua_Integer piece_bytes = luaL_optinteger(L, 3, LUA_MAXINTEGER);
  luaL_argcheck(L, piece_bytes > 0, 3, "expected a positive number");
  struct error err;
  if (restore_text(sm, text, (size_t)piece_bytes, &err) != STATUS_OK) {
    luaL_pushfail(L);
    lua_pushstring(L, err.text);
    return 2;
  }
  lua_pushboolean(L, true);
  return 1;
}

static int machine_reclaim(lua_State *L) {
  struct kvsm *sm = lua_kvsm_check(L);
  lua_pushboolean(L, kvsm_reclaim(sm, (size_t)lua_check_natural(L, 2)));
  return 1;
}

/* ---- the module ---- */

static const luaL_Reg machine_methods[] = {{"apply", machine_apply},
                                           {"apply_part", machine_apply_part},
                                           {"lease_keys", machine_lease_keys},
                                           {"apply_noop", machine_apply_noop},
                                           {"get", machine_get},
                                           {"mget", machine_mget},
                                           {"scan", machine_scan},
                                           {"lease", machine_lease},
                                           {"leases", machine_leases},
                                           {"marks", machine_marks},
                                           {"sessions", machine_sessions},
                                           {"last_seen", machine_last_seen},
                                           {"changes", machine_changes},
                                           {"resize_history", machine_resize_history},
                                           {"members", machine_members},
                                           {"stats", machine_stats},
                                           {"snapshot", machine_snapshot},
                                           {"snapshot_bytes_max", machine_snapshot_bytes_max},
                                           {"snapshot_view", machine_snapshot_view},
                                           {"restore", machine_restore},
                                           {"reclaim", machine_reclaim},
                                           {"close", machine_close},
                                           {"__gc", machine_close},
                                           {"__close", machine_close},
                                           {NULL, NULL}};

static const luaL_Reg view_methods[] = {{"index", view_index},  {"write", view_write},     {"release", view_release},
                                        {"__gc", view_release}, {"__close", view_release}, {NULL, NULL}};

static const luaL_Reg functions[] = {{"new", machine_new}, {"map", lua_kvmap_new}, {NULL, NULL}};

int luaopen_native_kvsm(lua_State *L) {
  lua_register_type(L, MACHINE_TYPE, machine_methods);
  lua_register_type(L, VIEW_TYPE, view_methods);
  lua_kvmap_register(L);
  luaL_newlib(L, functions);
  return 1;
}
