/* native.snapshots: the two kinds of snapshot stores (raft/storage/storage.h). One keeps snapshots in files on a disk
 * of native.disk, and the other keeps them in memory. A call that fails returns nil, the name of the status and a
 * message.
 *
 *   local snapshots = require "native.snapshots"
 *   local store <close> = snapshots.open(disk)       snapshot files (raft/storage/snapshot_files.h)
 *   local store <close> = snapshots.memory()
 *   store:save(index, term, bytes) -> true           store:load() -> index, term, bytes
 *   store:newest() -> index, term                    store:remove_before(index) -> true
 *   local writer <close> = store:create([expected size])
 *   writer:write(bytes) -> true   writer:publish(index, term) -> true   writer:discard()   writer:abandon()
 *   local reader <close>, size = store:open(index, term)    reader:read(offset, length) -> bytes    reader:close()
 *   store:removed_bytes() -> number     see snapshot_files_removed_bytes; nil if it is unknown
 *   store:close()                       closes the store abruptly, as if the process were killed
 *   snapshots.check(disk, name)         the same as datadir.check_snapshot (script/bindings/node/lua_datadir.c) */

#include <lauxlib.h>
#include <stdlib.h>

#include "base/check.h"
#include "binding.h"
#include "disk.h"
#include "raft/storage/memory.h"
#include "raft/storage/snapshot_files.h"
#include "script/bindings/lua_values.h"
#include "script/bindings/node/lua_datadir.h"

int luaopen_native_snapshots(lua_State *L);

#define STORE_TYPE  "native.snapshots"
#define WRITER_TYPE "kvserver.snapshots.writer"
#define READER_TYPE "kvserver.snapshots.reader"

enum { READ_BYTES_MAX = 1 << 30 };

/* A reference-counted store. The store's userdata, each writer and each reader hold one reference. Lua can finalize
 * these userdata in any order, so the last one frees the store. */
struct shared {
  size_t users;
  struct snapshot_store *base; /* the open store; NULL if opening it failed */
  struct snapshot_files *files;
  struct lua_disk *disk;        /* the disk on which `files` stores its snapshots */
  struct mem_snapshots *memory; /* the store in memory; NULL if `files` is used */
};

/* The contents of the userdata of stores, writers and readers. All pointers are NULL after close. */
struct store_handle {
  struct shared *shared;
};
struct writer_handle {
  struct shared *shared;
  struct snapshot_writer *writer;
};
struct reader_handle {
  struct shared *shared;
  struct snapshot_reader *reader;
};

static void drop(struct shared *shared) {
  if (--shared->users > 0) return;
  if (shared->memory != NULL) mem_snapshots_destroy(shared->memory);
  if (shared->files != NULL) snapshot_files_close(shared->files);
  if (shared->disk != NULL) lua_disk_drop(shared->disk);
  free(shared);
}

static struct snapshot_mark check_mark(lua_State *L) {
  return (struct snapshot_mark){lua_check_natural(L, 2), lua_check_natural(L, 3)};
}

static void push_mark(lua_State *L, struct snapshot_mark mark) {
  lua_pushinteger(L, (lua_Integer)mark.index);
  lua_pushinteger(L, (lua_Integer)mark.term);
}

/* ---- stores ---- */

static struct shared *check_store(lua_State *L) {
  struct store_handle *handle = luaL_checkudata(L, 1, STORE_TYPE);
  if (handle->shared == NULL) luaL_error(L, "the store is closed");
  return handle->shared;
}

static struct shared *push_store(lua_State *L) {
  struct store_handle *handle = lua_newuserdatauv(L, sizeof *handle, 0);
  handle->shared = NULL;
  luaL_setmetatable(L, STORE_TYPE);
  handle->shared = xcalloc(1, sizeof *handle->shared);
  handle->shared->users = 1;
  return handle->shared;
}

static int open_files(lua_State *L) {
  struct lua_disk *disk = lua_disk_check(L, 1);
  struct shared *shared = push_store(L);
  struct error err = {""};
  enum status status = snapshot_files_open(disk->base, &shared->files, &err);
  if (status != STATUS_OK) return lua_push_failure(L, status, &err);
  shared->base = snapshot_files_base(shared->files);
  shared->disk = disk;
  lua_disk_keep(disk);
  return 1;
}

