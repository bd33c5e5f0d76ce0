/* A simulated cluster in virtual time. Each node is a production server, with its options, its data directory and its
 * HTTP API. The network, the disks, the clocks and the threads are simulated. Clients send requests to
 * the nodes, and checks run after every event (lab/sim/check/check.h). The same configuration, seed and calls always
 * give the same history, and the same digest of the trace.
 *
 * Time only passes inside sim_world_run and its variants. Between two runs, functions of this header inject faults;
 * usually a Lua script decides when. After a violation, no more events are handled.
 *
 * The simulator finds neither bugs in the parts that it replaces (the kernel, TLS, and without sim_config.wire the
 * transport between members) nor races between threads.
 *
 * Only one thread may use a world. */
#ifndef KV_SIM_WORLD_H
#define KV_SIM_WORLD_H

#include "base/bytes.h"
#include "base/hash.h"
#include "base/thresholds.h"
#include "distributedkv/distributedkv.h"
#include "lab/sim/check/check.h"
#include "lab/sim/check/linear.h"
#include "lab/sim/clients.h"
#include "lab/sim/disk/simdisk.h"
#include "lab/sim/load.h"
#include "lab/sim/trace.h"
#include "lab/virtual/virtual.h"
#include "raft/node.h"
#include "server/harness.h"

enum { SIM_MILLION = 1000000 }; /* rates and probabilities are in parts per million */
enum { SIM_SCALE = 256 };       /* by default, a byte of a simulation stands for this many real ones */

struct sim_net {
  uint32_t delay_us;
  uint32_t jitter_us; /* random addition to the delay: 0 .. jitter_us - 1 */
  uint32_t tail_us;   /* second random addition, with a probability of tail_ppm: 0 .. tail_us - 1 */
  uint32_t tail_ppm;
  uint32_t loss_ppm;      /* of messages; with `wire`, of packets, which TCP repeats */
  uint32_t duplicate_ppm; /* ignored with `wire` */
  uint32_t reorder_ppm;   /* fraction of messages that can overtake others; ignored with connections */
  uint32_t bandwidth;     /* bytes per second; 0: unlimited */
};

#define SIM_NET_DEFAULT ((struct sim_net){.delay_us = 200, .jitter_us = 800})

struct sim_config {
  uint8_t nodes_count;    /* 1 .. SIM_NODES_MAX */
  uint8_t founders_count; /* number of founders of the cluster, starting with n1; 0: all nodes */
  bool is_down;           /* all nodes are down at the beginning */
  uint64_t seed;
  /* The options of all nodes. Each node gets its own id, address, peers and seed. `command_level` applies only until
   * the node's first restart. */
  struct config options;
  struct server_sizes sizes;
  uint64_t thresholds[THRESHOLDS];
  uint32_t turn_us; /* upper bound for the random time of a turn; the time for its events is added */
  /* Time to read or write a byte of JSON. A byte of a log entry takes a quarter of this time. Simulations use small
   * values, so by default a byte is 256 times slower than in production: 4 kB take as long as 1 MiB does there. */
  uint32_t byte_ns;
  /* Only this many bytes of a read, a write or a message are so slow, so that a value that is really large does not
   * take seconds. The rest are SIM_SCALE times faster. 0: all bytes are slow. */
  uint32_t slow_bytes_max;
  uint32_t key_ns;       /* time for each key that the loop thread visits (machine_count_work) */
  uint32_t copy_ns;      /* time for each byte that it copies */
  uint32_t turn_work_ms; /* the run fails if these keys and bytes take longer in one turn; 0: no limit */
  uint32_t backlog_ms;   /* the run fails if a leader needs longer to apply its committed entries; 0: no limit */
  uint32_t sync_us;      /* upper bound for the random time of a sync; other disk jobs take longer */
  bool connections;      /* messages travel over connections, as in production: see network.c */
  /* Forwarded requests and their responses take the `delay_us` of their link, as Raft messages do. Its other settings
   * do not apply to them. A connection has at most 128 KiB on its way (lab/virtual/sockets.c). */
  bool delay_forwarded;
  /* The nodes use their real transport, and all their connections to each other use the TCP of tcp.c. Needs
   * `connections`. The faults of single messages (drop_next, delay_next, hold) have no effect. */
  bool wire;
  bool advertised; /* each restarted node checks whether it is a copy, as with --advertise */
  struct sim_net net;
};

