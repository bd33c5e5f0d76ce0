/* One complete node: state machine, storage, Raft node, DistributedKV, HTTP API and HTTP server. This module creates,
 * starts and stops these parts:
 *
 *   server_create -> server_open -> server_serve -> server_stop -> server_destroy
 *
 * server_open can run on any thread. Call all other functions on the loop thread. src/README.md, "A turn of the
 * loop", explains in which order the parts work. */
#ifndef KV_SERVER_SERVER_H
#define KV_SERVER_SERVER_H

#include "distributedkv/distributedkv.h"
#include "faults/disk.h"
#include "faults/transport.h"
#include "httpapi/httpapi.h"
#include "io/loop.h"
#include "metrics/histogram.h"
#include "raft/storage/storage.h"
#include "server/harness.h"
#include "types/config.h"

struct server;

enum { SERVER_GRACE_MS = 1500 /* the usual time limit for server_stop */ };

/* Creates a server. Reads and writes no files. Copies `config`. Keeps `harness`, which is NULL outside the simulator.
 * Returns owned. */
struct server *server_create(struct io_loop *loop, const struct config *config, struct server_harness *harness);

/* Opens the data directory: recovers the log and loads the newest snapshot, which can take a long time. Returns at once
 * if the node has no data directory. The errors are those of storage_open (server/storage.h). When this function has
 * returned, call server_serve or server_destroy. */
enum status server_open(struct server *server, struct error *err);
/* Call these two functions only while server_open runs on another thread. server_stop_opening makes server_open return
 * STATUS_CLOSED soon. server_opening_bytes returns the number of bytes read so far. */
void server_stop_opening(struct server *server);
uint64_t server_opening_bytes(const struct server *server);

/* Reads the TLS files, and fails as server_serve would, but does not open the port. Optional, before server_open. */
enum status server_prepare(struct server *server, struct error *err);
/* Starts serving. STATUS_INVALID: the peers or the TLS files are not valid. STATUS_IO: the address cannot be bound.
 * After an error, call server_destroy. */
enum status server_serve(struct server *server, struct error *err);

/* Reads the files with the certificates and the key again; does nothing without TLS. Connections of members end
 * if their CA was removed. STATUS_INVALID: `err` names the file and the reason, and the old certificates stay in use. */
enum status server_reload_tls(struct server *server, struct error *err);
/* Returns whether the certificate of this node gives the rights of a member at this time. */
bool server_is_certified(const struct server *server);

/* Stops the server. A leader first tries to transfer its leadership (raft/handover.h). Then the
 * server answers the requests in flight, and accepts no new requests. `stopped` runs after `grace_ms` at the latest,
 * and never inside this call. After `stopped` has run, call server_destroy. */
void server_stop(struct server *server, uint32_t grace_ms, void (*stopped)(void *context), void *context);
/* Destroys the server. Takes `server`. Waits for the disk write in progress. Do not call this function while
 * server_open runs.
 *   - If `stopped` has already run, the shutdown is clean, and the log is sealed.
 *   - If not, the shutdown is abrupt, and connections are closed. If server_stop was called, `stopped` runs inside this
 *     call. */
void server_destroy(struct server *server);

/* Returns the configuration. After server_serve has succeeded, listen_port is the bound port. */
const struct config *server_config(const struct server *server);
struct raft_node *server_raft(struct server *server);
struct kvsm *server_kvsm(struct server *server);
/* Returns the secret that gives the console of this node all rights (httpapi/access/access.h); "" without --tokens.
 * Borrowed. Call this only after server_serve has succeeded. */
const char *server_console_secret(const struct server *server);
void server_append_status(struct server *server, uint64_t now_ms, struct buffer *out); /* see httpapi_append_status */
/* Returns the key-value store, borrowed. Call this function and all functions below only after server_serve has
 * succeeded. */
struct distributedkv *server_dkv(struct server *server);

/* Takes a snapshot now. The errors are those of raft_node_create_snapshot (raft/node.h). */
enum status server_create_snapshot(struct server *server);
/* Transfers the leadership to the member `id`. STATUS_OVERLOADED: this member has reported that it cannot serve. The
 * other errors are those of raft_node_transfer (raft/node.h). */
enum status server_transfer(struct server *server, const char *id);
/* Returns this node's current membership configuration, borrowed. Its `cluster` field is 0 if the node has no
 * configuration yet. */
const struct members *server_members(const struct server *server);
uint64_t server_number(const struct server *server);      /* the number of this node's disk */
uint64_t server_hooks_since(const struct server *server); /* see server/datadir.h */
bool server_will_lead(const struct server *server);       /* see raft_node_will_lead */
/* Calls `visit` for the entries of the log from `from` to `to`. Stops before the encoded entries exceed bytes_max, but
 * passes at least one entry. `visit` borrows the entries until it returns. Can read from the disk. STATUS_NOT_FOUND:
 * the log has none of these entries. */
enum status server_read_log(struct server *server, uint64_t from, uint64_t to, uint64_t bytes_max, log_visit *visit,
                            void *context);

/* Returns why the node has failed, or NULL if it has not failed. After a failure, the node must exit. */
const char *server_failure(const struct server *server);
/* Returns true if the cause of the failure is that the node must not use its data directory. A restart does not fix
 * such a failure. */
bool server_is_refused(const struct server *server);
/* Sets a function that runs once, at the end of the turn in which the node fails. NULL: none. */
void server_on_failed(struct server *server, void (*failed)(void *context), void *context);

/* The counters of --hooks, for GET /metrics. The Lua code that supervises the hooks increments them. */
struct hook_metrics {
  uint64_t errors;
  uint64_t restarts;
};
struct hook_metrics *server_hook_metrics(struct server *server); /* borrowed */

const struct httpapi_metrics *server_http_metrics(const struct server *server); /* borrowed */

/* Durations since the server started. The histograms are borrowed. A histogram is empty if nothing was measured. */
struct server_durations {
  const struct histogram *fsync;  /* time of one sync of the log */
  const struct histogram *commit; /* leader: time from appending an entry to committing it */
  const struct histogram *apply;  /* time to apply a batch of committed entries */
  const struct histogram *turn;   /* time of one turn of the loop; counted since the loop was created */
  uint64_t sync_p99_ms;           /* only of the last minute; see storage_sync_p99_ms */
};
void server_durations(const struct server *server, struct server_durations *out);

/* These functions return the objects that inject faults. They return NULL without config->enable_faults.
 * server_fault_disk also returns NULL for an in-memory node. */
struct fault_transport *server_fault_transport(struct server *server);
struct fault_disk *server_fault_disk(struct server *server);

#endif
