#include "kvsm/kvsm.h"

#include <stdlib.h>

#include "base/check.h"
#include "base/mutex.h"
#include "kvsm/deletions.h"
#include "kvsm/kvsm_internal.h"

static const struct bytes no_bytes;

static struct kvsm_state *retired_state(struct list *link) {
  return (struct kvsm_state *)link; /* `link` is the first member */
}

struct kvsm *kvsm_create(void) {
  struct kvsm *sm = xcalloc(1, sizeof(*sm));
  CHECK(pthread_mutex_init(&sm->mutex, NULL) == 0);
  sm->state = kvsm_state_create();
  list_init(&sm->retired);
  sm->clients_max = DEDUPE_CLIENTS_MAX;
  return sm;
}

void kvsm_destroy(struct kvsm *sm) {
  kvsm_end_parts(sm);
  kvsm_end_response(sm);
  for (struct list *link; (link = list_pop_front(&sm->retired)) != NULL;)
    kvsm_state_destroy(retired_state(link));
  if (sm->state->history != NULL) history_destroy(sm->state->history);
  kvsm_state_destroy(sm->state);
  buffer_deinit(&sm->results);
  CHECK(pthread_mutex_destroy(&sm->mutex) == 0);
  free(sm);
}

void kvsm_set_clients_max(struct kvsm *sm, uint64_t clients_max) {
  CHECK(clients_max > 0);
  mutex_lock(&sm->mutex);
  sm->clients_max = clients_max;
  mutex_unlock(&sm->mutex);
}

void kvsm_keep_history(struct kvsm *sm, uint64_t bytes_max) {
  mutex_lock(&sm->mutex);
  if (sm->state->history != NULL) {
    history_resize(sm->state->history, bytes_max);
  } else {
    CHECK(sm->state->last_applied == 0);
    sm->state->history = history_create(bytes_max);
  }
  mutex_unlock(&sm->mutex);
}

void kvsm_observe(struct kvsm *sm, struct kvsm_observer observer) {
  mutex_lock(&sm->mutex);
  sm->state->observer = observer;
  mutex_unlock(&sm->mutex);
}

const struct history *kvsm_history(struct kvsm *sm) {
  mutex_lock(&sm->mutex);
  const struct history *history = sm->state->history;
  mutex_unlock(&sm->mutex);
  return history;
}

/* ---- views ---- */

static struct kvsm_view *take_view(struct kvsm *sm) {
  struct kvsm_state *state = sm->state;
  CHECK(!state->lacks_keys);
  struct kvsm_view *view = sm->view;
  if (view == NULL || view->state != state || view->index != state->last_applied) {
    view = xmalloc(sizeof *view);
    *view = (struct kvsm_view){.state = state,
                               .entries = kvmap_snapshot_take(state->entries),
                               .leases = leases_snapshot_take(&state->leases),
                               .sessions = sessions_snapshot_take(&state->sessions),
                               .index = state->last_applied,
                               .revisions = kvsm_state_revisions(state)};
    kvmap_snapshot_count_in(view->entries, &sm->views_bytes);
    kvmap_snapshot_count_in(view->leases.by_id, &sm->views_bytes);
    kvmap_snapshot_count_in(view->leases.of_keys, &sm->views_bytes);
    for (int i = 0; i < SESSION_STORED_MAPS; i++)
      kvmap_snapshot_count_in(view->sessions.maps[i], &sm->views_bytes);
    state->snapshots_count++;
    sm->view = view;
  }
  view->users++;
  return view;
}

static void release_view(struct kvsm *sm, struct kvsm_view *view) {
  if (--view->users > 0) return;
  kvmap_snapshot_release(view->state->entries, view->entries);
  leases_snapshot_release(&view->state->leases, &view->leases);
  sessions_snapshot_release(&view->state->sessions, &view->sessions);
  view->state->snapshots_count--;
  if (sm->view == view) sm->view = NULL;
  free(view);
}

