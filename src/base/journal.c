#include "base/journal.h"

#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/environment.h"

static char journal_stream[sizeof "18446744073709551615:18446744073709551615"]; /* DEVICE:INODE, or empty */

void journal_init(void) {
  struct bytes value = environment_get("JOURNAL_STREAM");
  if (value.len < sizeof journal_stream) memcpy(journal_stream, value.data, value.len);
}

static bool is_stderr_journal(void) {
  struct stat about;
  if (journal_stream[0] == '\0' || fstat(STDERR_FILENO, &about) != 0) return false;
  char stream[sizeof journal_stream];
  snprintf(stream, sizeof stream, "%ju:%ju", (uintmax_t)about.st_dev, (uintmax_t)about.st_ino);
  return strcmp(stream, journal_stream) == 0;
}

const char *journal_prefix(enum log_level level) {
  if ((level != LOG_LEVEL_WARN && level != LOG_LEVEL_ERROR) || !is_stderr_journal()) return "";
  return level == LOG_LEVEL_ERROR ? "<3>" : "<4>";
}
