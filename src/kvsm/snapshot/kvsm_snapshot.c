/* Writes snapshots of the state; snapshot_format.h describes them. */
#include <inttypes.h>
#include <stdio.h>

#include "base/encoding.h"
#include "kvsm/deletions.h"
#include "kvsm/kvsm_state.h"
#include "kvsm/snapshot/snapshot_format.h"
#include "types/json.h"

enum {
  SNAPSHOT_CHUNK_BYTES = 262144,
  VALUE_STEP_BYTES = 49152 /* size of the parts in which a long value is written; a multiple of 3, for Base64 */
};

static void append_number(struct buffer *out, const char *text_before, uint64_t number) {
  buffer_append_text(out, text_before);
  buffer_append_u64_decimal(out, number);
}

static void append_hex(struct buffer *out, const char *text_before, uint64_t number) {
  char hex[HEX_CHARS + 1];
  snprintf(hex, sizeof hex, "%016" PRIx64, number);
  buffer_append_text(out, text_before);
  buffer_append_text(out, hex);
}

static void append_header(struct buffer *out, const struct kvsm_snapshot *snapshot) {
  append_number(out, "{\"format\":\"kvserver-snapshot\",\"version\":2,\"last_index\":", snapshot->index);
  append_number(out, ",\"level\":", snapshot->level);
  append_hex(out, ",\"cluster\":\"", snapshot->members.cluster);
  append_number(out, "\",\"members_index\":", snapshot->members_index);
  buffer_append_text(out, ",\"members\":[");
  for (uint8_t i = 0; i < snapshot->members.count; i++) {
    const struct member *member = &snapshot->members.list[i];
    buffer_append_text(out, i == 0 ? "{\"id\":" : ",{\"id\":");
    json_write_string(out, bytes_of(member->at.id));
    buffer_append_text(out, ",\"host\":");
    json_write_string(out, bytes_of(member->at.host));
    append_number(out, ",\"port\":", member->at.port);
    append_hex(out, ",\"number\":\"", member->number);
    append_hex(out, "\",\"start\":\"", member->start);
    append_number(out, "\",\"version\":", member->program.version);
    append_number(out, ",\"level\":", member->program.level);
    buffer_append_text(out, ",\"role\":\"");
    buffer_append_text(out, member_role_name(member->role));
    buffer_append_text(out, "\"}");
  }
  buffer_append_byte(out, ']');
  if (snapshot->sessions.since != 0) {
    append_number(out, ",\"since\":", snapshot->sessions.since);
    append_number(out, ",\"sessions_index\":", snapshot->sessions.changed);
  }
  if (snapshot->level >= REVISIONS_LEVEL) {
    append_number(out, ",\"last_change\":", snapshot->revisions.last_change);
    append_number(out, ",\"mark\":", snapshot->revisions.mark);
  }
  buffer_append_text(out, "}\n");
}

static void append_tokens_and_time(struct buffer *out, const struct kvsm_snapshot *snapshot) {
  if (snapshot->tokens_index > 0) {
    append_number(out, "{\"tokens_index\":", snapshot->tokens_index);
    buffer_append_text(out, ",\"tokens\":\"");
    base64_encode(buffer_view(&snapshot->tokens), out);
    buffer_append_text(out, "\"}\n");
  }
  if (snapshot->leases.time_ms > 0) {
    append_number(out, "{\"time_ms\":", snapshot->leases.time_ms);
    buffer_append_text(out, "}\n");
  }
}

static void append_session_id(struct buffer *out, const char *text_before, struct session_id id) {
  buffer_append_text(out, text_before);
  session_id_write(id, out);
  buffer_append_byte(out, '"');
}

static void append_string(struct buffer *out, const char *text_before, struct bytes text) {
  buffer_append_text(out, text_before);
  json_write_string(out, text);
}

static void append_session(struct buffer *out, const struct session *session) {
  append_session_id(out, "{\"session\":\"", session->id);
  append_number(out, ",\"created\":", session->created);
  append_number(out, ",\"deadline_ms\":", session->deadline_ms);
  append_number(out, ",\"ttl_ms\":", session->ttl_ms);
  append_number(out, ",\"delay_ms\":", session->delay_ms);
  append_string(out, ",\"ttl\":", session->ttl_text);
  append_string(out, ",\"name\":", session->name);
  append_string(out, ",\"node\":", session->node);
  if (session->owner != 0) append_number(out, ",\"token\":", session->owner);
  if (session->deletes_keys) buffer_append_text(out, deletes_keys);
  buffer_append_text(out, "}\n");
}

static void append_delay(struct buffer *out, struct bytes key, uint64_t until_ms) {
  append_string(out, "{\"delayed\":", key);
  append_number(out, ",\"until_ms\":", until_ms);
  buffer_append_text(out, "}\n");
}