struct kvsm_view *kvsm_view_take(struct kvsm *sm) {
  mutex_lock(&sm->mutex);
  struct kvsm_view *view = take_view(sm);
  mutex_unlock(&sm->mutex);
  return view;
}

void kvsm_keep_for_response(struct kvsm *sm) {
  sm->response_view = take_view(sm);
}

void kvsm_end_response(struct kvsm *sm) {
  if (sm->response_view != NULL) release_view(sm, sm->response_view);
  sm->response_view = NULL;
}

struct kvsm_view *kvsm_view_take_before(struct kvsm *sm) {
  mutex_lock(&sm->mutex);
  struct kvsm_view *view = sm->response_view;
  CHECK(view != NULL);
  view->users++;
  mutex_unlock(&sm->mutex);
  return view;
}

struct revisions kvsm_view_revisions(const struct kvsm_view *view) {
  return view->revisions;
}

void kvsm_view_release(struct kvsm *sm, struct kvsm_view *view) {
  mutex_lock(&sm->mutex);
  release_view(sm, view);
  mutex_unlock(&sm->mutex);
}

uint64_t kvsm_view_index(const struct kvsm_view *view) {
  return view->index;
}

/* A view or a snapshot of a state that was replaced keeps this whole state in memory. */
static uint64_t replaced_state_bytes(const struct kvsm *sm, const struct kvsm_state *state) {
  return state != sm->state ? kvmap_bytes(state->entries) : 0;
}

struct view_memory kvsm_view_memory(struct kvsm *sm, const struct kvsm_view *view) {
  mutex_lock(&sm->mutex);
  struct view_memory memory = {.own_bytes = kvmap_snapshot_kept_bytes(view->entries),
                               .all_bytes = sm->views_bytes + replaced_state_bytes(sm, view->state)};
  mutex_unlock(&sm->mutex);
  return memory;
}

static void add_lease(const struct kvsm_view *view, struct bytes key, struct key_versions *versions) {
  versions->lease = leases_snapshot_of_key(&view->leases, key, &versions->expires_in_ms);
}

bool kvsm_view_get(const struct kvsm_view *view, struct bytes key, struct bytes *value, struct key_versions *versions) {
  struct bytes stored;
  if (!kvmap_snapshot_get(view->entries, key, &stored)) return false;
  *value = key_versions_split(stored, versions);
  if (versions != NULL) add_lease(view, key, versions);
  return true;
}

struct key_marks kvsm_view_marks(const struct kvsm_view *view, struct bytes key) {
  return sessions_snapshot_marks(&view->sessions, key);
}

bool kvsm_view_session_from(const struct kvsm_view *view, struct session_id first, struct session *out) {
  struct kvmap_cursor cursor;
  sessions_snapshot_seek(&view->sessions, SESSIONS_BY_ID, bytes_make(first.bytes, SESSION_ID_BYTES), &cursor);
  return sessions_next(&cursor, out);
}

bool kvsm_view_has_change_indices(const struct kvsm_view *view) {
  return view->sessions.since != 0;
}

uint64_t kvsm_view_changes_since(const struct kvsm_view *view) {
  return view->sessions.since;
}

void kvsm_restart_change_indices(struct kvsm *sm) {
  mutex_lock(&sm->mutex);
  deletions_restart(&sm->state->sessions, sm->state->last_applied);
  sm->state->revisions.last_change = sm->state->last_applied;
  mutex_unlock(&sm->mutex);
}

uint64_t kvsm_view_deletion_index(const struct kvsm_view *view, struct bytes key, bool is_prefix) {
  return kvsm_view_has_change_indices(view) ? deletions_index(&view->sessions, key, is_prefix) : view->index;
}

uint64_t kvsm_view_sessions_index(const struct kvsm_view *view) {
  return kvsm_view_has_change_indices(view) ? view->sessions.changed : view->index;
}

