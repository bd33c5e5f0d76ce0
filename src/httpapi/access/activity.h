/* Counts what each client does at this node, so that an operator can find the cause of a load (GET /clients).
 *
 * A client is a pair of a token id and an address. Its record exists while a connection, a request or a watch holds it.
 * The last ACTIVITY_IDLE_MAX records without a holder stay, too, so a client with short connections keeps its counts.
 * Only the loop thread may use this module. */
#ifndef KV_HTTPAPI_ACCESS_ACTIVITY_H
#define KV_HTTPAPI_ACCESS_ACTIVITY_H

#include "base/list.h"
#include "http/message.h"
#include "types/tokens.h"

enum { ACTIVITY_IDLE_MAX = 4096, ACTIVITY_MINUTES = 10, ACTIVITY_LISTED_MAX = 1000 };

enum activity_holder { HOLDER_CONNECTION, HOLDER_REQUEST, HOLDER_WATCH, ACTIVITY_HOLDERS };

struct activity_counts {
  uint64_t requests;
  uint64_t refused;
  uint64_t written_bytes;
};

/* Only this module changes the members. */
struct client_activity {
  struct activity *table;
  struct list bucket_link;
  struct list idle_link;
  uint32_t holders[ACTIVITY_HOLDERS];
  uint32_t token_bytes;
  char token[NODE_ID_BYTES_MAX + 1]; /* "": no valid token */
  char address[HTTP_ADDRESS_CHARS];
  uint64_t next_poll_ms;                            /* see activity_note_poll */
  uint64_t minute;                                  /* of the newest counts */
  struct activity_counts minutes[ACTIVITY_MINUTES]; /* by the minute modulo ACTIVITY_MINUTES */
};

struct activity *activity_create(uint64_t seed); /* returns owned */
void activity_destroy(struct activity *table);   /* release all records first */

/* Finds or adds the record of a client. Call activity_hold before the next call. Truncates texts that are too long. */
struct client_activity *activity_find(struct activity *table, struct bytes token, struct bytes address);
/* Returns `client`. Both functions do nothing if it is NULL. */
struct client_activity *activity_hold(struct client_activity *client, enum activity_holder holder);
void activity_release(struct client_activity *client, enum activity_holder holder);
/* Returns the counts of the current minute, for the caller to increase. */
struct activity_counts *activity_counts(struct client_activity *client, uint64_t now_ms);
/* Returns true for the first poll of a client, and then once per interval. Always returns true if `client` is NULL. */
bool activity_note_poll(struct client_activity *client, uint64_t now_ms, uint64_t interval_ms);
/* Appends the JSON fields `clients`, the busiest first, and `more`. */
void activity_append_json(struct activity *table, uint64_t now_ms, struct buffer *out);

#endif
