/* Applies the commands for Consul's API: sessions (kvsm/sessions.h) and transactions (types/consul.h).
 *
 * The state has no way to undo a change. So a transaction is first tried on copies of the entries that it names, and is
 * executed only if no operation has failed. Both passes get the effect of an operation from `decide`. */
#include "base/check.h"
#include "kvsm/apply/apply.h"
#include "kvsm/rights.h"

static const struct bytes no_bytes;
static const struct apply_result done = {.ok = true, .err_msg = ""};

static struct consul_entry entry_of(const struct kvsm_state *state, struct bytes key, struct bytes stored) {
  struct key_versions versions;
  struct bytes value = key_versions_split(stored, &versions);
  return (struct consul_entry){key, value, versions.created, versions.modified, sessions_marks(&state->sessions, key)};
}

/* The value is borrowed until the state changes. */
static struct consul_entry read_entry(const struct kvsm_state *state, struct bytes key) {
  struct bytes stored;
  return kvmap_get(state->entries, key, &stored) ? entry_of(state, key, stored) : (struct consul_entry){.key = key};
}

/* ---- the end of a session ---- */

/* Releases or deletes the keys of a session until *work reaches PART_ITEMS. Returns true if the session has ended. */
static bool end_session_part(struct kvsm_state *state, uint64_t index, struct session_id id, enum change_kind kind,
                             uint32_t *work) {
  struct sessions *sessions = &state->sessions;
  struct session session;
  struct buffer key = {0}, value = {0}; /* copies, because a write frees the originals */
  struct bytes held;
  CHECK(sessions_find(sessions, id, &session));
  uint64_t delay_ms = session.delay_ms < SESSION_DELAY_MS_MAX ? session.delay_ms : SESSION_DELAY_MS_MAX;
  for (; *work < PART_ITEMS && sessions_first_key(sessions, id, &held); ++*work) {
    buffer_clear(&key);
    buffer_append_bytes(&key, held);
    held = buffer_view(&key);
    if (delay_ms > 0) sessions_set_delay(sessions, held, state->leases.time_ms + delay_ms);
    if (session.deletes_keys) {
      kvsm_delete_key(state, held, kind);
      continue;
    }
    struct consul_entry entry = read_entry(state, held);
    buffer_clear(&value);
    buffer_append_bytes(&value, entry.value);
    kvsm_put_key(state, index, held, buffer_view(&value), leases_of_key(&state->leases, held));
    entry.marks.holder = (struct session_id){{0}};
    sessions_set_marks(sessions, held, entry.marks);
  }
  buffer_deinit(&key);
  buffer_deinit(&value);
  if (sessions_first_key(sessions, id, &held)) return false;
  sessions_remove(sessions, id);
  sessions_set_indices(sessions, sessions->since, index);
  return true;
}

bool kvsm_has_due_sessions(const struct kvsm_state *state, uint64_t time_ms) {
  struct session_timer timer;
  return sessions_first_timer(&state->sessions, &timer) && timer.deadline_ms < time_ms;
}

bool kvsm_end_due_sessions(struct kvsm *sm, uint64_t index) {
  struct kvsm_state *state = sm->state;
  struct session_timer timer;
  /* A session that is left half ended is still the first timer in the next part, because new delays end later. */
  for (uint32_t work = 0; sm->parts.timers < PART_ITEMS; sm->parts.timers++, work++) {
    if (!sessions_first_timer(&state->sessions, &timer) || timer.deadline_ms >= state->leases.time_ms) break;
    if (timer.is_delay) {
      struct buffer key = {0};
      buffer_append_bytes(&key, timer.key);
      sessions_set_delay(&state->sessions, buffer_view(&key), 0);
      buffer_deinit(&key);
    } else if (end_session_part(state, index, timer.id, CHANGE_EXPIRE, &work)) {
      sm->sessions_expired++;
    } else {
      /* This session is the last one, so that writes get their turn between large sessions. */
      if (state->level >= SESSION_ENDINGS_LEVEL) sm->parts.timers = PART_ITEMS - 1;
      return false;
    }
  }
  return true;
}

/* ---- commands for sessions ---- */

/* Restarts the TTL of a session, and returns the session as the result. */
static struct apply_result renew(struct kvsm *sm, struct session *session) {
  struct apply_result result = done;
  session->deadline_ms = session->ttl_ms == 0 ? 0 : sm->state->leases.time_ms + SESSION_TTL_FACTOR * session->ttl_ms;
  session_encode(session, &sm->results);
  sessions_put(&sm->state->sessions, session);
  result.results = buffer_view(&sm->results);
  return result;
}

