/* The table of clients: stores the last request of each client with its reply (kvsm/replies.h), and recognizes its
 * retries. kvsm/kvsm.h has the rules. */
#include "base/check.h"
#include "base/mutex.h"
#include "kvsm/apply/apply.h"

static const struct bytes no_bytes;

void kvsm_find_client(const struct kvsm_state *state, const struct command *command, struct client_entry *out) {
  out->key = client_key_encode(command->client_id, command->token, out->key_bytes);
  out->old = no_bytes;
  out->record = (struct client_record){.last_seq = 0};
  if (kvmap_find(state->clients, out->key, &out->cursor, &out->old)) out->record = client_record_decode(out->old);
}

/* ---- forgetting ---- */

/* Forgets the oldest client, unless its last request is after the log index `mark`. Returns false if it forgets none. */
static bool forget_oldest_client(struct kvsm_state *state, uint64_t mark) {
  struct kvmap_cursor oldest, client;
  struct bytes index, client_id, record;
  kvmap_seek(state->by_index, no_bytes, &oldest);
  if (!kvmap_next(&oldest, &index, &client_id) || kvsm_index_of(index) > mark) return false;
  CHECK(kvmap_find(state->clients, client_id, &client, &record));
  kvsm_state_delete(state, STATE_CLIENTS, &client, record, client_id);
  kvmap_delete(state->by_index, index);
  return true;
}

bool kvsm_execute_forget(struct kvsm *sm, uint64_t index, const struct command *command, struct apply_result *result) {
  (void)index;
  *result = reply_result(CLIENT_REPLY_OK, 0);
  for (uint64_t count = 0; count < PART_ITEMS; count++)
    if (!forget_oldest_client(sm->state, command->mark)) return true;
  return false;
}

/* ---- storing a request ---- */

/* Returns whether client records include leases. Program versions with command level 2 support leases, but do not store
 * them in client records. A cluster at level 2 can have members that run such a version, and all members must store
 * identical records. */
static bool records_have_leases(const struct kvsm_state *state) {
  return state->level != 2;
}

void kvsm_remember(struct kvsm *sm, struct client_entry *client, uint64_t index, const struct command *command,
                   const struct apply_result *result) {
  struct kvsm_state *state = sm->state;
  enum client_reply reply;
  if (!reply_find(result, &reply)) {
    CHECK(!result->ok); /* a retry would be executed a second time */
    return;
  }
  if (result->lease != 0 && records_have_leases(state))
    reply = op_has_flag(command->op, OP_TAKES_LEASE) ? CLIENT_REPLY_LEASED_PUT : CLIENT_REPLY_LEASE;
  struct client_record record = {
      .last_seq = command->seq, .last_index = index, .fingerprint = command->fingerprint.hash};
  client_record_set_reply(&record, reply, result);

  uint8_t index_key[INDEX_KEY_BYTES], encoded[CLIENT_RECORD_BYTES_MAX];
  if (client->cursor.found) CHECK(kvmap_delete(state->by_index, kvsm_index_key(client->record.last_index, index_key)));
  kvsm_state_put(state, STATE_CLIENTS, &client->cursor, client->old, client->key, no_bytes,
                 client_record_encode(&record, encoded));
  kvmap_append(state->by_index, kvsm_index_key(index, index_key), no_bytes, client->key);
  while (kvmap_count(state->clients) > sm->clients_max)
    CHECK(forget_oldest_client(state, index));
}

/* ---- retries ---- */

bool kvsm_has_used_seq(const struct client_record *record, uint64_t seq) {
  return record->last_seq > seq || (record->last_seq == seq && record->reply != CLIENT_REPLY_TAKEN_BACK);
}

void kvsm_complete_result(struct apply_result *result, const struct command *command, uint64_t index) {
  if (!result->ok) return;
  if (op_has_flag(command->op, OP_REPORTS_VERSION)) result->modified = index;
  if (op_has_flag(command->op, OP_REPORTS_LEASE)) result->lease = command->ttl_ms != 0 ? index : command->lease;
  if (op_has_flag(command->op, OP_REPORTS_TTL)) result->ttl_ms = command->ttl_ms;
}

/* Returns the result for a repeated request, from the client's `record`. The client may have reused its seq for a
 * different command, so `command` is not always the command that produced the stored result. */
static struct apply_result replay(const struct kvsm_state *state, const struct client_record *record,
                                  const struct command *command) {
  struct apply_result result = client_record_result(record);
  result.replay = command->seq == record->last_seq ? REPLAY_SAME : REPLAY_OLDER;
  if (result.replay == REPLAY_OLDER) return result;
  const bool are_comparable = record->fingerprint != 0 && command->fingerprint.hash != 0;
  if (are_comparable && record->fingerprint != command->fingerprint.hash) result.replay = REPLAY_OTHER;
  bool has_written = record->reply == CLIENT_REPLY_OK || record->reply == CLIENT_REPLY_LEASED_PUT;
  if (has_written && op_has_flag(command->op, OP_REPORTS_VERSION)) result.modified = record->last_index;
  /* Level 2 did not store the lease in a client record, and such records remain after an upgrade. */
  bool has_granted = command->ttl_ms != 0 && leases_find(&state->leases, record->last_index, NULL);
  if (record->reply == CLIENT_REPLY_OK && (has_granted || !records_have_leases(state)))
    kvsm_complete_result(&result, command, record->last_index);
  return result;
}

