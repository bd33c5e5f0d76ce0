/* What the state stores about a key. */
#ifndef KV_TYPES_ENTRY_H
#define KV_TYPES_ENTRY_H

#include "base/bytes.h"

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

/* The versions of a key that does not exist are 0. */
struct entry {
  struct bytes key;
  struct bytes value;
  struct key_versions versions;
};

#endif
