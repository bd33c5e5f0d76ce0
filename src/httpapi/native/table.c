/* The tables of the native routes; request/route.h describes their columns. A route takes only the parameters and
 * fields that its row names. input/input.c decides on all other input. */
#include "httpapi/native/native.h"

#define ROUTE(...)  ROUTE_OF(native_dialect, __VA_ARGS__)
#define BODY(field) BODY_BIT(BODY_##field)
#define LEASE       "lease# ttl_ms#"
#define HEALTH      "id role term# leader_id ~store_full"
#define VALUE       "~value ~value_base64 created# modified# ~lease# ~expires_in_ms#"
#define SECRET      "~id ~secret ~expires_at_ms#" /* the response to a retry has none of them */
#define OUTCOME                                                                                                        \
  "~value ~deleted# ~more? ~lease# ~ttl_ms# ~expires_in_ms# ~succeeded? ~index# ~results:OperationResult[]|"
#define FAILURE "~leader_hint:LeaderHint ~condition# ~operation# ~modified#"
#define PAGE    "Content-Encoding X-Content-Type-Options Referrer-Policy Content-Security-Policy"

#define CONDITIONS (PARAM(IF_MATCH) | PARAM(IF_NONE_MATCH))
#define CHANGES    (PARAMS_CLIENT | PARAM(FORWARD))
#define WRITES     (CHANGES | PARAM(MODE))
#define READS      (PARAMS_READ | PARAM(AT))
#define TTLS       (PARAM(TTL) | PARAM(TTL_MS))
#define PAGES      (PARAM(AFTER) | PARAM(LIMIT))

