#include "kvsm/last_change.h"

#include "base/check.h"
#include "kvsm/deletions.h"
#include "kvsm/work.h"

#define WORK_MAX (4 * threshold(THRESHOLD_PART_ITEMS))

void last_change_note(struct kvsm_state *state, struct bytes key, struct bytes value) {
  state->last_keys_work += 1 + (key.len + value.len) / WORK_UNIT_BYTES;
  if (state->last_keys_work > WORK_MAX) return;
  buffer_append_varint(&state->last_keys, key.len);
  buffer_append_bytes(&state->last_keys, key);
}

/* Adds the changes to the history. Returns false if they are not all known. */
static bool add_changes(struct kvsm_state *state) {
  static const struct entry unknown; /* nobody reads it, because the previous entries begin after this change */
  struct kvmap_cursor cursor;
  kvmap_seek(state->sessions.maps[SESSIONS_DELETIONS], bytes_of(""), &cursor);
  for (struct deletion range; deletions_next(&cursor, &range);) {
    if (range.index != state->revisions.last_change) continue;
    if (!bytes_equal(range.first, range.last) || range.last.len == DELETION_KEY_BYTES) return false;
    history_add(state->history, &(struct change){.kind = CHANGE_DELETE, .key = range.last}, &unknown);
  }
  for (struct bytes keys = buffer_view(&state->last_keys), key, stored; bytes_take_sized(&keys, &key);) {
    struct key_versions versions;
    CHECK(kvmap_get(state->entries, key, &stored));
    struct bytes value = key_versions_split(stored, &versions);
    struct change change = {.kind = CHANGE_PUT,
                            .created = versions.created,
                            .writes = versions.writes,
                            .lease = leases_of_key(&state->leases, key),
                            .key = key,
                            .value = value};
    history_add(state->history, &change, versions.writes > 1 ? &unknown : NULL);
  }
  return true;
}

void last_change_restart_history(struct kvsm_state *state) {
  struct history *history = state->history;
  struct history_record record;
  uint64_t index = kvsm_state_revisions(state).last_change;
  history_restart(history, index, state->last_applied);
  if (state->level >= REVISIONS_LEVEL && !state->lacks_keys && state->last_keys_work <= WORK_MAX) {
    bool has_record = history_get(history, history_find(history, index - 1), &record);
    if (has_record || add_changes(state))
      history_commit_rebuilt(history);
    else
      history_restart(history, index, state->last_applied);
  }
  buffer_deinit(&state->last_keys);
}
