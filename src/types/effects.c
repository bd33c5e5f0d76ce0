#include "types/effects.h"

static enum effects_format format_of(enum op_type op) {
  switch (op) {
  case OP_PUT:
  case OP_CAS:
  case OP_ADD:
  case OP_DELETE:
  case OP_DELETE_PREFIX:
    return EFFECTS_SINGLE;
  case OP_BATCH_PUT:
  case OP_BATCH_PUT_LEASED:
  case OP_BATCH_DELETE:
    return EFFECTS_BATCH;
  case OP_TXN:
    return EFFECTS_TXN;
  case OP_CONSUL_TXN:
    return EFFECTS_CONSUL;
  case OP_ETCD_TXN:
    return EFFECTS_ETCD;
  case OP_LEASE:
  case OP_UNIQUE_LEASE:
  case OP_CHOSEN_LEASE:
  case OP_RENEW:
  case OP_RELEASE:
  case OP_SESSION_CREATE:
  case OP_SESSION_RENEW:
  case OP_SESSION_DESTROY:
  case OP_TOKENS:
  case OP_MEMBERS:
  case OP_LEVEL:
  case OP_TIME:
  case OP_COMPACT:
  case OP_FORGET:
  case OP_TYPES:
    break;
  }
  return EFFECTS_NONE;
}

void effects_begin(struct effects *effects, const struct command *command) {
  const enum effects_format format = format_of(command->op);
  const bool is_in_value = format == EFFECTS_CONSUL || format == EFFECTS_ETCD;
  *effects = (struct effects){.command = command,
                              .format = format,
                              .known_items = command->items_count,
                              .rest = is_in_value ? command->value : command->items};
}

/* ---- the native API ---- */

static void make_addition(struct effect *put) {
  put->stores = VALUE_SUM;
  put->keeps_lease = true;
  put->reveals = true;
}

static bool next_single(struct effects *effects, struct effect *out) {
  const struct command *command = effects->command;
  effects->format = EFFECTS_NONE;
  out->kind = command->op == OP_DELETE || command->op == OP_DELETE_PREFIX ? EFFECT_DELETE : EFFECT_PUT;
  out->range.first = command->key;
  out->value = command->value;
  out->lease = command->lease == 0 && command->ttl_ms != 0 ? LEASE_NEW : command->lease;
  out->reveals = command_row(command)->rights == RIGHTS_READ_WRITE || command->condition.type != CONDITION_NONE;
  if (command->op == OP_ADD) make_addition(out);
  if (command->op == OP_DELETE_PREFIX) {
    out->scope = SCOPE_PREFIX;
    out->keys_max = command->limit;
  }
  return true;
}

static bool next_of_batch(struct effects *effects, struct effect *out) {
  const enum op_type op = effects->command->op;
  out->kind = op == OP_BATCH_DELETE ? EFFECT_DELETE : EFFECT_PUT;
  if (op == OP_BATCH_PUT_LEASED) out->lease = command_item_lease(op, effects->rest);
  return command_next_item(op, &effects->rest, &out->range.first, &out->value);
}

static bool next_of_txn(struct effects *effects, struct effect *out) {
  static const enum effect_kind kinds[] = {
      [TXN_PUT] = EFFECT_PUT, [TXN_DELETE] = EFFECT_DELETE, [TXN_GET] = EFFECT_READ, [TXN_ADD] = EFFECT_PUT};
  struct txn_item *item = &effects->item.txn;
  if (!txn_next_item(&effects->rest, item)) return false;
  out->range.first = item->key;
  if (item->part == TXN_IF) {
    out->kind = EFFECT_COMPARE;
    return true;
  }
  out->kind = kinds[item->op];
  out->is_chosen = (item->part == TXN_ELSE) == effects->path.takes_else;
  out->value = item->value;
  out->lease = item->lease;
  if (item->op == TXN_ADD) make_addition(out);
  return true;
}

/* ---- Consul's API ---- */

static bool next_of_consul(struct effects *effects, struct effect *out) {
  struct consul_op op;
  if (!consul_next_op(&effects->rest, &op)) return false;
  effects->known_items++;
  out->range.first = op.key;
  if (consul_verb_takes_prefix(op.verb)) out->scope = SCOPE_PREFIX;
  if (!consul_verb_writes(op.verb)) {
    out->kind = consul_verb_returns_value(op.verb) ? EFFECT_READ : EFFECT_CHECK;
  } else if (op.verb == VERB_DELETE || op.verb == VERB_DELETE_CAS || op.verb == VERB_DELETE_TREE) {
    out->kind = EFFECT_DELETE;
    out->reveals = op.verb == VERB_DELETE_CAS;
  } else {
    out->kind = EFFECT_PUT;
    out->reveals = op.verb != VERB_SET;
    out->value = op.value;
    out->unlocks = op.verb == VERB_UNLOCK;
    out->has_marks = op.flags != 0 || op.verb == VERB_LOCK || op.verb == VERB_UNLOCK;
  }
  return true;
}

/* ---- etcd's API; the reads of a transaction are not part of its command ---- */

static bool next_of_etcd(struct effects *effects, struct effect *out) {
  const size_t bytes = effects->command->value.len;
  struct etcd_item *item = &effects->item.etcd;
  do {
    const bool is_skipped = bytes - effects->rest.len < effects->path.at;
    if (!etcd_next_item(&effects->rest, item)) return false;
    effects->known_items++;
    out->is_chosen = !is_skipped && etcd_path_pass(&effects->path, item, bytes - effects->rest.len);
  } while (item->kind >= ETCD_READ);
  out->range = etcd_item_range(item);
  if (item->kind == ETCD_PUT) {
    out->kind = EFFECT_PUT;
    out->value = item->operand;
    out->stores = (item->flags & ETCD_KEEPS_VALUE) != 0 ? VALUE_KEPT : VALUE_GIVEN;
    out->lease = item->number;
    out->keeps_lease = (item->flags & ETCD_KEEPS_LEASE) != 0;
    out->defers_lease_check = true;
  } else {
    out->kind = item->kind == ETCD_DELETE ? EFFECT_DELETE : EFFECT_COMPARE;
    if (item->kind == ETCD_DELETE || item->end.len > 0) out->scope = SCOPE_INTERVAL;
  }
  return true;
}

/* ---- all formats ---- */

bool effects_next(struct effects *effects, struct effect *out) {
  static const struct effect plain = {.scope = SCOPE_KEY, .keys_max = UINT64_MAX, .is_chosen = true};
  *out = plain;
  switch (effects->format) {
  case EFFECTS_SINGLE:
    return next_single(effects, out);
  case EFFECTS_BATCH:
    return next_of_batch(effects, out);
  case EFFECTS_TXN:
    return next_of_txn(effects, out);
  case EFFECTS_CONSUL:
    return next_of_consul(effects, out);
  case EFFECTS_ETCD:
    return next_of_etcd(effects, out);
  case EFFECTS_NONE:
    break;
  }
  return false;
}

void effects_compare(struct effects *effects, const struct key_versions *versions, struct bytes value) {
  const struct txn_item *item = &effects->item.txn;
  const bool is_true =
      effects->format == EFFECTS_ETCD
          ? etcd_compare(&effects->item.etcd, versions, value)
          : condition_is_true(item->condition, item->value, versions->created, versions->modified, value);
  if (!is_true) etcd_path_fail(&effects->path);
}
