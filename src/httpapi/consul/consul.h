/* Consul's API for keys, sessions and transactions (src/manual/consul.md), on the same keys as the native API. Only
 * the loop thread may use this module.
 *
 * Its routes are rows of the common table, and pass the same checks of tokens, quotas and old states. They differ from
 * the native routes in what Consul's clients expect:
 *   - The query has Consul's parameters (query.c).
 *   - Errors are plain text with Consul's statuses (errors.c).
 *   - A request is never redirected, and waits for a leader (admit.c).
 * This header has what the other folders of httpapi call. The files of this folder share internal.h. */
#ifndef KV_HTTPAPI_CONSUL_CONSUL_H
#define KV_HTTPAPI_CONSUL_CONSUL_H

#include "httpapi/request/api.h"

struct consul *consul_create(void);         /* returns owned */
void consul_destroy(struct consul *consul); /* destroy all connections first */

/* Checks a request for a route with `is_foreign`, and runs the route or forwards the request. */
void consul_admit(struct request *request);
/* Responds with an error in Consul's form. If the error is that there is no leader, can hold the request instead. */
void consul_write_error(struct httpapi *api, struct http_exchange *exchange, enum err_code code, const char *text);
/* Makes an error the whole body of a response in pieces. Returns HTTP_NEXT_LAST. */
enum http_next consul_fail_piece(struct http_exchange *exchange, enum err_code code, const char *text,
                                 struct buffer *out);
/* If the path belongs to Consul's API, responds with a 404 that says what is supported, and returns true. */
bool consul_refuse_path(struct bytes path, struct http_exchange *exchange);
/* Wakes the blocking reads of sessions, and ends listings whose views keep too much memory. Call this once per turn. */
void consul_turn(struct httpapi *api);

api_route route_consul_get, route_consul_put, route_consul_delete, route_consul_txn;
api_route route_consul_create, route_consul_renew, route_consul_destroy;
api_route route_consul_info, route_consul_list, route_consul_node;
api_route route_consul_leader, route_consul_peers, route_consul_self, route_consul_datacenters;

#endif
