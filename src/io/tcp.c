/* Each socket is a plain descriptor that a uv_poll_t watches. uv_tcp_t is not used, for two reasons:
 *   - It reports that a socket is writable only after a queued write.
 *   - It accepts and drops connections when the process has no descriptors left.
 *
 * After a failure, fail() defers on_failed, which calls on_closed after the callbacks of the turn. So on_closed never
 * runs inside a function that the owner calls. The owner can close the connection in any callback. The memory of the
 * connection stays valid until libuv has run the close callback. */
#include "io/tcp.h"

#include "base/check.h"
#include "base/log.h"
#include "io/handshakes.h"
#include "io/loop_internal.h"
#include "io/names.h"
#include "tls/tls.h"

#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
  ACCEPTS_PER_TURN_MAX = 128,  /* maximum number of accepts per turn; leaves time for existing connections */
  RESERVED_FDS = 64,           /* number of descriptors that are reserved for files */
  RESERVE_DIVISOR = 3,         /* at most 1/RESERVE_DIVISOR of all descriptors are reserved */
  CONNECT_TIMEOUT_MS = 1000,   /* time limit for connecting to one address; then the next address is tried */
  FINAL_READS_MAX = 16,        /* maximum number of reads after a failed write; each reads up to IO_READ_BYTES */
  HANDSHAKE_READ_BYTES = 4096, /* maximum size of a read during a handshake; the bytes wait in a queue */
  TLS_BATCH_BYTES = 65536,     /* number of bytes that are encrypted before they are sent together */
  UNREAD_BYTES_MAX = 1 << 18   /* maximum number of encrypted bytes queued for a peer that does not read */
};

enum tcp_state { TCP_CONNECTING, TCP_OPEN, TCP_FAILED, TCP_LINGERING, TCP_CLOSED };

struct io_tcp {
  uv_poll_t poll; /* the libuv handle, in use while fd >= 0; must be the first member, for the cast to io_tcp */
  struct io_loop *loop;
  const struct io_tcp_events *events; /* the callbacks of the owner; NULL between accept and io_tcp_set_events */
  void *context;
  enum tcp_state state;
  int fd; /* the socket, owned; -1 before the first address is tried */
  uint8_t peer[16];
  int interest;
  bool reading;     /* the owner wants on_data */
  bool read_paused; /* on_readable has returned 0; reading pauses until io_tcp_receive */
  bool ended;
  bool short_write;      /* the kernel's buffer is full; on_writable runs when there is space */
  struct io_hook failed; /* hook that calls on_closed; deferred after a failure */
  const char *why;       /* TCP_FAILED: the error message */
  /* Computes the handshake of an accepted connection. NULL: TLS is not offered, the peer's first byte did not start
   * TLS, or the handshake has ended. */
  struct io_handshakes *handshakes;
  uint32_t client; /* the hash of `peer`, for `handshakes` */
  /* The pending handshake step, which owns the session; NULL: none. Nothing is read or sent until it is done. */
  struct io_handshake_step *step;
  struct tls_session *tls; /* the TLS session, owned; NULL: not encrypted, or `step` has the session */
  bool handshaking;        /* this side has started a TLS handshake, and on_writable runs when it is complete */
  size_t encrypted_bytes;  /* number of bytes of the next write that are already encrypted, but not reported as taken */
  struct dial *dial;       /* TCP_CONNECTING: the connection attempt, owned */
  struct list linger;      /* TCP_LINGERING: link in loop->lingering */
  uint64_t linger_until_ms;
  size_t linger_bytes;
};

union address {
  struct sockaddr any;
  struct sockaddr_in v4;
  struct sockaddr_in6 v6;
};

static const char *error_text(int error) {
  return error == 0 ? "the connection broke" : uv_strerror(uv_translate_sys_error(error));
}

static int socket_error(int fd) {
  int error = 0;
  socklen_t size = sizeof error;
  return getsockopt(fd, SOL_SOCKET, SO_ERROR, &error, &size) == 0 ? error : errno;
}

static void free_handle(uv_handle_t *handle) {
  free(handle);
}

/* ---- an open connection ---- */

static void on_poll(uv_poll_t *poll, int status, int events);

static bool may_read(const struct io_tcp *tcp) {
  return tcp->reading && !tcp->ended && tcp->step == NULL;
}

