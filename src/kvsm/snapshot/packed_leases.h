/* The leases of a snapshot that is only checked (kvsm/kvsm_check.h), in a small part of the memory of struct leases.
 *
 * The digest of a lease covers the number of its keys, which is known only after the last key of the snapshot. So a
 * check cannot forget the leases, and each key with its own TTL has one. Any thread may use this module. */
#ifndef KV_KVSM_SNAPSHOT_PACKED_LEASES_H
#define KV_KVSM_SNAPSHOT_PACKED_LEASES_H

#include "kvsm/leases.h"

/* All zero: no leases. */
struct packed_leases {
  struct buffer records;      /* of variable size, in the order of the ids */
  struct buffer groups;       /* where every 16th record begins, for a binary search */
  struct buffer scratch;      /* for leases_key_hash */
  struct hash128 keys_digest; /* the part of the digest that covers the attached keys */
  uint64_t count;
  uint64_t last_id;
};

void packed_leases_deinit(struct packed_leases *leases);
/* Adds a lease that has no keys yet. Its id must be greater than all others. */
void packed_leases_add(struct packed_leases *leases, uint64_t id, const struct lease *lease);
bool packed_leases_has(const struct packed_leases *leases, uint64_t id);
/* Counts a key of an existing lease. Borrows the key. */
void packed_leases_attach(struct packed_leases *leases, uint64_t id, struct bytes key, bool is_guest);
/* Returns the digest of kvsm/leases.h, without the cluster time. */
struct hash128 packed_leases_digest(const struct packed_leases *leases);

#endif
