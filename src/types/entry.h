/* What the state stores about a key. */
#ifndef KV_TYPES_ENTRY_H
#define KV_TYPES_ENTRY_H

#include "base/bytes.h"

/* What a reader learns about the Consul session that holds or held a key. The session itself may have ended. */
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
};

/* The part of a key in a lease that has guests (kvsm/leases.h). */
enum lease_role {
  LEASE_ROLE_NONE,
  LEASE_ROLE_OWNER, /* deleting this key also deletes the guests */
  LEASE_ROLE_GUEST
};

/* What else a client needs to write a key again as it is or was. Each field costs a further search of the state. */
struct key_details {
  uint64_t flags;  /* Consul's flags */
  uint64_t ttl_ms; /* the whole TTL of the lease; 0 without a lease */
  struct key_holder holder;
  enum lease_role lease_role; /* the history does not record it */
  bool are_unknown;           /* the entry comes from a history file of version 1, which has at most the holder */
};

/* The versions of a key that does not exist are 0. */
struct entry {
  struct bytes key;
  struct bytes value;
  struct key_versions versions;
  struct key_details details; /* only in previous entries (kvsm/history.h), and on request (kvsm/overlay.h) */
};

#endif
