/* The parts of a node. server.c starts, runs and stops them; shares.c gives them their memory. */
#ifndef KV_SERVER_INTERNAL_H
#define KV_SERVER_INTERNAL_H

#include "http/server/server.h"
#include "httpapi/httpapi.h"
#include "raft/node.h"
#include "server/budget.h"
#include "server/forwarder.h"
#include "server/loopback.h"
#include "server/metrics.h"
#include "server/raft_host.h"
#include "server/server.h"
#include "server/storage.h"
#include "tls/tls.h"

struct server {
  struct io_loop *loop;
  struct config config;
  struct server_harness *harness; /* NULL: a real node */
  struct server_sizes sizes;
  struct budget budget;
  struct kvsm *sm;
  struct storage *storage;
  bool is_open; /* server_open has succeeded */
  struct hook_metrics hooks;

  /* server_serve sets the following fields. Until then, `raft` is NULL. */
  struct tls *tls; /* NULL: not configured */
  uint64_t tls_checked_ms;
  struct raft_host host;
  struct raft_node *raft; /* the node of `host` */
  struct io_hook raft_hook;

  struct distributedkv *dkv;
  struct httpapi *api;
  uint64_t starting_until_ms; /* see end_starting; 0: requests do not wait */
  struct forwarder *forwarder;
  struct http_limits limits; /* the limits for clients */
  struct http_memory memory; /* memory for the requests and responses of clients */
  struct http_usage usage;
  struct http_limits member_limits;
  struct http_memory member_memory;
  struct http_usage member_usage; /* counts only the memory */
  struct http_share unsynced;     /* in `member_memory`, so that a slow disk makes the leader's next entries wait */
  struct http_server *http;       /* the HTTP server; NULL: the address could not be bound */
  uint32_t fitted_members;        /* see fit_connections */
  struct loopback_check loopback;
  struct io_hook end_hook;

  void (*failed)(void *context); /* callback for a failure of the node; NULL: not set, or already called */
  void *failed_context;
  void (*stopped)(void *context); /* called when the server has stopped; set only while it is stopping */
  void *stopped_context;
  uint64_t stop_deadline_ms; /* end of the grace period; then all connections are closed */
  bool is_transferring;
  uint64_t transfer_deadline_ms;
  bool clean; /* the server has stopped cleanly, so server_destroy seals the log */
};

/* Gives the parts their limits. This precedes the Raft node's part of a turn, so the caches shrink before the writes
 * that have arrived are copied. */
void server_share_memory(struct server *server, uint64_t now_ms);

#endif
