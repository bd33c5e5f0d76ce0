/* TCP connections on the loop. Only the loop thread may use them.
 *
 * A connection comes from io_connect, or from the `accept` callback of io_listen. on_data runs for each read.
 * io_tcp_write sends at once and queues nothing: the caller keeps the bytes that the kernel did not take, and sends
 * them when on_writable runs. No callback runs after io_tcp_close.
 *
 * If the connection fails, on_closed runs once, after the received bytes were delivered. Then the owner must close
 * the connection. on_end reports the peer's FIN; sending still works afterwards. */
#ifndef KV_IO_TCP_H
#define KV_IO_TCP_H

#include "base/bytes.h"
#include "base/status.h"
#include "io/loop.h"
#include "types/limits.h"

struct io_handshakes;
struct io_tcp;
struct io_listener;
struct tls;

struct io_tcp_events {
  /* Runs when there are bytes to read, and returns the maximum number of bytes to read. If it returns 0, reading pauses
   * until the owner calls io_tcp_receive. If this callback is NULL, there is no limit. */
  size_t (*on_readable)(void *context);
  void (*on_data)(void *context, struct bytes data); /* borrowed until return */
  void (*on_end)(void *context);
  void (*on_closed)(void *context, const char *why); /* `why` is valid until the connection is closed */
  void (*on_writable)(void *context);                /* runs after a short write, or when connected */
  /* Needed with io_tcp_start_tls. The certificates have changed, so the owner should replace the connection. If
   * `distrust` is not NULL, the peer's certificate is no longer accepted, and the owner must close the connection soon;
   * the text is static. This callback must not close or open a connection. */
  void (*on_outdated)(void *context, const char *distrust);
  /* Optional, with io_tcp_offer_tls. Runs when a handshake has begun, and when it is complete. */
  void (*on_handshake)(void *context);
};

/* The memory for the bytes that are on their way. Most of it is in the kernel, but a container pays for that, too. */
struct io_buffers {
  size_t output_bytes; /* written, but not acknowledged by the peer */
  size_t input_bytes;  /* arrived, but not read */
};

enum {
  LISTEN_BACKLOG = 1024,
  ACCEPTED_UNSENT_BYTES = 262144,    /* limit of unsent bytes in the kernel, per accepted connection */
  ACCEPT_RETRY_MS = 100,             /* pause after accept has failed, for example for lack of descriptors */
  LINGER_MS = 2000,                  /* maximum time for which io_tcp_close_lingering keeps reading */
  LINGER_BYTES_MAX = BODY_BYTES_CAP, /* maximum number of bytes that io_tcp_close_lingering reads */
  LINGERING_MAX = 1024 /* maximum number of lingering connections per loop; above it, the oldest one is closed */
};

/* The kernel probes a quiet connection, and ends it if the peer's machine has not replied for 45 s. The probes also
 * keep firewalls from forgetting the connection. */
enum { KEEPALIVE_IDLE_SECONDS = 15, KEEPALIVE_INTERVAL_SECONDS = 5, KEEPALIVE_PROBES = 6 };

/* Binds and listens. Does not block, so `host` must be an address, or a name that io_lookup_start (names.h) has
 * already found on this loop. Port 0 picks a free port. `accept` takes each new connection, and must set its events
 * or close it. On failure, returns STATUS_IO, and `err` names the address. The caller owns *out. */
enum status io_listen(struct io_loop *loop, const char *host, uint16_t port,
                      void (*accept)(void *context, struct io_tcp *tcp), void *context, struct io_listener **out,
                      struct error *err);
/* Fails as io_listen would, but does not open the port. */
enum status io_check_listen(struct io_loop *loop, const char *host, uint16_t port, struct error *err);
/* Raises the limit of the process, as far as possible, so that it can accept `count` connections beside its files
 * and its lingering and `outgoing` connections. Returns how many of them fit. */
uint64_t io_allow_connections(struct io_loop *loop, uint64_t count, uint64_t outgoing);
uint16_t io_listener_port(const struct io_listener *listener);
/* Lets the kernel's buffer for the unread bytes of new connections start at about this size; 0: at the usual size. The
 * kernel still enlarges a buffer from which much is read. Has no effect before Linux 5.14. */
void io_listener_start_input_at(struct io_listener *listener, int bytes);
void io_listener_close(struct io_listener *listener); /* takes */

/* Connects to an address or a name; on_writable runs when the connection is open. The caller owns the result. */
struct io_tcp *io_connect(struct io_loop *loop, const char *host, uint16_t port, const struct io_tcp_events *events,
                          void *context);
