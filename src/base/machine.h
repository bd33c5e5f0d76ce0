/* What a program gets from its machine, and what therefore differs between two runs: clocks and random numbers. The
 * simulator replaces the machine while it runs the code of a node. It then also gets the node's log, counts its work,
 * and sets its thresholds. Any thread may call these functions; a replacement applies only to the calling thread. */
#ifndef KV_BASE_MACHINE_H
#define KV_BASE_MACHINE_H

#include "base/bytes.h"

struct machine_work {
  uint64_t keys;  /* keys that were searched, visited or freed */
  uint64_t bytes; /* bytes that were copied */
};

struct machine {
  uint64_t (*clock_ns)(struct machine *machine);
  uint64_t (*wall_ms)(struct machine *machine);
  uint64_t (*random)(struct machine *machine);
  void (*log)(struct machine *machine,
              struct bytes line); /* borrows the line, which ends with a newline; may be NULL */
  const uint64_t *thresholds;     /* indexed by enum threshold (base/thresholds.h); NULL: those of production */
  struct machine_work work;
  int64_t memory_bytes, memory_bytes_peak; /* see machine_count_memory */
  uint64_t memory_bytes_max;               /* see base/memory_limit.h; 0: no limit */
  uint64_t skipped_ms;                     /* see machine_take_skipped_ms */
  bool has_skipped;                        /* see machine_has_skipped */
};

extern _Thread_local struct machine *machine_of_thread; /* only for the functions of this header */

/* Makes the calling thread use `machine`; NULL: the real one. Returns the previous machine, so that the caller can
 * restore it. */
struct machine *machine_use(struct machine *machine);

/* Returns NULL for the real machine. */
static inline struct machine *machine_current(void) {
  return machine_of_thread;
}

/* Reports work whose amount depends on the size of the data. A simulated machine advances its clock for this work, so
 * that time slices end. The real machine ignores the call. */
static inline void machine_count_work(uint64_t keys, uint64_t bytes) {
  struct machine *machine = machine_of_thread;
  if (machine == NULL) return;
  machine->work.keys += keys;
  machine->work.bytes += bytes;
}

/* Reports memory for the data of the state: a positive number when it is allocated, a negative one when it is freed.
 * The real machine ignores the call. */
static inline void machine_count_memory(int64_t bytes) {
  struct machine *machine = machine_of_thread;
  if (machine == NULL) return;
  machine->memory_bytes += bytes;
  if (machine->memory_bytes > machine->memory_bytes_peak) machine->memory_bytes_peak = machine->memory_bytes;
}

/* Returns the time that the simulator has skipped since the last call. The monotonic clock does not show this time. The
 * real machine skips none. */
static inline uint64_t machine_take_skipped_ms(void) {
  struct machine *machine = machine_of_thread;
  if (machine == NULL) return 0;
  const uint64_t ms = machine->skipped_ms;
  machine->skipped_ms = 0;
  return ms;
}

/* Returns whether this machine is part of a simulation that has skipped time. */
static inline bool machine_has_skipped(void) {
  return machine_of_thread != NULL && machine_of_thread->has_skipped;
}

uint64_t machine_clock_ns(void); /* monotonic time */
uint64_t machine_clock_us(void);
uint64_t machine_wall_ms(void); /* milliseconds since 1970 */
/* Returns a nonzero random number that is fit for secrets. It never depends on --seed. */
uint64_t machine_random(void);

#endif
