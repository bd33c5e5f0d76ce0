/* The internals of the event loop. Only the files in src/io/ use this header. */
#ifndef KV_IO_LOOP_INTERNAL_H
#define KV_IO_LOOP_INTERNAL_H

#include "io/loop.h"

#include <uv.h>

enum { IO_READ_BYTES = 65536 }; /* maximum size of one read from a socket */

struct io_loop {
  uv_loop_t *uv;        /* owned */
  struct list hooks;    /* struct io_hook */
  struct list deferred; /* struct io_hook: hooks that run once; see io_defer */
  struct list expired;  /* struct io_timer: timers that are due, but have not fired yet */
  bool in_turn;
  bool wake; /* the next turn must not wait for events */

  /* The time of each part of a turn is measured, to log which part made a turn slow. */
  uint64_t part_end_ns; /* the time at which the last part ended; 0: no part has ended yet */
  uint64_t turn_ns;
  uint64_t longest_ns;
  const char *longest;
  uint32_t slow_ms; /* minimum duration of a turn that is logged as slow; 0: none are logged */
  struct histogram turns;

  struct io_names *names; /* owned; the state of host name lookups (names.c) */
  uint8_t *read_buffer;   /* owned buffer of IO_READ_BYTES; all connections share it, and on_data borrows it */
  uint8_t *plain_buffer;  /* like read_buffer, for decrypted bytes; NULL until a connection uses TLS */

  /* Connections that only wait for the peer's FIN; see io_tcp_close_lingering. */
  struct list lingering; /* struct io_tcp, oldest first */
  size_t lingering_count;
  struct io_timer *linger_timer; /* owned; timer for the deadline of the oldest lingering connection */
};

/* Allows the loop to end while this timer is armed. */
void io_timer_unref(struct io_timer *timer);

/* ---- names.c ---- */

struct io_names *io_names_create(struct io_loop *loop); /* returns owned */
void io_names_destroy(struct io_names *names);          /* takes `names`; all lookups must have ended */

/* ---- tcp.c ---- */

void io_lingering_init(struct io_loop *loop);
void io_lingering_deinit(struct io_loop *loop);

#endif
