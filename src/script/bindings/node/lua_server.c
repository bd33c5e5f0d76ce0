/* kvserver.server: a node in this process.
 *
 *   local server = require "kvserver.server"
 *   local node <close> = assert(server.start{id = "n1", listen = "127.0.0.1:0", data = "/tmp/n1"})
 *   print(node:port())
 *   node:stop(2000)
 *
 * The keys of the table are the command-line options of a node, with _ instead of -. An absent option has its default.
 * Exception: without `data`, the node keeps everything in memory. An unknown key or a wrong value raises an error that
 * names the key. */
#include <lauxlib.h>
#include <lua.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/check.h"
#include "base/log.h"
#include "base/machine.h"
#include "io/names.h"
#include "io/workers.h"
#include "script/bindings/bindings.h"
#include "script/bindings/lua_values.h"
#include "script/bindings/node/lua_node_config.h"
#include "script/bindings/node/lua_server.h"
#include "script/bindings/parts/lua_command.h"
#include "script/vm/task.h"
#include "server/server.h"

static const char type_name[] = "kvserver.server";
static const char opening_name[] = "kvserver.server.opening";

struct lua_server {
  struct server *server;           /* NULL once closed */
  struct script_pending *stopping; /* the operation that stop() waits for, or NULL */
  struct script_pending *failing;  /* the operation that wait_failed() waits for, or NULL */
  bool stopped;
};

struct server *lua_server_check(lua_State *L, int index) {
  struct lua_server *self = luaL_checkudata(L, index, type_name);
  luaL_argcheck(L, self->server != NULL, index, "the server is closed");
  return self->server;
}

static struct lua_server *check_open(lua_State *L) {
  (void)lua_server_check(L, 1);
  return lua_touserdata(L, 1);
}

static int push_failure(lua_State *L, const char *why) {
  luaL_pushfail(L);
  lua_pushstring(L, why);
  lua_pushliteral(L, "failed");
  return 3;
}

/* Checks the options at index 1 against the members of the server at the top of the stack. Returns 1 if they fit.
 * Otherwise closes the server, and pushes nil, a message and "usage". */
static int check_members(lua_State *L, struct lua_server *self) {
  if (!server_config(self->server)->must_stay_alone || raft_node_members(server_raft(self->server))->count < 2)
    return 1;
  const int server = lua_gettop(L);
  luaL_pushfail(L);
  lua_getglobal(L, "require");
  lua_pushliteral(L, "kvserver.node.addresses");
  lua_call(L, 1, 1);
  lua_getfield(L, -1, "check_start");
  lua_remove(L, -2);
  lua_pushvalue(L, server);
  lua_pushvalue(L, 1);
  lua_call(L, 2, 1);
  if (lua_isnil(L, -1)) {
    lua_settop(L, server);
    return 1;
  }
  server_destroy(self->server);
  self->server = NULL;
  lua_pushliteral(L, "usage");
  return 3;
}

/* Takes ownership of the open server in *server, starts it and pushes it. If it cannot be started, pushes nil, a
 * message and the kind of the failure. */
static int push_serving(lua_State *L, struct server **server) {
  struct lua_server *self = lua_newuserdatauv(L, sizeof *self, 0);
  *self = (struct lua_server){.server = NULL};
  luaL_setmetatable(L, type_name);
  self->server = *server;
  *server = NULL;
  struct error err;
  enum status status = server_serve(self->server, &err);
  if (status == STATUS_OK) return check_members(L, self);
  server_destroy(self->server);
  self->server = NULL;
  return push_failure(L, err.text);
}

/* ---- opening a node: a thread reads the data directory, and the host name to listen on is looked up ---- */

/* A node that is being opened. This struct is owned by the guard, a userdata on the stack of the waiting task. So an
 * error in the task, or its cancellation, aborts the opening. When the opening is complete, ownership passes to the
 * pending operation. */