uint64_t kvsm_view_lease_rest_ms(const struct kvsm_view *view, uint64_t lease) {
  struct lease found;
  if (!leases_snapshot_find(&view->leases, lease, &found)) return 0;
  return lease_rest_ms(view->leases.time_ms, found.deadline_ms);
}

uint64_t kvsm_view_time_ms(const struct kvsm_view *view) {
  return view->leases.time_ms;
}

static bool has_prefix(struct bytes key, struct bytes prefix) {
  return key.len >= prefix.len && (prefix.len == 0 || memcmp(key.data, prefix.data, prefix.len) == 0);
}

bool kvsm_next_with_prefix(struct kvmap_cursor *cursor, struct bytes prefix, struct bytes after, struct bytes *key,
                           struct bytes *value) {
  do {
    if (!kvmap_next(cursor, key, value)) return false;
  } while (after.len > 0 && bytes_compare(*key, after) <= 0);
  return has_prefix(*key, prefix);
}

static void find_next(struct kvsm_scan *scan, struct bytes after) {
  struct bytes stored;
  scan->more = kvsm_next_with_prefix(&scan->cursor, scan->prefix, after, &scan->key, &stored);
  if (!scan->more) return;
  scan->value = key_versions_split(stored, &scan->versions);
  add_lease(scan->view, scan->key, &scan->versions);
}

void kvsm_scan_begin(struct kvsm_scan *scan, const struct kvsm_view *view, struct bytes prefix, struct bytes after,
                     size_t limit, size_t bytes_max) {
  *scan = (struct kvsm_scan){.view = view, .prefix = prefix, .limit = limit, .bytes_max = bytes_max};
  kvmap_snapshot_seek(view->entries, bytes_compare(prefix, after) > 0 ? prefix : after, &scan->cursor);
  find_next(scan, after);
}

bool kvsm_scan_next(struct kvsm_scan *scan, struct bytes *key, struct bytes *value, struct key_versions *versions) {
  if (!scan->more || scan->count == scan->limit) return false;
  scan->bytes += scan->key.len + (scan->keys_only ? 0 : scan->value.len);
  if (scan->count > 0 && scan->bytes > scan->bytes_max) return false;
  scan->count++;
  *key = scan->key;
  *value = scan->value;
  if (versions != NULL) *versions = scan->versions;
  find_next(scan, no_bytes);
  return true;
}

void kvsm_scan_skip(struct kvsm_scan *scan, struct bytes prefix) {
  struct buffer end = {0};
  kvmap_snapshot_seek_end(scan->view->entries, key_range_of_prefix(prefix, &end), &scan->cursor);
  buffer_deinit(&end);
  find_next(scan, no_bytes);
}

/* ---- reads of the current state; between the parts of a command, they read the state before the command ---- */

static struct kvsm_lease_stats current_lease_stats(const struct kvsm *sm) {
  const struct leases *leases = &sm->state->leases;
  const struct sessions *sessions = &sm->state->sessions;
  struct kvsm_lease_stats stats = {.time_ms = leases->time_ms,
                                   .leases = kvmap_count(leases->maps[LEASES_BY_ID]),
                                   .sessions = kvmap_count(sessions->maps[SESSIONS_BY_ID]),
                                   .delays = kvmap_count(sessions->maps[SESSIONS_DELAYS]),
                                   .ended = sm->leases_ended,
                                   .sessions_expired = sm->sessions_expired};
  struct session_timer timer;
  uint64_t first;
  bool has_deadline = leases_first(leases, &first, &stats.first_deadline_ms);
  if (sessions_first_timer(sessions, &timer) && (!has_deadline || timer.deadline_ms < stats.first_deadline_ms)) {
    has_deadline = true;
    stats.first_deadline_ms = timer.deadline_ms;
  }
  if (has_deadline && stats.time_ms > stats.first_deadline_ms) stats.late_ms = stats.time_ms - stats.first_deadline_ms;
  return stats;
}

