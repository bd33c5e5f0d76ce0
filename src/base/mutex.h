/* Locks and unlocks a mutex. A failure is a bug in the program, so it aborts the process. */
#ifndef KV_BASE_MUTEX_H
#define KV_BASE_MUTEX_H

#include <pthread.h>

#include "base/check.h"

static inline void mutex_lock(pthread_mutex_t *mutex) {
  CHECK(pthread_mutex_lock(mutex) == 0);
}

static inline void mutex_unlock(pthread_mutex_t *mutex) {
  CHECK(pthread_mutex_unlock(mutex) == 0);
}

#endif
