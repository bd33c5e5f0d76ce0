#include "types/etcd.h"

enum { ITEM_HEAD_BYTES = 3, FLAGS_MAX = 3 };

void etcd_append_item(struct buffer *items, const struct etcd_item *item) {
  const uint8_t head[ITEM_HEAD_BYTES] = {(uint8_t)item->part, (uint8_t)item->kind, item->flags};
  buffer_append(items, head, sizeof head);
  buffer_append_varint(items, item->number);
  buffer_append_varint(items, item->key.len);
  buffer_append_bytes(items, item->key);
  buffer_append_varint(items, item->operand.len);
  buffer_append_bytes(items, item->operand);
}

bool etcd_next_item(struct bytes *items, struct etcd_item *out) {
  struct bytes ahead = *items, head;
  if (!bytes_take(&ahead, ITEM_HEAD_BYTES, &head) || head.data[0] >= TXN_PARTS || head.data[1] >= ETCD_KINDS ||
      head.data[2] > FLAGS_MAX || (head.data[0] == TXN_IF) != (head.data[1] < ETCD_PUT))
    return false;
  out->part = (enum txn_part)head.data[0];
  out->kind = (enum etcd_kind)head.data[1];
  out->flags = head.data[2];
  if (!bytes_take_varint(&ahead, &out->number) || !bytes_take_sized(&ahead, &out->key) ||
      !bytes_take_sized(&ahead, &out->operand))
    return false;
  *items = ahead;
  return true;
}

bool etcd_items_decode(struct bytes items) {
  uint32_t counts[TXN_PARTS][2] = {{0}}; /* an ETCD_READ is no operation of the client, so it is counted apart */
  enum txn_part last = TXN_IF;
  for (struct etcd_item item; etcd_next_item(&items, &item); last = item.part)
    if (item.part < last || ++counts[item.part][item.kind == ETCD_READ] > ETCD_ITEMS_MAX) return false;
  return items.len == 0;
}

static bool overwrites(const struct etcd_item *put, const struct etcd_item *other) {
  return put->kind == ETCD_PUT && other->kind != ETCD_READ && key_range_has(etcd_item_range(other), put->key);
}

bool etcd_items_overlap(struct bytes items) {
  for (struct etcd_item item, later; etcd_next_item(&items, &item);) {
    if (item.kind != ETCD_PUT && item.kind != ETCD_DELETE) continue;
    for (struct bytes rest = items; etcd_next_item(&rest, &later) && later.part == item.part;)
      if (overwrites(&item, &later) || overwrites(&later, &item)) return true;
  }
  return false;
}

const char *etcd_items_validate(struct bytes items) {
  if (!etcd_items_decode(items)) return "value: expected at most 128 encoded items in each part";
  if (etcd_items_overlap(items)) return "key: is written twice";
  for (struct etcd_item item; etcd_next_item(&items, &item);) {
    if (item.kind != ETCD_PUT) continue;
    const char *fault = key_validate(item.key);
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
