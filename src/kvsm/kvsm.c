#include "kvsm/kvsm.h"

#include <pthread.h>
#include <stdlib.h>

#include "base/bytes.h"
#include "base/check.h"
#include "base/mutex.h"
#include "kvsm/kvsm_state.h"

static const struct bytes no_bytes;

struct bytes client_record_encode(const struct client_record *record, uint8_t out[CLIENT_RECORD_BYTES_MAX]) {
  uint8_t *at = le_store(le_store(out, record->last_seq, 8), record->last_index, 8);
  *at++ = (uint8_t)record->reply;
  at = le_store(at, record->number, 8);
  if (record->reply == CLIENT_REPLY_TXN_FAILED) at = le_store(at, record->condition, 4);
  if (record->reply >= CLIENT_REPLY_LEASE) at = le_store(at, record->lease_ms, 8);
  return bytes_make(out, (size_t)(at - out));
}

struct client_record client_record_decode(struct bytes encoded) {
  CHECK(encoded.len >= CLIENT_RECORD_BYTES && encoded.len <= CLIENT_RECORD_BYTES_MAX);
  struct client_record record = {
      .last_seq = le_load(encoded.data, 8),
      .last_index = le_load(encoded.data + 8, 8),
      .reply = (enum client_reply)encoded.data[16],
      .number = le_load(encoded.data + 17, 8),
  };
  const uint8_t *rest = encoded.data + CLIENT_RECORD_BYTES;
  if (record.reply == CLIENT_REPLY_TXN_FAILED) record.condition = (uint32_t)le_load(rest, 4);
  if (record.reply >= CLIENT_REPLY_LEASE) record.lease_ms = le_load(rest, 8);
  return record;
}

struct bytes client_key_encode(struct bytes client_id, uint64_t token, uint8_t out[CLIENT_KEY_BYTES_MAX]) {
  if (token == 0 || client_id.len == 0) return client_id;
  CHECK(client_id.len <= CLIENT_ID_BYTES_MAX);
  memcpy(out, client_id.data, client_id.len);
  const uint8_t *end = le_store(le_store(out + client_id.len, 0xff, 1), token, 8);
  return bytes_make(out, (size_t)(end - out));
}

struct bytes client_key_decode(struct bytes key, uint64_t *token) {
  const uint8_t *mark = memchr(key.data, 0xff, key.len);
  *token = mark != NULL ? le_load(mark + 1, 8) : 0;
  return mark != NULL ? bytes_make(key.data, (size_t)(mark - key.data)) : key;
}

void key_versions_encode(struct key_versions versions, uint8_t out[KEY_VERSIONS_BYTES]) {
  le_store(le_store(out, versions.created, 8), versions.modified, 8);
}

struct bytes key_versions_split(struct bytes stored, struct key_versions *versions) {
  CHECK(stored.len >= KEY_VERSIONS_BYTES);
  if (versions != NULL)
    *versions = (struct key_versions){.created = le_load(stored.data, 8), .modified = le_load(stored.data + 8, 8)};
  return bytes_make(stored.data + KEY_VERSIONS_BYTES, stored.len - KEY_VERSIONS_BYTES);
}

static enum client_reply client_reply_of(const struct apply_result *result) {
  if (result->is_txn && result->ok) return result->succeeded ? CLIENT_REPLY_TXN_THEN : CLIENT_REPLY_TXN_ELSE;
  if (result->is_txn) return CLIENT_REPLY_TXN_FAILED;
  if (result->has_more) return result->more ? CLIENT_REPLY_PREFIX_MORE : CLIENT_REPLY_PREFIX_LAST;
  if (result->ok) return result->has_deleted ? CLIENT_REPLY_DELETED : CLIENT_REPLY_OK;
  if (result->err_code == ERR_CONDITION_FAILED) return CLIENT_REPLY_CONDITION_FAILED;
  if (result->err_code == ERR_TIMEOUT) return CLIENT_REPLY_TAKEN_BACK;
  CHECK(result->err_code == ERR_CAS_FAILED); /* the result bad_request is never stored */
  return CLIENT_REPLY_CAS_FAILED;
}

/* Builds the result of a command. `number` has the same meaning as in struct client_record. */
static struct apply_result client_reply_result(enum client_reply reply, uint64_t number) {
  static const char condition_failed[] =
      "the condition is false; `modified` is the current version of the key (0: the key does not exist)";
  static const char txn_failed[] = "a condition is false; `condition` is its position in `if`, and `modified` is "
                                   "the current version of its key (0: the key does not exist)";
  switch (reply) {
  case CLIENT_REPLY_OK:
    return (struct apply_result){.ok = true, .err_msg = ""};
  case CLIENT_REPLY_DELETED:
    return (struct apply_result){.ok = true, .has_deleted = true, .deleted = number, .err_msg = ""};
  case CLIENT_REPLY_LEASE:
  case CLIENT_REPLY_LEASED_PUT:
    return (struct apply_result){.ok = true, .lease = number, .err_msg = ""};
  case CLIENT_REPLY_PREFIX_MORE:
  case CLIENT_REPLY_PREFIX_LAST:
    return (struct apply_result){.ok = true,
                                 .has_deleted = true,
                                 .deleted = number,
                                 .has_more = true,
                                 .more = reply == CLIENT_REPLY_PREFIX_MORE,
                                 .err_msg = ""};
  case CLIENT_REPLY_CONDITION_FAILED:
    return (struct apply_result){.err_code = ERR_CONDITION_FAILED, .err_msg = condition_failed, .modified = number};
  case CLIENT_REPLY_TXN_THEN:
  case CLIENT_REPLY_TXN_ELSE:
    return (struct apply_result){
        .ok = true, .is_txn = true, .succeeded = reply == CLIENT_REPLY_TXN_THEN, .err_msg = ""};
  case CLIENT_REPLY_TXN_FAILED:
    return (struct apply_result){
        .err_code = ERR_CONDITION_FAILED, .err_msg = txn_failed, .is_txn = true, .modified = number};
  case CLIENT_REPLY_TAKEN_BACK:
    return (struct apply_result){.err_code = ERR_TIMEOUT,
                                 .err_msg = "the last request of this client was a change of the members that the "
                                            "leader has taken back; repeat that request, or use a higher seq"};
  case CLIENT_REPLY_CAS_FAILED:
    break;
  }
  return (struct apply_result){.err_code = ERR_CAS_FAILED,
                               .err_msg = "the current value differs from the expected value"};
}

static struct apply_result client_record_result(const struct client_record *record) {
  struct apply_result result = client_reply_result(record->reply, record->number);
  result.condition = record->condition;
  if (record->reply == CLIENT_REPLY_LEASE) result.ttl_ms = record->lease_ms;
  if (record->reply == CLIENT_REPLY_LEASED_PUT) result.expires_in_ms = record->lease_ms;
  if (result.is_txn && result.ok) result.modified = record->last_index;
  return result;
}

/* ---- states ---- */

