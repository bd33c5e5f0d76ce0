/* Predicts whether a command would lose a guest (kvsm/leases.h), so that a leader can refuse it (writer/admission.h).
 * Deleting a key that was written with a TTL ends its lease, which deletes the guests. That is a LOSS if the command's
 * token may not write one of them, or if the command itself has just attached it. Predictions never affect the state.
 *
 * A prediction may report a loss that would not happen, but never misses one:
 *   - Unapplied writes can change the outcome of any condition, so all branches count while there are such writes.
 *   - They can add a guest, or give a lease to another key, only by attaching a key. `struct attachments` remembers
 *     these writes, so that deletions of unrelated keys need not wait for them.
 *   - Keys can expire before the command is applied. A condition on such a key counts as both true and false.
 *
 * Only the loop thread calls these functions. */
#ifndef KV_KVSM_GUESTS_H
#define KV_KVSM_GUESTS_H

#include "kvsm/kvsm.h"

enum { ATTACHMENT_SLOTS = 8192 };

/* Each field has the number of the newest write that attaches a key to a lease that can have guests; 0: none. */
struct attachments {
  uint64_t any;
  uint64_t to_unknown_lease; /* the state lacks the lease, but an unapplied write may grant it */
  uint64_t handover;         /* the key may replace the key with which the lease ends */
  /* By the hash of the lease and, for a handover, of the key. A collision only makes a deletion wait. */
  uint64_t slots[ATTACHMENT_SLOTS];
};

/* Records the attachments of a write. Writes are numbered from 1, in the order of the log. Borrows `encoded`. */
void kvsm_note_attachments(struct kvsm *sm, struct bytes encoded, uint64_t number, struct attachments *attachments);

/* What can happen to the state before a command is applied. */
struct guest_outlook {
  bool has_writes_ahead;
  const struct attachments *attachments; /* NULL: the writes ahead are unknown, because an earlier leader took them */
  uint64_t last_applied_write;           /* the writes up to this number are applied */
  uint64_t time_ms;                      /* the cluster time will be at most this */
};

enum guest_loss {
  LOSS_NONE,
  LOSS_UNDECIDED,  /* the answer depends on the writes ahead */
  LOSS_TOO_COSTLY, /* the ranges of the command have too many keys with leases for a prediction */
  LOSS_FOREIGN,    /* the token may not write one of the guests */
  LOSS_ATTACHED    /* the command attaches a key, and then ends its lease */
};

/* Returns false if a command loses no guest in any state. Takes constant time. */
bool guests_can_be_lost(struct bytes encoded);
/* Predicts the loss by an encoded command, which it borrows. A retry of an applied command has none. */
enum guest_loss kvsm_guest_loss(struct kvsm *sm, struct bytes encoded, const struct guest_outlook *outlook);

#endif
