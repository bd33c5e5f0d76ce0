#include "kvsm/work.h"

#include "base/mutex.h"
#include "kvsm/kvsm_internal.h"
#include "types/etcd.h"

static uint64_t count_prefix(const struct kvmap *map, struct bytes prefix, uint64_t max) {
  struct kvmap_cursor cursor;
  struct bytes key, value;
  uint64_t count = 0;
  kvmap_seek(map, prefix, &cursor);
  while (count < max && kvsm_next_with_prefix(&cursor, prefix, (struct bytes){0}, &key, &value))
    count++;
  return count;
}

/* Returns the work of copying the first `limit` entries whose keys start with `prefix`. A read copies them into its
 * result, and a deletion into the history. Stops counting at `max`. */
static uint64_t tree_work(const struct kvsm_state *state, struct bytes prefix, uint64_t limit, uint64_t max) {
  struct kvmap_cursor cursor;
  struct bytes key, value;
  uint64_t work = 0;
  kvmap_seek(state->entries, prefix, &cursor);
  for (; limit > 0 && work < max && kvsm_next_with_prefix(&cursor, prefix, (struct bytes){0}, &key, &value); limit--)
    work += 1 + (key.len + value.len) / WORK_UNIT_BYTES;
  return work;
}

static uint64_t read_value_work(const struct kvsm_state *state, struct bytes key) {
  struct bytes value;
  return kvmap_get(state->entries, key, &value) ? value.len / WORK_UNIT_BYTES : 0;
}

/* Returns how many other keys the deletion of this key can delete (kvsm/leases.h). */
static uint64_t count_guests(const struct leases *leases, struct bytes key) {
  struct lease lease;
  return leases->guests > 0 && leases_find(leases, leases_of_key(leases, key), &lease) ? lease.guests : 0;
}

static uint64_t count_held_keys(const struct kvsm_state *state, struct bytes session_id, uint64_t max) {
  return count_prefix(state->sessions.maps[SESSIONS_KEYS], session_id, max);
}

/* ---- the work that depends on the state ----
 *
 * A key can be deleted only once, so the keys that earlier commands will write (`ahead`) are left out for a deletion:
 * their work was counted for these commands. */

uint64_t kvsm_delete_work(const struct kvsm_state *state, const struct command *command, uint64_t ahead, uint64_t max) {
  (void)ahead, (void)max;
  return count_guests(&state->leases, command->key);
}

uint64_t kvsm_delete_prefix_work(const struct kvsm_state *state, const struct command *command, uint64_t ahead,
                                 uint64_t max) {
  (void)ahead;
  return tree_work(state, command->key, command->limit, max);
}

uint64_t kvsm_release_work(const struct kvsm_state *state, const struct command *command, uint64_t ahead,
                           uint64_t max) {
  struct lease lease;
  (void)ahead, (void)max;
  return leases_find(&state->leases, command->lease, &lease) ? lease.keys : 0;
}

uint64_t kvsm_session_destroy_work(const struct kvsm_state *state, const struct command *command, uint64_t ahead,
                                   uint64_t max) {
  (void)ahead;
  return count_held_keys(state, command->value, max);
}

uint64_t kvsm_mdelete_work(const struct kvsm_state *state, const struct command *command, uint64_t ahead,
                           uint64_t max) {
  struct bytes items = command->items;
  (void)ahead;
  uint64_t work = 0;
  if (state->leases.guests == 0) return 0;
  for (struct bytes key, value; work < max && command_next_item(OP_BATCH_DELETE, &items, &key, &value);)
    work += count_guests(&state->leases, key);
  return work;
}

uint64_t kvsm_txn_work(const struct kvsm_state *state, const struct command *command, uint64_t ahead, uint64_t max) {
  struct bytes items = command->items;
  (void)ahead;
  uint64_t work = 0;
  for (struct txn_item item; work < max && txn_next_item(&items, &item);) {
    if (item.part != TXN_IF && item.op == TXN_GET) work += read_value_work(state, item.key);
    if (item.part != TXN_IF && item.op == TXN_DELETE) work += count_guests(&state->leases, item.key);
  }
  return work;
}

