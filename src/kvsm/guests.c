#include "kvsm/guests.h"

#include "base/mutex.h"
#include "kvsm/kvsm_internal.h"
#include "kvsm/rights.h"
#include "types/etcd.h"

enum {
  /* The loop thread sends no heartbeats during a prediction, so it visits at most this many keys of ranges. A key takes
   * 1 to 3 microseconds, and the total must stay below the election timeout. */
  SCANNED_KEYS_MAX = 1 << 16,
  /* With writes ahead, it visits only the keys of this many parts. Then the command waits. */
  SCANNED_PARTS_MAX = 8,
  FORKS_MAX = 3 /* with more open conditions on one path, the branches of a command are not told apart */
};

static const struct bytes no_bytes;

/* ---- attachments ---- */

static size_t slot_of_lease(uint64_t lease) {
  return hash64_mix(0, lease) % ATTACHMENT_SLOTS;
}

static size_t slot_of_key(struct bytes key) {
  return hash64_of(key, 0) % ATTACHMENT_SLOTS;
}

/* The keys that a command attaches to leases that can have guests, in any of its branches. */
struct attaching {
  const struct kvsm_state *state;
  struct attachments *record; /* NULL: only the two results are wanted */
  uint64_t number;
  bool attaches, has_unknown_lease;
};

/* `lease` is as in command_append_leased_item. A handover needs an earlier item that takes the lease's own key away. */
static void note_item(struct attaching *attaching, struct bytes key, uint64_t lease, bool is_first) {
  struct lease found;
  if (lease == 0 || lease >= LEASE_NEW) return;
  const bool exists = leases_find(&attaching->state->leases, lease, &found);
  if (exists ? !found.ends_with_keys : lease <= attaching->state->last_applied) return;
  attaching->attaches = true;
  attaching->has_unknown_lease |= !exists;
  struct attachments *record = attaching->record;
  if (record == NULL) return;
  record->any = record->slots[slot_of_lease(lease)] = attaching->number;
  if (!exists) record->to_unknown_lease = attaching->number;
  if (!is_first) record->handover = record->slots[slot_of_key(key)] = attaching->number;
}

static void note_command(struct attaching *attaching, const struct command *command) {
  struct bytes rest = command->op == OP_ETCD_TXN ? command->value : command->items, key, value;
  bool is_first = true;
  if (command->op == OP_PUT) {
    note_item(attaching, command->key, command->lease, true);
  } else if (command->op == OP_BATCH_PUT_LEASED) {
    for (; rest.len > 0; is_first = false) {
      const uint64_t lease = command_item_lease(command->op, rest);
      if (!command_next_item(command->op, &rest, &key, &value)) break;
      note_item(attaching, key, lease, is_first);
    }
  } else if (command->op == OP_TXN && command->has_leases) {
    for (struct txn_item item; txn_next_item(&rest, &item); is_first = false)
      note_item(attaching, item.key, item.lease, is_first);
  } else if (command->op == OP_ETCD_TXN) {
    for (struct etcd_item item; etcd_next_item(&rest, &item); is_first = false)
      if (item.kind == ETCD_PUT) note_item(attaching, item.key, item.number, is_first);
  }
}

void kvsm_note_attachments(struct kvsm *sm, struct bytes encoded, uint64_t number, struct attachments *attachments) {
  struct command command;
  if (command_is_plain_put(encoded) || command_split(encoded, &command) != STATUS_OK) return;
  mutex_lock(&sm->mutex);
  note_command(&(struct attaching){.state = sm->state, .record = attachments, .number = number}, &command);
  mutex_unlock(&sm->mutex);
}

/* ---- the effect of one operation on a lease ---- */

/* What a command does to a lease that ends with its own keys. Only versions before LEASE_GUESTS_LEVEL have given a
 * lease several own keys. */
struct fate {
  uint64_t own_keys;
  uint64_t removed_keys; /* own keys that were deleted or overwritten */
  bool has_deletion;
  bool is_saved; /* another key has become its own key, or it has become an ordinary lease */
  bool has_foreign_guest, has_attached_key;
};

