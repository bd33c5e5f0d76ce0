/* libFuzzer target of the commands and the state machine. The input is a program of steps. A step applies the next
 * bytes as an encoded command, or builds a command from few keys and sessions, so that the commands often meet. It
 * checks for every input:
 *
 *   - A command that can be decoded has exactly one encoding.
 *   - A transaction of Consul's or etcd's API, or an addition, that fails changes no key.
 *   - A command that changes the keys becomes the last change.
 *   - The snapshot of the final state can be restored, which also checks its digest. */
#include "base/check.h"
#include "kvsm/kvsm.h"
#include "types/etcd.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum step { STEP_BYTES, STEP_TXN, STEP_SESSION, STEP_NATIVE, STEP_TIME, STEP_ADD, STEP_ETCD, STEP_COMPACT, STEPS };

static const char *const keys[] = {"a", "a/b", "a/\xff", "\xff"};
static const char *const sessions[] = {"01000000-0000-0000-0000-000000000000", "02000000-0000-0000-0000-000000000000",
                                       "", "x"};

/* Returns a number below `count`; 0 at the end of the input. */
static unsigned choose(struct bytes *in, unsigned count) {
  uint64_t byte = 0;
  bytes_take_le(in, 1, &byte);
  return (unsigned)(byte % count);
}

static void apply(struct kvsm *sm, const struct command *command) {
  struct kvsm_stats before, after;
  kvsm_stats(sm, &before);
  struct command marked = *command;
  marked.binary_keys |= command_needs_binary_keys(command);
  bool is_ok = kvsm_apply(sm, before.last_applied + 1, &marked).ok;
  kvsm_stats(sm, &after);
  CHECK(hash128_equal(before.keys_digest, after.keys_digest) || kvsm_revisions(sm).last_change == after.last_applied);
  CHECK(is_ok || (command->op != OP_CONSUL_TXN && command->op != OP_ETCD_TXN) ||
        hash128_equal(before.digest, after.digest));
  CHECK(is_ok || (command->op != OP_ADD && !command->has_adds) || hash128_equal(before.keys_digest, after.keys_digest));
}

static void apply_bytes(struct kvsm *sm, struct bytes *in, struct buffer *scratch) {
  struct bytes encoded;
  struct command command;
  if (!bytes_take(in, choose(in, 256), &encoded) || command_decode(encoded, &command) != STATUS_OK) return;
  command_encode(&command, scratch);
  CHECK(bytes_equal(buffer_view(scratch), encoded));
  apply(sm, &command);
}

static void apply_txn(struct kvsm *sm, struct bytes *in, struct buffer *scratch) {
  for (unsigned count = 1 + choose(in, 4); count > 0; count--) {
    struct consul_op op = {.verb = (enum consul_verb)(VERB_SET + choose(in, CONSUL_VERBS - 1))};
    op.flags = choose(in, 2);
    op.index = choose(in, 16);
    op.session = bytes_of(sessions[choose(in, 4)]);
    op.key = bytes_of(keys[choose(in, 4)]);
    op.value = bytes_make("v", choose(in, 2));
    consul_append_op(scratch, &op);
  }
  apply(sm, &(struct command){.op = OP_CONSUL_TXN, .value = buffer_view(scratch)});
}

/* Appends a list if `depth` is 0, and otherwise a transaction of a tree. */
/* NOLINTNEXTLINE(misc-no-recursion): the depth is at most 3 */
static void append_etcd(struct bytes *in, unsigned depth, struct buffer *out) {
  size_t marker = depth > 0 ? etcd_begin_marker(out, ETCD_TXN) : 0;
  for (enum txn_part part = TXN_IF; part <= TXN_ELSE; part++) {
    if (depth > 0 && part == TXN_ELSE) {
      size_t second = etcd_begin_marker(out, ETCD_ELSE);
      etcd_end_marker(out, marker);
      marker = second;
    }
    for (unsigned count = choose(in, 4); count > 0; count--) {
      struct etcd_item item = {.part = depth > 0 && part == TXN_ELSE ? TXN_THEN : part};
      item.kind = (enum etcd_kind)(part == TXN_IF ? choose(in, ETCD_PUT) : ETCD_PUT + choose(in, ETCD_ELSE - ETCD_PUT));
      item.flags = (uint8_t)choose(in, 4);
      item.number = choose(in, 16);
      item.key = bytes_of(keys[choose(in, 4)]);
      item.operand = bytes_of(choose(in, 2) == 0 ? "" : keys[choose(in, 4)]);
      if (choose(in, 8) == 1) item.operand = KEY_RANGE_NO_END;
      if (depth > 0 && part == TXN_IF && choose(in, 2) == 0) item.end = bytes_of(keys[choose(in, 4)]);
      if (item.kind != ETCD_TXN)
        etcd_append_item(out, &item);
      else if (depth > 1)
        append_etcd(in, depth - 1, out);
    }
  }
  if (depth > 0) etcd_end_marker(out, marker);
}