static int open_memory(lua_State *L) {
  struct shared *shared = push_store(L);
  shared->memory = mem_snapshots_create();
  shared->base = mem_snapshots_base(shared->memory);
  return 1;
}

static int store_close(lua_State *L) {
  struct store_handle *handle = luaL_checkudata(L, 1, STORE_TYPE);
  if (handle->shared != NULL) drop(handle->shared);
  handle->shared = NULL;
  return 0;
}

static int store_save(lua_State *L) {
  struct snapshot_store *store = check_store(L)->base;
  struct snapshot_mark mark = check_mark(L);
  size_t len;
  const char *data = luaL_checklstring(L, 4, &len);
  struct error err = {""};
  enum status status = snapshot_save(store, mark, bytes_make(data, len), &err);
  return lua_push_result(L, status, &err);
}

static int store_load(lua_State *L) {
  struct snapshot_store *store = check_store(L)->base;
  struct buffer *data = lua_buffer_push(L);
  struct snapshot_mark mark;
  struct error err = {""};
  enum status status = snapshot_load(store, &mark, data, &err);
  if (status != STATUS_OK) return lua_push_failure(L, status, &err);
  push_mark(L, mark);
  lua_buffer_push_string(L, data);
  return 3;
}

static int store_newest(lua_State *L) {
  struct snapshot_store *store = check_store(L)->base;
  struct snapshot_mark mark;
  struct error err = {""};
  enum status status = store->ops->newest(store, &mark, &err);
  if (status != STATUS_OK) return lua_push_failure(L, status, &err);
  push_mark(L, mark);
  return 2;
}

static int store_removed_bytes(lua_State *L) {
  struct snapshot_files *files = check_store(L)->files;
  luaL_argcheck(L, files != NULL, 1, "expected snapshot files");
  uint64_t bytes;
  if (!snapshot_files_removed_bytes(files, &bytes)) return 0;
  lua_pushinteger(L, (lua_Integer)bytes);
  return 1;
}

static int store_remove_before(lua_State *L) {
  struct snapshot_store *store = check_store(L)->base;
  struct error err = {""};
  enum status status = store->ops->remove_before(store, lua_check_natural(L, 2), &err);
  return lua_push_result(L, status, &err);
}

/* ---- writers ---- */

static struct writer_handle *check_writer(lua_State *L) {
  struct writer_handle *handle = luaL_checkudata(L, 1, WRITER_TYPE);
  if (handle->shared == NULL) luaL_error(L, "the writer is closed");
  return handle;
}

static int store_create(lua_State *L) {
  struct shared *shared = check_store(L);
  uint64_t bytes = (uint64_t)luaL_optinteger(L, 2, 0);
  struct writer_handle *handle = lua_newuserdatauv(L, sizeof *handle, 0);
  *handle = (struct writer_handle){0};
  luaL_setmetatable(L, WRITER_TYPE);
  struct error err = {""};
  enum status status = shared->base->ops->create(shared->base, bytes, &handle->writer, &err);
  if (status != STATUS_OK) return lua_push_failure(L, status, &err);
  handle->shared = shared;
  shared->users++;
  return 1;
}

/* Clears the handle. Call this after handle->writer has been freed. */
static void forget_writer(struct writer_handle *handle) {
  drop(handle->shared);
  *handle = (struct writer_handle){0};
}

static int writer_write(lua_State *L) {
  struct writer_handle *handle = check_writer(L);
  struct snapshot_store *store = handle->shared->base;
  size_t len;
  const char *data = luaL_checklstring(L, 2, &len);
  struct error err = {""};
  enum status status = store->ops->write(store, handle->writer, bytes_make(data, len), &err);
  return lua_push_result(L, status, &err);
}

static int writer_publish(lua_State *L) {
  struct writer_handle *handle = check_writer(L);
  struct snapshot_store *store = handle->shared->base;
  struct snapshot_mark mark = check_mark(L);
  struct error err = {""};
  enum status status = store->ops->publish(store, handle->writer, mark, &err);
  forget_writer(handle);
  return lua_push_result(L, status, &err);
}

