/* native.strict_json: the JSON reader and writer of the server (types/json.h).
 *
 *   local value, message = strict_json.decode('{"seq":9007199254740993,"none":null}')
 *   strict_json.write_string("a")  --> '"a"'
 *
 * null becomes the light userdata NULL, as in kvserver.json. Integers that fit into 64 bits become Lua integers; -0 and
 * all other numbers become floats.
 *
 * Decoding has two steps, because creating Lua values can raise an error, which must not unwind json_read. First
 * json_read writes its events to a buffer (the tape), which Lua owns. Then the Lua values are created from the tape. */
#include <lauxlib.h>
#include <lua.h>
#include <math.h>
#include <string.h>

#include "script/bindings/lua_values.h"
#include "types/json.h"

/* ---- decoding, first step: the tape ----
 *
 * The tape has a tag for each event. For a number, a string or a field name, the tag is followed by the size of the
 * text (size_t), the text, and a NUL. */

enum tape_tag {
  TAPE_NULL = 'n',
  TAPE_FALSE = 'f',
  TAPE_TRUE = 't',
  TAPE_NUMBER = '0',
  TAPE_STRING = 's',
  TAPE_FIELD = ':',
  TAPE_OBJECT = '{',
  TAPE_ARRAY = '[',
  TAPE_END = '.',
};

static const char *write_tag(void *tape, enum tape_tag tag) {
  buffer_append_byte(tape, (uint8_t)tag);
  return NULL;
}

static const char *write_text(void *tape, enum tape_tag tag, struct bytes text) {
  write_tag(tape, tag);
  buffer_append(tape, &text.len, sizeof text.len);
  buffer_append_bytes(tape, text);
  buffer_append_byte(tape, 0);
  return NULL;
}

static const char *on_scalar(void *tape, enum json_kind kind, struct bytes text) {
  if (kind == JSON_NULL) return write_tag(tape, TAPE_NULL);
  if (kind == JSON_BOOLEAN) return write_tag(tape, text.data[0] == 't' ? TAPE_TRUE : TAPE_FALSE);
  return write_text(tape, kind == JSON_NUMBER ? TAPE_NUMBER : TAPE_STRING, text);
}

static const char *on_begin(void *tape, enum json_kind kind) {
  return write_tag(tape, kind == JSON_OBJECT ? TAPE_OBJECT : TAPE_ARRAY);
}

static const char *on_field(void *tape, struct bytes name) {
  return write_text(tape, TAPE_FIELD, name);
}

static const char *on_end(void *tape) {
  return write_tag(tape, TAPE_END);
}

static const struct json_events tape_events = {on_scalar, on_begin, on_field, on_end};

/* ---- decoding, second step: values ---- */

/* The reading position on the tape. */
struct tape {
  const uint8_t *at;
};

static struct bytes read_text(struct tape *tape) {
  size_t len;
  memcpy(&len, tape->at, sizeof len);
  struct bytes text = bytes_make(tape->at + sizeof len, len);
  tape->at += sizeof len + len + 1;
  return text;
}

/* Pushes a number. Returns false and pushes nothing if the number is too large for a float. */
static bool push_number(lua_State *L, struct bytes text) {
  if (bytes_equal(text, bytes_of("-0"))) {
    lua_pushnumber(L, -0.0);
    return true;
  }
  lua_stringtonumber(L, (const char *)text.data);
  if (lua_isinteger(L, -1) || isfinite(lua_tonumber(L, -1))) return true;
  lua_pop(L, 1);
  return false;
}

static bool push_value(lua_State *L, struct tape *tape);

static bool push_object(lua_State *L, struct tape *tape) {
  lua_newtable(L);
  while (*tape->at++ == TAPE_FIELD) {
    struct bytes name = read_text(tape);
    lua_pushlstring(L, (const char *)name.data, name.len);
    if (!push_value(L, tape)) return false;
    lua_rawset(L, -3);
  }
  return true;
}

static bool push_array(lua_State *L, struct tape *tape) {
  lua_newtable(L);
  for (lua_Integer i = 1; *tape->at != TAPE_END; i++) {
    if (!push_value(L, tape)) return false;
    lua_rawseti(L, -2, i);
  }
  tape->at++;
  return true;
}

static bool push_string(lua_State *L, struct tape *tape) {
  struct bytes text = read_text(tape);
  lua_pushlstring(L, (const char *)text.data, text.len);
  return true;
}

/* Pushes the next value of the tape. Returns false if a number is too large; then the stack has incomplete values.
 * JSON_DEPTH_MAX limits the recursion. */
static bool push_value(lua_State *L, struct tape *tape) {
  luaL_checkstack(L, 4, "nested JSON");
  enum tape_tag tag = *tape->at++;
  switch (tag) {
  case TAPE_NULL:
    lua_pushlightuserdata(L, NULL);
    return true;
  case TAPE_FALSE:
  case TAPE_TRUE:
    lua_pushboolean(L, tag == TAPE_TRUE);
    return true;
  case TAPE_NUMBER:
    return push_number(L, read_text(tape));
  case TAPE_STRING:
    return push_string(L, tape);
  case TAPE_OBJECT:
    return push_object(L, tape);
  case TAPE_ARRAY:
    return push_array(L, tape);
  case TAPE_FIELD:
  case TAPE_END:
    break;
  }
  return false;
}

static int fail(lua_State *L, const char *message) {
  luaL_pushfail(L);
  lua_pushstring(L, message);
  return 2;
}

static enum status read_in_steps(struct bytes text, size_t step_bytes, struct buffer *tape, struct error *err) {
  struct json_reader *reader = json_reader_create(text, &tape_events, tape);
  enum json_progress progress = JSON_MORE;
  while (progress == JSON_MORE)
    progress = json_reader_run(reader, step_bytes, err);
  json_reader_destroy(reader);
  return progress == JSON_DONE ? STATUS_OK : STATUS_INVALID;
}

/* decode(text[, step_bytes]) -> value, or nil and a message. With step_bytes, the text is read in steps of this
 * size. */
static int decode(lua_State *L) {
  size_t len;
  const char *text = luaL_checklstring(L, 1, &len);
  size_t step_bytes = (size_t)luaL_optinteger(L, 2, 0);
  struct buffer *buffer = lua_buffer_push(L);
  struct error err;
  enum status status = step_bytes == 0 ? json_read(bytes_make(text, len), &tape_events, buffer, &err)
                                       : read_in_steps(bytes_make(text, len), step_bytes, buffer, &err);
  if (status != STATUS_OK) return fail(L, err.text);
  struct tape tape = {.at = buffer->data};
  return push_value(L, &tape) ? 1 : fail(L, "a number is too large for a float");
}

/* write_string(text) -> the canonical JSON of a string. */
static int write_string(lua_State *L) {
  size_t len;
  const char *text = luaL_checklstring(L, 1, &len);
  struct buffer *out = lua_buffer_push(L);
  json_write_string(out, bytes_make(text, len));
  lua_buffer_push_string(L, out);
  return 1;
}

int luaopen_native_strict_json(lua_State *L);

int luaopen_native_strict_json(lua_State *L) {
  static const luaL_Reg functions[] = {{"decode", decode}, {"write_string", write_string}, {NULL, NULL}};
  luaL_newlib(L, functions);
  return 1;
}
