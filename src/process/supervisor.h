/* Runs a command that must not outlive a deadline, such as the end of a lock's lease.
 *
 * The caller cannot guarantee this by itself, because it can be killed or stopped. So a second process, the supervisor,
 * starts the command, adopts its orphans, and keeps the deadlines. To terminate the command, the supervisor sends
 * SIGTERM to all its descendants, and later SIGKILL. Each of the two processes covers the death of the other:
 *   - If the caller dies, the supervisor terminates the command.
 *   - If the supervisor dies, the kernel kills the command, and supervisor_close kills the command's descendants.
 *
 * The command stays in the caller's process group, and so under the job control of the shell. The supervisor has a
 * session of its own, so that signals to this group do not reach it. Descendants are found in /proc. Without /proc,
 * only the command gets signals. Times are milliseconds of CLOCK_BOOTTIME, because a lease also runs out while this
 * machine is suspended. Only the loop thread may call these functions. */
#ifndef KV_PROCESS_SUPERVISOR_H
#define KV_PROCESS_SUPERVISOR_H

#include "base/status.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct supervisor;

struct supervisor_limits {
  uint64_t term_at_ms; /* when the termination begins; it cannot be cancelled */
  uint64_t grace_ms;   /* the longest time between SIGTERM and SIGKILL */
  uint64_t kill_at_ms; /* the latest time for SIGKILL */
};

struct supervisor_state {
  int exit_code;       /* of the command, once it has ended: 128 + the number if a signal ended it */
  bool has_ended;      /* the command has ended; its descendants may still run */
  bool never_ran;      /* the command could not be executed; standard error has the reason */
  bool was_signalled;  /* a signal has ended the command */
  bool was_terminated; /* the termination began before the command ended */
  bool is_gone; /* the supervisor has exited. Unless it was killed, all descendants have ended or survived SIGKILL */
};

/* Starts the command `arguments`, which is looked up in PATH. It inherits the environment and the descriptors without
 * close-on-exec, and the descriptor `input` is its standard input. If it cannot be executed, it exits with 126 or 127,
 * as in a shell. Borrows all arguments. `*out` is owned. A process can have one supervisor at a time. */
enum status supervisor_open(char *const arguments[], int input, const struct supervisor_limits *limits,
                            struct supervisor **out, struct error *err);
/* Replaces the limits. Never blocks. */
void supervisor_set_limits(struct supervisor *supervisor, const struct supervisor_limits *limits);
/* Sends SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1 or SIGUSR2 to the command, unless it has ended. */
void supervisor_signal(struct supervisor *supervisor, int number);
/* Returns a descriptor that becomes readable when the state changes. */
int supervisor_descriptor(const struct supervisor *supervisor);
/* Returns the current state. Never blocks. */
struct supervisor_state supervisor_state(struct supervisor *supervisor);
/* Ends the supervisor. Kills the descendants that still run and waits for them, unless `spares_descendants` is set. */
void supervisor_close(struct supervisor *supervisor, bool spares_descendants);

/* Returns how long the machine has been suspended, which is how far CLOCK_BOOTTIME is ahead of CLOCK_MONOTONIC. The
 * result never decreases. */
int64_t supervisor_suspended_ms(void);

/* Stores the descendants of any process in `pids`, parents first. Returns how many it has stored. */
size_t supervisor_descendants(int root, int pids[], size_t capacity);

#endif
