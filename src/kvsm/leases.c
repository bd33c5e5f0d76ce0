#include "kvsm/leases.h"

#include "base/check.h"

enum {
  ID_BYTES = 8,
  RECORD_BYTES = 25, /* size of a record: u64 deadline_ms, u64 ttl_ms, u64 keys, u8 ends_with_keys; little endian */
  OWNER_BYTES = 8,   /* size of the u64 owner, which follows the record unless owner and guests are 0 */
  GUESTS_BYTES = 8,  /* size of the u64 guests, which follows the owner unless it is 0 */
  ENCODED_BYTES_MAX = ID_BYTES + RECORD_BYTES + OWNER_BYTES + GUESTS_BYTES,
  SEED_TIME = 7,
  EMPTIED_KEEP_BYTES = 4096
};

/* The digest seed of each map; 0: the map is not part of the digest. */
static const uint64_t seeds[LEASE_MAPS] = {[LEASES_BY_ID] = 5, [LEASES_OF_KEYS] = 6};
static const struct bytes no_bytes;

static uint8_t *store_big(uint8_t *out, uint64_t number) {
  for (int shift = 56; shift >= 0; shift -= 8)
    *out++ = (uint8_t)(number >> shift);
  return out;
}

static uint64_t load_big(const uint8_t *from) {
  uint64_t number = 0;
  for (int i = 0; i < ID_BYTES; i++)
    number = number << 8 | from[i];
  return number;
}

/* ---- maps with a digest ---- */

static struct hash128 content_hash(enum lease_map map, size_t key_bytes, struct bytes value) {
  return hash128_of(kvmap_content(key_bytes, value), seeds[map] << 32 | key_bytes);
}

static void put(struct leases *leases, enum lease_map map, struct bytes key, struct bytes value) {
  struct kvmap_cursor cursor;
  struct bytes old;
  if (kvmap_find(leases->maps[map], key, &cursor, &old)) hash128_sub(&leases->digest, content_hash(map, key.len, old));
  struct bytes stored = kvmap_put_at(leases->maps[map], &cursor, key, no_bytes, value);
  hash128_add(&leases->digest, content_hash(map, key.len, stored));
}

static void delete_found(struct leases *leases, enum lease_map map, struct kvmap_cursor *cursor, size_t key_bytes,
                         struct bytes old) {
  hash128_sub(&leases->digest, content_hash(map, key_bytes, old));
  kvmap_delete_at(leases->maps[map], cursor);
}

/* ---- leases ---- */

static struct lease decode(struct bytes record) {
  bool has_guests = record.len == RECORD_BYTES + OWNER_BYTES + GUESTS_BYTES;
  CHECK(record.len == RECORD_BYTES || record.len == RECORD_BYTES + OWNER_BYTES || has_guests);
  return (struct lease){.deadline_ms = le_load(record.data, 8),
                        .ttl_ms = le_load(record.data + 8, 8),
                        .owner = record.len == RECORD_BYTES ? 0 : le_load(record.data + RECORD_BYTES, OWNER_BYTES),
                        .keys = le_load(record.data + 16, 8),
                        .guests = has_guests ? le_load(record.data + RECORD_BYTES + OWNER_BYTES, GUESTS_BYTES) : 0,
                        .ends_with_keys = record.data[24] != 0};
}

/* Encodes the id of a lease, and its record directly after it. Returns the record. */
static struct bytes encode(uint64_t id, const struct lease *lease, uint8_t out[ENCODED_BYTES_MAX]) {
  uint8_t *record = store_big(out, id);
  uint8_t *at = le_store(le_store(record, lease->deadline_ms, 8), lease->ttl_ms, 8);
  at = le_store(le_store(at, lease->keys, 8), lease->ends_with_keys, 1);
  if (lease->owner != 0 || lease->guests != 0) at = le_store(at, lease->owner, OWNER_BYTES);
  if (lease->guests != 0) at = le_store(at, lease->guests, GUESTS_BYTES);
  return bytes_make(record, (size_t)(at - record));
}

static void store(struct leases *leases, uint64_t id, const struct lease *lease) {
  uint8_t encoded[ENCODED_BYTES_MAX];
  struct bytes record = encode(id, lease, encoded);
  put(leases, LEASES_BY_ID, bytes_make(encoded, ID_BYTES), record);
}

struct hash128 leases_lease_hash(uint64_t id, const struct lease *lease) {
  uint8_t encoded[ENCODED_BYTES_MAX];
  return content_hash(LEASES_BY_ID, ID_BYTES, encode(id, lease, encoded));
}

