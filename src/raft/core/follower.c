/* A follower handles entries (thesis 3.5) and snapshots (thesis 5.1). It refuses entries that do not continue its log,
 * removes only entries that conflict with the leader's log, and acknowledges only durable entries.
 *
 * The log is known to equal the leader's up to verified_index, and is on the disk up to durable_index. A reply reports
 * the first as received_index, and the lower of the two as match_index. */
#include "raft/core/internal.h"

#include "base/check.h"

static struct raft_message *append_reply(struct raft *raft, const struct raft_message *request,
                                         struct raft_output *out) {
  struct raft_message *reply = raft_send(raft, out, RAFT_APPEND_REPLY, request->from);
  CHECK(reply != NULL);
  reply->after_sync = raft_unsynced(raft, raft->term_sync);
  reply->as.append_reply = (struct raft_append_reply){.received_index = raft->verified_index,
                                                      .prev_index = request->as.append.prev_index,
                                                      .round = request->as.append.round,
                                                      .health.disk_full = raft->disk_full};
  return reply;
}

/* Refuses an AppendEntries from an earlier term. The reply contains 0 instead of the request's read round. The sender
 * may be the leader again in a newer term, and must not count the reply toward a read round of that term. */
void raft_refuse_old_append(struct raft *raft, const struct raft_message *message, struct raft_output *out) {
  append_reply(raft, message, out)->as.append_reply.round = 0;
}

static bool terms_are_sane(const struct raft_message *message) {
  const struct raft_append *append = &message->as.append;
  uint64_t term = append->prev_term;
  if (append->prev_index > UINT64_MAX - append->entries_count) return false;
  for (uint32_t i = 0; i < append->entries_count; i++) {
    if (append->terms[i] < term) return false;
    term = append->terms[i];
  }
  return term <= message->term;
}

static void accept_leader(struct raft *raft, const struct raft_message *message, struct raft_output *out) {
  raft_become_follower(raft, out, message->term, message->from);
  raft->leader_contact_ms = raft->now_ms;
  raft->second_leader = RAFT_NONE;
}

/* Returns the index of the first uncommitted entry that has the same term as the entry at `index`. The leader can then
 * skip all entries of this term at once. */
static uint64_t first_of_term(const struct raft *raft, uint64_t index) {
  uint64_t term = raft_term_of(raft, index);
  uint64_t low = raft->commit_index + 1;
  uint64_t high = index;
  while (low < high) {
    uint64_t middle = low + (high - low) / 2;
    if (raft_term_of(raft, middle) < term) {
      low = middle + 1;
    } else {
      high = middle;
    }
  }
  return low;
}

/* Returns whether this log has the entry that precedes the new entries. If not, stores in `reply` the index at which
 * the leader should continue. */
static bool prev_matches(struct raft *raft, const struct raft_append *append, struct raft_append_reply *reply) {
  if (append->prev_index <= raft->commit_index) return true; /* reject_other_history has compared it */
  if (append->prev_index > raft->last_index) {
    reply->conflict_index = raft->last_index + 1;
    return false;
  }
  uint64_t term = raft_term_of(raft, append->prev_index);
  if (term == append->prev_term) return true;
  reply->conflict_term = term;
  reply->conflict_index = first_of_term(raft, append->prev_index);
  return false;
}

/* Returns how many entries of the message have an index that this node has committed. */
static uint32_t entries_committed(const struct raft *raft, const struct raft_append *append) {
  uint64_t committed = raft->commit_index > append->prev_index ? raft->commit_index - append->prev_index : 0;
  return (uint32_t)raft_min(committed, append->entries_count);
}

/* Returns how many entries of the message are in the log already. */
static uint32_t entries_present(const struct raft *raft, const struct raft_append *append) {
  uint32_t present = entries_committed(raft, append);
  while (present < append->entries_count) {
    uint64_t index = append->prev_index + 1 + present;
    if (index > raft->last_index || raft_term_of(raft, index) != append->terms[present]) break;
    present++;
  }
  return present;
}

/* Returns true if the first new entry in the message is invalid, for one of these reasons:
 * - It would replace the first entry of the cluster.
 * - It would replace an entry that is known to match the leader's log.
 * - Its term is lower than the term of the preceding entry.
 * `present` is the number of entries in the message that the log already has. */
static bool contradicts(const struct raft *raft, const struct raft_append *append, uint32_t present) {
  uint64_t before = append->prev_index + present;
  if (before == 0 && raft->last_index > 0 && !raft_is_founding(raft)) return true;
  return before < raft->verified_index || append->terms[present] < raft_term_of(raft, before);
}

void raft_truncate(struct raft *raft, uint64_t index, struct raft_output *out) {
  CHECK(index > raft->commit_index);
  uint64_t term = raft_term_of(raft, index - 1); /* must be read before last_index changes */
  raft->truncate_sync = raft_sync_number(raft, out);
  raft->truncate_low = raft->truncate_low == 0 ? index : raft_min(raft->truncate_low, index);
  raft->durable_index = raft_min(raft->durable_index, index - 1);
  raft->verified_index = raft_min(raft->verified_index, index - 1);
  raft->last_index = index - 1;
  raft->last_term = term;
  out->truncate_from = index;
}

