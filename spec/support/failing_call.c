/* Runs a program, and makes one of its file system calls fail with EIO.
 *
 *   failing_call FOLDER NUMBER LOG PROGRAM [ARGUMENT...]
 *
 * The calls that concern FOLDER or a path below it are counted from 1, over all threads and child processes. The call
 * with this NUMBER fails, and the file LOG gets its name and path. LOG stays empty if the program makes fewer calls.
 * SIGTERM is passed on. The exit code is that of the program, as a shell reports it.
 *
 * A seccomp filter stops the calls, so those inside the C library count, too. strace cannot do this job: it counts per
 * thread, and includes sockets, whose calls differ between two runs. This needs Linux 5.19, but no privileges. */
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

enum { FOLDER = 1, NUMBER, LOG, PROGRAM };
enum { NONE = -1, NAME_CHARS = 64, EXIT_BROKEN = 125, SIGNAL_CODES = 128, WAIT_KILLABLE = 1 << 5 };

/* A call, and the positions of its descriptor and its path among its arguments. */
struct call {
  const char *name;
  unsigned number;
  int fd, path;
};

/* clang-format off */
#define ON_FD(name) {#name, SYS_##name, 0, NONE}
#define ON_PATH(name) {#name, SYS_##name, NONE, 0}
#define ON_BOTH(name) {#name, SYS_##name, 0, 1}

static const struct call calls[] = {
    ON_FD(read), ON_FD(readv), ON_FD(pread64), ON_FD(preadv), ON_FD(write), ON_FD(writev), ON_FD(pwrite64),
    ON_FD(pwritev), ON_FD(lseek), ON_FD(close), ON_FD(fsync), ON_FD(fdatasync), ON_FD(syncfs), ON_FD(sync_file_range),
    ON_FD(ftruncate), ON_FD(fallocate), ON_FD(flock), ON_FD(fstat), ON_FD(fstatfs), ON_FD(fchmod), ON_FD(fchown),
    ON_FD(getdents64), ON_FD(ioctl), ON_PATH(statfs),
    ON_BOTH(openat), ON_BOTH(newfstatat), ON_BOTH(statx), ON_BOTH(faccessat), ON_BOTH(faccessat2), ON_BOTH(readlinkat),
    ON_BOTH(mkdirat), ON_BOTH(unlinkat), ON_BOTH(renameat), ON_BOTH(renameat2), ON_BOTH(linkat), ON_BOTH(fchmodat),
    ON_BOTH(fchownat),
#ifdef SYS_open /* newer architectures have only the calls above */
    ON_PATH(open), ON_PATH(stat), ON_PATH(lstat), ON_PATH(access), ON_PATH(readlink), ON_PATH(mkdir), ON_PATH(rmdir),
    ON_PATH(unlink), ON_PATH(rename), ON_PATH(link), ON_PATH(chmod), ON_PATH(chown),
#endif
};
/* clang-format on */
enum { CALLS_COUNT = sizeof calls / sizeof *calls };

static int listener;
static sem_t has_listener;
static volatile sig_atomic_t child;

static void require(bool condition, const char *what) {
  if (condition) return;
  perror(what);
  _exit(EXIT_BROKEN);
}

static void read_descriptor(unsigned thread, int fd, char path[PATH_MAX]) {
  char link[NAME_CHARS];
  snprintf(link, sizeof link, "/proc/%u/fd/%d", thread, fd);
  const ssize_t len = readlink(link, path, PATH_MAX - 1);
  path[len < 0 ? 0 : len] = '\0';
}

static void read_text(unsigned thread, off_t address, char path[PATH_MAX]) {
  char name[NAME_CHARS];
  snprintf(name, sizeof name, "/proc/%u/mem", thread);
  const int memory = open(name, O_RDONLY | O_CLOEXEC);
  const ssize_t len = memory < 0 ? 0 : pread(memory, path, PATH_MAX - 1, address);
  path[len < 0 ? 0 : len] = '\0';
  if (memory >= 0) close(memory);
}

/* For a path that is relative to a descriptor, or that names a descriptor, stores the path of this descriptor. */
static void find_path(const struct call *call, const struct seccomp_notif *request, char path[PATH_MAX]) {
  path[0] = '\0';
  if (call->path != NONE) read_text(request->pid, (off_t)request->data.args[call->path], path);
  if (strncmp(path, "/dev/fd/", strlen("/dev/fd/")) == 0 ||
      strncmp(path, "/proc/self/fd/", strlen("/proc/self/fd/")) == 0)
    read_descriptor(request->pid, (int)strtol(strrchr(path, '/') + 1, NULL, 10), path);
  else if (path[0] != '/' && call->fd != NONE)
    read_descriptor(request->pid, (int)request->data.args[call->fd], path);
}

/* This thread is older than the filter, so its own calls pass. */
static void *answer_calls(void *context) {
  char **argv = context;
  long remaining = strtol(argv[NUMBER], NULL, 10);
  const int log = open(argv[LOG], O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
  require(log >= 0, argv[LOG]);
  sem_wait(&has_listener);
  for (;;) {
    struct seccomp_notif request = {0};
    if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &request) != 0) continue; /* a signal has interrupted the call */
    struct seccomp_notif_resp response = {.id = request.id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
    const struct call *call = calls;
    while (call->number != (unsigned)request.data.nr)
      call++;
    char path[PATH_MAX];
    find_path(call, &request, path);
    if (strncmp(path, argv[FOLDER], strlen(argv[FOLDER])) == 0 && --remaining == 0) {
      response = (struct seccomp_notif_resp){.id = request.id, .error = -EIO};
      dprintf(log, "%s %s", call->name, path);
    }
    ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &response);
  }
  return NULL;
}

static int install_filter(void) {
  struct sock_filter steps[CALLS_COUNT + 3] = {BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr))};
  for (unsigned i = 0; i < CALLS_COUNT; i++)
    steps[i + 1] = (struct sock_filter)BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, calls[i].number, (__u8)(CALLS_COUNT - i), 0);
  steps[CALLS_COUNT + 1] = (struct sock_filter)BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW);
  steps[CALLS_COUNT + 2] = (struct sock_filter)BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF);
  const struct sock_fprog filter = {CALLS_COUNT + 3, steps};
  require(prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0, "prctl");
  return (int)syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_NEW_LISTENER | WAIT_KILLABLE, &filter);
}

static void pass_on(int number) {
  if (child > 0) kill(child, number);
}

int main(int argc, char **argv) {
  require(argc > PROGRAM, "usage: failing_call FOLDER NUMBER LOG PROGRAM [ARGUMENT...]");
  require(setenv("UV_USE_IO_URING", "0", 1) == 0, "setenv"); /* the filter would not see the calls in a ring */
  pthread_t thread;
  require(sem_init(&has_listener, 0, 0) == 0 && pthread_create(&thread, NULL, answer_calls, argv) == 0, "thread");
  listener = install_filter();
  require(listener >= 0, "seccomp");
  sem_post(&has_listener);
  sigaction(SIGTERM, &(struct sigaction){.sa_handler = pass_on, .sa_flags = SA_RESTART}, NULL);
  child = fork();
  require(child >= 0, "fork");
  if (child == 0) {
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    execvp(argv[PROGRAM], argv + PROGRAM);
    require(false, argv[PROGRAM]);
  }
  int status = 0;
  require(waitpid(child, &status, 0) == child, "waitpid");
  return WIFEXITED(status) ? WEXITSTATUS(status) : SIGNAL_CODES + WTERMSIG(status);
}
