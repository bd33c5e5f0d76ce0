#include "types/etcd.h"

#include <stdlib.h>

#include "types/key.h"

enum { ITEM_HEAD_BYTES = 3, FLAGS_MAX = 3, HAS_END = 4, SKIP_BYTES = 4 };
#define NO_BRANCH UINT32_MAX

/* ---- items ---- */

void etcd_append_item(struct buffer *items, const struct etcd_item *item) {
  const uint8_t flags = item->flags | (item->end.len > 0 ? HAS_END : 0);
  const uint8_t head[ITEM_HEAD_BYTES] = {(uint8_t)item->part, (uint8_t)item->kind, flags};
  buffer_append(items, head, sizeof head);
  buffer_append_varint(items, item->number);
  buffer_append_varint(items, item->key.len);
  buffer_append_bytes(items, item->key);
  buffer_append_varint(items, item->operand.len);
  buffer_append_bytes(items, item->operand);
  if (item->end.len == 0) return;
  buffer_append_varint(items, item->end.len);
  buffer_append_bytes(items, item->end);
}

size_t etcd_begin_marker(struct buffer *items, enum etcd_kind kind) {
  static const uint8_t unknown[SKIP_BYTES];
  etcd_append_item(items, &(struct etcd_item){.part = TXN_THEN, .kind = kind, .operand = {unknown, SKIP_BYTES}});
  return items->len;
}

void etcd_end_marker(struct buffer *items, size_t begun) {
  le_store(items->data + begun - SKIP_BYTES, items->len - begun, SKIP_BYTES);
}

static size_t skipped_bytes(const struct etcd_item *marker) {
  return le_load(marker->operand.data, SKIP_BYTES);
}

bool etcd_next_item(struct bytes *items, struct etcd_item *out) {
  struct bytes ahead = *items, head;
  if (!bytes_take(&ahead, ITEM_HEAD_BYTES, &head) || head.data[0] >= TXN_PARTS || head.data[1] >= ETCD_KINDS ||
      head.data[2] > FLAGS_MAX + (head.data[0] == TXN_IF ? HAS_END : 0) ||
      (head.data[0] == TXN_IF) != (head.data[1] < ETCD_PUT))
    return false;
  *out = (struct etcd_item){
      .part = (enum txn_part)head.data[0], .kind = (enum etcd_kind)head.data[1], .flags = head.data[2] & FLAGS_MAX};
  if (!bytes_take_varint(&ahead, &out->number) || !bytes_take_sized(&ahead, &out->key) ||
      !bytes_take_sized(&ahead, &out->operand))
    return false;
  if ((head.data[2] & HAS_END) != 0 && (!bytes_take_sized(&ahead, &out->end) || out->end.len == 0)) return false;
  if (out->kind >= ETCD_TXN && out->operand.len != SKIP_BYTES) return false;
  *items = ahead;
  return true;
}

bool etcd_path_pass(struct etcd_path *path, const struct etcd_item *item, size_t end) {
  path->at = end;
  if (item->kind == ETCD_TXN) path->else_at = end + skipped_bytes(item);
  if (item->kind == ETCD_ELSE) path->at += skipped_bytes(item);
  return item->kind != ETCD_ELSE && (item->part == TXN_ELSE) == path->takes_else;
}

bool etcd_path_next(struct bytes items, struct etcd_path *path, struct etcd_item *out) {
  while (path->at < items.len) {
    struct bytes rest = bytes_make(items.data + path->at, items.len - path->at);
    if (!etcd_next_item(&rest, out)) return false;
    if (etcd_path_pass(path, out, items.len - rest.len)) return true;
  }
  return false;
}

void etcd_path_fail(struct etcd_path *path) {
  if (path->else_at != 0)
    path->at = path->else_at;
  else
    path->takes_else = true;
}

/* ---- the structure ---- */

/* The transactions of a tree that are open at an item. Transaction number n has the branches 2n and 2n + 1. */
struct nesting {
  uint32_t depth, transactions;
  struct open_branch {
    uint32_t number;
    size_t end;
  } open[ETCD_NESTING_MAX + 1];
};

