/* Applies the commands for etcd's API: transactions (types/etcd.h), and the compaction mark. */
#include "base/check.h"
#include "kvsm/apply/apply.h"
#include "types/etcd.h"

static const struct apply_result done = {.ok = true, .err_msg = ""};

enum { RESULT_BYTES = 8 };

/* ---- deciding ---- */

static bool is_true_for(const struct kvsm_state *state, const struct etcd_item *item, struct bytes key,
                        struct bytes stored, uint64_t *work) {
  struct key_versions versions = {0};
  struct bytes value = stored.len > 0 ? key_versions_split(stored, &versions) : stored;
  if (item->kind == ETCD_IF_LEASE && stored.len > 0) versions.lease = leases_of_key(&state->leases, key);
  if (item->kind == ETCD_IF_VALUE) *work += kvsm_value_items(state, item->operand);
  return etcd_compare(item, &versions, value);
}

/* A comparison must be true for each key of its range. A range without keys counts as a missing key. Returns false if
 * the next part must continue with this comparison. */
static bool compare_part(struct kvsm *sm, const struct etcd_item *item, uint64_t *work, bool *is_true) {
  struct etcd_parts *parts = &sm->parts.etcd;
  const struct key_range range = etcd_item_range(item);
  struct kvmap_cursor cursor;
  struct bytes key, stored;
  bool has_keys = false;
  *is_true = true;
  kvmap_seek(sm->state->entries, parts->next_key.len > 0 ? buffer_view(&parts->next_key) : range.first, &cursor);
  buffer_clear(&parts->next_key);
  for (; *is_true && kvmap_next(&cursor, &key, &stored) && !key_range_ends_before(range, key); has_keys = true) {
    if (has_keys && ++*work >= PART_ITEMS) {
      buffer_append_bytes(&parts->next_key, key);
      return false;
    }
    parts->compared_keys += range.end.len > 0;
    *is_true = is_true_for(sm->state, item, key, stored, work) && parts->compared_keys <= ETCD_COMPARED_KEYS_MAX;
  }
  if (!has_keys) *is_true = is_true_for(sm->state, item, item->key, bytes_make(NULL, 0), work);
  return true;
}

/* The state has no way to undo a change, so all chosen puts are checked before the first write. No other chosen item
 * touches their keys. Sets *failure if a put is impossible. */
static void check_operation(struct kvsm *sm, const struct command *command, const struct etcd_item *item,
                            struct apply_result *failure) {
  struct kvsm_state *state = sm->state;
  struct etcd_parts *parts = &sm->parts.etcd;
  struct bytes stored;
  if (item->kind == ETCD_READ) parts->reads = true;
  if (item->kind == ETCD_DELETE) {
    buffer_append_le(&sm->results, 0, RESULT_BYTES);
    parts->can_take_parts |= item->operand.len > 0 || parts->adds_guests || state->leases.guests > 0;
  }
  if (item->kind != ETCD_PUT) return;
  parts->adds_guests |= item->number != 0;
  parts->can_take_parts |= (item->flags & ETCD_KEEPS_VALUE) != 0;
  const char *fault = kvsm_lease_fault(state, command, item->number, item->key);
  if (item->flags != 0 && !kvmap_get(state->entries, item->key, &stored))
    *failure = (struct apply_result){.err_code = ERR_NOT_FOUND, .err_msg = "key: does not exist"};
  else if (fault != NULL)
    *failure = kvsm_lease_failure(fault);
}

/* Chooses the branches, and reserves the numbers of the result. Returns false if there are more parts. Sets *failure if
 * the command fails. */