static const struct route key_rows[] = {
    {ROUTE(GET, "/kv/", "{key}", KEYS, POLICY, route_kv_get, "Reads a key"),
     .params = PARAM(PATH_KEY) | READS | PARAM(RAW) | CONDITIONS, .answer = VALUE,
     .sends = "304 410 ETag X-Content-Type-Options " API_RAW},
    {ROUTE(PUT, "/kv/", "{key}", KEYS, LOG, route_kv_put, "Writes a key"),
     .params = PARAM(PATH_KEY) | WRITES | CONDITIONS | PARAM(RAW) | TTLS | PARAM(LEASE), .body = FORM_JSON_OR_RAW,
     .required = BODY(VALUE), .optional = BODY_CLIENT | BODY_EXPIRY, .answer = "~lease# ~expires_in_ms#",
     .sends = "ETag"},
    {ROUTE(DELETE, "/kv/", "{key}", KEYS, LOG, route_kv_delete, "Deletes a key"),
     .params = PARAM(PATH_KEY) | WRITES | CONDITIONS, .body = FORM_DELETION, .optional = BODY_CLIENT,
     .answer = "deleted#"},
    {ROUTE(POST, "/kv/cas", "", KEYS, LOG, route_kv_cas, "Writes a key if it has the expected value"), .params = WRITES,
     .unlisted = CONDITIONS, .body = FORM_JSON, .required = BODY(KEY) | BODY(VALUE) | BODY(EXPECTED),
     .optional = BODY_CLIENT, .instead_of_ttl = "use PUT with If-Match, or POST /txn", .sends = "ETag"},
    {ROUTE(POST, "/kv/add", "", KEYS, LOG, route_kv_add, "Adds a number to a counter"), .params = WRITES | TTLS,
     .unlisted = CONDITIONS, .body = FORM_JSON, .required = BODY(KEY),
     .optional = BODY_CLIENT | BODY(BY) | BODY(MIN) | BODY(MAX) | BODY_TTLS,
     .instead_of_ttl = "use ttl_ms; a key that exists keeps its lease", .answer = "value", .sends = "ETag"},
    {ROUTE(POST, "/kv/mget", "", KEYS, POLICY, route_kv_mget, "Reads several keys"), .params = READS | PARAM(WHOLE),
     .body = FORM_JSON, .required = BODY(KEYS), .answer = "~values{} ~values_base64{} ~entries:Entry[]",
     .sends = "410"},
    {ROUTE(POST, "/kv/mput", "", KEYS, LOG, route_kv_mput, "Writes several keys, or none"), .params = WRITES,
     .unlisted = CONDITIONS, .body = FORM_JSON, .required = BODY(ENTRIES), .optional = BODY_CLIENT,
     .instead_of_ttl = "set ttl_ms or lease in each entry"},
    {ROUTE(POST, "/kv/mdelete", "", KEYS, LOG, route_kv_mdelete, "Deletes several keys, or none"), .params = WRITES,
     .unlisted = CONDITIONS, .body = FORM_JSON, .required = BODY(KEYS), .optional = BODY_CLIENT, .answer = "deleted#"},
    {ROUTE(GET, "/kv", "", KEYS, POLICY, route_kv_scan, "Lists keys in byte order"),
     .params = PARAM(PREFIX) | PAGES | PARAM(BEFORE) | PARAM(REVERSE) | PARAM(KEYS_ONLY) | READS | PARAM(REMAINING) |
               PARAM(HOLDERS) | PARAM(WHOLE),
     .answer = "entries:Entry[] next", .sends = "410"},
    {ROUTE(DELETE, "/kv", "", KEYS, LOG, route_kv_delete_prefix, "Deletes the keys that have a prefix"),
     .params = PARAM(DELETED_PREFIX) | PARAM(ALL) | PARAM(LIMIT) | WRITES, .unlisted = CONDITIONS,
     .body = FORM_DELETION, .optional = BODY_CLIENT, .answer = "deleted# more?",
     .instead_of_unknown =
         "to delete only some keys of the prefix, list them with GET /kv, and send them to POST /kv/mdelete"},
    {ROUTE(POST, "/txn", "", KEYS, LOG, route_txn, "Writes and reads several keys if conditions are true"),
     .params = WRITES, .unlisted = CONDITIONS, .body = FORM_JSON,
     .optional = BODY_CLIENT | BODY(IF) | BODY(THEN) | BODY(ELSE), .instead_of_ttl = "set ttl_ms or lease in each put",
     .answer = "succeeded? index# results:OperationResult[]|", .may_only_read = true},
    {ROUTE(GET, "/watch", "", KEYS, ANY, route_watch, "Waits for changes of a key, or of all keys with a prefix"),
     .params = PARAM(WATCHED_KEY) | PARAM(WATCHED_PREFIX) | PARAM(AFTER_INDEX) | PARAM(LAST_EVENT_ID) | PARAM(WAIT) |
               PARAM(PREVIOUS) | PARAM(WHOLE) | PARAMS_READ,
     .answer = "events:Event[] index#", .sends = "410 X-Accel-Buffering text/event-stream", .is_local = true},
    {ROUTE(POST, "/leases", "", KEYS, LOG, route_lease_grant, "Grants a lease"), .params = WRITES | TTLS,
     .unlisted = CONDITIONS, .body = FORM_JSON_OR_EMPTY, .optional = BODY_CLIENT | BODY_TTLS, .answer = LEASE},
    {ROUTE(GET, "/leases", "", TOKEN, WHOLE, route_lease_list, "Lists the leases that the client may use"),
     .params = PAGES | PARAMS_READ, .answer = "leases:Lease[] next"},
    {ROUTE(POST, "/leases/", "{lease}/renew", KEYS, LOG, route_lease_renew, "Renews a lease"),
     .params = PARAM(PATH_LEASE) | WRITES, .unlisted = CONDITIONS, .body = FORM_JSON_OR_EMPTY, .optional = BODY_CLIENT,
     .instead_of_ttl = "a lease keeps the TTL with which it was granted", .answer = LEASE, .is_renewal = true},
    {ROUTE(GET, "/leases/", "{lease}", KEYS, WHOLE, route_lease_get, "Shows a lease and its keys"),
     .params = PARAM(PATH_LEASE) | PAGES | PARAMS_READ, .answer = LEASE " expires_in_ms# keys_count# keys[] next"},
    {ROUTE(DELETE, "/leases/", "{lease}", KEYS, LOG, route_lease_release, "Ends a lease, and deletes its keys"),
     .params = PARAM(PATH_LEASE) | WRITES, .unlisted = CONDITIONS, .body = FORM_JSON_OR_EMPTY, .optional = BODY_CLIENT,
     .answer = "deleted#"},
    {ROUTE(GET, "/ops/", "{op_id}", TOKEN, ANY, route_ops_get, "Shows the result of an asynchronous write"),
     .params = PARAM(FORWARD), .unlisted = PARAM(REDIRECTED), .answer = ":AsyncWrite",
     .sends = "307 504 X-Raft-Index X-Replay"},
};
const struct route_table native_key_routes = {key_rows, sizeof key_rows / sizeof *key_rows};