/* Tries `ip` first if it is among the addresses of the name. Borrows `ip`. Call this right after io_connect. */
void io_tcp_prefer(struct io_tcp *tcp, const char *ip);
/* Returns the IP address that an outgoing connection uses or has tried last, borrowed; "": none is known. */
const char *io_tcp_dialed_ip(const struct io_tcp *tcp);
/* Tells the simulator what the connection is for, so that a fault can aim at it. Real sockets ignore the label.
 * 0 stands for none. Call this right after io_connect. */
void io_tcp_label(struct io_tcp *tcp, uint8_t label);
/* Sets the callbacks of a connection, and starts reading. Keeps `events` and `context`. */
void io_tcp_set_events(struct io_tcp *tcp, const struct io_tcp_events *events, void *context);
/* Returns the address of the peer of an accepted connection, as 16 bytes in IPv6 format. An IPv4 address is mapped to
 * IPv6. An IPv6 address is reduced to its network part, because one machine can use all addresses of its network. The
 * result is borrowed until the connection is closed. */
struct bytes io_tcp_peer(const struct io_tcp *tcp);

/* Starts TLS on an outgoing connection. Call this right after io_connect. on_writable then runs when the handshake is
 * complete. `id` is the id of the member that is expected at the other end, or ""; see tls_connect (tls/tls.h). Keeps
 * `tls`. */
void io_tcp_start_tls(struct io_tcp *tcp, struct tls *tls, const char *host, const char *id);
/* Offers TLS on an accepted connection. The first byte from the peer shows whether the peer uses TLS. Call this before
 * io_tcp_set_events. Keeps `handshakes`. `client` is the hash of the peer's address; see io_handshake_step. */
void io_tcp_offer_tls(struct io_tcp *tcp, struct io_handshakes *handshakes, uint32_t client);
/* Call this after tls_reload. Accepted connections of members that are no longer trusted fail, and deliver no more
 * data. For outgoing connections, see on_outdated. */
void io_review_certificates(struct io_loop *loop);
bool io_tcp_is_encrypted(const struct io_tcp *tcp);
bool io_tcp_in_handshake(const struct io_tcp *tcp);
/* Returns the id in the certificate of the peer, borrowed; "" if there is none. */
const char *io_tcp_member(const struct io_tcp *tcp);
const char *io_tcp_client_name(const struct io_tcp *tcp); /* see tls_client_name */
/* Returns whether the connection failed because the server does not use TLS. Call this only in on_closed. */
bool io_tcp_lacks_tls(const struct io_tcp *tcp);

void io_tcp_read(struct io_tcp *tcp, bool on);
/* Reads once, at most `bytes_max` bytes. Call this after on_readable has returned 0. */
void io_tcp_receive(struct io_tcp *tcp, size_t bytes_max);
/* Sends `data`, and returns the number of bytes that the kernel took. If the kernel did not take all bytes, on_writable
 * runs later. The next write must then begin with the remaining bytes, because some of them may already be encrypted.
 * After an error, on_closed runs later. */
size_t io_tcp_write(struct io_tcp *tcp, struct bytes data);
size_t io_tcp_unacknowledged(const struct io_tcp *tcp);
struct io_buffers io_tcp_buffers(const struct io_tcp *tcp); /* makes a system call */
/* Returns about how much memory the connection needs besides these buffers. */
size_t io_tcp_memory(const struct io_tcp *tcp);
/* Returns whether the kernel has bytes of this accepted connection that it could not send yet. If so, on_writable runs
 * when it has sent them all. */
bool io_tcp_await_sent(struct io_tcp *tcp);
/* Keeps the kernel's buffer for unread bytes at about this size. Otherwise it can grow to several MiB. */
void io_tcp_limit_input(struct io_tcp *tcp, int bytes);
/* Sends a FIN after the written bytes. The connection can still receive. */
void io_tcp_shutdown(struct io_tcp *tcp);
void io_tcp_close(struct io_tcp *tcp); /* takes `tcp`; sends a FIN after the written bytes */
/* Closes an accepted connection gracefully. Takes `tcp`. Sends a FIN after the written bytes. Then reads and discards
 * incoming bytes, and closes the socket when one of these happens:
 *   - The peer's FIN arrives.
 *   - LINGER_MS have passed.
 *   - More than LINGER_BYTES_MAX bytes were read.
 * Closing a socket with unread bytes would send a reset, and the peer might lose the response (RFC 9112, section 9.6).
 * A lingering connection does not keep the loop alive. */
void io_tcp_close_lingering(struct io_tcp *tcp);
void io_tcp_reset(struct io_tcp *tcp); /* takes; sends a reset */

#endif
