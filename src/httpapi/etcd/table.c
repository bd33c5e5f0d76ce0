/* The dialect of etcd's API, and the table of its calls. */
#include "base/check.h"
#include "httpapi/etcd/internal.h"

#include <stdlib.h>

#define ROUTE(...) ROUTE_OF(etcd_dialect, __VA_ARGS__)
#define CALL(path, right, state, function, in, out, form)                                                              \
  ROUTE(POST, "/v3/" path, "", right, state, route_etcd_##function, NULL), .body = FORM_OWN,                           \
                                                                           .details = &(const struct etcd_call) {      \
    MESSAGE_##in, MESSAGE_##out, CALL_##form                                                                           \
  }
/* All further paths that begin like this one. The summary says what to do instead. */
#define UNSUPPORTED(path, advice) ROUTE(POST, "/v3/" path, "{call}", OPEN, ANY, refuse_call, advice)

static void refuse_call(struct request *request) {
  request_refuse(request, ERR_UNSUPPORTED, "kvserver does not support this call; %s", request->route->summary);
}

static const struct route rows[] = {
    {CALL("kv/range", KEYS, POLICY, range, RANGE, RANGE_REPLY, UNARY)},
    {CALL("kv/put", KEYS, LOG, put, PUT, PUT_REPLY, UNARY)},
    {CALL("kv/txn", KEYS, LOG, txn, TXN, TXN_REPLY, UNARY), .may_only_read = true},
    {CALL("kv/deleterange", KEYS, LOG, delete, DELETE, DELETE_REPLY, UNARY)},
    {CALL("kv/compaction", KEYS, LOG, compact, COMPACT, ONLY_HEADER, UNARY)},
    {CALL("watch", KEYS, POLICY, watch, WATCH, WATCH_REPLY, STREAM)},
    {CALL("lease/grant", KEYS, LOG, grant, GRANT, LEASE_REPLY, UNARY)},
    {CALL("lease/keepalive", KEYS, LOG, keep_alive, LEASE, LEASE_REPLY, REPEATED)},
    {CALL("lease/revoke", KEYS, LOG, revoke, LEASE, ONLY_HEADER, UNARY)},
    {CALL("lease/timetolive", KEYS, POLICY, time_to_live, LIFETIME, LEASE_REPLY, UNARY)},
    {CALL("lease/leases", TOKEN, POLICY, leases, EMPTY, LEASES_REPLY, UNARY)},
    /* Patroni asks for the members before it logs in. */
    {CALL("cluster/member/list", OPEN, ANY, members, MEMBERS, MEMBERS_REPLY, UNARY)},
    {CALL("maintenance/status", TOKEN, ANY, status, EMPTY, STATUS_REPLY, UNARY)},
    {CALL("maintenance/alarm", TOKEN, ANY, alarm, ALARM, ONLY_HEADER, UNARY)},
    {CALL("maintenance/defragment", TOKEN, ANY, defragment, EMPTY, ONLY_HEADER, UNARY)},
    {CALL("auth/authenticate", OPEN, POLICY, authenticate, LOGIN, LOGIN_REPLY, UNARY)},
    {ROUTE(GET, "/version", "", OPEN, ANY, route_etcd_version, NULL)},
    {ROUTE(GET, "/health", "", OPEN, ANY, route_etcd_health, NULL)},

    {UNSUPPORTED("auth/", "start the nodes with --tokens, and use `kvctl token` for users and roles")},
    {UNSUPPORTED("cluster/", "change the members with `kvctl member`")},
    {UNSUPPORTED("maintenance/", "use `kvctl backup` for a snapshot, state_digest of GET /status for a hash, and "
                                 "POST /cluster/leader to move the leader")},
    {UNSUPPORTED("lock/", "use the lock of your client library, or `kvctl lock`")},
    {UNSUPPORTED("election/", "use the election of your client library, or `kvctl lock`")},
};
const struct route_table etcd_routes = {rows, sizeof rows / sizeof *rows};

static bool take_start(struct bytes *path, const char *start) {
  struct bytes rest = *path, taken;
  if (!bytes_take(&rest, strlen(start), &taken) || !bytes_equal(taken, bytes_of(start))) return false;
  *path = rest;
  return true;
}

/* Older clients have other beginnings of the paths. */
static bool rename_path(struct bytes path, struct buffer *out) {
  if (!take_start(&path, "/v3/") && !take_start(&path, "/v3beta/") && !take_start(&path, "/v3alpha/")) return false;
  buffer_append_text(out, take_start(&path, "kv/lease/") ? "/v3/lease/" : "/v3/");
  buffer_append_bytes(out, path);
  return true;
}

static bool is_linearizable(const struct request *request) {
  (void)request;
  return false; /* only the message says so */
}

static void *create(struct httpapi *api) {
  (void)api;
  return xcalloc(1, sizeof(struct etcd));
}

static void destroy(void *state) {
  struct etcd *etcd = state;
  CHECK(etcd->watches == 0);
  buffer_deinit(&etcd->scratch);
  free(etcd);
}

static void end_turn(struct httpapi *api) {
  struct etcd *etcd = etcd_of(api);
  etcd->knows_node = false;
  buffer_shrink(&etcd->scratch, (size_t)4 * HTTP_STEP_BYTES);
}

const struct dialect etcd_dialect = {
    .path_prefix = "/v3",
    .rename_path = rename_path,
    .token_header = "Token",
    .takes_bare_token = true,
    .check_rights = etcd_check_rights,
    .decode = etcd_decode,
    .is_linearizable = is_linearizable,
    .http_status = etcd_http_status,
    .write_error = etcd_write_error,
    .append_error = etcd_append_error,
    .refuse_path = etcd_refuse_path,
    .writes_all_errors = true,
    .hides_leader = true,
    .level = REVISIONS_LEVEL,
    .create = create,
    .destroy = destroy,
    .end_turn = end_turn,
};
