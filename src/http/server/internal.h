/* The state that the files of the HTTP server share. No other file may include this header. */
#ifndef KV_HTTP_SERVER_INTERNAL_H
#define KV_HTTP_SERVER_INTERNAL_H

#include "http/server/server.h"
#include "io/fair_queue.h"

enum ready { READY_MEMBER, READY_SHORT, READY_LONG, READY_WATCHING, READY_LISTS };

struct http_server {
  struct io_hook end_of_turn; /* the hook that serves ready connections; must be the first member */
  struct io_loop *loop;
  struct io_listener *listener; /* the listening socket, owned; NULL while draining */
  uint16_t port;
  const struct http_handler *handler;
  struct http_common_headers common_headers;
  const struct http_limits *limits;
  struct io_handshakes *handshakes; /* owned; NULL: connections are not encrypted */
  bool tls_required;
  struct list connections;        /* struct connection by `link`: all open connections, owned */
  struct list ready[READY_LISTS]; /* struct connection by `ready`: to be served at the end of the turn */
  enum ready preferred_last;      /* the list that went first when clients of several lists last waited */
  uint64_t turn;
  uint64_t served_us;              /* when serve_ready or serve last read the clock */
  uint32_t send_steps;             /* number of send-only steps since `served_us` */
  struct list arrived;             /* struct connection by `arrived`: readable connections that wait for a later turn */
  struct io_hook read_arrived;     /* hook that reads from `arrived`; deferred while that list is not empty */
  bool prefers_short;              /* alternates with each connection that leaves `arrived` */
  struct fair_queue throttled;     /* struct connection by `throttled`: throttled connections whose input waits */
  struct io_timer *throttle_timer; /* owned; armed while `throttled` is not empty */
  uint64_t reading_since_us;       /* when this turn began to read from clients; 0: not yet */
  size_t connections_count;
  size_t connections_wanted;
  size_t connections_max;            /* connections_wanted, or less if descriptors are scarce */
  size_t connections_shared;         /* what the share of one client is measured against */
  size_t own_bytes;                  /* see http_server_memory */
  size_t admitted_bytes, kept_bytes; /* see http_server_afford */
  size_t member_connections;         /* number of additional connections that only cluster members can use */
  struct list reserved;              /* struct connection by `reserved`: the reserved connections, oldest first */
  size_t reserved_count;             /* number of open connections that are reserved for members */
  struct http_usage *usage;          /* limits->usage; if that is NULL, the server owns this one */
  uint64_t seed;
  uint64_t accepted;
  uint64_t refused;
  bool overload_logged;
  bool memory_logged;
  struct list buffered;           /* struct connection by `buffers.link`, least recently measured first */
  struct io_timer *buffers_timer; /* owned; armed while `buffered` is not empty */
  size_t input_bytes;             /* see http_server_waiting_input */
  struct io_timer *scan_timer;
  bool scan_is_due;
  uint64_t scan_at_ms; /* the time for which scan_timer is armed; UINT64_MAX: none */
  uint64_t scanned_at_ms;
  struct io_timer *drain_timer;   /* owned; timer that closes the remaining connections when a drain times out */
  int drain_turns;                /* turns left until a drain closes the idle connections; 0: no countdown */
  bool is_closing;                /* the countdown has ended; each connection is drained after one more read */
  bool closes_members;            /* no client is left, so the connections of members are drained, too */
  void (*drained)(void *context); /* callback for the end of the drain; NULL before a drain and after the callback */
  void *drained_context;
};

/* What buffers.c knows about the socket of a connection. */
struct socket_buffers {
  struct list link; /* in server->buffered while the connection may have unread output or waiting input */
  struct io_buffers measured;
  size_t added_bytes;  /* written since then */
  bool is_backed_up;   /* io_tcp_await_sent has returned true, and on_writable has not run yet */
  int64_t acked_bytes; /* grows when the client reads */
  uint64_t read_ms;    /* when it was last seen to grow */
};

struct connection {
  struct list link;           /* link in server->connections; must be the first member */
  struct list ready;          /* link in a ready list; self-linked when not on any of these lists */
  struct list arrived;        /* link in server->arrived; self-linked when not on this list */
  struct fair_item throttled; /* item of server->throttled */
  struct list reserved;       /* link in server->reserved if `refusal` is set; otherwise self-linked */
  enum ready ready_list;      /* the list of `ready` */
  uint64_t served_turn;
  uint64_t long_until_us; /* time (clock_us) until which the connection is on READY_LONG */
  uint64_t received_bytes;
  bool is_narrow;              /* see narrow_if_short */
  bool was_read;               /* bytes of a request were read */
  int refusal;                 /* HTTP status from find_refusal; unless 0, only a member can use the connection */
  uint64_t handshake_until_ms; /* the deadline of a TLS handshake; UINT64_MAX: already checked, or no data yet */
  uint32_t client;
  size_t own_bytes; /* its part of server->own_bytes */
  struct socket_buffers buffers;
  struct http_server *server;
  struct io_tcp *tcp;
  struct http_connection *http;
  /* Start of the period (read_timeout_ms) in which the client must read something; UINT64_MAX: all output is sent. */
  uint64_t unsent_since_ms;
  uint64_t written_bytes; /* total number of bytes that the kernel has accepted for sending */
  uint64_t acked_bytes;   /* number of bytes that the client had acknowledged at unsent_since_ms */
};

/* ---- server.c ---- */

extern const struct io_tcp_events http_server_events;
/* Makes the server serve a connection at the end of the turn. */
void http_server_mark_ready(struct connection *connection);
/* The callback for http_connection_on_ready. */
void http_server_on_response(void *context);

/* ---- acceptor.c ---- */

void http_acceptor_accept(void *context, struct io_tcp *tcp);
/* Counts the memory that the connection needs itself. */
void http_acceptor_count(struct connection *connection);
/* Checks the memory again at the first bytes, because only these show what a connection will cost. Returns false if it
 * has freed the connection. */
bool http_acceptor_confirm(struct connection *connection);
/* Responds to a client that cannot be served, and closes the socket. */
void http_acceptor_refuse(struct http_server *server, struct io_tcp *tcp, int status, const char *extra,
                          const char *text, bool head_only);
/* Frees a connection whose socket is closed. */
void http_acceptor_free(struct connection *connection);
/* Closes the socket at once, and frees the connection. */
void http_acceptor_cut(struct connection *connection);
/* Like http_acceptor_cut, but also discards the unread output in the kernel. */
void http_acceptor_drop(struct connection *connection);
/* Disconnects the clients that use the most memory, until the total is within the memory limit. Such clients usually
 * pipeline many requests, or do not read their responses. */
void http_acceptor_free_memory(struct http_server *server);
/* Disconnects the clients beyond `connections_max`, preferably idle ones. */
void http_acceptor_cut_excess(struct http_server *server);

/* ---- buffers.c ---- */

/* Sends the output of a connection, and counts what remains of it in the socket. */
void http_buffers_send(struct connection *connection, uint64_t now);
void http_buffers_on_writable(struct connection *connection);
void http_buffers_forget(struct connection *connection);
/* The callback of `buffers_timer`. */
void http_buffers_sweep(void *context);

/* ---- deadlines.c ---- */

uint64_t http_deadlines_of(const struct connection *connection);
/* Arms the timer, so that a scan runs at this time or earlier. */
void http_deadlines_scan_by(struct http_server *server, uint64_t deadline_ms);
void http_deadlines_scan(struct http_server *server, uint64_t now);
/* Begins the period in which the client must read some of its output. */
void http_deadlines_watch(struct connection *connection, uint64_t now);

#endif
