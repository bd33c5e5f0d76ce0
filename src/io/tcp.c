/* After a failure, fail() defers on_failed, which calls on_closed after the callbacks of the turn. So on_closed never
 * runs inside a function that the owner calls. The owner can close the connection in any callback. The memory of the
 * connection stays valid until the running callbacks have returned. */
#include "io/tcp.h"

#include "base/check.h"
#include "io/backend.h"
#include "io/handshakes.h"
#include "io/names.h"
#include "tls/tls.h"

#include <errno.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <uv.h>

enum {
  CONNECT_TIMEOUT_MS = 1000,   /* time limit for connecting to one address; then the next address is tried */
  FINAL_READS_MAX = 16,        /* maximum number of reads after a failed write; each reads up to IO_READ_BYTES */
  HANDSHAKE_READ_BYTES = 4096, /* maximum size of a read during a handshake; the bytes wait in a queue */
  TLS_BATCH_BYTES = 65536,     /* number of bytes that are encrypted before they are sent together */
  UNREAD_BYTES_MAX = 1 << 18   /* maximum number of encrypted bytes queued for a peer that does not read */
};

/* Neither the kernel nor OpenSSL reports the size of its objects, so these sizes are estimates. */
enum { SOCKET_BYTES = 3 << 10, SESSION_BYTES = 16 << 10, CERTIFICATE_BYTES = 6 << 10, HANDSHAKE_BYTES = 48 << 10 };

enum tcp_state { TCP_CONNECTING, TCP_OPEN, TCP_FAILED, TCP_LINGERING, TCP_CLOSED };

struct io_tcp {
  struct io_loop *loop;
  const struct io_backend *backend;
  const struct io_tcp_events *events; /* the callbacks of the owner; NULL between accept and io_tcp_set_events */
  void *context;
  enum tcp_state state;
  struct io_socket *socket; /* owned; NULL before the first address is tried */
  uint8_t peer[16];
  char dialed_ip[IO_ADDRESS_CHARS];
  int interest;
  bool reading;     /* the owner wants on_data */
  bool read_paused; /* on_readable has returned 0; reading pauses until io_tcp_receive */
  bool ended;
  bool short_write;      /* the kernel's buffer is full; on_writable runs when there is space */
  bool awaits_sent;      /* see io_tcp_await_sent */
  struct io_hook failed; /* hook that calls on_closed; deferred after a failure */
  const char *why;       /* TCP_FAILED: the error message */
  /* Computes the handshake of an accepted connection. NULL: TLS is not offered, the peer's first byte did not start
   * TLS, or the handshake has ended. */
  struct io_handshakes *handshakes;
  uint32_t client; /* the hash of `peer`, for `handshakes` */
  /* The pending handshake step, which owns the session; NULL: none. Nothing is read or sent until it is done. */
  struct io_handshake_step *step;
  struct tls_session *tls; /* the TLS session, owned; NULL: not encrypted, or `step` has the session */
  struct list encrypted;   /* link in loop->encrypted, from the first session until the connection is closed */
  bool handshaking;        /* this side has started a TLS handshake, and on_writable runs when it is complete */
  size_t encrypted_bytes;  /* number of bytes of the next write that are already encrypted, but not reported as taken */
  struct dial *dial;       /* TCP_CONNECTING: the connection attempt, owned */
  struct list linger;      /* TCP_LINGERING: link in loop->lingering */
  uint64_t linger_until_ms;
  size_t linger_bytes;
};

union address {
  struct sockaddr_storage any;
  struct sockaddr_in v4;
  struct sockaddr_in6 v6;
};

const char *io_error_text(int error) {
  return error == 0 ? "the connection broke" : uv_strerror(uv_translate_sys_error(error));
}

/* ---- an open connection ---- */

static void on_ready(void *context, bool has_error, int events);

static bool may_read(const struct io_tcp *tcp) {
  return tcp->reading && !tcp->ended && tcp->step == NULL;
}

