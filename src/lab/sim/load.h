/* The clients that put load on a simulated cluster. Each client has at most one pending operation. It sends the
 * operation to one node after another until it gets a definite result:
 *
 * - If a node refuses the operation (not the leader, no leader, overloaded, disk full), the client tries another node
 *   after a pause. A client without an id gives up a refused put or cas, which must then never be applied.
 * - If the outcome is unknown, the client retries a read. A client with an id also retries a write, with the same seq.
 *   A client without an id gives up a write, and the history records an unknown outcome.
 * - After an asynchronous write, the client requests the result from the node that accepted the write. If this node
 *   does not have the result within `timeout_ms`, the outcome is unknown. */
#ifndef KV_SIM_LOAD_H
#define KV_SIM_LOAD_H

#include <stdbool.h>
#include <stdint.h>

enum { SIM_CLIENTS_MAX = 64, SIM_KEYS_MAX = 256, SIM_MGET_MAX = 4, SIM_VALUE_BYTES_MAX = 16384 };

struct sim_mix_weights {
  uint32_t put, get, cas, del, mget;
};

struct sim_load_options {
  uint32_t clients_count;  /* 1 .. SIM_CLIENTS_MAX */
  uint32_t nameless_count; /* number of clients without an id */
  uint32_t keys_count;     /* 1 .. SIM_KEYS_MAX */
  uint32_t think_us;       /* average pause between operations; a pause takes 0 .. 2 * think_us */
  uint32_t timeout_ms;     /* a client waits 0.5 to 2 times this long for a response */
  uint32_t async_ppm;
  uint32_t forward_ppm;     /* the writes that a follower should forward, instead of redirecting the client */
  bool binary_keys;         /* half of the keys are binary; with an old command level, only of those that expire */
  char headers[256];        /* header lines for all requests */
  uint32_t value_bytes_max; /* maximum size of a value: 8 .. SIM_VALUE_BYTES_MAX */
  struct sim_mix_weights mix;
};

struct sim_load_options sim_load_default(void);

#endif
