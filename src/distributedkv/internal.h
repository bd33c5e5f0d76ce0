/* The private state of DistributedKV. Other folders reach the state machine only through gate.h. */
#ifndef KV_DISTRIBUTEDKV_INTERNAL_H
#define KV_DISTRIBUTEDKV_INTERNAL_H

#include "distributedkv/distributedkv.h"

struct gate_state {
  struct kvsm *sm; /* keeps */
};

struct distributedkv {
  struct consensus *node; /* keeps */
  struct gate_state state;
  struct dkv_options options;
  struct opcache *cache;     /* owned */
  struct list async_pending; /* struct async_write */
  struct buffer encoded;     /* buffer for one encoded command */
};

#endif
