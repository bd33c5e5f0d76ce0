/* Rebuilds the results of a retried transaction from the node's history, because the state does not store them.
 *
 * The history has the changes of the transaction in the order of its operations, so one cursor follows both. A write
 * takes its result from the change at the cursor. A `get` has read the entry that the key's next change after the cursor
 * has replaced, or the current entry if there is no such change. Nothing here changes the state. */
#include "kvsm/apply/apply.h"
#include "kvsm/key_filter.h"

enum {
  ITEM_WORK_BYTES = 256, /* the cost of looking up a key, as a number of bytes copied */
  FILTER_INTERVAL = 8,   /* a search asks the key filter after this many changes of other keys */
  SKIP_WORK_BYTES = 64,  /* the cost of finding a place in the key filter */
  /* Later commands wait for a retry, so it gives up when its searches have cost this much, which takes about 50 ms. */
  SEARCH_BYTES_MAX = 1 << 25
};

enum progress { FOUND, SEARCHING, LOST };

/* Transactions often write keys in the order in which they have read them, and then need no search. The guess must be
 * the key's first change at this index: a branch writes a key only once, but the end of its lease can then delete it. */
static void try_guess(const struct history *history, uint64_t index, struct bytes key, struct rebuilding *rebuilding) {
  struct history_cursor after = rebuilding->guess;
  struct change change;
  struct entry previous;
  if (history_next(history, &after, index, &change) && bytes_equal(change.key, key) &&
      history_previous(history, index, &change, &previous) && previous.versions.modified != index)
    rebuilding->search = rebuilding->guess;
}

static enum progress rebuild_get(struct kvsm *sm, uint64_t index, struct bytes key, struct txn_result *out,
                                 size_t *work_bytes) {
  const struct history *history = sm->state->history;
  struct rebuilding *rebuilding = &sm->parts.rebuilding;
  struct entry entry;
  struct change change;
  uint64_t name;
  key_filter_name((struct key_range){.first = key}, &name);
  entry.value = kvsm_read_key(sm->state, key, &entry.versions);
  entry.versions.lease = leases_of_key(&sm->state->leases, key);
  const bool is_unchanged = entry.versions.modified != 0 && entry.versions.modified < index;
  try_guess(history, index, key, rebuilding);
  while (!is_unchanged && history_next(history, &rebuilding->search, UINT64_MAX, &change)) {
    if (bytes_equal(change.key, key)) {
      if (!history_previous(history, rebuilding->search.index, &change, &entry)) return LOST;
      if (rebuilding->search.index == index) rebuilding->guess = rebuilding->search;
      break;
    }
    const size_t earlier_bytes = *work_bytes;
    if (++rebuilding->misses % FILTER_INTERVAL == 0) {
      history_skip(history, &name, 1, &rebuilding->search, work_bytes);
      *work_bytes += SKIP_WORK_BYTES;
    }
    machine_count_work(0, CHANGE_WORK_BYTES);
    *work_bytes += CHANGE_WORK_BYTES;
    rebuilding->search_bytes += *work_bytes - earlier_bytes;
    if (rebuilding->search_bytes > SEARCH_BYTES_MAX) return LOST;
    if (*work_bytes >= threshold(THRESHOLD_STEP_BYTES)) return SEARCHING;
  }
  out->number = entry.versions.modified;
  out->lease = entry.versions.lease;
  out->value = entry.value;
  txn_limit_result(out, &sm->parts.read_bytes);
  return FOUND;
}

static enum progress rebuild_write(struct kvsm *sm, uint64_t index, struct bytes key, struct txn_result *out) {
  const bool deletes = out->op == TXN_DELETE;
  struct history_cursor after = sm->parts.rebuilding.cursor;
  struct change change;
  if (!history_next(sm->state->history, &after, index, &change) || !bytes_equal(change.key, key) ||
      deletes == (change.kind == CHANGE_PUT))
    return deletes ? FOUND : LOST; /* deleting a missing key leaves no change */
  sm->parts.rebuilding.guess = sm->parts.rebuilding.cursor = after;
  out->number = deletes ? 1 : index;
  out->lease = change.lease;
  if (out->op == TXN_ADD) out->value = change.value;
  return FOUND;
}

bool kvsm_rebuild_results_part(struct kvsm *sm, const struct command *command, struct apply_result *result) {
  const struct kvsm_state *state = sm->state;
  const uint64_t index = result->modified;
  struct rebuilding *rebuilding = &sm->parts.rebuilding;
  if (state->history == NULL || history_start(state->history) >= index) return true; /* it can shrink between parts */
  if (!rebuilding->has_begun) {
    rebuilding->has_begun = true;
    rebuilding->guess = rebuilding->search = rebuilding->cursor = history_seek(state->history, index - 1);
  }
  struct bytes rest = kvsm_items_from(command, rebuilding->done_bytes);
  size_t work_bytes = 0;
  for (struct txn_item item; txn_next_item(&rest, &item); rebuilding->done_bytes = command->items.len - rest.len) {
    if (work_bytes >= threshold(THRESHOLD_STEP_BYTES)) return false;
    work_bytes += ITEM_WORK_BYTES;
    if (item.part != (result->succeeded ? TXN_THEN : TXN_ELSE)) continue;
    struct txn_result next = {.op = item.op};
    struct lease lease;
    const enum progress progress = item.op == TXN_GET ? rebuild_get(sm, index, item.key, &next, &work_bytes)
                                                      : rebuild_write(sm, index, item.key, &next);
    if (progress != FOUND) return progress == LOST;
    if (next.lease != 0 && leases_find(&state->leases, next.lease, &lease))
      next.expires_in_ms = lease_rest_ms(state->leases.time_ms, lease.deadline_ms);
    txn_append_result(&sm->results, &next);
    rebuilding->search = rebuilding->cursor;
  }
  result->has_results = true;
  result->results = buffer_view(&sm->results);
  return true;
}
