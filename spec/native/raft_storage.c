/* The storage interface (raft/storage/storage.h) in Lua, and the memory storage. Calls that can fail return true, or
 * nil and the name of the status. Disks are numbered from 1.
 *
 * Methods of all storages, including write-ahead logs (wal.c):
 *   storage:current_term()  storage:set_current_term(term)  storage:voted_for() -> disk | nil  storage:vote(disk)
 *   storage:load() -> {term =, voted_for =}       storage:save{...}
 *   storage:first_index()  storage:last_index()  storage:term_at(index) -> term | nil, status
 *   storage:append{{index =, term =, command = bytes}, ...}  storage:delete_from(index)
 *   storage:read(lo, hi) -> {{index =, term =, command = bytes}, ...} | nil, status
 *   storage:batch_end(lo, last, bytes_max)  storage:bytes(lo, hi) -> the encoded size of the entries lo to hi
 *   storage:last_members(lo, hi) -> the index of the last configuration entry from lo to hi; 0: none
 *   storage:truncate_prefix(index)  storage:reset(index, term)
 *   storage:record_snapshot(index, term)
 *   storage:snapshot() -> index, term                 the newest recorded snapshot; 0, 0 if there is none
 *   storage:newest_snapshot() -> index, term | nil    the newest snapshot in the snapshot store
 *   storage:save_snapshot(index, term, bytes)         adds a snapshot to the snapshot store
 *   storage:sync(number)
 *
 * Methods of the memory storage:
 *   local storage <close> = raft.storage()
 *   storage:set_space(bytes, full, is_short)    sets the free space that the storage reports
 *   storage:space_wanted() -> bytes | nil       the space that was requested after set_space
 *   storage:set_snapshot_max(bytes | nil)      makes writes of larger snapshots fail with "disk_full"
 *   storage:complete() -> number, last index | nil     completes the oldest sync
 *   storage:crash()                            simulates a power cut
 *   storage:wipe()                             deletes everything
 *   storage:fail()                             makes all writes and syncs fail from now on
 *   storage:fail_unnoticed()                   the same, but a node learns of the failure only from its next write
 *   storage:fail_snapshot_reads()              makes all reads of snapshots fail from now on
 *   storage:fail_sync()                        makes all writes and syncs fail from the next sync on */
#include <lauxlib.h>
#include <stdlib.h>

#include "base/check.h"
#include "raft.h"
#include "script/bindings/lua_values.h"
#include "wal.h"

#define STORAGE_TYPE "kvserver.raft.storage"

struct storage_handle {
  struct lua_raft_storage *shared; /* the wrapped storage; NULL once closed */
};

struct lua_raft_storage *lua_raft_storage_create(void) {
  struct lua_raft_storage *storage = xcalloc(1, sizeof *storage);
  storage->memory = faulty_storage_create();
  storage->users = 1;
  return storage;
}

void lua_raft_storage_drop(struct lua_raft_storage *storage) {
  if (--storage->users > 0) return;
  faulty_storage_destroy(storage->memory);
  free(storage);
}

struct lua_raft_storage *lua_raft_test_storage(lua_State *L, int arg) {
  struct storage_handle *handle = luaL_testudata(L, arg, STORAGE_TYPE);
  return handle == NULL ? NULL : handle->shared;
}

static struct faulty_storage *check_memory(lua_State *L) {
  struct storage_handle *handle = luaL_checkudata(L, 1, STORAGE_TYPE);
  if (handle->shared == NULL) luaL_error(L, "the storage is closed");
  return handle->shared->memory;
}

static struct raft_storage *check_base(lua_State *L) {
  struct raft_storage *wal = lua_wal_test(L, 1);
  return wal != NULL ? wal : faulty_storage_base(check_memory(L));
}

static struct stable_store *check_stable(lua_State *L) {
  return check_base(L)->stable;
}

static struct log_store *check_log(lua_State *L) {
  return check_base(L)->log;
}

static uint64_t check_positive(lua_State *L, int arg) {
  lua_Integer index = luaL_checkinteger(L, arg);
  luaL_argcheck(L, index >= 1, arg, "expected 1 or more");
  return (uint64_t)index;
}

