/* What a program gets from its machine, and what therefore differs between two runs: clocks and random numbers. The
 * simulator replaces the machine while it runs the code of a node, and then also gets the node's log. Any thread may
 * call these functions; a replacement applies only to the calling thread. */
#ifndef KV_BASE_MACHINE_H
#define KV_BASE_MACHINE_H

#include "base/bytes.h"

struct machine {
  uint64_t (*clock_ns)(struct machine *machine);
  uint64_t (*wall_ms)(struct machine *machine);
  uint64_t (*random)(struct machine *machine);
  void (*log)(struct machine *machine,
              struct bytes line); /* borrows the line, which ends with a newline; may be NULL */
};

/* Makes the calling thread use `machine`; NULL: the real one. Returns the previous machine, so that the caller can
 * restore it. */
struct machine *machine_use(struct machine *machine);
struct machine *machine_current(void); /* NULL: the real one */

uint64_t machine_clock_ns(void); /* monotonic time */
uint64_t machine_clock_us(void);
uint64_t machine_wall_ms(void); /* milliseconds since 1970 */
/* Returns a nonzero random number that is fit for secrets. It never depends on --seed. */
uint64_t machine_random(void);

#endif