/* One pass over the operations of a command. */
struct trial {
  const struct kvsm_state *state;
  const struct guest_outlook *outlook;
  uint64_t token; /* see command_lease_owner */
  struct attaching attaching;
  /* false: the operations of all branches count, so none of them saves a lease. */
  bool follows_path;
  uint32_t choices;      /* bit n says whether the open condition n on the path is false */
  uint32_t forks;        /* the open conditions on the path so far */
  uint64_t scanned_keys; /* by this pass and the earlier ones */
  bool is_undecided;
  struct kvmap *fates; /* maps a lease to its struct fate; NULL: empty */
};

static bool is_ahead(const struct trial *trial, uint64_t number) {
  return trial->outlook->has_writes_ahead && number > trial->outlook->last_applied_write;
}

/* Counts a visited key of a range. Returns false if the pass must give up. */
static bool count_scanned(struct trial *trial) {
  const uint64_t max = trial->outlook->has_writes_ahead ? (uint64_t)SCANNED_PARTS_MAX * PART_ITEMS : SCANNED_KEYS_MAX;
  trial->is_undecided |= ++trial->scanned_keys > max;
  return !trial->is_undecided;
}

static struct bytes fate_key(const uint64_t *lease) {
  return bytes_make(lease, sizeof *lease);
}

/* Returns false if the lease cannot lose a guest through this command. */
static bool find_fate(const struct trial *trial, uint64_t id, struct fate *out) {
  struct lease lease;
  struct bytes stored;
  if (trial->fates != NULL && kvmap_get(trial->fates, fate_key(&id), &stored)) {
    memcpy(out, stored.data, sizeof *out);
    return true;
  }
  if (!leases_find(&trial->state->leases, id, &lease) || !lease.ends_with_keys) return false;
  *out = (struct fate){.own_keys = lease.keys - lease.guests,
                       .has_foreign_guest = lease.guests > 0 && !rights_write_lease(trial->state, trial->token, id)};
  return out->has_foreign_guest || trial->attaching.attaches;
}

static void store_fate(struct trial *trial, uint64_t id, const struct fate *fate) {
  if (trial->fates == NULL) trial->fates = kvmap_create();
  kvmap_put(trial->fates, fate_key(&id), bytes_make(fate, sizeof *fate));
}

/* `id` is the lease of a deleted key that is no guest. */
static void delete_own_key(struct trial *trial, uint64_t id) {
  struct fate fate;
  trial->is_undecided |= is_ahead(trial, trial->outlook->attachments->slots[slot_of_lease(id)]);
  if (!find_fate(trial, id, &fate)) return;
  fate.removed_keys++;
  fate.has_deletion = true;
  store_fate(trial, id, &fate);
}

/* Notes a deletion of a key that may have got a lease from the write `handover`. */
static void note_deletion(struct trial *trial, uint64_t handover) {
  trial->is_undecided |= is_ahead(trial, handover) || is_ahead(trial, trial->outlook->attachments->to_unknown_lease) ||
                         (trial->attaching.has_unknown_lease && trial->outlook->has_writes_ahead);
}

static void delete_key(struct trial *trial, struct bytes key) {
  bool is_guest;
  note_deletion(trial, trial->outlook->attachments->slots[slot_of_key(key)]);
  const uint64_t id = leases_find_key(&trial->state->leases, key, &is_guest);
  if (id != 0 && !is_guest) delete_own_key(trial, id);
}

static void delete_range(struct trial *trial, struct key_range range) {
  struct kvmap_cursor cursor;
  struct bytes key;
  uint64_t id;
  bool is_guest;
  if (range.end.len == 0) {
    delete_key(trial, range.first);
    return;
  }
  note_deletion(trial, trial->outlook->attachments->handover);
  kvmap_seek(trial->state->leases.maps[LEASES_OF_KEYS], range.first, &cursor);
  while (leases_next_leased_key(&cursor, &key, &id, &is_guest)) {
    if (key_range_ends_before(range, key) || !count_scanned(trial)) break;
    if (!is_guest) delete_own_key(trial, id);
  }
}