struct opening {
  struct io_job job; /* must be the first member */
  struct io_loop *loop;
  struct io_thread *thread; /* the thread that reads the data directory; NULL once it has finished */
  struct io_timer *timer;   /* timer for the progress messages; NULL if there is no thread */
  struct io_lookup *lookup; /* the running lookup of the host name; NULL: none */
  struct opening **guard;   /* address of the guard's pointer to this struct */
  struct script_pending *pending;
  struct server *server; /* the server that is being opened; owned; NULL after it was handed to Lua */
  bool is_first;         /* see start_first: the lookup comes before the thread, instead of after it */
  uint64_t start_ns;
  enum status status;
  struct error err;
};

enum { PROGRESS_MS = 1000 }; /* interval of the progress messages in the log */

static const char *data_of(const struct opening *opening) {
  return server_config(opening->server)->data;
}

static void opening_free(void *data) {
  struct opening *opening = data;
  if (opening->server != NULL) server_destroy(opening->server);
  free(opening);
}

static int push_opened(lua_State *L, void *data) {
  struct opening *opening = data;
  if (opening->status == STATUS_OK) return push_serving(L, &opening->server);
  luaL_pushfail(L);
  lua_pushfstring(L, "%s: %s", data_of(opening), opening->err.text);
  lua_pushliteral(L, "refused");
  return 3;
}

static int push_cannot_serve(lua_State *L, void *data) {
  struct opening *opening = data;
  return push_failure(L, opening->err.text);
}

static void finish_opening(struct opening *opening, script_push_results *push) {
  *opening->guard = NULL;
  script_pending_complete(opening->pending, push, opening, opening_free);
}

static void start_thread(struct opening *opening);

static void on_found(void *context, const struct io_addresses *addresses, const char *why) {
  struct opening *opening = context;
  const struct config *config = server_config(opening->server);
  opening->lookup = NULL;
  if (addresses == NULL)
    error_set(&opening->err, STATUS_IO, "listen %s:%u: %s", config->listen_host, (unsigned)config->listen_port, why);
  if (addresses == NULL || server_prepare(opening->server, &opening->err) != STATUS_OK)
    finish_opening(opening, push_cannot_serve);
  else if (opening->is_first)
    start_thread(opening);
  else
    finish_opening(opening, push_opened);
}

static void look_up_host(struct opening *opening) {
  const char *host = server_config(opening->server)->listen_host;
  struct io_addresses literal;
  if (io_address_read(host, &literal))
    on_found(opening, &literal, NULL);
  else
    opening->lookup = io_lookup_start(opening->loop, host, on_found, opening);
}

static void work_open(struct io_job *job) {
  struct opening *opening = (struct opening *)(void *)job;
  opening->status = server_open(opening->server, &opening->err);
}

static void end_thread(struct opening *opening) {
  if (opening->thread == NULL) return;
  io_timer_destroy(opening->timer);
  io_thread_destroy(opening->thread);
  opening->thread = NULL;
}

static void log_opened(const struct opening *opening) {
  struct kvsm_stats stats;
  kvsm_stats(server_kvsm(opening->server), &stats);
  LOG_INFO("server", "opened", LOG_STR("data", data_of(opening)), LOG_U64("snapshot_index", stats.last_applied),
           LOG_U64("keys", stats.keys), LOG_U64("ms", (machine_clock_ns() - opening->start_ns) / 1000000));
}

static void on_opened(struct io_job *job) {
  struct opening *opening = (struct opening *)(void *)job;
  end_thread(opening);
  if (opening->status == STATUS_OK) log_opened(opening);
  if (opening->status != STATUS_OK || opening->is_first)
    finish_opening(opening, push_opened);
  else
    look_up_host(opening);
}

static void log_progress(void *context) {
  struct opening *opening = context;
  LOG_INFO("server", "opening", LOG_STR("data", data_of(opening)),
           LOG_U64("read_bytes", server_opening_bytes(opening->server)),
           LOG_U64("ms", (machine_clock_ns() - opening->start_ns) / 1000000));
  io_timer_arm(opening->timer, PROGRESS_MS);
}

static void start_thread(struct opening *opening) {
  opening->job = (struct io_job){.work = work_open, .done = on_opened};
  opening->start_ns = machine_clock_ns();
  opening->timer = io_timer_create(opening->loop, log_progress, opening);
  io_timer_arm(opening->timer, PROGRESS_MS);
  opening->thread = io_thread_create(opening->loop);
  io_thread_run(opening->thread, &opening->job);
}

