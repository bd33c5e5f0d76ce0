/* native.rawsocket: a raw TCP connection. Specs use it to simulate clients that send incomplete requests or reset the
 * connection.
 *
 *   open{host=, port=} -> socket, with the methods send, receive, shutdown, close, reset and unsent
 *
 * The socket reads only during a call of receive, so a spec can simulate a client that does not read. Data that the
 * kernel does not accept at once is queued, and sent while the loop runs. */

#include "base/bytes.h"
#include "base/check.h"
#include "binding.h"
#include "io/tcp.h"
#include "script/bindings/lua_values.h"
#include "script/vm/task.h"

#include <lauxlib.h>
#include <stdlib.h>

int luaopen_native_rawsocket(lua_State *L);

static const char *const raw_type = "kvserver.httpclient.raw";

enum {
  RECEIVED_BYTES_MAX = 67108864, /* maximum size of one receive; above this size, receive returns "too_large" */
  RECEIVE_TIMEOUT_MS = 30000     /* default timeout of a receive */
};

/* The condition that ends a call of receive. */
struct goal {
  struct script_pending *waiter; /* the waiting call of receive; NULL if no receive is active */
  bool to_end;                   /* whether to receive until the end of the stream */
  size_t bytes;                  /* the number of bytes to receive; valid if `text` is NULL */
  uint8_t *text;                 /* the text that ends the receive; owned */
  size_t text_len;
  size_t searched; /* offset in the received bytes at which the search for `text` continues */
};

/* A socket, stored in a userdata. The callbacks point to this struct until io_tcp_close is called. */
struct raw {
  struct io_tcp *tcp;     /* the TCP connection; NULL after close */
  struct io_timer *timer; /* timer for the deadline of a receive; NULL after close */
  bool connected;
  bool shutdown_after_out; /* whether to close the sending side once `out` is empty */
  const char *end_reason;  /* why no more data can arrive: "end" or "closed"; NULL while data can arrive */
  const char *end_message;
  struct buffer in;  /* bytes that were received, but not returned to Lua yet */
  struct buffer out; /* bytes that were queued by send, but not accepted by the kernel yet */
  struct goal goal;
};

/* The result of a receive. */
struct received {
  const char *reason; /* why the receive ended early; NULL if the goal was reached */
  const char *text;
  size_t len;
  uint8_t bytes[];
};

static int push_received(lua_State *L, void *data) {
  const struct received *received = data;
  lua_pushlstring(L, (const char *)received->bytes, received->len);
  if (received->reason == NULL) return 1;
  lua_pushstring(L, received->reason);
  lua_pushstring(L, received->text); /* nil for NULL */
  return 3;
}

/* Ends the active receive, which then returns the first `len` bytes. */
static void receive_end(struct raw *raw, size_t len, const char *reason, const char *text) {
  struct received *received = xmalloc(sizeof *received + len);
  received->reason = reason;
  received->text = text;
  received->len = len;
  if (len > 0) memcpy(received->bytes, raw->in.data, len);
  buffer_consume(&raw->in, len);
  free(raw->goal.text);
  struct script_pending *waiter = raw->goal.waiter;
  raw->goal = (struct goal){0};
  if (raw->tcp != NULL) {
    io_tcp_read(raw->tcp, false);
    io_timer_disarm(raw->timer);
  }
  script_pending_complete(waiter, push_received, received, free);
}

/* Returns how many of the received bytes the active receive can return; 0 if it needs more bytes. */
static size_t goal_reached(struct raw *raw) {
  struct goal *goal = &raw->goal;
  if (goal->to_end) return 0;
  if (goal->text == NULL) return raw->in.len >= goal->bytes ? goal->bytes : 0;
  if (raw->in.len < goal->text_len) return 0;
  const uint8_t *from = raw->in.data + goal->searched;
  const uint8_t *found = memmem(from, raw->in.len - goal->searched, goal->text, goal->text_len);
  if (found != NULL) return (size_t)(found - raw->in.data) + goal->text_len;
  goal->searched = raw->in.len - goal->text_len + 1;
  return 0;
}