struct sim_stats {
  uint64_t events;
  uint64_t messages; /* received messages */
  uint64_t commits;  /* committed entries */
  uint64_t elections;
  uint64_t leader_changes;
  uint64_t acked_writes; /* acknowledged writes; this and the next four counters only cover the load */
  uint64_t async_writes; /* number of asynchronous writes in acked_writes */
  uint64_t answered_reads;
  uint64_t operations;         /* finished operations, with any outcome */
  uint64_t unanswered;         /* requests that a client of the load or a node has not completed yet */
  uint64_t load_operations;    /* operations on keys that the load has begun; an mget counts once for each key */
  uint64_t load_gap_us;        /* the longest time between two results of the load */
  uint64_t leases_expired;     /* expired leases: the highest count among the running nodes */
  uint64_t longest_work_us;    /* the most time that one turn has spent on keys and bytes */
  uint64_t longest_backlog_us; /* the most time that a leader has needed to apply what it had committed */
  struct raft_snapshot_metrics snapshots;
  uint64_t faults[SIM_FAULTS];
};

struct sim_world;
struct sim_world *
sim_world_create(const struct sim_config *config); /* returns owned; starts the nodes, unless `is_down` */
void sim_world_destroy(struct sim_world *world);

/* Runs for `us` of virtual time, or until the event set by sim_world_stop_at. Returns false after a violation. */
bool sim_world_run(struct sim_world *world, uint64_t us);
/* Like sim_world_run, but also stops when a request of sim_world_send has ended, and then sets *ended to true. */
bool sim_world_run_until_ended(struct sim_world *world, uint64_t us, bool *ended);
/* Makes runs stop before event number `event`, counted from 1 as in sim_stats.events. 0 removes the stop. */
void sim_world_stop_at(struct sim_world *world, uint64_t event);
/* Returns whether the next event is the one set by sim_world_stop_at. */
bool sim_world_stopped(const struct sim_world *world);
/* Handles the next `events` events, even if sim_world_stop_at has set an earlier end. Returns the number of handled
 * events. This is less than `events` after a violation, or if no event occurs for a minute of virtual time. */
uint64_t sim_world_step(struct sim_world *world, uint64_t events);
uint8_t sim_world_nodes_count(const struct sim_world *world);
bool sim_world_is_wired(const struct sim_world *world); /* see sim_config.wire */
/* Returns the address of a node, borrowed. Nodes are called n1, n2, ... */
const struct node_address *sim_world_address(const struct sim_world *world, uint8_t number);
/* Returns the newest lines of a node's log, borrowed until the next run. */
struct bytes sim_world_node_log(const struct sim_world *world, uint8_t number);
/* Appends the body of GET /status without a request, so the run stays the same. Appends nothing if the node is down. */
void sim_world_append_status(struct sim_world *world, uint8_t number, struct buffer *out);
/* Returns the secret with which the console of a running node uses its API; NULL if the node has no --tokens. */
const char *sim_world_console_secret(const struct sim_world *world, uint8_t number);

enum { SIM_SKIP_MS_MAX = INT32_MAX }; /* fits into one OP_TIME */

/* Lets time pass without any event. Monotonic clocks do not show it, so no timer of a node or of a connection fires.
 * Leases age by it if sim_world_lease_time succeeds at this moment, and if that leader then commits an entry. */
void sim_world_skip(struct sim_world *world, uint32_t ms);
/* Gets the cluster time, and the first deadline of a lease (0: there is none). Returns false unless there is a leader
 * that knows the outcome of all skips. */
bool sim_world_lease_time(const struct sim_world *world, uint64_t *time_ms, uint64_t *deadline_ms);

uint64_t sim_world_now_us(const struct sim_world *world);
uint64_t sim_world_next_event_us(const struct sim_world *world);    /* UINT64_MAX: there is none */
const char *sim_world_violation(const struct sim_world *world);     /* NULL: none */
const char *sim_world_violated_rule(const struct sim_world *world); /* its name; NULL: none */
uint64_t sim_world_random(struct sim_world *world, uint64_t bound); /* returns 0 .. bound - 1 */

/* ---- views ---- */

struct sim_node_view {
  bool up;
  bool paused;
  bool faulty;           /* an injected fault makes disk calls fail, now or later */
  bool failed;           /* the node has stopped, because its disk has failed or because it runs on an older copy */
  bool is_on_copy;       /* the disk is an older copy, so the other nodes refuse this node's messages */
  bool joins;            /* the node starts as with --join */
  bool disk_full;        /* the node's log found no space for a spare segment */
  uint64_t disk_bytes;   /* size of all files */
  uint64_t memory_bytes; /* memory of the state's maps, including what views and replaced states keep */
  uint64_t memory_bytes_peak; /* its maximum, over all starts */