/* __close and __gc of the guard. Aborts the opening if it is not complete. */
static int abandon(lua_State *L) {
  struct opening **guard = luaL_checkudata(L, 1, opening_name);
  struct opening *opening = *guard;
  if (opening == NULL) return 0;
  *guard = NULL;
  if (opening->thread != NULL) server_stop_opening(opening->server);
  end_thread(opening);
  if (opening->lookup != NULL) io_lookup_cancel(opening->lookup);
  script_pending_drop(opening->pending);
  opening_free(opening);
  return 0;
}

static void open_in_memory(struct server *server) {
  struct error err;
  CHECK(server_open(server, &err) == STATUS_OK); /* this cannot fail without a data directory */
}

static int open_and_wait(lua_State *L, const struct config *config, bool is_first) {
  script_check_wait(L);
  struct io_loop *loop = script_loop(L);
  struct opening **guard = lua_newuserdatauv(L, sizeof(struct opening *), 0);
  *guard = NULL;
  luaL_setmetatable(L, opening_name);
  lua_toclose(L, -1);
  struct script_pending *pending = script_pending_push(L);
  struct opening *opening = xcalloc(1, sizeof *opening);
  opening->loop = loop;
  opening->guard = guard;
  opening->pending = pending;
  opening->server = server_create(loop, config, NULL);
  *guard = opening;
  if (data_of(opening)[0] == '\0') {
    open_in_memory(opening->server);
    look_up_host(opening);
  } else if (is_first) {
    opening->is_first = true;
    look_up_host(opening);
  } else {
    start_thread(opening);
  }
  return script_await(L, pending);
}

/* start(config) -> server; or nil, a message, and "refused" (the data directory cannot be used), "usage" (the options
 * name none of the other members) or "failed" (any other reason). Blocks the calling task while the data directory is
 * read or the host name is looked up. */
static int start(lua_State *L) { /* the upvalues are the version of the program, and true for start_first */
  lua_settop(L, 1);
  lua_check_signature(L, 1, "server.start");
  struct config config = {.id = ""};
  lua_node_config_read(L, 1, &config);
  snprintf(config.version, sizeof config.version, "%s", lua_tostring(L, lua_upvalueindex(1)));
  struct io_addresses literal;
  if (config.data[0] != '\0' || !io_address_read(config.listen_host, &literal))
    return open_and_wait(L, &config, lua_toboolean(L, lua_upvalueindex(2)));
  struct server *server = server_create(script_loop(L), &config, NULL);
  open_in_memory(server);
  return push_serving(L, &server);
}

/* ---- a node that serves ---- */

/* port() -> the port on which the node listens. */
static int get_port(lua_State *L) {
  lua_pushinteger(L, server_config(check_open(L)->server)->listen_port);
  return 1;
}

/* stats() -> {keys, clients, bytes, last_applied, digest, keys_digest, leases, leases_late_ms, watchers, watch_events,
 * watch_first_index, command_level}. The configuration of the cluster is part of `digest`, but not of `keys_digest`.
 * See GET /status for leases and watchers. */
static int get_stats(lua_State *L) {
  struct kvsm_stats stats;
  struct kvsm_lease_stats leases;
  char digest[HASH128_HEX_CHARS + 1];
  struct server *server = check_open(L)->server;
  const struct httpapi_metrics *http = server_http_metrics(server);
  kvsm_stats(server_kvsm(server), &stats);
  kvsm_lease_stats(server_kvsm(server), &leases);
  hash128_hex(stats.digest, digest);
  lua_createtable(L, 0, 11);
  lua_set_integer(L, "leases", leases.leases);
  lua_set_integer(L, "leases_late_ms", leases.late_ms);
  lua_set_integer(L, "watchers", http->watchers);
  lua_set_integer(L, "watch_events", http->watch_events);
  lua_set_integer(L, "watch_first_index", history_start(kvsm_history(server_kvsm(server))) + 1);
  lua_set_integer(L, "keys", stats.keys);
  lua_set_integer(L, "clients", stats.clients);
  lua_set_integer(L, "bytes", stats.bytes);
  lua_set_integer(L, "last_applied", stats.last_applied);
  lua_set_string(L, "digest", digest);
  hash128_hex(stats.keys_digest, digest);
  lua_set_string(L, "keys_digest", digest);
  lua_set_integer(L, "command_level", stats.level);
  return 1;
}

