/* kvserver.http2: one end of an HTTP/2 connection, without a socket and without a clock. It checks frames, but not the
 * meaning of headers. Headers are a list of {name, value}.
 *
 * client([window]) and server([window]) return a session; `window` is the number of bytes that it accepts on each
 * stream. feed() and output() produce events, which events() returns. An event has a `kind`, and the `id` of a stream:
 * - "headers", with `headers` and `is_last`; also for trailers
 * - "data", with `data`; pass its length to consume(), or the peer stops when the window is used up
 * - "end": the peer has sent everything
 * - "reset", with `code`: the peer has sent RST_STREAM
 * - "closed", with `code`: the last event of a stream, whichever side ended it
 * - "goaway", with `code`: `id` is the last stream that the peer may have executed
 * - "error", with `code` and `data`: the peer has broken the protocol */
#include "base/check.h"
#include "lab/bindings/bindings.h"
#include "script/bindings/lua_values.h"

#include <nghttp2/nghttp2.h>

static const char *const session_type = "kvserver.http2.session";

/* The user values of a session, which is at index 1 in all methods and callbacks. */
enum {
  EVENTS = 1,
  HEADERS, /* of the frame that is being received */
  UNSENT,  /* by stream: a buffer */
  ENDINGS  /* by stream, after finish(): the trailers, or true */
};
enum { HEADERS_MAX = 256 };

struct http2_session {
  nghttp2_session *inner;
  lua_State *caller;
};

static nghttp2_session *check_session(lua_State *L) {
  struct http2_session *session = luaL_checkudata(L, 1, session_type);
  luaL_argcheck(L, session->inner != NULL, 1, "the session is closed");
  session->caller = L;
  return session->inner;
}

static int32_t check_number(lua_State *L, int arg) {
  uint64_t number = lua_check_natural(L, arg);
  luaL_argcheck(L, number <= INT32_MAX, arg, "expected at most 31 bits");
  return (int32_t)number;
}

/* `out` borrows the strings of the list at `arg`. Returns their number. */
static size_t check_headers(lua_State *L, int arg, nghttp2_nv out[HEADERS_MAX]) {
  luaL_checktype(L, arg, LUA_TTABLE);
  size_t count = lua_rawlen(L, arg);
  luaL_argcheck(L, count <= HEADERS_MAX, arg, "too many headers");
  for (size_t i = 0; i < count; i++) {
    bool is_pair = lua_rawgeti(L, arg, (lua_Integer)i + 1) == LUA_TTABLE && lua_rawgeti(L, -1, 1) == LUA_TSTRING &&
                   lua_rawgeti(L, -2, 2) == LUA_TSTRING;
    luaL_argcheck(L, is_pair, arg, "expected a list of {name, value}, both strings");
    struct bytes name = lua_check_bytes(L, -2), value = lua_check_bytes(L, -1);
    out[i] = (nghttp2_nv){(uint8_t *)name.data, (uint8_t *)value.data, name.len, value.len, NGHTTP2_NV_FLAG_NONE};
    lua_pop(L, 3);
  }
  return count;
}

static int push_outcome(lua_State *L, ssize_t result) {
  if (result >= 0) {
    lua_pushinteger(L, result);
    return 1;
  }
  luaL_pushfail(L);
  lua_pushstring(L, nghttp2_strerror((int)result));
  return 2;
}

static int get_item(lua_State *L, int table, int32_t id) {
  lua_getiuservalue(L, 1, table);
  int type = lua_rawgeti(L, -1, id);
  lua_remove(L, -2);
  return type;
}

/* Pops the value. */
static void set_item(lua_State *L, int table, int32_t id) {
  lua_getiuservalue(L, 1, table);
  lua_insert(L, -2);
  lua_rawseti(L, -2, id);
  lua_pop(L, 1);
}

/* Pushes a user value, and replaces it with an empty table. */
static void take_table(lua_State *L, int table) {
  lua_getiuservalue(L, 1, table);
  lua_newtable(L);
  lua_setiuservalue(L, 1, table);
}

/* Returns NULL for a stream that is closed, or sends no body. */
static struct buffer *unsent_of(lua_State *L, int32_t id) {
  get_item(L, UNSENT, id);
  struct buffer *unsent = lua_touserdata(L, -1);
  lua_pop(L, 1);
  return unsent;
}

/* ---- callbacks ---- */

/* Drops what the previous callback has left on the stack. feed() and output() use two slots. */
static lua_State *enter(void *context) {
  lua_State *L = ((struct http2_session *)context)->caller;
  lua_settop(L, 2);
  return L;
}

