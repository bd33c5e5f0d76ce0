/* kvserver.processgroup: a child process that ends together with its parent, and with all commands that it has started.
 *
 *   start({path, argument...}, {fd...}) -> pid   starts a program in a new session. The descriptors become its
 *                                                descriptors 0, 1, 2, ... Returns nil and a message on failure
 *   reap(pid) -> "exit code 1" | "signal 9"      if the child has ended, kills the rest of its process group, and
 *                                                returns how the child has ended. Otherwise returns nothing
 *   follow(lifeline)                             the child calls this. `lifeline` is the read end of a pipe, and only
 *                                                the parent has the write end. When the parent closes it or dies, the
 *                                                kernel kills the child's process group. Programs that the child starts
 *                                                do not inherit the descriptors between stderr and `lifeline`
 *
 * A node cannot use uv.spawn or io/supervisor.h for this, because both call fork. That copies the page tables of the
 * node, and so blocks the loop for longer the more data the node has. */
#include <errno.h>
#include <fcntl.h>
#include <lauxlib.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/check.h"
#include "script/bindings/bindings.h"

enum { ARGUMENTS_MAX = 8, DESCRIPTORS_MAX = 8 };

/* Returns 0, or the number of an error. */
static int spawn(char *const arguments[], const int descriptors[], int count, pid_t *pid) {
  posix_spawn_file_actions_t actions;
  posix_spawnattr_t attributes;
  sigset_t all, none;
  int copies[DESCRIPTORS_MAX], copied = 0, problem = 0;
  sigfillset(&all);
  sigemptyset(&none);
  CHECK(posix_spawn_file_actions_init(&actions) == 0 && posix_spawnattr_init(&attributes) == 0);
  CHECK(posix_spawnattr_setsigdefault(&attributes, &all) == 0 && posix_spawnattr_setsigmask(&attributes, &none) == 0);
  CHECK(posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSID | POSIX_SPAWN_SETSIGDEF | POSIX_SPAWN_SETSIGMASK) ==
        0);
  /* The copies have high numbers, so that no dup2 replaces the source of a later one. */
  for (; copied < count && problem == 0; copied++) {
    copies[copied] = fcntl(descriptors[copied], F_DUPFD_CLOEXEC, DESCRIPTORS_MAX);
    problem = copies[copied] < 0 ? errno : posix_spawn_file_actions_adddup2(&actions, copies[copied], copied);
  }
  if (problem == 0) problem = posix_spawn(pid, arguments[0], &actions, &attributes, arguments, environ);
  for (int i = 0; i < copied; i++)
    if (copies[i] >= 0) close(copies[i]);
  posix_spawn_file_actions_destroy(&actions);
  posix_spawnattr_destroy(&attributes);
  return problem;
}

static int start(lua_State *L) {
  char *arguments[ARGUMENTS_MAX + 1] = {NULL};
  int descriptors[DESCRIPTORS_MAX];
  lua_Integer arguments_count = luaL_len(L, 1), descriptors_count = luaL_len(L, 2);
  luaL_argcheck(L, arguments_count >= 1 && arguments_count <= ARGUMENTS_MAX, 1, "expected 1 to 8 strings");
  luaL_argcheck(L, descriptors_count >= 0 && descriptors_count <= DESCRIPTORS_MAX, 2, "expected at most 8 descriptors");
  for (int i = 0; i < arguments_count; i++) {
    lua_geti(L, 1, i + 1); /* stays on the stack, so that the pointer remains valid */
    arguments[i] = (char *)luaL_checkstring(L, -1);
  }
  for (int i = 0; i < descriptors_count; i++) {
    lua_geti(L, 2, i + 1);
    descriptors[i] = (int)luaL_checkinteger(L, -1);
    lua_pop(L, 1);
  }
  pid_t pid = 0;
  int problem = spawn(arguments, descriptors, (int)descriptors_count, &pid);
  if (problem == 0) {
    lua_pushinteger(L, pid);
    return 1;
  }
  luaL_pushfail(L);
  lua_pushfstring(L, "%s: %s", arguments[0], strerror(problem));
  return 2;
}

static int reap(lua_State *L) {
  pid_t pid = (pid_t)luaL_checkinteger(L, 1);
  siginfo_t info = {0};
  luaL_argcheck(L, pid > 1, 1, "expected the pid of a child");
  if (waitid(P_PID, (id_t)pid, &info, WEXITED | WNOHANG | WNOWAIT) != 0) {
    lua_pushliteral(L, "an unknown exit code"); /* SIGCHLD is ignored, so the kernel has reaped the child */
    return 1;
  }
  if (info.si_pid == 0) return 0;
  kill(-pid, SIGKILL); /* the zombie keeps other processes from getting this number */
  waitpid(pid, NULL, 0);
  lua_pushfstring(L, info.si_code == CLD_EXITED ? "exit code %d" : "signal %d", info.si_status);
  return 1;
}

/* A pipe with O_ASYNC signals its owner when the last writer is gone. No code of the child is involved, so this also
 * works while the child is stopped, or is in an endless loop. */
static int follow(lua_State *L) {
  struct pollfd lifeline = {.fd = (int)luaL_checkinteger(L, 1), .events = POLLIN};
  if (getsid(0) != getpid()) return luaL_error(L, "expected a process that kvserver.processgroup has started");
  if (prctl(PR_SET_PDEATHSIG, SIGKILL) != 0 || fcntl(lifeline.fd, F_SETOWN, -getpid()) != 0 ||
      fcntl(lifeline.fd, F_SETSIG, SIGKILL) != 0 || fcntl(lifeline.fd, F_SETFL, O_ASYNC) != 0)
    return luaL_error(L, "cannot follow the parent process: %s", strerror(errno));
  if (poll(&lifeline, 1, 0) > 0) _exit(1); /* the parent is gone already */
  for (int fd = STDERR_FILENO + 1; fd < lifeline.fd; fd++)
    fcntl(fd, F_SETFD, FD_CLOEXEC);
  return 0;
}

int luaopen_kvserver_processgroup(lua_State *L) {
  static const luaL_Reg functions[] = {{"start", start}, {"reap", reap}, {"follow", follow}, {NULL, NULL}};
  luaL_newlib(L, functions);
  return 1;
}