void kvsm_keep_before(struct kvsm *sm) {
  struct parts *parts = &sm->parts;
  if (parts->before != NULL) return;
  parts->before = take_view(sm);
  parts->lease_keys = kvmap_snapshot_take(sm->state->leases.maps[LEASES_KEYS]);
  kvsm_state_stats(sm->state, &parts->stats);
  parts->lease_stats = current_lease_stats(sm);
}

void kvsm_end_parts(struct kvsm *sm) {
  if (sm->parts.before != NULL) {
    kvmap_snapshot_release(sm->state->leases.maps[LEASES_KEYS], sm->parts.lease_keys);
    release_view(sm, sm->parts.before);
  }
  buffer_deinit(&sm->parts.etcd.next_key);
  sm->parts = (struct parts){0};
}

void kvsm_add_lease(const struct leases *leases, struct bytes key, struct key_versions *versions) {
  struct lease lease;
  versions->lease = leases_of_key(leases, key);
  if (versions->lease != 0 && leases_find(leases, versions->lease, &lease))
    versions->expires_in_ms = lease_rest_ms(leases->time_ms, lease.deadline_ms);
}

bool kvsm_get(struct kvsm *sm, struct bytes key, size_t bytes_max, struct buffer *out, struct key_versions *versions) {
  struct bytes stored;
  mutex_lock(&sm->mutex);
  CHECK(!sm->state->lacks_keys);
  const struct kvsm_view *before = sm->parts.before;
  bool found =
      before != NULL ? kvmap_snapshot_get(before->entries, key, &stored) : kvmap_get(sm->state->entries, key, &stored);
  struct bytes value = found ? key_versions_split(stored, versions) : bytes_make(NULL, 0);
  buffer_append(out, value.data, value.len < bytes_max ? value.len : bytes_max);
  if (found && versions != NULL && before != NULL) {
    add_lease(before, key, versions);
  } else if (found && versions != NULL) {
    kvsm_add_lease(&sm->state->leases, key, versions);
  }
  mutex_unlock(&sm->mutex);
  return found;
}

bool kvsm_last_seen(struct kvsm *sm, struct bytes client_id, uint64_t *seq) {
  struct bytes record;
  mutex_lock(&sm->mutex);
  bool found = kvmap_get(sm->state->clients, client_id, &record);
  if (found) *seq = client_record_decode(record).last_seq;
  mutex_unlock(&sm->mutex);
  return found;
}

bool kvsm_lease(struct kvsm *sm, uint64_t lease, struct kvsm_lease *out) {
  struct lease found;
  mutex_lock(&sm->mutex);
  const struct kvsm_view *before = sm->parts.before;
  bool exists = before != NULL ? leases_snapshot_find(&before->leases, lease, &found)
                               : leases_find(&sm->state->leases, lease, &found);
  uint64_t time_ms = before != NULL ? before->leases.time_ms : sm->state->leases.time_ms;
  if (exists)
    *out = (struct kvsm_lease){found.ttl_ms, lease_rest_ms(time_ms, found.deadline_ms), found.keys, found.owner};
  mutex_unlock(&sm->mutex);
  return exists;
}

uint64_t kvsm_lease_after(struct kvsm *sm, uint64_t after) {
  uint8_t key[INDEX_KEY_BYTES];
  struct bytes first = kvsm_index_key(after + 1, key);
  struct kvmap_cursor cursor;
  struct lease lease;
  uint64_t found = 0;
  mutex_lock(&sm->mutex);
  const struct kvsm_view *before = sm->parts.before;
  if (before == NULL)
    kvmap_seek(sm->state->leases.maps[LEASES_BY_ID], first, &cursor);
  else if (before->leases.by_id != NULL)
    kvmap_snapshot_seek(before->leases.by_id, first, &cursor);
  if (before == NULL || before->leases.by_id != NULL) leases_snapshot_next(&cursor, &found, &lease);
  mutex_unlock(&sm->mutex);
  return found;
}

