/* Handles the signals of the process, and ends the process when its parent dies. A serving node handles SIGINT and
 * SIGTERM in lua/kvserver/tools/serve.lua. SIGINT, SIGTERM and SIGHUP end all other uses of the program in one way:
 *   1. All tasks are cancelled. Their `<close>` handlers run, and can wait, for example to release a lock.
 *   2. The VM closes, which kills the remaining child processes.
 *   3. The unfinished files are removed.
 *   4. After SIGINT, the exit code is EXIT_INTERRUPTED. The other signals get their default action.
 * Steps 1 and 2 have a time limit, and a second SIGINT skips them. A signal that was ignored at the start stays
 * ignored. Scripts can replace the handlers with uv.new_signal. */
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

/* Installs the handler of SIGINT. If a task is waiting for SIGINT (vm->interrupt_awaited), the signal wakes the task
 * instead of ending the program. */
void interrupt_open(struct script_vm *vm);
void interrupt_close(void);
/* Makes the three signals skip steps 1 and 2. Call this before a long C function that blocks the loop. */
void interrupt_end_at_once(void);
/* Returns true if one of the three signals has arrived, and neither a task nor step 1 has taken it yet. */
bool interrupt_pending(void);
/* Returns interrupt_pending(). If the signal ends the program, also requests the exit. */
bool interrupt_poll(struct script_vm *vm);
/* Returns true, at most once, if a signal is ending the program. The caller then runs step 1. */
bool interrupt_begin_clean_up(void);
/* Does not return if SIGTERM or SIGHUP is ending the program. Call it after step 2. */
void interrupt_finish(void);

/* Makes the process remove a file when it ends, unless SIGKILL or a crash ends it. Borrows `path`. Returns false if too
 * many files are unfinished. */
bool unfinished_add(const char *path);
void unfinished_forget(const char *path);

/* If KVSERVER_PARENT_PID is set, makes the kernel kill this process when its parent dies. lua/kvserver/process.lua sets
 * this variable. */
void parent_follow(void);
/* Does the same for the parent with this pid, without the variable. */
void parent_end_with(long parent);

#endif
