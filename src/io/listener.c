/* Listens for TCP connections (io/tcp.h). */
#include "io/tcp.h"

#include "base/check.h"
#include "base/log.h"
#include "io/backend.h"
#include "io/names.h"

#include <errno.h>
#include <netinet/in.h>
#include <stdlib.h>

enum {
  ACCEPTS_PER_TURN_MAX = 128, /* leaves time for the existing connections */
  FILE_DESCRIPTORS = 48,      /* for files, pipes and the admin socket */
  AMPLE_DESCRIPTORS = 256,    /* for files and outgoing connections, if the hard limit allows it */
  LINGERING_DIVISOR = 128     /* the share of a low limit that lingering connections get */
};

struct io_listener {
  struct io_loop *loop;
  void (*accept)(void *context, struct io_tcp *tcp);
  void *context;
  struct io_socket *socket; /* owned; NULL when closed */
  uint16_t port;
  int input_bytes;        /* see io_listener_start_input_at */
  struct io_timer *retry; /* owned; timer that resumes accepting after a pause */
  bool warned;            /* a failure was logged since the last accepted connection */
};

static void watch(void *context) {
  struct io_listener *listener = context;
  listener->loop->backend->watch(listener->socket, IO_READABLE);
}

/* Stops accepting for ACCEPT_RETRY_MS when descriptors or memory have run out. The pending connection keeps the
 * listening socket readable, so without a pause the loop would busy-wait. */
static void pause_accepting(struct io_listener *listener, int error) {
  if (!listener->warned)
    LOG_WARN("io", "accept_failed", LOG_STR("why", io_error_text(error)), LOG_U64("retry_ms", ACCEPT_RETRY_MS));
  listener->warned = true;
  listener->loop->backend->watch(listener->socket, 0);
  io_timer_arm(listener->retry, ACCEPT_RETRY_MS);
}

/* Returns whether another connection may be waiting. */
static bool accept_one(struct io_listener *listener) {
  struct sockaddr_storage peer = {.ss_family = AF_UNSPEC};
  struct io_socket *socket = listener->loop->backend->accept(listener->socket, &peer);
  if (socket == NULL) {
    if (errno == EINTR || errno == ECONNABORTED || errno == EPROTO) return true;
    if (errno != EAGAIN) pause_accepting(listener, errno);
    return false;
  }
  listener->warned = false;
  listener->accept(listener->context, io_tcp_accepted(listener->loop, socket, &peer));
  return listener->socket != NULL;
}

static void on_connections(void *context, bool has_error, int events) {
  (void)has_error; /* if the socket has an error, accept reports it */
  (void)events;
  for (int i = 0; i < ACCEPTS_PER_TURN_MAX && accept_one(context); i++)
    continue;
}

static enum status listen_failed(const char *host, uint16_t port, const char *why, struct error *err) {
  bool ipv6 = strchr(host, ':') != NULL;
  return error_set(err, STATUS_IO, "listen %s%s%s:%u: %s", ipv6 ? "[" : "", host, ipv6 ? "]" : "", (unsigned)port, why);
}

/* Finds the first usable address of a host. Names such as localhost often have an IPv4 and an IPv6 address. IPv4 comes
 * first, because some clients try only IPv4. If the port is taken on one address, it is taken on all, because clients of
 * the name would reach two servers. */
static enum status choose_address(struct io_loop *loop, const char *host, uint16_t port, struct sockaddr_storage *out,
                                  struct error *err) {
  struct io_addresses addresses;
  if (!io_name_known(loop, host, &addresses)) return listen_failed(host, port, "the name has no known address", err);
  /* [::] means all addresses of both families, so it also works if the kernel has no IPv6. */
  struct sockaddr_in6 first;
  memcpy(&first, &addresses.list[0], sizeof first);
  if (first.sin6_family == AF_INET6 && IN6_IS_ADDR_UNSPECIFIED(&first.sin6_addr) &&
      loop->backend->bind_error(loop, &addresses.list[0]) == EAFNOSUPPORT)
    addresses.list[0] = (struct sockaddr_storage){.ss_family = AF_INET};
  const struct sockaddr_storage *chosen = NULL;
  int error = EADDRNOTAVAIL;
  for (size_t i = 0; i < addresses.count && error != EADDRINUSE; i++) {
    struct sockaddr_storage *address = &addresses.list[i];
    io_address_set_port(address, port);
    error = loop->backend->bind_error(loop, address);
    if (error != 0) continue;
    if (chosen == NULL || (chosen->ss_family != AF_INET && address->ss_family == AF_INET)) chosen = address;
  }
  if (chosen == NULL || error == EADDRINUSE) return listen_failed(host, port, io_error_text(error), err);
  *out = *chosen;
  return STATUS_OK;
}

enum status io_check_listen(struct io_loop *loop, const char *host, uint16_t port, struct error *err) {
  struct sockaddr_storage address;
  return choose_address(loop, host, port, &address, err);
}

static uint64_t smaller(uint64_t a, uint64_t b) {
  return a < b ? a : b;
}

uint64_t io_allow_connections(struct io_loop *loop, uint64_t count, uint64_t outgoing) {
  if (loop->backend->allow_descriptors == NULL) return count;
  uint64_t limit = loop->backend->allow_descriptors(count + LINGERING_MAX + AMPLE_DESCRIPTORS);
  uint64_t sockets = limit - smaller(FILE_DESCRIPTORS + outgoing, limit * 2 / 3);
  uint64_t allowed = smaller(count, sockets - smaller(LINGERING_MAX, 1 + limit / LINGERING_DIVISOR));
  io_lingering_limit(loop, smaller(LINGERING_MAX, sockets - allowed));
  return allowed;
}

enum status io_listen(struct io_loop *loop, const char *host, uint16_t port,
                      void (*accept)(void *context, struct io_tcp *tcp), void *context, struct io_listener **out,
                      struct error *err) {
  struct sockaddr_storage address;
  enum status status = choose_address(loop, host, port, &address, err);
  if (status != STATUS_OK) return status;
  struct io_socket *socket = loop->backend->listen(loop, &address, &port);
  if (socket == NULL) return listen_failed(host, port, io_error_text(errno), err);
  struct io_listener *listener = xmalloc(sizeof *listener);
  *listener = (struct io_listener){.loop = loop, .accept = accept, .context = context, .socket = socket, .port = port};
  *socket = (struct io_socket){on_connections, listener};
  listener->retry = io_timer_create(loop, watch, listener);
  watch(listener);
  *out = listener;
  return STATUS_OK;
}

uint16_t io_listener_port(const struct io_listener *listener) {
  return listener->port;
}

void io_listener_start_input_at(struct io_listener *listener, int bytes) {
  const struct io_backend *backend = listener->loop->backend;
  if (bytes != listener->input_bytes && backend->start_input_at != NULL)
    backend->start_input_at(listener->socket, bytes);
  listener->input_bytes = bytes;
}

void io_listener_close(struct io_listener *listener) {
  io_timer_destroy(listener->retry);
  listener->loop->backend->close(listener->socket, false, listener);
  listener->socket = NULL;
}
