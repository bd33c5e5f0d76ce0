/* Priorities for the journal of systemd. The journal files a line of stderr as "info", unless the line begins with a
 * syslog priority such as <3> (sd-daemon(3)). Without this prefix, `journalctl -p warning` would show no problem.
 *
 * A process with a redirected stderr inherits JOURNAL_STREAM, too. So stderr counts as the journal only while it has
 * the device and the inode that this variable names (systemd.exec(5)). */
#ifndef KV_BASE_JOURNAL_H
#define KV_BASE_JOURNAL_H

#include "base/log.h"

enum { JOURNAL_PREFIX_BYTES_MAX = 3 };

/* Reads JOURNAL_STREAM. Call this before other threads start. */
void journal_init(void);
/* Returns the static prefix for a line on stderr. It is empty unless the line is a warning or an error, and stderr is
 * the journal. Does not allocate or lock, and any thread may call it. */
const char *journal_prefix(enum log_level level);

#endif
