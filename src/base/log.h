/* The log of the process: one line per event on stderr, as logfmt or JSON. Any thread may write to it.
 *
 *   LOG_INFO("server", "ready", LOG_STR("listen", text), LOG_U64("port", port));
 *
 * Logging never blocks. A line that cannot be written at once, for example because a pipe is full, is dropped. The
 * next line that is written has a field with the number of dropped lines. The most recent lines also stay in memory,
 * including dropped ones.
 *
 * Each event writes at most LOG_BURST_LINES lines within LOG_WINDOW_MS. Further lines are suppressed, and a later line
 * of the same event reports how many were suppressed.
 *
 * The lines of the audit log (log_audit) are always JSON, and are written regardless of the log level. */
#ifndef KV_BASE_LOG_H
#define KV_BASE_LOG_H

#include "base/bytes.h"

enum {
  LOG_RECENT_LINES_MAX = 1000,
  LOG_RECENT_BYTES_MAX = 1 << 18,
  LOG_BURST_LINES = 100,
  LOG_WINDOW_MS = 10000,
};

enum log_level {
  LOG_LEVEL_DEBUG,
  LOG_LEVEL_INFO,
  LOG_LEVEL_WARN,
  LOG_LEVEL_ERROR,
  LOG_LEVEL_AUDIT, /* private: used by log_audit; its lines show the level "info" */
  LOG_LEVEL_NONE   /* for log_configure: no line is written */
};
enum log_format { LOG_FORMAT_LOGFMT, LOG_FORMAT_JSON };

struct log_field {
  const char *key;   /* static, [a-z_]+ */
  const char *text;  /* a C string, or NULL when the value is a number */
  size_t text_bytes; /* unless 0, the length of a text that can contain NUL, and need not end with one */
  uint64_t number;
};
#define LOG_STR(k, v) ((struct log_field){.key = (k), .text = (v)})
#define LOG_U64(k, v) ((struct log_field){.key = (k), .number = (uint64_t)(v)})
static inline struct log_field log_field_of_bytes(const char *key, struct bytes text) {
  return (struct log_field){.key = key, .text = text.len > 0 ? (const char *)text.data : "", .text_bytes = text.len};
}

void log_configure(enum log_level level, enum log_format format);
void log_write(enum log_level level, const char *module, const char *event, const struct log_field *fields,
               size_t fields_count);

/* The type of an audit line. The rate limit applies to refusals, because any client can cause them. Lines about
 * administrative actions are never suppressed. */
enum log_audit_type { LOG_AUDIT_ACT, LOG_AUDIT_REFUSAL };
/* Writes an audit line: a log line whose module is "audit". */
void log_audit(enum log_audit_type type, const char *event, const struct log_field *fields, size_t fields_count);
/* Turns the audit log off for the rest of the process. This is for processes that run nodes only to test them. */
void log_disable_audit(void);

/* Appends the most recent lines, oldest first, each with its newline. */
void log_append_recent(struct buffer *out);
uint64_t log_dropped_total(void);
uint64_t log_suppressed_total(void);
/* Writes text to stderr as it is, without a level or a timestamp. Lines are truncated to 4 KiB, and dropped if they
 * cannot be written at once. `level` only sets their priority in the journal (base/journal.h). Borrows `text`. */
void log_say(enum log_level level, struct bytes text);
/* Writes `line`, which must end with a newline, to stdout. Returns false if stdout is full: try again later. */
bool log_print(struct bytes line);

#define LOG_AT(level, module, event, ...)                                                                              \
  log_write((level), (module), (event), (struct log_field[]){__VA_ARGS__},                                             \
            sizeof((struct log_field[]){__VA_ARGS__}) / sizeof(struct log_field))
#define LOG_DEBUG(module, event, ...) LOG_AT(LOG_LEVEL_DEBUG, module, event, __VA_ARGS__)
#define LOG_INFO(module, event, ...)  LOG_AT(LOG_LEVEL_INFO, module, event, __VA_ARGS__)
#define LOG_WARN(module, event, ...)  LOG_AT(LOG_LEVEL_WARN, module, event, __VA_ARGS__)
#define LOG_ERROR(module, event, ...) LOG_AT(LOG_LEVEL_ERROR, module, event, __VA_ARGS__)

#endif
