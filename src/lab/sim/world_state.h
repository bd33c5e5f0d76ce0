/* The internal state of a simulated world. Only the files of this folder include this header. */
#ifndef KV_SIM_WORLD_STATE_H
#define KV_SIM_WORLD_STATE_H

#include "base/list.h"
#include "base/prng.h"
#include "lab/sim/storage.h"
#include "lab/sim/trace.h"
#include "lab/sim/world.h"
#include "server/server.h"
#include "types/limits.h"

/* ---- world.c: the queue of events ---- */

enum sim_event_kind {
  SIM_MESSAGE,    /* a packet (`data`) reaches `node` */
  SIM_JOB,        /* a job of `node` (`data`: struct io_virtual_job) is complete; `number` is the start of `node` */
  SIM_WAKE,       /* the loop of `node` may have work */
  SIM_PEER_DOWN,  /* `node` notices that a connection (`data`; NULL: all) to node `number` broke */
  SIM_PEER_GONE,  /* `node` has lost a connection from node `number`, whose port refuses new ones */
  SIM_CONNECTION, /* `node` checks for a late response on a connection (`data`) to node `number` */
  SIM_BANDWIDTH,  /* the link from `node` to node `number` has transmitted a packet */
  SIM_TCP,        /* a packet or a timer (`number`) reaches an end (`data`) of a connection of `node`; see tcp.c */
  SIM_CLIENTS,    /* the loop of a machine of clients (`data`: struct sim_clients) may have work */
  SIM_CLIENT      /* a pause of client `number` of the load ends */
};

struct sim_event {
  uint64_t at_us;
  uint64_t sequence; /* unique sequence number, set by sim_events_push */
  enum sim_event_kind kind;
  uint32_t node;
  uint64_t number;
  void *data;
};

/* A binary heap, ordered by time. Events at the same time are ordered by their sequence numbers. */
struct sim_events {
  struct sim_event *heap; /* owned */
  size_t count;
  size_t capacity;
  uint64_t sequence;
};

/* Adds an event, and returns its sequence number. */
uint64_t sim_events_push(struct sim_events *events, const struct sim_event *event);
void sim_push(struct sim_world *world, uint64_t at_us, enum sim_event_kind kind, uint8_t node, uint64_t number,
              void *data);

/* ---- network.c ---- */

struct sim_packet {
  struct sim_packet *next; /* next packet in a struct sim_packets, or in the list of free packets */
  struct sim_packet *next_all;
  struct sim_exchange *exchange; /* with connections: the exchange of the packet; NULL: a new request */
  uint8_t from;                  /* the node that sends the packet */
  uint8_t to;
  bool is_free;
  bool is_empty;              /* a response without a Raft message */
  bool is_ordered;            /* without connections: the packet overtakes no other one */
  bool was_held;              /* by sim_world_hold; it counts as sent, so it survives the sender's power cut */
  uint64_t late_us;           /* an additional delay: from sim_world_delay_next, or until the packet can leave */
  uint64_t unsent_microbytes; /* in a struct sim_bottleneck: the millionths of a byte that are left to transmit */
  uint64_t record_id; /* id of the packet in the recording (lab/sim/recorder.h); 0: it has arrived, or is empty */
  struct raft_message message;
  struct buffer entries;
};

struct sim_packets {
  struct sim_packet *first, *last;
};

enum sim_exchange_state {
  SIM_EXCHANGE_SENT,
  SIM_EXCHANGE_TAKEN,    /* the receiver has the request, and has not replied yet */
  SIM_EXCHANGE_LOST,     /* the receiver went down, so there will be no response */
  SIM_EXCHANGE_ANSWERED, /* the response waits until all earlier responses are sent */
  SIM_EXCHANGE_RETURNS
};

/* A request on a connection, and its response. The receiver gets the exchange as the token for its reply. */
struct sim_exchange {
  struct sim_exchange *next; /* the next exchange on the connection, or in the list of free exchanges */
  struct sim_exchange *next_all;
  struct sim_connection *connection; /* the connection that carries the exchange; NULL: the connection broke */
  enum sim_exchange_state state;
  uint64_t sent_us;
  struct sim_packet *response; /* the response; only valid in state SIM_EXCHANGE_ANSWERED */
};

