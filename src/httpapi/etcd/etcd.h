/* etcd's v3 API (src/manual/reference/etcd.md), on the same keys and leases as the native API. Only the loop thread may
 * use this module.
 *
 * Its routes pass the same admission as all others. A call is a row in table.c, with the types of its messages. The
 * functions of the routes read and write protobuf; input.c and output.c translate for the client. A revision is a log
 * index. The files of this folder share internal.h. */
#ifndef KV_HTTPAPI_ETCD_ETCD_H
#define KV_HTTPAPI_ETCD_ETCD_H

#include "httpapi/etcd/wire/messages.h"
#include "httpapi/request/api.h"

/* route.details of a call. */
struct etcd_call {
  struct bytes grpc_path; /* for a route with a parameter: the beginning of the path */
  enum message_type request;
  enum message_type response;
};

extern const struct dialect etcd_dialect;
extern const struct route_table etcd_routes;

#endif