static struct apply_result create(struct kvsm *sm, uint64_t index, const struct command *command) {
  struct session session, other;
  CHECK(session_decode(command->value, &session));
  if (sessions_find(&sm->state->sessions, session.id, &other))
    return (struct apply_result){.err_code = ERR_ID_USED, .err_msg = "ID: another session has this id; try again"};
  session.created = index;
  session.owner = command_lease_owner(command);
  sessions_set_indices(&sm->state->sessions, sm->state->sessions.since, index);
  return renew(sm, &session);
}

bool kvsm_execute_session_create(struct kvsm *sm, uint64_t index, const struct command *command,
                                 struct apply_result *result) {
  *result = create(sm, index, command);
  return true;
}

bool kvsm_execute_renew_or_destroy(struct kvsm *sm, uint64_t index, const struct command *command,
                                   struct apply_result *result) {
  struct session_id id;
  struct session session;
  uint32_t work = 0;
  enum kvsm_use use = command_row(command)->rights == RIGHTS_END_LEASE ? KVSM_END : KVSM_USE;
  bool is_checked = sm->parts.index != 0; /* later parts find fewer keys */
  memcpy(id.bytes, command->value.data, SESSION_ID_BYTES);
  if (!sessions_find(&sm->state->sessions, id, &session)) {
    *result = (struct apply_result){.err_code = ERR_NOT_FOUND, .err_msg = "session: does not exist"};
  } else if (!is_checked && !rights_allow_session(sm->state, command_lease_owner(command), &session, use)) {
    *result = (struct apply_result){.err_code = ERR_FORBIDDEN, .err_msg = SESSION_IS_FOREIGN};
  } else if (command->op == OP_SESSION_RENEW) {
    *result = renew(sm, &session);
  } else {
    kvsm_keep_before(sm);
    *result = done;
    return end_session_part(sm->state, index, id, CHANGE_DELETE, &work);
  }
  return true;
}

/* ---- one operation of a transaction ---- */

static bool is_delayed(const struct kvsm_state *state, const struct consul_op *op) {
  if (op->verb != VERB_LOCK) return false;
  uint64_t until_ms = sessions_delay(&state->sessions, op->key);
  return until_ms != 0 && until_ms >= state->leases.time_ms;
}

static enum consul_outcome decide_lock(const struct kvsm_state *state, uint64_t token, const struct consul_op *op,
                                       const struct consul_entry *entry, struct key_marks *marks) {
  struct session session;
  bool is_holder = consul_names_holder(op, entry);
  marks->lock_index = entry->marks.lock_index;
  if (op->session.len == 0) return OUTCOME_MISSING_SESSION;
  if (op->verb == VERB_UNLOCK && !is_holder) return OUTCOME_OTHER_HOLDER;
  if (!session_id_parse(op->session, &marks->holder)) return OUTCOME_MALFORMED_SESSION;
  if (!sessions_find(&state->sessions, marks->holder, &session)) return OUTCOME_NO_SESSION;
  if (!rights_allow_session(state, token, &session, KVSM_USE)) return OUTCOME_FOREIGN_SESSION;
  if (op->verb == VERB_UNLOCK) marks->holder = (struct session_id){{0}};
  if (is_holder) return OUTCOME_OK;
  marks->lock_index++;
  return session_id_is_set(entry->marks.holder) ? OUTCOME_OTHER_HOLDER : OUTCOME_OK;
}

/* Decides an operation on a single key, without changing the state. If the operation succeeds, `entry` becomes the
 * entry after it. Sets *changes to whether the state must change. `token` is 0 if it may use all sessions. */
static enum consul_outcome decide(const struct kvsm_state *state, uint64_t index, uint64_t token,
                                  const struct consul_op *op, struct consul_entry *entry, bool *changes) {
  struct key_marks marks = {.flags = op->flags, .holder = entry->marks.holder};
  bool exists = entry->modified != 0, has_index = entry->modified == op->index;
  enum consul_outcome outcome = OUTCOME_OK;
  *changes = false;
  switch (op->verb) {
  case VERB_SET:
    break;
  case VERB_CAS:
    if (!has_index) return OUTCOME_OTHER_INDEX;
    break;
  case VERB_LOCK:
  case VERB_UNLOCK:
    outcome = decide_lock(state, token, op, entry, &marks);
    if (outcome != OUTCOME_OK) return outcome;
    break;
  case VERB_DELETE:
  case VERB_DELETE_CAS:
    if (op->verb == VERB_DELETE_CAS && exists && !has_index) return OUTCOME_OTHER_INDEX;
    *entry = (struct consul_entry){.key = op->key};
    *changes = exists;
    return OUTCOME_OK;
  case VERB_GET:
  case VERB_CHECK_INDEX:
  case VERB_CHECK_SESSION:
  case VERB_CHECK_NOT_EXISTS:
  case VERB_GET_OR_EMPTY:
  case VERB_GET_TREE:
    return consul_check_read(op, entry);
  case VERB_DELETE_TREE:
  case CONSUL_VERBS:
    return OUTCOME_OK;
  }
  /* Like a native write without a lease, the write takes the key out of its lease. That is a change, too. */
  *changes = !exists || !bytes_equal(entry->value, op->value) || !key_marks_equal(entry->marks, marks) ||
             leases_of_key(&state->leases, op->key) != 0;
  if (*changes) *entry = (struct consul_entry){op->key, op->value, exists ? entry->created : index, index, marks};
  return OUTCOME_OK;
}

