/* Applies commands to the state. A large command is applied in parts, so that it does not block the loop. Until the
 * last part is done, readers see none of the command's changes. */
#include "base/check.h"
#include "base/mutex.h"
#include "kvsm/kvsm_internal.h"
#include "kvsm/rights.h"

enum { RESULTS_KEEP_BYTES = 65536 }; /* maximum capacity that kvsm.results keeps for the next command */
/* The number of items of an mput or mdelete that one part executes. A batch in several parts costs much more, because
 * the map must copy every leaf that it changes. The common batch of 1,000 items avoids this. */
#define BATCH_PART_ITEMS (2 * PART_ITEMS)

static const struct bytes no_bytes;

/* ---- results, and how they are stored for retries ---- */

static enum client_reply client_reply_of(const struct apply_result *result) {
  if (result->has_sum) return CLIENT_REPLY_SUM;
  if (result->err_code == ERR_OUT_OF_RANGE) return CLIENT_REPLY_OUT_OF_RANGE;
  if (result->err_code == ERR_NOT_A_NUMBER) return CLIENT_REPLY_NOT_A_NUMBER;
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
        .err_code = ERR_CONDITION_FAILED, .err_msg = TXN_CONDITION_IS_FALSE, .is_txn = true, .modified = number};
  case CLIENT_REPLY_TAKEN_BACK:
    return (struct apply_result){.err_code = ERR_TIMEOUT,
                                 .err_msg = "the last request of this client was a change of the members that the "
                                            "leader has taken back; repeat that request, or use a higher seq"};
  case CLIENT_REPLY_SUM:
    return (struct apply_result){.ok = true, .has_sum = true, .sum = (int64_t)number, .err_msg = ""};
  case CLIENT_REPLY_OUT_OF_RANGE:
  case CLIENT_REPLY_NOT_A_NUMBER: {
    struct apply_result result =
        kvsm_add_failure(reply == CLIENT_REPLY_OUT_OF_RANGE ? ERR_OUT_OF_RANGE : ERR_NOT_A_NUMBER);
    result.is_txn = number > 0;
    result.operation = number > 0 ? (uint32_t)(number - 1) : 0;
    return result;
  }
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
  if ((result.is_txn && result.ok) || result.has_sum) result.modified = record->last_index;
  return result;
}

/* ---- writing keys ---- */

/* Returns whether the next key that is attached to this lease is a guest (kvsm/leases.h). */
static bool becomes_guest(const struct kvsm_state *state, uint64_t id) {
  struct lease lease;
  return state->level >= LEASE_GUESTS_LEVEL && leases_find(&state->leases, id, &lease) && lease.ends_with_keys &&
         lease.keys > lease.guests;
}

/* Writes a key, and updates its versions and its lease (0: none). `cursor` and `old` are results of kvmap_find. */
void kvsm_write_key(struct kvsm_state *state, uint64_t index, struct kvmap_cursor *cursor, struct bytes old,
                    struct bytes key, struct bytes value, uint64_t lease) {
  struct key_versions versions = {.created = index};
  uint8_t head[KEY_VERSIONS_BYTES];
  if (cursor->found) key_versions_split(old, &versions);
  versions.modified = index;
  key_versions_encode(versions, head);
  kvsm_state_put(state, STATE_ENTRIES, cursor, old, key, bytes_make(head, sizeof head), value);
  if (state->history != NULL)
    history_add(state->history,
                &(struct change){.kind = CHANGE_PUT, .created = versions.created, .key = key, .value = value});
  sessions_reset_marks(&state->sessions, key, false);
  if (leases_of_key(&state->leases, key) == lease) return;
  leases_detach(&state->leases, key, false);
  if (lease != 0) leases_attach(&state->leases, lease, key, becomes_guest(state, lease));
}

void kvsm_put_key(struct kvsm_state *state, uint64_t index, struct bytes key, struct bytes value, uint64_t lease) {
  struct kvmap_cursor cursor;
  struct bytes old = {0};
  kvmap_find(state->entries, key, &cursor, &old);
  kvsm_write_key(state, index, &cursor, old, key, value, lease);
}

