/* Virtual TCP. Each socket holds the bytes that were sent to it, with the times at which they arrive. A socket on
 * a wire (wire.h) has no peer here, and gets its bytes only when they have arrived. */
#include "lab/virtual/internal.h"

#include "base/check.h"
#include "io/names.h"
#include "lab/virtual/wire.h"

#include <errno.h>
#include <netinet/in.h>
#include <stdlib.h>
#include <string.h>

enum {
  BUFFER_BYTES = 131072, /* maximum number of bytes that are on their way to a socket, or wait there */
  PACKET_BYTES = 8192    /* with a limited bandwidth, at most this many bytes arrive together */
};
#define NEVER UINT64_MAX

struct segment {
  size_t bytes;
  uint64_t at_us;
};

struct virtual_socket {
  struct io_socket base; /* must be the first member */
  struct list link;      /* in virtual_loop.sockets */
  struct virtual_loop *loop;
  int watched;
  bool is_closed;
  bool is_quiet; /* there is nothing to read, not even on its way; saves a closer look at idle connections */
  void *owner;   /* freed with the socket */

  /* A listener is in io_network.listeners. A connection that is not accepted yet is in the backlog of its listener. */
  struct list queued;
  struct list backlog;
  uint16_t port; /* the port of a listener; 0: this is a connection */

  struct io_wire *wire;        /* NULL: the connection is not on a wire */
  struct virtual_socket *peer; /* NULL: the other end is closed */
  struct io_host *peer_host;   /* NULL: there was no listener */
  struct buffer input;
  struct buffer segments; /* struct segment: the parts of `input` that have not arrived yet */
  size_t arrived;         /* number of bytes at the beginning of `input` that have arrived */
  uint64_t open_us;       /* when the connection is established at this end */
  uint64_t newest_us;     /* arrival time of whatever was sent to this socket last */
  uint64_t fin_us;
  uint64_t error_us;
  int error;
  bool has_sent_fin;
  bool is_incoming;
  bool is_silenced; /* see io_virtual_silence */
};

static struct virtual_socket *of(struct io_socket *socket) {
  return (struct virtual_socket *)(void *)socket;
}

static struct virtual_socket *queued_at(struct list *link) {
  return CONTAINER_OF(link, struct virtual_socket, queued);
}

static uint64_t now_us(const struct virtual_socket *socket) {
  return *socket->loop->host->network->now_us;
}

static struct segment *first_segment(const struct virtual_socket *socket) {
  return socket->segments.len > 0 ? (struct segment *)(void *)socket->segments.data : NULL;
}

static bool hears_peer(const struct virtual_socket *socket) {
  struct io_host *host = socket->loop->host;
  if (socket->wire != NULL) return true;
  if (socket->is_silenced) return false;
  return host->hears == NULL || socket->peer_host == NULL || host->hears(host, socket->peer_host);
}

static uint64_t earlier(uint64_t a, uint64_t b) {
  return a < b ? a : b;
}

/* Returns the time at which something that `sender` sends to `socket` now will arrive, and wakes the receiver then. */
static uint64_t transmit(struct io_host *sender, struct virtual_socket *socket) {
  uint64_t at_us = now_us(socket) + sender->delay_us(sender, socket->loop->host);
  socket->is_quiet = socket->loop->is_quiet = false;
  if (at_us > socket->newest_us) socket->newest_us = at_us;
  socket->loop->host->wake_at(socket->loop->host, socket->newest_us);
  return socket->newest_us;
}

static void send_error(struct io_host *sender, struct virtual_socket *socket, int error) {
  if (socket->error != 0) return;
  socket->error = error;
  socket->error_us = transmit(sender, socket);
}

static struct virtual_socket *create(struct virtual_loop *loop) {
  struct virtual_socket *socket = xcalloc(1, sizeof *socket);
  socket->loop = loop;
  socket->fin_us = socket->error_us = NEVER;
  list_init(&socket->queued);
  list_init(&socket->backlog);
  list_push_back(&loop->sockets, &socket->link);
  return socket;
}

/* ---- readiness ---- */

static uint64_t look_for_input(const struct virtual_socket *socket) {
  uint64_t at_us = NEVER;
  for (struct list *link = socket->backlog.next; link != &socket->backlog; link = link->next)
    if (hears_peer(queued_at(link))) at_us = earlier(at_us, queued_at(link)->open_us);
  if (socket->arrived > 0) return 0;
  const struct segment *segment = first_segment(socket);
  uint64_t next_us = segment != NULL ? segment->at_us : earlier(socket->fin_us, socket->error_us);
  return next_us != NEVER && hears_peer(socket) ? next_us : at_us;
}

