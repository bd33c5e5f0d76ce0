/* The sorter of sorter.h, and its functions for Lua:
 *
 *   sorter(run_bytes, write, read) -> a sorter. write(text) appends to the file; read(offset, bytes) returns a part
 *   sorter:add(text)
 *   sorter:take() -> the least text that is left, or nil
 *   sorter:close() frees the memory */
#include <stdlib.h>

#include "base/check.h"
#include "script/bindings/lua_values.h"
#include "script/bindings/transfer/sorter.h"
#include "script/bindings/transfer/transfer.h"

enum { SLOT_WRITE = 1, SLOT_READ, SLOTS = SLOT_READ };
enum { CHUNK_BYTES = 16 << 10 }; /* the part of each run that is in memory during the merge */

/* In memory and in the file, a record has its size as a varint before it. */
struct run {
  uint64_t offset, stop; /* the part of the file that is not read yet */
  struct buffer chunk;
  struct bytes first; /* the least record that is left, in `chunk` */
  struct bytes rest;  /* the bytes of `chunk` behind it */
};

struct sorter {
  size_t run_bytes;
  struct buffer added; /* the records of the next run */
  size_t added_count;
  uint64_t file_bytes;
  bool is_merging;
  struct run *runs; /* owned. During the merge, the runs with records form a heap by their `first` */
  size_t runs_count;
};

/* ---- writing runs ---- */

static int compare_records(const void *a, const void *b) {
  return bytes_compare(*(const struct bytes *)a, *(const struct bytes *)b);
}

static void sort_added(struct sorter *sorter) {
  struct bytes *records = xmalloc(sorter->added_count * sizeof *records), rest = buffer_view(&sorter->added);
  bool is_sorted = true;
  for (size_t i = 0; i < sorter->added_count; i++) {
    CHECK(bytes_take_sized(&rest, &records[i]));
    is_sorted = is_sorted && (i == 0 || bytes_compare(records[i - 1], records[i]) <= 0);
  }
  if (!is_sorted) {
    qsort(records, sorter->added_count, sizeof *records, compare_records);
    struct buffer sorted = {0};
    buffer_reserve(&sorted, sorter->added.len + VARINT_BYTES_MAX);
    for (size_t i = 0; i < sorter->added_count; i++) {
      buffer_append_varint(&sorted, records[i].len);
      buffer_append_bytes(&sorted, records[i]);
    }
    buffer_deinit(&sorter->added);
    sorter->added = sorted;
  }
  free(records);
}

static void write_run(lua_State *L, int index, struct sorter *sorter) {
  sort_added(sorter);
  lua_getiuservalue(L, index, SLOT_WRITE);
  lua_buffer_push_string(L, &sorter->added);
  const uint64_t start = sorter->file_bytes;
  sorter->file_bytes += sorter->added.len;
  sorter->runs = xrealloc(sorter->runs, (sorter->runs_count + 1) * sizeof *sorter->runs);
  sorter->runs[sorter->runs_count++] = (struct run){.offset = start, .stop = sorter->file_bytes};
  buffer_clear(&sorter->added);
  sorter->added_count = 0;
  lua_call(L, 1, 0);
}

void sorter_add(lua_State *L, int index, struct bytes record) {
  struct sorter *sorter = lua_touserdata(L, index);
  if (sorter->is_merging) luaL_error(L, "cannot add to a sorter that is being read");
  buffer_append_varint(&sorter->added, record.len);
  buffer_append_bytes(&sorter->added, record);
  sorter->added_count++;
  if (sorter->added.len >= sorter->run_bytes) write_run(L, index, sorter);
}

/* ---- merging runs ---- */

