#include "base/machine.h"

#include <sys/random.h>
#include <time.h>

#include "base/check.h"
#include "base/time_units.h"

_Thread_local struct machine *machine_of_thread;

struct machine *machine_use(struct machine *machine) {
  struct machine *previous = machine_of_thread;
  machine_of_thread = machine;
  return previous;
}

static uint64_t read_clock_ns(clockid_t clock) {
  struct timespec now;
  CHECK(clock_gettime(clock, &now) == 0);
  return (uint64_t)now.tv_sec * NS_PER_SECOND + (uint64_t)now.tv_nsec;
}

uint64_t machine_clock_ns(void) {
  struct machine *current = machine_current();
  return current != NULL ? current->clock_ns(current) : read_clock_ns(CLOCK_MONOTONIC);
}

uint64_t machine_clock_us(void) {
  return machine_clock_ns() / NS_PER_US;
}

uint64_t machine_wall_ms(void) {
  struct machine *current = machine_current();
  return current != NULL ? current->wall_ms(current) : read_clock_ns(CLOCK_REALTIME) / NS_PER_MS;
}

uint64_t machine_random(void) {
  struct machine *current = machine_current();
  uint64_t number;
  if (current != NULL)
    number = current->random(current);
  else
    CHECK(getrandom(&number, sizeof number, 0) == (ssize_t)sizeof number);
  return number != 0 ? number : 1;
}