/* status() -> {role, term, voted_for, leader_id, commit_index, last_applied, first_index, last_index, last_term,
 * snapshot_index, snapshot_term, kept_index, first_leader_commit}. `leader_id` is "" if no leader is known.
 * `kept_index` is the last entry that the log had at the start of the node, and still has. `first_leader_commit` is the
 * commit index that the first leader has sent since then, or 0. While the store is full, `store_full` is "quota",
 * "memory" or "disk". `sync_p99_ms` is that of GET /status. These fields are set only if the node is not ready:
 *   - not_ready: the reason;
 *   - not_ready_code: the same reason as a word, as in GET /readyz;
 *   - next_action: what the user should do;
 *   - behind: the number of entries that the node has not applied yet if it is catching up; 0 for any other reason. */
static int get_status(lua_State *L) {
  struct raft_status status;
  struct kvsm_stats stats;
  struct leader_hint hint;
  struct distributedkv *dkv = server_dkv(check_open(L)->server);
  dkv_status(dkv, &status, &stats);
  dkv_leader_hint(dkv, &hint);
  lua_createtable(L, 0, 14);
  lua_set_raft_status(L, &status);
  lua_set_string(L, "leader_id", hint.leader_id);
  struct server_durations durations;
  server_durations(check_open(L)->server, &durations);
  lua_set_integer(L, "sync_p99_ms", durations.sync_p99_ms);
  if (status.store.thousandths == STORE_USED_WHOLE) lua_set_string(L, "store_full", status.store.resource);
  if (status.unready == NULL) return 1;
  lua_set_string(L, "not_ready_code", status.unready->code);
  lua_set_string(L, "next_action", status.unready->action);
  lua_set_integer(L, "behind", status.lag);
  return 1;
}

/* count_hook("error" | "restart") increments a metric of the hooks. */
static int count_hook(lua_State *L) {
  static const char *const names[] = {"error", "restart", NULL};
  struct hook_metrics *metrics = server_hook_metrics(check_open(L)->server);
  if (luaL_checkoption(L, 2, NULL, names) == 0)
    metrics->errors++;
  else
    metrics->restarts++;
  return 0;
}

static void set_durations(lua_State *L, const char *name, const struct histogram *durations) {
  lua_createtable(L, 0, 4);
  lua_set_integer(L, "count", durations->count);
  lua_set_integer(L, "p50_us", histogram_quantile_us(durations, 500));
  lua_set_integer(L, "p99_us", histogram_quantile_us(durations, 990));
  lua_set_integer(L, "max_us", durations->max_us);
  lua_setfield(L, -2, name);
}

/* durations() -> {fsync =, commit =, apply =, turn =}, each {count =, p50_us =, p99_us =, max_us =}. See
 * server_durations (server/server.h). The quantiles are estimates (metrics/histogram.h). */
static int get_durations(lua_State *L) {
  struct server_durations durations;
  server_durations(check_open(L)->server, &durations);
  lua_createtable(L, 0, 4);
  set_durations(L, "fsync", durations.fsync);
  set_durations(L, "commit", durations.commit);
  set_durations(L, "apply", durations.apply);
  set_durations(L, "turn", durations.turn);
  return 1;
}

static int push_true(lua_State *L, void *data) {
  (void)data;
  lua_pushboolean(L, true);
  return 1;
}

static void on_stopped(void *context) {
  struct lua_server *self = context;
  struct script_pending *stopping = self->stopping;
  self->stopping = NULL;
  self->stopped = true;
  script_pending_complete(stopping, push_true, NULL, NULL);
}

/* stop(grace_ms) -> true. Stops the server and waits until the last connection is closed. Afterwards, close() or the
 * garbage collector frees the server. */