/* Follows kvsm_write_key. `lease` is as in command_append_leased_item. */
static void put_key(struct trial *trial, struct bytes key, uint64_t lease) {
  struct fate fate;
  bool is_guest;
  const uint64_t old = leases_find_key(&trial->state->leases, key, &is_guest);
  if (old != 0 && old != lease && !is_guest && find_fate(trial, old, &fate)) {
    fate.is_saved |= trial->follows_path && fate.own_keys == 1 && fate.removed_keys == 0;
    fate.removed_keys++;
    store_fate(trial, old, &fate);
  }
  if (lease == 0 || lease >= LEASE_NEW || !find_fate(trial, lease, &fate)) return;
  fate.is_saved |= trial->follows_path && fate.own_keys == 1 && fate.removed_keys > 0 && old != lease;
  fate.has_attached_key = true;
  store_fate(trial, lease, &fate);
}

/* ---- conditions ---- */

enum answer { ANSWER_TRUE, ANSWER_OPEN, ANSWER_FALSE }; /* several conditions together have the greatest answer */

/* The end of a session changes the keys that it holds. So it can end their leases, too, which deletes guests. */
static bool may_expire(const struct trial *trial, struct bytes key) {
  const struct kvsm_state *state = trial->state;
  struct session_timer timer;
  struct lease lease;
  bool is_guest;
  const uint64_t id = leases_find_key(&state->leases, key, &is_guest);
  if (leases_find(&state->leases, id, &lease) && lease.deadline_ms < trial->outlook->time_ms) return true;
  if (!sessions_first_timer(&state->sessions, &timer) || timer.deadline_ms >= trial->outlook->time_ms) return false;
  return is_guest || session_id_is_set(sessions_marks(&state->sessions, key).holder);
}

/* Reads a key for a condition. Returns false if the key can change before the command is applied. */
static bool read_stable(const struct trial *trial, struct bytes key, struct key_versions *versions,
                        struct bytes *value) {
  struct bytes stored;
  if (trial->outlook->has_writes_ahead || may_expire(trial, key)) return false;
  *versions = (struct key_versions){0};
  *value = kvmap_get(trial->state->entries, key, &stored) ? key_versions_split(stored, versions) : no_bytes;
  versions->lease = leases_of_key(&trial->state->leases, key);
  return true;
}

static enum answer check_condition(const struct trial *trial, struct condition condition, struct bytes key,
                                   struct bytes expected) {
  struct key_versions versions;
  struct bytes value;
  if (!trial->follows_path || !read_stable(trial, key, &versions, &value)) return ANSWER_OPEN;
  return condition_is_true(condition, expected, versions.created, versions.modified, value) ? ANSWER_TRUE
                                                                                            : ANSWER_FALSE;
}

static enum answer check_comparison(const struct trial *trial, const struct etcd_item *item) {
  struct key_versions versions;
  struct bytes value;
  if (item->end.len > 0 || !read_stable(trial, item->key, &versions, &value)) return ANSWER_OPEN;
  return etcd_compare(item, &versions, value) ? ANSWER_TRUE : ANSWER_FALSE;
}

/* Returns whether the path takes the first branch of a transaction. */
static bool choose(struct trial *trial, enum answer answer) {
  if (answer != ANSWER_OPEN) return answer == ANSWER_TRUE;
  return trial->forks++ >= FORKS_MAX || (trial->choices >> (trial->forks - 1) & 1) == 0;
}

/* ---- commands ---- */

/* Each key that may expire first lets the deletion reach one key further. */
static void try_delete_prefix(struct trial *trial, struct bytes prefix, uint64_t limit) {
  struct buffer end = {0};
  struct key_range range = key_range_of_prefix(prefix, &end);
  if (limit != UINT64_MAX && !trial->outlook->has_writes_ahead) {
    struct kvmap_cursor cursor;
    struct bytes key, stored;
    kvmap_seek(trial->state->entries, prefix, &cursor);
    while (limit > 0 && kvsm_next_with_prefix(&cursor, prefix, no_bytes, &key, &stored) && count_scanned(trial))
      limit -= !may_expire(trial, key);
    if (limit == 0 && kvsm_next_with_prefix(&cursor, prefix, no_bytes, &key, &stored)) range.end = key;
  }
  delete_range(trial, range);
  buffer_deinit(&end);
}

