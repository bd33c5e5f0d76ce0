/* The functions of kvserver.program for files that neither Lua nor luv offers.
 *
 *   error_text(errno)     -> the system's message for an error number
 *   stream_of(fd, mode)   -> a Lua file on a copy of the descriptor, which shares its lock; or nil, a message, errno
 *   deliver(file)         -> true if the file system has accepted all writes (streams.h); or nil, a message, errno
 *   require_output(name)  makes the program of this name fail at its end if its standard output is incomplete
 *   disk_space(path)      -> {total_bytes, free_bytes, available_bytes} of a file system; or nil, a message, errno */
#include <errno.h>
#include <fcntl.h>
#include <lauxlib.h>
#include <lua.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "script/bindings/process/lua_program.h"
#include "script/vm/streams.h"

static int error_text(lua_State *L) {
  lua_pushstring(L, strerror((int)luaL_checkinteger(L, 1)));
  return 1;
}

static int close_stream(lua_State *L) {
  const luaL_Stream *stream = luaL_checkudata(L, 1, LUA_FILEHANDLE);
  return luaL_fileresult(L, fclose(stream->f) == 0, NULL);
}

static int stream_of(lua_State *L) {
  const int fd = (int)luaL_checkinteger(L, 1);
  const char *mode = luaL_checkstring(L, 2);
  luaL_Stream *stream = lua_newuserdatauv(L, sizeof *stream, 0);
  stream->closef = NULL; /* Lua's mark of a closed file */
  luaL_setmetatable(L, LUA_FILEHANDLE);
  const int copy = fcntl(fd, F_DUPFD_CLOEXEC, STDERR_FILENO + 1);
  if (copy < 0) return luaL_fileresult(L, 0, NULL);
  stream->f = fdopen(copy, mode);
  if (stream->f == NULL) {
    const int results = luaL_fileresult(L, 0, NULL);
    close(copy);
    return results;
  }
  stream->closef = close_stream;
  return 1;
}

static int deliver(lua_State *L) {
  const luaL_Stream *stream = luaL_checkudata(L, 1, LUA_FILEHANDLE);
  luaL_argcheck(L, stream->closef != NULL, 1, "expected an open file");
  const int problem = streams_deliver(stream->f);
  errno = problem;
  return luaL_fileresult(L, problem == 0, NULL);
}

static int require_output(lua_State *L) {
  streams_require_output(luaL_checkstring(L, 1));
  return 0;
}

static void set_bytes(lua_State *L, const char *name, uint64_t bytes) {
  lua_pushinteger(L, (lua_Integer)bytes);
  lua_setfield(L, -2, name);
}

/* Blocks are counted in units of f_frsize, which uv.fs_statfs omits. On FUSE and NFS, f_bsize can be much larger. */
static int disk_space(lua_State *L) {
  struct statvfs disk;
  if (statvfs(luaL_checkstring(L, 1), &disk) != 0) return luaL_fileresult(L, 0, NULL);
  lua_newtable(L);
  set_bytes(L, "total_bytes", (uint64_t)disk.f_blocks * disk.f_frsize);
  set_bytes(L, "free_bytes", (uint64_t)disk.f_bfree * disk.f_frsize);
  set_bytes(L, "available_bytes", (uint64_t)disk.f_bavail * disk.f_frsize);
  return 1;
}

void lua_program_add_files(lua_State *L) {
  static const luaL_Reg functions[] = {{"error_text", error_text}, {"stream_of", stream_of},
                                       {"deliver", deliver},       {"require_output", require_output},
                                       {"disk_space", disk_space}, {NULL, NULL}};
  luaL_setfuncs(L, functions, 0);
}