static void add_result(struct kvsm *sm, uint32_t position, enum consul_outcome outcome, struct consul_entry entry,
                       bool has_value) {
  if (!has_value) entry.value = no_bytes;
  consul_append_result(&sm->results, &(struct consul_result){position, outcome, entry});
}

/* ---- trying a transaction ---- */

static bool has_prefix(struct bytes key, struct bytes prefix) {
  return key.len >= prefix.len && bytes_equal(bytes_make(key.data, prefix.len), prefix);
}

/* The changes that the earlier operations of a transaction would make. */
struct trial {
  struct trial_change {
    bool deletes_tree; /* entry.key is a prefix */
    struct consul_entry entry;
  } changes[CONSUL_OPS_MAX];
  uint32_t count;
};

static struct consul_entry trial_read(const struct trial *trial, const struct kvsm_state *state, struct bytes key) {
  for (uint32_t i = trial->count; i-- > 0;) {
    const struct trial_change *change = &trial->changes[i];
    if (change->deletes_tree && has_prefix(key, change->entry.key)) return (struct consul_entry){.key = key};
    if (bytes_equal(key, change->entry.key)) return change->entry;
  }
  return read_entry(state, key);
}

/* Returns an upper bound on the size of the entries with a prefix. Stops counting above `max`. */
static uint64_t trial_tree_bytes(const struct trial *trial, const struct kvsm_state *state, struct bytes prefix,
                                 uint64_t max) {
  struct kvmap_cursor cursor;
  struct bytes key, stored;
  uint64_t bytes = 0;
  for (uint32_t i = 0; i < trial->count; i++) {
    const struct consul_entry *entry = &trial->changes[i].entry;
    if (has_prefix(entry->key, prefix)) bytes += CONSUL_ENTRY_BYTES + entry->key.len + entry->value.len;
  }
  kvmap_seek(state->entries, prefix, &cursor);
  while (bytes <= max && kvsm_next_with_prefix(&cursor, prefix, no_bytes, &key, &stored))
    bytes += CONSUL_ENTRY_BYTES + key.len + key_versions_split(stored, NULL).len;
  return bytes;
}

/* Adds a result for each operation that would fail. As in Consul, lock delays are checked before all else. */
static void try_transaction(struct kvsm *sm, uint64_t index, const struct command *command) {
  const struct kvsm_state *state = sm->state;
  struct trial trial;
  struct consul_op op;
  struct bytes rest = command->value;
  uint64_t read_bytes = 0;
  trial.count = 0;
  for (uint32_t position = 0; consul_next_op(&rest, &op); position++)
    if (is_delayed(state, &op)) add_result(sm, position, OUTCOME_DELAYED, (struct consul_entry){.key = op.key}, false);
  if (sm->results.len > 0) return;
  rest = command->value;
  for (uint32_t position = 0; consul_next_op(&rest, &op); position++) {
    struct consul_entry entry = trial_read(&trial, state, op.key);
    bool changes, deletes_tree = op.verb == VERB_DELETE_TREE;
    enum consul_outcome outcome = decide(state, index, command_lease_owner(command), &op, &entry, &changes);
    if (changes || deletes_tree) trial.changes[trial.count++] = (struct trial_change){deletes_tree, entry};
    if (op.verb == VERB_GET_TREE)
      read_bytes += trial_tree_bytes(&trial, state, op.key, CONSUL_READ_BYTES_MAX - read_bytes);
    else if (consul_verb_returns_value(op.verb))
      read_bytes += CONSUL_ENTRY_BYTES + entry.key.len + entry.value.len;
    if (read_bytes > CONSUL_READ_BYTES_MAX) outcome = OUTCOME_TOO_LARGE;
    if (outcome != OUTCOME_OK) add_result(sm, position, outcome, entry, false);
    if (outcome == OUTCOME_TOO_LARGE) return;
  }
}

