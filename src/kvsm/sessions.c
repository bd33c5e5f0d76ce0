#include "kvsm/sessions.h"

#include "base/check.h"
#include "types/json.h"

enum { FIRST_SEED = 9, INDICES_SEED = 13, MARKS_BYTES = 16 + SESSION_ID_BYTES, TIME_BYTES = 8 };

static const struct bytes no_bytes;

void sessions_init(struct sessions *sessions) {
  *sessions = (struct sessions){0};
  for (int i = 0; i < SESSION_MAPS; i++)
    sessions->maps[i] = kvmap_create_large();
}

void sessions_deinit(struct sessions *sessions) {
  for (int i = 0; i < SESSION_MAPS; i++)
    kvmap_destroy(sessions->maps[i]);
  buffer_deinit(&sessions->key);
  buffer_deinit(&sessions->record);
}

static struct hash128 content_hash(enum session_map map, size_t key_bytes, struct bytes value) {
  return hash128_of(kvmap_content(key_bytes, value), (uint64_t)(FIRST_SEED + map) << 32 | key_bytes);
}

static uint64_t string_bytes(enum session_map map, struct bytes key, struct bytes value) {
  struct session session;
  if (map != SESSIONS_BY_ID) return map == SESSIONS_DELAYS ? json_text_bytes(key) : 0;
  CHECK(session_decode(value, &session));
  return json_text_bytes(session.name) + json_text_bytes(session.node) + json_text_bytes(session.ttl_text);
}

void sessions_store(struct sessions *sessions, enum session_map map, struct bytes key, struct bytes value) {
  struct kvmap_cursor cursor;
  struct bytes old;
  if (kvmap_find(sessions->maps[map], key, &cursor, &old)) {
    hash128_sub(&sessions->digest, content_hash(map, key.len, old));
    sessions->string_bytes -= string_bytes(map, key, old);
  }
  if (value.len > 0) {
    sessions->string_bytes += string_bytes(map, key, value);
    struct bytes stored = kvmap_put_at(sessions->maps[map], &cursor, key, no_bytes, value);
    hash128_add(&sessions->digest, content_hash(map, key.len, stored));
  } else if (cursor.found) {
    kvmap_delete_at(sessions->maps[map], &cursor);
  }
}

static struct hash128 indices_hash(const struct sessions *sessions) {
  uint8_t encoded[16];
  if (sessions->since == 0) return (struct hash128){0};
  le_store(le_store(encoded, sessions->since, 8), sessions->changed, 8);
  return hash128_of(bytes_make(encoded, sizeof encoded), (uint64_t)INDICES_SEED << 32);
}

void sessions_set_indices(struct sessions *sessions, uint64_t since, uint64_t changed) {
  hash128_sub(&sessions->digest, indices_hash(sessions));
  sessions->since = since;
  sessions->changed = changed;
  hash128_add(&sessions->digest, indices_hash(sessions));
}

/* ---- timers ---- */

/* Encodes a key of SESSIONS_TIMERS in the scratch buffer. `name` is the id of a session, or the key of a delay. */
static struct bytes timer_key(struct sessions *sessions, uint64_t deadline_ms, bool is_delay, struct bytes name) {
  buffer_clear(&sessions->key);
  buffer_append_le(&sessions->key, __builtin_bswap64(deadline_ms), TIME_BYTES);
  buffer_append_byte(&sessions->key, is_delay);
  buffer_append_bytes(&sessions->key, name);
  return buffer_view(&sessions->key);
}

/* Changes the deadline of a timer. A deadline of 0 stands for no timer. */
static void move_timer(struct sessions *sessions, bool is_delay, struct bytes name, uint64_t from_ms, uint64_t to_ms) {
  struct kvmap *timers = sessions->maps[SESSIONS_TIMERS];
  if (from_ms != 0) CHECK(kvmap_delete(timers, timer_key(sessions, from_ms, is_delay, name)));
  if (to_ms != 0) kvmap_put(timers, timer_key(sessions, to_ms, is_delay, name), no_bytes);
}

bool sessions_next_timer(struct kvmap_cursor *cursor, struct session_timer *out) {
  struct bytes key, nothing;
  if (!kvmap_next(cursor, &key, &nothing)) return false;
  *out = (struct session_timer){.deadline_ms = __builtin_bswap64(le_load(key.data, TIME_BYTES)),
                                .is_delay = key.data[TIME_BYTES] != 0};
  struct bytes name = bytes_make(key.data + TIME_BYTES + 1, key.len - TIME_BYTES - 1);
  if (out->is_delay)
    out->key = name;
  else
    memcpy(out->id.bytes, name.data, SESSION_ID_BYTES);
  return true;
}