static void append_deletion(struct buffer *out, const struct deletion *range) {
  buffer_append_text(out, "{\"deletion\":\"");
  base64_encode(range->last, out);
  if (!bytes_equal(range->first, range->last)) {
    buffer_append_text(out, "\",\"from\":\"");
    base64_encode(range->first, out);
  }
  append_number(out, "\",\"index\":", range->index);
  buffer_append_text(out, "}\n");
}

static void append_end_of_entry(const struct kvsm_writer *writer, struct buffer *out) {
  struct key_versions versions = writer->versions;
  append_number(out, ",\"created\":", versions.created);
  append_number(out, ",\"modified\":", versions.modified);
  if (versions.writes > key_versions_implied_writes(versions)) append_number(out, ",\"writes\":", versions.writes);
  if (versions.lease != 0) append_number(out, ",\"lease\":", versions.lease);
  if (writer->is_guest) buffer_append_text(out, guest);
  if (writer->marks.flags != 0) append_number(out, ",\"flags\":", writer->marks.flags);
  if (writer->marks.lock_index != 0) append_number(out, ",\"lock_index\":", writer->marks.lock_index);
  if (session_id_is_set(writer->marks.holder)) append_session_id(out, ",\"session\":\"", writer->marks.holder);
  buffer_append_text(out, "}\n");
}

static void append_lease(struct buffer *out, uint64_t id, const struct lease *lease) {
  append_number(out, "{\"lease\":", id);
  append_number(out, ",\"deadline_ms\":", lease->deadline_ms);
  append_number(out, ",\"ttl_ms\":", lease->ttl_ms);
  if (lease->owner != 0) append_number(out, ",\"token\":", lease->owner);
  if (lease->ends_with_keys) buffer_append_text(out, ends_with_keys);
  buffer_append_text(out, "}\n");
}

static void append_entry(struct kvsm_writer *writer, struct buffer *out, struct bytes key, struct bytes stored) {
  struct bytes value = key_versions_split(stored, &writer->versions);
  writer->versions.lease = leases_snapshot_of_key(&writer->snapshot->leases, key, &writer->versions.expires_in_ms);
  writer->is_guest = writer->versions.lease != 0 && leases_snapshot_is_guest(&writer->snapshot->leases, key);
  writer->marks = sessions_snapshot_marks(&writer->snapshot->sessions, key);
  buffer_append_text(out, "{\"key\":");
  json_write_key(out, key);
  buffer_append_byte(out, ',');
  if (value.len <= VALUE_STEP_BYTES) {
    json_write_bytes_field(out, "value", value);
    append_end_of_entry(writer, out);
  } else {
    writer->is_text = utf8_valid(value);
    writer->value = value;
    buffer_append_text(out, writer->is_text ? "\"value\":\"" : "\"value_base64\":\"");
  }
}

/* Writes the next part of a long value. */
static void append_part(struct kvsm_writer *writer, struct buffer *out) {
  struct bytes *rest = &writer->value;
  struct bytes part = bytes_make(rest->data, rest->len < VALUE_STEP_BYTES ? rest->len : VALUE_STEP_BYTES);
  *rest = bytes_make(rest->data + part.len, rest->len - part.len);
  if (writer->is_text)
    json_write_text(out, part);
  else
    base64_encode(part, out);
  if (rest->len > 0) return;
  buffer_append_byte(out, '"');
  append_end_of_entry(writer, out);
}

static void append_reply(struct buffer *out, const struct client_record *record) {
  const struct reply_row *row = &reply_rows[record->reply];
  buffer_append_text(out, row->text);
  for (const enum reply_field *next = row->fields; *next != REPLY_FIELD_NONE; next++) {
    const struct reply_field_row *field = &reply_field_rows[*next];
    uint64_t number = field->extra_bytes > 0 ? record->extra : record->number;
    if (field->kind == NUMBER_SIGNED) {
      buffer_append_text(out, field->text);
      buffer_append_bytes(out, json_format_i64((int64_t)number, (char[JSON_I64_CHARS_MAX]){0}));
    } else if (field->kind != NUMBER_OPTIONAL) {
      append_number(out, field->text, number);
    } else if (number > 0) {
      append_number(out, field->text, number - 1);
    }
  }
  buffer_append_text(out, row->end_text);
}

static void append_client(struct buffer *out, struct bytes key, struct bytes encoded) {
  uint64_t token;
  struct client_record record = client_record_decode(encoded);
  buffer_append_text(out, "{\"client_id\":");
  json_write_string(out, client_key_decode(key, &token));
  if (token != 0) append_number(out, ",\"token\":", token);
  append_number(out, ",\"last_seq\":", record.last_seq);
  append_number(out, ",\"last_index\":", record.last_index);
  buffer_append_text(out, ",\"reply\":");
  append_reply(out, &record);
  if (record.fingerprint != 0) {
    append_hex(out, ",\"fingerprint\":\"", record.fingerprint);
    buffer_append_byte(out, '"');
  }
  buffer_append_text(out, "}\n");
}

