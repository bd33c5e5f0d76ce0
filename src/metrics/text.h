/* Writes metrics in the text format of Prometheus (version 0.0.4):
 *
 *   metrics_family(out, "kvserver_wal_batches_total", METRIC_COUNTER, "Batches written to the log.");
 *   metrics_value(out, "kvserver_wal_batches_total", NULL, 17);
 *
 * Write a family, then all of its samples, then the next family. Values are integers. Durations are given in
 * microseconds and written in seconds. */
#ifndef KV_METRICS_TEXT_H
#define KV_METRICS_TEXT_H

#include "base/bytes.h"
#include "metrics/histogram.h"

#define METRICS_CONTENT_TYPE "text/plain; version=0.0.4; charset=utf-8"

enum metric_type { METRIC_COUNTER, METRIC_GAUGE, METRIC_HISTOGRAM };

struct metric_label {
  const char *name;  /* [a-z_]+ */
  const char *value; /* UTF-8, not escaped */
};

/* Writes the HELP and TYPE lines of a metric. `help` is one sentence, without line breaks and backslashes. */
void metrics_family(struct buffer *out, const char *name, enum metric_type type, const char *help);
/* Writes one value. `labels` is an array whose last element has no name; NULL: no labels. */
void metrics_value(struct buffer *out, const char *name, const struct metric_label *labels, uint64_t value);
/* Like metrics_value, for a duration. */
void metrics_seconds(struct buffer *out, const char *name, const struct metric_label *labels, uint64_t us);
/* Like metrics_value, for a ratio. */
void metrics_thousandths(struct buffer *out, const char *name, const struct metric_label *labels, uint64_t thousandths);
/* Writes all samples of a histogram. `labels` can have at most METRIC_LABELS_MAX labels. */
enum { METRIC_LABELS_MAX = 4 };
void metrics_histogram(struct buffer *out, const char *name, const struct metric_label *labels,
                       const struct histogram *histogram);

/* These functions write a whole family that has one value or one histogram, without labels. */
void metrics_durations(struct buffer *out, const char *name, const char *help, const struct histogram *histogram);
void metrics_counter(struct buffer *out, const char *name, const char *help, uint64_t value);
void metrics_gauge(struct buffer *out, const char *name, const char *help, uint64_t value);
void metrics_ratio(struct buffer *out, const char *name, const char *help, uint32_t thousandths); /* a gauge */

#endif
