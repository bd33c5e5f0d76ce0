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

void ending_begin(void) {
  atomic_store(&is_ending, !CHECKS_LEAKS);
}

bool ending_leaves_memory(void) {
  return atomic_load(&is_ending);
}
