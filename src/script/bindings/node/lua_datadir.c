/* kvserver.datadir: reads data directories and backups without changing them, and makes new directories from them. A
 * call that fails returns nil, the name of a status and a message.
 *
 *   local datadir = require "kvserver.datadir"
 *
 *   datadir.scan_log(path, visit) -> report           reads the write-ahead log (raft/storage/wal_scan.h)
 *     visit(kind, item) is called for each item of the log, in order:
 *       "head"    the beginning of a segment: {file =, bytes =, segment_id =, sequence =, state =}
 *       "batch"   {sequence =, offset =, bytes = size of the payload}
 *       "record"  {sequence =, offset =, type =, index =, term =, count =, bytes = size of the entries,
 *                  first_term = term of the first entry, hard_state =, state =,
 *                  configurations = {{index =, cluster =, members =}, ...}}    see lua_push_members; nil if none
 *     report = {verdict =, state =, segments = {sequence, ...},
 *               spares = {number, ...},                   unused segment files, which the log will use later
 *               fillings = {number, ...},                 spares and segments that were not completely written
 *               end_is_damaged =,                         whether the file LOG_END is damaged
 *               file =, offset =, cut_bytes =, what =,    if the log is torn or damaged: where, and what is wrong
 *               error =}                                  if the log is damaged: the startup error of a node
 *     state = {last_index =, last_term =, snapshot_index =, snapshot_term =,
 *              hard_state = {term =, voted_for = 16 hex digits}}
 *
 *   datadir.check_format(path) -> true                checks FORMAT as a node does when it starts (server/datadir.h)
 *
 *   datadir.parse_snapshot_name(name) -> "whole", index, term | "writing" | "foreign"
 *
 *   datadir.check_snapshot(path, name) -> {bytes =, index =, keys =, clients =, digest =, keys_digest =, cluster =,
 *                                          members =}
 *     checks the snapshot as a node does when it starts; returns {bytes =, what = message} if it is invalid
 *
 *   datadir.check_backup(path) -> the same for a backup, which can be compressed or a pipe (server/backup_file.h)
 *
 *   datadir.ADVICE                                    what to do with a damaged directory (base/advice.h)
 *
 *   datadir.begin_check() -> check                    checks a backup while it arrives; a `<close>` value
 *     check:feed(piece) -> true                       after a failure, the check is closed
 *     check:finish() -> the same as check_snapshot    closes the check
 *
 *   datadir.restore(options, source [, now_us [, indices [, name [, may_be_behind]]]])
 *     -> {source_index =, log_entries =, is_ahead =, cluster =, index =, keys =, clients =, digest =, keys_digest =}
 *     makes a new data directory (server/restore.h); the options are those of kvserver.server. `now_us` replaces the
 *     wall clock, in microseconds since 1970. `indices` is "source" (the default), "small" or "large". `name`
 *     replaces `source` in messages. `may_be_behind` refuses a source that is ahead of the clock */
#include "script/bindings/node/lua_datadir.h"

#include <lauxlib.h>
#include <stdlib.h>
#include <time.h>

#include "base/advice.h"
#include "base/check.h"
#include "io/disk.h"
#include "kvsm/kvsm_check.h"
#include "raft/storage/snapshot_files.h"
#include "raft/storage/wal_scan.h"
#include "script/bindings/bindings.h"
#include "script/bindings/lua_values.h"
#include "script/bindings/node/lua_node_config.h"
#include "server/backup_file.h"
#include "server/datadir.h"
#include "server/restore.h"

/* ---- the log ---- */

static void set_hard_state(lua_State *L, const struct raft_hard_state *state) {
  lua_createtable(L, 0, 2);
  lua_set_integer(L, "term", state->term);
  if (state->voted_for != RAFT_NONE) lua_set_hex(L, "voted_for", state->voted_for);
  lua_setfield(L, -2, "hard_state");
}

