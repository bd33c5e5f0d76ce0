/* The records with which an import compares the keys of its file with each other, and with the keys of the cluster.
 * They go into a sorter (sorter.h), which brings the records of a key together. Runs on the loop thread. */
#ifndef KV_SCRIPT_TRANSFER_COMPARISON_H
#define KV_SCRIPT_TRANSFER_COMPARISON_H

#include <lua.h>

#include "base/bytes.h"

/* The records of a key are sorted in this order. A key of the cluster has one of the last two. */
enum origin { ORIGIN_FILE = 1, ORIGIN_PERMANENT, ORIGIN_EXPIRING };

struct compared_key {
  enum origin origin;
  struct bytes key; /* its real bytes */
  struct bytes value;
  struct bytes flags, ttl_ms; /* digits; empty if the key has none */
  uint64_t line, position;    /* in the file */
  uint64_t modified;          /* in the cluster */
};

/* Adds the record of a key to the sorter at `sorter`. Borrows `key`, and overwrites `scratch`. */
void comparison_add(lua_State *L, int sorter, const struct compared_key *key, struct buffer *scratch);

#endif