static uint64_t readable_us(const struct virtual_socket *socket) {
  return socket->is_quiet ? NEVER : look_for_input(socket);
}

static size_t wire_space(const struct io_wire *wire) {
  return IO_WIRE_BUFFER_BYTES - wire->ops->unacknowledged(wire);
}

static uint64_t writable_us(const struct virtual_socket *socket) {
  if (socket->wire != NULL)
    return earlier(wire_space(socket->wire) >= IO_WIRE_BUFFER_BYTES / 2 ? socket->open_us : NEVER, socket->error_us);
  if (!hears_peer(socket)) return NEVER;
  bool has_space = socket->peer == NULL || socket->peer->input.len <= BUFFER_BYTES / 2;
  return has_space ? socket->open_us : socket->error_us;
}

uint64_t io_virtual_next_us(const struct io_loop *loop) {
  const struct virtual_loop *virtual = (const struct virtual_loop *)(const void *)loop;
  const struct list *sockets = &virtual->sockets;
  if (virtual->is_quiet) return NEVER;
  uint64_t at_us = NEVER;
  for (struct list *link = sockets->next; link != sockets; link = link->next) {
    const struct virtual_socket *socket = CONTAINER_OF(link, struct virtual_socket, link);
    if ((socket->watched & IO_READABLE) != 0) at_us = earlier(at_us, readable_us(socket));
    if ((socket->watched & IO_WRITABLE) != 0) at_us = earlier(at_us, writable_us(socket));
  }
  return at_us;
}

static bool can_become_ready(const struct virtual_socket *socket) {
  if ((socket->watched & IO_WRITABLE) != 0) return true;
  return (socket->watched & IO_READABLE) != 0 &&
         (socket->port != 0 ? !list_empty(&socket->backlog) : !socket->is_quiet);
}

void io_virtual_poll_sockets(struct virtual_loop *loop) {
  if (loop->is_quiet) return;
  loop->is_quiet = true;
  uint64_t now = *loop->host->network->now_us;
  bool has_closed = false;
  for (struct list *link = loop->sockets.next; link != &loop->sockets; link = link->next) {
    struct virtual_socket *socket = CONTAINER_OF(link, struct virtual_socket, link);
    int events = 0;
    if ((socket->watched & IO_READABLE) != 0 && readable_us(socket) <= now) events |= IO_READABLE;
    if ((socket->watched & IO_WRITABLE) != 0 && writable_us(socket) <= now) events |= IO_WRITABLE;
    if (events != 0) socket->base.ready(socket->base.context, false, events);
    has_closed |= socket->is_closed;
    if (can_become_ready(socket)) loop->is_quiet = false;
  }
  if (has_closed) io_virtual_free_sockets(loop);
}

static void watch(struct io_socket *socket, int events) {
  of(socket)->watched = events;
  of(socket)->loop->is_quiet = false;
}

/* ---- opening ---- */

/* Returns an IPv4 address in host byte order; 0 for any other address. */
static uint32_t ipv4_of(const struct sockaddr_storage *address) {
  struct sockaddr_in v4;
  memcpy(&v4, address, sizeof v4);
  return address->ss_family == AF_INET ? ntohl(v4.sin_addr.s_addr) : 0;
}

static struct virtual_socket *find_listener(struct io_loop *loop, uint32_t address, uint16_t port) {
  const struct list *listeners = &virtual_loop_of(loop)->host->network->listeners;
  for (struct list *link = listeners->next; link != listeners; link = link->next) {
    struct virtual_socket *listener = queued_at(link);
    if (listener->loop->host->address == address && listener->port == port) return listener;
  }
  return NULL;
}

static enum io_virtual_entry entry_of(struct io_host *host, const struct io_host *from) {
  return host->admits != NULL ? host->admits(host, from) : IO_VIRTUAL_OPEN;
}

