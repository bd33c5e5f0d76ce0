/* kvserver.replica: a bare state machine that applies the entries of a saved log to a backup. It has no clock, so no
 * lease expires during a replay. `entries` are encoded as in httpapi/native/backup_log.c.
 *
 *   local r <close> = replica.new()
 *   r:load(path) -> true | nil, status, message       reads a backup (server/backup_file.h)
 *   r:state() -> the applied index, and the digest
 *   r:raise_level(level)                              a backup has a lower command level than its cluster had
 *   r:list(key, is_prefix, since, all_until)          lets `apply` list the changes of these keys from the index `since`
 *                                                     on, and up to the index `all_until` those of all keys; after `load`
 *   r:apply(entries, after, last, on_changes) -> true | nil, message
 *     `entries` follow the index `after`. Applies those that the state lacks, up to the index `last`. `on_changes` gets
 *     the listed changes in pieces, and must not yield. Each is packed as replica.CHANGE: the index, the kind (0: put,
 *     1: delete, 2: expire), the token's name, the key, the value, and of the previous entry created (0: there was none),
 *     modified, lease, flags, whether a session held it, and the value
 *   r:hold()                                          keeps the present state for `scan` and `write`
 *   r:scan(prefix, after, before, reverse, limit, bytes_max) -> {{key =, value =, created =, modified =, lease =,
 *                                                                flags =, ttl_ms =, session =}, ...}, more
 *     The entries are like those of GET /kv?whole=true
 *   r:write(file) -> true | nil, message              writes a backup to a Lua file
 *
 *   replica.measure(entries, count) -> the number of entries, and the fingerprints of the last `count`; nil if the last
 *     entry is incomplete
 *   replica.DIGEST_VERSION */
#include <inttypes.h>
#include <lauxlib.h>
#include <stdio.h>

#include "base/check.h"
#include "base/hash.h"
#include "kvsm/overlay.h"
#include "script/bindings/bindings.h"
#include "script/bindings/lua_values.h"
#include "server/backup_file.h"

enum { RECLAIM_STEPS = 1 << 20, PIECE_BYTES = 1 << 20, TOKEN_NUMBER_CHARS = 24 };

static const char *const replica_type = "kvserver.replica";

struct replica {
  struct kvsm *sm;                /* NULL after close */
  struct kvsm_view *view;         /* the held state; NULL: none */
  struct kvsm_snapshot *snapshot; /* the same state */
  struct buffer key;              /* the key or prefix whose changes are listed */
  bool is_prefix;
  uint64_t since, all_until;
  uint64_t index;          /* of the command that is being applied */
  struct bytes token_name; /* of that command */
  struct buffer changes;   /* the piece that `on_changes` gets next */
  struct buffer tokens;    /* the encoded list of the index `tokens_index` */
  uint64_t tokens_index;
};

static struct replica *check_replica(lua_State *L) {
  struct replica *replica = luaL_checkudata(L, 1, replica_type);
  luaL_argcheck(L, replica->sm != NULL, 1, "the replica is closed");
  return replica;
}

static int replica_new(lua_State *L) {
  struct replica *replica = lua_newuserdatauv(L, sizeof *replica, 0);
  *replica = (struct replica){.since = UINT64_MAX};
  luaL_setmetatable(L, replica_type);
  replica->sm = kvsm_create();
  return 1;
}

static int replica_close(lua_State *L) {
  struct replica *replica = luaL_checkudata(L, 1, replica_type);
  if (replica->view != NULL) {
    kvsm_view_release(replica->sm, replica->view);
    kvsm_snapshot_release(replica->sm, replica->snapshot);
  }
  if (replica->sm != NULL) kvsm_destroy(replica->sm);
  buffer_deinit(&replica->key);
  buffer_deinit(&replica->changes);
  buffer_deinit(&replica->tokens);
  *replica = (struct replica){.sm = NULL};
  return 0;
}

static int replica_load(lua_State *L) {
  struct replica *replica = check_replica(L);
  struct error err = {""};
  uint64_t bytes;
  return lua_push_result(L, backup_file_read(luaL_checkstring(L, 2), replica->sm, &bytes, &err), &err);
}

static int replica_state(lua_State *L) {
  struct kvsm_stats stats;
  char digest[HASH128_HEX_CHARS + 1];
  kvsm_stats(check_replica(L)->sm, &stats);
  hash128_hex(stats.digest, digest);
  lua_pushinteger(L, (lua_Integer)stats.last_applied);
  lua_pushstring(L, digest);
  return 2;
}

static int replica_raise_level(lua_State *L) {
  struct replica *replica = check_replica(L);
  const uint64_t level = lua_check_natural(L, 2);
  luaL_argcheck(L, level <= COMMAND_LEVEL, 2, "expected a level that this version knows");
  kvsm_raise_level(replica->sm, (uint32_t)level);
  return 0;
}

/* ---- listing changes ---- */

static void append_sized(struct buffer *out, struct bytes text) {
  buffer_append_le(out, text.len, 4);
  buffer_append_bytes(out, text);
}