static void update_interest(struct io_tcp *tcp) {
  int wanted = 0;
  if (tcp->fd < 0) return;
  if (tcp->state == TCP_CONNECTING) wanted = UV_WRITABLE;
  if (tcp->state == TCP_LINGERING) wanted = UV_READABLE;
  if (tcp->state == TCP_OPEN)
    wanted = (may_read(tcp) && !tcp->read_paused ? UV_READABLE : 0) | (tcp->short_write ? UV_WRITABLE : 0);
  if (wanted == tcp->interest) return;
  tcp->interest = wanted;
  CHECK(wanted == 0 ? uv_poll_stop(&tcp->poll) == 0 : uv_poll_start(&tcp->poll, wanted, on_poll) == 0);
}

/* Ends the connection after an error; on_closed runs later. `error` is an errno, or 0 if the error is unknown. */
static void fail(struct io_tcp *tcp, int error) {
  if (tcp->state == TCP_FAILED) return;
  tcp->state = TCP_FAILED;
  tcp->why = error_text(error);
  update_interest(tcp);
  io_defer(tcp->loop, &tcp->failed);
}

static ssize_t receive(struct io_tcp *tcp, size_t bytes_max) {
  ssize_t received;
  size_t limit = tcp->handshakes != NULL ? HANDSHAKE_READ_BYTES : IO_READ_BYTES;
  size_t bytes = bytes_max < limit ? bytes_max : limit;
  do
    received = recv(tcp->fd, tcp->loop->read_buffer, bytes, 0);
  while (received < 0 && errno == EINTR);
  return received;
}

/* Sends bytes to the kernel, and returns how many it took. */
static size_t send_bytes(struct io_tcp *tcp, struct bytes data) {
  ssize_t sent;
  do
    sent = send(tcp->fd, data.data, data.len, MSG_NOSIGNAL);
  while (sent < 0 && errno == EINTR);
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
  if (tcp->tls == NULL) return;
  tls_end(tcp->tls);
  flush_tls(tcp);
  tls_close(tcp->tls);
  tcp->tls = NULL;
}

static void set_session(struct io_tcp *tcp, struct tls_session *session) {
  tcp->tls = session;
  if (tcp->loop->plain_buffer == NULL) tcp->loop->plain_buffer = xmalloc(IO_READ_BYTES);
}

void io_tcp_start_tls(struct io_tcp *tcp, struct tls *tls, const char *host, const char *id) {
  set_session(tcp, tls_connect(tls, host, id));
  tcp->handshaking = true;
}

static void on_step_done(void *context, struct tls_session *session, struct bytes rest) {
  struct io_tcp *tcp = context;
  tcp->step = NULL;
  if (tls_state(session) != TLS_HANDSHAKE) tcp->handshakes = NULL;
  set_session(tcp, session);
  update_interest(tcp);
  deliver_decrypted(tcp, rest);
}

