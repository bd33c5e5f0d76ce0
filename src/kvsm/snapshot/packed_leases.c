/* A record has these fields:
 *
 *   u32 keys, u32 guests   of fixed size, because they change
 *   varint                 the id minus the previous id; in the first record of a group, 0
 *   varint                 deadline_ms
 *   varint                 2 * ttl_ms + ends_with_keys
 *   varint                 owner
 *
 * A varint has 7 bits in each byte, lowest first. The high bit says that another byte follows. */
#include "kvsm/snapshot/packed_leases.h"

#include "base/check.h"

enum { GROUP_LEASES = 16, COUNT_BYTES = 4, COUNTS_BYTES = 2 * COUNT_BYTES };

struct group {
  uint64_t first_id;
  size_t offset; /* in `records` */
};

static void append_varint(struct buffer *out, uint64_t number) {
  for (; number >= 0x80; number >>= 7)
    buffer_append_byte(out, (uint8_t)(number | 0x80));
  buffer_append_byte(out, (uint8_t)number);
}

static uint64_t take_varint(const uint8_t **at) {
  uint64_t number = 0;
  for (unsigned shift = 0;; shift += 7) {
    uint8_t byte = *(*at)++;
    number |= (uint64_t)(byte & 0x7f) << shift;
    if (byte < 0x80) return number;
  }
}

/* Decodes the record at *offset, and moves to the next one. Advances *id from the previous lease to this one. */
static struct lease take_record(const struct packed_leases *leases, size_t *offset, uint64_t *id) {
  const uint8_t *at = leases->records.data + *offset;
  struct lease lease = {.keys = le_load(at, COUNT_BYTES), .guests = le_load(at + COUNT_BYTES, COUNT_BYTES)};
  at += COUNTS_BYTES;
  *id += take_varint(&at);
  lease.deadline_ms = take_varint(&at);
  uint64_t ttl = take_varint(&at);
  lease.ttl_ms = ttl / 2;
  lease.ends_with_keys = ttl % 2 == 1;
  lease.owner = take_varint(&at);
  *offset = (size_t)(at - leases->records.data);
  return lease;
}

static struct group group_at(const struct packed_leases *leases, size_t number) {
  struct group group;
  memcpy(&group, leases->groups.data + number * sizeof group, sizeof group);
  return group;
}

/* Sets *found to the offset of the lease's record. Returns false if the lease does not exist. */
static bool find(const struct packed_leases *leases, uint64_t wanted, size_t *found) {
  if (leases->count == 0) return false;
  size_t low = 0, high = leases->groups.len / sizeof(struct group);
  while (high - low > 1) {
    size_t middle = low + (high - low) / 2;
    if (group_at(leases, middle).first_id <= wanted)
      low = middle;
    else
      high = middle;
  }
  struct group group = group_at(leases, low);
  uint64_t id = group.first_id;
  size_t offset = group.offset;
  for (int i = 0; i < GROUP_LEASES && offset < leases->records.len; i++) {
    *found = offset;
    take_record(leases, &offset, &id);
    if (id == wanted) return true;
  }
  return false;
}

void packed_leases_deinit(struct packed_leases *leases) {
  buffer_deinit(&leases->records);
  buffer_deinit(&leases->groups);
  buffer_deinit(&leases->scratch);
}

void packed_leases_add(struct packed_leases *leases, uint64_t id, const struct lease *lease) {
  CHECK(id > leases->last_id && lease->keys == 0);
  bool begins_group = leases->count++ % GROUP_LEASES == 0;
  if (begins_group) buffer_append(&leases->groups, &(struct group){id, leases->records.len}, sizeof(struct group));
  buffer_append_le(&leases->records, 0, COUNTS_BYTES);
  append_varint(&leases->records, begins_group ? 0 : id - leases->last_id);
  append_varint(&leases->records, lease->deadline_ms);
  append_varint(&leases->records, 2 * lease->ttl_ms + lease->ends_with_keys);
  append_varint(&leases->records, lease->owner);
  leases->last_id = id;
}

bool packed_leases_has(const struct packed_leases *leases, uint64_t id) {
  size_t offset;
  return find(leases, id, &offset);
}

void packed_leases_attach(struct packed_leases *leases, uint64_t id, struct bytes key, bool is_guest) {
  size_t offset = 0;
  CHECK(find(leases, id, &offset));
  uint8_t *keys = leases->records.data + offset, *guests = keys + COUNT_BYTES;
  le_store(keys, le_load(keys, COUNT_BYTES) + 1, COUNT_BYTES);
  le_store(guests, le_load(guests, COUNT_BYTES) + is_guest, COUNT_BYTES);
  hash128_add(&leases->keys_digest, leases_key_hash(id, key, is_guest, &leases->scratch));
}

struct hash128 packed_leases_digest(const struct packed_leases *leases) {
  struct hash128 digest = leases->keys_digest;
  uint64_t id = 0;
  size_t offset = 0;
  for (size_t i = 0; i < leases->count; i++) {
    if (i % GROUP_LEASES == 0) id = group_at(leases, i / GROUP_LEASES).first_id;
    struct lease lease = take_record(leases, &offset, &id);
    hash128_add(&digest, leases_lease_hash(id, &lease));
  }
  return digest;
}