/* Returns the name of a token. A token that the list no longer has is named by its number, in `scratch`. */
static struct bytes token_name(struct replica *replica, uint64_t number, char scratch[TOKEN_NUMBER_CHARS]) {
  struct token token;
  if (number == 0) return bytes_of("");
  replica->tokens_index = kvsm_tokens(replica->sm, replica->tokens_index, &replica->tokens);
  for (struct bytes rest = buffer_view(&replica->tokens); tokens_next(&rest, &token);)
    if (token.number == number) return token.id;
  snprintf(scratch, TOKEN_NUMBER_CHARS, "#%" PRIu64, number);
  return bytes_of(scratch);
}

static bool is_listed(const struct replica *replica, struct bytes key) {
  const struct bytes wanted = buffer_view(&replica->key);
  if (replica->is_prefix && key.len > wanted.len) key.len = wanted.len;
  return bytes_equal(key, wanted);
}

static void on_change(void *context, const struct change *change, const struct entry *previous) {
  static const struct entry missing;
  struct replica *replica = context;
  struct buffer *out = &replica->changes;
  if (replica->index < replica->since) return;
  if (replica->index > replica->all_until && !is_listed(replica, change->key)) return;
  if (previous == NULL) previous = &missing;
  buffer_append_le(out, replica->index, 8);
  buffer_append_le(out, change->kind, 1);
  append_sized(out, replica->token_name);
  append_sized(out, change->key);
  append_sized(out, change->value);
  buffer_append_le(out, previous->versions.created, 8);
  buffer_append_le(out, previous->versions.modified, 8);
  buffer_append_le(out, previous->versions.lease, 8);
  buffer_append_le(out, previous->details.flags, 8);
  buffer_append_le(out, previous->details.holder.exists, 1);
  append_sized(out, previous->value);
}

static int replica_list(lua_State *L) {
  struct replica *replica = check_replica(L);
  buffer_clear(&replica->key);
  buffer_append_bytes(&replica->key, lua_check_bytes(L, 2));
  replica->is_prefix = lua_toboolean(L, 3);
  replica->since = lua_check_natural(L, 4);
  replica->all_until = lua_check_natural(L, 5);
  kvsm_observe(replica->sm, (struct kvsm_observer){on_change, replica});
  return 0;
}

/* Calls the argument `on_changes` of `apply`. */
static void pass_changes(lua_State *L, struct replica *replica) {
  if (replica->changes.len == 0) return;
  lua_pushvalue(L, 5);
  lua_buffer_push_string(L, &replica->changes);
  buffer_clear(&replica->changes);
  lua_call(L, 1, 0);
}

/* ---- applying ---- */

static bool next_entry(struct bytes *entries, uint64_t *term, struct bytes *command) {
  struct bytes rest = *entries;
  uint64_t bytes;
  if (!bytes_take_le(&rest, 8, term) || !bytes_take_le(&rest, 4, &bytes)) return false;
  if (!bytes_take(&rest, (size_t)bytes, command)) return false;
  *entries = rest;
  return true;
}

static void apply_command(lua_State *L, struct replica *replica, uint64_t index, const struct command *command) {
  char scratch[TOKEN_NUMBER_CHARS];
  struct apply_result result;
  replica->index = index;
  if (index >= replica->since) replica->token_name = token_name(replica, command->token, scratch);
  for (bool is_done = false; !is_done;) {
    is_done = kvsm_apply_part(replica->sm, index, command, false, &result);
    if (replica->changes.len >= PIECE_BYTES) pass_changes(L, replica);
  }
}

static int replica_apply(lua_State *L) {
  struct replica *replica = check_replica(L);
  struct kvsm *sm = replica->sm;
  struct bytes entries = lua_check_bytes(L, 2), encoded;
  const uint64_t after = lua_check_natural(L, 3), last = lua_check_natural(L, 4), applied = kvsm_last_applied(sm);
  uint64_t term;
  luaL_argcheck(L, after <= applied, 3, "expected no gap before the entries");
  buffer_clear(&replica->changes);
  for (uint64_t index = after + 1; index <= last && next_entry(&entries, &term, &encoded); index++) {
    struct command command;
    if (encoded.len == 0) {
      if (index > applied) kvsm_apply_noop(sm, index);
    } else if (command_decode(encoded, &command) != STATUS_OK ||
               (command.op == OP_LEVEL && command.level > COMMAND_LEVEL)) {
      luaL_pushfail(L);
      lua_pushfstring(L, "this version does not know the command at index %I; use a newer one", (LUAI_UACINT)index);
      return 2;
    } else if (index > applied) {
      apply_command(L, replica, index, &command);
    } else if (command.op == OP_LEVEL) { /* the backup has all effects of this entry except the level itself */
      kvsm_raise_level(sm, (uint32_t)command.level);
    }
  }
  while (kvsm_reclaim(sm, RECLAIM_STEPS))
    continue;
  pass_changes(L, replica);
  lua_pushboolean(L, true);
  return 1;
}

