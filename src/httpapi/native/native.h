/* The native API (src/manual/http-api.md): its dialect, and the functions of its routes. table.c says which request
 * each of them serves. */
#ifndef KV_HTTPAPI_NATIVE_NATIVE_H
#define KV_HTTPAPI_NATIVE_NATIVE_H

#include "httpapi/calls/call.h"
#include "httpapi/input/input.h"

extern const struct dialect native_dialect;
extern const struct route_table native_key_routes;  /* the routes for keys and leases */
extern const struct route_table native_node_routes; /* the routes for operators, and the web page */

/* An object that route.answer refers to by name. The last element of api_schemas has no name. */
struct api_schema {
  const char *name;
  const char *fields;
};
extern const struct api_schema api_schemas[];

/* The state that the routes share. */
struct native {
  struct buffer openapi; /* the response to GET /openapi.json; empty until the first request */
};

static inline struct native *native_of(const struct httpapi *api) {
  return api_dialect_state(api, &native_dialect);
}

/* Appends the field `session` of an entry, if it has one; with `is_whole`, also its other details. */
void entry_append_details(const struct key_details *details, bool is_whole, struct buffer *out);
/* Appends the fields that follow the value of an entry, and closes its object. */
void entry_append_end(const struct key_versions *versions, bool omits_expiry, struct buffer *out);

api_route route_kv_get, route_kv_scan, route_kv_mget, route_watch;
api_route route_kv_put, route_kv_delete, route_kv_delete_prefix, route_kv_cas, route_kv_mput, route_kv_mdelete;
api_route route_kv_add, route_txn, route_ops_get;
api_route route_lease_grant, route_lease_renew, route_lease_get, route_lease_list, route_lease_release;
api_route route_cluster_get, route_member_add, route_member_update, route_member_remove, route_cluster_leader;
api_route route_member_try_add, route_member_try_update, route_member_try_remove;
api_route route_snapshot, route_backup, route_backup_log, route_usage, route_clients;
api_route route_tokens_get, route_token_create, route_token_rotate, route_token_remove;
api_route route_healthz, route_readyz, route_status, route_metrics, route_openapi;
/* Appends the body of GET /status. */
void route_append_status(struct httpapi *api, uint64_t now_ms, bool has_digests, struct buffer *out);
api_route route_session_get, route_ui;

#endif