bool sessions_first_timer(const struct sessions *sessions, struct session_timer *out) {
  struct kvmap_cursor cursor;
  kvmap_seek(sessions->maps[SESSIONS_TIMERS], no_bytes, &cursor);
  return sessions_next_timer(&cursor, out);
}

/* ---- sessions ---- */

static struct bytes id_bytes(const struct session_id *id) {
  return bytes_make(id->bytes, SESSION_ID_BYTES);
}

bool sessions_find(const struct sessions *sessions, struct session_id id, struct session *out) {
  struct bytes record;
  if (!kvmap_get(sessions->maps[SESSIONS_BY_ID], id_bytes(&id), &record)) return false;
  CHECK(session_decode(record, out));
  return true;
}

void sessions_put(struct sessions *sessions, const struct session *session) {
  struct session old = {.deadline_ms = 0};
  struct bytes id = id_bytes(&session->id);
  sessions_find(sessions, session->id, &old);
  move_timer(sessions, false, id, old.deadline_ms, session->deadline_ms);
  buffer_clear(&sessions->record);
  session_encode(session, &sessions->record);
  sessions_store(sessions, SESSIONS_BY_ID, id, buffer_view(&sessions->record));
}

void sessions_remove(struct sessions *sessions, struct session_id id) {
  struct session session;
  struct bytes key;
  CHECK(sessions_find(sessions, id, &session) && !sessions_first_key(sessions, id, &key));
  move_timer(sessions, false, id_bytes(&id), session.deadline_ms, 0);
  sessions_store(sessions, SESSIONS_BY_ID, id_bytes(&id), no_bytes);
}

bool sessions_first_key(const struct sessions *sessions, struct session_id id, struct bytes *key) {
  struct kvmap_cursor cursor;
  struct bytes found, nothing;
  kvmap_seek(sessions->maps[SESSIONS_KEYS], id_bytes(&id), &cursor);
  if (!kvmap_next(&cursor, &found, &nothing) || memcmp(found.data, id.bytes, SESSION_ID_BYTES) != 0) return false;
  *key = bytes_make(found.data + SESSION_ID_BYTES, found.len - SESSION_ID_BYTES);
  return true;
}

/* ---- marks ---- */

static struct key_marks decode_marks(struct bytes encoded) {
  struct key_marks marks = {.flags = le_load(encoded.data, 8), .lock_index = le_load(encoded.data + 8, 8)};
  memcpy(marks.holder.bytes, encoded.data + 16, SESSION_ID_BYTES);
  return marks;
}

struct key_marks sessions_marks(const struct sessions *sessions, struct bytes key) {
  struct bytes encoded;
  return kvmap_get(sessions->maps[SESSIONS_MARKS], key, &encoded) ? decode_marks(encoded) : (struct key_marks){0};
}

static struct key_holder decode_holder(struct bytes record) {
  struct session session;
  CHECK(session_decode(record, &session));
  return (struct key_holder){.exists = true, .deletes_keys = session.deletes_keys, .ttl_ms = (uint32_t)session.ttl_ms};
}

struct key_details sessions_details(const struct sessions *sessions, struct bytes key) {
  if (kvmap_count(sessions->maps[SESSIONS_MARKS]) == 0) return (struct key_details){0};
  const struct key_marks marks = sessions_marks(sessions, key);
  struct key_details details = {.flags = marks.flags};
  struct bytes record;
  if (session_id_is_set(marks.holder) && kvmap_get(sessions->maps[SESSIONS_BY_ID], id_bytes(&marks.holder), &record))
    details.holder = decode_holder(record);
  return details;
}

/* Encodes a key of SESSIONS_KEYS in the scratch buffer. */
static struct bytes held_key(struct sessions *sessions, struct session_id holder, struct bytes key) {
  buffer_clear(&sessions->key);
  buffer_append_bytes(&sessions->key, id_bytes(&holder));
  buffer_append_bytes(&sessions->key, key);
  return buffer_view(&sessions->key);
}