static void update_interest(struct io_tcp *tcp) {
  int wanted = 0;
  if (tcp->socket == NULL) return;
  if (tcp->state == TCP_CONNECTING) wanted = IO_WRITABLE;
  if (tcp->state == TCP_LINGERING) wanted = IO_READABLE;
  if (tcp->state == TCP_OPEN)
    wanted = (may_read(tcp) && !tcp->read_paused ? IO_READABLE : 0) |
             (tcp->short_write || tcp->awaits_sent ? IO_WRITABLE : 0);
  if (wanted == tcp->interest) return;
  tcp->interest = wanted;
  tcp->backend->watch(tcp->socket, wanted);
}

/* Ends the connection after an error; on_closed runs later. `error` is an errno, or 0 if the error is unknown. */
static void fail(struct io_tcp *tcp, int error) {
  if (tcp->state == TCP_FAILED) return;
  tcp->state = TCP_FAILED;
  tcp->why = io_error_text(error);
  update_interest(tcp);
  io_defer(tcp->loop, &tcp->failed);
}

static ssize_t receive(struct io_tcp *tcp, size_t bytes_max) {
  size_t limit = tcp->handshakes != NULL ? HANDSHAKE_READ_BYTES : IO_READ_BYTES;
  return tcp->backend->receive(tcp->socket, tcp->loop->read_buffer, bytes_max < limit ? bytes_max : limit);
}

/* Sends bytes to the kernel, and returns how many it took. */
static size_t send_bytes(struct io_tcp *tcp, struct bytes data) {
  ssize_t sent = tcp->backend->send(tcp->socket, data);
  if (sent < 0 && errno != EAGAIN) {
    fail(tcp, errno);
    return 0;
  }
  size_t taken = sent < 0 ? 0 : (size_t)sent;
  tcp->short_write = taken < data.len;
  update_interest(tcp);
  return taken;
}

static void end_reading(struct io_tcp *tcp) {
  tcp->ended = true;
  update_interest(tcp);
  tcp->events->on_end(tcp->context);
}

/* ---- TLS ---- */

/* Sends the pending output of the TLS session. Returns false if the kernel did not take all of it. */
static bool flush_tls(struct io_tcp *tcp) {
  struct bytes output = tls_output(tcp->tls);
  if (output.len == 0) return true;
  if (tcp->state != TCP_OPEN || tcp->short_write) return false;
  size_t sent = send_bytes(tcp, output);
  tls_sent(tcp->tls, sent);
  return sent == output.len;
}

static void fail_tls(struct io_tcp *tcp) {
  flush_tls(tcp); /* sends the TLS alert, which tells the peer the reason */
  fail(tcp, 0);
  tcp->why = tls_failure(tcp->tls);
}

static void review_session(struct io_tcp *tcp) {
  enum tls_standing standing = tls_review(tcp->tls);
  if (standing == TLS_CURRENT) return;
  if (tls_state(tcp->tls) == TLS_FAILED)
    fail_tls(tcp);
  else
    tcp->events->on_outdated(tcp->context, standing == TLS_DISTRUSTED ? TLS_DISTRUSTED_TEXT : NULL);
}

void io_review_certificates(struct io_loop *loop) {
  for (struct list *item = loop->encrypted.next; item != &loop->encrypted; item = item->next) {
    struct io_tcp *tcp = CONTAINER_OF(item, struct io_tcp, encrypted);
    if (tcp->state == TCP_OPEN && tcp->tls != NULL) review_session(tcp);
  }
}

static void deliver_decrypted(struct io_tcp *tcp, struct bytes data) {
  struct io_loop *loop = tcp->loop;
  size_t len;
  while ((len = tls_read(tcp->tls, &data, loop->plain_buffer, IO_READ_BYTES)) > 0) {
    tcp->events->on_data(tcp->context, bytes_make(loop->plain_buffer, len));
    if (tcp->tls == NULL) return; /* on_data has closed the connection */
  }
  enum tls_state state = tls_state(tcp->tls);
  if (state == TLS_FAILED) {
    fail_tls(tcp);
    return;
  }
  flush_tls(tcp);
  /* TLS answers some messages of the peer by itself, such as requests for new keys. If the peer leaves too many of
   * these answers unread, the connection fails. */
  if (tls_output(tcp->tls).len > UNREAD_BYTES_MAX) {
    fail(tcp, ENOBUFS);
    return;
  }
  if (state == TLS_ENDED && !tcp->ended) {
    end_reading(tcp);
  } else if (state == TLS_OPEN && tcp->handshaking) {
    tcp->handshaking = false;
    review_session(tcp); /* the handshake may have begun before a reload */
    tcp->events->on_writable(tcp->context);
  }
}

