/* log_event checks the level and the rate limit of the event, and formats the line on the stack. Then it keeps the
 * line in memory, and writes it to stderr. `lock` guards the static variables that are not atomic. */
#include "base/log.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "base/check.h"
#include "base/encoding.h"
#include "base/hash.h"
#include "base/journal.h"
#include "base/machine.h"

enum {
  LINE_BYTES_MAX = 4096,  /* maximum length of a line, including the newline */
  TAIL_BYTES = 64,        /* space at the end of a line for the count of dropped lines and the closing brace */
  VALUE_BYTES_MAX = 1024, /* maximum length of a field's value; longer values are truncated */
  LIMIT_EVENTS = 256,
  LIMIT_NAME_CHARS = 48, /* size of a module or event name in a rate limit; longer names are truncated */
};

_Static_assert(LINE_BYTES_MAX <= PIPE_BUF, "a write to a pipe is atomic only up to PIPE_BUF bytes");

static _Atomic(enum log_level) level_min = LOG_LEVEL_INFO;
static _Atomic(enum log_format) line_format = LOG_FORMAT_LOGFMT;
static atomic_bool audit_disabled;
static atomic_uint_fast64_t dropped_total;
static atomic_uint_fast64_t suppressed_total;

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static uint64_t dropped; /* number of dropped lines that were not yet reported in a `dropped_lines` field */

/* ---- writing without blocking ----
 *
 * Sockets support MSG_DONTWAIT. Pipes and terminals need O_NONBLOCK. This flag must not be set on the inherited
 * descriptor, because other processes can share it. So the file is opened again, with its own flags. If reopening
 * fails, or if the file is of any other type, poll checks whether the descriptor is ready for a write. */

struct sink {
  int fd;
  bool known; /* whether `device` and `inode` are set; they reveal whether `fd` now refers to a different file */
  dev_t device;
  ino_t inode;
  int own;   /* a second, non-blocking descriptor of the same file; -1: none */
  bool torn; /* only a part of the last line was written; the next write begins with a newline */
};

enum sink_result {
  SINK_TAKEN,
  SINK_FULL,  /* the line was written only in part, or not at all */
  SINK_BROKEN /* `fd` is closed, or nobody reads from the pipe or socket */
};

static bool open_again(struct sink *sink, mode_t mode) {
  bool may_block = S_ISFIFO(mode) || (S_ISCHR(mode) && isatty(sink->fd));
  if (may_block && sink->own < 0) {
    char path[32];
    snprintf(path, sizeof path, "/proc/self/fd/%d", sink->fd);
    sink->own = open(path, O_WRONLY | O_NONBLOCK | O_NOCTTY | O_CLOEXEC);
  }
  return sink->own >= 0;
}

static ssize_t sink_put(struct sink *sink, mode_t mode, struct bytes data) {
  if (S_ISSOCK(mode)) return send(sink->fd, data.data, data.len, MSG_DONTWAIT | MSG_NOSIGNAL);
  if (open_again(sink, mode)) return write(sink->own, data.data, data.len);
  struct pollfd ready = {.fd = sink->fd, .events = POLLOUT};
  if (poll(&ready, 1, 0) == 0) return 0;
  return write(sink->fd, data.data, data.len);
}

static enum sink_result sink_write(int fd, struct bytes line) {
  static struct sink sinks[] = {{.fd = STDOUT_FILENO, .own = -1}, {.fd = STDERR_FILENO, .own = -1}};
  struct sink *sink = &sinks[fd == STDERR_FILENO];
  struct stat about;
  if (fstat(fd, &about) != 0) return SINK_BROKEN;
  if (!sink->known || sink->device != about.st_dev || sink->inode != about.st_ino) {
    if (sink->own >= 0) close(sink->own);
    *sink = (struct sink){.fd = fd, .known = true, .device = about.st_dev, .inode = about.st_ino, .own = -1};
  }
  ssize_t taken = sink->torn ? sink_put(sink, about.st_mode, bytes_of("\n")) : 1;
  if (taken == 1) {
    taken = sink_put(sink, about.st_mode, line);
    sink->torn = taken > 0 && (size_t)taken < line.len;
  }
  if (taken == (ssize_t)line.len) return SINK_TAKEN;
  return taken >= 0 || errno == EAGAIN ? SINK_FULL : SINK_BROKEN;
}

/* ---- recent lines: a ring of bytes ---- */

static struct {
  char bytes[LOG_RECENT_BYTES_MAX];
  size_t first;
  size_t len;
  size_t lines_count;
} recent;