static void set_state(lua_State *L, const struct wal_state *state) {
  lua_createtable(L, 0, 5);
  lua_set_integer(L, "last_index", state->last_index);
  lua_set_integer(L, "last_term", state->last_term);
  lua_set_integer(L, "snapshot_index", state->snapshot_index);
  lua_set_integer(L, "snapshot_term", state->snapshot_term);
  set_hard_state(L, &state->hard_state);
  lua_setfield(L, -2, "state");
}

/* An item that the scan passes to the visitor. Pointer fields that do not apply to this kind of item are NULL. */
struct item {
  const char *kind;
  uint64_t sequence;
  uint64_t offset;
  uint64_t bytes;
  const struct wal_name *file;
  const struct wal_head *head;
  const struct wal_record *record;
  const struct wal_state *state;
};

/* Sets the field `configurations` if entries of the record contain a cluster configuration. */
static void set_configurations(lua_State *L, const struct wal_record *record) {
  struct bytes entries = record->entries;
  struct log_entry entry = {.index = record->index};
  struct command command;
  struct members members;
  lua_Integer count = 0;
  for (; log_entry_next(&entries, &entry); entry.index++) {
    if (!command_is_members(entry.command) || command_decode(entry.command, &command) != STATUS_OK) continue;
    if (members_decode(command.value, &members) != STATUS_OK) continue;
    if (count++ == 0) lua_newtable(L);
    lua_push_members(L, &members);
    lua_set_integer(L, "index", entry.index);
    lua_rawseti(L, -2, count);
  }
  if (count > 0) lua_setfield(L, -2, "configurations");
}

static void set_record(lua_State *L, const struct wal_record *record) {
  static const char *const types[] = {NULL, "hard_state", "entries", "snapshot", "reset", "seal"};
  lua_set_string(L, "type", types[record->type]);
  lua_set_integer(L, "index", record->index);
  lua_set_integer(L, "term", record->term);
  lua_set_integer(L, "count", record->count);
  struct bytes entries = record->entries;
  struct log_entry first;
  if (record->type == WAL_ENTRIES && log_entry_next(&entries, &first)) lua_set_integer(L, "first_term", first.term);
  if (record->type == WAL_ENTRIES) set_configurations(L, record);
  if (record->type == WAL_HARD_STATE) set_hard_state(L, &record->hard_state);
}

static int call_visitor(lua_State *L) {
  const struct item *item = lua_touserdata(L, 2);
  lua_settop(L, 1);
  lua_pushstring(L, item->kind);
  lua_createtable(L, 0, 10);
  lua_set_integer(L, "sequence", item->sequence);
  lua_set_integer(L, "offset", item->offset);
  lua_set_integer(L, "bytes", item->bytes);
  if (item->file != NULL) lua_set_string(L, "file", item->file->text);
  if (item->head != NULL) lua_set_integer(L, "segment_id", item->head->segment_id);
  if (item->record != NULL) set_record(L, item->record);
  if (item->state != NULL) set_state(L, item->state);
  lua_call(L, 2, 0);
  return 0;
}

struct visit {
  lua_State *L;
  int visitor; /* stack index of the visitor function */
  bool raised; /* the visitor raised an error and is not called again; the error is at the top of the stack */
};

/* Calls the visitor. A Lua error must not unwind the C frames of the scan, so it is caught here and raised again after
 * the scan. */
static void visit_item(struct visit *visit, const struct item *item) {
  if (visit->raised) return;
  lua_pushcfunction(visit->L, call_visitor);
  lua_pushvalue(visit->L, visit->visitor);
  lua_pushlightuserdata(visit->L, (void *)item);
  visit->raised = lua_pcall(visit->L, 2, 0, 0) != LUA_OK;
}

static void on_head(void *context, const struct wal_name *file, uint64_t file_bytes, const struct wal_head *head) {
  visit_item(context, &(struct item){.kind = "head",
                                     .sequence = head->sequence,
                                     .bytes = file_bytes,
                                     .file = file,
                                     .head = head,
                                     .state = &head->start});
}