/* If the current value equals the expected value, writes the new value and returns true. A missing key counts as an
 * empty value. */
static bool compare_and_swap(struct kvsm_state *state, uint64_t index, const struct command *command) {
  struct kvmap_cursor cursor;
  struct bytes old = {0};
  bool found = kvmap_find(state->entries, command->key, &cursor, &old);
  if (!bytes_equal(found ? key_versions_split(old, NULL) : no_bytes, command->expected)) return false;
  kvsm_write_key(state, index, &cursor, old, command->key, command->value, 0);
  return true;
}

uint64_t kvsm_grant_item(struct kvsm *sm, uint64_t index, const struct command *command, uint64_t lease) {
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

/* Executes up to BATCH_PART_ITEMS items of a batch, in groups whose keys are prefetched together. */
static void execute_items(struct kvsm *sm, uint64_t index, const struct command *command, struct bytes *rest) {
  enum op_type op = command->op;
  struct bytes keys[KVMAP_PREFETCH_KEYS], values[KVMAP_PREFETCH_KEYS];
  uint64_t leases[KVMAP_PREFETCH_KEYS];
  for (size_t group = 0; group < BATCH_PART_ITEMS / KVMAP_PREFETCH_KEYS && rest->len > 0; group++) {
    size_t count = 0;
    for (; count < KVMAP_PREFETCH_KEYS; count++) {
      leases[count] = command_item_lease(op, *rest);
      if (!command_next_item(op, rest, &keys[count], &values[count])) break;
    }
    kvmap_prefetch(sm->state->entries, keys, count);
    for (size_t i = 0; i < count; i++) {
      if (op == OP_BATCH_DELETE)
        sm->parts.deleted += kvsm_delete_key(sm->state, keys[i], CHANGE_DELETE);
      else
        kvsm_put_key(sm->state, index, keys[i], values[i], kvsm_grant_item(sm, index, command, leases[i]));
    }
  }
}

static struct apply_result batch_result(enum op_type op, uint64_t deleted) {
  return client_reply_result(op == OP_BATCH_DELETE ? CLIENT_REPLY_DELETED : CLIENT_REPLY_OK, deleted);
}

/* ---- leases ---- */

static const char lease_is_missing[] = "lease: does not exist; it may have expired or been released";
static const char lease_is_foreign[] = LEASE_IS_FOREIGN;

static struct apply_result lease_failure(const char *fault) {
  enum err_code code = fault == lease_is_missing ? ERR_LEASE_NOT_FOUND : ERR_BAD_REQUEST;
  return (struct apply_result){.err_code = fault == lease_is_foreign ? ERR_FORBIDDEN : code, .err_msg = fault};
}

/* Finds the lease `id`. Returns an error message if it does not exist, or if the command's access token may not use it.
 * The node that received the request has also checked the token, but the lease may have changed since. */
static const char *find_lease(const struct kvsm_state *state, const struct command *command, uint64_t id,
                              struct lease *out) {
  enum kvsm_use use = command->op == OP_RELEASE ? KVSM_END : KVSM_USE;
  if (!leases_find(&state->leases, id, out)) return lease_is_missing;
  if (rights_allow_lease(state, command_lease_owner(command), id, out->owner, use)) return NULL;
  return state->level >= SHARED_USE_LEVEL ? lease_is_foreign : lease_is_missing;
}

/* Returns an error message if the key cannot be attached to this lease; otherwise NULL. */
static const char *lease_fault(const struct kvsm_state *state, const struct command *command, uint64_t id,
                               struct bytes key) {
  struct lease lease;
  if (id == 0) return NULL;
  const char *fault = find_lease(state, command, id, &lease);
  if (fault != NULL) return fault;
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

/* Ends leases whose deadline has passed, earliest deadline first. Stops after about PART_ITEMS leases and keys in
 * total, and returns 0.
 *
 * Exception: if the first expired lease has more than PART_ITEMS keys, this function ends no lease and returns the id
 * of that lease. The caller must then end it with kvsm_end_lease_part. */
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
    CHECK(kvsm_end_lease_part(sm, id, CHANGE_EXPIRE));
  }
  return 0;
}