static void push_event(lua_State *L, const char *kind, int32_t id) {
  lua_getiuservalue(L, 1, EVENTS);
  lua_createtable(L, 0, 4);
  lua_set_string(L, "kind", kind);
  lua_set_integer(L, "id", (uint64_t)id);
  lua_pushvalue(L, -1);
  lua_rawseti(L, -3, (lua_Integer)lua_rawlen(L, -3) + 1);
}

static int on_begin_headers(nghttp2_session *inner, const nghttp2_frame *frame, void *context) {
  (void)inner, (void)frame;
  take_table(enter(context), HEADERS);
  return 0;
}

static int on_header(nghttp2_session *inner, const nghttp2_frame *frame, const uint8_t *name, size_t name_len,
                     const uint8_t *value, size_t value_len, uint8_t flags, void *context) {
  lua_State *L = enter(context);
  (void)inner, (void)frame, (void)flags;
  lua_getiuservalue(L, 1, HEADERS);
  lua_Integer count = (lua_Integer)lua_rawlen(L, -1);
  if (count == HEADERS_MAX) return NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE; /* resets the stream */
  lua_createtable(L, 2, 0);
  lua_push_bytes(L, bytes_make(name, name_len));
  lua_rawseti(L, -2, 1);
  lua_push_bytes(L, bytes_make(value, value_len));
  lua_rawseti(L, -2, 2);
  lua_rawseti(L, -2, count + 1);
  return 0;
}

static int on_data(nghttp2_session *inner, uint8_t flags, int32_t id, const uint8_t *data, size_t len, void *context) {
  lua_State *L = enter(context);
  (void)flags;
  push_event(L, "data", id);
  lua_push_bytes(L, bytes_make(data, len));
  lua_setfield(L, -2, "data");
  return nghttp2_session_consume_connection(inner, len); /* a slow stream does not delay the others */
}

static int on_frame(nghttp2_session *inner, const nghttp2_frame *frame, void *context) {
  lua_State *L = enter(context);
  uint8_t type = frame->hd.type;
  bool is_last = (type == NGHTTP2_HEADERS || type == NGHTTP2_DATA) && (frame->hd.flags & NGHTTP2_FLAG_END_STREAM) != 0;
  (void)inner;
  if (type == NGHTTP2_HEADERS) {
    push_event(L, "headers", frame->hd.stream_id);
    lua_set_boolean(L, "is_last", is_last);
    lua_getiuservalue(L, 1, HEADERS);
    lua_setfield(L, -2, "headers");
  } else if (type == NGHTTP2_RST_STREAM) {
    push_event(L, "reset", frame->hd.stream_id);
    lua_set_integer(L, "code", frame->rst_stream.error_code);
  } else if (type == NGHTTP2_GOAWAY) {
    push_event(L, "goaway", frame->goaway.last_stream_id);
    lua_set_integer(L, "code", frame->goaway.error_code);
  }
  if (is_last) push_event(L, "end", frame->hd.stream_id);
  return 0;
}

/* nghttp2 answers a violation of the protocol with a GOAWAY of its own. */
static int on_sent(nghttp2_session *inner, const nghttp2_frame *frame, void *context) {
  (void)inner;
  if (frame->hd.type != NGHTTP2_GOAWAY || frame->goaway.error_code == NGHTTP2_NO_ERROR) return 0;
  lua_State *L = enter(context);
  push_event(L, "error", 0);
  lua_set_integer(L, "code", frame->goaway.error_code);
  lua_push_bytes(L, bytes_make(frame->goaway.opaque_data, frame->goaway.opaque_data_len));
  lua_setfield(L, -2, "data");
  return 0;
}

static int on_closed(nghttp2_session *inner, int32_t id, uint32_t code, void *context) {
  lua_State *L = enter(context);
  struct buffer *unsent = unsent_of(L, id);
  (void)inner;
  if (unsent != NULL) buffer_deinit(unsent);
  push_event(L, "closed", id);
  lua_set_integer(L, "code", code);
  for (int table = UNSENT; table <= ENDINGS; table++) {
    lua_pushnil(L);
    set_item(L, table, id);
  }
  return 0;
}