/* Encodes a key of LEASES_BY_DEADLINE. */
static struct bytes deadline_key(uint64_t deadline_ms, uint64_t id, uint8_t out[2 * ID_BYTES]) {
  store_big(store_big(out, deadline_ms), id);
  return bytes_make(out, (size_t)2 * ID_BYTES);
}

/* Encodes a key of LEASES_KEYS in the scratch buffer. */
static struct bytes member_key(struct leases *leases, uint64_t id, struct bytes key) {
  buffer_clear(&leases->scratch);
  store_big(buffer_reserve(&leases->scratch, ID_BYTES), id);
  leases->scratch.len = ID_BYTES;
  buffer_append_bytes(&leases->scratch, key);
  return buffer_view(&leases->scratch);
}

void leases_init(struct leases *leases) {
  *leases = (struct leases){.time_ms = 0};
  for (int i = 0; i < LEASE_MAPS; i++)
    leases->maps[i] = kvmap_create_large();
}

void leases_deinit(struct leases *leases) {
  for (int i = 0; i < LEASE_MAPS; i++)
    kvmap_destroy(leases->maps[i]);
  buffer_deinit(&leases->emptied);
  buffer_deinit(&leases->scratch);
}

static struct hash128 time_hash(uint64_t time_ms) {
  uint8_t encoded[8];
  le_store(encoded, time_ms, sizeof encoded);
  return hash128_of(bytes_make(encoded, sizeof encoded), (uint64_t)SEED_TIME << 32);
}

void leases_advance(struct leases *leases, uint64_t elapsed_ms) {
  if (elapsed_ms == 0) return;
  if (leases->time_ms > 0) hash128_sub(&leases->digest, time_hash(leases->time_ms));
  leases->time_ms += elapsed_ms;
  hash128_add(&leases->digest, time_hash(leases->time_ms));
}

bool leases_find(const struct leases *leases, uint64_t lease, struct lease *out) {
  uint8_t key[ID_BYTES];
  struct bytes record;
  store_big(key, lease);
  if (!kvmap_get(leases->maps[LEASES_BY_ID], bytes_make(key, sizeof key), &record)) return false;
  if (out != NULL) *out = decode(record);
  return true;
}

void leases_add(struct leases *leases, uint64_t id, const struct lease *lease) {
  uint8_t deadline[2 * ID_BYTES];
  CHECK(lease->keys == 0);
  store(leases, id, lease);
  kvmap_put(leases->maps[LEASES_BY_DEADLINE], deadline_key(lease->deadline_ms, id, deadline), no_bytes);
}

void leases_grant(struct leases *leases, uint64_t id, uint64_t ttl_ms, bool ends_with_keys, uint64_t owner) {
  struct lease lease = {
      .deadline_ms = leases->time_ms + ttl_ms, .ttl_ms = ttl_ms, .owner = owner, .ends_with_keys = ends_with_keys};
  leases_add(leases, id, &lease);
}

bool leases_renew(struct leases *leases, uint64_t id) {
  struct lease lease;
  uint8_t deadline[2 * ID_BYTES];
  if (!leases_find(leases, id, &lease)) return false;
  CHECK(kvmap_delete(leases->maps[LEASES_BY_DEADLINE], deadline_key(lease.deadline_ms, id, deadline)));
  lease.deadline_ms = leases->time_ms + lease.ttl_ms;
  store(leases, id, &lease);
  kvmap_put(leases->maps[LEASES_BY_DEADLINE], deadline_key(lease.deadline_ms, id, deadline), no_bytes);
  return true;
}

bool leases_first(const struct leases *leases, uint64_t *id, uint64_t *deadline_ms) {
  struct kvmap_cursor cursor;
  struct bytes key, nothing;
  kvmap_seek(leases->maps[LEASES_BY_DEADLINE], no_bytes, &cursor);
  if (!kvmap_next(&cursor, &key, &nothing)) return false;
  *deadline_ms = load_big(key.data);
  *id = load_big(key.data + ID_BYTES);
  return true;
}

bool leases_next_due(const struct leases *leases, struct kvmap_cursor *cursor, uint64_t time_ms, struct lease *out) {
  struct bytes key, nothing;
  if (!kvmap_next(cursor, &key, &nothing) || load_big(key.data) >= time_ms) return false;
  CHECK(leases_find(leases, load_big(key.data + ID_BYTES), out));
  return true;
}

/* ---- keys of leases ---- */