/* Returns whether a command can empty a lease that has guests. Deleting these guests can take several parts. */
static bool can_delete_guests(const struct leases *leases, const struct command *command) {
  struct lease lease;
  if (leases->guests == 0) return false;
  if (command->items_count > 0 || command->op == OP_DELETE_PREFIX) return true;
  return command->key.len > 0 && leases_find(leases, leases_of_key(leases, command->key), &lease) && lease.guests > 0;
}

/* Ends the leases that the command has emptied, and deletes their guests. Returns false if there are more parts. A
 * command without a view for readers was one part, so it has emptied only few leases, and must end them at once. */
static bool end_emptied_part(struct kvsm *sm) {
  uint64_t id, deleted_before = sm->parts.deleted;
  for (uint64_t ended = 0; leases_find_emptied(&sm->state->leases, &id); ended++) {
    if (sm->parts.deleted - deleted_before >= PART_ITEMS) return false;
    if (ended >= PART_ITEMS && sm->parts.before != NULL) return false;
    kvsm_end_lease_part(sm, id, CHANGE_DELETE);
  }
  return true;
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
  return condition_is_true(condition, expected, versions.created, versions.modified, value);
}

/* Executes a small command, such as a put, at once. Commands that can be large use execute_part. */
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
    kvsm_put_key(state, index, command->key, command->value, command->ttl_ms != 0 ? index : command->lease);
    return client_reply_result(CLIENT_REPLY_OK, 0);
  case OP_DELETE:
    return client_reply_result(CLIENT_REPLY_DELETED, kvsm_delete_key(state, command->key, CHANGE_DELETE));
  case OP_CAS:
    return client_reply_result(compare_and_swap(state, index, command) ? CLIENT_REPLY_OK : CLIENT_REPLY_CAS_FAILED, 0);
  case OP_ADD:
    return kvsm_execute_add(state, index, command);
  case OP_MEMBERS:
    CHECK(members_decode(command->value, &members) == STATUS_OK); /* command_decode has validated the value */
    kvsm_state_set_members(state, index, &members);
    return client_reply_result(CLIENT_REPLY_OK, 0);
  case OP_LEVEL: /* two leaders can propose the same level; the level never decreases */
    if (command->level > state->level) kvsm_state_set_level(state, (uint32_t)command->level);
    if (state->level >= CHANGE_INDEX_LEVEL && state->sessions.since == 0)
      sessions_set_indices(&state->sessions, index, index);
    return client_reply_result(CLIENT_REPLY_OK, 0);
  case OP_LEASE:
    leases_grant(leases, index, command->ttl_ms, false, command_lease_owner(command));
    return client_reply_result(CLIENT_REPLY_OK, 0);
  case OP_RENEW:
    fault = find_lease(state, command, command->lease, &lease);
    if (fault != NULL) return lease_failure(fault);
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
  case OP_CONSUL_TXN:
  case OP_SESSION_CREATE:
  case OP_SESSION_RENEW:
  case OP_SESSION_DESTROY:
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
  kvsm_state_delete(state, STATE_CLIENTS, &client, record, client_id);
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
                                 .condition = result->condition,
                                 .fingerprint = command->fingerprint.hash};
  if (result->has_sum) record.number = (uint64_t)result->sum;
  if (result->is_txn && err_code_is_of_add(result->err_code)) record.number = 1 + (uint64_t)result->operation;
  if (result->lease != 0 && records_have_leases(state)) {
    record.reply = command->op == OP_PUT ? CLIENT_REPLY_LEASED_PUT : CLIENT_REPLY_LEASE;
    record.number = result->lease;
    record.lease_ms = command->op == OP_PUT ? result->expires_in_ms : result->ttl_ms;
  }
  uint8_t encoded[CLIENT_RECORD_BYTES_MAX];
  kvsm_state_put(state, STATE_CLIENTS, cursor, old, client, no_bytes, client_record_encode(&record, encoded));
  kvmap_append(state->by_index, kvsm_index_key(record.last_index, index_key), no_bytes, client);
  while (kvmap_count(state->clients) > sm->clients_max)
    forget_oldest_client(state);
}