/* Adds `line` to the recent lines. `line` must end with a newline, and contain no other newline. */
static void recent_add(struct bytes line) {
  while (recent.lines_count == LOG_RECENT_LINES_MAX || recent.len + line.len > LOG_RECENT_BYTES_MAX) {
    bool ended = false;
    while (!ended) { /* removes the oldest line */
      ended = recent.bytes[recent.first] == '\n';
      recent.first = (recent.first + 1) % LOG_RECENT_BYTES_MAX;
      recent.len--;
    }
    recent.lines_count--;
  }
  size_t at = (recent.first + recent.len) % LOG_RECENT_BYTES_MAX;
  size_t before_end = LOG_RECENT_BYTES_MAX - at;
  size_t first_part = line.len < before_end ? line.len : before_end;
  memcpy(recent.bytes + at, line.data, first_part);
  memcpy(recent.bytes, line.data + first_part, line.len - first_part);
  recent.len += line.len;
  recent.lines_count++;
}

void log_append_recent(struct buffer *out) {
  pthread_mutex_lock(&lock);
  size_t before_end = LOG_RECENT_BYTES_MAX - recent.first;
  size_t first_part = recent.len < before_end ? recent.len : before_end;
  buffer_append(out, recent.bytes + recent.first, first_part);
  buffer_append(out, recent.bytes, recent.len - first_part);
  pthread_mutex_unlock(&lock);
}

/* ---- the rate limit of an event ----
 *
 * A hash of the module and the event selects an element of `limits`. If two events share an element, the newer event
 * replaces the older one. */

struct limit {
  char module[LIMIT_NAME_CHARS];
  char event[LIMIT_NAME_CHARS];
  enum log_level level;
  uint64_t end_ms;
  uint64_t lines;
  uint64_t suppressed;
};

static struct limit limits[LIMIT_EVENTS];
static size_t suppressing; /* number of elements of `limits` that have suppressed lines */

static bool limit_take(struct limit *limit, struct limit *out) {
  if (limit->suppressed == 0) return false;
  *out = *limit;
  limit->suppressed = 0;
  suppressing--;
  return true;
}

static bool limit_take_ended(uint64_t now_ms, struct limit *out) {
  for (size_t i = 0; suppressing > 0 && i < LIMIT_EVENTS; i++) {
    if (now_ms >= limits[i].end_ms && limit_take(&limits[i], out)) return true;
  }
  return false;
}

/* Returns whether the rate limit allows a line of this event now. The call can evict an old limit that has
 * suppressed lines. In that case, *replaced receives the old limit, so that the caller can report the number of these
 * lines. In all other cases, replaced->suppressed is 0. */
static bool limit_pass(enum log_level level, const char *module, const char *event, uint64_t now_ms,
                       struct limit *replaced) {
  struct limit *limit = &limits[hash64_of(bytes_of(event), hash64_of(bytes_of(module), 0)) % LIMIT_EVENTS];
  replaced->suppressed = 0;
  bool same = strncmp(limit->module, module, LIMIT_NAME_CHARS - 1) == 0 &&
              strncmp(limit->event, event, LIMIT_NAME_CHARS - 1) == 0;
  if (!same || now_ms >= limit->end_ms) {
    (void)limit_take(limit, replaced);
    *limit = (struct limit){.end_ms = now_ms + LOG_WINDOW_MS};
    snprintf(limit->module, sizeof limit->module, "%s", module);
    snprintf(limit->event, sizeof limit->event, "%s", event);
  }
  limit->level = level;
  if (limit->lines++ < LOG_BURST_LINES) return true;
  if (limit->suppressed++ == 0) suppressing++;
  return false;
}

/* ---- formatting ---- */

struct line {
  char data[LINE_BYTES_MAX];
  size_t len;
  size_t len_max; /* maximum length of the line; further text is left out, and `full` is set */
  bool full;
  bool json;
  enum log_level level;
};

static void put(struct line *line, const char *data, size_t len) {
  if (len > line->len_max - line->len) {
    line->full = true;
    return;
  }
  memcpy(line->data + line->len, data, len);
  line->len += len;
}

static void put_text(struct line *line, const char *text) {
  put(line, text, strlen(text));
}

/* Returns whether a character can control a terminal, end a line, or change the direction of text. */
static bool is_control(uint32_t point) {
  static const struct {
    uint32_t first, last;
  } ranges[] = {{0, 0x1F}, {0x7F, 0x9F}, {0x200E, 0x200F}, {0x2028, 0x202E}, {0x2066, 0x2069}, {0xFEFF, 0xFEFF}};
  for (size_t i = 0; i < sizeof ranges / sizeof ranges[0] && point >= ranges[i].first; i++)
    if (point <= ranges[i].last) return true;
  return false;
}