static int measure(lua_State *L) {
  const struct bytes entries = lua_check_bytes(L, 1);
  const uint64_t wanted = lua_check_natural(L, 2);
  struct bytes rest = entries, command;
  uint64_t count = 0, term;
  while (next_entry(&rest, &term, &command))
    count++;
  if (rest.len > 0) return 0;
  luaL_Buffer fingerprints;
  lua_pushinteger(L, (lua_Integer)count);
  luaL_buffinit(L, &fingerprints);
  rest = entries;
  for (uint64_t left = count; next_entry(&rest, &term, &command); left--) {
    uint8_t encoded[sizeof(uint64_t)];
    if (left > wanted) continue;
    le_store(encoded, hash64_of(command, term), sizeof encoded);
    luaL_addlstring(&fingerprints, (const char *)encoded, sizeof encoded);
  }
  luaL_pushresult(&fingerprints);
  return 2;
}

/* ---- the held state ---- */

static int replica_hold(lua_State *L) {
  struct replica *replica = check_replica(L);
  luaL_argcheck(L, replica->view == NULL, 1, "the replica already holds a state");
  replica->view = kvsm_view_take(replica->sm);
  replica->snapshot = kvsm_snapshot_take(replica->sm);
  return 0;
}

static const struct replica *check_held(lua_State *L) {
  const struct replica *replica = check_replica(L);
  luaL_argcheck(L, replica->view != NULL, 1, "the replica holds no state");
  return replica;
}

static void push_entry(lua_State *L, const struct entry *entry) {
  const struct key_details *details = &entry->details;
  lua_createtable(L, 0, 4);
  lua_push_bytes(L, entry->key);
  lua_setfield(L, -2, "key");
  lua_push_bytes(L, entry->value);
  lua_setfield(L, -2, "value");
  lua_set_integer(L, "created", entry->versions.created);
  lua_set_integer(L, "modified", entry->versions.modified);
  if (entry->versions.lease != 0) {
    lua_set_integer(L, "lease", entry->versions.lease);
    lua_set_integer(L, "ttl_ms", details->ttl_ms);
  }
  if (details->flags != 0) {
    char digits[sizeof "18446744073709551615"];
    snprintf(digits, sizeof digits, "%" PRIu64, details->flags);
    lua_set_string(L, "flags", digits);
  }
  if (!details->holder.exists) return;
  lua_createtable(L, 0, 2);
  lua_set_string(L, "behavior", details->holder.deletes_keys ? "delete" : "release");
  lua_set_integer(L, "ttl_ms", details->holder.ttl_ms);
  lua_setfield(L, -2, "session");
}

static int replica_scan(lua_State *L) {
  const struct kvsm_view *view = check_held(L)->view;
  const struct bytes prefix = lua_check_bytes(L, 2), after = lua_check_bytes(L, 3), before = lua_check_bytes(L, 4);
  const bool is_descending = lua_toboolean(L, 5);
  const uint64_t limit = lua_check_natural(L, 6), bytes_max = lua_check_natural(L, 7);
  const struct overlay nothing = {0};
  struct key_walk walk;
  struct entry entry;
  bool more = false;
  key_walk_begin(&walk, view, &nothing, key_walk_range(prefix, after, before, lua_buffer_push(L)), is_descending);
  walk.reads_details = true;
  lua_newtable(L);
  for (uint64_t count = 0, bytes = 0; key_walk_next(&walk, &entry) == WALK_FOUND; count++) {
    more = count == limit || bytes >= bytes_max;
    if (more) break;
    bytes += entry.key.len + entry.value.len;
    push_entry(L, &entry);
    lua_rawseti(L, -2, (lua_Integer)count + 1);
  }
  lua_pushboolean(L, more);
  return 2;
}

static enum status write_chunk(void *file, struct bytes chunk) {
  return fwrite(chunk.data, 1, chunk.len, file) == chunk.len ? STATUS_OK : STATUS_IO;
}

static int replica_write(lua_State *L) {
  const struct kvsm_snapshot *snapshot = check_held(L)->snapshot;
  const luaL_Stream *stream = luaL_checkudata(L, 2, LUA_FILEHANDLE);
  luaL_argcheck(L, stream->closef != NULL, 2, "the file is closed");
  return luaL_fileresult(L, kvsm_snapshot_write(snapshot, write_chunk, stream->f) == STATUS_OK, NULL);
}

int luaopen_kvserver_replica(lua_State *L) {
  static const luaL_Reg methods[] = {{"load", replica_load},     {"state", replica_state},
                                     {"list", replica_list},     {"raise_level", replica_raise_level},
                                     {"apply", replica_apply},   {"hold", replica_hold},
                                     {"scan", replica_scan},     {"write", replica_write},
                                     {"close", replica_close},   {"__gc", replica_close},
                                     {"__close", replica_close}, {NULL, NULL}};
  static const luaL_Reg functions[] = {{"new", replica_new}, {"measure", measure}, {NULL, NULL}};
  lua_register_type(L, replica_type, methods);
  luaL_newlib(L, functions);
  lua_set_integer(L, "DIGEST_VERSION", KVSM_DIGEST_VERSION);
  lua_set_string(L, "CHANGE", "<i8 B s4 s4 s4 i8 i8 i8 i8 B s4");
  return 1;
}
