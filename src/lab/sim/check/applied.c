/* The checks of applied entries, of the changes that watchers see, and of the responses to clients. */
#include "base/check.h"
#include "lab/sim/check/check.h"

static uint64_t pack_result(const struct apply_result *result) {
  uint64_t bits = (uint64_t)result->ok | (uint64_t)result->has_deleted << 1 | (uint64_t)result->err_code << 2 |
                  (uint64_t)result->replay << 8 | (uint64_t)result->more << 10;
  if (result->has_sum) return hash64_mix(bits, (uint64_t)result->sum);
  bits |= (result->deleted | result->modified) << 16; /* at least one of `deleted` and `modified` is 0 */
  if (!result->is_txn) return bits;
  if (result->replay == REPLAY_NONE) bits = hash64_of(result->results, bits); /* see check_replayed_results */
  return hash64_mix(bits, (uint64_t)result->condition << 1 | (uint64_t)result->succeeded);
}

/* Checks that an OP_FORGET spares the requests within the retry window. */
static void check_forgetting(struct sim_check *check, uint8_t node, uint64_t index, const struct command *command) {
  if (command->op == OP_TIME) check->elapsed_ms += command->elapsed_ms;
  check->committed[index].elapsed_ms = check->elapsed_ms;
  if (command->op != OP_FORGET || command->mark <= check->forgotten_index) return;
  check->forgotten_index = command->mark;
  if (command->mark < index && check->elapsed_ms - check->committed[command->mark].elapsed_ms >= check->retry_window_ms)
    return;
  sim_check_fail(check, SIM_RULE_EXACTLY_ONCE, node,
                 "exactly once: the request at index %llu is forgotten within the retry window",
                 (unsigned long long)command->mark);
}

/* Checks that each request of a client is applied only once. Runs only for the first node that applies an entry,
 * because the results of all nodes must be equal. */
static void check_once(struct sim_check *check, uint8_t node, const struct log_entry *entry,
                       const struct apply_result *result) {
  struct command command;
  if (entry->command.len == 0) return;
  CHECK(command_decode(entry->command, &command) == STATUS_OK);
  check_forgetting(check, node, entry->index, &command);
  bool is_kept = result->err_code != ERR_BAD_REQUEST && result->err_code != ERR_LEASE_NOT_FOUND &&
                 result->err_code != ERR_IDEMPOTENCY_KEY_REUSED;
  if (command.client_id.len == 0 || command.seq == 0 || !is_kept) return;
  const uint64_t client = hash128_of(command.client_id, 0).low | 1;
  uint64_t *newest = sim_table_at(&check->seqs, client), *newest_index = sim_table_at(&check->seq_indices, client);
  if (*newest_index <= check->forgotten_index) *newest = 0;
  bool applied = result->replay == REPLAY_NONE;
  if (applied == (command.seq > *newest)) {
    if (applied) *newest = command.seq;
    if (applied) *newest_index = entry->index;
    return;
  }
  sim_check_fail(check, SIM_RULE_EXACTLY_ONCE, node,
                 "exactly once: seq %llu of client %.*s is %s at index %llu; the newest seq was %llu",
                 (unsigned long long)command.seq, (int)command.client_id.len, (const char *)command.client_id.data,
                 applied ? "applied again" : "treated as a duplicate", (unsigned long long)entry->index,
                 (unsigned long long)*newest);
}

static void check_entry(struct sim_check *check, struct sim_checked_node *seen, uint8_t node,
                        const struct log_entry *entry) {
  if (entry->index != seen->applied + 1) {
    sim_check_fail(check, SIM_RULE_STATE_MACHINE_SAFETY, node, "the node applies index %llu after index %llu",
                   (unsigned long long)entry->index, (unsigned long long)seen->applied);
  }
  if (entry->index > check->committed_last) {
    sim_check_fail(check, SIM_RULE_STATE_MACHINE_SAFETY, node, "the node applies index %llu, which is not committed",
                   (unsigned long long)entry->index);
    return;
  }
  seen->applied = entry->index;
  seen->applied_chain = sim_link_make(seen->applied_chain, entry->term, entry->command).chain;
  if (seen->applied_chain == check->committed[entry->index].link.chain) return;
  sim_check_fail(check, SIM_RULE_STATE_MACHINE_SAFETY, node,
                 "state machine safety: the entry that the node applies at index %llu is not the committed one",
                 (unsigned long long)entry->index);
}

