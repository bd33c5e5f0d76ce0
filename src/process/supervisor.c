#include "process/supervisor.h"

#include "base/check.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/timerfd.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "base/time_units.h"

enum {
  KILL_WAIT_MS = 10000, /* a process can survive SIGKILL, for example if it belongs to another user */
  KILL_REPEAT_MS = 10,  /* SIGKILL is repeated, because a search misses the processes that start during the search */
  EXIT_CANNOT_EXECUTE = 126,
  EXIT_NOT_FOUND = 127,
  EXIT_SIGNALS = 128,
  STAT_BYTES = 128 /* the beginning of /proc/PID/stat, which includes the parent */
};

static const int forwarded_signals[] = {SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};

static int64_t clock_ns(clockid_t clock) {
  struct timespec now;
  CHECK(clock_gettime(clock, &now) == 0);
  return (int64_t)now.tv_sec * NS_PER_SECOND + now.tv_nsec;
}

static uint64_t now_ms(void) {
  return (uint64_t)clock_ns(CLOCK_BOOTTIME) / NS_PER_MS;
}

int64_t supervisor_suspended_ms(void) {
  /* A delay between the two readings makes the difference too small, so the largest one so far is the best. */
  static int64_t largest_ms = INT64_MIN;
  int64_t boot_ns = clock_ns(CLOCK_BOOTTIME);
  int64_t difference_ms = (boot_ns - clock_ns(CLOCK_MONOTONIC)) / NS_PER_MS;
  if (difference_ms > largest_ms) largest_ms = difference_ms;
  return largest_ms;
}

/* ---- finding descendants ---- */

struct process {
  pid_t pid, parent;
  bool is_zombie;
};

struct processes {
  struct process *items;
  size_t count;
};

static bool contains(const struct processes *list, pid_t pid) {
  for (size_t i = 0; i < list->count; i++)
    if (list->items[i].pid == pid) return true;
  return false;
}

static bool read_process(const char *name, struct process *process) {
  char path[PATH_MAX], text[STAT_BYTES] = {0};
  process->pid = (pid_t)strtol(name, NULL, 10);
  if (process->pid <= 0) return false;
  snprintf(path, sizeof path, "/proc/%s/stat", name);
  int fd = open(path, O_RDONLY | O_CLOEXEC);
  if (fd < 0) return false;
  ssize_t len = read(fd, text, sizeof text - 1);
  close(fd);
  const char *rest = len > 0 ? strrchr(text, ')') : NULL; /* "PID (NAME) STATE PARENT ..." */
  if (rest == NULL || strlen(rest) < strlen(") S 1")) return false;
  process->is_zombie = rest[2] == 'Z';
  process->parent = (pid_t)strtol(rest + 3, NULL, 10);
  return true;
}

/* Returns the descendants of a process, parents first. Leaves out the processes in `excluded` and their descendants.
 * The caller frees `items`. */
static struct processes find_descendants(pid_t root, const struct processes *excluded) {
  struct processes all = {0};
  char own[STAT_BYTES] = {0};
  if (readlink("/proc/self", own, sizeof own - 1) < 0 || strtol(own, NULL, 10) != getpid())
    return all; /* /proc is missing, or belongs to another pid namespace */
  DIR *directory = opendir("/proc");
  if (directory == NULL) return all;
  size_t capacity = 0;
  for (const struct dirent *entry; (entry = readdir(directory)) != NULL;) {
    if (all.count == capacity) {
      capacity = 2 * capacity + 1;
      all.items = xrealloc(all.items, capacity * sizeof *all.items);
    }
    if (read_process(entry->d_name, &all.items[all.count])) all.count++;
  }
  closedir(directory);

  /* Moves the children of the root to the front, then the children of each process that is at the front. */
  size_t found = 0;
  for (size_t next = 0; next <= found; next++) {
    pid_t parent = next == 0 ? root : all.items[next - 1].pid;
    for (size_t i = found; i < all.count; i++) {
      struct process process = all.items[i];
      if (process.parent != parent || contains(excluded, process.pid)) continue;
      all.items[i] = all.items[found];
      all.items[found++] = process;
    }
  }
  all.count = found;
  return all;
}

