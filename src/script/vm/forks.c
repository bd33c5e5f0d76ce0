#include "script/vm/forks.h"

#include "base/check.h"
#include "script/vm/heap.h"
#include "script/vm/interrupt.h"
#include "script/vm/vm.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

enum { LINE_BYTES_MAX = 256 };

/* Returns the arguments without --fork-per-line, and with the words of the line. They last as long as the process. */
static char **arguments_of(int argc, char **argv, char *line) {
  static char **arguments;
  arguments = xcalloc((size_t)argc + LINE_BYTES_MAX, sizeof *arguments);
  size_t count = 0;
  for (int i = 0; i < argc; i++)
    if (i != 1) arguments[count++] = argv[i];
  for (char *rest, *word = strtok_r(line, " \n", &rest); word != NULL; word = strtok_r(NULL, " \n", &rest))
    arguments[count++] = word;
  return arguments;
}

static _Noreturn void fail(const char *what) {
  perror(what);
  _exit(EXIT_FAILURE);
}

char **forks_serve(lua_State *L, int argc, char **argv) {
  if (argc < 2 || strcmp(argv[1], "--fork-per-line") != 0) return NULL;
  FILE *lines = fdopen(dup(STDIN_FILENO), "r");
  if (lines == NULL || freopen("/dev/null", "r", stdin) == NULL) fail("kvserver: cannot replace stdin");
  heap_load_for_forks(L, preload_load_ahead);
  static char line[LINE_BYTES_MAX];
  const pid_t self = getpid();
  while (fgets(line, sizeof line, lines) != NULL) {
    pid_t pid = fork();
    if (pid == 0) {
      parent_end_with(self);
      close(fileno(lines)); /* not fclose, which would move the position that both processes share */
      return arguments_of(argc, argv, line);
    }
    int status;
    if (pid < 0 || waitpid(pid, &status, 0) != pid) fail("kvserver: cannot run a child process");
    dprintf(STDOUT_FILENO, "\n\1ended %d %d\n", WIFEXITED(status) ? WEXITSTATUS(status) : 0,
            WIFSIGNALED(status) ? WTERMSIG(status) : 0);
  }
  _exit(EXIT_SUCCESS);
}
