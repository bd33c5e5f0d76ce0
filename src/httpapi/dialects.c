/* The protocols that a node speaks. No other file outside of their folders names one of them. */
#include "httpapi/consul/consul.h"
#include "httpapi/etcd/etcd.h"
#include "httpapi/internal.h"
#include "httpapi/native/native.h"

const struct dialect *const api_dialects[] = {&native_dialect, &consul_dialect, &etcd_dialect, NULL};

/* The routes are searched, and listed by GET /metrics, in this order. So those with many requests come first. */
const struct route_table *const api_route_tables[] = {&native_key_routes, &consul_routes, &etcd_routes,
                                                      &native_node_routes, NULL};
