#include "script/vm/streams.h"

#include "base/check.h"

#include <errno.h>
#include <fcntl.h>
#include <lauxlib.h>
#include <poll.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

static struct stream {
  int fd;
  const char *name; /* in the library `io` */
  FILE *file;       /* NULL until the first use */
} streams[] = {{STDIN_FILENO, "stdin", NULL}, {STDOUT_FILENO, "stdout", NULL}, {STDERR_FILENO, "stderr", NULL}};

enum { PROGRAM_CHARS = 16 };

static char checked_program[PROGRAM_CHARS]; /* empty unless streams_finish checks standard output */
static int print_errno;                     /* why `print` has failed; 0 if it has not */

/* Call this after a read or write has failed. Returns whether it should be tried again. */
static bool wait_until_ready(const struct stream *stream, short event) {
  struct pollfd ready = {.fd = stream->fd, .events = event};
  return errno == EAGAIN && (poll(&ready, 1, -1) >= 0 || errno == EINTR);
}

static ssize_t read_some(void *context, char *out, size_t size) {
  const struct stream *stream = context;
  ssize_t got;
  do
    got = read(stream->fd, out, size);
  while (got < 0 && wait_until_ready(stream, POLLIN));
  return got;
}

/* The C library takes a short write for an error. */
static ssize_t write_all(void *context, const char *data, size_t size) {
  const struct stream *stream = context;
  size_t done = 0;
  while (done < size) {
    ssize_t taken = write(stream->fd, data + done, size - done);
    if (taken < 0 && !wait_until_ready(stream, POLLOUT)) break;
    if (taken > 0) done += (size_t)taken;
  }
  return (ssize_t)done;
}

static int seek(void *context, off_t *offset, int whence) {
  const struct stream *stream = context;
  *offset = lseek(stream->fd, *offset, whence);
  return *offset < 0 ? -1 : 0;
}

/* A file is always ready, and a terminal shares its streams with the line editor. So both keep the usual streams. */
static FILE *open_stream(struct stream *stream) {
  FILE *usual[] = {stdin, stdout, stderr};
  struct stat about;
  if (fstat(stream->fd, &about) != 0 || !(S_ISFIFO(about.st_mode) || S_ISSOCK(about.st_mode))) return usual[stream->fd];
  cookie_io_functions_t functions = {.read = read_some, .write = write_all, .seek = seek};
  FILE *file = fopencookie(stream, stream->fd == STDIN_FILENO ? "r" : "w", functions);
  CHECK(file != NULL);
  if (stream->fd == STDERR_FILENO) CHECK(setvbuf(file, NULL, _IONBF, 0) == 0);
  return file;
}

FILE *streams_get(int fd) {
  if (streams[fd].file == NULL) streams[fd].file = open_stream(&streams[fd]);
  return streams[fd].file;
}

/* Replaces `print`, which would write to the stream of the C library. */
static int print_values(lua_State *L) {
  FILE *out = streams_get(STDOUT_FILENO);
  for (int i = 1, count = lua_gettop(L); i <= count; i++) {
    size_t len;
    const char *text = luaL_tolstring(L, i, &len);
    if (i > 1) fputs("\t", out);
    fwrite(text, 1, len, out);
    lua_pop(L, 1);
  }
  fputs("\n", out);
  if ((fflush(out) != 0 || ferror(out)) && print_errno == 0) print_errno = errno;
  return 0;
}

int streams_deliver(FILE *file) {
  if (fflush(file) != 0) return errno;
  if (fileno(file) < 0) return 0; /* a pipe or a socket */
  const int copy = fcntl(fileno(file), F_DUPFD_CLOEXEC, 0);
  return copy < 0 || close(copy) != 0 ? errno : 0;
}

void streams_require_output(const char *program) {
  snprintf(checked_program, sizeof checked_program, "%s", program);
}

int streams_finish(int code) {
  /* The reader of a pipe may leave early, as `head` does. */
  if (code != EXIT_SUCCESS || checked_program[0] == '\0' || streams_get(STDOUT_FILENO) != stdout) return code;
  int problem = streams_deliver(stdout);
  if (problem == 0 && !ferror(stdout)) return code;
  if (problem == 0) problem = print_errno;
  fprintf(streams_get(STDERR_FILENO), "%s: the command is done, but its output is incomplete: %s\n", checked_program,
          problem != 0 ? strerror(problem) : "a write has failed");
  return EXIT_FAILURE;
}

void streams_install(lua_State *L) {
  lua_register(L, "print", print_values);
  for (int fd = STDIN_FILENO; fd <= STDERR_FILENO; fd++) {
    lua_getglobal(L, "io");
    lua_getfield(L, -1, streams[fd].name);
    luaL_Stream *handle = luaL_checkudata(L, -1, LUA_FILEHANDLE);
    handle->f = streams_get(fd);
    lua_pop(L, 2);
  }
}