/* Writes the first character of valid UTF-8, and returns its length. */
static size_t put_character(struct line *line, const uint8_t *text, bool is_quoted) {
  static const char escaped[] = "\"\\\n\r\t", letters[] = "\"\\nrt";
  const size_t len = text[0] < 0x80 ? 1 : text[0] < 0xE0 ? 2 : text[0] < 0xF0 ? 3 : 4;
  uint32_t point = len == 1 ? text[0] : text[0] & (0x7FU >> len);
  for (size_t i = 1; i < len; i++)
    point = point << 6 | (text[i] & 0x3FU);
  const char *found = is_quoted && point != 0 ? strchr(escaped, text[0]) : NULL;
  if (found != NULL) {
    put(line, (char[]){'\\', letters[found - escaped]}, 2);
  } else if (is_control(point) && point != '\t') {
    char code[sizeof "\\uffffffff"];
    snprintf(code, sizeof code, "\\u%04x", (unsigned)point);
    put_text(line, code);
  } else {
    put(line, (const char *)text, len);
  }
  return len;
}

/* Writes a text with its control characters escaped as in JSON. U+FFFD replaces bytes that are not UTF-8. */
static void put_escaped(struct line *line, struct bytes text, bool is_quoted) {
  while (text.len > 0 && !line->full) {
    size_t valid = utf8_valid_prefix(text);
    for (size_t i = 0; i < valid && !line->full;)
      i += put_character(line, text.data + i, is_quoted);
    if (valid < text.len) {
      put_text(line, "\xEF\xBF\xBD");
      valid++;
    }
    text = bytes_make(text.data + valid, text.len - valid);
  }
}

/* Writes a text in quotes, in the same form for logfmt and JSON. */
static void put_quoted(struct line *line, struct bytes text) {
  put_text(line, "\"");
  put_escaped(line, text, true);
  put_text(line, "\"");
}

static bool is_bare(struct bytes text) {
  for (size_t i = 0; i < text.len; i++) {
    uint8_t c = text.data[i];
    if (c <= ' ' || c >= 0x7F || c == '"' || c == '=' || c == '\\') return false;
  }
  return text.len > 0;
}

/* A field that does not fit is left out completely, so that the line stays well-formed. */
static void add_field(struct line *line, const struct log_field *field) {
  line->full = false;
  size_t before = line->len;
  if (line->len > 0 || line->json) put_text(line, !line->json ? " " : line->len == 0 ? "{\"" : ",\"");
  put_text(line, field->key);
  put_text(line, line->json ? "\":" : "=");
  if (field->text == NULL) {
    char number[24];
    snprintf(number, sizeof number, "%llu", (unsigned long long)field->number);
    put_text(line, number);
  } else {
    struct bytes text = field->text_bytes > 0 ? bytes_make(field->text, field->text_bytes) : bytes_of(field->text);
    if (text.len > VALUE_BYTES_MAX) {
      text.len = VALUE_BYTES_MAX;
      while (text.len > 0 && (text.data[text.len] & 0xC0) == 0x80) /* avoids truncating inside a UTF-8 character */
        text.len--;
    }
    if (!line->json && is_bare(text))
      put(line, (const char *)text.data, text.len);
    else
      put_quoted(line, text);
  }
  if (line->full) line->len = before;
}

static void begin_line(struct line *line, enum log_level level, const char *module, const char *event) {
  static const char *const level_names[] = {"debug", "info", "warn", "error", [LOG_LEVEL_AUDIT] = "info"};
  line->level = level;
  line->len = 0;
  line->len_max = LINE_BYTES_MAX - TAIL_BYTES;
  line->json = level == LOG_LEVEL_AUDIT || atomic_load_explicit(&line_format, memory_order_relaxed) == LOG_FORMAT_JSON;
  uint64_t now_ms = machine_wall_ms();
  time_t seconds = (time_t)(now_ms / 1000);
  struct tm utc;
  char text[40];
  gmtime_r(&seconds, &utc);
  size_t len = strftime(text, sizeof text, "%Y-%m-%dT%H:%M:%S", &utc);
  snprintf(text + len, sizeof text - len, ".%03dZ", (int)(now_ms % 1000));
  add_field(line, &LOG_STR("ts", text));
  add_field(line, &LOG_STR("level", level_names[level]));
  add_field(line, &LOG_STR("module", module));
  add_field(line, &LOG_STR("event", event));
}

/* ---- functions whose callers hold the lock ---- */

static bool emit(const struct line *line) {
  recent_add(bytes_make(line->data, line->len));
  char prefixed[JOURNAL_PREFIX_BYTES_MAX + LINE_BYTES_MAX];
  struct bytes prefix = bytes_of(journal_prefix(line->level));
  memcpy(prefixed, prefix.data, prefix.len);
  memcpy(prefixed + prefix.len, line->data, line->len);
  if (sink_write(STDERR_FILENO, bytes_make(prefixed, prefix.len + line->len)) == SINK_TAKEN) return true;
  dropped++;
  atomic_fetch_add(&dropped_total, 1);
  return false;
}