/* Passes received bytes and the session to the handshake thread. */
static void start_step(struct io_tcp *tcp, struct bytes data) {
  tcp->step = io_handshake_step(tcp->handshakes, tcp->client, tcp->tls, data, on_step_done, tcp);
  tcp->tls = NULL;
  update_interest(tcp);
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
  for (int i = 0; i < FINAL_READS_MAX && tcp->fd >= 0 && may_read(tcp); i++) {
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
  tcp->fd = -1;
  tcp->failed.run = on_failed;
  list_init(&tcp->failed.link);
  list_init(&tcp->linger);
  return tcp;
}

/* Sets the socket of a connection. Takes `fd`, also on failure. Returns false if libuv cannot poll it. */
static bool set_fd(struct io_tcp *tcp, int fd) {
  if (uv_poll_init(tcp->loop->uv, &tcp->poll, fd) != 0) {
    close(fd);
    return false;
  }
  tcp->fd = fd;
  return true;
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

static void on_open_event(struct io_tcp *tcp, int status, int events) {
  if (status < 0 && !may_read(tcp)) {
    fail(tcp, socket_error(tcp->fd));
    return;
  }
  if (status < 0 || (events & UV_READABLE) != 0) { /* if the socket has an error, the read reports it */
    size_t bytes_max = tcp->events->on_readable == NULL ? IO_READ_BYTES : tcp->events->on_readable(tcp->context);
    tcp->read_paused = bytes_max == 0;
    if (!tcp->read_paused) read_once(tcp, bytes_max);
  }
  if (tcp->state == TCP_OPEN && (events & UV_WRITABLE) != 0) {
    tcp->short_write = false;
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
  int bytes = 0;
  return ioctl(tcp->fd, TIOCOUTQ, &bytes) == 0 && bytes > 0 ? (size_t)bytes : 0;
}

void io_tcp_shutdown(struct io_tcp *tcp) {
  if (tcp->state != TCP_OPEN) return;
  if (tcp->tls != NULL) tls_end(tcp->tls);
  if (tcp->tls != NULL) flush_tls(tcp);
  shutdown(tcp->fd, SHUT_WR);
}

/* ---- connecting ---- */

/* An attempt to connect to a host. Its addresses are tried one after the other until one accepts. */
struct dial {
  struct io_lookup *lookup; /* the running name lookup; NULL: the addresses are known */
  struct io_timer *timer;   /* time limit for one address; NULL: there is only one address, or none yet */
  struct io_addresses addresses;
  size_t next;
  uint16_t port;
};

static void end_dial(struct io_tcp *tcp) {
  struct dial *dial = tcp->dial;
  if (dial == NULL) return;
  tcp->dial = NULL;
  if (dial->lookup != NULL) io_lookup_cancel(dial->lookup);
  if (dial->timer != NULL) io_timer_destroy(dial->timer);
  free(dial);
}

static int start_socket(const struct sockaddr_storage *address) {
  int fd = socket(address->ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
  if (fd < 0) return -1;
  int on = 1;
  setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
  if (connect(fd, (const struct sockaddr *)address, io_address_bytes(address)) == 0 || errno == EINPROGRESS) return fd;
  int error = errno;
  close(fd);
  errno = error;
  return -1;
}

/* Replaces the socket of the previous attempt with `fd`. The new socket gets the descriptor number of the old one, so
 * one uv_poll_t serves all attempts. Returns false and sets errno on failure. */
static bool use_socket(struct io_tcp *tcp, int fd) {
  if (tcp->fd < 0) return set_fd(tcp, fd);
  uv_poll_stop(&tcp->poll);
  tcp->interest = 0;
  int moved = dup3(fd, tcp->fd, O_CLOEXEC);
  close(fd);
  return moved >= 0;
}

/* Starts to connect to the next address. If none is left, on_closed reports `error`, the errno of the last attempt. */
static void try_next_address(struct io_tcp *tcp, int error) {
  struct dial *dial = tcp->dial;
  if (dial->timer != NULL) io_timer_disarm(dial->timer);
  while (dial->next < dial->addresses.count) {
    struct sockaddr_storage *address = &dial->addresses.list[dial->next++];
    io_address_set_port(address, dial->port);
    int fd = start_socket(address);
    if (fd >= 0 && use_socket(tcp, fd)) {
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
  int error = socket_error(tcp->fd);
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
  tcp->dial->addresses = *addresses;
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
  else
    tcp->dial->lookup = io_lookup_start(loop, host, on_found, tcp);
  return tcp;
}

/* ---- closing ---- */

void io_tcp_close(struct io_tcp *tcp) {
  end_tls(tcp);
  list_remove(&tcp->failed.link);
  end_dial(tcp);
  tcp->state = TCP_CLOSED;
  if (tcp->fd < 0) {
    free(tcp);
    return;
  }
  uv_close((uv_handle_t *)&tcp->poll, free_handle);
  close(tcp->fd);
  tcp->fd = -1;
}

void io_tcp_reset(struct io_tcp *tcp) {
  struct linger at_once = {.l_onoff = 1, .l_linger = 0};
  tls_close(tcp->tls); /* omits close_notify, because that alert could make the response look complete */
  tcp->tls = NULL;
  if (tcp->fd >= 0) setsockopt(tcp->fd, SOL_SOCKET, SO_LINGER, &at_once, sizeof at_once);
  io_tcp_close(tcp);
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
  loop->linger_timer = io_timer_create(loop, on_linger_timeout, loop);
  io_timer_unref(loop->linger_timer);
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
  if (loop->lingering_count == LINGERING_MAX) end_lingering(oldest_lingering(loop));
  if (list_empty(&loop->lingering)) io_timer_arm(loop->linger_timer, LINGER_MS);
  shutdown(tcp->fd, SHUT_WR);
  tcp->state = TCP_LINGERING;
  tcp->linger_until_ms = io_loop_now_ms(loop) + LINGER_MS;
  list_push_back(&loop->lingering, &tcp->linger);
  loop->lingering_count++;
  uv_unref((uv_handle_t *)&tcp->poll);
  update_interest(tcp);
}

static void on_lingering_event(struct io_tcp *tcp) {
  ssize_t received = recv(tcp->fd, tcp->loop->read_buffer, IO_READ_BYTES, MSG_TRUNC); /* drops bytes without a copy */
  if (received < 0 && (errno == EAGAIN || errno == EINTR)) return;
  if (received > 0) tcp->linger_bytes += (size_t)received;
  if (received <= 0 || tcp->linger_bytes > LINGER_BYTES_MAX) end_lingering(tcp);
}

static void on_poll(uv_poll_t *poll, int status, int events) {
  struct io_tcp *tcp = (struct io_tcp *)poll;
  if (status < 0) tcp->interest = 0; /* the socket has an error, and libuv has stopped watching it */
  if (tcp->state == TCP_CONNECTING)
    on_connecting_event(tcp);
  else if (tcp->state == TCP_OPEN)
    on_open_event(tcp, status, events);
  else if (tcp->state == TCP_LINGERING)
    on_lingering_event(tcp);
}

/* ---- listening ---- */

struct io_listener {
  uv_poll_t poll; /* the libuv handle; must be the first member, for the cast to io_listener */
  struct io_loop *loop;
  void (*accept)(void *context, struct io_tcp *tcp);
  void *context;
  int fd; /* the listening socket, owned; -1 when closed */
  uint16_t port;
  struct io_timer *retry; /* owned; timer that resumes accepting after a pause */
  bool warned;            /* a failure was logged since the last accepted connection */
};

static void on_connections(uv_poll_t *poll, int status, int events);

static void watch(void *context) {
  struct io_listener *listener = context;
  CHECK(uv_poll_start(&listener->poll, UV_READABLE, on_connections) == 0);
}

/* Stops accepting for ACCEPT_RETRY_MS when descriptors or memory have run out. The pending connection keeps the
 * listening socket readable, so without a pause the loop would busy-wait. */
static void pause_accepting(struct io_listener *listener, int error) {
  if (!listener->warned)
    LOG_WARN("io", "accept_failed", LOG_STR("why", error_text(error)), LOG_U64("retry_ms", ACCEPT_RETRY_MS));
  listener->warned = true;
  uv_poll_stop(&listener->poll);
  io_timer_arm(listener->retry, ACCEPT_RETRY_MS);
}

/* Returns whether enough descriptors are left to accept a connection. The system always assigns the lowest free
 * descriptor number, so a high number means that few descriptors are left. */
static bool has_descriptors(const struct io_listener *listener) {
  struct rlimit limit;
  if (getrlimit(RLIMIT_NOFILE, &limit) != 0) return true;
  rlim_t kept = limit.rlim_cur / RESERVE_DIVISOR < RESERVED_FDS ? limit.rlim_cur / RESERVE_DIVISOR : RESERVED_FDS;
  int next = fcntl(listener->fd, F_DUPFD_CLOEXEC, 0);
  if (next < 0) return false;
  close(next);
  return (rlim_t)next < limit.rlim_cur - kept;
}

static bool accept_one(struct io_listener *listener) {
  if (!has_descriptors(listener)) {
    pause_accepting(listener, EMFILE);
    return false;
  }
  union address peer = {.any.sa_family = AF_UNSPEC};
  socklen_t peer_bytes = sizeof peer;
  int fd = accept4(listener->fd, &peer.any, &peer_bytes, SOCK_NONBLOCK | SOCK_CLOEXEC);
  if (fd < 0) {
    if (errno == EINTR || errno == ECONNABORTED || errno == EPROTO) return true;
    if (errno != EAGAIN) pause_accepting(listener, errno);
    return false;
  }
  listener->warned = false;
  struct io_tcp *tcp = create_tcp(listener->loop);
  tcp->state = TCP_OPEN;
  if (peer.any.sa_family == AF_INET6 && !IN6_IS_ADDR_V4MAPPED(&peer.v6.sin6_addr)) {
    memcpy(tcp->peer, &peer.v6.sin6_addr, sizeof tcp->peer / 2);
  } else {
    const void *address = peer.any.sa_family == AF_INET6 ? &peer.v6.sin6_addr.s6_addr[12] : (void *)&peer.v4.sin_addr;
    memset(tcp->peer + 10, 0xff, 2); /* an IPv4-mapped address: RFC 4291, section 2.5.5.2 */
    memcpy(tcp->peer + 12, address, sizeof peer.v4.sin_addr);
  }
  if (!set_fd(tcp, fd)) {
    io_tcp_close(tcp);
    pause_accepting(listener, ENOMEM);
    return false;
  }
  listener->accept(listener->context, tcp);
  return listener->fd >= 0;
}

static void on_connections(uv_poll_t *poll, int status, int events) {
  (void)status; /* if the socket has an error, accept reports it */
  (void)events;
  struct io_listener *listener = (struct io_listener *)poll;
  for (int i = 0; i < ACCEPTS_PER_TURN_MAX && accept_one(listener); i++)
    continue;
}

/* Returns a listening socket; on failure, returns -1 and sets errno. Accepted connections inherit the TCP options of
 * this socket. */
static int listen_at(const struct sockaddr_storage *address) {
  int fd = socket(address->ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
  if (fd < 0) return -1;
  int on = 1;
  setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
  int unsent_bytes = ACCEPTED_UNSENT_BYTES;
  setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
  setsockopt(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &unsent_bytes, sizeof unsent_bytes);
  if (bind(fd, (const struct sockaddr *)address, io_address_bytes(address)) == 0 && listen(fd, LISTEN_BACKLOG) == 0)
    return fd;
  int error = errno;
  close(fd);
  errno = error;
  return -1;
}

/* Returns whether another socket listens on this address. */
static bool is_taken(const struct sockaddr_storage *address) {
  int fd = socket(address->ss_family, SOCK_STREAM | SOCK_CLOEXEC, 0), on = 1;
  if (fd < 0) return false;
  setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
  bool taken = bind(fd, (const struct sockaddr *)address, io_address_bytes(address)) != 0 && errno == EADDRINUSE;
  close(fd);
  return taken;
}

/* Listens on the first usable address. Returns -1 and sets errno if no address is usable. Names such as localhost often
 * have an IPv4 and an IPv6 address. IPv4 comes first, because some clients try only IPv4. If the port is taken on one
 * address, it is taken on all, because clients of the name would reach two servers. */
static int listen_at_any(struct io_addresses *addresses, uint16_t port) {
  static const int families[] = {AF_INET, AF_INET6};
  for (size_t i = 0; i < addresses->count; i++) {
    io_address_set_port(&addresses->list[i], port);
    if (port == 0 || !is_taken(&addresses->list[i])) continue;
    errno = EADDRINUSE;
    return -1;
  }
  errno = EADDRNOTAVAIL;
  for (size_t family = 0; family < 2; family++) {
    for (size_t i = 0; i < addresses->count; i++) {
      if (addresses->list[i].ss_family != families[family]) continue;
      int fd = listen_at(&addresses->list[i]);
      if (fd >= 0 || errno == EADDRINUSE) return fd;
    }
  }
  return -1;
}

static enum status listen_failed(const char *host, uint16_t port, const char *why, struct error *err) {
  bool ipv6 = strchr(host, ':') != NULL;
  return error_set(err, STATUS_IO, "listen %s%s%s:%u: %s", ipv6 ? "[" : "", host, ipv6 ? "]" : "", (unsigned)port, why);
}

enum status io_listen(struct io_loop *loop, const char *host, uint16_t port,
                      void (*accept)(void *context, struct io_tcp *tcp), void *context, struct io_listener **out,
                      struct error *err) {
  struct io_addresses addresses;
  if (!io_name_known(loop, host, &addresses)) return listen_failed(host, port, "the name has no known address", err);
  int fd = listen_at_any(&addresses, port);
  if (fd < 0) return listen_failed(host, port, error_text(errno), err);
  struct io_listener *listener = xcalloc(1, sizeof *listener);
  if (uv_poll_init(loop->uv, &listener->poll, fd) != 0) {
    close(fd);
    free(listener);
    return listen_failed(host, port, "libuv cannot watch the socket", err);
  }
  union address bound = {.any.sa_family = AF_UNSPEC};
  socklen_t bound_bytes = sizeof bound;
  CHECK(getsockname(fd, &bound.any, &bound_bytes) == 0);
  listener->loop = loop;
  listener->accept = accept;
  listener->context = context;
  listener->fd = fd;
  listener->port = ntohs(bound.any.sa_family == AF_INET6 ? bound.v6.sin6_port : bound.v4.sin_port);
  listener->retry = io_timer_create(loop, watch, listener);
  watch(listener);
  *out = listener;
  return STATUS_OK;
}

uint16_t io_listener_port(const struct io_listener *listener) {
  return listener->port;
}

void io_listener_close(struct io_listener *listener) {
  io_timer_destroy(listener->retry);
  uv_close((uv_handle_t *)&listener->poll, free_handle);
  close(listener->fd);
  listener->fd = -1;
}