void kvsm_lease_keys(struct kvsm *sm, uint64_t lease, struct bytes after, kvsm_found_key *found, void *context) {
  struct kvmap_cursor cursor;
  struct bytes key;
  mutex_lock(&sm->mutex);
  leases_seek_key(&sm->state->leases, sm->parts.lease_keys, lease, after, &cursor);
  while (leases_next_key(&cursor, lease, &key) && found(context, key))
    continue;
  mutex_unlock(&sm->mutex);
}

void kvsm_lease_stats(struct kvsm *sm, struct kvsm_lease_stats *out) {
  mutex_lock(&sm->mutex);
  *out = sm->parts.before != NULL ? sm->parts.lease_stats : current_lease_stats(sm);
  mutex_unlock(&sm->mutex);
}

struct revisions kvsm_revisions(struct kvsm *sm) {
  mutex_lock(&sm->mutex);
  struct revisions revisions = sm->parts.before != NULL ? sm->parts.before->revisions : kvsm_state_revisions(sm->state);
  mutex_unlock(&sm->mutex);
  return revisions;
}

uint64_t kvsm_sessions_index(struct kvsm *sm) {
  mutex_lock(&sm->mutex);
  const struct kvsm_view *before = sm->parts.before;
  uint64_t index = before != NULL ? before->sessions.changed : sm->state->sessions.changed;
  mutex_unlock(&sm->mutex);
  return index;
}

uint64_t kvsm_members(struct kvsm *sm, struct members *out) {
  mutex_lock(&sm->mutex);
  *out = sm->state->members;
  uint64_t index = sm->state->members_index;
  mutex_unlock(&sm->mutex);
  return index;
}

uint64_t kvsm_tokens(struct kvsm *sm, uint64_t known, struct buffer *out) {
  mutex_lock(&sm->mutex);
  uint64_t index = sm->state->tokens_index;
  if (index != known) {
    buffer_clear(out);
    buffer_append_bytes(out, buffer_view(&sm->state->tokens));
  }
  mutex_unlock(&sm->mutex);
  return index;
}

uint64_t kvsm_token_for_retries(struct kvsm *sm, const uint8_t hash[SECRET_HASH_BYTES]) {
  struct token token;
  mutex_lock(&sm->mutex);
  bool found =
      sm->state->level >= FINGERPRINT_LEVEL && tokens_find_secret(buffer_view(&sm->state->tokens), hash, 0, &token);
  mutex_unlock(&sm->mutex);
  return found ? token.number : 0;
}

uint64_t kvsm_last_applied(struct kvsm *sm) {
  mutex_lock(&sm->mutex);
  uint64_t index = sm->state->last_applied;
  mutex_unlock(&sm->mutex);
  return index;
}

void kvsm_stats(struct kvsm *sm, struct kvsm_stats *out) {
  mutex_lock(&sm->mutex);
  if (sm->parts.before != NULL)
    *out = sm->parts.stats;
  else
    kvsm_state_stats(sm->state, out);
  mutex_unlock(&sm->mutex);
}

/* ---- snapshots and restores ---- */

struct kvsm_snapshot *kvsm_snapshot_take(struct kvsm *sm) {
  struct kvsm_snapshot *snapshot = xmalloc(sizeof(*snapshot));
  mutex_lock(&sm->mutex);
  CHECK(sm->parts.index == 0 && !sm->state->lacks_keys);
  struct kvsm_state *state = sm->state;
  *snapshot = (struct kvsm_snapshot){
      .state = state,
      .entries = kvmap_snapshot_take(state->entries),
      .clients = kvmap_snapshot_take(state->clients),
      .leases = leases_snapshot_take(&state->leases),
      .sessions = sessions_snapshot_take(&state->sessions),
      .digest = kvsm_state_digest(state),
      .members = state->members,
      .members_index = state->members_index,
      .tokens_index = state->tokens_index,
      .level = state->level,
      .revisions = state->revisions,
      .index = state->last_applied,
  };
  kvmap_snapshot_measure(state->entries, snapshot->entries, &snapshot->needed_bytes);
  kvmap_snapshot_count_in(snapshot->entries, &sm->snapshots_bytes);
  buffer_append_bytes(&snapshot->tokens, buffer_view(&state->tokens));
  state->snapshots_count++;
  mutex_unlock(&sm->mutex);
  return snapshot;
}

