#include "kvsm/rights.h"

#include <stdlib.h>

#include "base/mutex.h"
#include "kvsm/kvsm_internal.h"

static const struct bytes no_bytes;

/* ---- finding a token by its number ---- */

static int compare_numbers(const void *a, const void *b) {
  uint64_t first = ((const struct token *)a)->number, second = ((const struct token *)b)->number;
  return (first > second) - (first < second);
}

void rights_index_tokens(struct kvsm_state *state) {
  struct buffer *table = &state->tokens_by_number;
  struct bytes rest = buffer_view(&state->tokens);
  buffer_clear(table);
  for (struct token token; tokens_next(&rest, &token);)
    buffer_append(table, &token, sizeof token);
  if (table->len > 0) qsort(table->data, table->len / sizeof(struct token), sizeof(struct token), compare_numbers);
}

static const struct token *find_token(const struct kvsm_state *state, uint64_t number) {
  const struct buffer *table = &state->tokens_by_number;
  struct token wanted = {.number = number};
  if (table->len == 0) return NULL;
  return bsearch(&wanted, table->data, table->len / sizeof wanted, sizeof wanted, compare_numbers);
}

/* ---- the rule ---- */

/* The keys of a lease or session: the entries of `map` that begin with `id`, followed by the key. */
struct holding {
  const struct kvmap *map;
  struct bytes id;
  uint64_t owner;
};

/* Finds the first key that is not less than `from`, a key of the map. */
static bool find_key(const struct holding *holding, struct bytes from, struct bytes *key) {
  struct kvmap_cursor cursor;
  struct bytes id, nothing;
  kvmap_seek(holding->map, from, &cursor);
  return kvsm_next_with_prefix(&cursor, holding->id, no_bytes, key, &nothing) && bytes_take(key, holding->id.len, &id);
}

/* Checks all keys from the first one, `key`. Skips the keys of a grant at once, so the work does not grow with the
 * number of keys. */
static bool writes_all_keys(const struct token *token, const struct holding *holding, struct bytes key) {
  struct buffer granted = {0}, end = {0};
  struct bytes prefix;
  bool allowed;
  while ((allowed = token_find_grant(token, RIGHT_WRITE, key, &prefix))) {
    buffer_clear(&granted);
    buffer_append_bytes(&granted, holding->id);
    buffer_append_bytes(&granted, prefix);
    struct key_range range = key_range_of_prefix(buffer_view(&granted), &end);
    if (key_range_is_endless(range) || !find_key(holding, range.end, &key)) break;
  }
  buffer_deinit(&granted);
  buffer_deinit(&end);
  return allowed;
}

static bool writes_as_much(const struct token *token, const struct token *owner) {
  struct bytes grants = owner->grants, prefix;
  for (uint8_t rights; token_next_grant(&grants, &rights, &prefix);)
    if ((rights & RIGHT_WRITE) != 0 && !token_allows(token, RIGHT_WRITE, prefix)) return false;
  return true;
}

static bool allow(const struct kvsm_state *state, uint64_t number, const struct holding *holding, enum kvsm_use use) {
  bool is_owner = number == holding->owner;
  if (number == 0 || (is_owner && use == KVSM_USE)) return true;
  const struct token *token = find_token(state, number);
  if (state->level < SHARED_USE_LEVEL || token == NULL) return is_owner;
  struct bytes key;
  if (find_key(holding, holding->id, &key)) return writes_all_keys(token, holding, key);
  if (holding->owner == 0) return false;
  const struct token *owner = find_token(state, holding->owner);
  return owner != NULL ? writes_as_much(token, owner) : token_writes(token);
}

bool rights_allow_lease(const struct kvsm_state *state, uint64_t token, uint64_t lease, uint64_t owner,
                        enum kvsm_use use) {
  uint8_t id[INDEX_KEY_BYTES];
  return allow(state, token, &(struct holding){state->leases.maps[LEASES_KEYS], kvsm_index_key(lease, id), owner}, use);
}

bool rights_allow_session(const struct kvsm_state *state, uint64_t token, const struct session *session,
                          enum kvsm_use use) {
  struct bytes id = bytes_make(session->id.bytes, SESSION_ID_BYTES);
  return allow(state, token, &(struct holding){state->sessions.maps[SESSIONS_KEYS], id, session->owner}, use);
}

bool rights_write_lease(const struct kvsm_state *state, uint64_t token, uint64_t lease) {
  uint8_t id[INDEX_KEY_BYTES];
  struct bytes key;
  const struct holding holding = {.map = state->leases.maps[LEASES_KEYS], .id = kvsm_index_key(lease, id)};
  if (token == 0 || !find_key(&holding, holding.id, &key)) return true;
  const struct token *found = find_token(state, token);
  return found != NULL && writes_all_keys(found, &holding, key);
}

/* ---- for the HTTP API (kvsm.h) ---- */

bool kvsm_allows_lease(struct kvsm *sm, uint64_t token, uint64_t lease, uint64_t owner, enum kvsm_use use) {
  mutex_lock(&sm->mutex);
  bool allowed = rights_allow_lease(sm->state, token, lease, owner, use);
  mutex_unlock(&sm->mutex);
  return allowed;
}

bool kvsm_allows_session(struct kvsm *sm, uint64_t token, const struct session *session) {
  mutex_lock(&sm->mutex);
  bool allowed = rights_allow_session(sm->state, token, session, KVSM_USE);
  mutex_unlock(&sm->mutex);
  return allowed;
}
