/* The recording of a simulated run: JSON Lines that a web page can show (src/manual/reference/recording.md).
 *
 * The functions only read the state of the world, and do nothing unless the recorder is on. So a recorded run has the
 * same history and digest as one that is not recorded. The recorder limits its memory: it removes the oldest records.
 * The remaining recording always begins with the complete state of each node. */
#ifndef KV_SIM_RECORDER_H
#define KV_SIM_RECORDER_H

#include "lab/sim/world_state.h"

/* One HTTP request of an operation. */
struct sim_attempt {
  uint64_t at_us;
  uint8_t node;
  char response[23]; /* "ok", an err_code, "connect", "closed" or "timeout"; empty: none yet */
};

/* Reserves an id for a message that leaves its sender, and records the message. */
uint64_t sim_record_sent(struct sim_world *world, uint8_t from, uint8_t to, const struct raft_message *message);
void sim_record_received(struct sim_world *world, uint64_t id);
void sim_record_lost(struct sim_world *world, uint64_t id, const char *why);
/* Records what has changed in the state of a node. */
void sim_record_node(struct sim_world *world, uint8_t number);
/* Records an entry that a leader has created. */
void sim_record_entry(struct sim_world *world, uint8_t number, const struct log_entry *entry);

/* An operation of the load, with the texts that its client has sent and received. */
struct sim_recorded_operation {
  const struct linear_op *op;
  struct bytes key;
  bool has_ended;
  uint8_t node;                      /* the node that responded, or SIM_NO_NODE */
  uint64_t seq, batch, modified;     /* 0: none */
  struct bytes value, expected, saw; /* empty: none */
  const struct sim_attempt *attempts;
  size_t attempts_count;
};

/* Records that an operation of the load begins or ends. Both records have the same id. Borrows `operation`. */
void sim_record_operation(struct sim_world *world, const struct sim_recorded_operation *operation);
/* Records a violation, if there is one, and the state of all nodes at this moment. The simulator still finishes the
 * current event, but the recorder ignores everything that happens after the violation. */
void sim_record_violation(struct sim_world *world);
void sim_record_fault(struct sim_world *world, const char *name, uint8_t node, uint8_t peer, uint64_t value);
void sim_recorder_deinit(struct sim_recorder *recorder);

#endif
