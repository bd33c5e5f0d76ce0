#include "script/vm/interrupt.h"

#include "base/check.h"
#include "base/environment.h"
#include "script/vm/task.h"

#include <poll.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/time.h>
#include <unistd.h>
#include <uv.h>

#include "base/time_units.h"

enum {
  SIGNAL_CODES = 128, /* shells report this number plus that of the signal */
  UNFINISHED_MAX = 64,
  TICK_MS = 200,
  BLOCKED_MS = 2000,  /* time for the loop to notice SIGTERM or SIGHUP; it can be blocked, for example by a full pipe */
  CLEAN_UP_MS = 15000 /* time for the close handlers of all tasks */
};

/* The handler of signals that must not end the process. SIG_IGN is not used, because child processes would inherit
 * it. */
static void do_nothing(int number) {
  (void)number;
}

static void handle(int number, void (*handler)(int number)) {
  struct sigaction action = {.sa_handler = handler, .sa_flags = SA_RESTART};
  sigemptyset(&action.sa_mask);
  CHECK(sigaction(number, &action, NULL) == 0);
}

static void keep_from_ending(int number) {
  handle(number, do_nothing);
}

static void block_hangup(int how) {
  sigset_t hangup;
  sigemptyset(&hangup);
  sigaddset(&hangup, SIGHUP);
  CHECK(sigprocmask(how, &hangup, NULL) == 0);
}

/* SIGUSR1 comes last: whoever sees its handler in /proc knows that none of the three signals ends the process. */
void signals_open(void) {
  block_hangup(SIG_BLOCK);
  keep_from_ending(SIGUSR2);
  keep_from_ending(SIGUSR1);
}

static bool is_ignored(int number) {
  struct sigaction action;
  return sigaction(number, NULL, &action) == 0 && action.sa_handler == SIG_IGN;
}

/* ---- unfinished files ---- */

static _Atomic(char *) unfinished[UNFINISHED_MAX]; /* owned paths; NULL: a free place */

/* Safe in a signal handler. */
static void remove_unfinished(void) {
  for (size_t i = 0; i < UNFINISHED_MAX; i++) {
    const char *path = atomic_load(&unfinished[i]);
    if (path != NULL) unlink(path);
  }
}

bool unfinished_add(const char *path) {
  static bool is_registered;
  if (!is_registered) is_registered = atexit(remove_unfinished) == 0;
  for (size_t i = 0; i < UNFINISHED_MAX; i++) {
    if (atomic_load(&unfinished[i]) != NULL) continue;
    atomic_store(&unfinished[i], memcpy(xmalloc(strlen(path) + 1), path, strlen(path) + 1));
    return true;
  }
  return false;
}

void unfinished_forget(const char *path) {
  for (size_t i = 0; i < UNFINISHED_MAX; i++) {
    const char *known = atomic_load(&unfinished[i]);
    if (known != NULL && strcmp(known, path) == 0) free(atomic_exchange(&unfinished[i], NULL));
  }
}

/* Ends the process at once, so that its parent sees the signal as the cause. Safe in a signal handler. */
static void end_by(int number) {
  remove_unfinished();
  if (number != SIGINT) {
    sigset_t only;
    sigemptyset(&only);
    sigaddset(&only, number);
    signal(number, SIG_DFL);
    pthread_sigmask(SIG_UNBLOCK, &only, NULL);
    raise(number);
  }
  _exit(SIGNAL_CODES + number); /* also for the first process of a container, which no default action ends */
}

/* ---- nodes and tools ---- */

static void on_ending_signal(int number);

/* The handler of SIGPIPE. Ends the process if stdout has no reader. For other pipes and sockets it does nothing,
 * because the failed write also returns an error. */
static void on_broken_pipe(int number) {
  struct pollfd output = {.fd = STDOUT_FILENO, .events = POLLOUT};
  if (poll(&output, 1, 0) != 1 || (output.revents & POLLERR) == 0) return;
  end_by(number);
}