static ssize_t read_body(nghttp2_session *inner, int32_t id, uint8_t *out, size_t len, uint32_t *flags,
                         nghttp2_data_source *source, void *context) {
  lua_State *L = enter(context);
  struct buffer *unsent = unsent_of(L, id);
  (void)source;
  if (unsent == NULL) return NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE;
  if (len > unsent->len) len = unsent->len;
  if (len > 0) {
    memcpy(out, unsent->data, len);
    buffer_consume(unsent, len);
  }
  if (unsent->len > 0 || get_item(L, ENDINGS, id) == LUA_TNIL) return len > 0 ? (ssize_t)len : NGHTTP2_ERR_DEFERRED;
  *flags |= NGHTTP2_DATA_FLAG_EOF;
  if (lua_istable(L, -1)) {
    nghttp2_nv trailers[HEADERS_MAX];
    size_t count = check_headers(L, lua_gettop(L), trailers);
    if (nghttp2_submit_trailer(inner, id, trailers, count) != 0) return NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE;
    *flags |= NGHTTP2_DATA_FLAG_NO_END_STREAM;
  }
  return (ssize_t)len;
}

static const nghttp2_data_provider body = {.read_callback = read_body};

/* ---- methods ---- */

/* feed(bytes) -> their number; or nil and a message, after which the session can only be closed */
static int session_feed(lua_State *L) {
  struct bytes input = lua_check_bytes(L, 2);
  return push_outcome(L, nghttp2_session_mem_recv(check_session(L), input.data, input.len));
}

/* output() -> the bytes for the peer, and whether the connection is still in use */
static int session_output(lua_State *L) {
  nghttp2_session *inner = check_session(L);
  lua_settop(L, 1);
  struct buffer *out = lua_buffer_push(L);
  const uint8_t *data = NULL;
  ssize_t len;
  while ((len = nghttp2_session_mem_send(inner, &data)) > 0)
    buffer_append(out, data, (size_t)len);
  lua_buffer_push_string(L, out);
  buffer_deinit(out);
  lua_pushboolean(L, len == 0 && (nghttp2_session_want_read(inner) || nghttp2_session_want_write(inner)));
  return 2;
}

/* events() -> the events since the previous call */
static int session_events(lua_State *L) {
  check_session(L);
  take_table(L, EVENTS);
  return 1;
}

/* request(headers, [is_last]) -> the id of the stream; or nil and a message */
static int session_request(lua_State *L) {
  nghttp2_nv headers[HEADERS_MAX];
  size_t count = check_headers(L, 2, headers);
  bool has_body = !lua_toboolean(L, 3);
  int32_t id = nghttp2_submit_request(check_session(L), NULL, headers, count, has_body ? &body : NULL, NULL);
  if (id > 0 && has_body) {
    lua_buffer_push(L);
    set_item(L, UNSENT, id);
  }
  return push_outcome(L, id);
}

/* respond(id, headers, [is_last]) -> 0; or nil and a message */
static int session_respond(lua_State *L) {
  nghttp2_session *inner = check_session(L);
  int32_t id = check_number(L, 2);
  nghttp2_nv headers[HEADERS_MAX];
  size_t count = check_headers(L, 3, headers);
  bool has_body = !lua_toboolean(L, 4);
  if (nghttp2_session_get_stream_local_close(inner, id) != 0) return push_outcome(L, NGHTTP2_ERR_STREAM_CLOSED);
  if (unsent_of(L, id) != NULL) return push_outcome(L, NGHTTP2_ERR_DATA_EXIST);
  int result = nghttp2_submit_response(inner, id, headers, count, has_body ? &body : NULL);
  if (result == 0 && has_body) {
    lua_buffer_push(L);
    set_item(L, UNSENT, id);
  }
  return push_outcome(L, result);
}

/* send(id, bytes) -> the number of bytes of this stream that wait for output(); or nil and a message */
static int session_send(lua_State *L) {
  nghttp2_session *inner = check_session(L);
  int32_t id = check_number(L, 2);
  struct buffer *unsent = unsent_of(L, id);
  if (unsent == NULL) return push_outcome(L, NGHTTP2_ERR_STREAM_CLOSED);
  buffer_append_bytes(unsent, lua_check_bytes(L, 3));
  nghttp2_session_resume_data(inner, id);
  return push_outcome(L, (ssize_t)unsent->len);
}

/* finish(id, [trailers]) ends the stream after its data. Keeps the list. */
static int session_finish(lua_State *L) {
  nghttp2_session *inner = check_session(L);
  int32_t id = check_number(L, 2);
  if (unsent_of(L, id) == NULL) return 0;
  lua_settop(L, 3);
  if (lua_isnil(L, 3))
    lua_pushboolean(L, true);
  else
    check_headers(L, 3, (nghttp2_nv[HEADERS_MAX]){0});
  set_item(L, ENDINGS, id);
  nghttp2_session_resume_data(inner, id);
  return 0;
}

