/* Computes the TLS handshakes of accepted connections on separate threads.
 *
 * One handshake needs as much processor time as hundreds of requests, and anybody who reaches the port can start one.
 * If handshakes ran on the loop, a few clients could delay all requests and heartbeats. A thread with a low priority
 * cannot do that, but it starves beside busy processes. So there are two threads. One has the normal priority, and may
 * use a tenth of a processor on average. The other one has a low priority, and gets the steps beyond that.
 *
 * A handshake is computed in steps, usually two. Each step processes the bytes of one read from the socket. Waiting
 * steps run in this order:
 *   - Client addresses take turns, so an address with many waiting steps hardly delays other addresses.
 *   - Every second step is reserved for the addresses from which a member has connected before.
 *
 * Only the loop thread may call these functions. */
#ifndef KV_IO_HANDSHAKES_H
#define KV_IO_HANDSHAKES_H

#include "base/bytes.h"
#include "io/loop.h"

struct io_handshakes;
struct io_handshake_step;
struct tls;
struct tls_session;

struct io_handshakes *io_handshakes_create(struct io_loop *loop, struct tls *tls); /* keeps `tls`; returns owned */
/* Waits for the running steps. All other steps must be done or cancelled. */
void io_handshakes_destroy(struct io_handshakes *handshakes);

/* Runs on the loop after a step. Takes `session`. `rest` has the received bytes that follow the end of the handshake;
 * borrowed until return. */
typedef void io_handshake_done(void *context, struct tls_session *session, struct bytes rest);

/* Queues a step. Takes `session`, which is NULL for the first step of a connection. Borrows `received`. `client` is the
 * hash of the client's address, a number below CLIENT_HASHES. The result is valid until `done` runs. */
struct io_handshake_step *io_handshake_step(struct io_handshakes *handshakes, uint32_t client,
                                            struct tls_session *session, struct bytes received, io_handshake_done *done,
                                            void *context);
/* Cancels a step, and closes its session. `done` does not run after this call. */
void io_handshake_cancel(struct io_handshake_step *step);

#endif
