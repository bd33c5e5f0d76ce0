/* The functions of the routes. table.c says which request each of them serves. */
#ifndef KV_HTTPAPI_ROUTES_ROUTES_H
#define KV_HTTPAPI_ROUTES_ROUTES_H

#include "httpapi/request/api.h"

api_route route_kv_get, route_kv_scan, route_kv_mget, route_watch;
api_route route_kv_put, route_kv_delete, route_kv_delete_prefix, route_kv_cas, route_kv_mput, route_kv_mdelete;
api_route route_kv_add, route_txn, route_ops_get;
api_route route_lease_grant, route_lease_renew, route_lease_get, route_lease_release;
api_route route_cluster_get, route_member_add, route_member_update, route_member_remove, route_cluster_leader;
api_route route_snapshot, route_backup;
api_route route_tokens_get, route_token_create, route_token_rotate, route_token_remove;
api_route route_healthz, route_readyz, route_status, route_metrics, route_openapi;
api_route route_session_get, route_session_begin, route_session_end, route_ui;

#endif
