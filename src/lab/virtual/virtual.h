/* The back end of the event loop for simulated machines (io/backend.h). It makes no system call and starts no thread.
 *
 * A virtual loop never waits. Its host runs a turn (io_loop_turn) whenever io_virtual_next_ms or io_virtual_next_us has
 * come, and whenever the loop has asked for one with `wake_at`. During each call into the loop, the host's machine must
 * be the current one (base/machine.h), because the loop reads its clock.
 *
 * Connections behave like TCP: bytes arrive in order and after a delay, buffers are bounded, writes can be short, and a
 * connection ends with a FIN or a reset. Addresses are IPv4 addresses; there are no names. A host that needs a closer
 * model of the network carries connections itself (wire.h). */
#ifndef KV_IO_VIRTUAL_VIRTUAL_H
#define KV_IO_VIRTUAL_VIRTUAL_H

#include "io/loop.h"

/* Joins the loops of several hosts. Initialize it with io_network_init. */
struct io_network {
  const uint64_t *now_us; /* the time of the network, which is the same for all hosts */
  struct list listeners;
};

/* A job for a thread. The host calls io_virtual_job_run and then io_virtual_job_done, the latter inside `poll`. */
struct io_virtual_job;

/* What happens in a turn. The last two can follow a pause of the process. */
enum io_virtual_turn {
  IO_VIRTUAL_NORMAL,
  IO_VIRTUAL_TIMERS_ONLY, /* the turn sees the new time, but none of the events that have arrived */
  IO_VIRTUAL_OLD_TIME     /* the turn sees the events, but it has read the clock before the pause */
};

/* What happens to a connection to a host. */
enum io_virtual_entry { IO_VIRTUAL_OPEN, IO_VIRTUAL_REFUSED, IO_VIRTUAL_SILENT };

struct io_socket;
struct io_wire;

/* The machine of a loop. A host must outlive all connections to its loop. */
struct io_host {
  struct io_network *network;
  uint32_t address;      /* the IPv4 address of the host, in host byte order */
  uint32_t bytes_per_ms; /* the bandwidth of each of its connections, in each direction; 0: unlimited */
  enum io_virtual_turn next_turn;
  void (*wake_at)(struct io_host *host, uint64_t at_us); /* asks for a turn at this time of the network */
  void (*poll)(struct io_host *host);                    /* runs the host's own callbacks; may be NULL */
  /* Returns how long the bytes that the host sends now will take to reach `to`. */
  uint64_t (*delay_us)(struct io_host *host, const struct io_host *to);
  /* Returns whether bytes from `from` reach this host at the moment. If not, they wait. May be NULL: all arrive. */
  bool (*hears)(struct io_host *host, const struct io_host *from);
  /* Decides on a connection that `from` opens to this host. May be NULL: all are open. */
  enum io_virtual_entry (*admits)(struct io_host *host, const struct io_host *from);
  void (*moved)(struct io_host *host, size_t bytes); /* reports a read or a write of a socket; may be NULL */
  /* Begins to connect `socket` over a wire (wire.h), and keeps it. Returns NULL if the host does not carry this
   * connection. May be NULL: it carries none. `delay_us`, `hears`, `admits` and `moved` do not apply to a wire. */
  struct io_wire *(*dial)(struct io_host *host, uint32_t address, uint16_t port, struct io_socket *socket);
  /* Takes a job. `is_urgent`: the job belongs to an io_thread, which is given only one job at a time. */
  void (*submit)(struct io_host *host, struct io_virtual_job *job, bool is_urgent);
};

void io_network_init(struct io_network *network, const uint64_t *now_us);
/* Keeps `host`. Returns owned. Destroying a pool, a thread or the loop frees the jobs that are not done. */
struct io_loop *io_virtual_create(struct io_host *host);

/* Returns when the next timer is due, on the host's clock; 0 if the loop has work now; UINT64_MAX if there is none. */
uint64_t io_virtual_next_ms(const struct io_loop *loop);
/* Returns when the next socket is ready, in the time of the network; UINT64_MAX if none will be. */
uint64_t io_virtual_next_us(const struct io_loop *loop);
/* Makes all connections of the loop end with a reset, as when its process is killed. Call this before closing them. */
void io_virtual_kill(struct io_loop *loop);
/* Makes the open connections of the loop with `peer` receive nothing any more, not even a reset. */
void io_virtual_silence(struct io_loop *loop, const struct io_host *peer);
/* Loses the bytes from `peer` that were due at `since_us` or later, as when `peer` loses power before it can repeat
 * them. `peer` must have closed its connections. A FIN that is lost in this way becomes a reset. */
void io_virtual_lose_input(struct io_loop *loop, const struct io_host *peer, uint64_t since_us);
/* Resets or silences the loop's incoming connections that its host no longer admits. */
void io_virtual_review_incoming(struct io_loop *loop);

void io_virtual_job_run(struct io_virtual_job *job);
void io_virtual_job_done(struct io_virtual_job *job); /* takes */

#endif