/* consume(id, count) lets the peer send `count` more bytes. */
static int session_consume(lua_State *L) {
  size_t count = (size_t)check_number(L, 3);
  return push_outcome(L, nghttp2_session_consume_stream(check_session(L), check_number(L, 2), count));
}

/* reset(id, [code = CANCEL]) */
static int session_reset(lua_State *L) {
  uint32_t code = (uint32_t)luaL_optinteger(L, 3, NGHTTP2_CANCEL);
  return push_outcome(L, nghttp2_submit_rst_stream(check_session(L), NGHTTP2_FLAG_NONE, check_number(L, 2), code));
}

/* goaway([id = the last stream that has arrived]) */
static int session_goaway(lua_State *L) {
  nghttp2_session *inner = check_session(L);
  int32_t id = luaL_opt(L, check_number, 2, nghttp2_session_get_last_proc_stream_id(inner));
  return push_outcome(L, nghttp2_submit_goaway(inner, NGHTTP2_FLAG_NONE, id, NGHTTP2_NO_ERROR, NULL, 0));
}

static int session_close(lua_State *L) {
  struct http2_session *session = luaL_checkudata(L, 1, session_type);
  nghttp2_session_del(session->inner);
  session->inner = NULL;
  return 0;
}

static int push_session(lua_State *L, bool is_server) {
  int32_t window = luaL_opt(L, check_number, 1, NGHTTP2_INITIAL_WINDOW_SIZE);
  struct http2_session *session = lua_newuserdatauv(L, sizeof *session, ENDINGS);
  *session = (struct http2_session){0};
  luaL_setmetatable(L, session_type);
  for (int table = EVENTS; table <= ENDINGS; table++) {
    lua_newtable(L);
    lua_setiuservalue(L, -2, table);
  }
  nghttp2_session_callbacks *callbacks = NULL;
  nghttp2_option *options = NULL;
  CHECK(nghttp2_session_callbacks_new(&callbacks) == 0 && nghttp2_option_new(&options) == 0);
  nghttp2_session_callbacks_set_on_begin_headers_callback(callbacks, on_begin_headers);
  nghttp2_session_callbacks_set_on_header_callback(callbacks, on_header);
  nghttp2_session_callbacks_set_on_data_chunk_recv_callback(callbacks, on_data);
  nghttp2_session_callbacks_set_on_frame_recv_callback(callbacks, on_frame);
  nghttp2_session_callbacks_set_on_frame_send_callback(callbacks, on_sent);
  nghttp2_session_callbacks_set_on_stream_close_callback(callbacks, on_closed);
  nghttp2_option_set_no_http_messaging(options, 1);
  nghttp2_option_set_no_closed_streams(options, 1);
  nghttp2_option_set_no_auto_window_update(options, 1);
  nghttp2_option_set_stream_reset_rate_limit(options, UINT64_MAX, 0); /* it uses the real clock */
  CHECK((is_server ? nghttp2_session_server_new2(&session->inner, callbacks, session, options)
                   : nghttp2_session_client_new2(&session->inner, callbacks, session, options)) == 0);
  nghttp2_session_callbacks_del(callbacks);
  nghttp2_option_del(options);
  nghttp2_settings_entry setting = {NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, (uint32_t)window};
  CHECK(nghttp2_submit_settings(session->inner, NGHTTP2_FLAG_NONE, &setting, 1) == 0);
  if (window > NGHTTP2_INITIAL_CONNECTION_WINDOW_SIZE)
    CHECK(nghttp2_session_set_local_window_size(session->inner, NGHTTP2_FLAG_NONE, 0, window) == 0);
  return 1;
}

static int new_client(lua_State *L) {
  return push_session(L, false);
}

static int new_server(lua_State *L) {
  return push_session(L, true);
}

int luaopen_kvserver_http2(lua_State *L) {
  static const luaL_Reg methods[] = {{"feed", session_feed},       {"output", session_output},
                                     {"events", session_events},   {"request", session_request},
                                     {"respond", session_respond}, {"send", session_send},
                                     {"finish", session_finish},   {"consume", session_consume},
                                     {"reset", session_reset},     {"goaway", session_goaway},
                                     {"close", session_close},     {"__close", session_close},
                                     {"__gc", session_close},      {NULL, NULL}};
  static const luaL_Reg functions[] = {{"client", new_client}, {"server", new_server}, {NULL, NULL}};
  lua_register_type(L, session_type, methods);
  luaL_newlib(L, functions);
  return 1;
}