/* Encrypts and sends `data`. A byte counts as taken only when the kernel has its encrypted form. So once all bytes are
 * taken, the owner can close the connection without losing data. */
static size_t send_encrypted(struct io_tcp *tcp, struct bytes data) {
  size_t taken = 0;
  while (flush_tls(tcp)) {
    taken += tcp->encrypted_bytes;
    tcp->encrypted_bytes = 0;
    CHECK(taken <= data.len);
    for (size_t len = 1; len > 0 && tcp->encrypted_bytes < TLS_BATCH_BYTES; tcp->encrypted_bytes += len) {
      size_t offset = taken + tcp->encrypted_bytes;
      len = tls_write(tcp->tls, bytes_make(data.data + offset, data.len - offset));
    }
    if (tcp->encrypted_bytes == 0) break;
  }
  if (tls_state(tcp->tls) == TLS_FAILED) fail_tls(tcp);
  return taken;
}

/* Tells the peer that no more bytes follow, and frees the session. */
static void end_tls(struct io_tcp *tcp) {
  if (tcp->step != NULL) io_handshake_cancel(tcp->step);
  tcp->step = NULL;
  list_remove(&tcp->encrypted);
  if (tcp->tls == NULL) return;
  tls_end(tcp->tls);
  flush_tls(tcp);
  tls_close(tcp->tls);
  tcp->tls = NULL;
}

static void set_session(struct io_tcp *tcp, struct tls_session *session) {
  tcp->tls = session;
  if (list_empty(&tcp->encrypted)) list_push_back(&tcp->loop->encrypted, &tcp->encrypted);
  if (tcp->loop->plain_buffer == NULL) tcp->loop->plain_buffer = xmalloc(IO_READ_BYTES);
}

void io_tcp_start_tls(struct io_tcp *tcp, struct tls *tls, const char *host, const char *id) {
  set_session(tcp, tls_connect(tls, host, id));
  tcp->handshaking = true;
}

static void report_handshake(const struct io_tcp *tcp) {
  if (tcp->state == TCP_OPEN && tcp->events->on_handshake != NULL) tcp->events->on_handshake(tcp->context);
}

static void on_step_done(void *context, struct tls_session *session, struct bytes rest) {
  struct io_tcp *tcp = context;
  tcp->step = NULL;
  if (tls_state(session) != TLS_HANDSHAKE) tcp->handshakes = NULL;
  set_session(tcp, session);
  update_interest(tcp);
  review_session(tcp); /* the handshake may have begun before a reload */
  deliver_decrypted(tcp, rest);
  if (tcp->handshakes == NULL) report_handshake(tcp);
}

/* Passes received bytes and the session to the handshake thread. */
static void start_step(struct io_tcp *tcp, struct bytes data) {
  const bool is_first = tcp->tls == NULL;
  tcp->step = io_handshake_step(tcp->handshakes, tcp->client, tcp->tls, data, on_step_done, tcp);
  tcp->tls = NULL;
  update_interest(tcp);
  if (is_first) report_handshake(tcp);
}

void io_tcp_offer_tls(struct io_tcp *tcp, struct io_handshakes *handshakes, uint32_t client) {
  tcp->handshakes = handshakes;
  tcp->client = client;
}

bool io_tcp_is_encrypted(const struct io_tcp *tcp) {
  return tcp->tls != NULL || tcp->step != NULL;
}

bool io_tcp_in_handshake(const struct io_tcp *tcp) {
  return tcp->step != NULL || (tcp->tls != NULL && tls_state(tcp->tls) == TLS_HANDSHAKE);
}

const char *io_tcp_member(const struct io_tcp *tcp) {
  return tcp->tls != NULL ? tls_peer(tcp->tls) : "";
}

