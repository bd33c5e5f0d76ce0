#include "types/consul.h"

#include "base/check.h"
#include "base/encoding.h"
#include "types/command.h"
#include "types/key.h"

static void append_counted(struct buffer *out, struct bytes view) {
  CHECK(view.len <= UINT32_MAX);
  buffer_append_le(out, view.len, 4);
  buffer_append_bytes(out, view);
}

static bool take_counted(struct bytes *cursor, struct bytes *out) {
  uint64_t len;
  return bytes_take_le(cursor, 4, &len) && bytes_take(cursor, (size_t)len, out);
}

/* ---- sessions ---- */

static const char hex_digits[] = "0123456789abcdef";

/* Returns whether a dash precedes this byte of a UUID. */
static bool follows_dash(size_t byte) {
  return byte == 4 || byte == 6 || byte == 8 || byte == 10;
}

bool session_id_parse(struct bytes text, struct session_id *out) {
  struct session_id id = {{0}};
  const uint8_t *at = text.data;
  if (text.len != SESSION_ID_CHARS) return false;
  for (size_t i = 0; i < SESSION_ID_BYTES; i++) {
    if (follows_dash(i) && *at++ != '-') return false;
    for (const uint8_t *end = at + 2; at < end; at++) {
      const char *digit = memchr(hex_digits, *at >= 'A' && *at <= 'F' ? *at - 'A' + 'a' : *at, sizeof hex_digits - 1);
      if (digit == NULL) return false;
      id.bytes[i] = (uint8_t)(id.bytes[i] << 4 | (digit - hex_digits));
    }
  }
  *out = id;
  return true;
}

bool session_id_next(struct session_id *id) {
  for (size_t i = SESSION_ID_BYTES; i-- > 0;)
    if (++id->bytes[i] != 0) return true;
  return false;
}

void session_id_write(struct session_id id, struct buffer *out) {
  for (size_t i = 0; i < SESSION_ID_BYTES; i++) {
    if (follows_dash(i)) buffer_append_byte(out, '-');
    buffer_append_byte(out, (uint8_t)hex_digits[id.bytes[i] >> 4]);
    buffer_append_byte(out, (uint8_t)hex_digits[id.bytes[i] & 15]);
  }
}

void session_encode(const struct session *session, struct buffer *out) {
  buffer_append(out, session->id.bytes, SESSION_ID_BYTES);
  buffer_append_le(out, session->created, 8);
  buffer_append_le(out, session->deadline_ms, 8);
  buffer_append_le(out, session->owner, 8);
  buffer_append_le(out, session->ttl_ms, 4);
  buffer_append_le(out, session->delay_ms, 8);
  buffer_append_byte(out, session->deletes_keys);
  append_counted(out, session->name);
  append_counted(out, session->node);
  append_counted(out, session->ttl_text);
}

bool session_decode(struct bytes encoded, struct session *out) {
  struct session session;
  struct bytes id;
  uint64_t deletes_keys;
  if (!bytes_take(&encoded, SESSION_ID_BYTES, &id) || !bytes_take_le(&encoded, 8, &session.created) ||
      !bytes_take_le(&encoded, 8, &session.deadline_ms) || !bytes_take_le(&encoded, 8, &session.owner) ||
      !bytes_take_le(&encoded, 4, &session.ttl_ms) || !bytes_take_le(&encoded, 8, &session.delay_ms) ||
      !bytes_take_le(&encoded, 1, &deletes_keys) || deletes_keys > 1 || !take_counted(&encoded, &session.name) ||
      !take_counted(&encoded, &session.node) || !take_counted(&encoded, &session.ttl_text) || encoded.len > 0)
    return false;
  memcpy(session.id.bytes, id.data, SESSION_ID_BYTES);
  session.deletes_keys = deletes_keys == 1;
  *out = session;
  return true;
}

static bool is_short_text(struct bytes text) {
  return text.len <= SESSION_TEXT_BYTES_MAX && utf8_valid(text);
}

const char *session_validate(const struct session *session) {
  if (!session_id_is_set(session->id)) return "ID: must not be 0";
  if ((session->ttl_ms != 0 && session->ttl_ms < SESSION_TTL_MS_MIN) || session->ttl_ms > SESSION_TTL_MS_MAX)
    return "TTL: expected 10s to 24h";
  if (session->delay_ms > LEASE_TTL_MS_MAX) return "LockDelay: expected at most 10 years";
  if (!is_short_text(session->name)) return "Name: expected at most 16384 bytes of UTF-8";
  if (!is_short_text(session->node)) return "Node: expected at most 16384 bytes of UTF-8";
  return is_short_text(session->ttl_text) ? NULL : "TTL: expected at most 16384 bytes of UTF-8";
}

/* ---- transactions ---- */

enum { OP_HEAD_BYTES = 17 }; /* total size of: verb, flags, index */