/* Sends a signal to the descendants of this process, and to `command` unless it is 0. Returns whether any of the
 * descendants was running. */
static bool signal_descendants(const struct processes *excluded, pid_t command, int number) {
  struct processes found = find_descendants(getpid(), excluded);
  bool any_runs = false;
  if (command != 0 && !contains(&found, command)) kill(command, number);
  for (size_t i = 0; i < found.count; i++) {
    kill(found.items[i].pid, number); /* a zombie can still have threads */
    any_runs = any_runs || !found.items[i].is_zombie;
  }
  free(found.items);
  return any_runs;
}

size_t supervisor_descendants(int root, int pids[], size_t capacity) {
  struct processes found = find_descendants(root, &(struct processes){0});
  size_t count = found.count < capacity ? found.count : capacity;
  for (size_t i = 0; i < count; i++)
    pids[i] = found.items[i].pid;
  free(found.items);
  return count;
}

/* ---- the process of the command ---- */

static bool is_ignored(int number) {
  struct sigaction action;
  return sigaction(number, NULL, &action) == 0 && action.sa_handler == SIG_IGN;
}

static _Noreturn void execute(char *const arguments[], int input, pid_t supervisor, int socket) {
  if (prctl(PR_SET_PDEATHSIG, SIGKILL) != 0 || getppid() != supervisor) _exit(EXIT_CANNOT_EXECUTE);
  for (int number = 1; number < SIGRTMIN; number++)
    if (number != SIGHUP || !is_ignored(number)) signal(number, SIG_DFL); /* nohup applies to the command, too */
  sigset_t none;
  sigemptyset(&none);
  sigprocmask(SIG_SETMASK, &none, NULL);
  if (input == STDIN_FILENO || dup2(input, STDIN_FILENO) >= 0) execvp(arguments[0], arguments);
  int problem = errno;
  send(socket, &(struct supervisor_state){.never_ran = true}, sizeof(struct supervisor_state), MSG_NOSIGNAL);
  dprintf(STDERR_FILENO, "kvserver: cannot execute %s: %s\n", arguments[0], strerror(problem));
  _exit(problem == ENOENT ? EXIT_NOT_FOUND : EXIT_CANNOT_EXECUTE);
}

/* ---- the process of the supervisor ---- */

struct supervision {
  int socket;    /* receives struct supervisor_limits, and sends struct supervisor_state; -1 when the caller is gone */
  pid_t command; /* 0 when the command has ended */
  struct supervisor_limits limits;
  bool is_terminating;
  uint64_t grace_end_ms; /* valid while is_terminating */
  uint64_t give_up_ms;   /* 0 until the first SIGKILL */
};

/* Closes the copies of the caller's descriptors, so that its connections and pipes end when it ends. */
static void close_others(int socket, int signals, int timer) {
  DIR *directory = opendir("/proc/self/fd");
  if (directory == NULL) return;
  for (const struct dirent *entry; (entry = readdir(directory)) != NULL;) {
    int fd = (int)strtol(entry->d_name, NULL, 10);
    if (entry->d_name[0] != '.' && fd != socket && fd != signals && fd != timer && fd != dirfd(directory)) close(fd);
  }
  closedir(directory);
}

static void receive_limits(struct supervision *self) {
  while (self->socket >= 0) {
    struct supervisor_limits limits;
    ssize_t len = recv(self->socket, &limits, sizeof limits, 0);
    if (len < 0 && errno == EAGAIN) return;
    if (len == sizeof limits) {
      self->limits = limits;
    } else {
      self->socket = -1;
      self->limits.term_at_ms = 0;
    }
  }
}

/* Reaps the children that have ended, and reports the end of the command. Returns whether any child is left. The
 * supervisor adopts all orphans, so without children it has no descendants. */