const char *io_tcp_client_name(const struct io_tcp *tcp) {
  return tcp->tls != NULL ? tls_client_name(tcp->tls) : "";
}

bool io_tcp_lacks_tls(const struct io_tcp *tcp) {
  return tcp->tls != NULL && tls_server_is_plain(tcp->tls);
}

/* ---- reading and writing ---- */

static void deliver(struct io_tcp *tcp, ssize_t received) {
  struct bytes data = bytes_make(tcp->loop->read_buffer, (size_t)received);
  if (tcp->tls == NULL && data.data[0] != TLS_FIRST_BYTE) tcp->handshakes = NULL;
  if (tcp->handshakes != NULL)
    start_step(tcp, data);
  else if (tcp->tls == NULL)
    tcp->events->on_data(tcp->context, data);
  else
    deliver_decrypted(tcp, data);
}

/* Reads the bytes that have already arrived, then calls on_closed. A server can respond and close the connection
 * while this side still writes. Then the write fails, but the response can still be read. */
static void on_failed(struct io_hook *hook) {
  struct io_tcp *tcp = CONTAINER_OF(hook, struct io_tcp, failed);
  for (int i = 0; i < FINAL_READS_MAX && tcp->socket != NULL && may_read(tcp); i++) {
    ssize_t received = receive(tcp, IO_READ_BYTES);
    if (received <= 0) break;
    deliver(tcp, received);
    if (tcp->state == TCP_CLOSED) return;
  }
  tcp->events->on_closed(tcp->context, tcp->why);
}

static struct io_tcp *create_tcp(struct io_loop *loop) {
  struct io_tcp *tcp = xcalloc(1, sizeof *tcp);
  tcp->loop = loop;
  tcp->state = TCP_CONNECTING;
  tcp->backend = loop->backend;
  tcp->failed.run = on_failed;
  list_init(&tcp->failed.link);
  list_init(&tcp->linger);
  list_init(&tcp->encrypted);
  return tcp;
}

/* Takes `socket`, which replaces the socket of an earlier attempt to connect. */
static void set_socket(struct io_tcp *tcp, struct io_socket *socket) {
  if (tcp->socket != NULL) tcp->backend->close(tcp->socket, false, NULL);
  *socket = (struct io_socket){on_ready, tcp};
  tcp->socket = socket;
  tcp->interest = 0;
}

static void read_once(struct io_tcp *tcp, size_t bytes_max) {
  ssize_t received = receive(tcp, bytes_max);
  if (received > 0) {
    deliver(tcp, received);
  } else if (received == 0) {
    end_reading(tcp);
  } else if (errno != EAGAIN) {
    fail(tcp, errno);
  }
}

static void on_open_event(struct io_tcp *tcp, bool has_error, int events) {
  if (has_error && !may_read(tcp)) {
    fail(tcp, tcp->backend->error(tcp->socket));
    return;
  }
  if (has_error || (events & IO_READABLE) != 0) { /* if the socket has an error, the read reports it */
    size_t bytes_max = tcp->events->on_readable == NULL ? IO_READ_BYTES : tcp->events->on_readable(tcp->context);
    tcp->read_paused = bytes_max == 0;
    if (!tcp->read_paused) read_once(tcp, bytes_max);
  }
  if (tcp->state == TCP_OPEN && (events & IO_WRITABLE) != 0) {
    if (tcp->awaits_sent) tcp->backend->limit_unsent(tcp->socket, ACCEPTED_UNSENT_BYTES);
    tcp->short_write = tcp->awaits_sent = false;
    if (tcp->tls == NULL || (flush_tls(tcp) && !tcp->handshaking)) tcp->events->on_writable(tcp->context);
  }
  if (tcp->state == TCP_OPEN) update_interest(tcp);
}

void io_tcp_set_events(struct io_tcp *tcp, const struct io_tcp_events *events, void *context) {
  tcp->events = events;
  tcp->context = context;
  tcp->reading = true;
  update_interest(tcp);
}

struct bytes io_tcp_peer(const struct io_tcp *tcp) {
  return bytes_make(tcp->peer, sizeof tcp->peer);
}