struct sim_connection {
  uint8_t from;
  uint8_t to;
  enum raft_lane lane;
  struct sim_exchange *first, *last; /* the open exchanges, in request order; NULL: none */
  struct sim_exchange *unanswered;   /* the first of them whose response is not in flight yet; NULL: none */
  uint64_t progress_us;              /* when a request was last seen to advance, or a response arrived */
  uint64_t newest_us[2];             /* arrival times of the newest request and of the newest response */
  uint64_t peer_start;               /* start number of `to` when the first request arrived; 0: none has arrived */
  uint64_t look;      /* sequence number of the SIM_CONNECTION event that checks for a late response; 0: none */
  bool is_reset;      /* `to` has reset the connection; `from` notices this at the next SIM_CONNECTION event */
  bool is_silent;     /* the open connection loses all further requests */
  size_t fatal_bytes; /* a request of this size makes any connection of this lane silent; 0: no size does */
  uint32_t failures;
  uint64_t retry_us;
};

enum {
  SIM_HEAD_BYTES = 200,      /* size of a message without its entries */
  SIM_FLOWS = RAFT_LANES + 1 /* the requests of each lane, and all replies */
};

/* The packets that wait for the bandwidth of a link (bandwidth.c). */
struct sim_bottleneck {
  struct sim_packets queues[SIM_FLOWS];
  uint64_t updated_us;       /* the time up to which the first packets were transmitted */
  uint64_t bytes_per_second; /* the rate since then; 0 during a cut */
  uint64_t event;            /* sequence number of the next SIM_BANDWIDTH event; 0: none */
};

/* The link from one node to another. */
struct sim_direction {
  struct sim_net net;
  struct sim_bottleneck bottleneck;
  uint64_t entry_bytes;
  uint64_t sent; /* grows with each message, and with each packet that a cut blocks */
  bool is_cut;
  uint64_t cut_at_us;
  struct sim_packets stopped;                    /* with connections: packets that the cut blocks */
  uint32_t drop_next[SIM_MESSAGE_TYPES + 1];     /* number of messages to drop, by type; the last element: any type */
  uint64_t delay_next_us[SIM_MESSAGE_TYPES + 1]; /* delay of the next message, by type, as in drop_next; 0: none */
  /* bit mask of the held message types (1 << type); bit SIM_MESSAGE_TYPES means all types */
  uint32_t held_types;
  struct sim_packets held;
  uint64_t ordered_at_us; /* latest arrival time of the messages that must not overtake others */
  uint64_t newest_at_us;
  uint64_t free_us; /* with `wire`: when the link has transmitted the packets that it has got so far */
};

void sim_net_init(struct sim_world *world);
void sim_net_deinit(struct sim_world *world);
extern const struct raft_transport_ops sim_transport_ops;
/* Shows a message that leaves its sender to the checks and the recorder. Returns its id in the recording. */
uint64_t sim_net_note_sent(struct sim_world *world, uint8_t from, uint8_t to, const struct raft_message *message,
                           struct bytes entries);
uint64_t sim_draw_delay(struct sim_world *world, const struct sim_direction *direction);
void sim_packet_free(struct sim_world *world, struct sim_packet *packet);
void sim_packets_add(struct sim_packets *packets, struct sim_packet *packet);
struct sim_packet *sim_packets_take(struct sim_packets *packets); /* returns NULL if there is none */
/* Lets a transmitted packet arrive after the delay of its link. */
void sim_packet_travel(struct sim_world *world, struct sim_packet *packet);
/* Loses a packet, and its exchange if it has one. */
void sim_packet_discard(struct sim_world *world, struct sim_packet *packet);
/* Returns false if the packet contains no message for the node. Sets *token for raft_node_receive. */
bool sim_packet_receive(struct sim_node *node, struct sim_packet *packet, void **token);
void sim_packet_drop(struct sim_world *world, struct sim_packet *packet);
/* Handles a SIM_CONNECTION event. Returns true if the sender now notices that the connection broke. */
bool sim_connection_look(struct sim_world *world, const struct sim_event *event);
/* Loses the packets that wait in the kernel of a machine. Call this after its node has stopped. */
void sim_net_cut_power(struct sim_world *world, uint8_t number);
void sim_connections_end(struct sim_world *world, uint8_t number);
/* With --failover fast, lets `observer` find that the port of node `number` refuses connections. */
void sim_connections_refuse(struct sim_world *world, uint8_t number, uint8_t observer);
/* Resets the connections from node `from` to node `to`. If `from` waits for a response, it soon notices the reset. */
void sim_connections_reset(struct sim_world *world, uint8_t from, uint8_t to);

