/* Applies additions to counters: the command OP_ADD, and the operation TXN_ADD of a transaction.
 *
 * A counter is an ordinary key whose value is a decimal integer. An addition changes only the value and the version of
 * the key. The key keeps its lease, so that a rate limiter's window ends on time, and its marks (kvsm/sessions.h). */
#include "base/check.h"
#include "kvsm/apply/apply.h"
#include "types/json.h"

/* A counter before an addition, with the results of kvmap_find. */
struct counter {
  struct kvmap_cursor cursor;
  struct bytes stored;
  int64_t sum; /* the value after the addition */
};

/* Computes the sum without changing the state. Returns ERR_NONE, ERR_NOT_A_NUMBER or ERR_OUT_OF_RANGE. */
static enum err_code compute(struct kvsm_state *state, struct bytes key, struct bytes operands, struct counter *out) {
  struct addition addition = addition_decode(operands);
  int64_t old = 0;
  out->stored = bytes_make(NULL, 0);
  if (kvmap_find(state->entries, key, &out->cursor, &out->stored) &&
      !json_number_i64(key_versions_split(out->stored, NULL), &old))
    return ERR_NOT_A_NUMBER;
  if (__builtin_add_overflow(old, addition.by, &out->sum)) return ERR_OUT_OF_RANGE;
  return out->sum < addition.min || out->sum > addition.max ? ERR_OUT_OF_RANGE : ERR_NONE;
}

/* Writes the sum. `new_lease` is the lease of a key that is created. */
static void write_sum(struct kvsm_state *state, uint64_t index, struct bytes key, struct counter *counter,
                      uint64_t new_lease) {
  char text[JSON_I64_CHARS_MAX];
  struct key_marks marks = sessions_marks(&state->sessions, key);
  uint64_t lease = counter->cursor.found ? leases_of_key(&state->leases, key) : new_lease;
  kvsm_write_key(state, index, &counter->cursor, counter->stored, key, json_format_i64(counter->sum, text), lease);
  if (marks.flags != 0 || marks.lock_index != 0) sessions_set_marks(&state->sessions, key, marks);
}

struct apply_result kvsm_add_failure(enum err_code code) {
  return reply_result(code == ERR_NOT_A_NUMBER ? CLIENT_REPLY_NOT_A_NUMBER : CLIENT_REPLY_OUT_OF_RANGE, 0);
}

bool kvsm_execute_add(struct kvsm *sm, uint64_t index, const struct command *command, struct apply_result *result) {
  struct kvsm_state *state = sm->state;
  struct counter counter;
  enum err_code code = compute(state, command->key, command->value, &counter);
  if (code != ERR_NONE) {
    *result = kvsm_add_failure(code);
    return true;
  }
  bool grants = !counter.cursor.found && command->ttl_ms != 0;
  if (grants) leases_grant(&state->leases, index, command->ttl_ms, true, command_lease_owner(command));
  write_sum(state, index, command->key, &counter, grants ? index : 0);
  *result = reply_result(CLIENT_REPLY_SUM, (uint64_t)counter.sum);
  result->modified = index;
  return true;
}

/* The state has no way to undo a change, so all additions of a branch are tried before its first operation runs. A
 * branch writes each key only once, so its earlier operations cannot change the outcome. */
bool kvsm_try_adds_part(struct kvsm *sm, const struct command *command) {
  struct parts *parts = &sm->parts;
  enum txn_part branch = parts->has_failed ? TXN_ELSE : TXN_THEN;
  struct bytes rest = kvsm_items_from(command, parts->tried_bytes);
  struct txn_item item;
  struct counter counter;
  for (uint32_t i = 0; i < PART_ITEMS && parts->add_error == ERR_NONE && txn_next_item(&rest, &item); i++) {
    if (item.part != branch) continue;
    if (item.op == TXN_ADD) parts->add_error = compute(sm->state, item.key, item.value, &counter);
    if (parts->add_error == ERR_NONE) parts->position++;
  }
  parts->tried_bytes = command->items.len - rest.len;
  return parts->add_error != ERR_NONE || rest.len == 0;
}

struct txn_result kvsm_execute_txn_add(struct kvsm *sm, uint64_t index, const struct command *command,
                                       const struct txn_item *item) {
  struct counter counter;
  struct bytes stored;
  /* This can fail only if the branch writes the key twice. The API refuses such a transaction. */
  if (compute(sm->state, item->key, item->value, &counter) != ERR_NONE) return (struct txn_result){.op = TXN_ADD};
  uint64_t lease = counter.cursor.found ? 0 : kvsm_grant_item(sm, index, command, item->lease);
  write_sum(sm->state, index, item->key, &counter, lease);
  CHECK(kvmap_get(sm->state->entries, item->key, &stored));
  return (struct txn_result){.op = TXN_ADD, .number = index, .value = key_versions_split(stored, NULL)};
}