static void append_rest(struct raft *raft, const struct raft_append *append, uint32_t present,
                        struct raft_output *out) {
  uint64_t index = append->prev_index + 1 + present;
  if (index <= raft->last_index) raft_truncate(raft, index, out);
  CHECK(index == raft->last_index + 1);
  out->append = RAFT_APPEND_RECEIVED;
  out->append_index = index;
  out->append_skip = present;
  out->append_count = append->entries_count - present;
  raft_sync_number(raft, out);
  raft->last_index = append->prev_index + append->entries_count;
  raft->last_term = append->terms[append->entries_count - 1];
}

/* ---- another history ----
 *
 * In Raft, every leader has all committed entries. That no longer holds if a majority was rolled back to older disks.
 * Both sides can then have acknowledged writes that the other one lacks. So a node that notices the difference keeps
 * its log, and follows no leader until one shows that it has the disputed entry. */

/* Returns whether a leader's entry is known to differ from the committed entry at the same index. */
static bool differs_from_committed(const struct raft *raft, uint64_t index, uint64_t term) {
  if (index == 0 || index > raft->commit_index) return false;
  const uint64_t base = raft_base_index(raft);
  return index < base ? term > raft_term_of(raft, base) : term != raft_term_of(raft, index);
}

/* Returns whether a leader with this entry must also have the disputed one (the log matching property). */
static bool ends_dispute(const struct raft *raft, uint64_t index, uint64_t term) {
  if (raft->is_term_reused || index < raft_max(raft->disputed_index, raft_base_index(raft))) return false;
  return index <= raft->last_index && raft_term_of(raft, index) == term;
}

bool raft_reject_other_history(struct raft *raft, uint64_t index, uint64_t term, struct raft_output *out) {
  if (differs_from_committed(raft, index, term)) {
    /* The majority can elect a second leader for a term that it has forgotten. One message is too little evidence. */
    if (raft->disputed_index != 0 && term == raft->hard_state.term && term == raft->last_term)
      raft->is_term_reused = true;
    if (raft->disputed_index == 0 || index < raft->disputed_index) raft->disputed_index = index;
  } else if (raft->disputed_index != 0 && ends_dispute(raft, index, term)) {
    raft->disputed_index = 0;
  }
  if (raft->disputed_index == 0) return false;
  if (raft->leader != RAFT_NONE) {
    raft_become_follower(raft, out, raft->hard_state.term, RAFT_NONE);
    out->loss = RAFT_LOSS_OTHER_HISTORY;
  }
  return true;
}

/* Returns true if this term has had another leader than the sender. A majority that has forgotten a term can elect a
 * second leader for it, whose entries this node cannot distinguish from those of the first one. While the node follows
 * the first leader, it only ignores the second one. */
static bool reject_second_leader(struct raft *raft, const struct raft_message *message) {
  if (raft->leader != RAFT_NONE) return raft->leader != message->from;
  if (raft->term_leader == RAFT_NONE || raft->term_leader == message->from) return false;
  if (!raft->members.is_founded || raft->last_term != raft->hard_state.term) return false;
  if (raft->second_leader == message->from) { /* one message is too little evidence */
    raft->is_term_reused = true;
    if (raft->disputed_index == 0) raft->disputed_index = raft_max(raft_base_index(raft), 1); /* any entry may differ */
  }
  raft->second_leader = message->from;
  return true;
}

/* Returns true if this node must not follow the sender. Compares the last committed entry of the message.
 *
 * A refusal stops the leader's entries, and makes it go back to an index that this node can compare. A heartbeat at
 * such an index gets no reply, so that the leader counts this node as down. */
static bool reject_other_history(struct raft *raft, const struct raft_message *message, struct raft_output *out) {
  const struct raft_append *append = &message->as.append;
  const uint32_t count = entries_committed(raft, append);
  const uint64_t term = count > 0 ? append->terms[count - 1] : append->prev_term;
  if (!raft_reject_other_history(raft, append->prev_index + count, term, out)) return false;
  if (append->prev_index > raft->commit_index || append->entries_count > 0) {
    struct raft_append_reply *refusal = &append_reply(raft, message, out)->as.append_reply;
    refusal->received_index = 0;
    if (prev_matches(raft, append, refusal)) refusal->conflict_index = raft->last_index + 1;
  }
  return true;
}

/* ---- messages ---- */

/* Handles AppendEntries, by the rules in figure 2 of the Raft paper. Rule 1 is in adopt_term (raft.c).
 *
 * Heartbeats can overtake entries, so the prev_index of a heartbeat is only the index of the
 * last acknowledged entry. It can be lower than the prev_index of earlier messages. For this reason, the commit index
 * and the reply are based on all entries that were verified in this term, not only on this message. */
