#include "server/limits.h"

#include "base/memory_limit.h"
#include "kvsm/growth.h"

enum {
  UPDATE_MS = 1000,
  BASE_BYTES = 256 << 20,       /* what a node needs besides its data and its history */
  MEMORY_LOG_BYTES = 128 << 20, /* with --memory, in addition */
  BASE_EIGHTHS_MAX = 5          /* a machine below the sizing rules still takes some data */
};

static uint64_t memory_for_data(const struct server_limits *limits) {
  if (limits->memory_bytes == UINT64_MAX) return STORE_UNLIMITED;
  const bool is_in_memory = storage_is_in_memory(limits->storage);
  uint64_t base = BASE_BYTES + 2 * limits->config->watch_history_bytes + (is_in_memory ? MEMORY_LOG_BYTES : 0);
  uint64_t base_max = limits->memory_bytes / 8 * BASE_EIGHTHS_MAX;
  uint64_t bytes = limits->memory_bytes - (base < base_max ? base : base_max);
  if (!is_in_memory) return bytes;
  /* The log and the snapshots take 4 S. The rest of the data is assumed to be like the current data; at first, S = M. */
  const struct data_size size = kvsm_data_size(limits->sm);
  const double prior = 1 << 20, s_per_m = ((double)size.snapshot_bytes + prior) / ((double)size.memory_bytes + prior);
  return (uint64_t)((double)bytes * (2 + s_per_m / 4) / (2 + s_per_m / 4 + 4 * s_per_m));
}

void server_limits_update(struct server_limits *limits, uint64_t now_ms) {
  limits->current.bytes[STORE_DISK] = storage_snapshot_bytes_max(limits->storage);
  if (now_ms < limits->due_ms) return;
  limits->due_ms = now_ms + UPDATE_MS;
  memory_limit_update(&limits->memory_bytes);
  limits->current.bytes[STORE_MEMORY] = memory_for_data(limits);
  limits->current.bytes[STORE_QUOTA] = limits->config->data_bytes_max;
}