static void end_and_emit(struct line *line) {
  line->len_max = LINE_BYTES_MAX;
  if (dropped > 0) add_field(line, &LOG_U64("dropped_lines", dropped));
  put_text(line, line->json ? "}\n" : "\n");
  if (emit(line)) dropped = 0;
}

static void emit_suppressed(const struct limit *limit) {
  struct line line;
  begin_line(&line, limit->level, limit->module, limit->event);
  add_field(&line, &LOG_U64("suppressed_lines", limit->suppressed));
  end_and_emit(&line);
}

/* Logs the number of suppressed lines for each limit whose time window has ended. Returns whether the rate limit allows
 * this event. */
static bool pass(enum log_level level, bool is_limited, const char *module, const char *event) {
  uint64_t now_ms = machine_clock_us() / 1000;
  struct limit limit;
  while (limit_take_ended(now_ms, &limit))
    emit_suppressed(&limit);
  if (!is_limited) return true;
  bool passes = limit_pass(level, module, event, now_ms, &limit);
  if (limit.suppressed > 0) emit_suppressed(&limit);
  if (!passes) atomic_fetch_add(&suppressed_total, 1);
  return passes;
}

/* ---- the interface ---- */

void log_configure(enum log_level level, enum log_format format) {
  atomic_store(&level_min, level);
  atomic_store(&line_format, format);
}

uint64_t log_dropped_total(void) {
  return atomic_load(&dropped_total);
}

uint64_t log_suppressed_total(void) {
  return atomic_load(&suppressed_total);
}

/* Gives a line to a simulated machine. The settings and the rate limits of this process do not apply to it. */
static void log_simulated(struct machine *machine, enum log_level level, const char *module, const char *event,
                          const struct log_field *fields, size_t fields_count) {
  struct line line;
  if (machine->log == NULL || level < LOG_LEVEL_INFO) return;
  begin_line(&line, level, module, event);
  for (size_t i = 0; i < fields_count; i++)
    add_field(&line, &fields[i]);
  line.len_max = LINE_BYTES_MAX;
  put_text(&line, line.json ? "}\n" : "\n");
  machine->log(machine, bytes_make(line.data, line.len));
}

static void log_event(enum log_level level, bool is_limited, const char *module, const char *event,
                      const struct log_field *fields, size_t fields_count) {
  if (machine_current() != NULL) {
    log_simulated(machine_current(), level, module, event, fields, fields_count);
    return;
  }
  if (level < atomic_load_explicit(&level_min, memory_order_relaxed)) return;
  int errno_before = errno; /* the caller may need errno after logging a failure */
  pthread_mutex_lock(&lock);
  bool passes = pass(level, is_limited, module, event);
  pthread_mutex_unlock(&lock);
  if (passes) {
    struct line line;
    begin_line(&line, level, module, event);
    for (size_t i = 0; i < fields_count; i++)
      add_field(&line, &fields[i]);
    pthread_mutex_lock(&lock);
    end_and_emit(&line);
    pthread_mutex_unlock(&lock);
  }
  errno = errno_before;
}

void log_write(enum log_level level, const char *module, const char *event, const struct log_field *fields,
               size_t fields_count) {
  log_event(level, true, module, event, fields, fields_count);
}

void log_audit(enum log_audit_type type, const char *event, const struct log_field *fields, size_t fields_count) {
  if (atomic_load(&audit_disabled) && machine_current() == NULL) return;
  log_event(LOG_LEVEL_AUDIT, type == LOG_AUDIT_REFUSAL, "audit", event, fields, fields_count);
}

void log_disable_audit(void) {
  atomic_store(&audit_disabled, true);
}

bool log_print(struct bytes line) {
  pthread_mutex_lock(&lock);
  enum sink_result result = sink_write(STDOUT_FILENO, line);
  pthread_mutex_unlock(&lock);
  return result != SINK_FULL;
}

void log_say(enum log_level level, struct bytes text) {
  pthread_mutex_lock(&lock);
  for (size_t start = 0, end; start < text.len; start = end + 1) {
    const uint8_t *newline = memchr(text.data + start, '\n', text.len - start);
    end = newline != NULL ? (size_t)(newline - text.data) : text.len;
    struct line line = {.len_max = LINE_BYTES_MAX - 1, .level = level};
    put_escaped(&line, bytes_make(text.data + start, end - start), false);
    line.data[line.len++] = '\n';
    emit(&line);
  }
  pthread_mutex_unlock(&lock);
}
