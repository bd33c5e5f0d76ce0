/* The fixed limits for clients and other members. Limits that are options are in types/config.h. */
#ifndef KV_TYPES_LIMITS_H
#define KV_TYPES_LIMITS_H

#include <stdbool.h>
#include <stddef.h>

enum {
  NODE_ID_BYTES_MAX = 63, /* 1 to 63 characters: a-z A-Z 0-9 . _ - */
  MEMBERS_MAX = 16,
  CLIENT_ID_BYTES_MAX = 256, /* maximum size of a client_id, which deduplication uses */
  /* Maximum number of clients whose last seq is kept. All nodes have the same limit, so that they remove the same
   * clients. */
  DEDUPE_CLIENTS_MAX = 1000000,
  ASYNC_OPS_MAX = 1000000,    /* maximum number of asynchronous writes that are pending, or whose result is kept */
  ASYNC_BYTES_MAX = 1 << 27,  /* memory limit for all asynchronous writes, without their commands */
  CLIENT_HASHES = 4096,       /* number of hash buckets for client addresses, for the limits per client */
  CLIENT_SHARE = 8,           /* maximum ratio of one client's connections to the free ones (exceeds_share) */
  CLIENT_ALWAYS = 64,         /* number of connections, or of requests in flight, always allowed per address */
  ASYNC_WAIT_MS = 30000,      /* minimum timeout of a pending asynchronous write */
  KEY_BYTES_CAP = 65535,      /* highest allowed value of --max-key-bytes */
  VALUE_BYTES_CAP = 16777215, /* highest allowed value of --max-value-bytes */
  BODY_BYTES_CAP = 67108864,  /* highest allowed value of --max-body-bytes */
  /* The largest message between members. A command is never larger than the request body that contained it. The
   * additional 1 MiB is for the other fields of the message. */
  RAFT_BODY_BYTES_MAX = BODY_BYTES_CAP + 1048576,
  RAFT_PIECE_BYTES_MAX = 4194304, /* the largest piece of a snapshot in one message between members */
  /* Maximum number of entries in an mput, of keys in an mdelete or mget, and of items in each list of a txn (`if`,
   * `then`, `else`). */
  BATCH_ITEMS_MAX = 100000,
  /* Maximum size of the values that one transaction returns; the first value can be larger. */
  TXN_READ_BYTES_MAX = 1048576,
  SCAN_LIMIT_MAX = 10000, /* maximum number of entries in one GET /kv */
  SCAN_LIMIT_DEFAULT = 100,
  /* Maximum size of the keys and values of one GET /kv; a single entry can be larger. The client gets further entries
   * with `next` from the response. */
  SCAN_BYTES_MAX = 4194304,
  JSON_DEPTH_MAX = 32,         /* maximum nesting depth of a request body */
  JSON_FIELDS_MAX = 131072,    /* maximum number of fields in a JSON object and the objects around it */
  HTTP_HEAD_BYTES_MAX = 32768, /* maximum size of the request line and headers; a larger head gets a 431 */
  HTTP_HEADERS_MAX = 100,      /* maximum number of header fields; a message with more gets a 431 */
  HTTP_PIPELINE_MAX = 64,      /* maximum number of requests in flight on one connection; then reading pauses */
  /* Maximum number of requests in flight of all clients. Each connection may always have one. */
  HTTP_REQUESTS_MAX = 49152,
  /* Minimum speed at which a client must send a request body. If memory is short, the client must also read responses
   * at this speed. */
  HTTP_BYTES_PER_MS_MIN = 16,
  /* Maximum size of the unsent responses on one connection. At this limit, reading pauses. */
  HTTP_OUTPUT_BYTES_MAX = 4194304
};

/* Returns whether one client (an address or an access token) has too much of a resource that all clients share, such as
 * connections: more than CLIENT_ALWAYS, and also more than CLIENT_SHARE times the amount that is still free.
 * `of_client` is the amount of this client, `used` is the amount of all clients, and `max` is the limit for all
 * clients. So one client can use most of the resource while other clients need little, but never all of it. */
static inline bool exceeds_share(size_t of_client, size_t used, size_t max) {
  size_t left = used < max ? max - used : 0;
  return of_client > CLIENT_ALWAYS && of_client > CLIENT_SHARE * left;
}

#endif