static int writer_discard(lua_State *L) {
  struct writer_handle *handle = check_writer(L);
  struct snapshot_store *store = handle->shared->base;
  store->ops->discard(store, handle->writer);
  forget_writer(handle);
  return 0;
}

static int writer_abandon(lua_State *L) {
  struct writer_handle *handle = luaL_checkudata(L, 1, WRITER_TYPE);
  if (handle->shared == NULL) return 0;
  struct snapshot_store *store = handle->shared->base;
  store->ops->abandon(store, handle->writer);
  forget_writer(handle);
  return 0;
}

/* ---- readers ---- */

static int store_open(lua_State *L) {
  struct shared *shared = check_store(L);
  struct snapshot_mark mark = check_mark(L);
  struct reader_handle *handle = lua_newuserdatauv(L, sizeof *handle, 0);
  *handle = (struct reader_handle){0};
  luaL_setmetatable(L, READER_TYPE);
  uint64_t bytes;
  struct error err = {""};
  enum status status = shared->base->ops->open(shared->base, mark, &handle->reader, &bytes, &err);
  if (status != STATUS_OK) return lua_push_failure(L, status, &err);
  handle->shared = shared;
  shared->users++;
  lua_pushinteger(L, (lua_Integer)bytes);
  return 2;
}

static int reader_read(lua_State *L) {
  struct reader_handle *handle = luaL_checkudata(L, 1, READER_TYPE);
  if (handle->shared == NULL) luaL_error(L, "the reader is closed");
  struct snapshot_store *store = handle->shared->base;
  uint64_t offset = lua_check_natural(L, 2), len = lua_check_natural(L, 3);
  luaL_argcheck(L, len <= READ_BYTES_MAX, 3, "expected a length of at most 1 GiB");
  luaL_Buffer out;
  char *data = luaL_buffinitsize(L, &out, (size_t)len);
  size_t got = 0;
  struct error err = {""};
  enum status status = store->ops->read(store, handle->reader, offset, data, (size_t)len, &got, &err);
  luaL_pushresultsize(&out, got);
  return status == STATUS_OK ? 1 : lua_push_failure(L, status, &err);
}

static int reader_close(lua_State *L) {
  struct reader_handle *handle = luaL_checkudata(L, 1, READER_TYPE);
  if (handle->shared == NULL) return 0;
  struct snapshot_store *store = handle->shared->base;
  store->ops->close(store, handle->reader);
  drop(handle->shared);
  *handle = (struct reader_handle){0};
  return 0;
}

/* ---- the module ---- */

static int check(lua_State *L) {
  return lua_datadir_check_snapshot(L, lua_disk_check(L, 1)->base, lua_disk_check_name(L, 2));
}

static const luaL_Reg store_methods[] = {{"save", store_save},
                                         {"load", store_load},
                                         {"newest", store_newest},
                                         {"remove_before", store_remove_before},
                                         {"removed_bytes", store_removed_bytes},
                                         {"create", store_create},
                                         {"open", store_open},
                                         {"close", store_close},
                                         {"__gc", store_close},
                                         {"__close", store_close},
                                         {NULL, NULL}};

static const luaL_Reg writer_methods[] = {{"write", writer_write},
                                          {"publish", writer_publish},
                                          {"discard", writer_discard},
                                          {"abandon", writer_abandon},
                                          {"__gc", writer_abandon},
                                          {"__close", writer_abandon},
                                          {NULL, NULL}};

static const luaL_Reg reader_methods[] = {
    {"read", reader_read}, {"close", reader_close}, {"__gc", reader_close}, {"__close", reader_close}, {NULL, NULL}};

int luaopen_native_snapshots(lua_State *L) {
  static const luaL_Reg functions[] = {{"open", open_files}, {"memory", open_memory}, {"check", check}, {NULL, NULL}};
  lua_register_type(L, STORE_TYPE, store_methods);
  lua_register_type(L, WRITER_TYPE, writer_methods);
  lua_register_type(L, READER_TYPE, reader_methods);
  luaL_newlib(L, functions);
  return 1;
}