static struct io_socket *connect_to(struct io_loop *loop, const struct sockaddr_storage *address) {
  struct virtual_socket *socket = create(virtual_loop_of(loop));
  struct io_host *host = socket->loop->host;
  if (host->dial != NULL) socket->wire = host->dial(host, ipv4_of(address), io_address_port(address), &socket->base);
  if (socket->wire != NULL) {
    socket->open_us = NEVER;
    return &socket->base;
  }
  struct virtual_socket *listener = find_listener(loop, ipv4_of(address), io_address_port(address));
  enum io_virtual_entry entry = listener != NULL ? entry_of(listener->loop->host, host) : IO_VIRTUAL_REFUSED;
  socket->is_silenced = entry == IO_VIRTUAL_SILENT;
  if (entry != IO_VIRTUAL_OPEN) {
    send_error(host, socket, ECONNREFUSED);
    socket->open_us = socket->error_us;
    return &socket->base;
  }
  struct virtual_socket *peer = create(listener->loop);
  socket->peer = peer;
  socket->peer_host = listener->loop->host;
  peer->peer = socket;
  peer->peer_host = host;
  peer->is_incoming = true;
  peer->open_us = transmit(host, peer);
  list_push_back(&listener->backlog, &peer->queued);
  return &socket->base;
}

static void set_label(struct io_socket *socket, uint8_t label) {
  struct io_wire *wire = of(socket)->wire;
  if (wire != NULL) wire->ops->label(wire, label);
}

static int bind_error(struct io_loop *loop, const struct sockaddr_storage *address) {
  return find_listener(loop, ipv4_of(address), io_address_port(address)) != NULL ? EADDRINUSE : 0;
}

static struct io_socket *listen_at(struct io_loop *loop, const struct sockaddr_storage *address, uint16_t *port) {
  struct virtual_socket *socket = create(virtual_loop_of(loop));
  *port = socket->port = io_address_port(address);
  CHECK(socket->port != 0);
  list_push_back(&socket->loop->host->network->listeners, &socket->queued);
  return &socket->base;
}

static struct io_socket *accept_from(struct io_socket *listener, struct sockaddr_storage *peer) {
  struct list *backlog = &of(listener)->backlog;
  for (struct list *link = backlog->next; link != backlog; link = link->next) {
    struct virtual_socket *socket = queued_at(link);
    if (socket->open_us > now_us(socket) || !hears_peer(socket)) continue;
    struct sockaddr_in v4 = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(socket->peer_host->address)};
    memcpy(peer, &v4, sizeof v4);
    list_remove(link);
    return &socket->base;
  }
  errno = EAGAIN;
  return NULL;
}

/* ---- bytes ---- */

static ssize_t fail_with(int error) {
  errno = error;
  return -1;
}

static int error_of(struct io_socket *socket) {
  return of(socket)->error_us <= now_us(of(socket)) && hears_peer(of(socket)) ? of(socket)->error : 0;
}

static ssize_t report_moved(struct virtual_socket *socket, size_t bytes) {
  struct io_host *host = socket->loop->host;
  if (host->moved != NULL) host->moved(host, bytes);
  return (ssize_t)bytes;
}

static ssize_t receive(struct io_socket *base, uint8_t *out, size_t bytes) {
  struct virtual_socket *socket = of(base);
  bool hears = hears_peer(socket);
  for (struct segment *next; hears && (next = first_segment(socket)) != NULL && next->at_us <= now_us(socket);) {
    socket->arrived += next->bytes;
    buffer_consume(&socket->segments, sizeof *next);
  }
  if (socket->arrived == 0 && hears && socket->fin_us <= now_us(socket)) return 0;
  if (socket->arrived == 0) return fail_with(error_of(base) != 0 ? socket->error : EAGAIN);
  if (bytes > socket->arrived) bytes = socket->arrived;
  memcpy(out, socket->input.data, bytes);
  buffer_consume(&socket->input, bytes);
  socket->arrived -= bytes;
  socket->is_quiet = socket->input.len == 0 && socket->fin_us == NEVER && socket->error_us == NEVER;
  if (socket->peer != NULL && (socket->peer->watched & IO_WRITABLE) != 0)
    socket->peer_host->wake_at(socket->peer_host, now_us(socket));
  if (socket->wire == NULL) return report_moved(socket, bytes);
  socket->wire->ops->consume(socket->wire, bytes);
  return (ssize_t)bytes;
}

static uint64_t bandwidth_of(const struct io_host *host) {
  return host->bytes_per_ms != 0 ? host->bytes_per_ms : UINT64_MAX;
}

