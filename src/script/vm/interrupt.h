/* Handles the signals of the process, and ends the process when its parent dies. SIGTERM is not handled here. While a
 * node is serving, lua/kvserver/tools/serve.lua handles SIGTERM. At any other time, SIGTERM ends the process. */
#ifndef KV_SCRIPT_INTERRUPT_H
#define KV_SCRIPT_INTERRUPT_H

#include "script/vm/vm.h"

enum { EXIT_INTERRUPTED = 130 }; /* the exit code that shells report after SIGINT */

/* Makes SIGUSR1 and SIGUSR2 have no effect, and blocks SIGHUP until signals_outlive_terminal is called. Call this first
 * in main. */
void signals_open(void);
/* Sets whether the process keeps running when its terminal closes, and unblocks SIGHUP:
 *   - true, for nodes: neither SIGHUP nor a stdout without a reader ends the process;
 *   - false, for scripts and consoles: both end the process, but nohup still protects it from SIGHUP. */
void signals_outlive_terminal(bool outlive);
/* Returns whether SIGHUP is ignored, as it is under nohup. */
bool signals_ignore_hangup(void);
/* Ends the process with the exit code `code` if it is still running after `ms` milliseconds, so that a hanging disk
 * cannot block the shutdown of a node. No data is lost: acknowledged writes are durable, and the next start repairs a
 * log that was not closed. An earlier limit stays in force. Returns the remaining time. */
uint32_t signals_end_within(uint32_t ms, int code);
/* Makes SIGINT and SIGTERM begin such a limit, with exit code 0, even while the loop is blocked. A second signal ends
 * the process at once. Call this after libuv has begun to watch both signals. */
void signals_limit_stop(uint32_t ms);
bool signals_asked_to_stop(void); /* whether one of these signals has arrived since then */
/* Ignores SIGHUP, SIGUSR1 and SIGUSR2. Call it before execve, so that these signals do not end the new program before
 * it has installed its own handlers. */
void signals_ignore(void);

/* Installs the handler of SIGINT, unless the parent process has made this process ignore SIGINT. With this handler:
 *   - SIGINT closes all resources and ends the program with EXIT_INTERRUPTED;
 *   - if a task is waiting for SIGINT (vm->interrupt_awaited), the signal wakes the task instead;
 *   - a second SIGINT ends the program at once if the loop has not handled the first one yet.
 * Scripts can replace the handler with uv.new_signal. */
void interrupt_open(struct script_vm *vm);
void interrupt_close(void);
/* Makes SIGINT end the program at once with EXIT_INTERRUPTED. Call this before a long C function that blocks the
 * loop. */
void interrupt_end_at_once(void);
/* Returns true if the loop has not handled a received SIGINT yet, or if SIGINT is ending the program. */
bool interrupt_pending(void);

/* If KVSERVER_PARENT_PID is set, makes the kernel kill this process when its parent dies. lua/kvserver/process.lua sets
 * this variable. */
void parent_follow(void);

#endif