/* ---- tcp.c ---- */

struct io_wire *sim_tcp_dial(struct io_host *host, uint32_t address, uint16_t port, struct io_socket *socket);
void sim_tcp_event(const struct sim_event *event);
/* Makes a machine forget its connections without telling their other ends. Call this before its node stops. */
void sim_tcp_cut_power(struct sim_world *world, uint8_t number);
/* Resets both ends of the open connections that node `from` has made to node `to`. */
void sim_tcp_reset(struct sim_world *world, uint8_t from, uint8_t to);
/* Makes the open connections of a lane lose all further packets. RAFT_LANES stands for those without a lane. */
void sim_tcp_silence(struct sim_world *world, uint8_t from, uint8_t to, enum raft_lane lane);
void sim_tcp_deinit(struct sim_world *world);

/* ---- wiretap.c ---- */

extern const struct raft_transport_ops sim_wiretap_ops;
void sim_wiretap_received(struct sim_node *node, const struct raft_message *message, void *token);
/* Notes that a node has closed the connection of a lane, so that its open requests get no reply. They can still
 * arrive, until sim_wiretap_lose gets the same `connection`. */
void sim_wiretap_closed(struct sim_node *node, uint8_t peer, enum raft_lane lane, const void *connection);
/* Records the requests of a closed connection as lost. NULL stands for all other requests of the node. */
void sim_wiretap_lose(struct sim_node *caller, const void *connection);
void sim_wiretap_deinit(struct sim_world *world);

/* ---- bandwidth.c ---- */

/* Calls sim_packet_travel when the link has transmitted the packet. */
void sim_bandwidth_send(struct sim_world *world, struct sim_packet *packet);
/* Call this after the bandwidth of a link has changed, and after a cut has begun or ended. */
void sim_bandwidth_update(struct sim_world *world, uint8_t from, uint8_t to);
void sim_bandwidth_event(struct sim_world *world, const struct sim_event *event);
/* Returns whether the link is transmitting the oldest request of a connection. */
bool sim_bandwidth_is_uploading(const struct sim_world *world, const struct sim_connection *connection);

/* ---- node.c ---- */

/* An older copy of a node's disk. */
struct sim_copy {
  struct simdisk *files;    /* the files of the copy; owned; NULL: there is no copy */
  struct sim_ledger ledger; /* the ledger of the copy; describes only durable data */
  uint64_t disk;            /* the number of the disk */
  uint32_t starts;
};

/* A node's monotonic clock. It begins at a random time. Its speed is `rate_ppm` parts per million of virtual time. */
struct sim_clock {
  uint64_t base_us;
  uint64_t base_local_us; /* the time that the clock showed at the virtual time base_us */
  uint64_t rate_ppm;
};

enum {
  SIM_JOBS_MAX = 4 * SIM_NODES_MAX,
  SIM_NETWORK = 10 << 24, /* 10.0.0.0; node n1 has the address 10.0.0.1 */
  SIM_PORT = 7000         /* the port of each node until it moves */
};

struct sim_job {
  struct io_virtual_job *job;
  bool is_urgent;
  bool has_run; /* the job has taken effect, and waits for the latency of its syncs */
  bool hangs;   /* the job is due, but the disk hangs */
};

/* The measurement of the committed work that a leader has not applied (work.c). */
struct sim_backlog {
  uint64_t applied_term; /* the term of the last applied entry */
  uint64_t index;        /* the commit index at the beginning of the measurement; 0: there is none */
  uint64_t since_us;     /* the time that the node had spent on applying by then */
};

/* Where the bytes of a read came from (tcp.c). */
struct sim_read {
  const void *connection; /* only for comparisons; it may have been freed */
  uint8_t peer;
};