static void receive_progress(struct raw *raw) {
  if (raw->goal.waiter == NULL) return;
  size_t len = goal_reached(raw);
  if (len > 0)
    receive_end(raw, len, NULL, NULL);
  else if (raw->end_reason != NULL)
    receive_end(raw, raw->in.len, raw->end_reason, raw->end_message);
  else if (raw->in.len >= RECEIVED_BYTES_MAX)
    receive_end(raw, raw->in.len, "too_large", NULL);
}

static void on_data(void *context, struct bytes data) {
  struct raw *raw = context;
  buffer_append_bytes(&raw->in, data);
  receive_progress(raw);
}

static void on_end(void *context) {
  struct raw *raw = context;
  raw->end_reason = "end";
  receive_progress(raw);
}

static void raw_release(struct raw *raw, void (*close)(struct io_tcp *tcp), const char *why) {
  if (raw->tcp == NULL) return;
  close(raw->tcp);
  raw->tcp = NULL;
  io_timer_destroy(raw->timer);
  if (raw->end_reason == NULL) raw->end_reason = "closed";
  raw->end_message = why;
  receive_progress(raw);
}

static void on_closed(void *context, const char *why) {
  struct raw *raw = context;
  raw->end_reason = "closed";
  raw_release(raw, io_tcp_close, why);
}

static void send_out(struct raw *raw) {
  buffer_consume(&raw->out, io_tcp_write(raw->tcp, buffer_view(&raw->out)));
  if (raw->out.len == 0 && raw->shutdown_after_out) io_tcp_shutdown(raw->tcp);
}

static void on_writable(void *context) {
  struct raw *raw = context;
  if (!raw->connected) io_tcp_read(raw->tcp, raw->goal.waiter != NULL);
  raw->connected = true;
  send_out(raw);
}

static void on_deadline(void *context) {
  struct raw *raw = context;
  receive_end(raw, raw->in.len, "timeout", NULL);
}

static struct raw *check_raw(lua_State *L) {
  return luaL_checkudata(L, 1, raw_type);
}

/* send(bytes): queues the bytes. Returns:
 *   true                     on success
 *   nil, "closed", message   if the connection is closed
 *   nil, "closed"            after `shutdown` */
static int raw_send(lua_State *L) {
  struct raw *raw = check_raw(L);
  size_t len;
  const char *data = luaL_checklstring(L, 2, &len);
  if (raw->tcp == NULL || raw->shutdown_after_out) {
    luaL_pushfail(L);
    lua_pushliteral(L, "closed");
    lua_pushstring(L, raw->end_message);
    return 3;
  }
  buffer_append(&raw->out, data, len);
  if (raw->connected) send_out(raw);
  lua_pushboolean(L, true);
  return 1;
}

/* Reads the field until_ of the table at index 2. *text points to a string on the Lua stack. */
static struct goal read_goal(lua_State *L, struct bytes *text) {
  struct goal goal = {0};
  *text = bytes_make(NULL, 0);
  int type = lua_getfield(L, 2, "until_");
  if (type == LUA_TNIL) {
    goal.to_end = true;
  } else if (type == LUA_TNUMBER) {
    lua_Integer bytes = luaL_checkinteger(L, -1);
    luaL_argcheck(L, bytes > 0 && bytes <= RECEIVED_BYTES_MAX, 2, "until_: expected 1 to 67108864 bytes");
    goal.bytes = (size_t)bytes;
  } else {
    text->data = (const uint8_t *)lua_tolstring(L, -1, &text->len);
    luaL_argcheck(L, text->len > 0, 2, "until_: expected a text or a number of bytes");
  }
  return goal;
}

/* receive{until_ =, timeout_ms =} -> bytes. `until_` says how much to receive:
 *   a string   all bytes up to and including this string
 *   a number   this number of bytes
 *   nil        all bytes until the end of the stream
 *
 * If the stream ends or the call fails, receive returns the bytes received so far and a reason:
 *   "end"         the peer has sent FIN
 *   "closed"      the connection is closed; the third result is an error message
 *   "timeout"     timeout_ms has passed
 *   "too_large"   the received bytes have reached RECEIVED_BYTES_MAX */