void signals_outlive_terminal(bool outlive) {
  if (outlive) {
    keep_from_ending(SIGHUP);
  } else {
    handle(SIGPIPE, on_broken_pipe);
    if (!is_ignored(SIGTERM)) handle(SIGTERM, on_ending_signal);
    if (!is_ignored(SIGHUP)) handle(SIGHUP, on_ending_signal);
  }
  block_hangup(SIG_UNBLOCK);
}

bool signals_ignore_hangup(void) {
  return is_ignored(SIGHUP);
}

static atomic_int late_exit_code; /* the exit code of a process that does not end in time */
static atomic_int stop_signals;   /* the number of SIGINTs and SIGTERMs since signals_limit_stop */
static uint32_t stop_limit_ms;
static void (*tell_loop)(int number); /* the handler of libuv */

static void on_time_over(int number) {
  (void)number;
  _exit(atomic_load(&late_exit_code));
}

/* Starts the timer, unless it already ends sooner. Returns the remaining time. Safe in a signal handler. */
static uint32_t limit_time(uint32_t ms) {
  struct itimerval timer = {0};
  (void)getitimer(ITIMER_REAL, &timer);
  uint32_t left_ms = (uint32_t)(timer.it_value.tv_sec * MS_PER_SECOND + timer.it_value.tv_usec / US_PER_MS);
  if (timerisset(&timer.it_value) && left_ms <= ms) return left_ms;
  timer.it_value = (struct timeval){.tv_sec = ms / MS_PER_SECOND, .tv_usec = (long)(ms % MS_PER_SECOND) * US_PER_MS};
  (void)setitimer(ITIMER_REAL, &timer, NULL);
  return ms;
}

uint32_t signals_end_within(uint32_t ms, int code) {
  atomic_store(&late_exit_code, code);
  handle(SIGALRM, on_time_over);
  return limit_time(ms);
}

static void on_stop_signal(int number) {
  if (atomic_fetch_add(&stop_signals, 1) > 0) _exit(EXIT_INTERRUPTED);
  limit_time(stop_limit_ms);
  tell_loop(number);
}

void signals_limit_stop(uint32_t ms) {
  static const int numbers[] = {SIGINT, SIGTERM};
  stop_limit_ms = ms;
  handle(SIGALRM, on_time_over);
  for (size_t i = 0; i < sizeof numbers / sizeof numbers[0]; i++) {
    struct sigaction action;
    CHECK(sigaction(numbers[i], NULL, &action) == 0);
    if (action.sa_handler == SIG_DFL || action.sa_handler == SIG_IGN || action.sa_handler == on_stop_signal) continue;
    tell_loop = action.sa_handler;
    action.sa_handler = on_stop_signal;
    CHECK(sigaction(numbers[i], &action, NULL) == 0);
  }
}

bool signals_asked_to_stop(void) {
  return atomic_load(&stop_signals) > 0;
}

void signals_ignore(void) {
  signal(SIGHUP, SIG_IGN);
  signal(SIGUSR1, SIG_IGN);
  signal(SIGUSR2, SIG_IGN);
}

/* ---- the end of a tool ---- */

static atomic_int interrupts;      /* number of SIGINTs that the loop has not handled yet */
static atomic_int ending_signal;   /* the signal that is ending the program; 0: none */
static atomic_bool is_cleaning_up; /* the close handlers of the tasks have begun */
static uv_async_t *wake_up;        /* handle that wakes a blocked loop; NULL: the VM is closed */

static atomic_int ticks_left;

static void on_tick(int number) {
  (void)number;
  if (atomic_fetch_sub(&ticks_left, 1) <= 1) end_by(atomic_load(&ending_signal));
}