static const struct route node_rows[] = {
    {ROUTE(GET, "/healthz", "", OPEN, ANY, route_healthz, "Shows whether the node is running"), .answer = HEALTH,
     .sends = "X-Clock-Ms", .takes_any_input = true},
    {ROUTE(GET, "/livez", "", OPEN, ANY, route_healthz, "Shows whether the node is running"), .answer = HEALTH,
     .sends = "X-Clock-Ms", .takes_any_input = true},
    {ROUTE(GET, "/readyz", "", OPEN, ANY, route_readyz, "Shows whether the node can serve requests"), .answer = HEALTH,
     .sends = "X-Clock-Ms", .takes_any_input = true},
    {ROUTE(GET, "/status", "", TOKEN, ANY, route_status, "Shows the state of the node"), .answer = ":Status"},
    {ROUTE(GET, "/metrics", "", TOKEN, ANY, route_metrics, "Returns the metrics for Prometheus"),
     .answer = "text/plain", .takes_any_input = true},
    {ROUTE(GET, "/usage", "", KEYS, POLICY, route_usage, "Lists the largest folders below a prefix"),
     .params = PARAM(PREFIX) | PARAM(LIMIT) | PARAMS_READ,
     .answer = "keys# bytes# folders_count# folders:Folder[] ~note"},
    {ROUTE(GET, "/clients", "", ADMIN, ANY, route_clients, "Lists the busiest clients of the node"),
     .answer = "clients:Client[] more?"},
    {ROUTE(GET, "/cluster", "", TOKEN, ANY, route_cluster_get, "Lists the members of the cluster"),
     .answer = "cluster index# leader_id members:Member[]", .sends = "504", .is_for_joining = true},
    {ROUTE(POST, "/cluster/members", "", JOIN, LEADER, route_member_add, "Adds a member"), .params = CHANGES,
     .body = FORM_JSON, .required = BODY(ID) | BODY(ADDRESS), .optional = BODY_CLIENT | BODY(ROLE)},
    {ROUTE(PUT, "/cluster/members/", "{id}", ADMIN, LEADER, route_member_update, "Changes a member"), .params = CHANGES,
     .body = FORM_JSON, .optional = BODY_CLIENT | BODY(ADDRESS) | BODY(ROLE)},
    {ROUTE(DELETE, "/cluster/members/", "{id}", ADMIN, LEADER, route_member_remove, "Removes a member"),
     .params = CHANGES, .body = FORM_DELETION, .optional = BODY_CLIENT},
    /* Dry runs have their own paths, so that a lost parameter cannot turn one into a real change. */
    {ROUTE(POST, "/cluster/dry-run/members", "", ADMIN, LEADER, route_member_try_add,
           "Checks the addition of a member"),
     .params = PARAM(FORWARD), .body = FORM_JSON, .required = BODY(ID) | BODY(ADDRESS), .optional = BODY(ROLE)},
    {ROUTE(PUT, "/cluster/dry-run/members/", "{id}", ADMIN, LEADER, route_member_try_update,
           "Checks a change of a member"),
     .params = PARAM(FORWARD), .body = FORM_JSON, .optional = BODY(ADDRESS) | BODY(ROLE)},
    {ROUTE(DELETE, "/cluster/dry-run/members/", "{id}", ADMIN, LEADER, route_member_try_remove,
           "Checks the removal of a member"),
     .params = PARAM(FORWARD), .body = FORM_DELETION},
    {ROUTE(POST, "/cluster/leader", "", ADMIN, LEADER, route_cluster_leader, "Transfers the leadership"),
     .params = PARAM(FORWARD), .body = FORM_JSON, .required = BODY(ID)},
    {ROUTE(POST, "/snapshot", "", ADMIN, ANY, route_snapshot, "Takes a snapshot of this node now"),
     .sends = "507 X-Raft-Index"},
    {ROUTE(GET, "/backup", "", ADMIN, COPY, route_backup, "Returns all data as a file"), .params = PARAMS_READ,
     .answer = "application/x-ndjson", .sends = "Content-Disposition X-Stale", .is_local = true},
    {ROUTE(GET, "/backup/log", "", ADMIN, COPY, route_backup_log, "Returns log entries for kvctl backup --follow"),
     .params = PARAM(AFTER_INDEX) | PARAM(AT), .answer = API_RAW, .sends = "410 X-Content-Type-Options",
     .is_local = true},
    {ROUTE(GET, "/tokens", "", ADMIN, COPY, route_tokens_get, "Lists the access tokens"), .params = PARAMS_READ,
     .answer = "tokens:Token[]"},
    {ROUTE(POST, "/tokens", "", ADMIN, LEADER, route_token_create, "Creates an access token"), .params = CHANGES,
     .body = FORM_JSON, .required = BODY(ID),
     .optional = BODY_CLIENT | BODY(GRANTS) | BODY(ADMIN) | BODY(EXPIRES_IN_MS) | BODY(REMOVE_OTHERS),
     .instead_of_ttl = "use expires_in_ms", .answer = SECRET},
    {ROUTE(POST, "/tokens/", "{id}/rotate", ADMIN, LEADER, route_token_rotate, "Creates a new secret for a token"),
     .params = CHANGES, .body = FORM_JSON_OR_EMPTY, .optional = BODY_CLIENT | BODY(EXPIRES_IN_MS),
     .instead_of_ttl = "use expires_in_ms", .answer = SECRET},
    {ROUTE(DELETE, "/tokens/", "{id}", ADMIN, LEADER, route_token_remove, "Removes an access token"), .params = CHANGES,
     .body = FORM_DELETION, .optional = BODY_CLIENT},
    {ROUTE(GET, "/session", "", TOKEN, ANY, route_session_get, "Shows the token of the client"),
     .answer = "token:Token"},
    {ROUTE(GET, "/", "", OPEN, ANY, route_ui, "Redirects to the web page"), .takes_any_input = true,
     .answer = "text/html"},
    {ROUTE(GET, "/ui", "", OPEN, ANY, route_ui, "Redirects to the web page"), .takes_any_input = true,
     .answer = "text/html"},
    {ROUTE(GET, "/ui/", "{file}", OPEN, ANY, route_ui, "Returns a file of the web page"), .takes_any_input = true,
     .answer = "text/html", .sends = PAGE " text/css text/javascript image/svg+xml"},
    {ROUTE(GET, "/openapi.json", "", OPEN, ANY, route_openapi, "Returns this description"), .answer = ":OpenApi"},
};
const struct route_table native_node_routes = {node_rows, sizeof node_rows / sizeof *node_rows};

