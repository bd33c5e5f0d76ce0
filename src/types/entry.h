/* What the state stores about a key. */
#ifndef KV_TYPES_ENTRY_H
#define KV_TYPES_ENTRY_H

#include "base/bytes.h"

/* What a reader of the past learns about the Consul session that held a key. The session itself may have ended. */
struct key_holder {
  bool exists;
  bool deletes_keys; /* this and `ttl_ms` are as in struct session (types/consul.h) */
  uint32_t ttl_ms;
};

static inline uint32_t key_holder_encode(struct key_holder holder) {
  return 4 * holder.ttl_ms + 2U * holder.deletes_keys + holder.exists;
}
static inline struct key_holder key_holder_decode(uint64_t code) {
  return (struct key_holder){(code & 1) != 0, (code & 2) != 0, (uint32_t)(code / 4)};
}

/* The versions and the lease of a key. The versions are the log indices of the command that created the key, and of
 * the last command that wrote it. A key that was deleted and written again is a new key. */
struct key_versions {
  uint64_t created;
  uint64_t modified;
  /* How often the key was written; 1 for a new key. All overwrites below REVISIONS_LEVEL count as one. */
  uint64_t writes;
  uint64_t lease;         /* the lease of the key; 0: none */
  uint64_t expires_in_ms; /* the time from the last OP_TIME until the lease ends; 0 without a lease */
  /* Only set in previous entries (kvsm/history.h), and by a walk with `reads_holders` (kvsm/overlay.h). */
  struct key_holder holder;
};

/* The versions of a key that does not exist are 0. */
struct entry {
  struct bytes key;
  struct bytes value;
  struct key_versions versions;
};

#endif
