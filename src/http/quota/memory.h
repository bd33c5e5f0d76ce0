/* Counts the memory that all connections share (--connections-bytes) for incoming requests and unsent responses. Only
 * the loop thread may use this module.
 *
 * The first HTTP_SMALL_BYTES of each connection are not counted, so small requests never wait. For a large body or
 * the next piece of a response, a connection must claim the memory first. If there is not enough memory, the claim
 * waits. The memory for a whole body is claimed before the body is read. Without this rule, several incomplete bodies
 * could use up the memory, and none of them could ever be completed.
 *
 * Claims above HTTP_STEP_BYTES can use only seven eighths of the memory, and smaller claims are granted first. So large
 * bodies leave memory for responses, and sending responses frees memory.
 *
 * The large bodies of one client can use half of the memory (the client's quota), so that one client cannot block the
 * large bodies of other clients. Further bodies of this client wait until the client has freed memory.
 *
 * Large heads, pipelined requests and the streams of HTTP/2 use memory without a claim. Up to `parked_max`, this memory
 * is PARKED, so that waiting requests do not take the memory that they wait for. The rest is counted. When the total
 * exceeds the limit, http_memory_exceeded returns true, and the server disconnects clients.
 *
 * A body that waits for its claim still arrives in the buffer of its socket, which a cgroup counts, too. These bytes
 * have the limit `waiting_max`; beyond it, a request is refused.
 *
 * UNREAD output, in the process and in the kernel, has a limit of its own, so that clients that do not read take nothing
 * from the others. enum http_unread has the steps by which the connections keep to it. */
#ifndef KV_HTTP_QUOTA_MEMORY_H
#define KV_HTTP_QUOTA_MEMORY_H

#include "base/list.h"
#include "http/quota/usage.h"

#include <stdint.h>

enum {
  HTTP_PIECE_BYTES_MIN = 2400, /* with its framing, such a piece costs the kernel one page */
  HTTP_SMALL_BYTES = 8192,     /* number of bytes that each connection can use without being counted */
  HTTP_STEP_BYTES = 65536      /* the usual size of one step of a request, or of one piece of a response */
};

/* How much of `unread_max` is in use. Each step includes the earlier ones. */
enum http_unread {
  HTTP_UNREAD_LITTLE,
  HTTP_UNREAD_HALF,  /* a client gets the next piece only when its last one has left the node */
  HTTP_UNREAD_MOST,  /* clients that have read nothing for the request timeout are disconnected */
  HTTP_UNREAD_EXCESS /* some responses could not be divided, and take the memory for claims */
};

struct http_memory {
  size_t bytes_max;
  size_t tolerated_bytes;      /* bytes_max, or more until the claims of a higher limit have ended */
  size_t parked, parked_max;   /* the owner may set the limit at any time; at first, it is 0 */
  size_t waiting, waiting_max; /* see http_memory_let_wait; the owner may set the limit at any time */
  size_t unread, unread_max;
  size_t unread_large; /* the part of `unread` beyond HTTP_SMALL_BYTES per connection */
  bool is_relay_full;  /* set by the owner: the responses of another node wait for the clients of this one */
  size_t handed_on;  /* set by the owner: bodies that are kept elsewhere by now, and for which large claims wait, too */
  size_t used;       /* bytes that all connections hold, including granted claims */
  struct list small; /* struct http_claim: waiting claims of up to HTTP_STEP_BYTES, oldest first */
  struct list large; /* struct http_claim: larger waiting claims, oldest first */
  struct list over_quota;            /* struct http_claim: large claims that wait until their client has freed memory */
  struct http_client_usage *clients; /* indexed by http_share.client */
};

/* The counted memory of a connection. */
struct http_share {
  size_t bytes;
  size_t parked;   /* in addition */
  size_t unread;   /* in addition */
  uint32_t client; /* the hash of the client's token or address; see http_memory_move */
};

struct http_claim {
  struct list link;                          /* element of a queue, or self-linked; must be the first member */
  struct http_share *share;                  /* the counted memory of the claiming connection */
  void (*granted)(struct http_claim *claim); /* runs when a waiting claim is granted; must not call this module */
  size_t bytes;
  size_t waiting_bytes; /* its part of http_memory.waiting */
  bool over_quota;      /* whether the waiting claim is in the list http_memory.over_quota */
};

/* Requires bytes_max >= HTTP_STEP_BYTES. Keeps `usage`, whose records no other http_memory may use. */
void http_memory_init(struct http_memory *memory, size_t bytes_max, struct http_usage *usage);
/* Changes the limit. A lower limit makes further claims wait, but disconnects nobody. */
void http_memory_resize(struct http_memory *memory, size_t bytes_max);
/* Changes the counted bytes of a connection to `bytes`. If the number shrinks, grants waiting claims that fit into the
 * memory. */
void http_memory_hold(struct http_memory *memory, struct http_share *share, size_t bytes);
/* Parks as many as possible of the `bytes` that a connection uses without a claim, and returns their number. */
size_t http_memory_park(struct http_memory *memory, struct http_share *share, size_t bytes);
/* Changes `unread_max`, which is `bytes_max` at first. It falls no faster than the clients read. */
void http_memory_limit_unread(struct http_memory *memory, size_t bytes_max);
/* Like http_memory_hold, for the unread output of a connection. */
void http_memory_hold_unread(struct http_memory *memory, struct http_share *share, size_t bytes);
static inline enum http_unread http_memory_unread(const struct http_memory *memory) { /* NULL is allowed */
  if (memory == NULL || memory->unread <= memory->unread_max / 2) return HTTP_UNREAD_LITTLE;
  if (memory->unread <= memory->unread_max / 4 * 3) return HTTP_UNREAD_HALF;
  return memory->unread_large <= memory->unread_max ? HTTP_UNREAD_MOST : HTTP_UNREAD_EXCESS;
}
/* Returns the size for the next piece of a response. Near `unread_max`, pieces get so small that each connection can
 * have one without waiting. */
size_t http_memory_piece_bytes(const struct http_memory *memory);
/* Counts the bytes of a connection for another client. The connection must have no waiting claim. */
void http_memory_move(struct http_memory *memory, struct http_share *share, uint32_t client);
/* Returns how much of a body counts: at most three quarters of the memory. If a larger body counted in full, it would
 * wait until all connections are empty, and then leave no memory for its own response. */
size_t http_memory_counted(const struct http_memory *memory, size_t bytes);
/* Claims the part of `bytes` that counts. Returns true if the claim was granted; then claim->share has grown. Returns
 * false if the claim must wait; then `granted` runs later, unless http_memory_withdraw is called first. */
bool http_memory_claim(struct http_memory *memory, struct http_claim *claim, size_t bytes);
/* Call this after a claim for a body was not granted, with the memory that the body takes while it waits. Returns false
 * if that does not fit; the caller should then withdraw the claim. A client beyond its quota leaves room for others. */
bool http_memory_let_wait(struct http_memory *memory, struct http_claim *claim, size_t bytes);
/* Removes a waiting claim. Then the caller must call http_memory_hold, which grants the next claims if they fit. */
void http_memory_withdraw(struct http_memory *memory, struct http_claim *claim);
bool http_memory_has(const struct http_memory *memory, size_t bytes);
bool http_memory_is_short(const struct http_memory *memory);
bool http_memory_exceeded(const struct http_memory *memory);

#endif
