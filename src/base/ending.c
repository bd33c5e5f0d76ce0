#include "base/ending.h"

#include <stdatomic.h>

#if defined(__SANITIZE_ADDRESS__)
#define CHECKS_LEAKS true
#elif defined(__has_feature)
#define CHECKS_LEAKS __has_feature(address_sanitizer)
#else
#define CHECKS_LEAKS false
#endif

static atomic_bool is_ending;
static _Atomic uint64_t deadline_us = UINT64_MAX;

void ending_begin(void) {
  atomic_store(&is_ending, !CHECKS_LEAKS);
}

bool ending_leaves_memory(void) {
  return atomic_load(&is_ending);
}

void ending_set_deadline_us(uint64_t at_us) {
  atomic_store(&deadline_us, at_us);
}

uint64_t ending_deadline_us(void) {
  return atomic_load(&deadline_us);
}
