/* The operand and the result of OP_ETCD_TXN, the command for all writes of etcd's API (src/manual/etcd.md). Any thread
 * may call these functions.
 *
 * The command only compares and writes. The node that answers the client does the reads of the transaction afterwards
 * (kvsm_view_take_before), so a large read delays no other command.
 *
 * The items come in the order of enum txn_part. Each is encoded as:
 *   u8 part   u8 kind   u8 flags   varint number   varint n, key   varint n, operand
 * Decoding never allocates: a decoded item is a view of the encoded bytes. */
#ifndef KV_TYPES_ETCD_H
#define KV_TYPES_ETCD_H

#include "types/command.h"
#include "types/key_range.h"

enum { ETCD_ITEMS_MAX = 128 }; /* in each part */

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
  ETCD_KINDS
};
enum etcd_relation { ETCD_EQUAL, ETCD_GREATER, ETCD_LESS, ETCD_NOT_EQUAL };
enum etcd_put_flag { ETCD_KEEPS_VALUE = 1, ETCD_KEEPS_LEASE = 2 }; /* with either, the key must exist */

struct etcd_item {
  enum txn_part part;
  enum etcd_kind kind;
  uint8_t flags;        /* a comparison: enum etcd_relation; a put: enum etcd_put_flag */
  uint64_t number;      /* a comparison: its right side, as an int64_t; a put: the lease, or 0 */
  struct bytes key;     /* any bytes, except in a put */
  struct bytes operand; /* a value; for a deletion, key_range.end */
};

static inline struct key_range etcd_item_range(const struct etcd_item *item) {
  return (struct key_range){item->key, item->kind == ETCD_DELETE ? item->operand : bytes_make(NULL, 0)};
}

void etcd_append_item(struct buffer *items, const struct etcd_item *item);
/* Removes the first item from `items`. Returns false at the end, and if the item is malformed. */
bool etcd_next_item(struct bytes *items, struct etcd_item *out);
/* Returns whether all items are well-formed and in order, and no part has too many. */
bool etcd_items_decode(struct bytes items);
/* Returns NULL if all items are valid, otherwise a static message that names the field. */
const char *etcd_items_validate(struct bytes items);
/* Returns whether a branch puts a key twice, or puts a key that it also deletes. */
bool etcd_items_overlap(struct bytes items);

/* Returns whether a comparison is true for a key. The versions of a missing key are 0. */
bool etcd_compare(const struct etcd_item *item, const struct key_versions *versions, struct bytes value);

/* The result of the command has `succeeded`. Its `results` are numbers of 8 bytes, little endian: the last change before
 * the command, and then how many keys each executed deletion has deleted. */

#endif
