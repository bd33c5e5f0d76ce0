/* Finds keys in a map or a snapshot, and reads entries in byte order; kvmap_tree.h describes the data structure. */
#include "base/check.h"
#include "base/machine.h"
#include "kvsm/map/kvmap_tree.h"

enum {
  CACHE_LINE_BYTES = 64,
  PREFETCH_FROM_COUNT = 16384, /* a map with fewer entries stays in the cache */
  ENTRY_PREFETCH_BYTES = 128,  /* how much of an entry is requested in advance */
  ENTRIES_AHEAD = 4            /* distance at which a cursor requests the entries that it will read */
};

/* Returns the first slot whose head is not less than `head`. The node must have a key. A processor cannot predict the
 * steps of a binary search, so they are computed without branches. */
static inline uint32_t head_lower_bound(const struct kvmap_node *node, uint32_t head) {
  uint32_t slot = node_first_key(node);
  for (uint32_t count = node->count - slot; count > 1; count -= count / 2)
    slot += (uint32_t)(node->head[slot + count / 2 - 1] < head) * (count / 2);
  return slot + (node->head[slot] < head);
}

/* Returns the first slot whose key is not less than `key`. Sets *equal if that key equals `key`. */
static inline uint32_t node_lower_bound(const struct kvmap_node *node, struct bytes key, bool *equal) {
  uint32_t first = node_first_key(node);
  *equal = false;
  if (first == node->count) return first;
  uint32_t head = key_head(key, node->skip);
  uint32_t slot = head_lower_bound(node, head);
  struct bytes any_key = entry_key(node->entry[slot < node->count ? slot : slot - 1]);
  if (common_prefix(key, any_key) < node->skip) return bytes_compare(key, any_key) < 0 ? first : node->count;
  for (; slot < node->count && node->head[slot] == head; slot++) {
    int order = bytes_compare(entry_key(node->entry[slot]), key);
    *equal = order == 0;
    if (order >= 0) break;
  }
  return slot;
}

/* Requests the memory in a range, without waiting for it. */
static inline void prefetch(const void *memory, size_t bytes) {
  for (size_t at = 0; at < bytes; at += CACHE_LINE_BYTES)
    __builtin_prefetch((const uint8_t *)memory + at);
  __builtin_prefetch((const uint8_t *)memory + bytes - 1);
}

/* Returns the slot of the child to which `key` belongs. */
static uint32_t inner_slot(const struct kvmap_node *node, struct bytes key) {
  bool equal;
  uint32_t slot = node_lower_bound(node, key, &equal);
  return equal ? slot : slot - 1;
}

/* Moves the cursor to the first key >= `key`. Returns true if this key equals `key`. */
static bool tree_find(const struct kvmap_node *root, struct bytes key, struct kvmap_cursor *cursor,
                      struct bytes *value) {
  cursor->depth = 0;
  cursor->found = false;
  if (root == NULL) return false;
  machine_count_work(1, 0);
  const struct kvmap_node *node = root;
  for (; node->level > 0; cursor->depth++) {
    uint32_t slot = inner_slot(node, key);
    cursor->node[cursor->depth] = node;
    cursor->slot[cursor->depth] = slot;
    node = node_child(node, slot);
    prefetch(node, offsetof(struct kvmap_node, entry));
  }
  uint32_t slot = node_lower_bound(node, key, &cursor->found);
  cursor->node[cursor->depth] = node;
  cursor->slot[cursor->depth++] = slot;
  if (!cursor->found) return false;
  struct bytes stored_key;
  entry_view(node->entry[slot], &stored_key, value);
  return true;
}

static void tree_find_end(const struct kvmap_node *root, struct kvmap_cursor *cursor) {
  cursor->depth = 0;
  cursor->found = false;
  if (root == NULL) return;
  const struct kvmap_node *node = root;
  for (; node->level > 0; node = node_child(node, node->count - 1u)) {
    cursor->node[cursor->depth] = node;
    cursor->slot[cursor->depth++] = node->count - 1u;
  }
  cursor->node[cursor->depth] = node;
  cursor->slot[cursor->depth++] = node->count;
}

void kvmap_find_end(const struct kvmap *map, struct kvmap_cursor *cursor) {
  tree_find_end(map->root, cursor);
}

static bool cursor_next_leaf(struct kvmap_cursor *cursor) {
  uint32_t depth = cursor->depth - 1;
  do {
    if (depth == 0) {
      cursor->depth = 0;
      return false;
    }
    depth--;
    cursor->slot[depth]++;
  } while (cursor->slot[depth] == cursor_node(cursor, depth)->count);
  for (; depth + 1 < cursor->depth; depth++) {
    cursor->node[depth + 1] = node_child(cursor_node(cursor, depth), cursor->slot[depth]);
    cursor->slot[depth + 1] = 0;
  }
  return true;
}

void kvmap_seek(const struct kvmap *map, struct bytes key, struct kvmap_cursor *cursor) {
  struct bytes value;
  tree_find(map->root, key, cursor, &value);
}

void kvmap_snapshot_seek(const struct kvmap_snapshot *snapshot, struct bytes key, struct kvmap_cursor *cursor) {
  struct bytes value;
  tree_find(snapshot->root, key, cursor, &value);
}

static void tree_seek_end(const struct kvmap_node *root, struct key_range range, struct kvmap_cursor *cursor) {
  struct bytes value;
  if (key_range_is_endless(range))
    tree_find_end(root, cursor);
  else
    tree_find(root, range.end, cursor, &value);
}

