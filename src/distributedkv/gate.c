#include "distributedkv/gate.h"

#include "base/check.h"
#include "distributedkv/internal.h"
#include "kvsm/growth.h"

struct gate_permit {
  enum reach { REACH_NO_KEYS, REACH_SOME_KEYS, REACH_ALL_KEYS } reach;
};

static const struct gate_permit no_keys = {REACH_NO_KEYS}, some_keys = {REACH_SOME_KEYS}, all_keys = {REACH_ALL_KEYS};

const struct gate_permit *gate_permit(const struct token *token, struct bytes prefix) {
  if (!token_allows(token, RIGHT_READ, prefix)) return NULL;
  return prefix.len == 0 ? &all_keys : &some_keys;
}

const struct gate_permit *gate_permit_no_keys(void) {
  return &no_keys;
}

static bool reaches(const struct gate_permit *permit, enum reach reach) {
  return permit != NULL && permit->reach >= reach;
}

static bool has_key(struct kvsm *sm, struct bytes key) {
  struct bytes value;
  struct key_versions versions;
  if (key.len == 0 || kvsm_lacks_keys(sm)) return false;
  struct kvsm_view *view = kvsm_view_take(sm);
  bool exists = kvsm_view_get(view, key, &value, &versions);
  kvsm_view_release(sm, view);
  return exists;
}

static bool is_too_old(struct distributedkv *dkv, struct gate_need need) {
  if (need.age_ms_max == 0) return false;
  struct raft_freshness freshness = dkv_freshness(dkv);
  return freshness.doubt_ms + freshness.age_ms > need.age_ms_max && !has_key(dkv->state.sm, need.key);
}

enum gate_verdict gate_enter(struct distributedkv *dkv, struct gate_need need, struct gate_state **state) {
  if (is_too_old(dkv, need)) return GATE_TOO_OLD;
  if (kvsm_lacks_keys(dkv->state.sm)) return GATE_LOADING;
  if (need.is_copy && kvsm_is_applying(dkv->state.sm)) return GATE_APPLYING;
  if (state != NULL) *state = &dkv->state;
  return GATE_OPEN;
}

bool gate_get(struct gate_state *state, const struct gate_permit *permit, struct bytes key, size_t bytes_max,
              struct buffer *out, struct key_versions *versions) {
  CHECK(reaches(permit, REACH_SOME_KEYS));
  return kvsm_get(state->sm, key, bytes_max, out, versions);
}

struct kvsm_view *gate_take_view(struct gate_state *state, const struct gate_permit *permit) {
  CHECK(reaches(permit, REACH_NO_KEYS));
  return kvsm_view_take(state->sm);
}

struct kvsm_snapshot *gate_take_snapshot(struct gate_state *state, const struct gate_permit *permit) {
  CHECK(reaches(permit, REACH_ALL_KEYS));
  return kvsm_snapshot_take(state->sm);
}

struct kvsm_view *gate_take_view_before(struct distributedkv *dkv, const struct gate_permit *permit) {
  CHECK(reaches(permit, REACH_SOME_KEYS));
  return kvsm_view_take_before(dkv->state.sm);
}

uint64_t gate_lease_after(struct gate_state *state, uint64_t after) {
  return kvsm_lease_after(state->sm, after);
}

struct lease_listing {
  const struct token *token;
  bool is_owner, is_forbidden;
  kvsm_found_key *found;
  void *context;
};

static bool list_key(void *context, struct bytes key) {
  struct lease_listing *listing = context;
  listing->is_forbidden = !listing->is_owner && gate_permit(listing->token, key) == NULL;
  return !listing->is_forbidden && listing->found(listing->context, key);
}

bool gate_lease_keys(struct gate_state *state, const struct token *token, uint64_t lease, struct bytes after,
                     kvsm_found_key *found, void *context) {
  struct kvsm_lease record;
  const bool is_owner = token->number != 0 && kvsm_lease(state->sm, lease, &record) && record.owner == token->number;
  struct lease_listing listing = {.token = token, .is_owner = is_owner, .found = found, .context = context};
  kvsm_lease_keys(state->sm, lease, after, list_key, &listing);
  return !listing.is_forbidden;
}

void gate_release_view(struct distributedkv *dkv, struct kvsm_view *view) {
  kvsm_view_release(dkv->state.sm, view);
}

struct view_memory gate_view_memory(struct distributedkv *dkv, const struct kvsm_view *view) {
  return kvsm_view_memory(dkv->state.sm, view);
}

void gate_release_snapshot(struct distributedkv *dkv, struct kvsm_snapshot *snapshot) {
  kvsm_snapshot_release(dkv->state.sm, snapshot);
}

uint64_t gate_snapshot_bytes(struct distributedkv *dkv, const struct kvsm_snapshot *snapshot) {
  return kvsm_snapshot_bytes(dkv->state.sm, snapshot);
}

uint64_t gate_last_applied(struct distributedkv *dkv) {
  return kvsm_last_applied(dkv->state.sm);
}

void gate_stats(struct distributedkv *dkv, struct kvsm_stats *out) {
  kvsm_stats(dkv->state.sm, out);
}

void gate_lease_stats(struct distributedkv *dkv, struct kvsm_lease_stats *out) {
  kvsm_lease_stats(dkv->state.sm, out);
}

bool gate_describe_room(struct distributedkv *dkv, bool is_tight, struct buffer *out) {
  return kvsm_describe_room(dkv->state.sm, is_tight, out);
}

struct revisions gate_revisions(struct distributedkv *dkv) {
  return kvsm_revisions(dkv->state.sm);
}

uint64_t gate_members(struct distributedkv *dkv, struct members *out) {
  return kvsm_members(dkv->state.sm, out);
}

uint64_t gate_sessions_index(struct distributedkv *dkv) {
  return kvsm_sessions_index(dkv->state.sm);
}

const struct history *gate_history(struct distributedkv *dkv) {
  return kvsm_history(dkv->state.sm);
}

uint64_t gate_tokens(struct distributedkv *dkv, uint64_t known, struct buffer *out) {
  return kvsm_tokens(dkv->state.sm, known, out);
}

uint64_t gate_token_for_retries(struct distributedkv *dkv, const uint8_t hash[SECRET_HASH_BYTES]) {
  return kvsm_token_for_retries(dkv->state.sm, hash);
}

bool gate_replay(struct distributedkv *dkv, const struct command *command, struct apply_result *out) {
  return kvsm_replay(dkv->state.sm, command, out);
}

void gate_count_replay(struct distributedkv *dkv, enum replay kind) {
  kvsm_count_replay(dkv->state.sm, kind);
}

struct kvsm_replays gate_replays(struct distributedkv *dkv) {
  return kvsm_replays(dkv->state.sm);
}

bool gate_lease(struct distributedkv *dkv, uint64_t lease, struct kvsm_lease *out) {
  return kvsm_lease(dkv->state.sm, lease, out);
}

bool gate_allows_lease(struct distributedkv *dkv, uint64_t token, uint64_t lease, uint64_t owner, enum kvsm_use use) {
  return kvsm_allows_lease(dkv->state.sm, token, lease, owner, use);
}

bool gate_allows_session(struct distributedkv *dkv, uint64_t token, const struct session *session) {
  return kvsm_allows_session(dkv->state.sm, token, session);
}