int lua_raft_storage(lua_State *L) {
  struct storage_handle *handle = lua_newuserdatauv(L, sizeof *handle, 0);
  handle->shared = NULL;
  luaL_setmetatable(L, STORAGE_TYPE);
  handle->shared = lua_raft_storage_create();
  return 1;
}

static int storage_close(lua_State *L) {
  struct storage_handle *handle = luaL_checkudata(L, 1, STORAGE_TYPE);
  if (handle->shared != NULL) lua_raft_storage_drop(handle->shared);
  handle->shared = NULL;
  return 0;
}

/* ---- stable store ---- */

static int storage_current_term(lua_State *L) {
  lua_pushinteger(L, (lua_Integer)stable_get_current_term(check_stable(L)));
  return 1;
}

static int storage_set_current_term(lua_State *L) {
  struct stable_store *stable = check_stable(L);
  return lua_raft_push_status(L, stable_set_current_term(stable, (uint64_t)luaL_checkinteger(L, 2)));
}

static int storage_voted_for(lua_State *L) {
  uint64_t number;
  if (!stable_get_voted_for(check_stable(L), &number)) return 0;
  lua_pushinteger(L, (lua_Integer)number);
  return 1;
}

static int storage_vote(lua_State *L) {
  struct stable_store *stable = check_stable(L);
  return lua_raft_push_status(L, stable_set_voted_for(stable, (uint64_t)luaL_checkinteger(L, 2)));
}

static int storage_load(lua_State *L) {
  struct stable_store *stable = check_stable(L);
  struct raft_hard_state state;
  stable->ops->load(stable, &state);
  lua_raft_push_hard_state(L, &state);
  return 1;
}

static int storage_save(lua_State *L) {
  struct stable_store *stable = check_stable(L);
  luaL_checktype(L, 2, LUA_TTABLE);
  struct raft_hard_state state = lua_raft_check_hard_state(L, 2);
  return lua_raft_push_status(L, stable->ops->save(stable, &state));
}

/* ---- log store ---- */

static int storage_first_index(lua_State *L) {
  struct log_store *log = check_log(L);
  lua_pushinteger(L, (lua_Integer)log->ops->first_index(log));
  return 1;
}

static int storage_last_index(lua_State *L) {
  struct log_store *log = check_log(L);
  lua_pushinteger(L, (lua_Integer)log->ops->last_index(log));
  return 1;
}

static int storage_term_at(lua_State *L) {
  struct log_store *log = check_log(L);
  uint64_t term;
  enum status status = log->ops->term_at(log, (uint64_t)luaL_checkinteger(L, 2), &term);
  if (status != STATUS_OK) return lua_raft_push_status(L, status);
  lua_pushinteger(L, (lua_Integer)term);
  return 1;
}

/* Reads a list of entries from the table at index 2. The commands point to strings in this table. */
static const struct log_entry *push_entries(lua_State *L, size_t *count) {
  luaL_checktype(L, 2, LUA_TTABLE);
  *count = (size_t)luaL_len(L, 2);
  struct log_entry *entries = lua_newuserdatauv(L, (*count + 1) * sizeof *entries, 0);
  for (size_t i = 0; i < *count; i++) {
    lua_geti(L, 2, (lua_Integer)i + 1);
    luaL_checktype(L, -1, LUA_TTABLE);
    int table = lua_gettop(L);
    size_t len = 0;
    lua_getfield(L, table, "command");
    const char *command = luaL_optlstring(L, -1, "", &len);
    entries[i] = (struct log_entry){.index = lua_raft_integer(L, table, "index"),
                                    .term = lua_raft_integer(L, table, "term"),
                                    .command = bytes_make(command, len)};
    lua_pop(L, 2);
  }
  return entries;
}

static int storage_append(lua_State *L) {
  struct log_store *log = check_log(L);
  size_t count;
  const struct log_entry *entries = push_entries(L, &count);
  return lua_raft_push_status(L, log->ops->append(log, entries, count));
}

/* Copies an entry without calling Lua, because the store is locked. storage_read pushes the copies later. */
static void copy_entry(void *context, const struct log_entry *entry) {
  log_entry_encode(context, entry->term, entry->command);
}