struct kvsm_state *kvsm_state_create(void) {
  struct kvsm_state *state = xcalloc(1, sizeof(*state));
  list_init(&state->link);
  state->entries = kvmap_create();
  state->clients = kvmap_create();
  state->by_index = kvmap_create();
  leases_init(&state->leases);
  kvsm_state_set_level(state, 1);
  return state;
}

void kvsm_state_destroy(struct kvsm_state *state) {
  CHECK(state->snapshots_count == 0);
  kvmap_destroy(state->entries);
  kvmap_destroy(state->clients);
  kvmap_destroy(state->by_index);
  leases_deinit(&state->leases);
  buffer_deinit(&state->tokens);
  free(state);
}

/* Frees up to `steps_max` allocations that are no longer needed. If the state is retired and has no snapshots, this
 * includes all its entries. Returns true if there is more to free. */
static bool state_reclaim(struct kvsm_state *state, bool retired, size_t steps_max) {
  struct kvmap *maps[3 + LEASE_MAPS] = {state->entries, state->clients, state->by_index};
  for (int i = 0; i < LEASE_MAPS; i++)
    maps[3 + i] = state->leases.maps[i];
  for (size_t i = 0; i < sizeof(maps) / sizeof(maps[0]); i++) {
    if (!kvmap_reclaimable(maps[i])) continue;
    if (kvmap_reclaim(maps[i], steps_max)) return true;
  }
  if (!retired || state->snapshots_count > 0) return false;
  for (size_t i = 0; i < sizeof(maps) / sizeof(maps[0]); i++) {
    if (kvmap_dismantle(maps[i], steps_max)) return true;
  }
  return false;
}

static struct kvmap *table_map(struct kvsm_state *state, enum state_table table) {
  return table == STATE_ENTRIES ? state->entries : state->clients;
}

static struct hash128 content_hash(enum state_table table, size_t key_bytes, struct bytes value) {
  return hash128_of(kvmap_content(key_bytes, value), (uint64_t)table << 32 | key_bytes);
}

static struct hash128 *table_digest(struct kvsm_state *state, enum state_table table) {
  return table == STATE_ENTRIES ? &state->keys_digest : &state->rest_digest;
}

/* The following two functions change a table, and update its digest. `cursor` and `old` are results of kvmap_find. The
 * stored value is `head` followed by `value`. */

static void state_put(struct kvsm_state *state, enum state_table table, struct kvmap_cursor *cursor, struct bytes old,
                      struct bytes key, struct bytes head, struct bytes value) {
  struct hash128 *digest = table_digest(state, table);
  if (cursor->found) hash128_sub(digest, content_hash(table, key.len, old));
  struct bytes stored = kvmap_put_at(table_map(state, table), cursor, key, head, value);
  hash128_add(digest, content_hash(table, key.len, stored));
}

static void state_delete(struct kvsm_state *state, enum state_table table, struct kvmap_cursor *cursor,
                         struct bytes old, struct bytes key) {
  hash128_sub(table_digest(state, table), content_hash(table, key.len, old));
  kvmap_delete_at(table_map(state, table), cursor);
}

void kvsm_state_append(struct kvsm_state *state, enum state_table table, struct bytes key, struct bytes head,
                       struct bytes value) {
  struct bytes stored = kvmap_append(table_map(state, table), key, head, value);
  hash128_add(table_digest(state, table), content_hash(table, key.len, stored));
}

static struct hash128 members_hash(uint64_t index, const struct members *members) {
  struct buffer encoded = {0};
  buffer_append_le(&encoded, index, 8);
  members_encode(members, &encoded);
  struct hash128 hash = hash128_of(buffer_view(&encoded), UINT64_C(3) << 32);
  buffer_deinit(&encoded);
  return hash;
}

void kvsm_state_set_members(struct kvsm_state *state, uint64_t index, const struct members *members) {
  if (state->members.cluster != 0)
    hash128_sub(&state->rest_digest, members_hash(state->members_index, &state->members));
  state->members = *members;
  state->members_index = index;
  hash128_add(&state->rest_digest, members_hash(index, members));
}

static struct hash128 level_hash(uint32_t level) {
  uint8_t encoded[4];
  le_store(encoded, level, sizeof encoded);
  return hash128_of(bytes_make(encoded, sizeof encoded), UINT64_C(4) << 32);
}

void kvsm_state_set_level(struct kvsm_state *state, uint32_t level) {
  if (state->level != 0) hash128_sub(&state->rest_digest, level_hash(state->level));
  state->level = level;
  hash128_add(&state->rest_digest, level_hash(level));
}

static struct hash128 tokens_hash(const struct kvsm_state *state) {
  struct buffer encoded = {0};
  buffer_append_le(&encoded, state->tokens_index, 8);
  buffer_append_bytes(&encoded, buffer_view(&state->tokens));
  struct hash128 hash = hash128_of(buffer_view(&encoded), UINT64_C(8) << 32);
  buffer_deinit(&encoded);
  return hash;
}

void kvsm_state_set_tokens(struct kvsm_state *state, uint64_t index, struct bytes list) {
  if (state->tokens_index != 0) hash128_sub(&state->rest_digest, tokens_hash(state));
  buffer_clear(&state->tokens);
  buffer_append_bytes(&state->tokens, list);
  state->tokens_index = index;
  hash128_add(&state->rest_digest, tokens_hash(state));
}

struct hash128 kvsm_state_digest(const struct kvsm_state *state) {
  struct hash128 digest = state->keys_digest;
  hash128_add(&digest, state->rest_digest);
  hash128_add(&digest, state->leases.digest);
  return digest;
}

struct bytes kvsm_index_key(uint64_t index, uint8_t out[INDEX_KEY_BYTES]) {
  for (int i = 0; i < INDEX_KEY_BYTES; i++)
    out[i] = (uint8_t)(index >> (8 * (INDEX_KEY_BYTES - 1 - i)));
  return bytes_make(out, INDEX_KEY_BYTES);
}

/* ---- the machine ---- */

enum {
  PART_ITEMS = 512,          /* maximum number of items of a batch that are handled in one part */
  RESULTS_KEEP_BYTES = 65536 /* maximum capacity that kvsm.results keeps for the next command */
};

/* The progress of a command that is applied in parts. A batch or a transaction goes through these phases:
 *   1. All items are validated.
 *   2. The conditions are checked (transactions only).
 *   3. The items are executed. */
struct parts {
  uint64_t index;         /* log index of the command; 0: no command is being applied */
  size_t validated_bytes; /* size of the items that were validated */
  size_t decided_bytes;   /* size of the items whose conditions were checked */
  size_t executed_bytes;  /* size of the items that were executed */
  uint64_t deleted;
  uint32_t conditions;    /* number of conditions that were true, up to the first false one */
  bool has_failed;        /* a condition is false */
  uint64_t modified;      /* version of the key in the last checked condition */
  size_t read_bytes;      /* size of the values in kvsm.results */
  uint64_t lease;         /* the lease whose keys are being deleted in several parts; 0: none */
  uint64_t lease_numbers; /* how many lease numbers were used or skipped for items with a TTL */
  /* For each branch of a transaction (TXN_THEN, TXN_ELSE): the error message if the key of an item cannot be attached
   * to its lease, or NULL. A batch uses TXN_THEN. */
  const char *lease_faults[TXN_PARTS];
  struct kvsm_view *before; /* the state before the command, for readers while the command is executed */
  struct kvsm_stats stats;  /* statistics of the state before the command */
};

