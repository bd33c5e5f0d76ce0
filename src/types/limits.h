/* The fixed limits for clients and other members. Configurable limits are in types/config.h. */
#ifndef KV_TYPES_LIMITS_H
#define KV_TYPES_LIMITS_H

#include <stdbool.h>
#include <stddef.h>

enum {
  NODE_ID_BYTES_MAX = 63, /* 1 to 63 characters: a-z A-Z 0-9 . _ - */
  MEMBERS_MAX = 16,
  CLIENT_ID_BYTES_MAX = 256, /* maximum size of a client_id, the id used for deduplication */
  /* Maximum number of clients whose last seq is kept. All nodes have the same limit, so that they evict the same
   * clients. */
  DEDUPE_CLIENTS_MAX = 1000000,
  ASYNC_OPS_MAX = 1000000,    /* maximum number of asynchronous writes that are pending, or whose result is kept */
  ASYNC_BYTES_MAX = 1 << 27,  /* memory limit for all asynchronous writes, not counting their commands */
  CLIENT_HASHES = 4096,       /* number of hash buckets in the tables that track usage per client */
  CLIENT_SHARE = 8,           /* maximum ratio of one client's connections to the free ones (exceeds_share) */
  CLIENT_ALWAYS = 64,         /* an address may always have this many connections or requests in flight */
  ASYNC_WAIT_MS = 30000,      /* minimum timeout of a pending asynchronous write */
  KEY_BYTES_CAP = 65535,      /* highest allowed value of --max-key-bytes */
  VALUE_BYTES_CAP = 16777215, /* highest allowed value of --max-value-bytes */
  BODY_BYTES_CAP = 67108864,  /* highest allowed value of --max-body-bytes */
  /* The largest encoded command that a leader accepts. A command can be larger than the request body that contained it:
   * by up to 7 bytes per item. Members with command level 3 refuse messages above BODY_BYTES_CAP + 1 MiB, and 4 KiB of
   * that are for the other fields of the message. */
  COMMAND_BYTES_MAX = BODY_BYTES_CAP + 1048576 - 4096,
  /* The largest message that a member accepts. It fits the command of any request body, because leaders with command
   * level 3 do not check COMMAND_BYTES_MAX. */
  RAFT_BODY_BYTES_MAX = BODY_BYTES_CAP + 2097152,
  RAFT_PIECE_BYTES_MAX = 4194304, /* the largest piece of a snapshot in one message between members */
  /* Maximum number of entries in an mput, of keys in an mdelete or mget, and of items in each list of a txn (`if`,
   * `then`, `else`). */
  BATCH_ITEMS_MAX = 100000,
  /* Maximum total size of the values that one transaction returns. The first value is returned even if it is larger. */
  TXN_READ_BYTES_MAX = 1048576,
  SCAN_LIMIT_MAX = 10000, /* maximum number of keys that one GET /kv returns */
  SCAN_LIMIT_DEFAULT = 100,
  /* Maximum total size of the keys and values that one GET /kv returns; a single entry can be larger. To get more
   * entries, the client uses the field `next` of the response. */
  SCAN_BYTES_MAX = 4194304,
  JSON_DEPTH_MAX = 32,         /* maximum nesting depth of a request body */
  JSON_FIELDS_MAX = 131072,    /* maximum number of fields in a JSON object and the objects around it */
  HTTP_HEAD_BYTES_MAX = 32768, /* maximum size of the request line and headers; a larger head gets a 431 */
  HTTP_HEADERS_MAX = 100,      /* maximum number of header fields; a message with more gets a 431 */
  HTTP_PIPELINE_MAX = 64,      /* maximum number of requests in flight per connection; at this limit, reading pauses */
  /* Maximum number of requests in flight across all clients. Each connection may always have one request. */
  HTTP_REQUESTS_MAX = 49152,
  /* Minimum speed at which a client must send a request body. If memory is short, the client must also read responses
   * at this speed. */
  HTTP_BYTES_PER_MS_MIN = 16
};

/* Returns whether one client (an address or an access token) holds too much of a shared resource, such as connections.
 * Too much means more than CLIENT_ALWAYS, and also more than CLIENT_SHARE times the amount that is still free. So one
 * client can never use all of the resource, but it can use most of it while other clients need little.
 * - `of_client`: the amount that this client holds
 * - `used`: the amount that all clients hold together
 * - `max`: the limit for `used` */
static inline bool exceeds_share(size_t of_client, size_t used, size_t max) {
  size_t left = used < max ? max - used : 0;
  return of_client > CLIENT_ALWAYS && of_client > CLIENT_SHARE * left;
}

#endif