static bool decide_part(struct kvsm *sm, const struct command *command, struct apply_result *failure) {
  struct etcd_parts *parts = &sm->parts.etcd;
  struct etcd_path path = parts->path;
  struct etcd_item item;
  for (uint64_t work = 0; failure->ok && etcd_path_next(command->value, &path, &item); parts->path = path) {
    bool is_true = true;
    if (++work > PART_ITEMS || (item.part == TXN_IF && !compare_part(sm, &item, &work, &is_true))) return false;
    if (item.kind == ETCD_TXN && parts->items > 0) {
      parts->result_at = sm->results.len;
      buffer_append_le(&sm->results, 1, RESULT_BYTES);
    }
    parts->items++;
    check_operation(sm, command, &item, failure);
    if (is_true) continue;
    if (parts->compared_keys > ETCD_COMPARED_KEYS_MAX)
      *failure = (struct apply_result){
          .err_code = ERR_BAD_REQUEST,
          .err_msg =
              "compare: the intervals of a transaction that writes have more than 1048576 keys; use smaller ones"};
    etcd_path_fail(&path);
    if (parts->result_at == 0)
      sm->parts.has_failed = true;
    else
      sm->results.data[parts->result_at] = 0;
  }
  return true;
}

/* ---- executing ---- */

/* Returns the work for a value that the put keeps, which the size of the command does not bound. */
static uint64_t put(struct kvsm_state *state, uint64_t index, const struct etcd_item *item) {
  struct kvmap_cursor cursor;
  struct bytes old = {0};
  bool keeps_value = kvmap_find(state->entries, item->key, &cursor, &old) && (item->flags & ETCD_KEEPS_VALUE) != 0;
  struct bytes value = keeps_value ? key_versions_split(old, NULL) : item->operand;
  uint64_t lease = (item->flags & ETCD_KEEPS_LEASE) != 0 ? leases_of_key(&state->leases, item->key) : item->number;
  kvsm_write_key(state, index, &cursor, old, item->key, value, lease);
  return keeps_value ? kvsm_value_items(state, old) : 0;
}

static uint8_t *next_result(struct kvsm *sm) {
  sm->parts.etcd.result_at += RESULT_BYTES;
  return sm->results.data + sm->parts.etcd.result_at - RESULT_BYTES;
}

/* Deletes keys of a range until *work reaches PART_ITEMS. Returns true if no such key is left. */
static bool delete_part(struct kvsm *sm, struct key_range range, uint64_t *work) {
  struct parts *parts = &sm->parts;
  if (range.end.len == 0) {
    parts->deleted = kvsm_delete_key(sm->state, range.first, CHANGE_DELETE);
  } else if (!kvsm_delete_range_part(sm, range, work)) {
    return false;
  }
  le_store(next_result(sm), parts->deleted, RESULT_BYTES);
  parts->deleted = 0;
  return true;
}

static void begin_execution(struct kvsm *sm, struct bytes items) {
  struct etcd_parts *parts = &sm->parts.etcd;
  parts->is_decided = true;
  parts->result_at = RESULT_BYTES;
  parts->path = (struct etcd_path){0};
  if (etcd_is_tree(items)) CHECK(etcd_path_next(items, &parts->path, &(struct etcd_item){0}));
  if (sm->parts.has_failed) etcd_path_fail(&parts->path);
  if (parts->reads) kvsm_keep_for_response(sm);
  if (parts->can_take_parts || (etcd_is_tree(items) && parts->items > PART_ITEMS)) kvsm_keep_before(sm);
}

bool kvsm_execute_etcd_txn(struct kvsm *sm, uint64_t index, const struct command *command,
                           struct apply_result *result) {
  struct etcd_parts *parts = &sm->parts.etcd;
  const struct bytes items = command->value;
  uint64_t work = 0;
  *result = done;
  if (sm->parts.index == 0) buffer_append_le(&sm->results, kvsm_state_revisions(sm->state).last_change, RESULT_BYTES);
  if (!parts->is_decided) {
    if (!decide_part(sm, command, result)) return false;
    if (!result->ok) return true;
    begin_execution(sm, items);
  }
  struct etcd_path path = parts->path;
  for (struct etcd_item item; etcd_path_next(items, &path, &item); parts->path = path) {
    if (work >= PART_ITEMS) return false;
    if (item.kind == ETCD_TXN && *next_result(sm) == 0) etcd_path_fail(&path);
    if (item.kind == ETCD_PUT) work += put(sm->state, index, &item);
    if (item.kind == ETCD_DELETE && !delete_part(sm, etcd_item_range(&item), &work)) return false;
    work += etcd_is_tree(items); /* the parts of a list must stay as they are; see kvsm_value_items */
  }
  result->succeeded = !sm->parts.has_failed;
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