/* Passes an item of a tree that ends at the offset `at`. Returns false if it is misplaced. */
static bool pass_item(struct nesting *nesting, const struct etcd_item *item, size_t at) {
  if (item->kind == ETCD_TXN) {
    if (nesting->depth > ETCD_NESTING_MAX || (nesting->depth == 0 && nesting->transactions > 0)) return false;
    nesting->open[nesting->depth++] = (struct open_branch){2 * nesting->transactions++, at + skipped_bytes(item)};
  }
  if (nesting->depth == 0 || item->part == TXN_ELSE) return false;
  if (item->kind == ETCD_ELSE) {
    struct open_branch *first = &nesting->open[nesting->depth - 1];
    if (first->number % 2 != 0 || first->end != at) return false;
    *first = (struct open_branch){first->number + 1, at + skipped_bytes(item)};
  }
  for (; nesting->depth > 0; nesting->depth--) {
    const struct open_branch *inner = &nesting->open[nesting->depth - 1];
    if (at != inner->end || inner->number % 2 == 0) return at < inner->end;
  }
  return true;
}

static bool decode_tree(struct bytes items) {
  struct nesting nesting = {0};
  struct bytes rest = items;
  uint32_t count = 0;
  bool may_compare = false;
  for (struct etcd_item item; etcd_next_item(&rest, &item); may_compare = item.kind == ETCD_TXN || item.part == TXN_IF)
    if (++count > ETCD_TREE_ITEMS_MAX || (item.part == TXN_IF && !may_compare) ||
        !pass_item(&nesting, &item, items.len - rest.len))
      return false;
  return rest.len == 0 && nesting.depth == 0;
}

bool etcd_items_decode(struct bytes items) {
  uint32_t counts[TXN_PARTS][2] = {{0}}; /* an ETCD_READ is no operation of the client, so it is counted apart */
  enum txn_part last = TXN_IF;
  if (etcd_is_tree(items)) return decode_tree(items);
  for (struct etcd_item item; etcd_next_item(&items, &item); last = item.part)
    if (item.part < last || item.kind >= ETCD_TXN || item.end.len > 0 ||
        ++counts[item.part][item.kind == ETCD_READ] > ETCD_ITEMS_MAX)
      return false;
  return items.len == 0;
}

/* ---- overlapping writes ----
 *
 * A sweep passes the bounds of all writes in the order of their keys, and counts the writes that cover the current key.
 * A put collides with each of these, unless the two are in different branches of one transaction. */

struct bound {
  struct bytes key;
  enum bound_kind { INTERVAL_ENDS, INTERVAL_BEGINS, KEY_IS_DELETED, KEY_IS_PUT } kind;
  uint32_t branch;
};

struct sweep_txn {
  uint32_t parent;     /* a branch, or NO_BRANCH */
  int32_t covering[2]; /* the writes in each branch and below it that cover the current key */
};

static int compare_bounds(const void *left, const void *right) {
  const struct bound *a = left, *b = right;
  int order = bytes_compare(a->key, b->key);
  return order != 0 ? order : (int)a->kind - (int)b->kind;
}

static void add_bound(struct buffer *bounds, struct bytes key, enum bound_kind kind, uint32_t branch) {
  buffer_append(bounds, &(struct bound){key, kind, branch}, sizeof(struct bound));
}

static void list_bounds(struct bytes items, struct buffer *bounds, struct buffer *txns) {
  struct nesting nesting = {0};
  struct bytes rest = items;
  const bool is_tree = etcd_is_tree(items);
  if (!is_tree) buffer_append(txns, &(struct sweep_txn){.parent = NO_BRANCH}, sizeof(struct sweep_txn));
  for (struct etcd_item item; etcd_next_item(&rest, &item);) {
    uint32_t branch = nesting.depth > 0 ? nesting.open[nesting.depth - 1].number : NO_BRANCH;
    if (is_tree)
      pass_item(&nesting, &item, items.len - rest.len);
    else
      branch = item.part == TXN_ELSE;
    if (item.kind == ETCD_TXN) buffer_append(txns, &(struct sweep_txn){.parent = branch}, sizeof(struct sweep_txn));
    if (item.kind == ETCD_PUT) add_bound(bounds, item.key, KEY_IS_PUT, branch);
    if (item.kind == ETCD_DELETE && item.operand.len == 0) add_bound(bounds, item.key, KEY_IS_DELETED, branch);
    const struct key_range range = etcd_item_range(&item);
    if (item.kind != ETCD_DELETE || range.end.len == 0 || key_range_ends_before(range, range.first)) continue;
    add_bound(bounds, item.key, INTERVAL_BEGINS, branch);
    if (!key_range_is_endless(range)) add_bound(bounds, range.end, INTERVAL_ENDS, branch);
  }
}