static void apply_etcd(struct kvsm *sm, struct bytes *in, struct buffer *scratch) {
  append_etcd(in, choose(in, 4), scratch);
  apply(sm, &(struct command){.op = OP_ETCD_TXN, .value = buffer_view(scratch)});
}

static void apply_session(struct kvsm *sm, struct bytes *in, struct buffer *scratch) {
  struct command command = {.op = (enum op_type)(OP_SESSION_CREATE + choose(in, 3))};
  struct session session = {.ttl_ms = SESSION_TTL_MS_MIN};
  session.id.bytes[0] = (uint8_t)(1 + choose(in, 2));
  session.delay_ms = (uint64_t)choose(in, 3) * ELAPSED_MS_MAX;
  session.deletes_keys = choose(in, 2) == 1;
  session_encode(&session, scratch);
  command.token = choose(in, 2);
  command.value = bytes_make(scratch->data, command.op == OP_SESSION_CREATE ? scratch->len : SESSION_ID_BYTES);
  apply(sm, &command);
}

static void apply_native(struct kvsm *sm, struct bytes *in) {
  struct command command = {.op = choose(in, 2) == 0 ? OP_PUT : OP_DELETE};
  command.key = bytes_of(keys[choose(in, 4)]);
  if (command.op == OP_PUT) command.ttl_ms = (uint64_t)choose(in, 3) * ELAPSED_MS_MAX;
  if (command.op == OP_PUT && command.ttl_ms == 0) command.lease = choose(in, 16);
  apply(sm, &command);
}

/* Applies an addition, or a transaction of several. The transaction can name a key twice. */
static void apply_add(struct kvsm *sm, struct bytes *in, struct buffer *scratch) {
  static const int64_t numbers[] = {1, INT64_MIN, INT64_MAX, -1, 0, 3};
  uint8_t encoded[ADDITION_BYTES];
  struct command command = {.op = OP_ADD, .client_id = bytes_of("c"), .seq = choose(in, 256)};
  struct command txn = command;
  txn.op = OP_TXN;
  txn.has_adds = true;
  for (unsigned count = 1 + choose(in, 3); count > 0; count--, txn.items_count++) {
    struct addition addition;
    addition.by = numbers[choose(in, 6)];
    addition.min = numbers[choose(in, 6)];
    addition.max = numbers[choose(in, 6)];
    command.key = bytes_of(keys[choose(in, 4)]);
    command.value = addition_encode(addition, encoded);
    command.ttl_ms = (uint64_t)choose(in, 2) * ELAPSED_MS_MAX;
    txn.has_leases |= command.ttl_ms != 0;
    txn_append_item(scratch, &(struct txn_item){.part = TXN_THEN,
                                                .op = TXN_ADD,
                                                .key = command.key,
                                                .value = command.value,
                                                .lease = command.ttl_ms != 0 ? LEASE_NEW + command.ttl_ms : 0});
  }
  txn.items = buffer_view(scratch);
  apply(sm, choose(in, 2) == 0 ? &command : &txn);
}

static enum status feed(void *context, struct bytes chunk) {
  struct error err;
  return kvsm_restore_feed(context, chunk, &err);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
  struct bytes in = bytes_make(data, size);
  struct buffer scratch = {0};
  struct kvsm *sm = kvsm_create();
  kvsm_keep_history(sm, 256);
  apply(sm, &(struct command){.op = OP_LEVEL, .level = COMMAND_LEVEL});
  while (in.len > 0) {
    unsigned step = choose(&in, STEPS);
    buffer_clear(&scratch);
    if (step == STEP_BYTES) apply_bytes(sm, &in, &scratch);
    if (step == STEP_TXN) apply_txn(sm, &in, &scratch);
    if (step == STEP_SESSION) apply_session(sm, &in, &scratch);
    if (step == STEP_ADD) apply_add(sm, &in, &scratch);
    if (step == STEP_ETCD) apply_etcd(sm, &in, &scratch);
    if (step == STEP_COMPACT) apply(sm, &(struct command){.op = OP_COMPACT, .mark = choose(&in, 16)});
    if (step == STEP_NATIVE) apply_native(sm, &in);
    for (unsigned seconds = step == STEP_TIME ? choose(&in, 22) : 0; seconds > 0; seconds--)
      apply(sm, &(struct command){.op = OP_TIME, .elapsed_ms = ELAPSED_MS_MAX});
  }
  struct kvsm_snapshot *snapshot = kvsm_snapshot_take(sm);
  struct kvsm_restore *restore = kvsm_restore_begin();
  CHECK(kvsm_snapshot_write(snapshot, feed, restore) == STATUS_OK && kvsm_restore_complete(restore));
  kvsm_restore_abort(restore);
  kvsm_snapshot_release(sm, snapshot);
  kvsm_destroy(sm);
  buffer_deinit(&scratch);
  return 0;
}