  /* Only valid while the node is up: */
  bool votes; /* the node knows that its newest configuration is committed, and its disk is a voter in it */
  struct raft_status status;
  struct hash128 state;
  struct leader_hint hint;
  uint64_t keys;
  uint64_t clients;
  uint64_t level;
};
void sim_world_node(struct sim_world *world, uint8_t number, struct sim_node_view *out);

/* A part of the status of a node, which is much cheaper than the whole view. The node must be up. */
struct sim_position {
  const char *role;
  uint64_t term, first_index, last_index, last_term;
};
struct sim_position sim_world_position(struct sim_world *world, uint8_t number);

enum sim_state { SIM_DOWN, SIM_UP, SIM_PAUSED, SIM_FAILED };
enum sim_state sim_world_state(const struct sim_world *world, uint8_t number);
/* The role of a node in the newest committed configuration. */
enum sim_membership {
  SIM_STRANGER,
  SIM_VOTER,
  SIM_LEARNER,
  SIM_READER,
  SIM_LOST /* the node is a member, but its disk was lost */
};
enum sim_membership sim_world_membership(struct sim_world *world, uint8_t number);
/* Returns the leader with the highest term among the nodes that are up and not paused; SIM_NO_NODE if there is none. */
uint8_t sim_world_leader(const struct sim_world *world);
/* Calls `visit` for the entries lo .. hi that are in the log of a running node. */
void sim_world_log(struct sim_world *world, uint8_t number, uint64_t lo, uint64_t hi, log_visit *visit, void *context);
/* Calls `visit` for each file of a node, which can be up or down. The files have no particular order. */
void sim_world_files(const struct sim_world *world, uint8_t number, simdisk_visit *visit, void *context);
/* Returns the bytes of log entries that node `from` has sent to node `to` so far. */
uint64_t sim_world_entry_bytes(const struct sim_world *world, uint8_t from, uint8_t to);
void sim_world_stats(const struct sim_world *world, struct sim_stats *out);
struct sim_trace *sim_world_trace(struct sim_world *world); /* borrowed */
/* Starts to record the run as JSON Lines. src/manual/reference/recording.md describes the records. */
void sim_world_record(struct sim_world *world);
/* Adds a record. `fields` is a JSON object with the fields of the record. */
void sim_world_note(struct sim_world *world, const char *kind, struct bytes fields);
/* Reads the recording from byte `after` to its end. Sets `parts` to the two pieces of this text, which are valid until
 * the next run. Returns the size of the whole recording. To limit its memory, the recorder removes the oldest records:
 * `parts` does not contain them, but the returned size includes them. */
uint64_t sim_world_recording(struct sim_world *world, uint64_t after, struct bytes parts[2]);
/* Returns the field `operation` of each record of the load, one per line, borrowed until the next run. The recorder
 * never removes these lines. */
struct bytes sim_world_recorded_operations(struct sim_world *world);
/* Returns election `number`, counted from 1, borrowed until the next run. Returns NULL if there was no such election
 * yet, or if SIM_ELECTIONS_KEPT later ones have replaced it. */
const struct sim_election *sim_world_election(const struct sim_world *world, uint64_t number);

/* ---- faults of a node; a function returns false if the node's state does not allow the fault ---- */

/* What happens to the running disk jobs of a node that goes down. */
enum sim_last_work {
  SIM_WORK_NOT_BEGUN,
  SIM_WORK_DONE,     /* the jobs complete, but the node does not notice */
  SIM_WORK_CUT_SHORT /* the jobs are interrupted after some disk calls */
};
/* Stops a node. If `power` is true, cuts its power, so unsynced writes can be lost, and unsent packets are lost. If
 * `power` is false, only kills its process. */
bool sim_world_crash(struct sim_world *world, uint8_t number, enum sim_last_work last, bool power);
/* Makes a node stop cleanly, as SIGTERM does. The node is down when it has finished. */
bool sim_world_stop(struct sim_world *world, uint8_t number);
/* Replaces the options with which nodes start from now on. Borrows `options`. */
void sim_world_configure(struct sim_world *world, const struct config *options);
/* From now on, all nodes send messages and pieces of snapshots that are as large as those of real nodes. */
void sim_world_use_production_sizes(struct sim_world *world);
/* Sets the nodes in a node's --peers, one bit each, from its next start on. 0 stands for --join. */
void sim_world_set_founders(struct sim_world *world, uint8_t number, uint8_t founders);
/* Gives a node that is down another port. */
bool sim_world_move(struct sim_world *world, uint8_t number);
/* Starts a node. Returns false and sets *why if it is already up, or if its disk is full, faulty or damaged. */
bool sim_world_restart(struct sim_world *world, uint8_t number, struct error *why);
/* Starts a node, and cuts its power after `calls` disk calls. If the start makes fewer calls, cuts the power right
 * after the start. */