void kvsm_snapshot_release(struct kvsm *sm, struct kvsm_snapshot *snapshot) {
  mutex_lock(&sm->mutex);
  struct kvsm_state *state = snapshot->state;
  kvmap_snapshot_release(state->entries, snapshot->entries);
  kvmap_snapshot_release(state->clients, snapshot->clients);
  leases_snapshot_release(&state->leases, &snapshot->leases);
  sessions_snapshot_release(&state->sessions, &snapshot->sessions);
  state->snapshots_count--;
  mutex_unlock(&sm->mutex);
  buffer_deinit(&snapshot->tokens);
  free(snapshot);
}

void kvsm_raise_level(struct kvsm *sm, uint32_t level) {
  mutex_lock(&sm->mutex);
  if (level > sm->state->level) kvsm_state_set_level(sm->state, level);
  mutex_unlock(&sm->mutex);
}

uint64_t kvsm_snapshot_index(const struct kvsm_snapshot *snapshot) {
  return snapshot->index;
}

uint64_t kvsm_snapshot_bytes(struct kvsm *sm, const struct kvsm_snapshot *snapshot) {
  mutex_lock(&sm->mutex);
  uint64_t bytes = snapshot->needed_bytes + replaced_state_bytes(sm, snapshot->state);
  mutex_unlock(&sm->mutex);
  return bytes;
}

uint64_t kvsm_snapshots_bytes(struct kvsm *sm) {
  mutex_lock(&sm->mutex);
  uint64_t bytes = sm->snapshots_bytes;
  mutex_unlock(&sm->mutex);
  return bytes;
}

bool kvsm_lacks_keys(struct kvsm *sm) {
  mutex_lock(&sm->mutex);
  bool lacks_keys = sm->state->lacks_keys;
  mutex_unlock(&sm->mutex);
  return lacks_keys;
}

void kvsm_replace_state(struct kvsm *sm, struct kvsm_state *state) {
  mutex_lock(&sm->mutex);
  kvsm_end_parts(sm);
  if (state->sessions.since == 0) sessions_set_indices(&state->sessions, 0, state->last_applied);
  state->history = sm->state->history;
  if (state->history != NULL)
    history_restart(state->history, kvsm_state_revisions(state).last_change, state->last_applied,
                    deletions_copy(&state->sessions));
  list_push_back(&sm->retired, &sm->state->link);
  sm->state = state;
  mutex_unlock(&sm->mutex);
}

/* Frees up to `steps` unneeded allocations of the current state, then of the retired states. Destroys a retired
 * state after its last snapshot was released. Returns true if there is more to free. */
static bool reclaim(struct kvsm *sm, size_t steps) {
  if (kvsm_state_reclaim(sm->state, false, &steps)) return true;
  for (struct list *link = sm->retired.next; link != &sm->retired; link = link->next) {
    struct kvsm_state *state = retired_state(link);
    if (kvsm_state_reclaim(state, true, &steps)) return true;
    if (state->snapshots_count > 0) continue;
    list_remove(link);
    kvsm_state_destroy(state);
    return !list_empty(&sm->retired);
  }
  return false;
}

bool kvsm_reclaim(struct kvsm *sm, size_t steps_max) {
  mutex_lock(&sm->mutex);
  if (sm->parts.index == 0) kvsm_end_response(sm);
  bool more = reclaim(sm, steps_max);
  mutex_unlock(&sm->mutex);
  return more;
}