static int storage_read(lua_State *L) {
  struct log_store *log = check_log(L);
  uint64_t lo = (uint64_t)luaL_checkinteger(L, 2), hi = (uint64_t)luaL_checkinteger(L, 3);
  struct buffer *copies = lua_buffer_push(L);
  enum status status = log->ops->read_range(log, lo, hi, copy_entry, copies);
  if (status != STATUS_OK) return lua_raft_push_status(L, status);
  struct bytes encoded = buffer_view(copies);
  struct log_entry entry = {.index = lo};
  lua_newtable(L);
  for (lua_Integer at = 1; log_entry_next(&encoded, &entry); at++, entry.index++) {
    lua_createtable(L, 0, 3);
    lua_set_integer(L, "index", entry.index);
    lua_set_integer(L, "term", entry.term);
    lua_pushlstring(L, (const char *)entry.command.data, entry.command.len);
    lua_setfield(L, -2, "command");
    lua_rawseti(L, -2, at);
  }
  return 1;
}

static int storage_batch_end(lua_State *L) {
  struct log_store *log = check_log(L);
  uint64_t lo = check_positive(L, 2), last = check_positive(L, 3), bytes_max = (uint64_t)luaL_checkinteger(L, 4);
  luaL_argcheck(L, lo <= last && last <= log->ops->last_index(log), 3, "expected entries that the log has");
  lua_pushinteger(L, (lua_Integer)log->ops->batch_end(log, lo, last, bytes_max));
  return 1;
}

static int storage_bytes(lua_State *L) {
  struct log_store *log = check_log(L);
  uint64_t lo = check_positive(L, 2), hi = (uint64_t)luaL_checkinteger(L, 3);
  luaL_argcheck(L, lo > hi || (lo >= log->ops->first_index(log) && hi <= log->ops->last_index(log)), 3,
                "expected entries that the log has");
  lua_pushinteger(L, (lua_Integer)log->ops->bytes(log, lo, hi));
  return 1;
}

static int storage_last_members(lua_State *L) {
  struct log_store *log = check_log(L);
  uint64_t lo = check_positive(L, 2), hi = (uint64_t)luaL_checkinteger(L, 3);
  luaL_argcheck(L, lo > hi || (lo >= log->ops->first_index(log) && hi <= log->ops->last_index(log)), 3,
                "expected entries that the log has");
  lua_pushinteger(L, (lua_Integer)log->ops->last_members(log, lo, hi));
  return 1;
}

static int storage_delete_from(lua_State *L) {
  struct log_store *log = check_log(L);
  return lua_raft_push_status(L, log->ops->delete_from(log, check_positive(L, 2)));
}

static int storage_truncate_prefix(lua_State *L) {
  struct log_store *log = check_log(L);
  return lua_raft_push_status(L, log->ops->truncate_prefix(log, (uint64_t)luaL_checkinteger(L, 2)));
}

static int storage_reset(lua_State *L) {
  struct log_store *log = check_log(L);
  uint64_t index = check_positive(L, 2), term = (uint64_t)luaL_checkinteger(L, 3);
  return lua_raft_push_status(L, log->ops->reset(log, index, term));
}

/* ---- durability ---- */

static int storage_record_snapshot(lua_State *L) {
  struct raft_storage *storage = check_base(L);
  struct snapshot_mark mark = {check_positive(L, 2), (uint64_t)luaL_checkinteger(L, 3)};
  return lua_raft_push_status(L, storage->ops->record_snapshot(storage, mark));
}

static int storage_snapshot(lua_State *L) {
  struct raft_storage *storage = check_base(L);
  struct snapshot_mark mark = storage->ops->snapshot(storage);
  lua_pushinteger(L, (lua_Integer)mark.index);
  lua_pushinteger(L, (lua_Integer)mark.term);
  return 2;
}

static int storage_save_snapshot(lua_State *L) {
  struct snapshot_mark mark = {(uint64_t)luaL_checkinteger(L, 2), (uint64_t)luaL_checkinteger(L, 3)};
  size_t len;
  const char *data = luaL_checklstring(L, 4, &len);
  struct snapshot_store *store = check_base(L)->snapshots;
  return lua_raft_push_status(L, snapshot_save(store, mark, bytes_make(data, len), NULL));
}

static int storage_newest_snapshot(lua_State *L) {
  struct snapshot_store *store = check_base(L)->snapshots;
  struct snapshot_mark mark;
  if (store == NULL || store->ops->newest(store, &mark, NULL) != STATUS_OK) return 0;
  lua_pushinteger(L, (lua_Integer)mark.index);
  lua_pushinteger(L, (lua_Integer)mark.term);
  return 2;
}