bool sim_world_cut_start(struct sim_world *world, uint8_t number, uint64_t calls);
/* Replaces the disk of a node that is down with an empty one. Returns false and does nothing if:
 *   - the node is up;
 *   - `always` is false, and the cluster would not survive the loss of the disk;
 *   - `always` is true, and no other node has a disk that belongs to the cluster. */
bool sim_world_wipe(struct sim_world *world, uint8_t number, bool always);
/* Gives every node an empty disk, and runs --restore with this backup on the node `number`. The other nodes will use
 * --join. The power fails after `calls` disk calls; then the restore is repeated, unless it was complete. Returns false
 * and sets *why if a node is up, or if the restore fails. Borrows `backup`.
 *
 * The checks keep a record for each index, and a restore skips 10^12 indices. So the logs and states of the new cluster
 * are not checked, and the clients of sim_world_load must have stopped. */
bool sim_world_restore(struct sim_world *world, uint8_t number, struct bytes backup, uint64_t calls, struct error *why);
/* Replaces the disk of a node that is down with an older copy. Does so only if the cluster survives the loss of the
 * disk and the other nodes can recognize the copy. The node stops soon after its next start. */
bool sim_world_use_copy(struct sim_world *world, uint8_t number);
/* Damages a file of a node that is down (damage.h), and starts the node. Does so only if the cluster survives the loss
 * of this disk. If the start fails because of the damage, wipes the disk and starts the node again. */
bool sim_world_rot(struct sim_world *world, uint8_t number);
/* Flips a random bit in the file `name` of a node that is down, and sets *offset to the position of the changed byte.
 * Returns false if the file is missing or empty. If the node detects the damage when it starts, it cannot start until
 * its disk is wiped. */
bool sim_world_flip(struct sim_world *world, uint8_t number, const char *name, uint64_t *offset);
bool sim_world_pause(struct sim_world *world, uint8_t number);
bool sim_world_resume(struct sim_world *world, uint8_t number);
bool sim_world_transfer(struct sim_world *world, uint8_t number, uint8_t to); /* transfers the leadership */
/* Advances the clock of a non-leader to the end of its election timeout. If the node is a voter, it then asks for
 * votes. The other nodes refuse their votes as long as they hear from a leader. */
bool sim_world_campaign(struct sim_world *world, uint8_t number);
/* Sets what the checks expect of leaders from now on. Other behaviour is a violation. */
void sim_world_expect(struct sim_world *world, enum sim_expectation expectation);
/* Makes each job of the disk take 0 .. us - 1 microseconds longer, however many syncs it has. */
void sim_world_slow_disk(struct sim_world *world, uint8_t number, uint32_t us);
/* Makes each job of the disk take `us` microseconds longer for each of its syncs. */
void sim_world_sync_latency(struct sim_world *world, uint8_t number, uint32_t us);
/* Keeps the jobs of the disk from completing, or lets them continue. */
void sim_world_hang_disk(struct sim_world *world, uint8_t number, bool hangs);
/* Makes disk calls fail until the node goes down, or until its next start has failed. */
bool sim_world_fail_disk(struct sim_world *world, uint8_t number, const struct simdisk_fault *fault);
/* Takes this fault back, unless a call has already failed; then it lasts until the node has ended. */
void sim_world_repair_disk(struct sim_world *world, uint8_t number);
/* Sets the memory of a machine, from which its node derives a limit for the data; 0: unlimited. */
void sim_world_set_memory(struct sim_world *world, uint8_t number, uint64_t bytes);
/* Limits the free space of the disk to `bytes`; SIMDISK_UNLIMITED removes the limit. */
void sim_world_set_free_space(struct sim_world *world, uint8_t number, uint64_t bytes);
/* Makes the disk copy-on-write (simdisk_copy_on_write). Returns false if the node is running. */
bool sim_world_copy_on_write(struct sim_world *world, uint8_t number);
uint64_t sim_world_disk_calls(const struct sim_world *world, uint8_t number, enum simdisk_call call);
/* Sets the speed of the node's clock, in parts per million of virtual time. */
void sim_world_clock_rate(struct sim_world *world, uint8_t number, uint32_t ppm);

/* ---- faults of the network, in one direction ---- */