/* Moves to the next record of a run. Returns false at its end. */
static bool advance(lua_State *L, int index, struct run *run) {
  for (;;) {
    struct bytes rest = run->rest;
    if (bytes_take_sized(&rest, &run->first)) {
      run->rest = rest;
      return true;
    }
    if (run->offset == run->stop) return false;
    const uint64_t left = run->stop - run->offset, wanted = run->rest.len > CHUNK_BYTES ? run->rest.len : CHUNK_BYTES;
    const uint64_t bytes = wanted < left ? wanted : left;
    lua_getiuservalue(L, index, SLOT_READ);
    lua_pushinteger(L, (lua_Integer)run->offset);
    lua_pushinteger(L, (lua_Integer)bytes);
    lua_call(L, 2, 1);
    const struct bytes more = lua_check_bytes(L, -1);
    if (more.len != bytes) luaL_error(L, "the file of a sorter is cut short");
    buffer_consume(&run->chunk, run->chunk.len - run->rest.len);
    buffer_append_bytes(&run->chunk, more);
    lua_pop(L, 1);
    run->rest = buffer_view(&run->chunk);
    run->offset += bytes;
  }
}

static void sift_down(struct sorter *sorter, size_t at) {
  struct run *runs = sorter->runs;
  for (size_t child; (child = 2 * at + 1) < sorter->runs_count; at = child) {
    if (child + 1 < sorter->runs_count && bytes_compare(runs[child + 1].first, runs[child].first) < 0) child++;
    if (bytes_compare(runs[at].first, runs[child].first) <= 0) return;
    const struct run parent = runs[at];
    runs[at] = runs[child];
    runs[child] = parent;
  }
}

static void begin_merge(lua_State *L, int index, struct sorter *sorter) {
  if (sorter->added_count > 0) write_run(L, index, sorter);
  buffer_deinit(&sorter->added);
  sorter->is_merging = true;
  for (size_t i = sorter->runs_count; i-- > 0;) {
    advance(L, index, &sorter->runs[i]); /* no run is empty */
    sift_down(sorter, i);
  }
}

bool sorter_first(lua_State *L, int index, struct bytes *out) {
  struct sorter *sorter = lua_touserdata(L, index);
  if (!sorter->is_merging) begin_merge(L, index, sorter);
  if (sorter->runs_count == 0) return false;
  *out = sorter->runs[0].first;
  return true;
}

void sorter_drop_first(lua_State *L, int index) {
  struct sorter *sorter = lua_touserdata(L, index);
  if (!advance(L, index, &sorter->runs[0])) {
    buffer_deinit(&sorter->runs[0].chunk);
    sorter->runs[0] = sorter->runs[--sorter->runs_count];
  }
  sift_down(sorter, 0);
}

/* ---- functions for Lua ---- */

static int add(lua_State *L) {
  luaL_checkudata(L, 1, SORTER_TYPE);
  sorter_add(L, 1, lua_check_bytes(L, 2));
  return 0;
}

static int take(lua_State *L) {
  luaL_checkudata(L, 1, SORTER_TYPE);
  struct bytes record;
  if (sorter_first(L, 1, &record)) {
    lua_push_bytes(L, record);
    sorter_drop_first(L, 1);
  } else {
    lua_pushnil(L);
  }
  return 1;
}

static int close_sorter(lua_State *L) {
  struct sorter *sorter = luaL_checkudata(L, 1, SORTER_TYPE);
  buffer_deinit(&sorter->added);
  for (size_t i = 0; i < sorter->runs_count; i++)
    buffer_deinit(&sorter->runs[i].chunk);
  free(sorter->runs);
  *sorter = (struct sorter){.is_merging = true};
  return 0;
}

static int open_sorter(lua_State *L) {
  const size_t run_bytes = (size_t)lua_check_natural(L, 1);
  luaL_checktype(L, 2, LUA_TFUNCTION);
  luaL_checktype(L, 3, LUA_TFUNCTION);
  struct sorter *sorter = lua_newuserdatauv(L, sizeof *sorter, SLOTS);
  *sorter = (struct sorter){.run_bytes = run_bytes};
  luaL_setmetatable(L, SORTER_TYPE);
  lua_pushvalue(L, 2);
  lua_setiuservalue(L, -2, SLOT_WRITE);
  lua_pushvalue(L, 3);
  lua_setiuservalue(L, -2, SLOT_READ);
  return 1;
}

void lua_transfer_add_sorter(lua_State *L) {
  static const luaL_Reg methods[] = {
      {"add", add}, {"take", take}, {"close", close_sorter}, {"__gc", close_sorter}, {NULL, NULL}};
  lua_register_type(L, SORTER_TYPE, methods);
  lua_pushcfunction(L, open_sorter);
  lua_setfield(L, -2, "sorter");
}
