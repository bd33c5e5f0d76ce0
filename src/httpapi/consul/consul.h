/* Consul's API for keys, sessions and transactions (src/manual/reference/consul.md), on the same keys as the native
 * API. Only the loop thread may use this module.
 *
 * Its routes pass the same admission as all others. They differ from the native routes in what Consul's clients expect:
 *   - The query has Consul's parameters (query.c).
 *   - Errors are plain text with Consul's statuses (errors.c).
 *   - A request is never redirected, and waits for a leader (dialect.hides_leader).
 * The files of this folder share internal.h. */
#ifndef KV_HTTPAPI_CONSUL_CONSUL_H
#define KV_HTTPAPI_CONSUL_CONSUL_H

#include "httpapi/request/api.h"

extern const struct dialect consul_dialect;
extern const struct route_table consul_routes;

#endif