static void change_marks(struct sessions *sessions, struct bytes key, struct key_marks old, struct key_marks marks) {
  struct kvmap *held = sessions->maps[SESSIONS_KEYS];
  uint8_t encoded[MARKS_BYTES];
  if (key_marks_equal(old, marks)) return;
  if (!session_id_equal(old.holder, marks.holder)) {
    if (session_id_is_set(old.holder)) CHECK(kvmap_delete(held, held_key(sessions, old.holder, key)));
    if (session_id_is_set(marks.holder)) kvmap_put(held, held_key(sessions, marks.holder, key), no_bytes);
  }
  memcpy(le_store(le_store(encoded, marks.flags, 8), marks.lock_index, 8), marks.holder.bytes, SESSION_ID_BYTES);
  bool is_unmarked = key_marks_equal(marks, (struct key_marks){0});
  sessions_store(sessions, SESSIONS_MARKS, key, is_unmarked ? no_bytes : bytes_make(encoded, sizeof encoded));
}

void sessions_set_marks(struct sessions *sessions, struct bytes key, struct key_marks marks) {
  change_marks(sessions, key, sessions_marks(sessions, key), marks);
}

void sessions_reset_marks(struct sessions *sessions, struct bytes key, bool is_deleted) {
  if (kvmap_count(sessions->maps[SESSIONS_MARKS]) == 0) return;
  struct key_marks old = sessions_marks(sessions, key);
  change_marks(sessions, key, old, is_deleted ? (struct key_marks){0} : (struct key_marks){.holder = old.holder});
}

/* ---- lock delays ---- */

uint64_t sessions_delay(const struct sessions *sessions, struct bytes key) {
  struct bytes encoded;
  return kvmap_get(sessions->maps[SESSIONS_DELAYS], key, &encoded) ? le_load(encoded.data, TIME_BYTES) : 0;
}

void sessions_set_delay(struct sessions *sessions, struct bytes key, uint64_t until_ms) {
  uint8_t encoded[TIME_BYTES];
  le_store(encoded, until_ms, TIME_BYTES);
  move_timer(sessions, true, key, sessions_delay(sessions, key), until_ms);
  sessions_store(sessions, SESSIONS_DELAYS, key, until_ms == 0 ? no_bytes : bytes_make(encoded, sizeof encoded));
}

/* ---- snapshots ---- */

struct sessions_snapshot sessions_snapshot_take(struct sessions *sessions) {
  struct sessions_snapshot snapshot = {.since = sessions->since, .changed = sessions->changed};
  for (int i = 0; i < SESSION_STORED_MAPS; i++)
    if (kvmap_count(sessions->maps[i]) > 0) snapshot.maps[i] = kvmap_snapshot_take(sessions->maps[i]);
  return snapshot;
}

void sessions_snapshot_release(struct sessions *sessions, const struct sessions_snapshot *snapshot) {
  for (int i = 0; i < SESSION_STORED_MAPS; i++)
    if (snapshot->maps[i] != NULL) kvmap_snapshot_release(sessions->maps[i], snapshot->maps[i]);
}

struct key_marks sessions_snapshot_marks(const struct sessions_snapshot *snapshot, struct bytes key) {
  const struct kvmap_snapshot *marks = snapshot->maps[SESSIONS_MARKS];
  struct bytes encoded;
  return marks != NULL && kvmap_snapshot_get(marks, key, &encoded) ? decode_marks(encoded) : (struct key_marks){0};
}

struct key_details sessions_snapshot_details(const struct sessions_snapshot *snapshot, struct bytes key) {
  const struct key_marks marks = sessions_snapshot_marks(snapshot, key);
  struct key_details details = {.flags = marks.flags};
  struct bytes record;
  if (!session_id_is_set(marks.holder)) return details;
  CHECK(kvmap_snapshot_get(snapshot->maps[SESSIONS_BY_ID], id_bytes(&marks.holder), &record));
  details.holder = decode_holder(record);
  return details;
}

void sessions_snapshot_seek(const struct sessions_snapshot *snapshot, enum session_map map, struct bytes first,
                            struct kvmap_cursor *cursor) {
  if (snapshot->maps[map] != NULL)
    kvmap_snapshot_seek(snapshot->maps[map], first, cursor);
  else
    *cursor = (struct kvmap_cursor){.depth = 0};
}

bool sessions_next(struct kvmap_cursor *cursor, struct session *out) {
  struct bytes id, record;
  if (!kvmap_next(cursor, &id, &record)) return false;
  CHECK(session_decode(record, out));
  return true;
}

bool sessions_next_delay(struct kvmap_cursor *cursor, struct bytes *key, uint64_t *until_ms) {
  struct bytes encoded;
  if (!kvmap_next(cursor, key, &encoded)) return false;
  *until_ms = le_load(encoded.data, TIME_BYTES);
  return true;
}
