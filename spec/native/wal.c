/* native.wal: the write-ahead log (raft/storage/wal.h) on a disk of native.disk. The log submits disk jobs, and the
 * spec runs them. So a spec can act while a job is unfinished.
 *
 *   local wal = require "native.wal"
 *   local w <close> = wal.open(disk [, {segment_bytes =, cache_bytes =, seed =, records_end =, skips_before =}])
 *                                or nil, status, message
 *   w has the methods of all storages: see raft_storage.c
 *   w:step() -> boolean          runs the submitted job and reports its completion to the log; false if there is none
 *   w:job() -> boolean           true while a submitted job is not complete
 *   w:run_job()  w:job_done()    the two parts of w:step()
 *   w:step_spare()  w:spare_job()  w:run_spare_job()  w:spare_job_done()     the same for jobs that make spare segments
 *   w:take_completed() -> number, last index | nil     the newest completed sync; nil if there is no new one
 *   w:make_space()  w:disk_full() -> boolean  w:full() -> boolean  w:space() -> bytes  w:want_space(bytes)
 *   w:reserve(bytes)  w:is_short(index) -> boolean
 *   w:check()                    runs a check of the files
 *   w:read_tail()                reads the segments that were skipped because of `skips_before`
 *   w:damaged_until() -> index
 *   w:failure() -> error message | nil
 *   w:seal() -> true | nil, status, message      closes the log as in a clean shutdown
 *   w:close()                                    closes the log abruptly, as if the process were killed
 *   wal.scan(disk) -> the report of datadir.scan_log (script/bindings/node/lua_datadir.c). The report also has the
 *   lists
 *                     `heads`, `batches` and `records`, which contain the items that scan_log passes to its visitor. */
#include "wal.h"

#include <lauxlib.h>
#include <stdlib.h>

#include "base/check.h"
#include "disk.h"
#include "raft.h"
#include "script/bindings/node/lua_datadir.h"

int luaopen_native_wal(lua_State *L);

#define WAL_TYPE "native.wal"

enum { SEGMENT_BYTES_DEFAULT = 65536, CACHE_BYTES_DEFAULT = 65536 };

enum job_phase { JOB_NONE, JOB_SUBMITTED, JOB_RAN };

struct wal_handle {
  struct lua_disk *disk; /* the disk that contains the log; `disk` and `wal` are NULL after close */
  struct wal *wal;
  struct wal_job *job;
  enum job_phase job_phase;
  struct wal_spare_job *spare_job;
  enum job_phase spare_job_phase;
};

static struct wal_handle *check_handle(lua_State *L) {
  struct wal_handle *handle = luaL_checkudata(L, 1, WAL_TYPE);
  if (handle->wal == NULL) luaL_error(L, "the log is closed");
  return handle;
}

struct raft_storage *lua_wal_test(lua_State *L, int arg) {
  struct wal_handle *handle = luaL_testudata(L, arg, WAL_TYPE);
  if (handle == NULL) return NULL;
  if (handle->wal == NULL) luaL_error(L, "the log is closed");
  return wal_base(handle->wal);
}

static int push_error(lua_State *L, enum status status, const struct error *err) {
  lua_raft_push_status(L, status);
  lua_pushstring(L, err->text);
  return 3;
}

/* ---- opening and closing ---- */

static void on_submit(void *context, struct wal_job *job) {
  struct wal_handle *handle = context;
  CHECK(handle->job_phase == JOB_NONE);
  handle->job = job;
  handle->job_phase = JOB_SUBMITTED;
}

static void on_submit_spare(void *context, struct wal_spare_job *job) {
  struct wal_handle *handle = context;
  CHECK(handle->spare_job_phase == JOB_NONE);
  handle->spare_job = job;
  handle->spare_job_phase = JOB_SUBMITTED;
}

static uint64_t option(lua_State *L, const char *field, uint64_t fallback) {
  if (lua_isnoneornil(L, 2)) return fallback;
  luaL_checktype(L, 2, LUA_TTABLE);
  return lua_raft_integer_or(L, 2, field, fallback);
}