struct sim_node {
  struct sim_world *world;
  uint8_t number;
  bool up;
  /* True if the machine has power. Without power, the machine of a stopped node cannot refuse connections. */
  bool has_power;
  enum io_virtual_entry incoming; /* see sim_world_block_incoming */
  bool blocks_clients;
  enum io_virtual_entry new_connections; /* see sim_world_block_new */
  struct sim_node *misdirected_to;       /* see sim_world_misdirect; NULL: its address leads to this node */
  bool paused;
  uint64_t start; /* number of the current start, from 1; keeps counting when the disk is replaced */
  struct sim_clock clock;
  struct node_address address;
  uint64_t disk; /* the number of the node's disk, from sim_disk_make */
  /* The nodes that this node's --peers lists, one bit each; 0: the node was started with --join. Only used if the disk
   * is empty. */
  uint8_t founders;
  bool is_on_copy;      /* the node's disk was replaced with the older copy */
  uint32_t copy_starts; /* number of starts since then */
  struct sim_copy copy;
  struct simdisk *next_copy;     /* a clone of the disk; becomes `copy` if the start succeeds; NULL: none */
  struct sim_ledger next_ledger; /* describes next_copy */
  struct machine machine;
  struct io_host host;
  struct server_harness harness;
  struct buffer log; /* the newest lines of the node's log, of all its starts */
  struct raft_transport transport;
  struct sim_storage storage;
  uint32_t slow_disk_us;
  uint32_t sync_latency_us;
  uint64_t job_syncs; /* while a job runs: the syncs of the disk before it; otherwise UINT64_MAX */
  bool disk_hangs;

  /* The following members are valid while the node is up. */
  struct io_loop *loop;                  /* owned */
  struct server *server;                 /* owned */
  struct kvsm *sm;                       /* of `server` */
  struct raft_node *raft;                /* of `server` */
  struct raft_transport *real_transport; /* of `server`; only with sim_config.wire */
  struct sim_read last_read;
  bool is_stopping; /* the node has got a signal */
  bool has_stopped; /* the server is ready to exit */
  uint64_t tokens;  /* number of unanswered requests from other members */
  struct sim_job jobs[SIM_JOBS_MAX];
  uint32_t jobs_count;
  uint64_t busy_until_us;
  uint64_t spent_us;     /* processing time in the current turn */
  struct buffer waiting; /* struct sim_event: events for the next turn */
  uint64_t wake_us;      /* time of the next SIM_WAKE; UINT64_MAX: none */
  uint64_t wake;         /* its sequence number */
  uint64_t seen_state;   /* role, term and leader in the newest trace record */
  struct sim_backlog backlog;
};

void sim_node_init(struct sim_world *world, uint8_t number);
void sim_node_deinit(struct sim_node *node);
/* Starts a node that is down. After an error, the node stays down. Returns STATUS_INVALID if no crash can explain the
 * state on its disk. Other errors come from server_open. */
/* Adds to the options of all nodes what an operator would give to this one. */
void sim_node_configure(const struct sim_node *node, struct config *config);
enum status sim_node_start(struct sim_node *node, struct error *err);
void sim_node_signal(struct sim_node *node); /* makes the server stop cleanly, as SIGTERM does */
void sim_node_stop(struct sim_node *node, enum sim_last_work last);
void sim_node_event(struct sim_node *node, const struct sim_event *event);
uint64_t sim_node_now_ms(const struct sim_node *node);
/* Schedules the node's next turn. Call this after anything outside of a turn that gives its loop work. */
void sim_node_schedule(struct sim_node *node);
void sim_node_hang_disk(struct sim_node *node, bool hangs);
void sim_node_resume(struct sim_node *node, enum io_virtual_turn first_turn);
void sim_node_set_rate(struct sim_node *node, uint64_t rate_ppm);
/* Advances the node's clock to `local_ms`. Has no effect if the clock already shows a later time. */
void sim_node_set_clock(struct sim_node *node, uint64_t local_ms);

/* ---- work.c ---- */

uint64_t sim_work_us(const struct sim_node *node); /* the time for the counted work of the current turn so far */
void sim_work_check(struct sim_node *node);        /* call this at the end of each turn */

/* ---- loss.c ---- */

/* Returns whether the cluster survives the loss of the disk of this node. */
bool sim_may_lose_disk(struct sim_world *world, uint8_t number);
/* Returns whether the disk of at least one other node belongs to the cluster. */
bool sim_is_disk_left(const struct sim_world *world, uint8_t number);
/* Returns whether all other nodes would recognize the older copy of this node's disk, because they know a later
 * start. Also returns false if the node could lead with this copy without the other nodes. */
bool sim_is_copy_known(struct sim_world *world, uint8_t number);

/* ---- load.c ---- */

struct sim_load;
void sim_load_destroy(struct sim_load *load);
void sim_load_wake(struct sim_world *world, const struct sim_event *event);
/* Records the operations that have not ended, with their attempts so far. */
void sim_load_record_pending(const struct sim_load *load);
void sim_load_stats(const struct sim_load *load, struct sim_stats *out);