uint64_t leases_of_key(const struct leases *leases, struct bytes key) {
  struct bytes lease;
  return kvmap_get(leases->maps[LEASES_OF_KEYS], key, &lease) ? le_load(lease.data, 8) : 0;
}

/* Returns whether a value of LEASES_OF_KEYS belongs to a guest. */
static bool marks_guest(struct bytes value) {
  return value.len > ID_BYTES;
}

uint64_t leases_find_key(const struct leases *leases, struct bytes key, bool *is_guest) {
  struct bytes lease;
  const bool has_lease = kvmap_get(leases->maps[LEASES_OF_KEYS], key, &lease);
  *is_guest = has_lease && marks_guest(lease);
  return has_lease ? le_load(lease.data, 8) : 0;
}

bool leases_next_leased_key(struct kvmap_cursor *cursor, struct bytes *key, uint64_t *id, bool *is_guest) {
  struct bytes lease;
  if (!kvmap_next(cursor, key, &lease)) return false;
  *id = le_load(lease.data, 8);
  *is_guest = marks_guest(lease);
  return true;
}

struct hash128 leases_key_hash(uint64_t id, struct bytes key, bool is_guest, struct buffer *scratch) {
  buffer_clear(scratch);
  buffer_append_bytes(scratch, key);
  buffer_append_le(scratch, id, ID_BYTES);
  if (is_guest) buffer_append_byte(scratch, 1);
  return content_hash(LEASES_OF_KEYS, key.len, bytes_make(scratch->data + key.len, scratch->len - key.len));
}

void leases_attach(struct leases *leases, uint64_t id, struct bytes key, bool is_guest) {
  struct lease lease;
  uint8_t encoded[ID_BYTES + 1] = {[ID_BYTES] = 1};
  CHECK(leases_find(leases, id, &lease));
  lease.keys++;
  lease.guests += is_guest;
  leases->guests += is_guest;
  store(leases, id, &lease);
  le_store(encoded, id, ID_BYTES);
  put(leases, LEASES_OF_KEYS, key, bytes_make(encoded, is_guest ? sizeof encoded : ID_BYTES));
  kvmap_put(leases->maps[LEASES_KEYS], member_key(leases, id, key), no_bytes);
}

void leases_detach(struct leases *leases, struct bytes key, bool is_deleted) {
  struct kvmap_cursor cursor;
  struct bytes found;
  struct lease lease;
  if (!kvmap_find(leases->maps[LEASES_OF_KEYS], key, &cursor, &found)) return;
  uint64_t id = le_load(found.data, 8);
  bool is_guest = marks_guest(found);
  delete_found(leases, LEASES_OF_KEYS, &cursor, key.len, found);
  CHECK(kvmap_delete(leases->maps[LEASES_KEYS], member_key(leases, id, key)));
  CHECK(leases_find(leases, id, &lease) && lease.keys > 0);
  lease.keys--;
  lease.guests -= is_guest;
  leases->guests -= is_guest;
  bool is_emptied = !is_guest && lease.keys == lease.guests;
  if (is_emptied && !is_deleted && lease.guests > 0) lease.ends_with_keys = false;
  store(leases, id, &lease);
  if (is_emptied && lease.ends_with_keys) buffer_append_le(&leases->emptied, id, 8);
}

bool leases_find_emptied(struct leases *leases, uint64_t *id) {
  struct buffer *emptied = &leases->emptied;
  struct lease lease;
  if (emptied->len == 0) return false;
  for (; emptied->len > 0; emptied->len -= ID_BYTES) {
    *id = le_load(emptied->data + emptied->len - ID_BYTES, ID_BYTES);
    if (leases_find(leases, *id, &lease) && lease.ends_with_keys && lease.keys == lease.guests) return true;
  }
  buffer_shrink(emptied, EMPTIED_KEEP_BYTES);
  return false;
}

void leases_seek_key(struct leases *leases, const struct kvmap_snapshot *keys, uint64_t id, struct bytes after,
                     struct kvmap_cursor *cursor) {
  struct bytes found, nothing;
  struct bytes start = member_key(leases, id, after);
  if (keys != NULL)
    kvmap_snapshot_seek(keys, start, cursor);
  else
    kvmap_seek(leases->maps[LEASES_KEYS], start, cursor);
  struct kvmap_cursor ahead = *cursor;
  if (after.len > 0 && kvmap_next(&ahead, &found, &nothing) && bytes_equal(found, start)) *cursor = ahead;
}

bool leases_next_key(struct kvmap_cursor *cursor, uint64_t id, struct bytes *key) {
  struct bytes found, nothing;
  if (!kvmap_next(cursor, &found, &nothing) || load_big(found.data) != id) return false;
  *key = bytes_make(found.data + ID_BYTES, found.len - ID_BYTES);
  return true;
}