uint64_t sim_request_hash(const struct command *command) {
  return hash64_mix(hash64_mix(command_hash(command), command->seq), hash64_of(command->client_id, 0)) | 1;
}

static void check_not_refused(struct sim_check *check, uint8_t node, uint64_t index) {
  if (sim_table_has(&check->refused, check->committed[index].request))
    sim_check_fail(check, SIM_RULE_ACKNOWLEDGED_WRITES, node,
                   "refused write: the write at index %llu is applied, although its client was told that nothing was "
                   "done",
                   (unsigned long long)index);
}

/* Hashes the results of a transaction, except for `expires_in_ms`. Never returns 0. */
static uint64_t hash_txn_results(struct bytes results) {
  uint64_t hash = 0;
  for (struct txn_result next; txn_next_result(&results, &next);) {
    hash = hash64_mix(hash64_of(next.value, hash), (uint64_t)next.op << 1 | (uint64_t)next.is_omitted);
    hash = hash64_mix(hash64_mix(hash, next.number), next.lease);
  }
  return hash | 1;
}

/* Whether a retry has results depends on the node's history. If it has any, they must be those of the same request. */
static void check_replayed_results(struct sim_check *check, uint8_t node, uint64_t index,
                                   const struct apply_result *result) {
  if (result->replay == REPLAY_NONE || !result->has_results) return;
  if (result->modified > 0 && result->modified < index) {
    const struct sim_committed *original = &check->committed[result->modified];
    if (original->request == check->committed[index].request &&
        original->txn_results == hash_txn_results(result->results))
      return;
  }
  sim_check_fail(check, SIM_RULE_EXACTLY_ONCE, node,
                 "exactly once: the retried transaction at index %llu gets results that are not its original ones",
                 (unsigned long long)index);
}

void sim_check_applied(struct sim_check *check, uint8_t node, const struct log_entry *entry,
                       const struct apply_result *result, struct hash128 state) {
  if (sim_check_is_over(check)) return;
  check_entry(check, &check->nodes[node], node, entry);
  if (sim_check_is_over(check)) return;
  struct sim_committed *committed = &check->committed[entry->index];
  if (entry->index > check->applied_last) {
    check->applied_last = entry->index;
    committed->result = pack_result(result);
    committed->state = state;
    committed->txn_results = result->has_results ? hash_txn_results(result->results) : 0;
    struct command command;
    committed->request = command_decode(entry->command, &command) == STATUS_OK ? sim_request_hash(&command) : 0;
    check_once(check, node, entry, result);
    check_not_refused(check, node, entry->index);
  }
  check_replayed_results(check, node, entry->index, result);
  if (committed->result != pack_result(result)) {
    sim_check_fail(check, SIM_RULE_STATE_MACHINE_SAFETY, node,
                   "state machine safety: the node's result at index %llu differs from the result on other nodes",
                   (unsigned long long)entry->index);
  }
  if (!hash128_equal(committed->state, state)) {
    sim_check_fail(check, SIM_RULE_STATE_MACHINE_SAFETY, node,
                   "state machine safety: the node's state at index %llu differs from the state of other nodes",
                   (unsigned long long)entry->index);
  }
}

/* Returns what an entry adds to the digest of the keys (kvsm/kvsm_state.h); 0 for a missing key. */
static uint64_t entry_hash(struct buffer *content, const struct entry *entry) {
  const struct key_versions *versions = &entry->versions;
  if (versions->created == 0) return 0;
  bool has_writes = versions->writes > (versions->created == versions->modified ? 1 : 2);
  buffer_clear(content);
  buffer_append_bytes(content, entry->key);
  buffer_append_le(content, versions->created, 8);
  buffer_append_le(content, versions->modified | (uint64_t)has_writes << 63, 8);
  if (has_writes) buffer_append_le(content, versions->writes, 8);
  buffer_append_bytes(content, entry->value);
  return hash128_of(buffer_view(content), UINT64_C(1) << 32 | entry->key.len).low;
}

