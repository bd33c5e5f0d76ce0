/* Applies the commands for etcd's API: transactions (types/etcd.h), and the compaction mark. */
#include "base/check.h"
#include "kvsm/apply/apply.h"
#include "types/etcd.h"

static const struct apply_result done = {.ok = true, .err_msg = ""};

static bool comparisons_are_true(struct kvsm_state *state, struct bytes items) {
  struct key_versions versions;
  for (struct etcd_item item; etcd_next_item(&items, &item) && item.part == TXN_IF;) {
    struct bytes value = kvsm_read_key(state, item.key, &versions);
    if (item.kind == ETCD_IF_LEASE) versions.lease = leases_of_key(&state->leases, item.key);
    if (!etcd_compare(&item, &versions, value)) return false;
  }
  return true;
}

/* The state has no way to undo a change, so all puts of the branch are checked before its first write. No other item of
 * the branch touches their keys. Returns false, and sets *failure, if a put is impossible. */
static bool prepare_branch(struct kvsm *sm, const struct command *command, enum txn_part branch,
                           struct apply_result *failure) {
  struct kvsm_state *state = sm->state;
  struct bytes items = command->value, stored;
  bool reads = false, can_take_parts = false, has_guests = state->leases.guests > 0;
  for (struct etcd_item item; etcd_next_item(&items, &item);) {
    if (item.part != branch) continue;
    if (item.kind == ETCD_READ) reads = true;
    if (item.kind == ETCD_DELETE && (item.operand.len > 0 || has_guests)) can_take_parts = true;
    if (item.kind != ETCD_PUT) continue;
    if (item.number != 0) has_guests = true; /* this key can become one */
    if ((item.flags & ETCD_KEEPS_VALUE) != 0) can_take_parts = true;
    if (item.flags != 0 && !kvmap_get(state->entries, item.key, &stored)) {
      *failure = (struct apply_result){.err_code = ERR_NOT_FOUND, .err_msg = "key: does not exist"};
      return false;
    }
    const char *fault = kvsm_lease_fault(state, command, item.number, item.key);
    if (fault != NULL) {
      *failure = kvsm_lease_failure(fault);
      return false;
    }
  }
  if (reads) kvsm_keep_for_response(sm);
  if (can_take_parts) kvsm_keep_before(sm);
  return true;
}

/* Returns the work for a value that the put keeps, which the size of the command does not bound. */
static uint64_t put(struct kvsm_state *state, uint64_t index, const struct etcd_item *item) {
  struct kvmap_cursor cursor;
  struct bytes old = {0};
  kvmap_find(state->entries, item->key, &cursor, &old);
  struct bytes value = (item->flags & ETCD_KEEPS_VALUE) != 0 ? key_versions_split(old, NULL) : item->operand;
  uint64_t lease = (item->flags & ETCD_KEEPS_LEASE) != 0 ? leases_of_key(&state->leases, item->key) : item->number;
  kvsm_write_key(state, index, &cursor, old, item->key, value, lease);
  return (item->flags & ETCD_KEEPS_VALUE) != 0 ? kvsm_value_items(state, old) : 0;
}

/* Deletes keys of a range until *work reaches PART_ITEMS. Returns true if no such key is left. */
static bool delete_part(struct kvsm *sm, struct key_range range, uint64_t *work) {
  struct parts *parts = &sm->parts;
  if (range.end.len == 0) {
    parts->deleted = kvsm_delete_key(sm->state, range.first, CHANGE_DELETE);
  } else if (!kvsm_delete_range_part(sm, range, work)) {
    return false;
  }
  buffer_append_le(&sm->results, parts->deleted, 8);
  parts->deleted = 0;
  return true;
}

bool kvsm_execute_etcd_txn(struct kvsm *sm, uint64_t index, const struct command *command,
                           struct apply_result *result) {
  struct parts *parts = &sm->parts;
  struct bytes items = command->value;
  bool is_first = parts->index == 0;
  uint64_t work = 0;
  if (is_first) parts->has_failed = !comparisons_are_true(sm->state, items);
  enum txn_part branch = parts->has_failed ? TXN_ELSE : TXN_THEN;
  if (is_first && !prepare_branch(sm, command, branch, result)) return true;
  if (is_first) buffer_append_le(&sm->results, kvsm_state_revisions(sm->state).last_change, 8);
  struct bytes rest =
      items.len == 0 ? items : bytes_make(items.data + parts->executed_bytes, items.len - parts->executed_bytes);
  for (struct etcd_item item; etcd_next_item(&rest, &item); parts->executed_bytes = items.len - rest.len) {
    if (work >= PART_ITEMS) return false;
    if (item.part == branch && item.kind == ETCD_PUT) work += put(sm->state, index, &item);
    if (item.part == branch && item.kind == ETCD_DELETE && !delete_part(sm, etcd_item_range(&item), &work))
      return false;
  }
  *result = done;
  result->succeeded = !parts->has_failed;
  result->results = buffer_view(&sm->results);
  return true;
}

bool kvsm_execute_compact(struct kvsm *sm, uint64_t index, const struct command *command, struct apply_result *result) {
  struct kvsm_state *state = sm->state;
  (void)index;
  *result = done;
  if (state->revisions.mark != 0 && command->mark <= state->revisions.mark)
    *result = (struct apply_result){.err_code = ERR_COMPACTED, .err_msg = "revision: is not after the last compaction"};
  else if (state->level < REVISIONS_LEVEL || command->mark > state->revisions.last_change)
    *result = (struct apply_result){.err_code = ERR_OUT_OF_RANGE, .err_msg = "revision: is after the last change"};
  else
    state->revisions.mark = command->mark;
  return true;
}
