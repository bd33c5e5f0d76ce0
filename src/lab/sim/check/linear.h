/* Checks whether a history of operations is linearizable. Each key is a separate register. The algorithm is that of
 * Wing and Gong with the improvements of Lowe ("Testing for linearizability"). Values are numbers; 0 means that the
 * key does not exist. Any thread can call linear_check. */
#ifndef KV_SIM_LINEAR_H
#define KV_SIM_LINEAR_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum linear_kind {
  LINEAR_GET,    /* `saw`: the value that was read */
  LINEAR_PUT,    /* wrote `value` */
  LINEAR_CAS,    /* `saw`: 1 if the value was `expected` and `value` was written, else 0 */
  LINEAR_DELETE, /* `saw`: 1 if the key existed, else 0 */
  LINEAR_EXPIRE  /* deletes the key if its last write had the same `lease` */
};

enum linear_outcome {
  LINEAR_OK,
  LINEAR_FAIL,   /* the operation never took effect, so it is ignored */
  LINEAR_UNKNOWN /* the operation can take effect at any time after its call, or never */
};

struct linear_op {
  uint32_t client;
  uint32_t key;
  enum linear_kind kind;
  enum linear_outcome outcome;
  uint64_t value;
  uint64_t expected;
  uint64_t saw;
  uint64_t called;
  uint64_t returned; /* time of the response; only for LINEAR_OK */
  /* The order of calls and returns at equal times. If these numbers are equal too, the operations overlap. */
  uint64_t call_order, return_order;
  uint64_t id;    /* identifies the operation for the caller; the check does not use it */
  uint32_t lease; /* 0: a write whose value does not expire */
};

enum linear_verdict { LINEAR_PASS, LINEAR_VIOLATED, LINEAR_UNDECIDED };

enum { LINEAR_STATES_MAX = 8, LINEAR_PENDING_MAX = 256, LINEAR_STEPS_DEFAULT = 4000000 };

/* Explains why a history is not linearizable: no valid order of the operations gives the result of `op`. Every valid
 * order of the earlier operations ends with one of the values in `states` (at most LINEAR_STATES_MAX are kept). */
struct linear_report {
  size_t op;
  uint64_t states[LINEAR_STATES_MAX];
  size_t states_count;
  uint64_t steps;
};

/* Checks a history. Returns LINEAR_UNDECIDED if the search needs more than `steps_max` steps for all keys together, or
 * if more than LINEAR_PENDING_MAX operations with a result overlap on one key. A step is a fixed amount of work; the
 * default takes a few seconds. `report` is complete only if the result is LINEAR_VIOLATED. */
enum linear_verdict linear_check(const struct linear_op *ops, size_t ops_count, uint64_t steps_max,
                                 struct linear_report *report);

#endif
