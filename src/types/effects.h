/* What a command may do to the keys that it names, in the same terms for all APIs. The check of rights and the
 * estimates of growth and work use these effects, so they need not know the encodings of batches and transactions.
 *
 *   struct effects effects;
 *   effects_begin(&effects, command);
 *   for (struct effect effect; effects_next(&effects, &effect);) ...
 *
 * The effects of all branches are listed, in the order of the encoding, up to the first malformed item. The end of a
 * lease or a session has no effect here, because only the state knows its keys. Effects are views of the command's
 * bytes. Any thread may call these functions. */
#ifndef KV_TYPES_EFFECTS_H
#define KV_TYPES_EFFECTS_H

#include "types/etcd.h"

enum effect_kind {
  EFFECT_COMPARE, /* chooses a branch; see effects_compare */
  EFFECT_CHECK,   /* can make the command fail, and returns no value */
  EFFECT_READ,    /* copies values into the result */
  EFFECT_PUT,
  EFFECT_DELETE
};

enum effect_scope {
  SCOPE_KEY,     /* range.first */
  SCOPE_PREFIX,  /* the first `keys_max` keys that begin with range.first */
  SCOPE_INTERVAL /* the keys of `range`; a deletion of etcd's API has this scope even for one key */
};

/* What a put stores in a key that exists. */
enum effect_value {
  VALUE_GIVEN, /* effect.value */
  VALUE_SUM,   /* a number, which is about as long as the old one */
  VALUE_KEPT   /* a copy of the old value */
};

struct effect {
  enum effect_kind kind;
  enum effect_scope scope;
  struct key_range range;
  uint64_t keys_max;
  bool is_chosen; /* its branch runs, unless a comparison is false that effects_compare has not seen */
  bool reveals;   /* the outcome of this write says something about the key */
  /* The rest describes a put. */
  bool keeps_lease;        /* an existing key keeps its lease */
  bool defers_lease_check; /* the right to use `lease` matters only if the branch runs */
  bool has_marks;          /* see struct key_marks */
  bool unlocks;
  enum effect_value stores;
  struct bytes value;
  uint64_t lease; /* as in command_append_leased_item */
};

struct effects {
  const struct command *command;
  enum effects_format { EFFECTS_NONE, EFFECTS_SINGLE, EFFECTS_BATCH, EFFECTS_TXN, EFFECTS_CONSUL, EFFECTS_ETCD } format;
  struct bytes rest;
  /* The items of a batch or a transaction, including those that name no key. A native command states their number; the
   * others are counted as they are passed. */
  uint64_t known_items;
  struct etcd_path path; /* a native transaction is like a list */
  union {
    struct txn_item txn;
    struct etcd_item etcd;
  } item; /* the current one */
};

/* Keeps `command` until the last call of effects_next. */
void effects_begin(struct effects *effects, const struct command *command);
bool effects_next(struct effects *effects, struct effect *out);
/* Evaluates the current effect, a chosen EFFECT_COMPARE, for a key. If it is false, the other branch becomes the chosen
 * one. The versions of a missing key are 0. */
void effects_compare(struct effects *effects, const struct key_versions *versions, struct bytes value);

static inline bool effect_writes(const struct effect *effect) {
  return effect->kind == EFFECT_PUT || effect->kind == EFFECT_DELETE;
}

/* Returns a prefix that all keys of the effect have. */
static inline struct bytes effect_prefix(const struct effect *effect) {
  return key_range_prefix(effect->range);
}

/* Returns whether a key that is not less than range.first is after all keys of the scope. Ignores `keys_max`. */
static inline bool effect_ends_before(const struct effect *effect, struct bytes key) {
  const struct bytes first = effect->range.first;
  if (effect->scope != SCOPE_PREFIX) return key_range_ends_before(effect->range, key);
  return key.len < first.len || !bytes_equal(bytes_make(key.data, first.len), first);
}

#endif
