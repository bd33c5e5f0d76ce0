#include "base/status.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

const char *status_name(enum status status) {
  static const char *const names[] = {
      [STATUS_OK] = "ok",
      [STATUS_INVALID] = "invalid",
      [STATUS_TOO_LARGE] = "too_large",
      [STATUS_NOT_FOUND] = "not_found",
      [STATUS_NOT_LEADER] = "not_leader",
      [STATUS_NO_LEADER] = "no_leader",
      [STATUS_NO_QUORUM] = "no_quorum",
      [STATUS_REMOVED] = "removed",
      [STATUS_OVERLOADED] = "overloaded",
      [STATUS_TOO_MANY] = "too_many",
      [STATUS_TIMEOUT] = "timeout",
      [STATUS_DISK_FULL] = "disk_full",
      [STATUS_STORE_FULL] = "store_full",
      [STATUS_FOREIGN_GUEST] = "foreign_guest",
      [STATUS_ATTACHED_GUEST] = "attached_guest",
      [STATUS_CORRUPT] = "corrupt",
      [STATUS_UNSUPPORTED] = "unsupported",
      [STATUS_IO] = "io",
      [STATUS_CLOSED] = "closed",
  };
  return names[status];
}

static void drop_cut_character(char *text, size_t len) {
  while (len > 0 && (text[len - 1] & 0xC0) == 0x80)
    len--;
  if (len > 0 && (text[len - 1] & 0xC0) == 0xC0) len--;
  text[len] = '\0';
}

enum status error_set(struct error *err, enum status status, const char *format, ...) {
  if (err != NULL) {
    va_list arguments;
    va_start(arguments, format);
    int len = vsnprintf(err->text, sizeof err->text, format, arguments);
    va_end(arguments);
    if (len >= (int)sizeof err->text) drop_cut_character(err->text, sizeof err->text - 1);
  }
  return status;
}

/* strerror_r has two forms. That of glibc returns the text, and may leave the buffer unused. That of POSIX and musl
 * fills the buffer, and returns 0 or an error. */
static const char *text_of_gnu(const char *returned, const char *buffer) {
  (void)buffer;
  return returned;
}

static const char *text_of_posix(int returned, const char *buffer) {
  return returned == 0 ? buffer : "Unknown error";
}

struct errno_text errno_text(int code) {
  struct errno_text result;
  char buffer[sizeof result.text];
  const char *text = _Generic(strerror_r(code, buffer, sizeof buffer), int
                              : text_of_posix, default
                              : text_of_gnu)(strerror_r(code, buffer, sizeof buffer), buffer);
  snprintf(result.text, sizeof result.text, "%s", text);
  return result;
}