void io_tcp_read(struct io_tcp *tcp, bool on) {
  tcp->reading = on;
  update_interest(tcp);
}

void io_tcp_receive(struct io_tcp *tcp, size_t bytes_max) {
  tcp->read_paused = false;
  if (tcp->state != TCP_OPEN) return;
  if (may_read(tcp)) read_once(tcp, bytes_max);
  if (tcp->state == TCP_OPEN) update_interest(tcp);
}

size_t io_tcp_write(struct io_tcp *tcp, struct bytes data) {
  if (tcp->state != TCP_OPEN || tcp->short_write || tcp->step != NULL || data.len == 0) return 0;
  return tcp->tls == NULL ? send_bytes(tcp, data) : send_encrypted(tcp, data);
}

size_t io_tcp_unacknowledged(const struct io_tcp *tcp) {
  return tcp->socket != NULL ? tcp->backend->unacknowledged(tcp->socket) : 0;
}

struct io_buffers io_tcp_buffers(const struct io_tcp *tcp) {
  struct io_buffers buffers = {0};
  if (tcp->socket != NULL && tcp->backend->buffers != NULL) buffers = tcp->backend->buffers(tcp->socket);
  if (tcp->tls != NULL) buffers.output_bytes += tls_output_memory(tcp->tls);
  return buffers;
}

size_t io_tcp_memory(const struct io_tcp *tcp) {
  if (!io_tcp_is_encrypted(tcp)) return SOCKET_BYTES;
  if (tcp->handshakes != NULL) return SOCKET_BYTES + HANDSHAKE_BYTES;
  const bool has_certificate = io_tcp_member(tcp)[0] != '\0' || io_tcp_client_name(tcp)[0] != '\0';
  return SOCKET_BYTES + SESSION_BYTES + (has_certificate ? CERTIFICATE_BYTES : 0);
}

bool io_tcp_await_sent(struct io_tcp *tcp) {
  if (tcp->awaits_sent) return true;
  if (tcp->state != TCP_OPEN || tcp->backend->has_unsent == NULL || !tcp->backend->has_unsent(tcp->socket))
    return false;
  tcp->backend->limit_unsent(tcp->socket, 1);
  tcp->awaits_sent = true;
  update_interest(tcp);
  return true;
}

void io_tcp_limit_input(struct io_tcp *tcp, int bytes) {
  if (tcp->socket != NULL && tcp->backend->limit_input != NULL) tcp->backend->limit_input(tcp->socket, bytes);
}

void io_tcp_shutdown(struct io_tcp *tcp) {
  if (tcp->state != TCP_OPEN) return;
  if (tcp->tls != NULL) tls_end(tcp->tls);
  if (tcp->tls != NULL) flush_tls(tcp);
  tcp->backend->shutdown(tcp->socket, false);
}

/* ---- connecting ---- */

/* An attempt to connect to a host. Its addresses are tried one after the other until one accepts. */
struct dial {
  struct io_lookup *lookup; /* the running name lookup; NULL: the addresses are known */
  struct io_timer *timer;   /* time limit for one address; NULL: there is only one address, or none yet */
  struct io_addresses addresses;
  size_t next;
  uint16_t port;
  char preferred[IO_ADDRESS_CHARS]; /* see io_tcp_prefer; "": none */
};

static void end_dial(struct io_tcp *tcp) {
  struct dial *dial = tcp->dial;
  if (dial == NULL) return;
  tcp->dial = NULL;
  if (dial->lookup != NULL) io_lookup_cancel(dial->lookup);
  if (dial->timer != NULL) io_timer_destroy(dial->timer);
  free(dial);
}

