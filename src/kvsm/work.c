#include "kvsm/work.h"

#include "base/mutex.h"
#include "kvsm/kvsm_internal.h"
#include "types/effects.h"

static uint64_t count_prefix(const struct kvmap *map, struct bytes prefix, uint64_t max) {
  struct kvmap_cursor cursor;
  struct bytes key, value;
  uint64_t count = 0;
  kvmap_seek(map, prefix, &cursor);
  while (count < max && kvsm_next_with_prefix(&cursor, prefix, (struct bytes){0}, &key, &value))
    count++;
  return count;
}

static uint64_t count_held_keys(const struct kvsm_state *state, struct bytes session_id, uint64_t max) {
  return count_prefix(state->sessions.maps[SESSIONS_KEYS], session_id, max);
}

/* ---- the work of a command ---- */

/* Returns how many other keys the deletion of this key can delete (kvsm/leases.h). Sets *is_guest. */
static uint64_t count_guests(const struct leases *leases, struct bytes key, bool *is_guest) {
  struct lease lease;
  *is_guest = false;
  if (leases->guests == 0) return 0;
  const uint64_t id = leases_find_key(leases, key, is_guest);
  return !*is_guest && leases_find(leases, id, &lease) && lease.ends_with_keys ? lease.guests : 0;
}

/* Returns the work of an effect on one key, besides the unit for its item. */
static uint64_t key_work(const struct kvsm_state *state, const struct effect *effect) {
  struct bytes stored;
  bool is_guest;
  if (effect->kind == EFFECT_DELETE) return count_guests(&state->leases, effect->range.first, &is_guest);
  const bool copies_value = effect->kind == EFFECT_READ || effect->stores == VALUE_KEPT;
  return copies_value && kvmap_get(state->entries, effect->range.first, &stored) ? stored.len / WORK_UNIT_BYTES : 0;
}

/* Returns the work of an effect on a prefix or an interval. A read copies the entries into its result, and a deletion
 * into the history. Stops counting at `max`. */
static uint64_t range_work(const struct kvsm_state *state, const struct effect *effect, uint64_t max) {
  struct kvmap_cursor cursor;
  struct bytes key, stored;
  uint64_t work = 0, ended_guests = 0, passed_guests = 0;
  kvmap_seek(state->entries, effect->range.first, &cursor);
  for (uint64_t keys = 0; keys < effect->keys_max && work < max && ended_guests < max; keys++) {
    if (!kvmap_next(&cursor, &key, &stored) || effect_ends_before(effect, key)) break;
    work += 1 + (key.len + stored.len) / WORK_UNIT_BYTES;
    if (effect->kind != EFFECT_DELETE) continue;
    bool is_guest;
    ended_guests += count_guests(&state->leases, key, &is_guest);
    passed_guests += is_guest;
  }
  /* Guests often have the prefix of their lease's key. They must not count twice, or cheap deletions would be held. */
  return work + (ended_guests > passed_guests ? ended_guests - passed_guests : 0);
}

/* A key can be deleted only once, so the keys that earlier commands will write (`ahead`) are left out for a deletion:
 * their work was counted for these commands. */
static uint64_t effects_work(const struct kvsm_state *state, const struct command *command, uint64_t ahead,
                             uint64_t max) {
  struct effects effects;
  struct effect effect;
  uint64_t work = 0; /* besides the unit for each item */
  effects_begin(&effects, command);
  while (work + effects.known_items < max) {
    const uint64_t rest = max - work - effects.known_items;
    if (!effects_next(&effects, &effect)) break;
    if (effect.scope == SCOPE_KEY)
      work += key_work(state, &effect);
    else
      work += (effect.kind == EFFECT_READ ? ahead : 0) + range_work(state, &effect, rest);
  }
  return work + effects.known_items;
}

/* The leader plans the work of OP_TIME with kvsm_plan_endings, and that of OP_FORGET with kvsm_plan_forgetting. */
static uint64_t state_work(const struct kvsm_state *state, const struct command *command, uint64_t ahead,
                           uint64_t max) {
  struct lease lease;
  if (command->op == OP_RELEASE) return leases_find(&state->leases, command->lease, &lease) ? lease.keys : 0;
  if (command->op == OP_SESSION_DESTROY) return count_held_keys(state, command->value, max);
  return effects_work(state, command, ahead, max);
}

uint64_t kvsm_command_work(struct kvsm *sm, struct bytes encoded, uint64_t ahead, uint64_t max) {
  struct command command;
  uint64_t work = 1 + encoded.len / WORK_UNIT_BYTES;
  if (!command_is_plain_put(encoded) && work < max && command_split(encoded, &command) == STATUS_OK) {
    const bool has_leases = command.has_leases || op_has_operand(command.op, OPERAND_LEASED_ENTRIES);
    if (has_leases) work += command.items_count; /* each item can write a lease, too */
    mutex_lock(&sm->mutex);
    if (work < max) work += state_work(sm->state, &command, ahead, max - work);
    mutex_unlock(&sm->mutex);
  }
  return work < max ? work : max;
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
