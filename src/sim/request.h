/* Client requests to the nodes of a simulated world, and their outcomes.
 *
 * A request goes to one node, without retries. It is passed directly to the node's DistributedKV, so HTTP is not
 * simulated. Requests come from the clients of the load (sim/load.h), and from scripts (sim_world_submit in
 * sim/world.h). */
#ifndef KV_SIM_REQUEST_H
#define KV_SIM_REQUEST_H

#include "distributedkv/distributedkv.h"

enum sim_request_kind { SIM_WRITE, SIM_GET, SIM_MGET, SIM_SCAN, SIM_WATCH, SIM_OPERATION, SIM_CHANGE };

/* A client request. sim_world_submit borrows the request, and the keys and values in it, until it returns. */
struct sim_request {
  enum sim_request_kind kind;
  struct command command;      /* WRITE: the command; the node refuses an invalid one */
  enum write_mode mode;        /* WRITE */
  struct op_id op_id;          /* OPERATION: the asynchronous write whose result is wanted */
  struct member_change change; /* CHANGE: a membership change; only the leader accepts it */
  enum read_policy policy;     /* reads */
  uint64_t min_index;          /* reads; 0: any */
  const struct bytes *keys;    /* GET, WATCH: one key; MGET: one or more; SCAN: prefix and `after` (can be empty) */
  size_t keys_count;
  bool is_prefix; /* WATCH: the key is a prefix */
  /* WATCH: if true, returns the changes after the index `after`; if false, only the current index */
  bool has_after;
  uint64_t after;       /* WATCH */
  size_t limit;         /* SCAN: maximum number of entries, 1 .. SCAN_LIMIT_MAX */
  uint64_t deadline_ms; /* timeout on the node's clock, counted from the arrival of the request */
};

enum sim_failure {
  SIM_ANSWERED,
  SIM_REFUSED, /* the node was down: the request had no effect */
  SIM_BROKEN,  /* the node went down before it responded */
  SIM_LATE     /* no response before the deadline; the request can still take effect */
};

struct sim_outcome {
  enum sim_request_kind kind;
  enum write_mode mode; /* WRITE */
  enum sim_failure failure;
  /* status from DistributedKV; STATUS_TIMEOUT for SIM_LATE, STATUS_CLOSED for other failures */
  enum status status;
  const char *why;              /* STATUS_INVALID: the error message; static */
  struct leader_hint hint;      /* STATUS_NOT_LEADER */
  struct apply_result result;   /* the result of a synchronous write, a CHANGE or a WATCH */
  struct op_id op_id;           /* the id of an asynchronous write; OPERATION: the id that was looked up */
  enum op_found op_found;       /* OPERATION */
  struct op_result operation;   /* OPERATION: the result of the asynchronous write, if it was found */
  uint64_t index;               /* the index of the write, or of the state that was read; 0: unknown */
  struct key_versions versions; /* GET */
  /* The result of a read. Numbers are little endian.
   * GET, MGET: for each key, a u32 and the value. The u32 is the length of the value plus 1; 0: the key does not exist.
   * SCAN:      for each entry, u32 length, key, u32 length, value.
   * WATCH:     for each record of the history with matching changes, u64 index, u32 length, changes (change_next). */
  struct bytes found;
  bool more; /* SCAN: more entries follow */
};

#endif
