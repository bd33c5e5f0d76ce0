/* The inside of the event loop, and what it needs from a back end: time, timers, sockets and threads. io/uv/ gets them
 * from libuv and the kernel, lab/virtual/ from the simulator. All other code in src/io/ is the same for both. Only the
 * files in src/io/ use this header. */
#ifndef KV_IO_BACKEND_H
#define KV_IO_BACKEND_H

#include "base/bytes.h"
#include "io/loop.h"
#include "io/tcp.h"
#include "io/workers.h"

#include <sys/socket.h>

enum { IO_READ_BYTES = 65536 }; /* maximum size of one read from a socket */

/* A back end embeds each of the following structs in a struct of its own. */

struct io_loop {
  const struct io_backend *backend;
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

  struct io_names *names; /* owned; the state of host name lookups (names.c); NULL: the back end has no names */
  uint8_t *read_buffer;   /* owned buffer of IO_READ_BYTES; all connections share it, and on_data borrows it */
  uint8_t *plain_buffer;  /* like read_buffer, for decrypted bytes; NULL until a connection uses TLS */
  struct list encrypted;  /* struct io_tcp: the connections that use TLS */

  /* Connections that only wait for the peer's FIN; see io_tcp_close_lingering. */
  struct list lingering; /* struct io_tcp, oldest first */
  size_t lingering_count;
  size_t lingering_max;          /* LINGERING_MAX, or less if descriptors are scarce */
  struct io_timer *linger_timer; /* owned; timer for the deadline of the oldest lingering connection */
};

struct io_timer {
  struct list expired; /* link in loop->expired while the timer is due; otherwise self-linked */
  struct io_loop *loop;
  void (*fire)(void *context);
  void *context;
};

enum { IO_READABLE = 1, IO_WRITABLE = 2 };

struct io_socket {
  /* Runs in each turn in which one of the watched `events` is possible. If `has_error` is true, the socket is no longer
   * watched. */
  void (*ready)(void *context, bool has_error, int events);
  void *context;
};

struct io_thread {
  struct io_loop *loop;
};

struct io_pool {
  struct io_loop *loop;
};

/* The functions for sockets behave like the system calls of the same name on a socket that does not block: they set
 * errno, and return -1 or NULL. io/workers.h describes the functions for threads. */
struct io_backend {
  uint64_t (*now_ms)(const struct io_loop *loop);
  /* Runs the callbacks of sockets and jobs, and adds the timers that are due to loop->expired. If `wait` is true, waits
   * for an event first. Returns for how many nanoseconds it has waited. */
  uint64_t (*poll)(struct io_loop *loop, bool wait);
  bool (*is_alive)(const struct io_loop *loop); /* returns whether a further event is possible */
  void (*destroy)(struct io_loop *loop);

  struct io_timer *(*timer_create)(struct io_loop *loop, bool keeps_alive);
  void (*timer_start)(struct io_timer *timer, uint64_t delay_ms);
  void (*timer_stop)(struct io_timer *timer);
  void (*timer_destroy)(struct io_timer *timer);

  /* Tries to allow `count` descriptors, and returns how many of them are allowed. NULL: the back end has no limit. */
  uint64_t (*allow_descriptors)(uint64_t count);
  /* The socket becomes writable when the attempt has ended; then `error` has the result. */
  struct io_socket *(*connect)(struct io_loop *loop, const struct sockaddr_storage *address);
  void (*label)(struct io_socket *socket, uint8_t label); /* see io_tcp_label; NULL: the back end ignores labels */
  /* Returns the errno with which `listen` would fail, or 0. Does not open the port. */
  int (*bind_error)(struct io_loop *loop, const struct sockaddr_storage *address);
  struct io_socket *(*listen)(struct io_loop *loop, const struct sockaddr_storage *address, uint16_t *port);
  struct io_socket *(*accept)(struct io_socket *listener, struct sockaddr_storage *peer);
  void (*watch)(struct io_socket *socket, int events);
  ssize_t (*receive)(struct io_socket *socket, uint8_t *out, size_t bytes);
  ssize_t (*send)(struct io_socket *socket, struct bytes data);
  int (*error)(struct io_socket *socket); /* returns the errno of the socket's failure; 0: none */
  size_t (*unacknowledged)(const struct io_socket *socket);
  /* The next four are NULL if the back end has no buffers that grow. */
  struct io_buffers (*buffers)(const struct io_socket *socket);
  bool (*has_unsent)(const struct io_socket *socket);
  void (*limit_unsent)(struct io_socket *socket, int bytes); /* the socket is writable only with fewer unsent bytes */
  void (*limit_input)(struct io_socket *socket, int bytes);
  void (*start_input_at)(struct io_socket *listener, int bytes); /* see io_listener_start_input_at */
  /* Sends a FIN. If `is_final` is true, the socket no longer keeps the loop alive. */
  void (*shutdown)(struct io_socket *socket, bool is_final);
  /* Closes the socket, with a reset or a FIN. Frees `owner` (may be NULL) when the running callbacks have returned. */
  void (*close)(struct io_socket *socket, bool reset, void *owner);

  struct io_thread *(*thread_create)(struct io_loop *loop);
  void (*thread_run)(struct io_thread *thread, struct io_job *job);
  void (*thread_destroy)(struct io_thread *thread);
  struct io_pool *(*pool_create)(struct io_loop *loop);
  void (*pool_run)(struct io_pool *pool, void (*work)(void *subject), void (*done)(void *owner, void *subject),
                   void *owner, void *subject);
  void (*pool_destroy)(struct io_pool *pool);
};

/* ---- loop.c ---- */

/* Returns whether the next turn must begin without waiting for events. Do not call this from a hook. */
bool io_loop_has_work(const struct io_loop *loop);
/* Initializes a zeroed loop. The timers of the back end must work already. */
void io_loop_init(struct io_loop *loop, const struct io_backend *backend);
/* Creates a timer that lets the loop end although it is armed. Returns owned. */
struct io_timer *io_timer_create_weak(struct io_loop *loop, void (*fire)(void *context), void *context);

/* ---- names.c ---- */

struct io_names *io_names_create(struct io_loop *loop); /* returns owned; needs the back end io/uv/ */
void io_names_destroy(struct io_names *names);          /* takes `names`; all lookups must have ended */

/* ---- tcp.c ---- */

/* Makes a connection of an accepted socket. Takes `socket`. Returns owned. */
struct io_tcp *io_tcp_accepted(struct io_loop *loop, struct io_socket *socket, const struct sockaddr_storage *address);
const char *io_error_text(int error); /* returns a static text for an errno; 0: an unknown error */
void io_lingering_init(struct io_loop *loop);
void io_lingering_limit(struct io_loop *loop, size_t count); /* closes the oldest connections beyond it */
void io_lingering_deinit(struct io_loop *loop);

#endif
