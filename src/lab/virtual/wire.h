/* Lets a host carry some of its connections itself, with its own model of the network (lab/sim/tcp.c). A wire is the
 * host's end of such a connection. The virtual socket above it keeps only the bytes that have arrived and are not read
 * yet.
 *
 * The socket calls the wire through io_wire_ops, and the host calls the socket through the functions below. Neither
 * calls the other after `close`. */
#ifndef KV_IO_VIRTUAL_WIRE_H
#define KV_IO_VIRTUAL_WIRE_H

#include "base/bytes.h"

struct io_host;
struct io_loop;
struct io_socket;
struct io_wire;

enum { IO_WIRE_BUFFER_BYTES = 4 << 20 }; /* a socket takes no bytes while this many are unacknowledged */

struct io_wire_ops {
  void (*label)(struct io_wire *wire, uint8_t label);    /* see io_tcp_label */
  void (*send)(struct io_wire *wire, struct bytes data); /* borrows `data` */
  size_t (*unacknowledged)(const struct io_wire *wire);
  void (*consume)(struct io_wire *wire, size_t bytes); /* the process has read this many bytes */
  void (*shutdown)(struct io_wire *wire);              /* sends a FIN after the written bytes; runs at most once */
  void (*close)(struct io_wire *wire, bool resets);
};

struct io_wire {
  const struct io_wire_ops *ops;
};

/* Returns whether the loop listens at this port. */
bool io_wire_has_listener(struct io_loop *loop, uint16_t port);
/* Adds a connection from the host `from` to the backlog of the listener, which must exist. Keeps `wire`. The loop owns
 * the result. */
struct io_socket *io_wire_accept(struct io_loop *loop, uint16_t port, struct io_host *from, struct io_wire *wire);

void io_wire_open(struct io_socket *socket);                       /* the attempt to connect has succeeded */
void io_wire_deliver(struct io_socket *socket, struct bytes data); /* borrows `data` */
void io_wire_acknowledge(struct io_socket *socket);                /* fewer bytes are unacknowledged now */
void io_wire_end(struct io_socket *socket);                        /* the peer's FIN has arrived */
void io_wire_fail(struct io_socket *socket, int error);            /* `error` is an errno */

#endif
