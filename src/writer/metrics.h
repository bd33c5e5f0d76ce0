/* Counts the decisions of the writer since the start of the node. Only the loop thread uses these counters. */
#ifndef KV_WRITER_METRICS_H
#define KV_WRITER_METRICS_H

#include <stdint.h>

#include "base/status.h"

struct writer_metrics {
  uint64_t accepted;
  uint64_t held;       /* number of writes that were held back */
  uint64_t overloaded; /* number of writes that were refused with STATUS_OVERLOADED */
  uint64_t disk_full;  /* number of writes that were refused because of a full disk */
  uint64_t store_full; /* number of writes that were refused with STATUS_STORE_FULL */
};

static inline void writer_count_refused(struct writer_metrics *metrics, enum status status, uint64_t count) {
  if (status == STATUS_OVERLOADED) metrics->overloaded += count;
  if (status == STATUS_DISK_FULL) metrics->disk_full += count;
  if (status == STATUS_STORE_FULL) metrics->store_full += count;
}

#endif