/* Starts to connect to the next address. If none is left, on_closed reports `error`, the errno of the last attempt. */
static void try_next_address(struct io_tcp *tcp, int error) {
  struct dial *dial = tcp->dial;
  if (dial->timer != NULL) io_timer_disarm(dial->timer);
  while (dial->next < dial->addresses.count) {
    struct sockaddr_storage *address = &dial->addresses.list[dial->next++];
    io_address_set_port(address, dial->port);
    io_address_text(address, tcp->dialed_ip);
    struct io_socket *socket = tcp->backend->connect(tcp->loop, address);
    if (socket != NULL) {
      set_socket(tcp, socket);
      if (dial->next < dial->addresses.count) io_timer_arm(dial->timer, CONNECT_TIMEOUT_MS);
      update_interest(tcp);
      return;
    }
    error = errno;
  }
  fail(tcp, error);
}

static void on_attempt_timeout(void *context) {
  try_next_address(context, ETIMEDOUT);
}

static void on_connecting_event(struct io_tcp *tcp) {
  int error = tcp->backend->error(tcp->socket);
  if (error != 0) {
    try_next_address(tcp, error);
    return;
  }
  end_dial(tcp);
  tcp->state = TCP_OPEN;
  tcp->reading = true;
  update_interest(tcp);
  if (tcp->tls != NULL)
    flush_tls(tcp); /* sends the first message of the handshake */
  else
    tcp->events->on_writable(tcp->context);
}

static void start_dial(struct io_tcp *tcp) {
  if (tcp->dial->addresses.count > 1) tcp->dial->timer = io_timer_create(tcp->loop, on_attempt_timeout, tcp);
  try_next_address(tcp, EADDRNOTAVAIL);
}

static void on_found(void *context, const struct io_addresses *addresses, const char *why) {
  struct io_tcp *tcp = context;
  tcp->dial->lookup = NULL;
  if (addresses == NULL) {
    fail(tcp, 0);
    tcp->why = why;
    return;
  }
  size_t first = 0;
  char text[IO_ADDRESS_CHARS];
  for (size_t i = 0; i < addresses->count; i++)
    if (strcmp(io_address_text(&addresses->list[i], text), tcp->dial->preferred) == 0) first = i;
  for (size_t i = 0; i < addresses->count; i++)
    tcp->dial->addresses.list[i] = addresses->list[(first + i) % addresses->count];
  tcp->dial->addresses.count = addresses->count;
  start_dial(tcp);
}

struct io_tcp *io_connect(struct io_loop *loop, const char *host, uint16_t port, const struct io_tcp_events *events,
                          void *context) {
  struct io_tcp *tcp = create_tcp(loop);
  tcp->events = events;
  tcp->context = context;
  tcp->dial = xcalloc(1, sizeof *tcp->dial);
  tcp->dial->port = port;
  if (io_address_read(host, &tcp->dial->addresses))
    start_dial(tcp);
  else if (loop->names == NULL)
    fail(tcp, EHOSTUNREACH);
  else
    tcp->dial->lookup = io_lookup_for_connect(loop, host, on_found, tcp);
  return tcp;
}

void io_tcp_prefer(struct io_tcp *tcp, const char *ip) {
  if (tcp->dial != NULL) snprintf(tcp->dial->preferred, sizeof tcp->dial->preferred, "%s", ip);
}

const char *io_tcp_dialed_ip(const struct io_tcp *tcp) {
  return tcp->dialed_ip;
}

void io_tcp_label(struct io_tcp *tcp, uint8_t label) {
  if (tcp->socket != NULL && tcp->backend->label != NULL) tcp->backend->label(tcp->socket, label);
}

/* ---- closing ---- */

static void close_tcp(struct io_tcp *tcp, bool reset) {
  end_tls(tcp);
  list_remove(&tcp->failed.link);
  end_dial(tcp);
  tcp->state = TCP_CLOSED;
  if (tcp->socket == NULL) {
    free(tcp);
    return;
  }
  tcp->backend->close(tcp->socket, reset, tcp);
  tcp->socket = NULL;
}

void io_tcp_close(struct io_tcp *tcp) {
  close_tcp(tcp, false);
}

void io_tcp_reset(struct io_tcp *tcp) {
  tls_close(tcp->tls); /* omits close_notify, because that alert could make the response look complete */
  tcp->tls = NULL;
  close_tcp(tcp, true);
}

/* Returns the lingering connection with the earliest deadline. It is the first one in the list, because all lingering
 * connections have the same timeout. */
