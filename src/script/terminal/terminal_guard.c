#include "script/terminal/terminal_guard.h"

#include <signal.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <termios.h>
#include <unistd.h>

static struct termios original_settings;
static int terminal_fd = -1;         /* -1: not open */
static const char *volatile to_undo; /* NULL: not armed */

static void restore(void) {
  const char *undo = to_undo;
  if (undo == NULL) return;
  to_undo = NULL;
  tcsetattr(terminal_fd, TCSADRAIN, &original_settings);
  ssize_t written = write(STDOUT_FILENO, undo, strlen(undo));
  (void)written;
}

static const int fatal_signals[] = {SIGTERM, SIGHUP, SIGQUIT, SIGABRT, SIGSEGV, SIGBUS, SIGFPE, SIGILL};

enum { SIGNALS_COUNT = sizeof fatal_signals / sizeof fatal_signals[0] };

static struct sigaction previous_actions[SIGNALS_COUNT];

/* Restores the terminal and the signal's previous action, then raises the signal again. This usually ends the
 * process. */
static void on_signal(int number) {
  restore();
  for (size_t i = 0; i < SIGNALS_COUNT; i++)
    if (fatal_signals[i] == number) sigaction(number, &previous_actions[i], NULL);
  raise(number);
}

static void install_handler(size_t i) {
  if (sigaction(fatal_signals[i], NULL, &previous_actions[i]) != 0 || previous_actions[i].sa_handler == SIG_IGN) return;
  struct sigaction action = {.sa_handler = on_signal};
  sigemptyset(&action.sa_mask);
  sigaction(fatal_signals[i], &action, NULL);
}

void terminal_guard_open(int fd) {
  if (terminal_fd >= 0 || tcgetattr(fd, &original_settings) != 0) return;
  terminal_fd = fd;
  for (size_t i = 0; i < SIGNALS_COUNT; i++)
    install_handler(i);
  atexit(restore);
}

void terminal_guard_arm(const char *undo) {
  if (terminal_fd >= 0) to_undo = undo;
}

void terminal_guard_disarm(void) {
  to_undo = NULL;
}