static bool reap(struct supervision *self) {
  for (;;) {
    int status;
    pid_t pid = waitpid(-1, &status, WNOHANG);
    if (pid <= 0) return pid == 0;
    if (pid != self->command) continue;
    self->command = 0;
    struct supervisor_state state = {.exit_code =
                                         WIFSIGNALED(status) ? EXIT_SIGNALS + WTERMSIG(status) : WEXITSTATUS(status),
                                     .has_ended = true,
                                     .was_signalled = WIFSIGNALED(status),
                                     .was_terminated = self->is_terminating};
    if (self->socket >= 0) send(self->socket, &state, sizeof state, MSG_NOSIGNAL);
  }
}

/* Sends the signals that are due. Returns the time of the next call. */
static uint64_t enforce_limits(struct supervision *self) {
  const struct processes none = {0};
  uint64_t now = now_ms();
  if (!self->is_terminating) {
    if (now < self->limits.term_at_ms) return self->limits.term_at_ms;
    self->is_terminating = true;
    self->grace_end_ms = now + self->limits.grace_ms;
    signal_descendants(&none, self->command, SIGTERM);
    return now;
  }
  uint64_t kill_at_ms = self->grace_end_ms < self->limits.kill_at_ms ? self->grace_end_ms : self->limits.kill_at_ms;
  if (self->give_up_ms == 0) {
    if (now < kill_at_ms) return kill_at_ms;
    self->give_up_ms = now + KILL_WAIT_MS;
  }
  signal_descendants(&none, self->command, SIGKILL);
  return now_ms() + KILL_REPEAT_MS;
}

/* The main function of the supervisor. All signals are blocked, so none of the caller's handlers runs here. */
static _Noreturn void supervise(int socket, char *const arguments[], int input,
                                const struct supervisor_limits *limits) {
  struct supervision self = {.socket = socket, .limits = *limits};
  sigset_t wanted;
  sigemptyset(&wanted);
  sigaddset(&wanted, SIGCHLD);
  for (size_t i = 0; i < sizeof forwarded_signals / sizeof forwarded_signals[0]; i++)
    sigaddset(&wanted, forwarded_signals[i]);
  signal(SIGCHLD, SIG_DFL); /* with an inherited SIG_IGN, the exit code of the command would be lost */
  int signals = signalfd(-1, &wanted, SFD_NONBLOCK | SFD_CLOEXEC);
  int timer = timerfd_create(CLOCK_BOOTTIME, TFD_CLOEXEC); /* the timeout of poll would stop during a suspension */
  pid_t own = getpid();
  self.command = signals >= 0 && timer >= 0 && prctl(PR_SET_CHILD_SUBREAPER, 1) == 0 ? fork() : -1;
  if (self.command == 0) execute(arguments, input, own, socket);
  if (self.command < 0) {
    dprintf(STDERR_FILENO, "kvserver: cannot start %s: %s\n", arguments[0], strerror(errno));
    _exit(EXIT_CANNOT_EXECUTE);
  }
  setsid();
  prctl(PR_SET_NAME, "kv-supervisor");
  close_others(socket, signals, timer);

  while (reap(&self) && (self.give_up_ms == 0 || now_ms() < self.give_up_ms)) {
    receive_limits(&self);
    uint64_t due_ms = enforce_limits(&self);
    struct itimerspec due = {.it_value = {.tv_sec = (time_t)(due_ms / MS_PER_SECOND),
                                          .tv_nsec = (long)(due_ms % MS_PER_SECOND * NS_PER_MS)}};
    CHECK(timerfd_settime(timer, TFD_TIMER_ABSTIME, &due, NULL) == 0);
    struct pollfd inputs[] = {
        {.fd = signals, .events = POLLIN}, {.fd = self.socket, .events = POLLIN}, {.fd = timer, .events = POLLIN}};
    poll(inputs, sizeof inputs / sizeof inputs[0], -1);
    for (struct signalfd_siginfo info; read(signals, &info, sizeof info) == sizeof info;)
      if (info.ssi_signo != SIGCHLD && self.command != 0) kill(self.command, (int)info.ssi_signo);
  }
  /* A socket that closes with unread messages causes an error at its other end. */
  shutdown(socket, SHUT_RD);
  receive_limits(&self);
  _exit(EXIT_SUCCESS);
}

/* ---- the caller ---- */

