/* The internals of the state machine, shared by kvsm.c (reads, views, snapshots) and kvsm_apply.c (commands). The
 * caller of the functions below must hold the mutex. */
#ifndef KV_KVSM_KVSM_INTERNAL_H
#define KV_KVSM_KVSM_INTERNAL_H

#include "kvsm/kvsm_state.h"

#include <pthread.h>

/* The progress of a command that is applied in parts. A batch or a transaction goes through these phases:
 *   1. All items are validated.
 *   2. The conditions are checked (transactions only).
 *   3. The items are executed.
 * Then every command ends the leases that it has emptied (leases_find_emptied). */
struct parts {
  uint64_t index;         /* log index of the command; 0: no command is being applied */
  size_t validated_bytes; /* size of the items that were validated */
  size_t decided_bytes;   /* size of the items whose conditions were checked */
  size_t executed_bytes;  /* size of the items that were executed */
  uint64_t deleted;
  uint32_t conditions;    /* number of conditions that were true, up to the first false one */
  bool has_failed;        /* a condition is false */
  uint64_t modified;      /* version of the key in the last checked condition */
  size_t read_bytes;      /* size of the values in kvsm.results */
  uint64_t lease;         /* the lease whose keys are being deleted in several parts; 0: none */
  uint64_t lease_numbers; /* how many lease numbers were used or skipped for items with a TTL */
  /* For each branch of a transaction (TXN_THEN, TXN_ELSE): the error message if the key of an item cannot be attached
   * to its lease, or NULL. A batch uses TXN_THEN. */
  const char *lease_faults[TXN_PARTS];
  bool is_executed;           /* only the emptied leases are left to do */
  struct apply_result result; /* the result of the command, if `is_executed` is set */
  /* The state before the command, for readers while the command is executed. The members after `before` are set only if
   * `before` is not NULL. */
  struct kvsm_view *before;
  struct kvmap_snapshot *lease_keys; /* snapshot of LEASES_KEYS, which views do not contain */
  struct kvsm_stats stats;
  struct kvsm_lease_stats lease_stats;
};

struct kvsm {
  pthread_mutex_t mutex;    /* protects all members below */
  struct kvsm_state *state; /* owned */
  struct list retired;      /* replaced states, owned, oldest first */
  struct kvsm_view *view;   /* the newest view, while it is in use; NULL: none */
  struct parts parts;
  struct buffer results; /* the encoded results of the last transaction */
  uint64_t clients_max;
  uint64_t leases_ended;
};

/* Keeps the current state for readers, until the command is complete. A command that changes the state in several
 * parts must call this before its first change. */
void kvsm_keep_before(struct kvsm *sm);
/* Ends the command that is being applied in parts, if there is one. */
void kvsm_end_parts(struct kvsm *sm);
/* Sets the fields of `versions` that describe the current lease of `key`. */
void kvsm_add_lease(const struct leases *leases, struct bytes key, struct key_versions *versions);
/* Reads the next entry whose key is greater than `after`. Returns false if there is no such entry, or if its key does
 * not start with `prefix`. */
bool kvsm_next_with_prefix(struct kvmap_cursor *cursor, struct bytes prefix, struct bytes after, struct bytes *key,
                           struct bytes *value);

#endif
