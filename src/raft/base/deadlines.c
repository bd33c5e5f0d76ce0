#include "raft/base/deadlines.h"

/* Returns the first tick that is not before the deadline of a request. */
static uint64_t tick_of(const struct raft_wait *wait) {
  return wait->deadline_ms / DEADLINE_TICK_MS + (wait->deadline_ms % DEADLINE_TICK_MS != 0);
}

void deadlines_init(struct deadlines *deadlines, uint64_t now_ms) {
  deadlines->tick = now_ms / DEADLINE_TICK_MS;
  for (size_t i = 0; i < DEADLINE_SLOTS; i++)
    list_init(&deadlines->slots[i]);
  list_init(&deadlines->late);
}

void deadlines_add(struct deadlines *deadlines, struct raft_wait *wait) {
  uint64_t tick = tick_of(wait) > deadlines->tick ? tick_of(wait) : deadlines->tick;
  list_push_back(&deadlines->slots[tick % DEADLINE_SLOTS], &wait->due);
}

struct raft_wait *deadlines_first_late(struct deadlines *deadlines, uint64_t now_ms) {
  uint64_t now = now_ms / DEADLINE_TICK_MS;
  if (deadlines->tick + DEADLINE_SLOTS < now)
    deadlines->tick = now - DEADLINE_SLOTS; /* one rotation covers all slots */
  for (; deadlines->tick <= now; deadlines->tick++) {
    struct list *slot = &deadlines->slots[deadlines->tick % DEADLINE_SLOTS];
    for (struct list *link = slot->next, *next; link != slot; link = next) {
      next = link->next;
      if (tick_of(CONTAINER_OF(link, struct raft_wait, due)) > now) continue; /* due in a later rotation */
      list_remove(link);
      list_push_back(&deadlines->late, link);
    }
  }
  return list_empty(&deadlines->late) ? NULL : CONTAINER_OF(deadlines->late.next, struct raft_wait, due);
}

uint64_t deadlines_next_ms(const struct deadlines *deadlines) {
  return deadlines->tick * DEADLINE_TICK_MS;
}