static void append_trailer(struct buffer *out, const struct kvsm_snapshot *snapshot) {
  char digest[HASH128_HEX_CHARS + 1];
  hash128_hex(snapshot->digest, digest);
  append_number(out, "{\"keys\":", kvmap_snapshot_count(snapshot->entries));
  append_number(out, ",\"clients\":", kvmap_snapshot_count(snapshot->clients));
  append_number(out, ",\"last_index\":", snapshot->index);
  buffer_append_text(out, ",\"digest\":\"");
  buffer_append_text(out, digest);
  buffer_append_text(out, "\"}\n");
}

void kvsm_writer_begin(struct kvsm_writer *writer, const struct kvsm_snapshot *snapshot) {
  *writer = (struct kvsm_writer){.snapshot = snapshot, .next = KVSM_WRITE_HEADER};
}

/* Writes the next lines, usually one. If a line has a long value, writes only the beginning of that line. Returns false
 * after the last line. */
static bool append_line(struct kvsm_writer *writer, struct buffer *out) {
  const struct kvsm_snapshot *snapshot = writer->snapshot;
  struct bytes key, value;
  struct lease lease;
  struct session session;
  struct deletion range;
  uint64_t id, until_ms;
  switch (writer->next) {
  case KVSM_WRITE_HEADER:
    append_header(out, snapshot);
    append_tokens_and_time(out, snapshot);
    if (snapshot->leases.by_id != NULL)
      kvmap_snapshot_seek(snapshot->leases.by_id, bytes_make(NULL, 0), &writer->cursor);
    writer->next = KVSM_WRITE_LEASES;
    return true;
  case KVSM_WRITE_LEASES:
    if (snapshot->leases.by_id != NULL && leases_snapshot_next(&writer->cursor, &id, &lease)) {
      append_lease(out, id, &lease);
      return true;
    }
    sessions_snapshot_seek(&snapshot->sessions, SESSIONS_BY_ID, bytes_make(NULL, 0), &writer->cursor);
    writer->next = KVSM_WRITE_SESSIONS;
    return true;
  case KVSM_WRITE_SESSIONS:
    if (sessions_next(&writer->cursor, &session)) {
      append_session(out, &session);
      return true;
    }
    sessions_snapshot_seek(&snapshot->sessions, SESSIONS_DELAYS, bytes_make(NULL, 0), &writer->cursor);
    writer->next = KVSM_WRITE_DELAYS;
    return true;
  case KVSM_WRITE_DELAYS:
    if (sessions_next_delay(&writer->cursor, &key, &until_ms)) {
      append_delay(out, key, until_ms);
      return true;
    }
    sessions_snapshot_seek(&snapshot->sessions, SESSIONS_DELETIONS, bytes_make(NULL, 0), &writer->cursor);
    writer->next = KVSM_WRITE_DELETIONS;
    return true;
  case KVSM_WRITE_DELETIONS:
    if (deletions_next(&writer->cursor, &range)) {
      append_deletion(out, &range);
      return true;
    }
    kvmap_snapshot_seek(snapshot->entries, bytes_make(NULL, 0), &writer->cursor);
    writer->next = KVSM_WRITE_ENTRIES;
    return true;
  case KVSM_WRITE_ENTRIES:
    if (kvmap_next(&writer->cursor, &key, &value)) {
      append_entry(writer, out, key, value);
      return true;
    }
    kvmap_snapshot_seek(snapshot->clients, bytes_make(NULL, 0), &writer->cursor);
    writer->next = KVSM_WRITE_CLIENTS;
    return true;
  case KVSM_WRITE_CLIENTS:
    if (kvmap_next(&writer->cursor, &key, &value)) {
      append_client(out, key, value);
      return true;
    }
    append_trailer(out, snapshot);
    writer->next = KVSM_WRITE_NOTHING;
    return false;
  case KVSM_WRITE_NOTHING:
    break;
  }
  return false;
}

bool kvsm_writer_next(struct kvsm_writer *writer, size_t bytes, struct buffer *out) {
  size_t end = out->len + bytes;
  while (out->len < end) {
    if (writer->value.len > 0)
      append_part(writer, out);
    else if (!append_line(writer, out))
      return false;
  }
  return true;
}

enum status kvsm_snapshot_write(const struct kvsm_snapshot *snapshot, kvsm_sink *sink, void *context) {
  struct kvsm_writer writer;
  struct buffer buffer = {0};
  enum status status = STATUS_OK;
  kvsm_writer_begin(&writer, snapshot);
  for (bool more = true; status == STATUS_OK && (more || buffer.len > 0);) {
    if (more && buffer.len < SNAPSHOT_CHUNK_BYTES)
      more = kvsm_writer_next(&writer, SNAPSHOT_CHUNK_BYTES - buffer.len, &buffer);
    size_t chunk = buffer.len < SNAPSHOT_CHUNK_BYTES ? buffer.len : SNAPSHOT_CHUNK_BYTES;
    status = sink(context, bytes_make(buffer.data, chunk));
    buffer_consume(&buffer, chunk);
  }
  buffer_deinit(&buffer);
  return status;
}
