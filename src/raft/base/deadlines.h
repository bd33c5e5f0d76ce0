/* Finds the waiting writes and reads whose deadline has passed. Tens of thousands of reads can wait at the same time,
 * so the search must not examine all of them. This is a hashed timing wheel (Varghese and Lauck, "Hashed and
 * Hierarchical Timing Wheels", 1987). A request is found at most DEADLINE_TICK_MS after its deadline. */
#ifndef KV_RAFT_BASE_DEADLINES_H
#define KV_RAFT_BASE_DEADLINES_H

#include "distributedkv/consensus.h"

enum { DEADLINE_TICK_MS = 20, DEADLINE_SLOTS = 256 };

/* The lists contain struct raft_wait by `due`. To remove a request, call list_remove(&wait->due). */
struct deadlines {
  uint64_t tick;                     /* the next tick to examine; tick n is at n * DEADLINE_TICK_MS */
  struct list slots[DEADLINE_SLOTS]; /* a request that is due at tick n is in slot n % DEADLINE_SLOTS */
  struct list late;                  /* the requests whose deadline has passed */
};

void deadlines_init(struct deadlines *deadlines, uint64_t now_ms);
void deadlines_add(struct deadlines *deadlines, struct raft_wait *wait); /* keeps `wait` until it is removed */
/* Returns a request whose deadline has passed, without removing it; NULL if there is none. */
struct raft_wait *deadlines_first_late(struct deadlines *deadlines, uint64_t now_ms);
/* Returns the time at which to call deadlines_first_late again, if any requests wait. */
uint64_t deadlines_next_ms(const struct deadlines *deadlines);

#endif