void raft_handle_append(struct raft *raft, const struct raft_message *message, struct raft_output *out) {
  const struct raft_append *append = &message->as.append;
  if (!terms_are_sane(message) || reject_second_leader(raft, message) || reject_other_history(raft, message, out))
    return;
  accept_leader(raft, message, out);
  /* Only a node without a cluster accepts entries from a different cluster (cluster_allows in raft.c). So the only
   * entry in this log is from a different attempt to found a cluster. That entry can have the same term as the leader's
   * first entry, so comparing terms would not detect the conflict. */
  if (message->cluster != raft->members.cluster && raft->last_index > 0) raft_truncate(raft, 1, out);
  /* The reply is a refusal until `success` is set. */
  struct raft_message *reply = append_reply(raft, message, out);
  struct raft_append_reply *fields = &reply->as.append_reply;
  if (!prev_matches(raft, append, fields)) return; /* rule 2 */

  uint32_t present = entries_present(raft, append);
  bool has_new = present < append->entries_count;
  if (has_new && contradicts(raft, append, present)) return;
  if (has_new) {
    append_rest(raft, append, present, out); /* rules 3 and 4 */
    raft->term_leader = message->from;
  }
  raft->verified_index = raft_max(raft->verified_index, append->prev_index + append->entries_count);
  raft_advance_commit(raft, raft_min(append->commit_index, raft->verified_index)); /* rule 5 */

  fields->success = true;
  fields->received_index = raft->verified_index;
  fields->match_index = raft_min(raft->verified_index, raft->durable_index);
  if (!has_new) return;
  /* The reply acknowledges the new entries, so it must wait for their sync. */
  fields->match_index = raft->verified_index;
  reply->after_sync = raft_unsynced(raft, raft_newest_sync(raft));
}

static struct raft_message *install_reply(struct raft *raft, const struct raft_message *request,
                                          struct raft_output *out) {
  struct raft_message *reply = raft_send(raft, out, RAFT_INSTALL_REPLY, request->from);
  CHECK(reply != NULL);
  reply->after_sync = raft_unsynced(raft, raft_newest_sync(raft));
  reply->as.install_reply = (struct raft_install_reply){.index = request->as.install.index,
                                                        .term = request->as.install.term,
                                                        .request_offset = request->as.install.offset};
  return reply;
}

void raft_refuse_old_install(struct raft *raft, const struct raft_message *message, struct raft_output *out) {
  install_reply(raft, message, out);
}

/* Handles a piece of a snapshot. If this node has committed all entries that the snapshot covers, it does not need the
 * snapshot. In that case, the node reports the snapshot as installed once these entries are durable. */
void raft_handle_install(struct raft *raft, const struct raft_message *message, struct raft_output *out) {
  const struct raft_install *install = &message->as.install;
  bool sane = install->index > 1 && install->term > 0 && install->term <= message->term;
  if (!sane || reject_second_leader(raft, message)) return;
  if (raft_reject_other_history(raft, install->index, install->term, out)) return;
  accept_leader(raft, message, out);
  if (install->index <= raft_min(raft->commit_index, raft->durable_index)) {
    install_reply(raft, message, out)->as.install_reply.done = true;
  } else if (install->index > raft->commit_index) {
    out->install = RAFT_INSTALL_TAKE;
  }
}

/* Removes all log entries, because the log ends before `index` or has a conflicting entry there. A candidate becomes a
 * follower, because the votes that it has received were based on the old log. */
static void reset_log(struct raft *raft, uint64_t index, uint64_t term, struct raft_output *out) {
  if (raft->role != RAFT_FOLLOWER) raft_become_follower(raft, out, raft->hard_state.term, RAFT_NONE);
  raft->truncate_sync = raft_sync_number(raft, out);
  raft->truncate_low = index + 1; /* earlier syncs do not cover new entries */
  raft->durable_index = index;    /* the snapshot is durable; later entries are removed */
  raft->last_index = index;
  raft->last_term = term;
  raft->verified_index = index;
  out->install = RAFT_INSTALL_RESET;
}

/* Handles a durable snapshot. The owner records every snapshot, so this step always needs a sync. A leader never
 * replaces its log with a snapshot, because its log has all committed entries. */
void raft_snapshot(struct raft *raft, uint64_t index, uint64_t term, struct raft_output *out) {
  raft_sync_number(raft, out);
  if (index <= raft->commit_index) return;
  if (index <= raft->last_index && raft_term_of(raft, index) == term) {
    out->install = RAFT_INSTALL_KEEP;
  } else if (raft->role != RAFT_LEADER) {
    reset_log(raft, index, term, out);
  } else {
    return;
  }
  raft->durable_index = raft_max(raft->durable_index, index);
  raft->verified_index = raft_max(raft->verified_index, index);
  raft_advance_commit(raft, index);
}
