/* The standard streams of Lua code. A pipe can be non-blocking, because this flag is shared with the process that
 * passed the pipe on; Node.js sets it at any time. The streams of the C library then fail, and drop their buffer.
 * These streams wait instead. They leave the flag as it is, because the other process depends on it.
 * Only the thread of the VM may use them. */
#ifndef KV_SCRIPT_VM_STREAMS_H
#define KV_SCRIPT_VM_STREAMS_H

#include <lua.h>
#include <stdio.h>

/* Returns the stream of STDIN_FILENO, STDOUT_FILENO or STDERR_FILENO. It stays open until the process ends. */
FILE *streams_get(int fd);
/* Makes `print` and the library `io` use these streams. */
void streams_install(lua_State *L);
/* Makes streams_finish check standard output. `program` begins the error message; it is copied. */
void streams_require_output(const char *program);
/* Returns the exit code for a process that is about to end with `code`. After streams_require_output, success turns
 * into failure, with a message, if a file has not taken all of standard output. */
int streams_finish(int code);
/* Flushes a stream, and asks its file system for the errors that it reports only at a close, as NFS does. This does not
 * wait for a local disk. Returns 0 or an errno. */
int streams_deliver(FILE *file);

#endif
