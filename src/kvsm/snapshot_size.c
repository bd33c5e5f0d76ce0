#include "kvsm/snapshot_size.h"

#include "types/json.h"

/* The longest forms of the lines in snapshot_format.h, without their strings, log indexes and deadlines. */
enum {
  FRAME_BYTES = 534,  /* the header, the lines of the tokens and of the time, and the last line */
  MEMBER_BYTES = 150, /* a member in the header */
  KEY_LINE_BYTES = 45,
  KEY_LEASE_BYTES = 25, /* the field "lease" of a key */
  WRITES_BYTES = 15,    /* the field "writes", with five digits more than an index: an mput can repeat a key */
  GUEST_BYTES = 13,
  MARKS_BYTES = 112,
  LEASE_LINE_BYTES = 96,
  SESSION_LINE_BYTES = 190,
  DELAY_LINE_BYTES = 47,
  DELETION_LINE_BYTES =
      34, /* its entry in the map has 8 more bytes than its keys, which covers the padding of Base64 */
  CLIENT_LINE_BYTES = 190
};

uint64_t snapshot_size_of_strings(enum state_table table, struct bytes key, struct bytes stored) {
  uint64_t token;
  if (table == STATE_CLIENTS) return json_text_bytes(client_key_decode(key, &token));
  return json_key_bytes(key) + json_value_bytes(key_versions_split(stored, NULL));
}

static uint64_t digits(uint64_t number) {
  uint64_t count = 1;
  for (; number >= 10; number /= 10)
    count++;
  return count;
}

uint64_t snapshot_size_of_clients(const struct kvsm_state *state) {
  uint64_t line_bytes = CLIENT_LINE_BYTES + 3 * digits(state->last_applied + 1);
  return state->string_bytes[STATE_CLIENTS] + kvmap_count(state->clients) * line_bytes;
}

uint64_t snapshot_size_max(const struct kvsm_state *state) {
  const struct leases *leases = &state->leases;
  const struct sessions *sessions = &state->sessions;
  uint64_t index = digits(state->last_applied + 1); /* the number of a token is an index plus 1 */
  uint64_t time = digits(leases->time_ms + LEASE_TTL_MS_MAX);
  uint64_t bytes = FRAME_BYTES + (state->tokens.len + 2) / 3 * 4 + sessions->string_bytes;
  bytes += state->string_bytes[STATE_ENTRIES] + snapshot_size_of_clients(state);
  for (uint8_t i = 0; i < state->members.count; i++) {
    const struct member *member = &state->members.list[i];
    bytes += MEMBER_BYTES + json_text_bytes(bytes_of(member->at.id)) + json_text_bytes(bytes_of(member->at.host));
  }
  bytes += kvmap_count(state->entries) * (KEY_LINE_BYTES + 2 * index);
  bytes += state->counted_keys * (WRITES_BYTES + index);
  bytes += kvmap_count(leases->maps[LEASES_BY_ID]) * (LEASE_LINE_BYTES + time + index);
  bytes += kvmap_count(leases->maps[LEASES_OF_KEYS]) * KEY_LEASE_BYTES + leases->guests * GUEST_BYTES;
  bytes += kvmap_count(sessions->maps[SESSIONS_BY_ID]) * (SESSION_LINE_BYTES + time + 2 * index);
  bytes += kvmap_count(sessions->maps[SESSIONS_MARKS]) * MARKS_BYTES;
  bytes += kvmap_count(sessions->maps[SESSIONS_DELAYS]) * DELAY_LINE_BYTES;
  const struct kvmap *deletions = sessions->maps[SESSIONS_DELETIONS];
  return bytes + kvmap_count(deletions) * (DELETION_LINE_BYTES + index) + kvmap_bytes(deletions) * 4 / 3;
}