/* ---- executing a transaction ---- */

/* Deletes keys with a prefix until *work reaches PART_ITEMS. Returns true if no such key is left. */
static bool delete_tree_part(struct kvsm *sm, struct bytes prefix, uint64_t *work) {
  struct buffer bounds = {0};
  bool is_done = kvsm_delete_range_part(sm, key_range_of_prefix(prefix, &bounds), work);
  buffer_deinit(&bounds);
  return is_done;
}

static void read_tree(struct kvsm *sm, uint32_t position, struct bytes prefix) {
  struct kvmap_cursor cursor;
  struct bytes key, stored;
  kvmap_seek(sm->state->entries, prefix, &cursor);
  while (kvsm_next_with_prefix(&cursor, prefix, no_bytes, &key, &stored))
    add_result(sm, position, OUTCOME_OK, entry_of(sm->state, key, stored), true);
}

/* Returns whether the transaction consists of one write that execute_op can refuse by itself. This saves the most
 * frequent command a second search for its key. */
static bool needs_no_trial(struct bytes ops) {
  struct consul_op op;
  return consul_next_op(&ops, &op) && ops.len == 0 && consul_verb_writes(op.verb) && op.verb != VERB_LOCK;
}

/* Executes an operation on a single key, unless it fails. Returns whether it has succeeded. */
static bool execute_op(struct kvsm *sm, uint64_t index, const struct command *command, const struct consul_op *op) {
  struct kvsm_state *state = sm->state;
  struct kvmap_cursor cursor;
  struct bytes old = no_bytes;
  struct consul_entry entry = {.key = op->key};
  bool changes;
  if (kvmap_find(state->entries, op->key, &cursor, &old)) entry = entry_of(state, op->key, old);
  /* The trial has checked the rights against the keys that the sessions held before the transaction. */
  uint64_t token = needs_no_trial(command->value) ? command_lease_owner(command) : 0;
  enum consul_outcome outcome = decide(state, index, token, op, &entry, &changes);
  if (outcome != OUTCOME_OK || entry.modified != 0 || op->verb == VERB_GET_OR_EMPTY)
    add_result(sm, sm->parts.position, outcome, entry, consul_verb_returns_value(op->verb));
  if (changes && entry.modified == 0) {
    kvsm_delete_key(state, op->key, CHANGE_DELETE);
  } else if (changes) {
    kvsm_write_key(state, index, &cursor, old, op->key, op->value, 0);
    if (!key_marks_equal(entry.marks, (struct key_marks){0}) || op->verb == VERB_UNLOCK)
      sessions_set_marks(&state->sessions, op->key, entry.marks);
  }
  return outcome == OUTCOME_OK;
}

static bool can_take_parts(const struct kvsm_state *state, struct bytes ops) {
  for (struct consul_op op; consul_next_op(&ops, &op);) {
    bool deletes = op.verb == VERB_DELETE || op.verb == VERB_DELETE_CAS;
    if (op.verb == VERB_DELETE_TREE || (deletes && state->leases.guests > 0)) return true;
  }
  return false;
}

bool kvsm_execute_consul_txn(struct kvsm *sm, uint64_t index, const struct command *command,
                             struct apply_result *result) {
  struct parts *parts = &sm->parts;
  struct bytes ops = command->value;
  struct consul_op op;
  uint64_t work = 0;
  bool is_ok = true;
  if (parts->index == 0) {
    if (!needs_no_trial(ops)) try_transaction(sm, index, command);
    is_ok = sm->results.len == 0;
    if (is_ok && can_take_parts(sm->state, ops)) kvsm_keep_before(sm);
  }
  struct bytes rest = bytes_make(ops.data + parts->executed_bytes, ops.len - parts->executed_bytes);
  for (; is_ok && consul_next_op(&rest, &op); parts->position++) {
    if (op.verb == VERB_GET_TREE)
      read_tree(sm, parts->position, op.key);
    else if (op.verb != VERB_DELETE_TREE)
      is_ok = execute_op(sm, index, command, &op);
    else if (!delete_tree_part(sm, op.key, &work))
      return false;
    parts->executed_bytes = ops.len - rest.len;
  }
  *result =
      is_ok ? done : (struct apply_result){.err_code = ERR_CONDITION_FAILED, .err_msg = "an operation has failed"};
  result->results = buffer_view(&sm->results);
  return true;
}