/* ---- recorder.c ---- */

enum sim_recorded_field {
  SIM_RECORDED_STATE, /* an enum sim_state */
  SIM_RECORDED_ROLE,
  SIM_RECORDED_TERM,
  SIM_RECORDED_VOTE,
  SIM_RECORDED_LEADER,
  SIM_RECORDED_COMMIT,
  SIM_RECORDED_APPLIED,
  SIM_RECORDED_DURABLE,
  SIM_RECORDED_FIRST,
  SIM_RECORDED_SNAPSHOT,
  SIM_RECORDED_FIELDS
};

/* What the newest records say about a node. */
struct sim_recorded_node {
  bool is_known; /* the node has been recorded; if false, the next record must be complete */
  uint64_t fields[SIM_RECORDED_FIELDS];
  uint64_t *terms; /* owned; the terms of the log entries 1 .. terms_count */
  uint64_t terms_count, terms_capacity;
  uint64_t chain;   /* hash of the log up to terms_count (struct sim_link) */
  uint64_t members; /* chain hash of the entry that contains the configuration in force; 0: none */
};

struct sim_recorder {
  bool is_on;
  bool has_violation;
  uint64_t messages_count; /* number of messages, including those sent while the recorder is off */
  struct buffer older, newer;
  struct buffer operations; /* see sim_world_recorded_operations */
  uint64_t removed_bytes;
  struct sim_recorded_node nodes[SIM_NODES_MAX];
};

/* ---- skip.c ---- */

struct sim_skips {
  uint64_t total_us;
  uint64_t term;    /* of the leader that has got the last skip */
  uint64_t time_ms; /* the cluster time that shows that this leader has applied it */
};

/* ---- the world ---- */

struct sim_world {
  struct sim_config config;
  uint64_t now_us; /* the time of events and of monotonic clocks, which lacks `skips.total_us` */
  struct sim_skips skips;
  struct sim_events events;
  struct sim_trace trace;
  struct sim_check check;
  struct prng net_random, disk_random, node_random, load_random, policy_random;
  struct sim_node nodes[SIM_NODES_MAX];
  struct sim_direction directions[SIM_NODES_MAX][SIM_NODES_MAX];               /* [from][to] */
  struct sim_connection connections[SIM_NODES_MAX][SIM_NODES_MAX][RAFT_LANES]; /* [from][to] */
  struct sim_exchange *exchanges_free;
  struct sim_exchange *exchanges_all; /* owned */
  struct sim_packet *packets_free;
  struct sim_packet *packets_all; /* owned */
  struct list tcp_connections;    /* of tcp.c; owned */
  struct list calls;              /* of wiretap.c; owned */
  uint64_t events_count;
  uint64_t stop_at; /* number of the event before which runs stop; 0: none */
  uint64_t messages_count;
  uint64_t faults[SIM_FAULTS];
  uint64_t longest_work_us, longest_backlog_us; /* see struct sim_stats */
  struct raft_snapshot_metrics snapshots;       /* snapshot metrics, summed over the earlier starts of all nodes */
  struct io_network network;
  struct sim_clients scripts; /* the machine from which scripts send requests */
  struct sim_load *load;      /* owned; NULL: no load */
  bool has_news;              /* a request of a script has ended during this run */
  struct sim_recorder recorder;
};

void sim_snapshots_add(struct raft_snapshot_metrics *sum, const struct raft_snapshot_metrics *counts);
void sim_fault_count(struct sim_world *world, enum sim_fault fault, uint8_t node, uint8_t peer, uint64_t value);

static inline void sim_event_begin(struct sim_world *world) {
  world->trace.event = ++world->events_count;
}

static inline void sim_trace(struct sim_world *world, struct sim_trace_record record) {
  record.at_us = sim_world_now_us(world);
  sim_trace_add(&world->trace, &record);
}

static inline bool sim_chance(struct prng *random, uint32_t ppm) {
  return ppm > 0 && prng_below(random, SIM_MILLION) < ppm;
}

/* Returns a random number from 0 to bound - 1; 0 if `bound` is 0. */
static inline uint64_t sim_below(struct prng *random, uint64_t bound) {
  return bound == 0 ? 0 : prng_below(random, bound);
}

#endif