static struct io_tcp *oldest_lingering(struct io_loop *loop) {
  return CONTAINER_OF(loop->lingering.next, struct io_tcp, linger);
}

static void end_lingering(struct io_tcp *tcp) {
  list_remove(&tcp->linger);
  tcp->loop->lingering_count--;
  io_tcp_close(tcp);
}

static void on_linger_timeout(void *context) {
  struct io_loop *loop = context;
  uint64_t now_ms = io_loop_now_ms(loop);
  while (!list_empty(&loop->lingering) && oldest_lingering(loop)->linger_until_ms <= now_ms)
    end_lingering(oldest_lingering(loop));
  if (!list_empty(&loop->lingering)) io_timer_arm(loop->linger_timer, oldest_lingering(loop)->linger_until_ms - now_ms);
}

void io_lingering_init(struct io_loop *loop) {
  list_init(&loop->lingering);
  loop->lingering_max = LINGERING_MAX;
  loop->linger_timer = io_timer_create_weak(loop, on_linger_timeout, loop);
}

void io_lingering_limit(struct io_loop *loop, size_t count) {
  loop->lingering_max = count;
  while (loop->lingering_count > count)
    end_lingering(oldest_lingering(loop));
}

void io_lingering_deinit(struct io_loop *loop) {
  while (!list_empty(&loop->lingering))
    end_lingering(oldest_lingering(loop));
  io_timer_destroy(loop->linger_timer);
}

void io_tcp_close_lingering(struct io_tcp *tcp) {
  struct io_loop *loop = tcp->loop;
  end_tls(tcp); /* can make the connection fail; on_closed must not run in that case */
  if (tcp->state != TCP_OPEN || tcp->ended) {
    io_tcp_close(tcp);
    return;
  }
  if (loop->lingering_count >= loop->lingering_max) end_lingering(oldest_lingering(loop));
  if (list_empty(&loop->lingering)) io_timer_arm(loop->linger_timer, LINGER_MS);
  tcp->backend->shutdown(tcp->socket, true);
  tcp->state = TCP_LINGERING;
  tcp->linger_until_ms = io_loop_now_ms(loop) + LINGER_MS;
  list_push_back(&loop->lingering, &tcp->linger);
  loop->lingering_count++;
  update_interest(tcp);
}

static void on_lingering_event(struct io_tcp *tcp) {
  ssize_t received = tcp->backend->receive(tcp->socket, tcp->loop->read_buffer, IO_READ_BYTES);
  if (received < 0 && errno == EAGAIN) return;
  if (received > 0) tcp->linger_bytes += (size_t)received;
  if (received <= 0 || tcp->linger_bytes > LINGER_BYTES_MAX) end_lingering(tcp);
}

static void on_ready(void *context, bool has_error, int events) {
  struct io_tcp *tcp = context;
  if (has_error) tcp->interest = 0;
  if (tcp->state == TCP_CONNECTING)
    on_connecting_event(tcp);
  else if (tcp->state == TCP_OPEN)
    on_open_event(tcp, has_error, events);
  else if (tcp->state == TCP_LINGERING)
    on_lingering_event(tcp);
}

struct io_tcp *io_tcp_accepted(struct io_loop *loop, struct io_socket *socket, const struct sockaddr_storage *address) {
  struct io_tcp *tcp = create_tcp(loop);
  union address peer = {.any = *address};
  tcp->state = TCP_OPEN;
  if (peer.any.ss_family == AF_INET6 && !IN6_IS_ADDR_V4MAPPED(&peer.v6.sin6_addr)) {
    memcpy(tcp->peer, &peer.v6.sin6_addr, sizeof tcp->peer / 2);
  } else {
    const void *v4 = peer.any.ss_family == AF_INET6 ? &peer.v6.sin6_addr.s6_addr[12] : (void *)&peer.v4.sin_addr;
    memset(tcp->peer + 10, 0xff, 2); /* an IPv4-mapped address: RFC 4291, section 2.5.5.2 */
    memcpy(tcp->peer + 12, v4, sizeof peer.v4.sin_addr);
  }
  set_socket(tcp, socket);
  return tcp;
}