/* Adds `change` to the counts of a branch. Returns how many other covering writes can run together with it. */
static int32_t count_covering(struct sweep_txn *txns, uint32_t branch, int32_t change) {
  int32_t others = txns[0].covering[0] + txns[0].covering[1];
  for (; branch != NO_BRANCH; branch = txns[branch / 2].parent) {
    txns[branch / 2].covering[branch % 2] += change;
    others -= txns[branch / 2].covering[1 - branch % 2];
  }
  return others;
}

static bool sweep(struct bound *bounds, size_t count, struct sweep_txn *txns) {
  qsort(bounds, count, sizeof *bounds, compare_bounds);
  for (size_t i = 0, passed = 0; i < count; i++) {
    for (; passed < i && !bytes_equal(bounds[passed].key, bounds[i].key); passed++)
      if (bounds[passed].kind >= KEY_IS_DELETED) count_covering(txns, bounds[passed].branch, -1);
    int32_t others = count_covering(txns, bounds[i].branch, bounds[i].kind == INTERVAL_ENDS ? -1 : 1);
    if (bounds[i].kind == KEY_IS_PUT && others > 0) return true;
  }
  return false;
}

bool etcd_items_overlap(struct bytes items) {
  struct buffer bounds = {0}, txns = {0};
  struct bytes rest = items;
  uint32_t writes = 0;
  for (struct etcd_item item; writes < 2 && etcd_next_item(&rest, &item);)
    writes += item.kind == ETCD_PUT || item.kind == ETCD_DELETE;
  if (writes < 2) return false;
  list_bounds(items, &bounds, &txns);
  bool overlaps = bounds.len > 0 && sweep((void *)bounds.data, bounds.len / sizeof(struct bound), (void *)txns.data);
  buffer_deinit(&bounds);
  buffer_deinit(&txns);
  return overlaps;
}

/* ---- rules ---- */

bool etcd_items_need_binary_keys(struct bytes items) {
  for (struct etcd_item item; etcd_next_item(&items, &item);)
    if (item.kind == ETCD_PUT ? !key_is_text(item.key) : key_range_is_endless(etcd_item_range(&item))) return true;
  return false;
}

void etcd_items_end_after_text(struct buffer *items) {
  struct bytes rest = buffer_view(items);
  for (struct etcd_item item; etcd_next_item(&rest, &item);) {
    struct key_range range = etcd_item_range(&item);
    if (key_range_is_endless(range)) items->data[range.end.data - items->data] = 0xff;
  }
}

const char *etcd_items_validate(struct bytes items, bool binary_keys) {
  if (!etcd_items_decode(items)) return "value: expected a list or a tree of encoded items";
  if (!etcd_is_tree(items) && etcd_items_overlap(items)) return "key: is written twice";
  for (struct etcd_item item; etcd_next_item(&items, &item);) {
    if (!binary_keys && key_range_is_endless(etcd_item_range(&item))) return "value: an interval has no end";
    if (item.kind != ETCD_PUT) continue;
    const char *fault = key_validate(item.key, binary_keys);
    if (fault != NULL) return fault;
    if (item.number != 0 && item.key.len > LEASED_KEY_BYTES_MAX)
      return "key: a key with a lease is longer than 65527 bytes";
    if (item.operand.len > VALUE_BYTES_CAP) return "value: longer than 16777215 bytes";
  }
  return NULL;
}

bool etcd_compare(const struct etcd_item *item, const struct key_versions *versions, struct bytes value) {
  const uint64_t numbers[ETCD_KINDS] = {[ETCD_IF_VERSION] = versions->writes,
                                        [ETCD_IF_CREATED] = versions->created,
                                        [ETCD_IF_MODIFIED] = versions->modified,
                                        [ETCD_IF_LEASE] = versions->lease};
  int64_t left = (int64_t)numbers[item->kind], right = (int64_t)item->number;
  int order = (left > right) - (left < right);
  if (item->kind == ETCD_IF_VALUE) {
    if (versions->modified == 0) return false;
    order = bytes_compare(value, item->operand);
  }
  const bool outcomes[] = {[ETCD_EQUAL] = order == 0,
                           [ETCD_GREATER] = (order > 0),
                           [ETCD_LESS] = (order < 0),
                           [ETCD_NOT_EQUAL] = order != 0};
  return outcomes[item->flags];
}