uint64_t kvsm_consul_txn_work(const struct kvsm_state *state, const struct command *command, uint64_t ahead,
                              uint64_t max) {
  struct bytes ops = command->value;
  uint64_t work = 0;
  for (struct consul_op op; work < max && consul_next_op(&ops, &op); work++) {
    if (op.verb == VERB_GET_TREE) work += ahead + tree_work(state, op.key, UINT64_MAX, max - work);
    if (op.verb == VERB_DELETE_TREE) work += tree_work(state, op.key, UINT64_MAX, max - work);
    if (op.verb == VERB_GET || op.verb == VERB_GET_OR_EMPTY) work += read_value_work(state, op.key);
    if (op.verb == VERB_DELETE || op.verb == VERB_DELETE_CAS) work += count_guests(&state->leases, op.key);
  }
  return work;
}

static uint64_t delete_range_work(const struct kvsm_state *state, struct key_range range, uint64_t max) {
  struct kvmap_cursor cursor;
  struct bytes key, value;
  uint64_t work = 0;
  kvmap_seek(state->entries, range.first, &cursor);
  while (work < max && kvmap_next(&cursor, &key, &value) && !key_range_ends_before(range, key))
    work += 1 + (key.len + value.len) / WORK_UNIT_BYTES + count_guests(&state->leases, key);
  return work;
}

uint64_t kvsm_etcd_txn_work(const struct kvsm_state *state, const struct command *command, uint64_t ahead,
                            uint64_t max) {
  struct bytes items = command->value;
  (void)ahead;
  uint64_t work = 0;
  for (struct etcd_item item; work < max && etcd_next_item(&items, &item); work++) {
    if (item.kind == ETCD_DELETE || item.end.len > 0)
      work += delete_range_work(state, etcd_item_range(&item), max - work);
    if (item.kind == ETCD_PUT && (item.flags & ETCD_KEEPS_VALUE) != 0) work += read_value_work(state, item.key);
  }
  return work;
}

/* ---- expiry ---- */

/* Follows end_due_leases in apply/kvsm_leases.c: a command ends PART_ITEMS leases and keys, or one larger lease. */
static struct kvsm_endings count_lease_endings(const struct leases *leases, uint64_t time_ms, uint64_t work_max) {
  struct kvsm_endings endings = {0};
  struct kvmap_cursor cursor;
  struct lease lease;
  uint64_t of_command = PART_ITEMS;
  kvmap_seek(leases->maps[LEASES_BY_DEADLINE], (struct bytes){0}, &cursor);
  while (leases_next_due(leases, &cursor, time_ms, &lease)) {
    if (of_command >= PART_ITEMS || of_command + lease.keys > PART_ITEMS) {
      if (endings.work >= work_max) break;
      endings.commands++;
      of_command = 0;
    }
    of_command += lease.keys + 1;
    endings.work += lease.keys + 1;
  }
  return endings;
}

/* Follows kvsm_end_due_sessions: a command ends timers until their work has reached PART_ITEMS. */
static struct kvsm_endings count_session_endings(const struct kvsm_state *state, uint64_t time_ms, uint64_t work_max) {
  struct kvsm_endings endings = {0};
  struct kvmap_cursor cursor;
  struct session_timer timer;
  uint64_t of_command = PART_ITEMS;
  kvmap_seek(state->sessions.maps[SESSIONS_TIMERS], (struct bytes){0}, &cursor);
  while (sessions_next_timer(&cursor, &timer) && timer.deadline_ms < time_ms) {
    if (of_command >= PART_ITEMS) {
      if (endings.work >= work_max) break;
      endings.commands++;
      of_command = 0;
    }
    struct bytes id = bytes_make(timer.id.bytes, SESSION_ID_BYTES);
    uint64_t work = 1 + (timer.is_delay ? 0 : count_held_keys(state, id, threshold(THRESHOLD_PENDING_WORK_MAX)));
    of_command += work;
    endings.work += work;
  }
  return endings;
}

struct kvsm_endings kvsm_plan_endings(struct kvsm *sm, uint64_t time_ms, uint64_t work_max) {
  mutex_lock(&sm->mutex);
  struct kvsm_endings leases = count_lease_endings(&sm->state->leases, time_ms, work_max);
  struct kvsm_endings sessions = count_session_endings(sm->state, time_ms, work_max);
  mutex_unlock(&sm->mutex);
  /* Each command ends both leases and sessions. */
  return (struct kvsm_endings){leases.commands > sessions.commands ? leases.commands : sessions.commands,
                               leases.work + sessions.work};
}