static void on_batch(void *context, uint64_t sequence, uint64_t offset, const struct wal_batch_head *batch) {
  visit_item(context,
             &(struct item){.kind = "batch", .sequence = sequence, .offset = offset, .bytes = batch->payload.len});
}

static void on_record(void *context, uint64_t sequence, uint64_t offset, const struct wal_record *record,
                      const struct wal_state *state) {
  visit_item(context, &(struct item){.kind = "record",
                                     .sequence = sequence,
                                     .offset = offset,
                                     .bytes = record->entries.len,
                                     .record = record,
                                     .state = state});
}

static int push_report(lua_State *L) {
  const struct wal_scan *scan = lua_touserdata(L, 1);
  lua_createtable(L, 0, 10);
  lua_set_string(L, "verdict", wal_verdict_name(scan->verdict));
  set_state(L, &scan->end.state);
  lua_createtable(L, (int)scan->segments_count, 0);
  for (size_t i = 0; i < scan->segments_count; i++) {
    lua_pushinteger(L, (lua_Integer)scan->segments[i]);
    lua_rawseti(L, -2, (lua_Integer)i + 1);
  }
  lua_setfield(L, -2, "segments");
  lua_createtable(L, (int)scan->spares_count, 0);
  for (size_t i = 0; i < scan->spares_count; i++) {
    lua_pushinteger(L, (lua_Integer)scan->spares[i].number);
    lua_rawseti(L, -2, (lua_Integer)i + 1);
  }
  lua_setfield(L, -2, "spares");
  lua_createtable(L, (int)scan->fillings_count, 0);
  for (size_t i = 0; i < scan->fillings_count; i++) {
    lua_pushinteger(L, (lua_Integer)scan->fillings[i]);
    lua_rawseti(L, -2, (lua_Integer)i + 1);
  }
  lua_setfield(L, -2, "fillings");
  lua_set_boolean(L, "end_is_damaged", scan->end_is_damaged);
  if (scan->verdict != WAL_TORN && scan->verdict != WAL_DAMAGED) return 1;
  lua_set_string(L, "file", scan->file.text);
  lua_set_integer(L, "offset", scan->offset);
  lua_set_integer(L, "cut_bytes", scan->cut_bytes);
  lua_set_string(L, "what", scan->what); /* nil when NULL */
  return 1;
}

int lua_datadir_scan_log(lua_State *L, struct disk *disk, int visitor) {
  struct visit visit = {.L = L, .visitor = visitor};
  struct wal_visitor functions = {
      .context = &visit, .reads_version_1 = true, .head = on_head, .batch = on_batch, .record = on_record};
  struct wal_scan scan;
  struct error err = {""};
  enum status status = wal_scan_run(disk, &functions, &scan, &err);
  bool reported = !visit.raised;
  if (reported) {
    lua_pushcfunction(L, push_report);
    lua_pushlightuserdata(L, &scan);
    reported = lua_pcall(L, 1, 1, 0) == LUA_OK;
  }
  wal_scan_deinit(&scan);
  if (!reported) return lua_error(L);
  if (status != STATUS_OK && status != STATUS_CORRUPT) return lua_push_failure(L, status, &err);
  if (status == STATUS_CORRUPT) lua_set_string(L, "error", err.text);
  return 1;
}

/* ---- snapshots ---- */

static int parse_snapshot_name(lua_State *L) {
  static const char *const names[] = {"whole", "writing", "foreign"}; /* indexed by enum snapshot_file_kind */
  struct snapshot_mark mark;
  enum snapshot_file_kind kind = snapshot_name_parse(luaL_checkstring(L, 1), &mark);
  lua_pushstring(L, names[kind]);
  if (kind != SNAPSHOT_FILE_WHOLE) return 1;
  lua_pushinteger(L, (lua_Integer)mark.index);
  lua_pushinteger(L, (lua_Integer)mark.term);
  return 3;
}