void sim_world_net(struct sim_world *world, uint8_t from, uint8_t to, const struct sim_net *net);
void sim_world_cut(struct sim_world *world, uint8_t from, uint8_t to);
void sim_world_reconnect(struct sim_world *world, uint8_t from, uint8_t to);
/* Drops the next message of this type (SIM_MESSAGE_TYPES: of any type). Each call drops one more message. Without
 * connections, messages that a cut blocks do not count. */
void sim_world_drop_next(struct sim_world *world, uint8_t from, uint8_t to, uint32_t type);
/* Delays the next message of this type (SIM_MESSAGE_TYPES: of any type) by `us`. With connections, later messages on
 * the same connection wait for it. */
void sim_world_delay_next(struct sim_world *world, uint8_t from, uint8_t to, uint32_t type, uint64_t us);
/* The faults of one message type that wait for a message, and whether messages of any type are being held. */
struct sim_pending {
  uint32_t drops;
  bool is_delayed, has_held;
  uint64_t sent; /* grows with the traffic of any type in this direction */
};
struct sim_pending sim_world_pending(struct sim_world *world, uint8_t from, uint8_t to, uint32_t type);
/* Holds messages of this type (SIM_MESSAGE_TYPES: of any type) until sim_world_release. Other types pass. */
void sim_world_hold(struct sim_world *world, uint8_t from, uint8_t to, uint32_t type);
void sim_world_release(struct sim_world *world, uint8_t from, uint8_t to);
/* Makes the open connection of a lane lose all further requests, without a reset. Needs sim_config.connections. If
 * `bytes` is not 0, this happens instead to each connection of the lane, at its first request of at least this size. */
void sim_world_silence(struct sim_world *world, uint8_t from, uint8_t to, enum raft_lane lane, size_t bytes);
/* Makes the open connections for forwarded requests lose all further bytes from `from` to `to`. */
void sim_world_silence_forwarding(struct sim_world *world, uint8_t from, uint8_t to);
/* Makes the open and new connections of other nodes to this node fail, and with `blocks_clients` those of clients, too.
 * The node's own connections still work. IO_VIRTUAL_OPEN ends this fault. */
void sim_world_block_incoming(struct sim_world *world, uint8_t number, enum io_virtual_entry entry,
                              bool blocks_clients);
/* Makes only the new connections of other nodes to this node fail, as a stateful firewall does. Needs `wire`. */
void sim_world_block_new(struct sim_world *world, uint8_t number, enum io_virtual_entry entry);
/* Makes the new connections of other nodes to this node reach the node `other`, as an outdated DNS record does. Those
 * of `other` itself are refused. Needs `wire`. */
void sim_world_misdirect(struct sim_world *world, uint8_t number, uint8_t other);
/* Ends all cuts, blocks, misdirections, holds, pending drops and pending delays, in all directions. Keeps the settings
 * of sim_world_net. */
void sim_world_heal(struct sim_world *world);
bool sim_world_link_down(struct sim_world *world, uint8_t number, uint8_t peer);

/* ---- clients ---- */

/* Starts the clients of the load. Returns false if there is a load already. */
bool sim_world_load(struct sim_world *world, const struct sim_load_options *options);
/* Sets the header lines that the load adds to its requests, such as a token. Returns false if there is no load, or if
 * the lines are too long. */
bool sim_world_set_load_headers(struct sim_world *world, const char *headers);
/* Stops the load: the clients finish their pending operations, and start no new ones. Returns false if there is no
 * load. */
bool sim_world_stop_load(struct sim_world *world);
/* Returns the operations of the load, except lease operations. Pending writes have an unknown outcome, and pending
 * reads are left out. Borrowed until the next run. */
const struct linear_op *sim_world_history(struct sim_world *world, size_t *count);

/* Opens a connection from the machine of the scripts to a node. Returns owned. */
struct sim_stream *sim_world_connect(struct sim_world *world, uint8_t number);
/* Limits each connection between a script and a node, in each direction. 0 removes the limit. */
void sim_world_set_client_bandwidth(struct sim_world *world, uint32_t bytes_per_ms);
/* The same for each HTTP connection of a node, which includes those for forwarded requests. */
void sim_world_set_node_bandwidth(struct sim_world *world, uint8_t number, uint32_t bytes_per_ms);
/* Sends an HTTP request of a script to a node. Borrows `request`. `done` runs during a later run, or when the world is
 * destroyed. */
void sim_world_send(struct sim_world *world, uint8_t number, const struct sim_request *request, http_client_done *done,
                    void *context);

#endif