struct kvsm {
  pthread_mutex_t mutex;    /* protects all members below */
  struct kvsm_state *state; /* owned */
  struct list retired;      /* replaced states, owned, oldest first */
  struct kvsm_view *view;   /* the newest view, while it is in use; NULL: none */
  struct parts parts;
  struct buffer results; /* the encoded results of the last transaction */
  uint64_t clients_max;
  uint64_t leases_ended;
};

static struct kvsm_state *retired_state(struct list *link) {
  return (struct kvsm_state *)link; /* `link` is the first member */
}

static void end_parts(struct kvsm *sm);

struct kvsm *kvsm_create(void) {
  struct kvsm *sm = xcalloc(1, sizeof(*sm));
  CHECK(pthread_mutex_init(&sm->mutex, NULL) == 0);
  sm->state = kvsm_state_create();
  list_init(&sm->retired);
  sm->clients_max = DEDUPE_CLIENTS_MAX;
  return sm;
}

void kvsm_destroy(struct kvsm *sm) {
  end_parts(sm);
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
  CHECK(sm->state->history == NULL && sm->state->last_applied == 0);
  sm->state->history = history_create(bytes_max);
  mutex_unlock(&sm->mutex);
}

const struct history *kvsm_history(struct kvsm *sm) {
  mutex_lock(&sm->mutex);
  const struct history *history = sm->state->history;
  mutex_unlock(&sm->mutex);
  return history;
}

/* ---- views ---- */

struct kvsm_view {
  struct kvsm_state *state; /* the state from which the snapshot was taken */
  struct kvmap_snapshot *entries;
  struct leases_snapshot leases;
  uint64_t index;
  uint64_t kept_bytes; /* kvmap_kept_bytes when the view was taken */
  size_t users;
};

