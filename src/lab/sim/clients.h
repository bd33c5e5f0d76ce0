/* A machine on which clients run. Its requests reach the nodes as HTTP, over virtual TCP. Each request in flight has
 * a connection of its own, which later requests reuse. A world has two such machines: one for the load
 * (lab/sim/load.h), and one for the requests of scripts. */
#ifndef KV_SIM_CLIENTS_H
#define KV_SIM_CLIENTS_H

#include "base/machine.h"
#include "http/client/client.h"
#include "lab/sim/check/check.h"
#include "lab/virtual/virtual.h"

struct sim_world;

struct sim_request {
  const char *method;
  struct bytes target;
  struct bytes headers; /* complete header lines, or empty */
  struct bytes body;
  uint64_t timeout_ms;
};

struct sim_clients {
  struct sim_world *world;
  struct machine machine;
  struct io_host host;
  struct io_loop *loop;
  uint32_t late_ppm; /* the fraction of the packets that take very long */
  uint64_t wake_us;  /* time of the next turn; UINT64_MAX: none */
  struct list idle[SIM_NODES_MAX];
  struct list busy;
  struct list streams; /* the open ones */
  bool is_closing;
};

void sim_clients_init(struct sim_clients *clients, struct sim_world *world, uint32_t address);
/* Ends the requests in flight with STATUS_CLOSED. */
void sim_clients_deinit(struct sim_clients *clients);
/* Sends a request to a node. Borrows `request`. `done` runs exactly once, and not during this call. */
void sim_clients_send(struct sim_clients *clients, uint8_t node, const struct sim_request *request,
                      http_client_done *done, void *context);
/* Handles a SIM_CLIENTS event. */
void sim_clients_turn(struct sim_clients *clients);

/* ---- streams.c: connections for any bytes ---- */

enum sim_stream_state { SIM_STREAM_OPEN, SIM_STREAM_ENDED /* by a FIN */, SIM_STREAM_BROKEN };
enum sim_stream_action { SIM_STREAM_PAUSE, SIM_STREAM_RESUME, SIM_STREAM_SHUTDOWN, SIM_STREAM_CLOSE, SIM_STREAM_RESET };

struct sim_stream {
  struct list link; /* in sim_clients.streams; must be the first member */
  struct sim_clients *clients;
  struct io_tcp *tcp;   /* NULL: closed by this side, or by sim_clients_deinit; only sim_stream_destroy is allowed */
  struct buffer input;  /* the bytes that have arrived; the owner consumes them */
  struct buffer output; /* the bytes that the connection has not taken yet */
  enum sim_stream_state state;
  bool is_news; /* set by the owner: what arrives ends sim_world_run_until_ended */
};

struct sim_stream *sim_stream_open(struct sim_clients *clients, uint8_t node); /* returns owned */
void sim_stream_write(struct sim_stream *stream, struct bytes data);
/* PAUSE and RESUME apply to reading. SHUTDOWN sends a FIN, and keeps reading. */
void sim_stream_control(struct sim_stream *stream, enum sim_stream_action action);
void sim_stream_destroy(struct sim_stream *stream);

#endif