struct supervisor {
  pid_t pid;
  int socket;
  struct supervisor_state state;
  struct processes inherited; /* the descendants from before the command, such as `tee` in: ... > >(tee log) */
};

enum status supervisor_open(char *const arguments[], int input, const struct supervisor_limits *limits,
                            struct supervisor **out, struct error *err) {
  int sockets[2];
  if (prctl(PR_SET_CHILD_SUBREAPER, 1) != 0 ||
      socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, sockets) != 0)
    return error_set(err, STATUS_IO, "cannot start %s: %s", arguments[0], strerror(errno));
  struct processes inherited = {0};
  siginfo_t child;
  if (waitid(P_ALL, 0, &child, WEXITED | WNOHANG | WNOWAIT) == 0) /* without any child, the slow search is needless */
    inherited = find_descendants(getpid(), &(struct processes){0});
  sigset_t all, before;
  sigfillset(&all);
  CHECK(sigprocmask(SIG_SETMASK, &all, &before) == 0);
  pid_t pid = fork();
  if (pid == 0) {
    close(sockets[0]);
    supervise(sockets[1], arguments, input, limits);
  }
  int problem = errno;
  CHECK(sigprocmask(SIG_SETMASK, &before, NULL) == 0);
  close(sockets[1]);
  if (pid < 0) {
    close(sockets[0]);
    free(inherited.items);
    return error_set(err, STATUS_IO, "cannot start %s: %s", arguments[0], strerror(problem));
  }
  *out = xmalloc(sizeof **out);
  **out = (struct supervisor){.pid = pid, .socket = sockets[0], .inherited = inherited};
  return STATUS_OK;
}

/* If the message cannot be sent, the supervisor is gone, or keeps the previous limits. */
void supervisor_set_limits(struct supervisor *supervisor, const struct supervisor_limits *limits) {
  send(supervisor->socket, limits, sizeof *limits, MSG_NOSIGNAL);
}

void supervisor_signal(struct supervisor *supervisor, int number) {
  kill(supervisor->pid, number); /* the pid stays valid until supervisor_close reaps the process */
}

int supervisor_descriptor(const struct supervisor *supervisor) {
  return supervisor->socket;
}

struct supervisor_state supervisor_state(struct supervisor *supervisor) {
  while (!supervisor->state.is_gone) {
    struct supervisor_state state;
    ssize_t len = recv(supervisor->socket, &state, sizeof state, 0);
    if (len < 0 && errno == EAGAIN) break;
    if (len < 0 && errno == ECONNRESET) continue; /* the supervisor was killed; its report may follow */
    if (len == sizeof state) {
      state.never_ran = state.never_ran || supervisor->state.never_ran; /* the command's process has reported this */
      supervisor->state = state;
    } else {
      supervisor->state.is_gone = true;
    }
  }
  if (supervisor->state.is_gone && !supervisor->state.has_ended)
    supervisor->state = (struct supervisor_state){
        .exit_code = EXIT_SIGNALS + SIGKILL, .has_ended = true, .was_signalled = true, .is_gone = true};
  return supervisor->state;
}

void supervisor_close(struct supervisor *supervisor, bool spares_descendants) {
  int status = 0;
  if (spares_descendants) prctl(PR_SET_CHILD_SUBREAPER, 0); /* this process would leave them as zombies */
  if (!supervisor->state.is_gone) kill(supervisor->pid, SIGKILL);
  while (waitpid(supervisor->pid, &status, 0) < 0 && errno == EINTR)
    continue;
  if (!spares_descendants && WIFSIGNALED(status)) {
    /* One search misses a process whose parent starts it and ends during the search, so two must find nothing. */
    uint64_t give_up_ms = now_ms() + KILL_WAIT_MS;
    for (int empty = 0; empty < 2 && now_ms() < give_up_ms; poll(NULL, 0, KILL_REPEAT_MS))
      empty = signal_descendants(&supervisor->inherited, 0, SIGKILL) ? 0 : empty + 1;
  }
  close(supervisor->socket);
  free(supervisor->inherited.items);
  free(supervisor);
}
