/* The operand and the result of OP_ETCD_TXN, the command for all writes of etcd's API (src/manual/reference/etcd.md).
 * Any thread may call these functions.
 *
 * The command only compares and writes. The node that answers the client does the reads of the transaction afterwards
 * (kvsm_view_take_before), so a large read delays no other command.
 *
 * Each item is encoded as:
 *   u8 part   u8 kind   u8 flags   varint number   varint n, key   varint n, operand   [varint n, end]
 * Only a comparison on an interval has an end, which adds 4 to its flags. The items have one of two forms:
 *   - A LIST has one small transaction with comparisons of single keys, in the order of enum txn_part.
 *   - A TREE needs TXN_TREE_LEVEL. It is one transaction, whose operations can be further ones:
 *       ETCD_TXN   comparisons   operations   ETCD_ELSE   operations
 *     All but the comparisons have the part TXN_THEN. The operand of the two markers is a u32: how many bytes to skip
 *     after them if a comparison is false, or if the first branch has run.
 * As in etcd, all comparisons see the state before the command.
 * Decoding never allocates: a decoded item is a view of the encoded bytes. */
#ifndef KV_TYPES_ETCD_H
#define KV_TYPES_ETCD_H

#include "types/command.h"
#include "types/key_range.h"

/* These numbers are rules of the state machine: a change needs a new command level. */
enum {
  ETCD_ITEMS_MAX = 128, /* in each part of a list */
  ETCD_TREE_ITEMS_MAX = 1 << 18,
  ETCD_NESTING_MAX = 16,           /* the levels of transactions below the outermost one */
  ETCD_COMPARED_KEYS_MAX = 1 << 20 /* in the intervals of all comparisons that a command evaluates */
};

/* The numbers of the next three enums are part of the encoding. */
enum etcd_kind {
  ETCD_IF_VERSION,
  ETCD_IF_CREATED,
  ETCD_IF_MODIFIED,
  ETCD_IF_VALUE,
  ETCD_IF_LEASE,
  ETCD_PUT,
  ETCD_DELETE,
  ETCD_READ, /* only marks a branch whose response needs the earlier state; has no key */
  ETCD_TXN,
  ETCD_ELSE,
  ETCD_KINDS
};
enum etcd_relation { ETCD_EQUAL, ETCD_GREATER, ETCD_LESS, ETCD_NOT_EQUAL };
enum etcd_put_flag { ETCD_KEEPS_VALUE = 1, ETCD_KEEPS_LEASE = 2 }; /* with either, the key must exist */

struct etcd_item {
  enum txn_part part;
  enum etcd_kind kind;
  uint8_t flags;   /* a comparison: enum etcd_relation; a put: enum etcd_put_flag */
  uint64_t number; /* a comparison: its right side, as an int64_t; a put: the lease, or 0 */
  struct bytes key;
  struct bytes operand; /* a value; for a deletion, key_range.end */
  struct bytes end;     /* a comparison: key_range.end */
};

static inline struct key_range etcd_item_range(const struct etcd_item *item) {
  return (struct key_range){item->key, item->kind == ETCD_DELETE ? item->operand : item->end};
}

/* `items` must be well-formed, or the result has no meaning. */
static inline bool etcd_is_tree(struct bytes items) {
  return items.len > 1 && items.data[1] == ETCD_TXN;
}

void etcd_append_item(struct buffer *items, const struct etcd_item *item);
/* Appends a marker of a tree. Append what it skips, and pass the result to etcd_end_marker. */
size_t etcd_begin_marker(struct buffer *items, enum etcd_kind kind);
void etcd_end_marker(struct buffer *items, size_t begun);
/* Removes the first item from `items`. Returns false at the end, and if the item is malformed. */
bool etcd_next_item(struct bytes *items, struct etcd_item *out);
/* Returns whether all items are well-formed and in order, and no part has too many. */
bool etcd_items_decode(struct bytes items);
/* Returns NULL if all items are valid, otherwise a static message that names the field. */
const char *etcd_items_validate(struct bytes items, bool binary_keys);
/* Returns whether an item puts a binary key, or has an interval without an end. Other bounds need no new level. */
bool etcd_items_need_binary_keys(struct bytes items);
/* Gives each interval without an end the end 0xff, which is after all keys below BINARY_KEYS_LEVEL. */
void etcd_items_end_after_text(struct buffer *items);
/* Returns whether well-formed items can put a key twice, or put a key that they also delete. Only a list is invalid
 * then, because this takes too long for a large tree. */
bool etcd_items_overlap(struct bytes items);

/* A position on the way through the chosen branches. All zeros are the beginning. */
struct etcd_path {
  size_t at;       /* the offset after the current item */
  size_t else_at;  /* a tree: of the second branch of the last ETCD_TXN */
  bool takes_else; /* a list */
};
/* Passes the item that begins at path->at, and ends at the offset `end`. Returns whether etcd_path_next stops at it. */
bool etcd_path_pass(struct etcd_path *path, const struct etcd_item *item, size_t end);
/* Returns the next item on the path, which is no ETCD_ELSE. Returns false at the end. */
bool etcd_path_next(struct bytes items, struct etcd_path *path, struct etcd_item *out);
/* Turns to the second branch. Call this at an ETCD_TXN or a comparison, or at the beginning of a list. */
void etcd_path_fail(struct etcd_path *path);

/* Returns whether a comparison is true for a key. The versions of a missing key are 0. */
bool etcd_compare(const struct etcd_item *item, const struct key_versions *versions, struct bytes value);

/* The result of the command has `succeeded`. Its `results` are numbers of 8 bytes, little endian: the last change
 * before the command, and then in the order of execution: for a deletion, how many keys it has deleted; for a nested
 * transaction, 1 if it has succeeded, or 0. */

#endif