static int open_wal(lua_State *L) {
  struct lua_disk *disk = lua_disk_check(L, 1);
  struct wal_options options = {.segment_bytes = option(L, "segment_bytes", SEGMENT_BYTES_DEFAULT),
                                .cache_bytes_max = option(L, "cache_bytes", CACHE_BYTES_DEFAULT),
                                .seed = option(L, "seed", 0),
                                .skips_before = option(L, "skips_before", 0)};
  if (lua_istable(L, 2)) {
    lua_getfield(L, 2, "records_end");
    options.records_end = lua_toboolean(L, -1);
    lua_pop(L, 1);
  }
  struct wal_handle *handle = lua_newuserdatauv(L, sizeof *handle, 0);
  *handle = (struct wal_handle){0};
  luaL_setmetatable(L, WAL_TYPE);
  struct wal_owner owner = {handle, on_submit, on_submit_spare};
  struct error err = {""};
  enum status status = wal_open(disk->base, &options, &owner, &handle->wal, &err);
  if (status != STATUS_OK) return push_error(L, status, &err);
  handle->disk = disk;
  lua_disk_keep(disk);
  return 1;
}

static void forget(struct wal_handle *handle) {
  struct lua_disk *disk = handle->disk;
  *handle = (struct wal_handle){0};
  lua_disk_drop(disk);
}

static int close_wal(lua_State *L) {
  struct wal_handle *handle = luaL_checkudata(L, 1, WAL_TYPE);
  if (handle->wal == NULL) return 0;
  wal_destroy(handle->wal);
  forget(handle);
  return 0;
}

static int seal_wal(lua_State *L) {
  struct wal_handle *handle = check_handle(L);
  bool busy = handle->job_phase != JOB_NONE || handle->spare_job_phase != JOB_NONE;
  if (busy) luaL_error(L, "seal: run the submitted jobs first");
  struct error err = {""};
  enum status status = wal_close(handle->wal, &err);
  forget(handle);
  return status == STATUS_OK ? lua_raft_push_status(L, status) : push_error(L, status, &err);
}

/* ---- jobs ---- */

static int job(lua_State *L) {
  lua_pushboolean(L, check_handle(L)->job_phase != JOB_NONE);
  return 1;
}

static int check(lua_State *L) {
  struct wal *wal = check_handle(L)->wal;
  wal_check_run(wal_check_begin(wal));
  wal_check_done(wal);
  return 0;
}

static int read_tail(lua_State *L) {
  struct wal *wal = check_handle(L)->wal;
  struct wal_tail_job *job = wal_tail_begin(wal, UINT64_MAX);
  if (job == NULL) return 0;
  wal_tail_run(job);
  wal_tail_done(wal);
  return 0;
}

static int damaged_until(lua_State *L) {
  struct raft_storage *base = wal_base(check_handle(L)->wal);
  lua_pushinteger(L, (lua_Integer)base->ops->damaged_until(base));
  return 1;
}

static int run_job(lua_State *L) {
  struct wal_handle *handle = check_handle(L);
  if (handle->job_phase != JOB_SUBMITTED) luaL_error(L, "run_job: the log has submitted no job");
  wal_job_run(handle->job);
  handle->job_phase = JOB_RAN;
  return 0;
}

static int job_done(lua_State *L) {
  struct wal_handle *handle = check_handle(L);
  if (handle->job_phase != JOB_RAN) luaL_error(L, "job_done: call run_job first");
  handle->job_phase = JOB_NONE;
  wal_job_done(handle->wal, handle->job);
  return 0;
}

static int step(lua_State *L) {
  bool any = check_handle(L)->job_phase == JOB_SUBMITTED;
  if (any) {
    run_job(L);
    job_done(L);
  }
  lua_pushboolean(L, any);
  return 1;
}

static int spare_job(lua_State *L) {
  lua_pushboolean(L, check_handle(L)->spare_job_phase != JOB_NONE);
  return 1;
}

static int run_spare_job(lua_State *L) {
  struct wal_handle *handle = check_handle(L);
  if (handle->spare_job_phase != JOB_SUBMITTED) luaL_error(L, "run_spare_job: the log has submitted no spare job");
  wal_spare_job_run(handle->spare_job, UINT32_MAX);
  handle->spare_job_phase = JOB_RAN;
  return 0;
}

static int spare_job_done(lua_State *L) {
  struct wal_handle *handle = check_handle(L);
  if (handle->spare_job_phase != JOB_RAN) luaL_error(L, "spare_job_done: call run_spare_job first");
  handle->spare_job_phase = JOB_NONE;
  wal_spare_job_done(handle->wal, handle->spare_job);
  return 0;
}

static int step_spare(lua_State *L) {
  bool any = check_handle(L)->spare_job_phase == JOB_SUBMITTED;
  if (any) {
    run_spare_job(L);
    spare_job_done(L);
  }
  lua_pushboolean(L, any);
  return 1;
}

static int take_completed(lua_State *L) {
  uint64_t number, last_index;
  if (!wal_take_completed(check_handle(L)->wal, &number, &last_index)) return 0;
  lua_pushinteger(L, (lua_Integer)number);
  lua_pushinteger(L, (lua_Integer)last_index);
  return 2;
}