static void set_stats(lua_State *L, const struct kvsm_stats *stats) {
  char digest[HASH128_HEX_CHARS + 1];
  lua_set_integer(L, "index", stats->last_applied);
  lua_set_integer(L, "keys", stats->keys);
  lua_set_integer(L, "clients", stats->clients);
  hash128_hex(stats->digest, digest);
  lua_set_string(L, "digest", digest);
  hash128_hex(stats->keys_digest, digest);
  lua_set_string(L, "keys_digest", digest);
}

/* Pushes the report on a file that was read into `sm` with this status. Takes `sm`. */
static int push_checked(lua_State *L, struct kvsm *sm, enum status status, uint64_t bytes, const struct error *err) {
  struct kvsm_stats stats;
  struct members members;
  kvsm_stats(sm, &stats);
  kvsm_members(sm, &members);
  kvsm_destroy(sm);
  bool is_refused = status == STATUS_CORRUPT || status == STATUS_UNSUPPORTED;
  if (status != STATUS_OK && !is_refused) return lua_push_failure(L, status, err);
  if (is_refused) {
    lua_createtable(L, 0, 2);
    lua_set_integer(L, "bytes", bytes);
    lua_set_string(L, "what", err->text);
    return 1;
  }
  lua_push_members(L, &members);
  lua_set_integer(L, "bytes", bytes);
  set_stats(L, &stats);
  return 1;
}

int lua_datadir_check_snapshot(lua_State *L, struct disk *disk, const char *name) {
  struct kvsm *sm = kvsm_create();
  uint64_t bytes = 0;
  struct error err = {""};
  enum status status = restore_read_snapshot(disk, name, true, sm, &bytes, &err);
  return push_checked(L, sm, status, bytes, &err);
}

static int check_backup(lua_State *L) {
  const char *path = luaL_checkstring(L, 1);
  struct kvsm *sm = kvsm_create();
  uint64_t bytes = 0;
  struct error err = {""};
  enum status status = backup_file_check(path, sm, &bytes, &err);
  return push_checked(L, sm, status, bytes, &err);
}

/* ---- a backup that arrives in pieces ---- */

static const char *const check_type = "kvserver.datadir.check";

struct check {
  struct kvsm_restore *restore; /* NULL after close */
  uint64_t bytes;
};

static int begin_check(lua_State *L) {
  struct check *check = lua_newuserdatauv(L, sizeof *check, 0);
  *check = (struct check){.restore = NULL};
  luaL_setmetatable(L, check_type);
  check->restore = kvsm_restore_begin();
  kvsm_restore_allow_version_1(check->restore);
  kvsm_restore_only_check(check->restore);
  return 1;
}

static struct check *open_check(lua_State *L) {
  struct check *check = luaL_checkudata(L, 1, check_type);
  if (check->restore == NULL) luaL_error(L, "the check is closed");
  return check;
}

static int check_close(lua_State *L) {
  struct check *check = luaL_checkudata(L, 1, check_type);
  if (check->restore != NULL) kvsm_restore_abort(check->restore);
  check->restore = NULL;
  return 0;
}

static int check_feed(lua_State *L) {
  struct check *check = open_check(L);
  struct bytes piece = lua_check_bytes(L, 2);
  struct error err = {""};
  check->bytes += piece.len;
  enum status status = kvsm_restore_feed(check->restore, piece, &err);
  if (status != STATUS_OK) {
    check_close(L);
    return lua_push_failure(L, status, &err);
  }
  lua_pushboolean(L, true);
  return 1;
}

static int check_finish(lua_State *L) {
  struct check *check = open_check(L);
  struct kvsm *sm = kvsm_create();
  struct error err = {""};
  enum status status = kvsm_restore_finish(check->restore, sm, &err);
  check->restore = NULL;
  return push_checked(L, sm, status, check->bytes, &err);
}

/* ---- the module: each function closes its disk, even if an error is raised ---- */

static const char *const disk_type = "kvserver.datadir.disk";

static int close_disk(lua_State *L) {
  struct disk **disk = luaL_checkudata(L, 1, disk_type);
  if (*disk != NULL) io_disk_close(*disk);
  *disk = NULL;
  return 0;
}

