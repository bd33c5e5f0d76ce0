#include "process/processgroup.h"

#include "base/check.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

/* Otherwise the linker would move this variable into the program, which script/bindings/c_modules.c cannot use. */
#pragma weak environ

enum status processgroup_start(char *const arguments[], const int descriptors[], int count, int *pid,
                               struct error *err) {
  CHECK(count <= PROCESSGROUP_DESCRIPTORS_MAX);
  posix_spawn_file_actions_t actions;
  posix_spawnattr_t attributes;
  sigset_t all, none;
  int copies[PROCESSGROUP_DESCRIPTORS_MAX], copied = 0, problem = 0;
  sigfillset(&all);
  sigemptyset(&none);
  CHECK(posix_spawn_file_actions_init(&actions) == 0 && posix_spawnattr_init(&attributes) == 0);
  CHECK(posix_spawnattr_setsigdefault(&attributes, &all) == 0 && posix_spawnattr_setsigmask(&attributes, &none) == 0);
  CHECK(posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSID | POSIX_SPAWN_SETSIGDEF | POSIX_SPAWN_SETSIGMASK) ==
        0);
  /* The copies have high numbers, so that no dup2 replaces the source of a later one. */
  for (; copied < count && problem == 0; copied++) {
    copies[copied] = fcntl(descriptors[copied], F_DUPFD_CLOEXEC, PROCESSGROUP_DESCRIPTORS_MAX);
    problem = copies[copied] < 0 ? errno : posix_spawn_file_actions_adddup2(&actions, copies[copied], copied);
  }
  if (problem == 0) problem = posix_spawn(pid, arguments[0], &actions, &attributes, arguments, environ);
  for (int i = 0; i < copied; i++)
    if (copies[i] >= 0) close(copies[i]);
  posix_spawn_file_actions_destroy(&actions);
  posix_spawnattr_destroy(&attributes);
  return problem == 0 ? STATUS_OK : error_set(err, STATUS_IO, "%s: %s", arguments[0], strerror(problem));
}

bool processgroup_reap(int pid, struct error *how) {
  siginfo_t info = {0};
  CHECK(pid > 1);
  if (waitid(P_PID, (id_t)pid, &info, WEXITED | WNOHANG | WNOWAIT) != 0) {
    error_set(how, STATUS_OK, "an unknown exit code"); /* SIGCHLD is ignored, so the kernel has reaped the child */
    return true;
  }
  if (info.si_pid == 0) return false;
  kill(-pid, SIGKILL); /* the zombie keeps other processes from getting this number */
  waitpid(pid, NULL, 0);
  error_set(how, STATUS_OK, "%s %d", info.si_code == CLD_EXITED ? "exit code" : "signal", info.si_status);
  return true;
}

/* A pipe with O_ASYNC signals its owner when the last writer is gone. No code of the child is involved, so this also
 * works while the child is stopped, or is in an endless loop. */
enum status processgroup_follow(int lifeline, struct error *err) {
  if (getsid(0) != getpid()) return error_set(err, STATUS_INVALID, "expected a process that a node has started");
  if (prctl(PR_SET_PDEATHSIG, SIGKILL) != 0 || fcntl(lifeline, F_SETOWN, -getpid()) != 0 ||
      fcntl(lifeline, F_SETSIG, SIGKILL) != 0 || fcntl(lifeline, F_SETFL, O_ASYNC) != 0)
    return error_set(err, STATUS_IO, "cannot follow the parent process: %s", strerror(errno));
  if (poll(&(struct pollfd){.fd = lifeline, .events = POLLIN}, 1, 0) > 0) _exit(1);
  for (int fd = STDERR_FILENO + 1; fd < lifeline; fd++)
    fcntl(fd, F_SETFD, FD_CLOEXEC);
  return STATUS_OK;
}

enum status processgroup_memory_file(int *fd, struct error *err) {
  int created = memfd_create("kvserver", MFD_CLOEXEC);
  if (created < 0) return error_set(err, STATUS_IO, "cannot create a file in memory: %s", strerror(errno));
  *fd = created;
  return STATUS_OK;
}
