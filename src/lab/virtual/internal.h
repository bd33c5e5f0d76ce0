/* What the files of the virtual back end share. */
#ifndef KV_IO_VIRTUAL_INTERNAL_H
#define KV_IO_VIRTUAL_INTERNAL_H

#include "io/backend.h"
#include "lab/virtual/virtual.h"

struct virtual_loop {
  struct io_loop base; /* must be the first member */
  struct io_backend backend;
  struct io_host *host;
  uint64_t now_ms;     /* the time of the current or last turn */
  struct list timers;  /* the armed timers, the earliest one first */
  struct list sockets; /* all sockets, including closed ones that are not freed yet */
  bool is_killed;
  bool is_quiet; /* no socket can become ready until one of them changes, so a turn need not look at them */
};

static inline struct virtual_loop *virtual_loop_of(struct io_loop *loop) {
  return (struct virtual_loop *)(void *)loop;
}

void io_virtual_add_sockets(struct io_backend *backend);
/* Runs the callbacks of the sockets that are ready. */
void io_virtual_poll_sockets(struct virtual_loop *loop);
/* Frees the closed sockets. */
void io_virtual_free_sockets(struct virtual_loop *loop);

#endif