static int storage_sync(lua_State *L) {
  struct raft_storage *storage = check_base(L);
  return lua_raft_push_status(L, storage->ops->sync(storage, check_positive(L, 2)));
}

static int storage_complete(lua_State *L) {
  uint64_t number, last_index;
  if (!faulty_storage_complete(check_memory(L), &number, &last_index)) return 0;
  lua_pushinteger(L, (lua_Integer)number);
  lua_pushinteger(L, (lua_Integer)last_index);
  return 2;
}

static int storage_crash(lua_State *L) {
  faulty_storage_crash(check_memory(L));
  return 0;
}

static int storage_wipe(lua_State *L) {
  faulty_storage_wipe(check_memory(L));
  return 0;
}

static int storage_fail(lua_State *L) {
  faulty_storage_fail(check_memory(L));
  return 0;
}

static int storage_fail_unnoticed(lua_State *L) {
  faulty_storage_fail_unnoticed(check_memory(L));
  return 0;
}

static int storage_fail_snapshot_reads(lua_State *L) {
  faulty_storage_fail_snapshot_reads(check_memory(L));
  return 0;
}

static int storage_fail_sync(lua_State *L) {
  faulty_storage_fail_sync(check_memory(L));
  return 0;
}

static int storage_set_space(lua_State *L) {
  struct faulty_storage *storage = check_memory(L);
  faulty_storage_set_space(storage, (uint64_t)luaL_checkinteger(L, 2), lua_toboolean(L, 3), lua_toboolean(L, 4));
  return 0;
}

static int storage_set_snapshot_max(lua_State *L) {
  faulty_storage_set_snapshot_max(check_memory(L), (uint64_t)luaL_optinteger(L, 2, INT64_MAX));
  return 0;
}

static int storage_space_wanted(lua_State *L) {
  uint64_t bytes = faulty_storage_space_wanted(check_memory(L));
  if (bytes == 0) return 0;
  lua_pushinteger(L, (lua_Integer)bytes);
  return 1;
}

static const luaL_Reg base_methods[] = {{"current_term", storage_current_term},
                                        {"set_current_term", storage_set_current_term},
                                        {"voted_for", storage_voted_for},
                                        {"vote", storage_vote},
                                        {"load", storage_load},
                                        {"save", storage_save},
                                        {"first_index", storage_first_index},
                                        {"last_index", storage_last_index},
                                        {"term_at", storage_term_at},
                                        {"append", storage_append},
                                        {"read", storage_read},
                                        {"last_members", storage_last_members},
                                        {"batch_end", storage_batch_end},
                                        {"bytes", storage_bytes},
                                        {"delete_from", storage_delete_from},
                                        {"truncate_prefix", storage_truncate_prefix},
                                        {"reset", storage_reset},
                                        {"record_snapshot", storage_record_snapshot},
                                        {"snapshot", storage_snapshot},
                                        {"newest_snapshot", storage_newest_snapshot},
                                        {"save_snapshot", storage_save_snapshot},
                                        {"sync", storage_sync},
                                        {NULL, NULL}};

static const luaL_Reg memory_methods[] = {{"set_space", storage_set_space},
                                          {"space_wanted", storage_space_wanted},
                                          {"set_snapshot_max", storage_set_snapshot_max},
                                          {"complete", storage_complete},
                                          {"crash", storage_crash},
                                          {"wipe", storage_wipe},
                                          {"fail", storage_fail},
                                          {"fail_unnoticed", storage_fail_unnoticed},
                                          {"fail_snapshot_reads", storage_fail_snapshot_reads},
                                          {"fail_sync", storage_fail_sync},
                                          {"close", storage_close},
                                          {"__gc", storage_close},
                                          {"__close", storage_close},
                                          {NULL, NULL}};

void lua_raft_add_storage_methods(lua_State *L) {
  luaL_setfuncs(L, base_methods, 0);
}

void lua_raft_register_storage(lua_State *L) {
  luaL_newmetatable(L, STORAGE_TYPE);
  lua_raft_add_storage_methods(L);
  luaL_setfuncs(L, memory_methods, 0);
  lua_pushvalue(L, -1);
  lua_setfield(L, -2, "__index");
  lua_pop(L, 1);
}