/* Sets the arrival times of bytes for `socket`. With a limited bandwidth, each packet waits for those before it. */
static void add_segments(struct io_host *sender, struct virtual_socket *socket, size_t bytes) {
  uint64_t bytes_per_ms = earlier(bandwidth_of(sender), bandwidth_of(socket->loop->host));
  struct segment segment = {bytes, transmit(sender, socket)};
  for (; bytes > 0; bytes -= segment.bytes) {
    if (bytes_per_ms != UINT64_MAX) {
      segment.bytes = earlier(bytes, PACKET_BYTES);
      segment.at_us += (segment.bytes * 1000 + bytes_per_ms - 1) / bytes_per_ms;
    }
    buffer_append(&socket->segments, &segment, sizeof segment);
  }
  socket->newest_us = segment.at_us;
}

static ssize_t send_over_wire(struct virtual_socket *socket, struct bytes data) {
  data.len = earlier(data.len, wire_space(socket->wire));
  /* The server of a killed process is still destroyed in order, but its last responses must not leave. */
  if (data.len == 0 || socket->loop->is_killed) return fail_with(EAGAIN);
  socket->wire->ops->send(socket->wire, data);
  return (ssize_t)data.len;
}

static ssize_t send_bytes(struct io_socket *base, struct bytes data) {
  struct virtual_socket *socket = of(base), *peer = socket->peer;
  if (error_of(base) != 0) return fail_with(socket->error);
  if (socket->wire != NULL) return send_over_wire(socket, data);
  if (peer == NULL) {
    send_error(socket->loop->host, socket, ECONNRESET);
    return (ssize_t)data.len;
  }
  size_t bytes = earlier(data.len, BUFFER_BYTES - peer->input.len);
  if (bytes == 0) return fail_with(EAGAIN);
  ssize_t sent = report_moved(socket, bytes);
  add_segments(socket->loop->host, peer, bytes);
  buffer_append(&peer->input, data.data, bytes);
  return sent;
}

static size_t unacknowledged(const struct io_socket *base) {
  const struct virtual_socket *socket = (const struct virtual_socket *)(const void *)base;
  if (socket->wire != NULL) return socket->wire->ops->unacknowledged(socket->wire);
  return socket->peer != NULL ? socket->peer->input.len : 0;
}

/* ---- the calls of a wire ---- */

static void wake(struct virtual_socket *socket) {
  socket->is_quiet = socket->loop->is_quiet = false;
  socket->loop->host->wake_at(socket->loop->host, now_us(socket));
}

bool io_wire_has_listener(struct io_loop *loop, uint16_t port) {
  return find_listener(loop, virtual_loop_of(loop)->host->address, port) != NULL;
}

struct io_socket *io_wire_accept(struct io_loop *loop, uint16_t port, struct io_host *from, struct io_wire *wire) {
  struct virtual_socket *listener = find_listener(loop, virtual_loop_of(loop)->host->address, port);
  CHECK(listener != NULL);
  struct virtual_socket *socket = create(listener->loop);
  socket->wire = wire;
  socket->peer_host = from;
  list_push_back(&listener->backlog, &socket->queued);
  wake(socket);
  return &socket->base;
}

void io_wire_open(struct io_socket *socket) {
  of(socket)->open_us = now_us(of(socket));
  wake(of(socket));
}

void io_wire_deliver(struct io_socket *socket, struct bytes data) {
  buffer_append_bytes(&of(socket)->input, data);
  of(socket)->arrived += data.len;
  wake(of(socket));
}

void io_wire_acknowledge(struct io_socket *socket) {
  if ((of(socket)->watched & IO_WRITABLE) != 0) wake(of(socket));
}

void io_wire_end(struct io_socket *socket) {
  of(socket)->fin_us = now_us(of(socket));
  wake(of(socket));
}

void io_wire_fail(struct io_socket *socket, int error) {
  of(socket)->error = error;
  of(socket)->error_us = now_us(of(socket));
  wake(of(socket));
}

/* ---- closing ---- */

static void send_fin(struct io_socket *base, bool is_final) {
  (void)is_final;
  struct virtual_socket *socket = of(base);
  if (socket->peer != NULL && !socket->has_sent_fin) socket->peer->fin_us = transmit(socket->loop->host, socket->peer);
  if (socket->wire != NULL && !socket->has_sent_fin) socket->wire->ops->shutdown(socket->wire);
  socket->has_sent_fin = true;
}

/* As in Linux, the end of a process resets only the connections that have unread bytes. */
static void close_wire(struct virtual_socket *socket, bool reset) {
  reset |= socket->input.len > 0;
  if (!reset) send_fin(&socket->base, true);
  socket->wire->ops->close(socket->wire, reset);
  socket->wire = NULL;
}