/* Counts ticks instead of setting one alarm, so that a stall of the machine does not use up the time. */
static void end_by_signal_within(int ms) {
  struct timeval tick = {.tv_usec = (long)TICK_MS * US_PER_MS};
  atomic_store(&ticks_left, ms / TICK_MS);
  handle(SIGALRM, on_tick);
  (void)setitimer(ITIMER_REAL, &(struct itimerval){.it_interval = tick, .it_value = tick}, NULL);
}

/* A repeated signal changes nothing, because `timeout` sends SIGTERM twice, and a closing terminal SIGHUP. */
static void on_ending_signal(int number) {
  int none = 0;
  if (!atomic_compare_exchange_strong(&ending_signal, &none, number)) return;
  end_by_signal_within(BLOCKED_MS);
  task_restore_hook();
  if (wake_up != NULL) uv_async_send(wake_up);
}

static void on_sigint(int number) {
  if (atomic_fetch_add(&interrupts, 1) > 0 || atomic_load(&is_cleaning_up)) end_by(number);
  task_restore_hook();
  if (wake_up != NULL) uv_async_send(wake_up);
}

bool interrupt_poll(struct script_vm *vm) {
  if (!interrupt_pending()) return false;
  int none = 0;
  if (vm->interrupt_awaited == NULL) atomic_compare_exchange_strong(&ending_signal, &none, SIGINT);
  int number = atomic_load(&ending_signal);
  if (number != 0) script_request_exit(vm, SIGNAL_CODES + number);
  return true;
}

static void on_wake_up(uv_async_t *async) {
  struct script_vm *vm = async->data;
  struct script_pending *awaited = vm->interrupt_awaited;
  if (!interrupt_poll(vm) || vm->exiting || awaited == NULL) return;
  atomic_store(&interrupts, 0);
  vm->interrupt_awaited = NULL;
  script_pending_complete(awaited, NULL, NULL, NULL);
}

void interrupt_open(struct script_vm *vm) {
  wake_up = xmalloc(sizeof *wake_up);
  CHECK(uv_async_init(io_loop_uv(vm->loop), wake_up, on_wake_up) == 0);
  wake_up->data = vm;
  uv_unref((uv_handle_t *)wake_up);
  if (!is_ignored(SIGINT)) handle(SIGINT, on_sigint);
}

void interrupt_end_at_once(void) {
  static const int numbers[] = {SIGINT, SIGTERM, SIGHUP};
  for (size_t i = 0; i < sizeof numbers / sizeof numbers[0]; i++)
    if (!is_ignored(numbers[i])) handle(numbers[i], end_by);
}

bool interrupt_begin_clean_up(void) {
  if (atomic_load(&ending_signal) == 0 || atomic_exchange(&is_cleaning_up, true)) return false;
  end_by_signal_within(CLEAN_UP_MS);
  return true;
}

void interrupt_finish(void) {
  int number = atomic_load(&ending_signal);
  if (number == 0 || number == SIGINT) return;
  fflush(NULL);
  end_by(number);
}

static void free_handle(uv_handle_t *handle) {
  free(handle);
}

void interrupt_close(void) {
  if (wake_up == NULL) return;
  uv_async_t *async = wake_up;
  wake_up = NULL;
  uv_close((uv_handle_t *)async, free_handle);
}

bool interrupt_pending(void) {
  return !atomic_load(&is_cleaning_up) && (atomic_load(&interrupts) > 0 || atomic_load(&ending_signal) != 0);
}

void parent_end_with(long parent) {
  if (prctl(PR_SET_PDEATHSIG, SIGKILL) != 0) return;
  if (getppid() != parent) _exit(1); /* the parent died before prctl */
}

void parent_follow(void) {
  struct bytes wanted = environment_get("KVSERVER_PARENT_PID");
  if (wanted.len == 0) return;
  long parent = strtol((const char *)wanted.data, NULL, 10);
  unsetenv("KVSERVER_PARENT_PID"); /* child processes must not inherit this variable */
  parent_end_with(parent);
}