/* ---- space ---- */

static int make_space(lua_State *L) {
  wal_make_space(check_handle(L)->wal);
  return 0;
}

static int disk_full(lua_State *L) {
  lua_pushboolean(L, wal_disk_full(check_handle(L)->wal));
  return 1;
}

static int full(lua_State *L) {
  struct raft_storage *base = wal_base(check_handle(L)->wal);
  lua_pushboolean(L, base->ops->full(base));
  return 1;
}

static int space(lua_State *L) {
  struct raft_storage *base = wal_base(check_handle(L)->wal);
  lua_pushinteger(L, (lua_Integer)base->ops->space(base));
  return 1;
}

static int want_space(lua_State *L) {
  struct raft_storage *base = wal_base(check_handle(L)->wal);
  base->ops->want_space(base, (uint64_t)luaL_checkinteger(L, 2));
  return 0;
}

static int reserve(lua_State *L) {
  struct raft_storage *base = wal_base(check_handle(L)->wal);
  base->ops->reserve(base, (uint64_t)luaL_checkinteger(L, 2));
  return 0;
}

/* plan_space(total_bytes, free_bytes, snapshot_bytes) -> the limit for snapshots */
static int plan_space(lua_State *L) {
  const struct disk_usage usage = {(uint64_t)luaL_checkinteger(L, 2), (uint64_t)luaL_checkinteger(L, 3), false};
  lua_pushinteger(L, (lua_Integer)wal_plan_space(check_handle(L)->wal, usage, (uint64_t)luaL_checkinteger(L, 4)));
  return 1;
}

static int is_short(lua_State *L) {
  struct raft_storage *base = wal_base(check_handle(L)->wal);
  lua_pushboolean(L, base->ops->is_short(base, (uint64_t)luaL_checkinteger(L, 2)));
  return 1;
}

static int failure(lua_State *L) {
  lua_pushstring(L, wal_failure(check_handle(L)->wal));
  return 1;
}

static const luaL_Reg methods[] = {{"step", step},
                                   {"job", job},
                                   {"run_job", run_job},
                                   {"check", check},
                                   {"read_tail", read_tail},
                                   {"damaged_until", damaged_until},
                                   {"job_done", job_done},
                                   {"step_spare", step_spare},
                                   {"spare_job", spare_job},
                                   {"run_spare_job", run_spare_job},
                                   {"spare_job_done", spare_job_done},
                                   {"take_completed", take_completed},
                                   {"make_space", make_space},
                                   {"disk_full", disk_full},
                                   {"full", full},
                                   {"space", space},
                                   {"want_space", want_space},
                                   {"reserve", reserve},
                                   {"plan_space", plan_space},
                                   {"is_short", is_short},
                                   {"failure", failure},
                                   {"seal", seal_wal},
                                   {"close", close_wal},
                                   {"__gc", close_wal},
                                   {"__close", close_wal},
                                   {NULL, NULL}};

/* A visitor for scan_log: appends each item to a list. The upvalue is a table with one list per kind of item. */
static int keep_item(lua_State *L) {
  lua_getfield(L, lua_upvalueindex(1), lua_tostring(L, 1));
  lua_insert(L, 2);
  lua_rawseti(L, 2, (lua_Integer)lua_rawlen(L, 2) + 1);
  return 0;
}

static int scan(lua_State *L) {
  static const char *const lists[][2] = {{"head", "heads"}, {"batch", "batches"}, {"record", "records"}};
  struct disk *disk = lua_disk_check(L, 1)->base;
  lua_settop(L, 1);
  lua_newtable(L);
  for (int i = 0; i < 3; i++) {
    lua_newtable(L);
    lua_setfield(L, 2, lists[i][0]);
  }
  lua_pushvalue(L, 2);
  lua_pushcclosure(L, keep_item, 1);
  int results = lua_datadir_scan_log(L, disk, 3);
  if (results != 1) return results;
  for (int i = 0; i < 3; i++) {
    lua_getfield(L, 2, lists[i][0]);
    lua_setfield(L, -2, lists[i][1]);
  }
  return 1;
}

static const luaL_Reg functions[] = {{"open", open_wal}, {"scan", scan}, {NULL, NULL}};

int luaopen_native_wal(lua_State *L) {
  luaL_newmetatable(L, WAL_TYPE);
  lua_raft_add_storage_methods(L);
  luaL_setfuncs(L, methods, 0);
  lua_pushvalue(L, -1);
  lua_setfield(L, -2, "__index");
  lua_pop(L, 1);
  luaL_newlib(L, functions);
  return 1;
}