void kvmap_seek_end(const struct kvmap *map, struct key_range range, struct kvmap_cursor *cursor) {
  tree_seek_end(map->root, range, cursor);
}

void kvmap_snapshot_seek_end(const struct kvmap_snapshot *snapshot, struct key_range range,
                             struct kvmap_cursor *cursor) {
  tree_seek_end(snapshot->root, range, cursor);
}

bool kvmap_snapshot_get(const struct kvmap_snapshot *snapshot, struct bytes key, struct bytes *value) {
  struct kvmap_cursor cursor;
  return tree_find(snapshot->root, key, &cursor, value);
}

bool kvmap_next(struct kvmap_cursor *cursor, struct bytes *key, struct bytes *value) {
  if (cursor->depth == 0) return false;
  uint32_t leaf = cursor->depth - 1;
  if (cursor->slot[leaf] == cursor_node(cursor, leaf)->count && !cursor_next_leaf(cursor)) return false;
  const struct kvmap_node *node = cursor_node(cursor, leaf);
  uint32_t slot = cursor->slot[leaf]++;
  machine_count_work(1, 0);
  if (slot + ENTRIES_AHEAD < node->count) prefetch(node->entry[slot + ENTRIES_AHEAD], ENTRY_PREFETCH_BYTES);
  entry_view(node->entry[slot], key, value);
  return true;
}

bool kvmap_previous(struct kvmap_cursor *cursor, struct bytes *key, struct bytes *value) {
  uint32_t depth = cursor->depth;
  do {
    if (depth-- == 0) return false;
  } while (cursor->slot[depth] == 0);
  for (cursor->slot[depth]--; depth + 1 < cursor->depth; depth++) {
    cursor->node[depth + 1] = node_child(cursor_node(cursor, depth), cursor->slot[depth]);
    cursor->slot[depth + 1] = cursor_node(cursor, depth + 1)->count - 1u;
  }
  machine_count_work(1, 0);
  entry_view(cursor_node(cursor, depth)->entry[cursor->slot[depth]], key, value);
  return true;
}

uint64_t kvmap_skip_leaf(struct kvmap_cursor *cursor, struct key_range range) {
  if (cursor->depth == 0) return 0;
  const struct kvmap_node *leaf = cursor_node(cursor, cursor->depth - 1);
  if (key_range_ends_before(range, entry_key(leaf->entry[leaf->count - 1]))) return 0;
  uint32_t count = leaf->count - cursor->slot[cursor->depth - 1];
  cursor->slot[cursor->depth - 1] = leaf->count;
  return count;
}

bool kvmap_get(const struct kvmap *map, struct bytes key, struct bytes *value) {
  struct kvmap_cursor cursor;
  return tree_find(map->root, key, &cursor, value);
}

bool kvmap_find(const struct kvmap *map, struct bytes key, struct kvmap_cursor *cursor, struct bytes *value) {
  return tree_find(map->root, key, cursor, value);
}

bool kvmap_last(const struct kvmap *map, struct bytes *key, struct bytes *value) {
  if (map->root == NULL) return false;
  struct kvmap_cursor cursor;
  kvmap_find_end(map, &cursor);
  uint32_t leaf = cursor.depth - 1;
  entry_view(cursor_node(&cursor, leaf)->entry[cursor.slot[leaf] - 1], key, value);
  return true;
}

/* ---- prefetching ---- */

/* Requests the slot at which the search for keys[i] in node[i] will probably end, and then the entry in this slot. */
static void prefetch_slots(const struct kvmap_node *const *node, const struct bytes *keys, size_t count) {
  uint32_t slot[KVMAP_PREFETCH_KEYS];
  for (size_t i = 0; i < count; i++) {
    bool has_keys = node[i]->count > node_first_key(node[i]);
    slot[i] = has_keys ? head_lower_bound(node[i], key_head(keys[i], node[i]->skip)) : 0;
    if (slot[i] == node[i]->count) slot[i]--;
    __builtin_prefetch(&node[i]->entry[slot[i]]);
    if (node[i]->level > 0) __builtin_prefetch(&((const struct kvmap_inner *)node[i])->child[slot[i]]);
  }
  for (size_t i = 0; i < count; i++) {
    const struct kvmap_entry *entry = node[i]->entry[slot[i]];
    if (entry != NULL) prefetch(entry, node[i]->level > 0 ? CACHE_LINE_BYTES / 2 : ENTRY_PREFETCH_BYTES);
  }
}

/* Searches all keys side by side. Each step requests memory for every key before the next step reads it. */
void kvmap_prefetch(const struct kvmap *map, const struct bytes *keys, size_t count) {
  const struct kvmap_node *node[KVMAP_PREFETCH_KEYS];
  struct bytes last_key, last_value;
  CHECK(count <= KVMAP_PREFETCH_KEYS);
  if (count < 2 || map->count < PREFETCH_FROM_COUNT || !kvmap_last(map, &last_key, &last_value)) return;
  if (bytes_compare(keys[0], last_key) > 0) return; /* keys that arrive in order go to a leaf that is in the cache */
  for (size_t i = 0; i < count; i++)
    node[i] = map->root;
  for (uint8_t level = map->root->level; level > 0; level--) {
    for (size_t i = 0; i < count; i++) {
      node[i] = node_child(node[i], inner_slot(node[i], keys[i]));
      prefetch(node[i], offsetof(struct kvmap_node, entry));
    }
    if (level <= 2) prefetch_slots(node, keys, count); /* the few nodes of higher levels stay in the cache */
  }
}
