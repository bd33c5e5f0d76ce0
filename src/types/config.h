/* The complete configuration of one node. lua/kvserver/node/config.lua builds it from the command line and the config
 * file, and validates it. lua/kvserver/node/options.lua has the defaults and ranges. */
#ifndef KV_TYPES_CONFIG_H
#define KV_TYPES_CONFIG_H

#include "base/bytes.h"
#include "types/limits.h"
#include "types/members.h"

enum read_policy { READ_POLICY_STALE, READ_POLICY_READINDEX };
enum write_mode { WRITE_MODE_SYNC, WRITE_MODE_ASYNC };

const char *read_policy_name(enum read_policy policy); /* "stale", "readindex" */
const char *write_mode_name(enum write_mode mode);     /* "sync", "async" */
bool read_policy_parse(struct bytes text, enum read_policy *out);
bool write_mode_parse(struct bytes text, enum write_mode *out);

enum { VERSION_BYTES_MAX = 31, DATA_PATH_BYTES_MAX = 4095, HOST_NAMES_BYTES_MAX = 4095 };

struct config {
  char id[NODE_ID_BYTES_MAX + 1];
  char version[VERSION_BYTES_MAX + 1];    /* version of the program, as /status reports it */
  char listen_host[HOST_BYTES_MAX + 1];   /* IP address or host name to listen on */
  uint16_t listen_port;                   /* port to listen on; 0: the system picks a free port */
  struct node_address peers[MEMBERS_MAX]; /* --peers: the founders of a new cluster, in any order */
  /* Number of peers. If there is only one peer and listen_port is 0, then peers[0].port is also 0. */
  uint8_t peers_count;
  struct node_address self;                  /* the id of this node, and the address at which others reach it */
  bool joins;                                /* --join: this node joins a cluster instead of founding one */
  bool must_stay_alone;                      /* the options name no other member, so the node adds none */
  char host_names[HOST_NAMES_BYTES_MAX + 1]; /* --host-names: separated by commas; "": none */
  char datacenter[NODE_ID_BYTES_MAX + 1];    /* --datacenter; "": the default */
  char fixed_leader[NODE_ID_BYTES_MAX + 1];  /* --fixed-leader; "": the members elect a leader */
  char data[DATA_PATH_BYTES_MAX + 1];        /* --data; "": everything in memory */
  char tls_cert[DATA_PATH_BYTES_MAX + 1];    /* --tls-cert, --tls-key, --tls-ca: PEM files; "": no TLS */
  char tls_key[DATA_PATH_BYTES_MAX + 1];
  char tls_ca[DATA_PATH_BYTES_MAX + 1];
  char tls_client_ca[DATA_PATH_BYTES_MAX + 1]; /* --tls-client-ca: PEM file; "": none */
  bool prefer_http1;                           /* --prefer-http1: a TLS client that offers HTTP/1.1 gets it */
  bool tls_required;                           /* --tls-required: connections without TLS are refused */
  bool tokens;                                 /* --tokens: requests need an access token */
  bool has_hooks;                              /* --hooks is set */
  uint64_t segment_bytes;                      /* --segment-bytes */
  uint64_t snapshot_threshold; /* --snapshot-threshold, in log entries; 0: snapshots are only taken on request */
  uint32_t heartbeat_ms;       /* --heartbeat-ms */
  uint32_t election_min_ms;    /* --election-ms: timeouts are drawn from this range */
  uint32_t election_max_ms;
  /* --failover. Without this option, real nodes are fast, and simulated nodes wait for the timeout. */
  enum { FAILOVER_UNSET, FAILOVER_FAST, FAILOVER_TIMEOUT } failover;
  uint64_t seed;      /* --seed: the seed of random timeouts and of injected faults */
  bool enable_faults; /* --enable-faults: failures of the network and the disk can be injected */
  /* --command-level: the node behaves like a version that only understands commands up to this level */
  uint32_t command_level;
  enum read_policy read_policy;
  enum write_mode write_mode;
  bool forward_writes; /* --forward-writes: writes are forwarded to the leader, and clients are not redirected */
  uint32_t async_result_ttl_seconds; /* --async-result-ttl: how long results of asynchronous writes are kept */
  uint32_t async_ops_max; /* maximum number of pending asynchronous writes plus stored results; at most ASYNC_OPS_MAX */
  uint64_t body_bytes_max;      /* --max-body-bytes */
  uint64_t data_bytes_max;      /* --max-data-bytes; 0: no quota */
  uint64_t retry_window_ms;     /* --retry-window-ms */
  uint64_t key_bytes_max;       /* --max-key-bytes */
  uint32_t txn_ops_max;         /* --max-txn-ops */
  uint64_t value_bytes_max;     /* --max-value-bytes */
  uint32_t connections_max;     /* --max-connections */
  uint32_t request_timeout_ms;  /* --request-timeout-ms: time limit to receive a request, and to respond */
  uint32_t slow_request_ms;     /* --slow-request-ms; 0: off */
  uint32_t idle_timeout_ms;     /* --idle-timeout-ms: how long a connection may be idle */
  uint64_t connections_bytes;   /* --connections-bytes: memory for requests and responses of all clients */
  uint64_t watch_history_bytes; /* --watch-history-bytes: memory for the latest changes */
  uint64_t memory_bytes_max;    /* --max-memory-bytes; 0: only the system limits the memory */
  /* Whether the user has set an option whose default gives way to a lack of memory (server/budget.h). */
  struct {
    bool body_bytes_max, connections_max, connections_bytes, watch_history_bytes;
  } is_given;
};

#endif