static int raw_receive(lua_State *L) {
  struct raw *raw = check_raw(L);
  lua_settop(L, 2);
  if (lua_isnil(L, 2)) {
    lua_newtable(L);
    lua_replace(L, 2);
  }
  luaL_checktype(L, 2, LUA_TTABLE);
  if (raw->goal.waiter != NULL) return luaL_error(L, "receive: another task is already receiving on this socket");
  lua_getfield(L, 2, "timeout_ms");
  lua_Integer timeout_ms = luaL_optinteger(L, -1, RECEIVE_TIMEOUT_MS);
  luaL_argcheck(L, timeout_ms >= 0, 2, "timeout_ms: expected 0 or more");
  struct bytes text;
  struct goal goal = read_goal(L, &text);
  script_check_wait(L);
  goal.waiter = script_pending_push(L); /* this is the last call that can raise an error */
  if (text.len > 0) {
    goal.text = memcpy(xmalloc(text.len), text.data, text.len);
    goal.text_len = text.len;
  }
  raw->goal = goal;
  if (raw->tcp != NULL) {
    io_tcp_read(raw->tcp, true);
    io_timer_arm(raw->timer, (uint64_t)timeout_ms);
  }
  receive_progress(raw);
  return script_await(L, goal.waiter);
}

/* shutdown(): closes the sending side (FIN) after all queued data was sent. */
static int raw_shutdown(lua_State *L) {
  struct raw *raw = check_raw(L);
  raw->shutdown_after_out = true;
  if (raw->tcp != NULL && raw->connected) send_out(raw);
  return 0;
}

/* unsent(): the number of queued bytes that the kernel has not accepted yet. */
static int raw_unsent(lua_State *L) {
  lua_pushinteger(L, (lua_Integer)check_raw(L)->out.len);
  return 1;
}

static int raw_close(lua_State *L) {
  raw_release(check_raw(L), io_tcp_close, "closed by this side");
  return 0;
}

/* reset(): closes with a TCP reset. */
static int raw_reset(lua_State *L) {
  raw_release(check_raw(L), io_tcp_reset, "reset by this side");
  return 0;
}

static int raw_gc(lua_State *L) {
  struct raw *raw = check_raw(L);
  raw_close(L);
  buffer_deinit(&raw->in);
  buffer_deinit(&raw->out);
  return 0;
}

static const luaL_Reg raw_methods[] = {{"send", raw_send},     {"receive", raw_receive}, {"shutdown", raw_shutdown},
                                       {"unsent", raw_unsent}, {"close", raw_close},     {"reset", raw_reset},
                                       {"__gc", raw_gc},       {"__close", raw_close},   {NULL, NULL}};

static const struct io_tcp_events raw_events = {
    .on_data = on_data, .on_end = on_end, .on_closed = on_closed, .on_writable = on_writable};

static int open_socket(lua_State *L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  lua_getfield(L, 1, "host");
  const char *host = luaL_optstring(L, -1, "127.0.0.1");
  lua_getfield(L, 1, "port");
  lua_Integer port = luaL_checkinteger(L, -1);
  luaL_argcheck(L, port > 0 && port <= UINT16_MAX, 1, "port: expected 1 to 65535");
  struct raw *raw = lua_newuserdatauv(L, sizeof *raw, 0);
  memset(raw, 0, sizeof *raw);
  lua_register_type(L, raw_type, raw_methods);
  luaL_setmetatable(L, raw_type);
  struct io_loop *loop = script_loop(L);
  raw->timer = io_timer_create(loop, on_deadline, raw);
  raw->tcp = io_connect(loop, host, (uint16_t)port, &raw_events, raw);
  return 1;
}

int luaopen_native_rawsocket(lua_State *L) {
  static const luaL_Reg functions[] = {{"open", open_socket}, {NULL, NULL}};
  luaL_newlib(L, functions);
  return 1;
}
