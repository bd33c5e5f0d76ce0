/* Writes the text of GET /metrics, with the counters of all parts of a node. Runs on the loop thread. */
#ifndef KV_SERVER_METRICS_H
#define KV_SERVER_METRICS_H

#include "distributedkv/distributedkv.h"
#include "http/server/server.h"
#include "httpapi/httpapi.h"
#include "io/loop.h"
#include "raft/node.h"
#include "raft/storage/wal.h"
#include "server/budget.h"
#include "server/server.h"
#include "writer/metrics.h"

/* The parts of a node, borrowed by metrics_write. */
struct metrics_sources {
  const struct config *config;
  const struct budget *budget;
  struct io_loop *loop;
  struct distributedkv *dkv;
  const struct httpapi *api;
  const struct http_server *http;
  const struct raft_node *raft;
  const struct writer_metrics *writer;
  const struct tls *tls;         /* NULL: none */
  const struct wal_metrics *log; /* NULL: in memory */
  const struct hook_metrics *hooks;
  bool stopping;
  bool is_simulated;
};

void metrics_write(const struct metrics_sources *sources, struct buffer *out);

#endif