const struct api_schema api_schemas[] = {
    {"Error", "ok? err_code err_msg " FAILURE " ~first_index# ~reason ~behind# ~store_full"},
    {"LeaderHint", "leader_id leader_addr"},
    /* A 202 has none of the OUTCOME. But generators unite the types of 200 and 202, and a client can use a field of
     * the union only if both types name it. */
    {"Accepted", "ok? op_id " OUTCOME},
    {"AsyncWrite", "op_id ready? ~result:WriteResult"},
    {"WriteResult", "ok? ~err_code ~err_msg " FAILURE " " OUTCOME},
    {"OperationResult", "~value| ~value_base64 ~omitted? ~modified# ~lease# ~expires_in_ms# ~deleted#"},
    {"Entry", "key " VALUE " ~flags ~ttl_ms# ~lease_role=owner,guest ~session:Holder ~details_unknown?"},
    {"Holder", "behavior=release,delete ttl_ms#"},
    {"Lease", LEASE " expires_in_ms# keys_count#"},
    {"Event", "index# changes:Change[]"},
    {"Change", "op=put,delete key ~value ~value_base64 ~created# ~modified# ~reason=deleted,expired ~previous:Entry|"},
    {"Status", "id role term# voted_for leader_hint:LeaderHint commit_index# first_index# last_index# last_term# "
               "snapshot_index# snapshot_term# last_applied# ~state_digest ~keys_digest digest_version# keys# clients# "
               "store_used_ratio% store_limited_by=quota,memory,disk "
               "leases# leases_late_ms# watchers# watch_events# watch_first_index# peers:Peer{} ~sync_p99_ms# "
               "read_policy uptime_ms# version ~command_level# ~term_unsynced?"},
    {"Peer", "match_index# next_index# inflight# last_contact_ms#"},
    {"Member", "id address role=voter,learner,reader number version match_index#| last_contact_ms#| reachable?| "
               "~round_trip_ms%"},
    {"Token", "id grants=r,w,rw{} admin? ~expires_in_ms# ~old_secret_expires_in_ms#"},
    {"Folder", "folder keys# bytes#"},
    {"Client", "token address connections# watches# requests# refused# written_bytes# load#"},
    {"OpenApi", "openapi"},
    {NULL, NULL},
};