/* Applies the changes of the entry at `index` to check->keys. Returns false if one has a wrong previous entry. */
static bool apply_changes(struct sim_check *check, const struct history *history, uint64_t index,
                          struct bytes changes) {
  struct entry entry;
  for (struct change change; change_next(&changes, &change);) {
    uint64_t *part = sim_table_at(&check->keys, hash128_of(change.key, 0).low | 1);
    if (history_previous(history, index, &change, &entry) && entry_hash(&check->scratch, &entry) != *part) return false;
    entry = (struct entry){.key = change.key,
                           .value = change.value,
                           .versions = {.created = change.created, .modified = index, .writes = change.writes}};
    check->keys_digest -= *part;
    *part = entry_hash(&check->scratch, &entry);
    check->keys_digest += *part;
  }
  return true;
}

void sim_check_changed(struct sim_check *check, uint8_t node, uint64_t index, const struct history *history,
                       struct hash128 keys_digest, uint64_t time_ms) {
  if (sim_check_is_over(check)) return;
  struct history_record record;
  bool has_changes = history_read(history, history_find(history, index - 1), &record) && record.index == index;
  struct bytes changes = has_changes ? record.changes : bytes_make(NULL, 0);
  uint64_t hash = history_start(history) < index ? hash64_of(changes, time_ms) : 0;
  if (index <= check->changes_last) {
    if (hash != 0 && check->committed[index].changes != 0 && check->committed[index].changes != hash)
      sim_check_fail(check, SIM_RULE_WATCH, node,
                     "watch: the node's changes at index %llu differ from the changes on other nodes",
                     (unsigned long long)index);
    return;
  }
  check->changes_last = index;
  check->committed[index].changes = hash;
  if (hash == 0) check->lacks_changes = true;
  if (!check->lacks_changes && !apply_changes(check, history, index, changes))
    sim_check_fail(check, SIM_RULE_WATCH, node,
                   "watch: a previous entry at index %llu differs from the entry that the key had",
                   (unsigned long long)index);
  else if (!check->lacks_changes && check->keys_digest != keys_digest.low)
    sim_check_fail(check, SIM_RULE_WATCH, node,
                   "watch: replaying the changes up to index %llu does not produce the node's keys",
                   (unsigned long long)index);
  if (time_ms < check->time_ms)
    sim_check_fail(check, SIM_RULE_LEASES, node,
                   "leases: the cluster time decreases from %llu to %llu ms at index %llu",
                   (unsigned long long)check->time_ms, (unsigned long long)time_ms, (unsigned long long)index);
  check->time_ms = time_ms;
}

void sim_check_refused(struct sim_check *check, uint8_t node, uint64_t request, uint64_t since_index) {
  *sim_table_at(&check->refused, request) = 1;
  for (uint64_t index = since_index + 1; index <= check->applied_last; index++)
    check_not_refused(check, node, index);
}

void sim_check_acked(struct sim_check *check, uint8_t node, uint64_t index, uint64_t request) {
  if (sim_check_is_over(check)) return;
  bool known = index >= 1 && index <= check->applied_last;
  if (known && index > check->acked_index) check->acked_index = index;
  if (known && check->committed[index].request == request) return;
  sim_check_fail(check, SIM_RULE_ACKNOWLEDGED_WRITES, node,
                 "the node acknowledges a write at index %llu, but the write is not in the committed log",
                 (unsigned long long)index);
}

void sim_check_read(struct sim_check *check, uint8_t node, uint64_t index, uint64_t acked_index) {
  if (sim_check_is_over(check) || index >= acked_index) return;
  sim_check_fail(check, SIM_RULE_READS, node,
                 "stale read: the node reads the state of index %llu, although index %llu was acknowledged before "
                 "the read began",
                 (unsigned long long)index, (unsigned long long)acked_index);
}
