/* Deletes keys, together with all that refers to them: their leases, their marks, the history, and the record of
 * deletions. All other commands wait for a deletion of many keys, so it searches the maps as little as possible. */
#include "base/check.h"
#include "kvsm/apply/apply.h"
#include "kvsm/deletions.h"

/* The steps that are the same for every deleted key. */
static void forget_key(struct kvsm_state *state, struct bytes key, struct bytes stored, uint64_t lease,
                       enum change_kind kind) {
  struct entry previous = {.key = key};
  previous.value = key_versions_split(stored, &previous.versions);
  previous.versions.lease = lease;
  kvsm_record_change(state, &(struct change){.kind = kind, .key = key}, &previous);
  sessions_reset_marks(&state->sessions, key, true);
}

/* Deletes a key, but leaves its lease alone. Returns false if the key does not exist. */
static bool delete_entry(struct kvsm_state *state, struct bytes key, uint64_t lease, enum change_kind kind) {
  struct kvmap_cursor cursor;
  struct bytes old;
  if (!kvmap_find(state->entries, key, &cursor, &old)) return false;
  forget_key(state, key, old, lease, kind);
  kvsm_state_delete(state, STATE_ENTRIES, &cursor, old, key);
  deletions_add(&state->sessions, key, state->applying);
  return true;
}

uint64_t kvsm_delete_key(struct kvsm_state *state, struct bytes key, enum change_kind kind) {
  uint64_t lease = leases_of_key(&state->leases, key);
  if (!delete_entry(state, key, lease, kind)) return 0;
  if (lease != 0) leases_detach(&state->leases, key, true);
  return 1;
}

bool kvsm_execute_delete(struct kvsm *sm, uint64_t index, const struct command *command, struct apply_result *result) {
  (void)index;
  *result = reply_result(CLIENT_REPLY_DELETED, kvsm_delete_key(sm->state, command->key, CHANGE_DELETE));
  return true;
}

/* ---- the keys of a lease ---- */

struct lease_deletion {
  struct kvsm *sm;
  uint64_t lease;
  enum change_kind kind;
};

static void delete_leased_key(void *context, struct bytes key) {
  const struct lease_deletion *deletion = context;
  CHECK(delete_entry(deletion->sm->state, key, deletion->lease, deletion->kind));
  deletion->sm->parts.deleted++;
}

bool kvsm_end_lease_part(struct kvsm *sm, uint64_t id, enum change_kind kind) {
  return leases_end(&sm->state->leases, id, PART_ITEMS, delete_leased_key, &(struct lease_deletion){sm, id, kind});
}

/* ---- the keys of a range ---- */

struct range_deletion {
  struct kvsm_state *state;
  uint64_t work;
  uint64_t keys_max;
  /* The keys are recorded as one range. This is for a command that has deleted more keys than the record has ranges:
   * their ranges would be joined anyway. */
  bool is_range;
  struct buffer first, last;
};

static void forget_entry(void *context, struct bytes key, struct bytes stored) {
  struct range_deletion *deletion = context;
  struct kvsm_state *state = deletion->state;
  deletion->work += 1 + kvsm_value_items(state, stored);
  if (deletion->work >= PART_ITEMS) deletion->keys_max = 0;
  kvsm_state_count_removed(state, STATE_ENTRIES, key, stored);
  uint64_t lease = leases_of_key(&state->leases, key);
  forget_key(state, key, stored, lease, CHANGE_DELETE);
  if (lease != 0) leases_detach(&state->leases, key, true);
  if (!deletion->is_range) {
    deletions_add(&state->sessions, key, state->applying);
    return;
  }
  if (deletion->first.len == 0) buffer_append_bytes(&deletion->first, key);
  buffer_clear(&deletion->last);
  buffer_append_bytes(&deletion->last, key);
}

/* Deletes up to `max` keys of a range, until the work of the part has reached PART_ITEMS. Returns this work. */
static uint64_t delete_part(struct kvsm *sm, struct key_range range, uint64_t max, uint64_t work) {
  struct kvsm_state *state = sm->state;
  struct range_deletion deletion = {
      .state = state, .work = work, .keys_max = max, .is_range = sm->parts.deleted >= DELETIONS_MAX};
  uint64_t count = kvmap_delete_range(state->entries, range, &deletion.keys_max, forget_entry, &deletion);
  if (deletion.first.len > 0)
    deletions_add_range(&state->sessions, buffer_view(&deletion.first), buffer_view(&deletion.last), state->applying);
  buffer_deinit(&deletion.first);
  buffer_deinit(&deletion.last);
  sm->parts.deleted += count;
  return deletion.work;
}

bool kvsm_delete_range_part(struct kvsm *sm, struct key_range range, uint64_t *work) {
  *work = delete_part(sm, range, UINT64_MAX, *work);
  return *work < PART_ITEMS;
}

/* Looks ahead, so that a deletion of only one part needs no view for readers. */
bool kvsm_execute_delete_prefix(struct kvsm *sm, uint64_t index, const struct command *command,
                                struct apply_result *result) {
  (void)index;
  struct kvmap_cursor cursor;
  struct bytes key, stored;
  struct buffer bounds = {0};
  uint64_t rest = command->limit - sm->parts.deleted, count = 0;
  bool more;
  kvmap_seek(sm->state->entries, command->key, &cursor);
  for (uint64_t work = 0;; count++) {
    more = kvsm_next_with_prefix(&cursor, command->key, (struct bytes){0}, &key, &stored);
    if (!more || count == rest || work >= PART_ITEMS) break;
    work += 1 + kvsm_value_items(sm->state, stored);
  }
  bool is_last = !more || count == rest;
  if (!is_last) kvsm_keep_before(sm);
  delete_part(sm, key_range_of_prefix(command->key, &bounds), rest, 0);
  buffer_deinit(&bounds);
  *result = reply_result(more ? CLIENT_REPLY_PREFIX_MORE : CLIENT_REPLY_PREFIX_LAST, sm->parts.deleted);
  return is_last;
}