static void disconnect(struct virtual_socket *socket, bool reset) {
  if (socket->wire != NULL) close_wire(socket, reset);
  if (socket->peer != NULL && (reset || socket->input.len > 0 || socket->loop->is_killed))
    send_error(socket->loop->host, socket->peer, ECONNRESET);
  else
    send_fin(&socket->base, true);
  if (socket->peer != NULL) socket->peer->peer = NULL;
  socket->peer = NULL;
  socket->watched = 0;
  socket->is_closed = true;
  socket->loop->is_quiet = false; /* the next turn frees the socket */
  list_remove(&socket->queued);
}

static void close_socket(struct io_socket *base, bool reset, void *owner) {
  struct virtual_socket *socket = of(base);
  while (!list_empty(&socket->backlog))
    disconnect(queued_at(socket->backlog.next), true);
  disconnect(socket, reset);
  socket->owner = owner;
}

void io_virtual_free_sockets(struct virtual_loop *loop) {
  for (struct list *link = loop->sockets.next, *next; link != &loop->sockets; link = next) {
    struct virtual_socket *socket = CONTAINER_OF(link, struct virtual_socket, link);
    next = link->next;
    if (!socket->is_closed) continue;
    list_remove(link);
    buffer_deinit(&socket->input);
    buffer_deinit(&socket->segments);
    free(socket->owner);
    free(socket);
  }
}

void io_virtual_kill(struct io_loop *loop) {
  virtual_loop_of(loop)->is_killed = true;
}

void io_virtual_silence(struct io_loop *loop, const struct io_host *peer) {
  struct list *sockets = &virtual_loop_of(loop)->sockets;
  for (struct list *link = sockets->next; link != sockets; link = link->next) {
    struct virtual_socket *socket = CONTAINER_OF(link, struct virtual_socket, link);
    if (socket->peer_host == peer) socket->is_silenced = true;
  }
}

void io_virtual_lose_input(struct io_loop *loop, const struct io_host *peer, uint64_t since_us) {
  struct list *sockets = &virtual_loop_of(loop)->sockets;
  for (struct list *link = sockets->next; link != sockets; link = link->next) {
    struct virtual_socket *socket = CONTAINER_OF(link, struct virtual_socket, link);
    if (socket->peer_host != peer || socket->wire != NULL) continue;
    const struct segment *segments = first_segment(socket);
    size_t count = socket->segments.len / sizeof *segments;
    while (count > 0 && segments[count - 1].at_us >= since_us)
      socket->input.len -= segments[--count].bytes;
    socket->segments.len = count * sizeof *segments;
    if (socket->fin_us == NEVER || socket->fin_us < since_us) continue;
    socket->error = ECONNRESET;
    socket->error_us = socket->fin_us;
    socket->fin_us = NEVER;
  }
}

void io_virtual_review_incoming(struct io_loop *loop) {
  struct io_host *host = virtual_loop_of(loop)->host;
  struct list *sockets = &virtual_loop_of(loop)->sockets;
  for (struct list *link = sockets->next; link != sockets; link = link->next) {
    struct virtual_socket *socket = CONTAINER_OF(link, struct virtual_socket, link), *peer = socket->peer;
    enum io_virtual_entry entry =
        socket->is_incoming && peer != NULL ? entry_of(host, socket->peer_host) : IO_VIRTUAL_OPEN;
    if (entry == IO_VIRTUAL_SILENT) socket->is_silenced = peer->is_silenced = true;
    if (entry != IO_VIRTUAL_REFUSED) continue;
    send_error(host, peer, ECONNRESET);
    send_error(host, socket, ECONNRESET);
    socket->peer = peer->peer = NULL;
  }
}

void io_network_init(struct io_network *network, const uint64_t *now) {
  network->now_us = now;
  list_init(&network->listeners);
}

void io_virtual_add_sockets(struct io_backend *backend) {
  backend->connect = connect_to;
  backend->label = set_label;
  backend->bind_error = bind_error;
  backend->listen = listen_at;
  backend->accept = accept_from;
  backend->watch = watch;
  backend->receive = receive;
  backend->send = send_bytes;
  backend->error = error_of;
  backend->unacknowledged = unacknowledged;
  backend->shutdown = send_fin;
  backend->close = close_socket;
}