static void try_txn(struct trial *trial, struct bytes items) {
  struct txn_item item;
  enum answer answer = ANSWER_TRUE;
  for (struct bytes rest = items; answer != ANSWER_FALSE && txn_next_item(&rest, &item) && item.part == TXN_IF;) {
    const enum answer next = check_condition(trial, item.condition, item.key, item.value);
    if (next > answer) answer = next;
  }
  const enum txn_part branch = choose(trial, answer) ? TXN_THEN : TXN_ELSE;
  while (txn_next_item(&items, &item)) {
    if (item.part == TXN_IF || (trial->follows_path && item.part != branch)) continue;
    if (item.op == TXN_PUT) put_key(trial, item.key, item.lease);
    if (item.op == TXN_DELETE) delete_key(trial, item.key);
  }
}

static void try_etcd_item(struct trial *trial, const struct etcd_item *item) {
  if (item->kind == ETCD_PUT && (item->flags & ETCD_KEEPS_LEASE) == 0) put_key(trial, item->key, item->number);
  if (item->kind == ETCD_DELETE) delete_range(trial, etcd_item_range(item));
}

static void try_etcd_txn(struct trial *trial, struct bytes items) {
  struct etcd_item item;
  if (!trial->follows_path) {
    while (etcd_next_item(&items, &item))
      try_etcd_item(trial, &item);
    return;
  }
  struct etcd_path path = {0};
  while (etcd_path_next(items, &path, &item)) {
    try_etcd_item(trial, &item);
    if (item.part != TXN_IF) continue;
    enum answer answer = check_comparison(trial, &item);
    /* The comparisons of one transaction are adjacent, and make one choice. */
    for (struct bytes rest = bytes_make(items.data + path.at, items.len - path.at);
         etcd_next_item(&rest, &item) && item.part == TXN_IF; path.at = items.len - rest.len) {
      const enum answer next = check_comparison(trial, &item);
      if (next > answer) answer = next;
    }
    if (!choose(trial, answer)) etcd_path_fail(&path);
  }
}

/* A transaction whose operation fails changes nothing. An operation sees the writes before it, so the state decides a
 * condition only up to the first write. */
static void try_consul_txn(struct trial *trial, struct bytes ops) {
  bool has_written = false;
  for (struct consul_op op; consul_next_op(&ops, &op); has_written |= consul_verb_writes(op.verb)) {
    const bool has_index = op.verb == VERB_CAS || op.verb == VERB_CHECK_INDEX || op.verb == VERB_DELETE_CAS;
    struct key_versions versions;
    struct bytes value;
    if (trial->follows_path && !has_written && read_stable(trial, op.key, &versions, &value)) {
      const bool exists = versions.modified != 0;
      if (exists && (op.verb == VERB_CHECK_NOT_EXISTS || (has_index && versions.modified != op.index))) return;
    }
    if (op.verb == VERB_DELETE_TREE)
      try_delete_prefix(trial, op.key, UINT64_MAX);
    else if (op.verb == VERB_DELETE || op.verb == VERB_DELETE_CAS)
      delete_key(trial, op.key);
    else if (consul_verb_writes(op.verb))
      put_key(trial, op.key, 0);
  }
}

/* Locking a key removes its lease, but a native write can give the locked key a TTL. */
static void try_session_destroy(struct trial *trial, struct bytes id) {
  const struct sessions *sessions = &trial->state->sessions;
  struct kvmap_cursor cursor;
  struct bytes held, nothing;
  struct session_id wanted;
  struct session session;
  memcpy(wanted.bytes, id.data, SESSION_ID_BYTES);
  const bool exists = sessions_find(sessions, wanted, &session);
  if (exists && !session.deletes_keys) return;
  note_deletion(trial, trial->outlook->attachments->handover);
  kvmap_seek(sessions->maps[SESSIONS_KEYS], id, &cursor);
  while (kvsm_next_with_prefix(&cursor, id, no_bytes, &held, &nothing))
    delete_key(trial, bytes_make(held.data + id.len, held.len - id.len));
}

static void try_command(struct trial *trial, const struct command *command) {
  struct bytes items = command->items, key, value;
  if (command->op == OP_DELETE) {
    const bool has_condition = command->condition.type != CONDITION_NONE;
    if (!has_condition || check_condition(trial, command->condition, command->key, no_bytes) != ANSWER_FALSE)
      delete_key(trial, command->key);
  } else if (command->op == OP_BATCH_DELETE) {
    while (command_next_item(command->op, &items, &key, &value))
      delete_key(trial, key);
  } else if (command->op == OP_DELETE_PREFIX) {
    try_delete_prefix(trial, command->key, command->limit);
  } else if (command->op == OP_TXN) {
    try_txn(trial, items);
  } else if (command->op == OP_ETCD_TXN) {
    try_etcd_txn(trial, command->value);
  } else if (command->op == OP_CONSUL_TXN) {
    try_consul_txn(trial, command->value);
  } else if (command->op == OP_SESSION_DESTROY) {
    try_session_destroy(trial, command->value);
  }
}