static int stop(lua_State *L) {
  struct lua_server *self = check_open(L);
  lua_Integer grace_ms = luaL_optinteger(L, 2, 2000);
  luaL_argcheck(L, grace_ms >= 0 && grace_ms <= UINT32_MAX, 2, "expected a number of milliseconds");
  if (self->stopping != NULL) return luaL_error(L, "stop: another task is already stopping the server");
  if (self->stopped) return push_true(L, NULL);
  script_check_wait(L);
  struct script_pending *pending = script_pending_push(L);
  self->stopping = pending;
  server_stop(self->server, (uint32_t)grace_ms, on_stopped, self);
  return script_await(L, pending);
}

/* console_secret() -> the secret that gives the console all rights; "" without --tokens. */
static int console_secret(lua_State *L) {
  lua_pushstring(L, server_console_secret(check_open(L)->server));
  return 1;
}

/* snapshot() -> true, or nil and the name of a status. Starts a snapshot of the applied state; status() shows when it
 * is done. */
static int snapshot(lua_State *L) {
  enum status status = server_create_snapshot(check_open(L)->server);
  if (status == STATUS_OK) return push_true(L, NULL);
  luaL_pushfail(L);
  lua_pushstring(L, status_name(status));
  return 2;
}

/* reload_tls() -> true, or nil, the name of a status and a message. Reads the certificates again
 * (server_reload_tls). */
static int reload_tls(lua_State *L) {
  struct error err;
  enum status status = server_reload_tls(check_open(L)->server, &err);
  return lua_push_result(L, status, &err);
}

/* is_certified() -> whether the certificate of the node gives the rights of a member */
static int is_certified(lua_State *L) {
  lua_pushboolean(L, server_is_certified(check_open(L)->server));
  return 1;
}

/* transfer(id) -> true, or nil and the name of a status. Starts a leadership transfer to member `id`; status() shows
 * the result. */
static int transfer(lua_State *L) {
  struct lua_server *self = check_open(L);
  enum status status = server_transfer(self->server, luaL_checkstring(L, 2));
  if (status == STATUS_OK) return push_true(L, NULL);
  luaL_pushfail(L);
  lua_pushstring(L, status_name(status));
  return 2;
}

/* ---- the log of the node ---- */

enum { LOG_ENTRIES_MAX = 1000, LOG_BYTES_MAX = 1 << 18 };

struct log_copy {
  struct buffer *encoded;
  uint64_t first; /* index of the first entry; 0: no entry yet */
};

/* Only copies the entry. Creating a table can raise an error, which must not happen while the store is locked. */
static void copy_entry(void *context, const struct log_entry *entry) {
  struct log_copy *copy = context;
  if (copy->first == 0) copy->first = entry->index;
  log_entry_encode(copy->encoded, entry->term, entry->command);
}

/* raft_log([from [, to]]) -> {{index =, term =, op =, ...}, ...}, or nil and a message. Returns the log entries from
 * `from` (default: the first) to `to` (default: the last). The result is limited to 1000 entries and 256 KiB, but
 * the first entry is returned even if it is larger. */
static int raft_log(lua_State *L) {
  struct lua_server *self = check_open(L);
  lua_Integer from = luaL_optinteger(L, 2, 1), to = luaL_optinteger(L, 3, LUA_MAXINTEGER);
  luaL_argcheck(L, from >= 1, 2, "expected 1 or more");
  luaL_argcheck(L, to >= 0, 3, "expected 0 or more");
  struct raft_status about;
  struct kvsm_stats stats;
  dkv_status(server_dkv(self->server), &about, &stats);
  if ((uint64_t)from < about.first_index) from = (lua_Integer)about.first_index;
  if (to - from >= LOG_ENTRIES_MAX) to = from + LOG_ENTRIES_MAX - 1;
  struct log_copy copy = {lua_buffer_push(L), 0};
  enum status status = server_read_log(self->server, (uint64_t)from, (uint64_t)to, LOG_BYTES_MAX, copy_entry, &copy);
  if (status != STATUS_OK && status != STATUS_NOT_FOUND) {
    luaL_pushfail(L);
    lua_pushstring(L, status_name(status));
    return 2;
  }
  lua_command_push_entries(L, buffer_view(copy.encoded), copy.first);
  return 1;
}