static const char *const verb_names[CONSUL_VERBS] = {
    [VERB_SET] = "set",
    [VERB_CAS] = "cas",
    [VERB_LOCK] = "lock",
    [VERB_UNLOCK] = "unlock",
    [VERB_DELETE] = "delete",
    [VERB_DELETE_CAS] = "delete-cas",
    [VERB_DELETE_TREE] = "delete-tree",
    [VERB_GET] = "get",
    [VERB_GET_OR_EMPTY] = "get-or-empty",
    [VERB_GET_TREE] = "get-tree",
    [VERB_CHECK_INDEX] = "check-index",
    [VERB_CHECK_SESSION] = "check-session",
    [VERB_CHECK_NOT_EXISTS] = "check-not-exists",
};

const char *consul_verb_name(enum consul_verb verb) {
  return verb_names[verb];
}

enum consul_verb consul_verb_parse(struct bytes name) {
  for (enum consul_verb verb = VERB_SET; verb < CONSUL_VERBS; verb++)
    if (bytes_equal(name, bytes_of(verb_names[verb]))) return verb;
  return (enum consul_verb)0;
}

void consul_append_op(struct buffer *ops, const struct consul_op *op) {
  le_store(le_store(le_store(buffer_reserve(ops, OP_HEAD_BYTES), op->verb, 1), op->flags, 8), op->index, 8);
  ops->len += OP_HEAD_BYTES;
  append_counted(ops, op->session);
  append_counted(ops, op->key);
  append_counted(ops, op->value);
}

bool consul_next_op(struct bytes *ops, struct consul_op *out) {
  struct bytes ahead = *ops, head;
  if (!bytes_take(&ahead, OP_HEAD_BYTES, &head) || head.data[0] < VERB_SET || head.data[0] >= CONSUL_VERBS)
    return false;
  out->verb = (enum consul_verb)head.data[0];
  out->flags = le_load(head.data + 1, 8);
  out->index = le_load(head.data + 9, 8);
  if (!take_counted(&ahead, &out->session) || !take_counted(&ahead, &out->key) || !take_counted(&ahead, &out->value))
    return false;
  *ops = ahead;
  return true;
}

uint32_t consul_ops_count(struct bytes ops) {
  struct consul_op op;
  uint32_t count = 0;
  while (count < CONSUL_OPS_MAX && consul_next_op(&ops, &op))
    count++;
  return ops.len == 0 ? count : 0;
}

bool consul_ops_decode(struct bytes ops) {
  return consul_ops_count(ops) > 0;
}

bool consul_ops_need_binary_keys(struct bytes ops) {
  for (struct consul_op op; consul_next_op(&ops, &op);)
    if (!key_is_text(op.key)) return true;
  return false;
}

const char *consul_ops_validate(struct bytes ops, bool binary_keys) {
  struct consul_op op;
  if (!consul_ops_decode(ops)) return "value: expected 1 to 128 encoded operations";
  while (consul_next_op(&ops, &op)) {
    bool may_be_binary = binary_keys && !consul_verb_writes(op.verb);
    const char *fault =
        op.key.len == 0 && consul_verb_takes_prefix(op.verb) ? NULL : key_validate(op.key, may_be_binary);
    if (fault != NULL) return fault;
    if (op.verb == VERB_LOCK && op.key.len > LOCKED_KEY_BYTES_MAX) return "key: a lock is longer than 65519 bytes";
    if (op.value.len > VALUE_BYTES_CAP) return "value: longer than 16777215 bytes";
    if (op.session.len > 0 && !is_short_text(op.session)) return "session: expected the id of a session";
  }
  return NULL;
}

bool consul_names_holder(const struct consul_op *op, const struct consul_entry *entry) {
  struct session_id id;
  if (!session_id_is_set(entry->marks.holder)) return op->session.len == 0;
  return session_id_parse(op->session, &id) && session_id_equal(id, entry->marks.holder);
}

enum consul_outcome consul_check_read(const struct consul_op *op, const struct consul_entry *entry) {
  bool exists = entry->modified != 0;
  if (op->verb == VERB_GET_OR_EMPTY || op->verb == VERB_GET_TREE) return OUTCOME_OK;
  if (op->verb == VERB_CHECK_NOT_EXISTS) return exists ? OUTCOME_KEY_EXISTS : OUTCOME_OK;
  if (!exists) return OUTCOME_NO_KEY;
  if (op->verb == VERB_CHECK_INDEX && entry->modified != op->index) return OUTCOME_OTHER_INDEX;
  return op->verb == VERB_CHECK_SESSION && !consul_names_holder(op, entry) ? OUTCOME_OTHER_HOLDER : OUTCOME_OK;
}

/* Results stay in this process, so the struct itself is their head. The key and the value follow it. */
void consul_append_result(struct buffer *results, const struct consul_result *result) {
  buffer_append(results, result, sizeof *result);
  buffer_append_bytes(results, result->entry.key);
  buffer_append_bytes(results, result->entry.value);
}

bool consul_next_result(struct bytes *results, struct consul_result *out) {
  struct bytes head;
  if (!bytes_take(results, sizeof *out, &head)) return false;
  memcpy(out, head.data, sizeof *out);
  return bytes_take(results, out->entry.key.len, &out->entry.key) &&
         bytes_take(results, out->entry.value.len, &out->entry.value);
}