/* ---- the prediction ---- */

/* Tries the command once, and returns its loss. */
static enum guest_loss run_trial(struct trial *trial, const struct command *command) {
  struct kvmap_cursor cursor;
  struct bytes id, stored;
  enum guest_loss loss = LOSS_NONE;
  try_command(trial, command);
  if (trial->fates != NULL) {
    kvmap_seek(trial->fates, no_bytes, &cursor);
    while (loss != LOSS_FOREIGN && kvmap_next(&cursor, &id, &stored)) {
      struct fate fate;
      memcpy(&fate, stored.data, sizeof fate);
      const bool is_emptied = fate.removed_keys >= fate.own_keys || trial->outlook->has_writes_ahead;
      if (!fate.has_deletion || !is_emptied || fate.is_saved) continue;
      if (fate.has_attached_key) loss = LOSS_ATTACHED;
      if (fate.has_foreign_guest) loss = LOSS_FOREIGN;
    }
    kvmap_destroy(trial->fates);
  }
  return trial->is_undecided ? LOSS_UNDECIDED : loss;
}

static enum guest_loss predict(const struct kvsm_state *state, const struct command *command,
                               const struct guest_outlook *outlook) {
  struct trial start = {
      .state = state, .outlook = outlook, .token = command_lease_owner(command), .attaching = {.state = state}};
  note_command(&start.attaching, command);
  if (start.token == 0 && !start.attaching.attaches) return LOSS_NONE;
  if (outlook->attachments == NULL) return LOSS_UNDECIDED;
  if (!start.attaching.attaches && state->leases.guests == 0 && !is_ahead(&start, outlook->attachments->any))
    return LOSS_NONE;

  /* Nearly all commands are harmless whichever of their operations run, and need only this pass. */
  struct trial trial = start;
  const enum guest_loss worst = run_trial(&trial, command);
  if (worst == LOSS_NONE || worst == LOSS_UNDECIDED) return worst;

  start.follows_path = true;
  for (uint32_t forks = 0; start.choices < 1U << forks; start.choices++) {
    start.scanned_keys = trial.scanned_keys;
    trial = start;
    const enum guest_loss loss = run_trial(&trial, command);
    if (loss == LOSS_UNDECIDED || trial.forks > FORKS_MAX) return worst;
    if (loss != LOSS_NONE) return loss;
    if (trial.forks > forks) forks = trial.forks;
  }
  return LOSS_NONE;
}

bool guests_can_be_lost(struct bytes encoded) {
  struct command command;
  if (command_is_plain_put(encoded) || command_split(encoded, &command) != STATUS_OK) return false;
  const enum op_type op = command.op;
  if (op == OP_ETCD_TXN || (op == OP_TXN && command.has_leases)) return true;
  return command_lease_owner(&command) != 0 && (op == OP_DELETE || op == OP_BATCH_DELETE || op == OP_DELETE_PREFIX ||
                                                op == OP_TXN || op == OP_CONSUL_TXN || op == OP_SESSION_DESTROY);
}

enum guest_loss kvsm_guest_loss(struct kvsm *sm, struct bytes encoded, const struct guest_outlook *outlook) {
  struct command command;
  if (command_split(encoded, &command) != STATUS_OK) return LOSS_NONE;
  mutex_lock(&sm->mutex);
  const enum guest_loss loss = predict(sm->state, &command, outlook);
  mutex_unlock(&sm->mutex);
  if (loss == LOSS_NONE) return loss;
  if (outlook->has_writes_ahead) return LOSS_UNDECIDED; /* one of them may be the first attempt of this command */
  const bool has_client = command.client_id.len > 0 && command.seq > 0;
  if (has_client && kvsm_replay(sm, &command, &(struct apply_result){0})) return LOSS_NONE;
  return loss == LOSS_UNDECIDED ? LOSS_TOO_COSTLY : loss;
}