static struct kvsm_view *take_view(struct kvsm *sm) {
  struct kvsm_state *state = sm->state;
  struct kvsm_view *view = sm->view;
  if (view == NULL || view->state != state || view->index != state->last_applied) {
    view = xmalloc(sizeof *view);
    *view = (struct kvsm_view){.state = state,
                               .kept_bytes = kvmap_kept_bytes(state->entries),
                               .entries = kvmap_snapshot_take(state->entries),
                               .leases = leases_snapshot_take(&state->leases),
                               .index = state->last_applied};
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

void kvsm_view_release(struct kvsm *sm, struct kvsm_view *view) {
  mutex_lock(&sm->mutex);
  release_view(sm, view);
  mutex_unlock(&sm->mutex);
}

uint64_t kvsm_view_index(const struct kvsm_view *view) {
  return view->index;
}

uint64_t kvsm_view_bytes(struct kvsm *sm, const struct kvsm_view *view) {
  mutex_lock(&sm->mutex);
  uint64_t bytes = kvmap_kept_bytes(view->state->entries) - view->kept_bytes;
  mutex_unlock(&sm->mutex);
  return bytes;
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

static bool has_prefix(struct bytes key, struct bytes prefix) {
  return key.len >= prefix.len && (prefix.len == 0 || memcmp(key.data, prefix.data, prefix.len) == 0);
}

/* Reads the next entry whose key is greater than `after`. Returns false if there is no such entry, or if its key does
 * not start with `prefix`. */
static bool scan_next(struct kvmap_cursor *cursor, struct bytes prefix, struct bytes after, struct bytes *key,
                      struct bytes *value) {
  do {
    if (!kvmap_next(cursor, key, value)) return false;
  } while (after.len > 0 && bytes_compare(*key, after) <= 0);
  return has_prefix(*key, prefix);
}

static void find_next(struct kvsm_scan *scan, struct bytes after) {
  struct bytes stored;
  scan->more = scan_next(&scan->cursor, scan->prefix, after, &scan->key, &stored);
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

static void get_stats(const struct kvsm_state *state, struct kvsm_stats *out) {
  *out = (struct kvsm_stats){
      .last_applied = state->last_applied,
      .keys = kvmap_count(state->entries),
      .clients = kvmap_count(state->clients),
      .bytes = kvmap_bytes(state->entries) - kvmap_count(state->entries) * KEY_VERSIONS_BYTES,
      .level = state->level,
      .digest = kvsm_state_digest(state),
      .keys_digest = state->keys_digest,
  };
}

/* ---- apply ---- */

/* Writes a key, and updates its versions and its lease (0: none). `cursor` and `old` are results of kvmap_find. */
static void write_key(struct kvsm_state *state, uint64_t index, struct kvmap_cursor *cursor, struct bytes old,
                      struct bytes key, struct bytes value, uint64_t lease) {
  struct key_versions versions = {.created = index};
  uint8_t head[KEY_VERSIONS_BYTES];
  if (cursor->found) key_versions_split(old, &versions);
  versions.modified = index;
  key_versions_encode(versions, head);
  state_put(state, STATE_ENTRIES, cursor, old, key, bytes_make(head, sizeof head), value);
  if (state->history != NULL)
    history_add(state->history,
                &(struct change){.kind = CHANGE_PUT, .created = versions.created, .key = key, .value = value});
  if (leases_of_key(&state->leases, key) == lease) return;
  leases_detach(&state->leases, key);
  if (lease != 0) leases_attach(&state->leases, lease, key);
}

static void put_key(struct kvsm_state *state, uint64_t index, struct bytes key, struct bytes value, uint64_t lease) {
  struct kvmap_cursor cursor;
  struct bytes old = {0};
  kvmap_find(state->entries, key, &cursor, &old);
  write_key(state, index, &cursor, old, key, value, lease);
}

/* Deletes a key, if it exists. `kind` is CHANGE_DELETE or CHANGE_EXPIRE. Returns the number of deleted keys. */
static uint64_t delete_key(struct kvsm_state *state, struct bytes key, enum change_kind kind) {
  struct kvmap_cursor cursor;
  struct bytes old;
  if (!kvmap_find(state->entries, key, &cursor, &old)) return 0;
  state_delete(state, STATE_ENTRIES, &cursor, old, key);
  if (state->history != NULL) history_add(state->history, &(struct change){.kind = kind, .key = key});
  leases_detach(&state->leases, key);
  return 1;
}

/* If the current value equals the expected value, writes the new value and returns true. A missing key counts as an
 * empty value. */
static bool compare_and_swap(struct kvsm_state *state, uint64_t index, const struct command *command) {
  struct kvmap_cursor cursor;
  struct bytes old = {0};
  bool found = kvmap_find(state->entries, command->key, &cursor, &old);
  if (!bytes_equal(found ? key_versions_split(old, NULL) : no_bytes, command->expected)) return false;
  write_key(state, index, &cursor, old, command->key, command->value, 0);
  return true;
}

/* Returns the number of an item's lease. If the item has a TTL, grants a new lease first. */
static uint64_t grant_item(struct kvsm *sm, uint64_t index, const struct command *command, uint64_t lease) {
  if (lease < LEASE_NEW) return lease;
  if (lease == LEASE_SHARED) return index; /* execute_part has granted it */
  uint64_t id = index;
  while (sm->parts.lease_numbers++ > 0) {
    id = LEASE_FURTHER + (index * LEASE_STEP + sm->parts.lease_numbers) % LEASE_FURTHER;
    if (!leases_find(&sm->state->leases, id, NULL)) break;
  }
  leases_grant(&sm->state->leases, id, lease - LEASE_NEW, true, command_lease_owner(command));
  return id;
}

/* Executes up to PART_ITEMS items of a batch. */
static void execute_items(struct kvsm *sm, uint64_t index, const struct command *command, struct bytes *rest) {
  enum op_type op = command->op;
  struct bytes key, value;
  for (uint32_t i = 0; i < PART_ITEMS; i++) {
    uint64_t lease = command_item_lease(op, *rest);
    if (!command_next_item(op, rest, &key, &value)) break;
    if (op == OP_BATCH_DELETE)
      sm->parts.deleted += delete_key(sm->state, key, CHANGE_DELETE);
    else
      put_key(sm->state, index, key, value, grant_item(sm, index, command, lease));
  }
}

static struct apply_result batch_result(enum op_type op, uint64_t deleted) {
  return client_reply_result(op == OP_BATCH_DELETE ? CLIENT_REPLY_DELETED : CLIENT_REPLY_OK, deleted);
}

/* ---- leases ---- */

static const char lease_is_missing[] = "lease: does not exist; it may have expired or been released";

static struct apply_result lease_failure(const char *fault) {
  return (struct apply_result){.err_code = fault == lease_is_missing ? ERR_LEASE_NOT_FOUND : ERR_BAD_REQUEST,
                               .err_msg = fault};
}

/* Finds a lease that the access token of this command may use. The node that received the request also checks the
 * owner, but it cannot do so for a lease that does not exist yet. */
static bool find_lease(const struct kvsm_state *state, const struct command *command, uint64_t id, struct lease *out) {
  uint64_t owner = command_lease_owner(command);
  return leases_find(&state->leases, id, out) && (owner == 0 || out->owner == owner);
}

/* Returns an error message if the key cannot be attached to this lease; otherwise NULL. */
static const char *lease_fault(const struct kvsm_state *state, const struct command *command, uint64_t id,
                               struct bytes key) {
  struct lease lease;
  if (id == 0) return NULL;
  if (!find_lease(state, command, id, &lease)) return lease_is_missing;
  if (lease.keys < LEASE_KEYS_MAX || leases_of_key(&state->leases, key) == id) return NULL;
  return "lease: has 100000 keys, the maximum; use another lease";
}

/* Checks the leases of the next PART_ITEMS items. */
static void check_item_leases(struct parts *parts, const struct kvsm_state *state, const struct command *command,
                              struct bytes rest) {
  enum op_type op = command->op;
  struct txn_item item = {.part = TXN_THEN};
  for (uint32_t i = 0; i < PART_ITEMS; i++) {
    if (op != OP_TXN) item.lease = command_item_lease(op, rest);
    if (op == OP_TXN ? !txn_next_item(&rest, &item) : !command_next_item(op, &rest, &item.key, &item.value)) return;
    bool is_new = item.lease == LEASE_SHARED ? command->ttl_ms != 0 : item.lease >= LEASE_NEW;
    if (is_new || parts->lease_faults[item.part] != NULL) continue;
    parts->lease_faults[item.part] = lease_fault(state, command, item.lease, item.key);
  }
}

/* Deletes up to PART_ITEMS keys of a lease. Returns true if the lease has no keys left, and has ended. */
static bool end_lease_part(struct kvsm *sm, uint64_t id, enum change_kind kind) {
  struct kvsm_state *state = sm->state;
  struct buffer copy = {0}; /* a copy of `key`, because delete_key frees the memory of `key` */
  struct bytes key;
  for (int i = 0; i < PART_ITEMS && leases_first_key(&state->leases, id, &key); i++) {
    buffer_clear(&copy);
    buffer_append_bytes(&copy, key);
    sm->parts.deleted += delete_key(state, buffer_view(&copy), kind);
  }
  buffer_deinit(&copy);
  if (leases_first_key(&state->leases, id, &key)) return false;
  leases_remove(&state->leases, id);
  return true;
}

/* Ends leases whose deadline has passed, earliest deadline first. Stops after about PART_ITEMS leases and keys in
 * total, and returns 0.
 *
 * Exception: if the first expired lease has more than PART_ITEMS keys, this function ends no lease and returns the id
 * of that lease. The caller must then end it with end_lease_part. */
static uint64_t end_due_leases(struct kvsm *sm) {
  struct leases *leases = &sm->state->leases;
  struct lease lease;
  uint64_t id, deadline_ms;
  for (uint64_t work = 0; work < PART_ITEMS; work += lease.keys + 1) {
    if (!leases_first(leases, &id, &deadline_ms) || deadline_ms >= leases->time_ms) return 0;
    CHECK(leases_find(leases, id, &lease));
    if (work > 0 && work + lease.keys > PART_ITEMS) return 0;
    sm->leases_ended++;
    if (lease.keys > PART_ITEMS) return id;
    CHECK(end_lease_part(sm, id, CHANGE_EXPIRE));
  }
  return 0;
}

/* Reads a key. The value is borrowed until the state changes. If the key does not exist, the versions are 0. */
static struct bytes read_key(struct kvsm_state *state, struct bytes key, struct key_versions *versions) {
  struct bytes stored;
  *versions = (struct key_versions){0};
  return kvmap_get(state->entries, key, &stored) ? key_versions_split(stored, versions) : no_bytes;
}

/* Returns whether a condition is true. Only CONDITION_VALUE uses `expected`. Sets *modified to the version of the
 * key; 0: the key does not exist. */
static bool is_true(struct kvsm_state *state, struct condition condition, struct bytes key, struct bytes expected,
                    uint64_t *modified) {
  struct key_versions versions;
  struct bytes value = read_key(state, key, &versions);
  *modified = versions.modified;
  switch (condition.type) {
  case CONDITION_NONE:
    return true;
  case CONDITION_EXISTS:
    return versions.modified > 0;
  case CONDITION_MODIFIED:
    return versions.modified == condition.index;
  case CONDITION_CREATED:
    return versions.created == condition.index;
  case CONDITION_VALUE:
    return versions.modified > 0 && bytes_equal(value, expected);
  }
  return false;
}

/* Executes a command that never needs more than one part. */
static struct apply_result execute(struct kvsm_state *state, uint64_t index, const struct command *command) {
  struct members members;
  struct lease lease;
  struct leases *leases = &state->leases;
  const char *fault = command->op == OP_PUT ? lease_fault(state, command, command->lease, command->key) : NULL;
  if (fault != NULL) return lease_failure(fault);
  if (command->condition.type != CONDITION_NONE && command->op != OP_TOKENS) {
    uint64_t modified;
    if (!is_true(state, command->condition, command->key, no_bytes, &modified))
      return client_reply_result(CLIENT_REPLY_CONDITION_FAILED, modified);
  }
  switch (command->op) {
  case OP_PUT:
    if (command->ttl_ms != 0) leases_grant(leases, index, command->ttl_ms, true, command_lease_owner(command));
    put_key(state, index, command->key, command->value, command->ttl_ms != 0 ? index : command->lease);
    return client_reply_result(CLIENT_REPLY_OK, 0);
  case OP_DELETE:
    return client_reply_result(CLIENT_REPLY_DELETED, delete_key(state, command->key, CHANGE_DELETE));
  case OP_CAS:
    return client_reply_result(compare_and_swap(state, index, command) ? CLIENT_REPLY_OK : CLIENT_REPLY_CAS_FAILED, 0);
  case OP_MEMBERS:
    CHECK(members_decode(command->value, &members) == STATUS_OK); /* command_decode has validated the value */
    kvsm_state_set_members(state, index, &members);
    return client_reply_result(CLIENT_REPLY_OK, 0);
  case OP_LEVEL: /* two leaders can propose the same level; the level never decreases */
    if (command->level > state->level) kvsm_state_set_level(state, (uint32_t)command->level);
    return client_reply_result(CLIENT_REPLY_OK, 0);
  case OP_LEASE:
    leases_grant(leases, index, command->ttl_ms, false, command_lease_owner(command));
    return client_reply_result(CLIENT_REPLY_OK, 0);
  case OP_RENEW:
    if (!find_lease(state, command, command->lease, &lease)) return lease_failure(lease_is_missing);
    CHECK(leases_renew(leases, command->lease));
    return client_reply_result(CLIENT_REPLY_OK, 0);
  case OP_TOKENS:
    if (command->condition.index != state->tokens_index)
      return (struct apply_result){.err_code = ERR_CHANGE_IN_PROGRESS,
                                   .err_msg = "another request changed the tokens at the same time; try again"};
    kvsm_state_set_tokens(state, index, command->value);
    return client_reply_result(CLIENT_REPLY_OK, 0);
  case OP_TIME:
  case OP_RELEASE:
  case OP_DELETE_PREFIX:
  case OP_BATCH_PUT:
  case OP_BATCH_DELETE:
  case OP_TXN:
  case OP_BATCH_PUT_LEASED:
  case OP_TYPES:
    break;
  }
  return (struct apply_result){.err_code = ERR_BAD_REQUEST, .err_msg = "op: unknown"};
}

/* ---- the last request of each client ---- */

static void forget_oldest_client(struct kvsm_state *state) {
  struct kvmap_cursor oldest, client;
  struct bytes index, client_id, record;
  kvmap_seek(state->by_index, no_bytes, &oldest);
  CHECK(kvmap_next(&oldest, &index, &client_id));
  CHECK(kvmap_find(state->clients, client_id, &client, &record));
  state_delete(state, STATE_CLIENTS, &client, record, client_id);
  kvmap_delete(state->by_index, index);
}

/* Returns whether client records include leases. Program versions with command level 2 support leases, but do not store
 * them in client records. A cluster at level 2 can have members that run such a version, and all members must store
 * identical records. */
static bool records_have_leases(const struct kvsm_state *state) {
  return state->level != 2;
}

/* Stores the last request of a client. `client` is the key of the client; `cursor` and `old` are the results of
 * kvmap_find for this key. */
static void remember(struct kvsm *sm, struct kvmap_cursor *cursor, struct bytes old, struct bytes client,
                     uint64_t index, const struct command *command, const struct apply_result *result) {
  struct kvsm_state *state = sm->state;
  uint8_t index_key[INDEX_KEY_BYTES];
  if (cursor->found) {
    uint64_t old_index = client_record_decode(old).last_index;
    CHECK(kvmap_delete(state->by_index, kvsm_index_key(old_index, index_key)));
  }
  struct client_record record = {.last_seq = command->seq,
                                 .last_index = index,
                                 .reply = client_reply_of(result),
                                 .number = result->ok ? result->deleted : result->modified,
                                 .condition = result->condition};
  if (result->lease != 0 && records_have_leases(state)) {
    record.reply = command->op == OP_PUT ? CLIENT_REPLY_LEASED_PUT : CLIENT_REPLY_LEASE;
    record.number = result->lease;
    record.lease_ms = command->op == OP_PUT ? result->expires_in_ms : result->ttl_ms;
  }
  uint8_t encoded[CLIENT_RECORD_BYTES_MAX];
  state_put(state, STATE_CLIENTS, cursor, old, client, no_bytes, client_record_encode(&record, encoded));
  kvmap_append(state->by_index, kvsm_index_key(record.last_index, index_key), no_bytes, client);
  while (kvmap_count(state->clients) > sm->clients_max)
    forget_oldest_client(state);
}

static bool has_used_seq(const struct client_record *record, uint64_t seq) {
  return record->last_seq > seq || (record->last_seq == seq && record->reply != CLIENT_REPLY_TAKEN_BACK);
}

/* Completes the result of a successful command that was applied at `index`:
 *   - For a put, a cas or a transaction, sets `modified` to `index`.
 *   - If the command grants, renews or attaches a lease, sets `lease`.
 *   - For OP_LEASE, sets `ttl_ms`. */
static void complete_result(struct apply_result *result, const struct command *command, uint64_t index) {
  if (!result->ok) return;
  if (command->op == OP_PUT || command->op == OP_CAS || result->is_txn) result->modified = index;
  if (command->op != OP_RELEASE) result->lease = command->ttl_ms != 0 ? index : command->lease;
  if (command->op == OP_LEASE) result->ttl_ms = command->ttl_ms;
}

/* If the result has a lease, sets one more field:
 *   - For OP_LEASE and OP_RENEW: `ttl_ms`, the TTL of the lease.
 *   - For other commands: `expires_in_ms`, the time until the deadline of the lease. */
static void add_lease_time(struct apply_result *result, const struct command *command, const struct leases *leases) {
  struct lease lease;
  if (result->lease == 0 || !leases_find(leases, result->lease, &lease)) return;
  if (command->op == OP_RENEW || command->op == OP_LEASE)
    result->ttl_ms = lease.ttl_ms;
  else
    result->expires_in_ms = lease_rest_ms(leases->time_ms, lease.deadline_ms);
}

/* Returns the result that is stored in `record`. `command` may differ from the command that produced this result. */
static struct apply_result replay(const struct kvsm_state *state, const struct client_record *record,
                                  const struct command *command) {
  struct apply_result result = client_record_result(record);
  result.replay = command->seq == record->last_seq ? REPLAY_SAME : REPLAY_OLDER;
  if (result.replay == REPLAY_OLDER) return result;
  bool has_written = record->reply == CLIENT_REPLY_OK || record->reply == CLIENT_REPLY_LEASED_PUT;
  if (has_written && (command->op == OP_PUT || command->op == OP_CAS)) result.modified = record->last_index;
  /* Level 2 did not store the lease in a client record, and such records remain after an upgrade. */
  bool has_granted = command->ttl_ms != 0 && leases_find(&state->leases, record->last_index, NULL);
  if (record->reply == CLIENT_REPLY_OK && (has_granted || !records_have_leases(state)))
    complete_result(&result, command, record->last_index);
  return result;
}

/* ---- large batches in parts ---- */

static struct bytes bytes_from(struct bytes items, size_t at) {
  return bytes_make(items.data + at, items.len - at);
}

/* Validates up to PART_ITEMS items. Returns true after the last item, or after an invalid item. If an item is invalid,
 * *fault is the error message. */
static bool validate_part(struct parts *parts, const struct kvsm_state *state, const struct command *command,
                          const char **fault) {
  struct bytes rest = bytes_from(command->items, parts->validated_bytes);
  *fault = parts->index == 0 ? command_validate_head(command) : NULL;
  if (*fault == NULL && (command->op == OP_BATCH_PUT_LEASED || command->op == OP_TXN))
    check_item_leases(parts, state, command, rest);
  if (*fault == NULL && rest.len > 0) *fault = command_validate_items(command->op, &rest, PART_ITEMS);
  parts->validated_bytes = command->items.len - rest.len;
  return *fault != NULL || rest.len == 0;
}

/* Checks the conditions among the next items of a transaction, up to the first false condition. Returns false if
 * there are more items to check. */
static bool decide_part(struct kvsm *sm, const struct command *command) {
  struct parts *parts = &sm->parts;
  struct bytes rest = bytes_from(command->items, parts->decided_bytes);
  struct txn_item item;
  for (uint32_t i = 0; i < PART_ITEMS && !parts->has_failed && txn_next_item(&rest, &item); i++) {
    if (item.part != TXN_IF) continue;
    parts->has_failed = !is_true(sm->state, item.condition, item.key, item.value, &parts->modified);
    if (!parts->has_failed) parts->conditions++;
  }
  parts->decided_bytes = command->items.len - rest.len;
  return parts->has_failed || rest.len == 0;
}

/* Sets the members of `versions` that describe the current lease of the key. */
static void add_current_lease(const struct leases *leases, struct bytes key, struct key_versions *versions) {
  struct lease lease;
  versions->lease = leases_of_key(leases, key);
  if (versions->lease != 0 && leases_find(leases, versions->lease, &lease))
    versions->expires_in_ms = lease_rest_ms(leases->time_ms, lease.deadline_ms);
}

/* Reads a key for a transaction. Omits the value if it would make the results of the transaction too large. */
static struct txn_result txn_get(struct kvsm *sm, struct bytes key) {
  struct parts *parts = &sm->parts;
  struct key_versions versions;
  struct txn_result result = {.op = TXN_GET, .value = read_key(sm->state, key, &versions)};
  result.number = versions.modified;
  if (parts->read_bytes > 0 && result.value.len > 0 && parts->read_bytes + result.value.len > TXN_READ_BYTES_MAX) {
    result.is_omitted = true;
    result.value = no_bytes;
  }
  parts->read_bytes += result.value.len;
  return result;
}

static void execute_txn_items(struct kvsm *sm, uint64_t index, const struct command *command, struct bytes *rest) {
  enum txn_part branch = sm->parts.has_failed ? TXN_ELSE : TXN_THEN;
  struct txn_item item;
  for (uint32_t i = 0; i < PART_ITEMS && txn_next_item(rest, &item); i++) {
    if (item.part != branch) continue;
    struct txn_result result = {.op = item.op, .number = index};
    if (item.op == TXN_PUT) put_key(sm->state, index, item.key, item.value, grant_item(sm, index, command, item.lease));
    if (item.op == TXN_DELETE) result.number = delete_key(sm->state, item.key, CHANGE_DELETE);
    if (item.op == TXN_GET) result = txn_get(sm, item.key);
    if (item.op != TXN_DELETE) {
      struct key_versions versions = {0};
      add_current_lease(&sm->state->leases, item.key, &versions);
      result.lease = versions.lease;
      result.expires_in_ms = versions.expires_in_ms;
    }
    txn_append_result(&sm->results, &result);
  }
}

static struct apply_result txn_result(const struct kvsm *sm, const struct command *command) {
  const struct parts *parts = &sm->parts;
  struct apply_result result = client_reply_result(CLIENT_REPLY_TXN_THEN, 0);
  if (parts->has_failed && !command->has_else) {
    result = client_reply_result(CLIENT_REPLY_TXN_FAILED, parts->modified);
    result.condition = parts->conditions;
    return result;
  }
  result.succeeded = !parts->has_failed;
  result.has_results = true;
  result.results = buffer_view(&sm->results);
  return result;
}

/* Takes a view of the state before a multi-part command changes it. Readers see this view until the command is
 * complete. */
static void keep_before(struct kvsm *sm) {
  if (sm->parts.before != NULL) return;
  get_stats(sm->state, &sm->parts.stats);
  sm->parts.before = take_view(sm);
}

/* Executes the next part of a command that ends leases. Returns false if there are more parts. */
static bool execute_ending(struct kvsm *sm, const struct command *command, struct apply_result *result) {
  struct kvsm_state *state = sm->state;
  struct parts *parts = &sm->parts;
  struct lease lease;
  uint64_t id = command->lease, deadline_ms;
  bool ends = command->op == OP_RELEASE || (leases_first(&state->leases, &id, &deadline_ms) &&
                                            deadline_ms < state->leases.time_ms + command->elapsed_ms);
  if (ends && leases_find(&state->leases, id, &lease) && lease.keys > PART_ITEMS) keep_before(sm);
  if (parts->lease == 0 && command->op == OP_TIME) {
    leases_advance(&state->leases, command->elapsed_ms);
    parts->lease = end_due_leases(sm);
  } else if (parts->lease == 0) {
    if (!find_lease(state, command, command->lease, &lease)) {
      *result = lease_failure(lease_is_missing);
      return true;
    }
    parts->lease = command->lease;
  }
  enum change_kind kind = command->op == OP_TIME ? CHANGE_EXPIRE : CHANGE_DELETE;
  if (parts->lease != 0 && !end_lease_part(sm, parts->lease, kind)) return false;
  *result = client_reply_result(command->op == OP_RELEASE ? CLIENT_REPLY_DELETED : CLIENT_REPLY_OK, parts->deleted);
  return true;
}

/* Counts the keys that start with `prefix`. Stops counting at `max`. */
static uint64_t count_prefix(struct kvsm_state *state, struct bytes prefix, uint64_t max) {
  struct kvmap_cursor cursor;
  struct bytes key, value;
  uint64_t count = 0;
  kvmap_seek(state->entries, prefix, &cursor);
  while (count < max && scan_next(&cursor, prefix, no_bytes, &key, &value))
    count++;
  return count;
}

/* Deletes up to PART_ITEMS keys for OP_DELETE_PREFIX. Returns true when the command is complete. */
static bool delete_prefix_part(struct kvsm *sm, const struct command *command, struct apply_result *result) {
  struct kvsm_state *state = sm->state;
  struct parts *parts = &sm->parts;
  struct buffer copy = {0}; /* a copy of the found key, because delete_key frees the original */
  struct kvmap_cursor cursor;
  struct bytes key, value;
  uint64_t rest = command->limit - parts->deleted;
  uint64_t count = count_prefix(state, command->key, rest < PART_ITEMS ? rest + 1 : PART_ITEMS + 1);
  bool is_last = rest <= PART_ITEMS || count <= PART_ITEMS, more = count > rest;
  if (!is_last) keep_before(sm);
  for (uint64_t i = 0; i < PART_ITEMS && i < rest && i < count; i++) {
    kvmap_seek(state->entries, command->key, &cursor);
    CHECK(kvmap_next(&cursor, &key, &value));
    buffer_clear(&copy);
    buffer_append_bytes(&copy, key);
    parts->deleted += delete_key(state, buffer_view(&copy), CHANGE_DELETE);
  }
  buffer_deinit(&copy);
  *result = client_reply_result(more ? CLIENT_REPLY_PREFIX_MORE : CLIENT_REPLY_PREFIX_LAST, parts->deleted);
  return is_last;
}

static bool execute_part(struct kvsm *sm, uint64_t index, const struct command *command, struct apply_result *result) {
  struct parts *parts = &sm->parts;
  if (command->op == OP_TIME || command->op == OP_RELEASE) return execute_ending(sm, command, result);
  if (command->op == OP_DELETE_PREFIX) return delete_prefix_part(sm, command, result);
  if (command->items_count == 0) {
    *result = execute(sm->state, index, command);
    return true;
  }
  if (command->op == OP_TXN) {
    if (!parts->has_failed && !decide_part(sm, command)) return false;
    if (parts->has_failed && !command->has_else) {
      *result = txn_result(sm, command);
      return true;
    }
  }
  const char *lease_fault = parts->lease_faults[parts->has_failed ? TXN_ELSE : TXN_THEN];
  if (lease_fault != NULL) {
    *result = lease_failure(lease_fault);
    return true;
  }
  if (command->items_count > PART_ITEMS) keep_before(sm);
  if (parts->executed_bytes == 0 && command->ttl_ms != 0) grant_item(sm, index, command, LEASE_NEW + command->ttl_ms);
  struct bytes rest = bytes_from(command->items, parts->executed_bytes);
  if (command->op == OP_TXN)
    execute_txn_items(sm, index, command, &rest);
  else
    execute_items(sm, index, command, &rest);
  parts->executed_bytes = command->items.len - rest.len;
  *result = command->op == OP_TXN ? txn_result(sm, command) : batch_result(command->op, parts->deleted);
  return rest.len == 0;
}

static bool apply_part(struct kvsm *sm, uint64_t index, const struct command *command, struct apply_result *result) {
  const char *fault;
  struct kvmap_cursor cursor;
  struct bytes old = {0};
  bool is_deduped = command->client_id.len > 0 && command->seq > 0;
  if (!validate_part(&sm->parts, sm->state, command, &fault)) return false;
  if (fault != NULL) {
    *result = (struct apply_result){.err_code = ERR_BAD_REQUEST, .err_msg = fault};
    return true;
  }
  uint8_t client_key[CLIENT_KEY_BYTES_MAX];
  struct bytes client = client_key_encode(command->client_id, command->token, client_key);
  if (is_deduped && kvmap_find(sm->state->clients, client, &cursor, &old)) {
    struct client_record record = client_record_decode(old);
    if (has_used_seq(&record, command->seq) && command->op == OP_MEMBERS) { /* see types/command.h */
      bool takes_back = record.last_seq == command->seq && record.last_index == sm->state->members_index;
      *result = execute(sm->state, index, command);
      if (takes_back)
        remember(sm, &cursor, old, client, index, command, &(struct apply_result){.err_code = ERR_TIMEOUT});
      return true;
    }
    if (has_used_seq(&record, command->seq)) {
      *result = replay(sm->state, &record, command);
      return true;
    }
  }
  if (!execute_part(sm, index, command, result)) return false;
  leases_settle(&sm->state->leases);
  complete_result(result, command, index);
  add_lease_time(result, command, &sm->state->leases);
  bool is_kept = result->err_code != ERR_BAD_REQUEST && result->err_code != ERR_LEASE_NOT_FOUND &&
                 result->err_code != ERR_CHANGE_IN_PROGRESS;
  if (is_deduped && is_kept) remember(sm, &cursor, old, client, index, command, result);
  return true;
}

static void end_parts(struct kvsm *sm) {
  if (sm->parts.before != NULL) release_view(sm, sm->parts.before);
  sm->parts = (struct parts){0};
}

static void set_last_applied(struct kvsm_state *state, uint64_t index) {
  state->last_applied = index;
  if (state->history != NULL) history_commit(state->history, index);
}

bool kvsm_apply_part(struct kvsm *sm, uint64_t index, const struct command *command, struct apply_result *result) {
  mutex_lock(&sm->mutex);
  CHECK(index > sm->state->last_applied && (sm->parts.index == 0 || sm->parts.index == index));
  if (sm->parts.index == 0) buffer_shrink(&sm->results, RESULTS_KEEP_BYTES);
  bool done = apply_part(sm, index, command, result);
  sm->parts.index = index;
  if (done) {
    end_parts(sm);
    set_last_applied(sm->state, index);
  }
  mutex_unlock(&sm->mutex);
  return done;
}

struct apply_result kvsm_apply(struct kvsm *sm, uint64_t index, const struct command *command) {
  struct apply_result result;
  while (!kvsm_apply_part(sm, index, command, &result))
    continue;
  return result;
}

bool kvsm_is_applying(struct kvsm *sm) {
  mutex_lock(&sm->mutex);
  bool is_applying = sm->parts.index > 0;
  mutex_unlock(&sm->mutex);
  return is_applying;
}

void kvsm_apply_noop(struct kvsm *sm, uint64_t index) {
  mutex_lock(&sm->mutex);
  CHECK(index > sm->state->last_applied && sm->parts.index == 0);
  set_last_applied(sm->state, index);
  mutex_unlock(&sm->mutex);
}

bool kvsm_get(struct kvsm *sm, struct bytes key, struct buffer *out, struct key_versions *versions) {
  struct bytes stored;
  mutex_lock(&sm->mutex);
  const struct kvsm_view *before = sm->parts.before;
  bool found =
      before != NULL ? kvmap_snapshot_get(before->entries, key, &stored) : kvmap_get(sm->state->entries, key, &stored);
  if (found) buffer_append_bytes(out, key_versions_split(stored, versions));
  if (found && versions != NULL && before != NULL) {
    add_lease(before, key, versions);
  } else if (found && versions != NULL) {
    add_current_lease(&sm->state->leases, key, versions);
  }
  mutex_unlock(&sm->mutex);
  return found;
}

bool kvsm_clients(struct kvsm *sm, struct bytes prefix, size_t limit, kvsm_found_client *found, void *context) {
  struct kvmap_cursor cursor;
  struct bytes id, encoded;
  mutex_lock(&sm->mutex);
  kvmap_seek(sm->state->clients, prefix, &cursor);
  bool more = scan_next(&cursor, prefix, no_bytes, &id, &encoded);
  for (size_t count = 0; more && count < limit; count++) {
    struct client_record record = client_record_decode(encoded);
    uint64_t token;
    struct bytes client_id = client_key_decode(id, &token);
    found(context, &(struct kvsm_client){.client_id = client_id,
                                         .token = token,
                                         .last_seq = record.last_seq,
                                         .last_index = record.last_index,
                                         .reply = client_record_result(&record)});
    more = scan_next(&cursor, prefix, no_bytes, &id, &encoded);
  }
  mutex_unlock(&sm->mutex);
  return more;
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
  bool exists = leases_find(&sm->state->leases, lease, &found);
  if (exists)
    *out = (struct kvsm_lease){found.ttl_ms, lease_rest_ms(sm->state->leases.time_ms, found.deadline_ms), found.keys,
                               found.owner};
  mutex_unlock(&sm->mutex);
  return exists;
}

void kvsm_lease_keys(struct kvsm *sm, uint64_t lease, struct bytes after, kvsm_found_key *found, void *context) {
  struct kvmap_cursor cursor;
  struct bytes key;
  mutex_lock(&sm->mutex);
  leases_seek_key(&sm->state->leases, lease, after, &cursor);
  while (leases_next_key(&cursor, lease, &key) && found(context, key))
    continue;
  mutex_unlock(&sm->mutex);
}

void kvsm_lease_stats(struct kvsm *sm, struct kvsm_lease_stats *out) {
  uint64_t first;
  mutex_lock(&sm->mutex);
  const struct leases *leases = &sm->state->leases;
  *out = (struct kvsm_lease_stats){
      .time_ms = leases->time_ms, .leases = kvmap_count(leases->maps[LEASES_BY_ID]), .ended = sm->leases_ended};
  if (out->leases > 0) {
    CHECK(leases_first(leases, &first, &out->first_deadline_ms));
    out->late_ms = out->time_ms > out->first_deadline_ms ? out->time_ms - out->first_deadline_ms : 0;
  }
  mutex_unlock(&sm->mutex);
}

uint64_t kvsm_members(struct kvsm *sm, struct members *out) {
  mutex_lock(&sm->mutex);
  *out = sm->state->members;
  uint64_t index = sm->state->members_index;
  mutex_unlock(&sm->mutex);
  return index;
}

bool kvsm_replay(struct kvsm *sm, const struct command *command, struct apply_result *out) {
  struct kvmap_cursor cursor;
  struct bytes encoded;
  struct client_record record = {.last_seq = 0};
  uint8_t key[CLIENT_KEY_BYTES_MAX];
  struct bytes client = client_key_encode(command->client_id, command->token, key);
  mutex_lock(&sm->mutex);
  if (kvmap_find(sm->state->clients, client, &cursor, &encoded)) record = client_record_decode(encoded);
  bool is_replay = has_used_seq(&record, command->seq);
  if (is_replay) *out = replay(sm->state, &record, command);
  mutex_unlock(&sm->mutex);
  return is_replay;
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

void kvsm_stats(struct kvsm *sm, struct kvsm_stats *out) {
  mutex_lock(&sm->mutex);
  if (sm->parts.before != NULL)
    *out = sm->parts.stats;
  else
    get_stats(sm->state, out);
  mutex_unlock(&sm->mutex);
}

/* ---- snapshots and restores ---- */

struct kvsm_snapshot *kvsm_snapshot_take(struct kvsm *sm) {
  struct kvsm_snapshot *snapshot = xmalloc(sizeof(*snapshot));
  mutex_lock(&sm->mutex);
  CHECK(sm->parts.index == 0);
  struct kvsm_state *state = sm->state;
  *snapshot = (struct kvsm_snapshot){
      .state = state,
      .kept_bytes = kvmap_kept_bytes(state->entries),
      .entries = kvmap_snapshot_take(state->entries),
      .clients = kvmap_snapshot_take(state->clients),
      .leases = leases_snapshot_take(&state->leases),
      .digest = kvsm_state_digest(state),
      .members = state->members,
      .members_index = state->members_index,
      .tokens_index = state->tokens_index,
      .level = state->level,
      .index = state->last_applied,
  };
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
  state->snapshots_count--;
  mutex_unlock(&sm->mutex);
  buffer_deinit(&snapshot->tokens);
  free(snapshot);
}

uint64_t kvsm_snapshot_index(const struct kvsm_snapshot *snapshot) {
  return snapshot->index;
}

uint64_t kvsm_snapshot_bytes(struct kvsm *sm, const struct kvsm_snapshot *snapshot) {
  mutex_lock(&sm->mutex);
  const struct kvmap *entries = snapshot->state->entries;
  uint64_t bytes = kvmap_kept_bytes(entries) - snapshot->kept_bytes;
  if (snapshot->state != sm->state)
    bytes += kvmap_bytes(entries); /* the state was replaced, so the snapshot keeps all of it in memory */
  mutex_unlock(&sm->mutex);
  return bytes;
}

void kvsm_replace_state(struct kvsm *sm, struct kvsm_state *state) {
  mutex_lock(&sm->mutex);
  end_parts(sm);
  state->history = sm->state->history;
  if (state->history != NULL) history_restart(state->history, state->last_applied);
  list_push_back(&sm->retired, &sm->state->link);
  sm->state = state;
  mutex_unlock(&sm->mutex);
}

/* Frees up to `steps_max` unneeded allocations of the current state, then of the retired states. Destroys a retired
 * state after its last snapshot was released. Returns true if there is more to free. */
static bool reclaim(struct kvsm *sm, size_t steps_max) {
  if (state_reclaim(sm->state, false, steps_max)) return true;
  for (struct list *link = sm->retired.next; link != &sm->retired; link = link->next) {
    struct kvsm_state *state = retired_state(link);
    if (state_reclaim(state, true, steps_max)) return true;
    if (state->snapshots_count > 0) continue;
    list_remove(link);
    kvsm_state_destroy(state);
    return !list_empty(&sm->retired);
  }
  return false;
}

bool kvsm_reclaim(struct kvsm *sm, size_t steps_max) {
  mutex_lock(&sm->mutex);
  bool more = reclaim(sm, steps_max);
  mutex_unlock(&sm->mutex);
  return more;
}
