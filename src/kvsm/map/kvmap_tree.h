/* The data structure of a map, a B+tree. kvmap.c changes it, and kvmap_search.c reads it.
 *
 * The tree. A leaf has up to 64 pointers to entries, in the order of their keys. An entry is one piece of memory with
 * a key and its value. An inner node has up to 64 children. Between two children is a separator: an entry without a
 * value. Its key is greater than all keys on its left, and not greater than any key on its right.
 *
 * Searches. Entries are spread over the heap, so reading an entry costs a cache miss. Therefore, a node stores a head
 * for each of its keys: the four bytes after the prefix that all its keys share. A search compares heads, and usually
 * reads only one entry, in the leaf. In inner nodes it assumes that its key has the shared prefix. If the leaf does not
 * confirm this, it searches again, and checks each prefix.
 *
 * Counts. An inner node stores the number of entries below it, so counting a range does not visit its leaves. */
#ifndef KV_KVSM_KVMAP_TREE_H
#define KV_KVSM_KVMAP_TREE_H

#include "base/list.h"
#include "kvsm/map/kvmap.h"

enum { NODE_SLOTS = 64 }; /* maximum number of entries in a leaf, or of children of an inner node */

struct kvmap_entry {
  uint32_t birth;  /* the generation in which the entry was created, within the era of its node; 0: before that era */
  uint8_t bytes[]; /* varint key length, varint value length, key, value */
};

struct kvmap_node {
  uint64_t birth;
  uint8_t count;
  uint8_t level;             /* 0: a leaf */
  uint16_t skip;             /* length of a prefix that all keys share */
  uint32_t head[NODE_SLOTS]; /* the four bytes of each key after the prefix, big endian, padded with zeros */
  struct kvmap_entry *entry[NODE_SLOTS]; /* leaf: entries; inner node: separators, entry[0] is NULL */
};

struct kvmap_inner {
  struct kvmap_node node;
  struct kvmap_node *child[NODE_SLOTS];
  uint64_t total; /* the number of entries in all leaves below this node */
};

struct kvmap_snapshot {
  struct list link;              /* node in the list kvmap.snapshots or kvmap.released */
  const struct kvmap_node *root; /* NULL when empty */
  uint64_t count;
  uint64_t generation;    /* the newest generation of nodes and entries that the snapshot needs */
  uint64_t kept_bytes;    /* the memory of `dead` */
  uint64_t *sum;          /* see kvmap_snapshot_count_in; NULL: none */
  uint64_t *needed_bytes; /* see kvmap_snapshot_measure; NULL: none */
  struct list measured_link;
  /* Garbage that this snapshot needs (see kvmap.c); only the thread that owns the map may use this list. */
  struct dead_chunk *dead;
};

struct kvmap {
  struct slabs *slabs; /* owned; the memory of entries and nodes; NULL: they come from malloc */
  struct kvmap_node *root;
  uint64_t count;
  uint64_t bytes;
  uint64_t generation; /* its lower 32 bits are never all 0 */
  uint64_t shared;     /* the newest generation that is shared with a snapshot; 0: none */
  bool changed;
  uint64_t kept_bytes;   /* the sum for `snapshots` */
  struct list snapshots; /* oldest first */
  struct list measured;  /* those with `needed_bytes`, by `measured_link` */
  struct list released;  /* released snapshots whose `dead` is not empty */
  bool is_dismantled;    /* kvmap_dismantle has begun */
  bool is_compacting;
  struct buffer next_key; /* where the compaction continues */
};

static inline struct kvmap_node **node_children(struct kvmap_node *node) {
  return ((struct kvmap_inner *)node)->child;
}

static inline struct kvmap_node *node_child(const struct kvmap_node *node, uint32_t slot) {
  return ((const struct kvmap_inner *)node)->child[slot];
}

/* Returns the number of entries in the first `slots` slots of a node, including all leaves below them. */
static inline uint64_t node_entries_before(const struct kvmap_node *node, uint32_t slots) {
  if (node->level == 0) return slots;
  uint64_t sum = 0;
  for (uint32_t slot = 0; slot < slots; slot++) {
    const struct kvmap_node *child = node_child(node, slot);
    sum += node->level == 1 ? child->count : ((const struct kvmap_inner *)child)->total;
  }
  return sum;
}

static inline const uint8_t *length_read(const uint8_t *at, size_t *out) {
  size_t byte = *at++;
  size_t length = byte & 0x7f;
  for (unsigned shift = 7; (byte & 0x80) != 0; shift += 7) {
    byte = *at++;
    length |= (byte & 0x7f) << shift;
  }
  *out = length;
  return at;
}

static inline void entry_view(const struct kvmap_entry *entry, struct bytes *key, struct bytes *value) {
  const uint8_t *data = length_read(length_read(entry->bytes, &key->len), &value->len);
  key->data = data;
  value->data = data + key->len;
}

static inline struct bytes entry_key(const struct kvmap_entry *entry) {
  struct bytes key, value;
  entry_view(entry, &key, &value);
  return key;
}

static inline uint32_t node_first_key(const struct kvmap_node *node) {
  return node->level == 0 ? 0 : 1;
}

/* Returns the head of a key: the four bytes after the first `skip` bytes. If two keys have the same first `skip`
 * bytes and different heads, the order of the heads is the order of the keys. */
static inline uint32_t key_head(struct bytes key, size_t skip) {
  uint32_t head = 0;
  if (skip + sizeof(head) <= key.len) return __builtin_bswap32((uint32_t)le_load(key.data + skip, sizeof(head)));
  for (size_t at = skip; at < skip + sizeof(head); at++)
    head = head << 8 | (at < key.len ? key.data[at] : 0u);
  return head;
}

static inline struct kvmap_node *cursor_node(const struct kvmap_cursor *cursor, uint32_t depth) {
  return (struct kvmap_node *)cursor->node[depth];
}

/* Returns the length of the common prefix of two keys. */
static inline size_t common_prefix(struct bytes a, struct bytes b) {
  size_t end = a.len < b.len ? a.len : b.len;
  size_t common = 0;
  for (; common + 8 <= end; common += 8) {
    uint64_t difference = le_load(a.data + common, 8) ^ le_load(b.data + common, 8);
    if (difference != 0) return common + (size_t)__builtin_ctzll(difference) / 8;
  }
  while (common < end && a.data[common] == b.data[common])
    common++;
  return common;
}

/* Moves the cursor behind the last entry, where a greater key belongs. */
void kvmap_find_end(const struct kvmap *map, struct kvmap_cursor *cursor);

#endif