/* Returns whether `record` is about the request `command`. A record without a fingerprint is judged by its seq. */
static bool is_same_request(const struct client_record *record, const struct command *command) {
  return record->last_seq == command->seq &&
         (record->fingerprint == 0 || record->fingerprint == command->fingerprint.hash);
}

/* Returns whether the record `other`, which belongs to another token, is about an earlier attempt of `command`. */
static bool is_other_attempt(const struct client_record *other, const struct client_record *own,
                             const struct command *command) {
  return other->last_index > own->last_index && kvsm_has_used_seq(other, command->seq) &&
         is_same_request(other, command);
}

/* Finds the record of an attempt of this request that had a token if `command` has none, or the other way round. */
static bool find_other_attempt(const struct kvsm_state *state, const struct client_record *own,
                               const struct command *command, struct client_record *out) {
  struct kvmap_cursor cursor;
  struct bytes key, encoded;
  if (command->fingerprint.hash == 0 || state->tokens_index == 0) return false;
  if (command->token != 0) {
    if (!kvmap_get(state->clients, command->client_id, &encoded)) return false;
    *out = client_record_decode(encoded);
    return is_other_attempt(out, own, command);
  }
  uint8_t with_token[CLIENT_KEY_BYTES_MAX];
  struct bytes prefix = client_key_encode(command->client_id, 1, with_token);
  prefix.len -= sizeof command->token;
  kvmap_seek(state->clients, prefix, &cursor);
  while (kvsm_next_with_prefix(&cursor, prefix, no_bytes, &key, &encoded)) {
    *out = client_record_decode(encoded);
    if (is_other_attempt(out, own, command)) return true;
  }
  return false;
}

bool kvsm_find_replay(const struct kvsm_state *state, const struct client_record *own, const struct command *command,
                      struct apply_result *result) {
  struct client_record other;
  if (!kvsm_has_used_seq(own, command->seq)) {
    if (!find_other_attempt(state, own, command, &other)) return false;
    *result = replay(state, &other, command);
  } else if (command->fingerprint.is_idempotency_key && !is_same_request(own, command)) {
    *result = (struct apply_result){.err_code = ERR_IDEMPOTENCY_KEY_REUSED,
                                    .err_msg = "Idempotency-Key: was used for a different request; nothing was done, "
                                               "send a new key with each write"};
  } else {
    *result = replay(state, own, command);
  }
  return true;
}

bool kvsm_is_proven_retry(const struct kvsm_state *state, const struct client_record *own,
                          const struct command *command) {
  struct client_record record = *own;
  if (!kvsm_has_used_seq(own, command->seq) && !find_other_attempt(state, own, command, &record)) return false;
  return record.fingerprint != 0 && is_same_request(&record, command);
}

void kvsm_count_replay(struct kvsm *sm, enum replay kind) {
  if (kind == REPLAY_NONE) return;
  mutex_lock(&sm->mutex);
  if (kind == REPLAY_OLDER)
    sm->replays.older++;
  else
    sm->replays.same++;
  mutex_unlock(&sm->mutex);
}

/* ---- lookups ---- */

struct kvsm_replays kvsm_replays(struct kvsm *sm) {
  mutex_lock(&sm->mutex);
  struct kvsm_replays replays = sm->replays;
  mutex_unlock(&sm->mutex);
  return replays;
}

bool kvsm_replay(struct kvsm *sm, const struct command *command, struct apply_result *out) {
  struct client_entry client;
  mutex_lock(&sm->mutex);
  kvsm_find_client(sm->state, command, &client);
  bool is_replay = kvsm_find_replay(sm->state, &client.record, command, out);
  mutex_unlock(&sm->mutex);
  return is_replay;
}

bool kvsm_clients(struct kvsm *sm, struct bytes prefix, const struct kvsm_client *after, size_t limit,
                  kvsm_found_client *found, void *context) {
  struct kvmap_cursor cursor;
  struct bytes id, encoded;
  uint8_t key[CLIENT_KEY_BYTES_MAX];
  const struct bytes last =
      after->client_id.len > 0 ? client_key_encode(after->client_id, after->token, key) : no_bytes;
  mutex_lock(&sm->mutex);
  kvmap_seek(sm->state->clients, bytes_compare(last, prefix) > 0 ? last : prefix, &cursor);
  bool more = kvsm_next_with_prefix(&cursor, prefix, last, &id, &encoded);
  for (size_t count = 0; more && count < limit; count++) {
    struct client_record record = client_record_decode(encoded);
    uint64_t token;
    struct bytes client_id = client_key_decode(id, &token);
    found(context, &(struct kvsm_client){.client_id = client_id,
                                         .token = token,
                                         .last_seq = record.last_seq,
                                         .last_index = record.last_index,
                                         .reply = client_record_result(&record)});
    more = kvsm_next_with_prefix(&cursor, prefix, no_bytes, &id, &encoded);
  }
  mutex_unlock(&sm->mutex);
  return more;
}