struct failure {
  char why[ERROR_TEXT_MAX];
  bool refused;
};

static int push_why_failed(lua_State *L, void *data) {
  const struct failure *failure = data;
  lua_pushstring(L, failure->why);
  lua_pushstring(L, failure->refused ? "refused" : "failed");
  return 2;
}

static struct failure failure_of(const struct server *server) {
  struct failure failure = {.refused = server_is_refused(server)};
  snprintf(failure.why, sizeof failure.why, "%s", server_failure(server));
  return failure;
}

static void on_failed(void *context) {
  struct lua_server *self = context;
  struct script_pending *failing = self->failing;
  self->failing = NULL;
  struct failure *failure = xmalloc(sizeof *failure);
  *failure = failure_of(self->server);
  script_pending_complete(failing, push_why_failed, failure, free);
}

/* wait_failed() -> message, and "refused" (the node must not use its data directory) or "failed" (any other reason).
 * Waits until the node fails. A failed node cannot continue. */
static int wait_failed(lua_State *L) {
  struct lua_server *self = check_open(L);
  if (server_failure(self->server) != NULL) {
    struct failure failure = failure_of(self->server);
    return push_why_failed(L, &failure);
  }
  if (self->failing != NULL) return luaL_error(L, "wait_failed: another task is already waiting");
  script_check_wait(L);
  struct script_pending *pending = script_pending_push(L);
  self->failing = pending;
  server_on_failed(self->server, on_failed, self);
  return script_await(L, pending);
}

/* close(): frees the node, as the end of a `<close>` variable and the garbage collector do. Without a previous stop(),
 * connections end abruptly. Closing again has no effect. */
static int close(lua_State *L) {
  struct lua_server *self = luaL_checkudata(L, 1, type_name);
  struct server *server = self->server;
  self->server = NULL;
  if (server == NULL) return 0;
  server_on_failed(server, NULL, NULL);
  if (self->failing != NULL) script_pending_drop(self->failing);
  self->failing = NULL;
  server_destroy(server);
  return 0;
}

static void make_metatables(lua_State *L) {
  static const luaL_Reg methods[] = {{"port", get_port},
                                     {"stop", stop},
                                     {"wait_failed", wait_failed},
                                     {"close", close},
                                     {"stats", get_stats},
                                     {"status", get_status},
                                     {"count_hook", count_hook},
                                     {"snapshot", snapshot},
                                     {"transfer", transfer},
                                     {"reload_tls", reload_tls},
                                     {"is_certified", is_certified},
                                     {"raft_log", raft_log},
                                     {"durations", get_durations},
                                     {"console_secret", console_secret},
                                     {NULL, NULL}};
  static const luaL_Reg metamethods[] = {{"__gc", close}, {"__close", close}, {NULL, NULL}};
  static const luaL_Reg of_opening[] = {{"__gc", abandon}, {"__close", abandon}, {NULL, NULL}};
  luaL_newmetatable(L, opening_name);
  luaL_setfuncs(L, of_opening, 0);
  luaL_newmetatable(L, type_name);
  luaL_setfuncs(L, metamethods, 0);
  luaL_newlib(L, methods);
  lua_server_add_faults(L);
  lua_server_add_looks(L);
  lua_setfield(L, -2, "__index");
  lua_pop(L, 2);
}

int luaopen_kvserver_server(lua_State *L) {
  make_metatables(L);
  lua_newtable(L);
  lua_getglobal(L, "require");
  lua_pushliteral(L, "kvserver.version");
  lua_call(L, 1, 1);
  /* start_first is like start, but leaves the data directory untouched if the node could not serve. */
  lua_pushvalue(L, -1);
  lua_pushboolean(L, true);
  lua_pushcclosure(L, start, 2);
  lua_setfield(L, -3, "start_first");
  lua_pushcclosure(L, start, 1);
  lua_setfield(L, -2, "start");
  return 1;
}
