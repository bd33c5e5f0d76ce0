/* A position in a file that is being read. The file is a source of lua/kvserver/admin/transfer/source.lua, which does
 * the I/O, and raises the errors.
 *
 * A reader is a userdata. It sees a part of the file as a Lua string, so the garbage collector knows its size. Views of
 * this text are valid until the reader gets more. Each function can raise a Lua error, and runs on the loop thread. */
#ifndef KV_SCRIPT_TRANSFER_READER_H
#define KV_SCRIPT_TRANSFER_READER_H

#include <lauxlib.h>
#include <lua.h>

#include "base/bytes.h"

#define READER_LINES_TYPE "kvserver.transfer.lines"

enum {
  READER_VALUE_BYTES_MAX = 16 << 20,
  READER_SCRATCH_BYTES_KEPT = 65536 /* a buffer keeps this much memory after a large value */
};

struct reader {
  lua_State *L; /* the running thread, */
  int index;    /* and where it has the userdata; reader_at sets both */
  struct bytes text;
  size_t at;
  lua_Integer line;    /* in JSON, the line of `at`; otherwise the line that was read last */
  size_t value_at;     /* in JSON, the start of the last value */
  size_t line_end_crs; /* the number of CRs before the LF of the last line */
  bool has_read;       /* the reader has got more text since its last pause */
};

/* Pushes a reader for the source at `input`, at the present position of this source. */
struct reader *reader_push(lua_State *L, int input, const char *type);
/* Returns the reader at a positive index or in an upvalue. Does not check the type. */
struct reader *reader_at(lua_State *L, int index);

/* Lets the other tasks run, and then calls `function` with the same stack. An iterator calls this first if `has_read`
 * is set, because a task can be cancelled only while no C function is in progress. Use it as `return reader_pause()`. */
int reader_pause(struct reader *reader, lua_CFunction function);

static inline struct bytes reader_rest(const struct reader *reader) {
  return bytes_make(reader->text.data + reader->at, reader->text.len - reader->at);
}

/* Appends more of the file to the rest of the text. Returns false at the end of the file. */
bool reader_extend(struct reader *reader);
/* Reads a line, without its LF and the CRs before it. Returns false at the end of the file. */
bool reader_next_line(struct reader *reader, struct bytes *out);

/* These functions call the methods of the source with the same names. `format` is that of lua_pushfstring. */
_Noreturn void reader_fail(const struct reader *reader, lua_Integer line, const char *format, ...);
void reader_doubt(const struct reader *reader, lua_Integer line, const char *format_name, const char *text,
                  const char *reading);
void reader_check_size(const struct reader *reader, lua_Integer line, size_t bytes);
void reader_check_utf8(const struct reader *reader, lua_Integer line, struct bytes text);

/* Push and return a text, or the spelling of a key, in quotes for a message. */
const char *reader_quote(const struct reader *reader, struct bytes text);
const char *reader_quote_key(const struct reader *reader, struct bytes spelling);

/* White space, as %s of a Lua pattern matches it. */
static inline bool is_white_space(uint8_t c) {
  return c == ' ' || (c >= '\t' && c <= '\r');
}
struct bytes without_leading_space(struct bytes text);
struct bytes without_space_around(struct bytes text);

#endif
