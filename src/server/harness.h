/* Lets the simulator run a server, and watch it. The server's loop replaces time, sockets and threads
 * (lab/virtual/virtual.h). The harness replaces the data directory, because the simulator injects faults into single
 * disk calls. It also replaces the transport to the other members, or watches the server's own. */
#ifndef KV_SERVER_HARNESS_H
#define KV_SERVER_HARNESS_H

#include "raft/node.h"
#include "raft/storage/wal.h"
#include "types/config.h"

/* The limits that the simulator can set beyond what the options allow. The sizes of pieces are in base/thresholds.h. */
struct server_sizes {
  uint32_t inflight_max; /* see struct raft_node_options */
  struct raft_node_snapshots snapshots;
};

/* Returns the sizes of a real node. */
struct server_sizes server_sizes_of(const struct config *config);

struct server_harness {
  struct server_sizes sizes;
  struct disk *disk;
  bool is_advertised; /* sets raft_node_options.is_advertised, whatever the addresses are */
  /* Replaces the server's transport. NULL: the server uses its own, and calls the next two functions. */
  struct raft_transport *transport;
  /* Returns the transport through which the Raft node must send to `own`. Keeps `own`. */
  struct raft_transport *(*tap)(struct server_harness *harness, struct raft_transport *own);
  /* Runs before the Raft node gets a message. Borrows its arguments. */
  void (*received)(struct server_harness *harness, const struct raft_message *message, struct bytes entries,
                   void *token);
  struct raft_observer observer;
  /* Runs when the log is recovered, before the snapshot is loaded. Sets *out to the storage that the node must use in
   * place of the log's own. An error ends the start. */
  enum status (*opened)(struct server_harness *harness, struct wal *wal, struct raft_storage **out, struct error *err);
  /* Runs before the Raft node learns of a completed sync. */
  void (*synced)(struct server_harness *harness, uint64_t number, uint64_t last_index);
  void (*stepped)(struct server_harness *harness); /* runs when the Raft node has handled a sync or a message */
};

#endif