struct ending {
  struct leases *leases;
  uint64_t guests; /* number of guests that were detached */
  leases_visit *visit;
  void *context;
};

static void detach_ending(void *context, struct bytes member, struct bytes nothing) {
  struct ending *ending = context;
  struct kvmap_cursor cursor;
  struct bytes key = bytes_make(member.data + ID_BYTES, member.len - ID_BYTES), found;
  (void)nothing;
  CHECK(kvmap_find(ending->leases->maps[LEASES_OF_KEYS], key, &cursor, &found));
  ending->guests += marks_guest(found);
  delete_found(ending->leases, LEASES_OF_KEYS, &cursor, key.len, found);
  ending->visit(ending->context, key);
}

bool leases_end(struct leases *leases, uint64_t id, uint64_t keys_max, leases_visit *visit, void *context) {
  uint8_t encoded[ID_BYTES], deadline[2 * ID_BYTES];
  struct bytes key = bytes_make(encoded, sizeof encoded), record;
  struct kvmap_cursor cursor;
  struct ending ending = {leases, 0, visit, context};
  store_big(encoded, id);
  CHECK(kvmap_find(leases->maps[LEASES_BY_ID], key, &cursor, &record));
  struct lease lease = decode(record);
  uint64_t count = lease.keys < keys_max ? lease.keys : keys_max;
  CHECK(kvmap_delete_prefix(leases->maps[LEASES_KEYS], key, count, detach_ending, &ending) == count);
  lease.keys -= count;
  lease.guests -= ending.guests;
  leases->guests -= ending.guests;
  if (lease.keys > 0) {
    store(leases, id, &lease);
    return false;
  }
  delete_found(leases, LEASES_BY_ID, &cursor, ID_BYTES, record);
  CHECK(kvmap_delete(leases->maps[LEASES_BY_DEADLINE], deadline_key(lease.deadline_ms, id, deadline)));
  return true;
}

/* ---- snapshots ---- */

struct leases_snapshot leases_snapshot_take(struct leases *leases) {
  struct leases_snapshot snapshot = {.time_ms = leases->time_ms};
  /* If there are no leases, no snapshot of the maps is taken, so that later changes need not copy nodes. */
  if (kvmap_count(leases->maps[LEASES_BY_ID]) == 0) return snapshot;
  snapshot.by_id = kvmap_snapshot_take(leases->maps[LEASES_BY_ID]);
  snapshot.of_keys = kvmap_snapshot_take(leases->maps[LEASES_OF_KEYS]);
  return snapshot;
}

void leases_snapshot_release(struct leases *leases, const struct leases_snapshot *snapshot) {
  if (snapshot->by_id == NULL) return;
  kvmap_snapshot_release(leases->maps[LEASES_BY_ID], snapshot->by_id);
  kvmap_snapshot_release(leases->maps[LEASES_OF_KEYS], snapshot->of_keys);
}

bool leases_snapshot_find(const struct leases_snapshot *snapshot, uint64_t id, struct lease *out) {
  uint8_t key[ID_BYTES];
  struct bytes record;
  store_big(key, id);
  if (snapshot->by_id == NULL || !kvmap_snapshot_get(snapshot->by_id, bytes_make(key, sizeof key), &record))
    return false;
  *out = decode(record);
  return true;
}

bool leases_snapshot_is_guest(const struct leases_snapshot *snapshot, struct bytes key) {
  struct bytes found;
  return snapshot->by_id != NULL && kvmap_snapshot_get(snapshot->of_keys, key, &found) && marks_guest(found);
}

uint64_t leases_snapshot_of_key(const struct leases_snapshot *snapshot, struct bytes key, uint64_t *expires_in_ms) {
  struct bytes found;
  struct lease lease;
  *expires_in_ms = 0;
  if (snapshot->by_id == NULL || !kvmap_snapshot_get(snapshot->of_keys, key, &found)) return 0;
  uint64_t id = le_load(found.data, 8);
  CHECK(leases_snapshot_find(snapshot, id, &lease));
  *expires_in_ms = lease_rest_ms(snapshot->time_ms, lease.deadline_ms);
  return id;
}

bool leases_snapshot_next(struct kvmap_cursor *cursor, uint64_t *id, struct lease *out) {
  struct bytes key, record;
  if (!kvmap_next(cursor, &key, &record)) return false;
  *id = load_big(key.data);
  *out = decode(record);
  return true;
}
