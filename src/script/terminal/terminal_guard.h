/* Restores the terminal settings when the process exits or gets a fatal signal (listed in terminal_guard.c).
 * A process has one guard. All functions run on the loop thread. */
#ifndef KV_SCRIPT_TERMINAL_GUARD_H
#define KV_SCRIPT_TERMINAL_GUARD_H

/* Saves the settings of the terminal `fd`, and installs handlers for the signals that end the process. Signals that are
 * ignored stay ignored. After restoring the terminal, a handler runs the previous action of its signal. Calling this
 * function again has no effect. */
void terminal_guard_open(int fd);
/* Arms the guard: if the process ends, the guard restores the settings and writes `undo` (a string constant) to the
 * terminal. Call this before you change the settings. */
void terminal_guard_arm(const char *undo);
/* Disarms the guard, so that it does nothing when the process ends. Call this after you have restored the settings. */
void terminal_guard_disarm(void);

#endif