static bool has_used_seq(const struct client_record *record, uint64_t seq) {
  return record->last_seq > seq || (record->last_seq == seq && record->reply != CLIENT_REPLY_TAKEN_BACK);
}

/* Completes the result of a successful command that was applied at `index`:
 *   - For a put, a cas or a transaction, sets `modified` to `index`.
 *   - If the command grants, renews or attaches a lease, sets `lease`. An add reports no lease.
 *   - For OP_LEASE, sets `ttl_ms`. */
static void complete_result(struct apply_result *result, const struct command *command, uint64_t index) {
  if (!result->ok || command->op == OP_ADD) return;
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

/* Returns the result for a repeated request, from the client's `record`. The client may have reused its seq for a
 * different command, so `command` is not always the command that produced the stored result. */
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

/* Returns whether `record` is about the request `command`. A record without a fingerprint is judged by its seq. */
static bool is_same_request(const struct client_record *record, const struct command *command) {
  return record->last_seq == command->seq &&
         (record->fingerprint == 0 || record->fingerprint == command->fingerprint.hash);
}

/* Returns whether the record `other`, which belongs to another token, is about an earlier attempt of `command`. */
static bool is_other_attempt(const struct client_record *other, const struct client_record *own,
                             const struct command *command) {
  return other->last_index > own->last_index && has_used_seq(other, command->seq) && is_same_request(other, command);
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

/* If the seq of `command` is used up, sets *result and returns true. `own` is the record of the client; its last_seq is
 * 0 for an unknown client. */
static bool find_replay(const struct kvsm_state *state, const struct client_record *own, const struct command *command,
                        struct apply_result *result) {
  struct client_record other;
  if (!has_used_seq(own, command->seq)) {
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

void kvsm_add_lease(const struct leases *leases, struct bytes key, struct key_versions *versions) {
  struct lease lease;
  versions->lease = leases_of_key(leases, key);
  if (versions->lease != 0 && leases_find(leases, versions->lease, &lease))
    versions->expires_in_ms = lease_rest_ms(leases->time_ms, lease.deadline_ms);
}

/* Reads a key for a transaction. Omits the value if it would make the results of the transaction too large. */
static struct txn_result txn_get(struct kvsm *sm, struct bytes key) {
  struct key_versions versions;
  struct txn_result result = {.op = TXN_GET, .value = read_key(sm->state, key, &versions)};
  result.number = versions.modified;
  txn_limit_result(&result, &sm->parts.read_bytes);
  return result;
}

static void execute_txn_items(struct kvsm *sm, uint64_t index, const struct command *command, struct bytes *rest) {
  enum txn_part branch = sm->parts.has_failed ? TXN_ELSE : TXN_THEN;
  struct txn_item item;
  for (uint32_t i = 0; i < PART_ITEMS && txn_next_item(rest, &item); i++) {
    if (item.part != branch) continue;
    struct txn_result result = {.op = item.op, .number = index};
    if (item.op == TXN_PUT)
      kvsm_put_key(sm->state, index, item.key, item.value, kvsm_grant_item(sm, index, command, item.lease));
    if (item.op == TXN_DELETE) result.number = kvsm_delete_key(sm->state, item.key, CHANGE_DELETE);
    if (item.op == TXN_GET) result = txn_get(sm, item.key);
    if (item.op == TXN_ADD) result = kvsm_execute_txn_add(sm, index, command, &item);
    if (item.op != TXN_DELETE) {
      struct key_versions versions = {0};
      kvsm_add_lease(&sm->state->leases, item.key, &versions);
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
  if (parts->add_error != ERR_NONE) {
    result = kvsm_add_failure(parts->add_error);
    result.is_txn = true;
    result.operation = parts->position;
    return result;
  }
  result.succeeded = !parts->has_failed;
  result.has_results = true;
  result.results = buffer_view(&sm->results);
  return result;
}

/* Executes the next part of a command that ends leases. Returns false if there are more parts. */
static bool execute_ending(struct kvsm *sm, const struct command *command, struct apply_result *result) {
  struct kvsm_state *state = sm->state;
  struct parts *parts = &sm->parts;
  struct lease lease;
  uint64_t id = command->lease, deadline_ms;
  bool ends = command->op == OP_RELEASE || (leases_first(&state->leases, &id, &deadline_ms) &&
                                            deadline_ms < state->leases.time_ms + command->elapsed_ms);
  if (ends && leases_find(&state->leases, id, &lease) && lease.keys > PART_ITEMS) kvsm_keep_before(sm);
  if (parts->lease == 0 && command->op == OP_TIME) {
    leases_advance(&state->leases, command->elapsed_ms);
    parts->lease = end_due_leases(sm);
  } else if (parts->lease == 0) {
    const char *fault = find_lease(state, command, command->lease, &lease);
    if (fault != NULL) {
      *result = lease_failure(fault);
      return true;
    }
    parts->lease = command->lease;
  }
  enum change_kind kind = command->op == OP_TIME ? CHANGE_EXPIRE : CHANGE_DELETE;
  if (parts->lease != 0 && !kvsm_end_lease_part(sm, parts->lease, kind)) return false;
  *result = client_reply_result(command->op == OP_RELEASE ? CLIENT_REPLY_DELETED : CLIENT_REPLY_OK, parts->deleted);
  return true;
}

/* Executes the next part of OP_TIME: first for the leases, then for the sessions. */
static bool execute_time(struct kvsm *sm, uint64_t index, const struct command *command, struct apply_result *result) {
  struct parts *parts = &sm->parts;
  if (parts->index == 0 && kvsm_has_due_sessions(sm->state, sm->state->leases.time_ms + command->elapsed_ms))
    kvsm_keep_before(sm);
  if (!parts->leases_are_done) parts->leases_are_done = execute_ending(sm, command, result);
  return parts->leases_are_done && kvsm_end_due_sessions(sm, index);
}

/* Deletes up to PART_ITEMS keys for OP_DELETE_PREFIX. Returns true when the command is complete. */
static bool delete_prefix_part(struct kvsm *sm, const struct command *command, struct apply_result *result) {
  struct kvsm_state *state = sm->state;
  struct parts *parts = &sm->parts;
  uint64_t rest = command->limit - parts->deleted;
  uint64_t count = kvsm_count_prefix(state->entries, command->key, rest < PART_ITEMS ? rest + 1 : PART_ITEMS + 1);
  bool is_last = rest <= PART_ITEMS || count <= PART_ITEMS, more = count > rest;
  if (!is_last) kvsm_keep_before(sm);
  kvsm_delete_prefix(sm, command->key, rest < PART_ITEMS ? rest : PART_ITEMS);
  *result = client_reply_result(more ? CLIENT_REPLY_PREFIX_MORE : CLIENT_REPLY_PREFIX_LAST, parts->deleted);
  return is_last;
}

static bool execute_part(struct kvsm *sm, uint64_t index, const struct command *command, struct apply_result *result) {
  struct parts *parts = &sm->parts;
  if (op_is_consul(command->op)) return kvsm_execute_consul(sm, index, command, result);
  if (command->op == OP_TIME) return execute_time(sm, index, command, result);
  if (command->op == OP_RELEASE) return execute_ending(sm, command, result);
  if (command->op == OP_DELETE_PREFIX) return delete_prefix_part(sm, command, result);
  if (command->items_count == 0) {
    *result = execute(sm->state, index, command);
    return true;
  }
  if (command->op == OP_TXN) {
    if (!parts->has_failed && !decide_part(sm, command)) return false;
    if (command->has_adds && !kvsm_try_adds_part(sm, command)) return false;
    if ((parts->has_failed && !command->has_else) || parts->add_error != ERR_NONE) {
      *result = txn_result(sm, command);
      return true;
    }
  }
  const char *lease_fault = parts->lease_faults[parts->has_failed ? TXN_ELSE : TXN_THEN];
  if (lease_fault != NULL) {
    *result = lease_failure(lease_fault);
    return true;
  }
  if (command->items_count > (command->op == OP_TXN ? PART_ITEMS : BATCH_PART_ITEMS)) kvsm_keep_before(sm);
  if (parts->executed_bytes == 0 && command->ttl_ms != 0)
    kvsm_grant_item(sm, index, command, LEASE_NEW + command->ttl_ms);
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
  if (is_deduped) {
    struct client_record record = {.last_seq = 0};
    if (kvmap_find(sm->state->clients, client, &cursor, &old)) record = client_record_decode(old);
    if (has_used_seq(&record, command->seq) && command->op == OP_MEMBERS) { /* see types/command.h */
      bool takes_back = record.last_seq == command->seq && record.last_index == sm->state->members_index;
      *result = execute(sm->state, index, command);
      if (takes_back)
        remember(sm, &cursor, old, client, index, command, &(struct apply_result){.err_code = ERR_TIMEOUT});
      return true;
    }
    if (command->op != OP_MEMBERS && find_replay(sm->state, &record, command, result)) return true;
  }
  if (!sm->parts.is_executed) {
    if (can_delete_guests(&sm->state->leases, command)) kvsm_keep_before(sm);
    sm->parts.is_executed = execute_part(sm, index, command, &sm->parts.result);
  }
  if (!sm->parts.is_executed || !end_emptied_part(sm)) return false;
  *result = sm->parts.result;
  complete_result(result, command, index);
  add_lease_time(result, command, &sm->state->leases);
  bool is_kept = result->err_code != ERR_BAD_REQUEST && result->err_code != ERR_LEASE_NOT_FOUND &&
                 result->err_code != ERR_CHANGE_IN_PROGRESS && result->err_code != ERR_FORBIDDEN;
  if (is_deduped && is_kept) remember(sm, &cursor, old, client, index, command, result);
  return true;
}

static void set_last_applied(struct kvsm_state *state, uint64_t index) {
  state->last_applied = index;
  if (state->history != NULL) history_commit(state->history, index);
}

bool kvsm_apply_part(struct kvsm *sm, uint64_t index, const struct command *command, struct apply_result *result) {
  mutex_lock(&sm->mutex);
  CHECK(index > sm->state->last_applied && (sm->parts.index == 0 || sm->parts.index == index));
  if (sm->parts.index == 0) buffer_shrink(&sm->results, RESULTS_KEEP_BYTES);
  sm->state->applying = index;
  bool done = apply_part(sm, index, command, result);
  sm->parts.index = index;
  if (done) {
    kvsm_end_parts(sm);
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

void kvsm_prefetch(struct kvsm *sm, const struct bytes *keys, size_t count) {
  mutex_lock(&sm->mutex);
  kvmap_prefetch(sm->state->entries, keys, count);
  mutex_unlock(&sm->mutex);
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

/* ---- lookups in the table of clients ---- */

bool kvsm_replay(struct kvsm *sm, const struct command *command, struct apply_result *out) {
  struct kvmap_cursor cursor;
  struct bytes encoded;
  struct client_record record = {.last_seq = 0};
  uint8_t key[CLIENT_KEY_BYTES_MAX];
  struct bytes client = client_key_encode(command->client_id, command->token, key);
  mutex_lock(&sm->mutex);
  if (kvmap_find(sm->state->clients, client, &cursor, &encoded)) record = client_record_decode(encoded);
  bool is_replay = find_replay(sm->state, &record, command, out);
  mutex_unlock(&sm->mutex);
  return is_replay;
}

bool kvsm_clients(struct kvsm *sm, struct bytes prefix, size_t limit, kvsm_found_client *found, void *context) {
  struct kvmap_cursor cursor;
  struct bytes id, encoded;
  mutex_lock(&sm->mutex);
  kvmap_seek(sm->state->clients, prefix, &cursor);
  bool more = kvsm_next_with_prefix(&cursor, prefix, no_bytes, &id, &encoded);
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