/* Opens the directory at argument 1 and pushes the userdata that owns it. If that fails, returns NULL, pushes the
 * failure and sets *results to the number of pushed values. */
static struct disk *push_disk(lua_State *L, int *results) {
  const char *path = luaL_checkstring(L, 1);
  struct disk **disk = lua_newuserdatauv(L, sizeof *disk, 0);
  *disk = NULL;
  luaL_setmetatable(L, disk_type);
  lua_toclose(L, -1);
  struct error err;
  enum status status = io_disk_open(path, IO_DISK_EXISTING, disk, &err);
  *results = status == STATUS_OK ? 0 : lua_push_failure(L, status, &err);
  return *disk;
}

static int scan_log(lua_State *L) {
  luaL_checktype(L, 2, LUA_TFUNCTION);
  int results;
  struct disk *disk = push_disk(L, &results);
  return disk == NULL ? results : lua_datadir_scan_log(L, disk, 2);
}

static int check_snapshot(lua_State *L) {
  const char *name = luaL_checkstring(L, 2);
  int results;
  struct disk *disk = push_disk(L, &results);
  return disk == NULL ? results : lua_datadir_check_snapshot(L, disk, name);
}

static int check_format(lua_State *L) {
  int results;
  struct disk *disk = push_disk(L, &results);
  if (disk == NULL) return results;
  struct error err = {""};
  enum status status = datadir_check(disk, &err);
  if (status != STATUS_OK) return lua_push_failure(L, status, &err);
  lua_pushboolean(L, true);
  return 1;
}

static int restore(lua_State *L) {
  const char *path = luaL_checkstring(L, 2);
  const struct restore_source source = {path, luaL_optstring(L, 5, path)};
  struct timespec now;
  CHECK(clock_gettime(CLOCK_REALTIME, &now) == 0);
  uint64_t now_us = (uint64_t)luaL_optinteger(L, 3, (lua_Integer)now.tv_sec * 1000000 + now.tv_nsec / 1000);
  static const char *const names[] = {
      [RESTORE_LIKE_SOURCE] = "source", [RESTORE_SMALL] = "small", [RESTORE_LARGE] = "large", NULL};
  struct restore_clock clock = {now_us, (enum restore_indices)luaL_checkoption(L, 4, "source", names),
                                lua_toboolean(L, 6)};
  struct config config = {0};
  struct restore_report report;
  struct error err = {""};
  lua_node_config_read(L, 1, &config);
  enum status status = restore_run(&config, source, clock, &report, &err);
  if (status != STATUS_OK) return lua_push_failure(L, status, &err);
  lua_createtable(L, 0, 9);
  lua_set_integer(L, "source_index", report.source_index);
  lua_set_integer(L, "log_entries", report.log_entries);
  lua_set_boolean(L, "is_ahead", report.is_ahead);
  lua_set_hex(L, "cluster", report.cluster);
  set_stats(L, &report.stats);
  return 1;
}

int luaopen_kvserver_datadir(lua_State *L) {
  static const luaL_Reg meta[] = {{"__gc", close_disk}, {"__close", close_disk}, {NULL, NULL}};
  static const luaL_Reg check_methods[] = {
      {"feed", check_feed}, {"finish", check_finish}, {"__gc", check_close}, {"__close", check_close}, {NULL, NULL}};
  static const luaL_Reg functions[] = {{"scan_log", scan_log},
                                       {"check_snapshot", check_snapshot},
                                       {"check_backup", check_backup},
                                       {"begin_check", begin_check},
                                       {"parse_snapshot_name", parse_snapshot_name},
                                       {"check_format", check_format},
                                       {"restore", restore},
                                       {NULL, NULL}};
  luaL_newmetatable(L, disk_type);
  luaL_setfuncs(L, meta, 0);
  lua_register_type(L, check_type, check_methods);
  luaL_newlib(L, functions);
  lua_set_string(L, "ADVICE", ADVICE_RECOVER);
  return 1;
}
