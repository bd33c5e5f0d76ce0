#include "kvsm/replies.h"

#include "base/check.h"
#include "types/command.h"

const struct reply_field_row reply_field_rows[] = {
    [REPLY_FIELD_DELETED] = {",\"deleted\":", NUMBER_PLAIN, 0, UINT32_MAX, 0},
    [REPLY_FIELD_MODIFIED] = {",\"modified\":", NUMBER_INDEX, 0, 0, 0},
    [REPLY_FIELD_LEASE] = {",\"lease\":", NUMBER_PLAIN, 1, INT64_MAX, 0},
    [REPLY_FIELD_SUM] = {",\"value\":", NUMBER_SIGNED, 0, 0, 0},
    [REPLY_FIELD_OPERATION] = {",\"operation\":", NUMBER_OPTIONAL, 0, BATCH_ITEMS_MAX - 1, 0},
    [REPLY_FIELD_CONDITION] = {",\"condition\":", NUMBER_PLAIN, 0, BATCH_ITEMS_MAX - 1, 4},
    [REPLY_FIELD_TTL_MS] = {",\"ttl_ms\":", NUMBER_PLAIN, 0, LEASE_TTL_MS_MAX, 8},
    [REPLY_FIELD_EXPIRES_IN_MS] = {",\"expires_in_ms\":", NUMBER_PLAIN, 0, LEASE_TTL_MS_MAX, 8},
};

#define OK_TEXT           "{\"ok\":true"
#define FAILED_TEXT(name) "{\"ok\":false,\"err_code\":\"" name "\""
#define OK                .ok = true, .err_msg = ""

/* The columns are: name, text, fields, end_text, has_version, result. */
/* clang-format off */
const struct reply_row reply_rows[] = {
    [CLIENT_REPLY_OK] = {"ok", OK_TEXT, {REPLY_FIELD_NONE}, "}", false, {OK}},
    [CLIENT_REPLY_DELETED] = {"deleted", OK_TEXT, {REPLY_FIELD_DELETED}, "}", false, {OK, .has_deleted = true}},
    [CLIENT_REPLY_CAS_FAILED] = {"cas_failed", FAILED_TEXT("cas_failed"), {REPLY_FIELD_NONE}, "}", false,
        {.err_code = ERR_CAS_FAILED, .err_msg = "the current value differs from the expected value"}},
    [CLIENT_REPLY_CONDITION_FAILED] = {"condition_failed", FAILED_TEXT("condition_failed"), {REPLY_FIELD_MODIFIED}, "}",
        false,
        {.err_code = ERR_CONDITION_FAILED,
         .err_msg = "the condition is false; `modified` is the current version of the key (0: the key does not exist)"}},
    [CLIENT_REPLY_TXN_THEN] = {"txn_then", OK_TEXT, {REPLY_FIELD_NONE}, ",\"succeeded\":true}", true,
        {OK, .is_txn = true, .succeeded = true}},
    [CLIENT_REPLY_TXN_ELSE] = {"txn_else", OK_TEXT, {REPLY_FIELD_NONE}, ",\"succeeded\":false}", true,
        {OK, .is_txn = true}},
    [CLIENT_REPLY_TXN_FAILED] = {"txn_failed", FAILED_TEXT("condition_failed"),
        {REPLY_FIELD_CONDITION, REPLY_FIELD_MODIFIED}, "}", false,
        {.err_code = ERR_CONDITION_FAILED, .err_msg = TXN_CONDITION_IS_FALSE, .is_txn = true}},
    [CLIENT_REPLY_PREFIX_MORE] = {"prefix_more", OK_TEXT, {REPLY_FIELD_DELETED}, ",\"more\":true}", false,
        {OK, .has_deleted = true, .has_more = true, .more = true}},
    [CLIENT_REPLY_PREFIX_LAST] = {"prefix_last", OK_TEXT, {REPLY_FIELD_DELETED}, ",\"more\":false}", false,
        {OK, .has_deleted = true, .has_more = true}},
    [CLIENT_REPLY_TAKEN_BACK] = {"taken_back", FAILED_TEXT("timeout"), {REPLY_FIELD_NONE}, "}", false,
        {.err_code = ERR_TIMEOUT,
         .err_msg = "the last request of this client was a change of the members that the leader has taken back; "
                    "repeat that request, or use a higher seq"}},
    [CLIENT_REPLY_LEASE] = {"lease", OK_TEXT, {REPLY_FIELD_LEASE, REPLY_FIELD_TTL_MS}, "}", false, {OK}},
    [CLIENT_REPLY_LEASED_PUT] = {"leased_put", OK_TEXT, {REPLY_FIELD_LEASE, REPLY_FIELD_EXPIRES_IN_MS}, "}", false,
        {OK}},
    [CLIENT_REPLY_SUM] = {"sum", OK_TEXT, {REPLY_FIELD_SUM}, "}", true, {OK, .has_sum = true}},
    [CLIENT_REPLY_OUT_OF_RANGE] = {"out_of_range", FAILED_TEXT("out_of_range"), {REPLY_FIELD_OPERATION}, "}", false,
        {.err_code = ERR_OUT_OF_RANGE,
         .err_msg = "the sum would be below min, above max, or beyond 64 bits; nothing was changed"}},
    [CLIENT_REPLY_NOT_A_NUMBER] = {"not_a_number", FAILED_TEXT("not_a_number"), {REPLY_FIELD_OPERATION}, "}", false,
        {.err_code = ERR_NOT_A_NUMBER,
         .err_msg = "the current value is not a decimal 64-bit integer such as 42 or -7; nothing was changed"}},
};
/* clang-format on */
_Static_assert(sizeof reply_rows / sizeof *reply_rows == CLIENT_REPLIES, "each reply needs a row");

/* ---- results ---- */

static uint64_t get_field(const struct apply_result *result, enum reply_field field) {
  switch (field) {
  case REPLY_FIELD_NONE:
    break;
  case REPLY_FIELD_DELETED:
    return result->deleted;
  case REPLY_FIELD_MODIFIED:
    return result->modified;
  case REPLY_FIELD_LEASE:
    return result->lease;
  case REPLY_FIELD_SUM:
    return (uint64_t)result->sum;
  case REPLY_FIELD_OPERATION:
    return result->is_txn ? 1 + (uint64_t)result->operation : 0;
  case REPLY_FIELD_CONDITION:
    return result->condition;
  case REPLY_FIELD_TTL_MS:
    return result->ttl_ms;
  case REPLY_FIELD_EXPIRES_IN_MS:
    return result->expires_in_ms;
  }
  return 0;
}

static void set_field(struct apply_result *result, enum reply_field field, uint64_t number) {
  switch (field) {
  case REPLY_FIELD_NONE:
    return;
  case REPLY_FIELD_DELETED:
    result->deleted = number;
    return;
  case REPLY_FIELD_MODIFIED:
    result->modified = number;
    return;
  case REPLY_FIELD_LEASE:
    result->lease = number;
    return;
  case REPLY_FIELD_SUM:
    result->sum = (int64_t)number;
    return;
  case REPLY_FIELD_OPERATION:
    result->is_txn = number > 0;
    result->operation = number > 0 ? (uint32_t)(number - 1) : 0;
    return;
  case REPLY_FIELD_CONDITION:
    result->condition = (uint32_t)number;
    return;
  case REPLY_FIELD_TTL_MS:
    result->ttl_ms = number;
    return;
  case REPLY_FIELD_EXPIRES_IN_MS:
    result->expires_in_ms = number;
    return;
  }
}

struct apply_result client_record_result(const struct client_record *record) {
  const struct reply_row *row = &reply_rows[record->reply];
  struct apply_result result = row->result;
  for (const enum reply_field *field = row->fields; *field != REPLY_FIELD_NONE; field++)
    set_field(&result, *field, reply_field_rows[*field].extra_bytes > 0 ? record->extra : record->number);
  if (row->has_version) result.modified = record->last_index;
  return result;
}

struct apply_result reply_result(enum client_reply reply, uint64_t number) {
  if (reply_rows[reply].fields[0] == REPLY_FIELD_NONE) return reply_rows[reply].result;
  return client_record_result(&(struct client_record){.reply = reply, .number = number});
}

static bool has_form(const struct reply_row *row, const struct apply_result *result) {
  const struct apply_result *form = &row->result;
  return row->fields[0] != REPLY_FIELD_LEASE && form->ok == result->ok && form->err_code == result->err_code &&
         form->has_deleted == result->has_deleted && form->has_more == result->has_more && form->more == result->more &&
         form->has_sum == result->has_sum && form->succeeded == result->succeeded &&
         (form->is_txn == result->is_txn || row->fields[0] == REPLY_FIELD_OPERATION);
}

bool reply_find(const struct apply_result *result, enum client_reply *out) {
  for (enum client_reply reply = CLIENT_REPLY_OK; reply < CLIENT_REPLIES; reply++) {
    if (!has_form(&reply_rows[reply], result)) continue;
    *out = reply;
    return true;
  }
  return false;
}

/* ---- records ---- */

void client_record_set_reply(struct client_record *record, enum client_reply reply, const struct apply_result *result) {
  record->reply = reply;
  record->number = record->extra = 0;
  for (const enum reply_field *field = reply_rows[reply].fields; *field != REPLY_FIELD_NONE; field++)
    *(reply_field_rows[*field].extra_bytes > 0 ? &record->extra : &record->number) = get_field(result, *field);
}

static size_t extra_bytes(enum client_reply reply) {
  size_t bytes = 0;
  for (const enum reply_field *field = reply_rows[reply].fields; *field != REPLY_FIELD_NONE; field++)
    bytes += reply_field_rows[*field].extra_bytes;
  return bytes;
}

struct bytes client_record_encode(const struct client_record *record, uint8_t out[CLIENT_RECORD_BYTES_MAX]) {
  uint8_t *at = le_store(le_store(out, record->last_seq, 8), record->last_index, 8);
  *at++ = (uint8_t)record->reply;
  at = le_store(at, record->number, 8);
  size_t extra = extra_bytes(record->reply);
  CHECK(extra <= sizeof record->extra);
  if (extra > 0) at = le_store(at, record->extra, extra);
  if (record->fingerprint != 0) at = le_store(at, record->fingerprint, 8);
  return bytes_make(out, (size_t)(at - out));
}

struct client_record client_record_decode(struct bytes encoded) {
  CHECK(encoded.len >= CLIENT_RECORD_BYTES && encoded.len <= CLIENT_RECORD_BYTES_MAX &&
        encoded.data[16] < CLIENT_REPLIES);
  struct client_record record = {
      .last_seq = le_load(encoded.data, 8),
      .last_index = le_load(encoded.data + 8, 8),
      .reply = (enum client_reply)encoded.data[16],
      .number = le_load(encoded.data + 17, 8),
  };
  struct bytes rest = bytes_make(encoded.data + CLIENT_RECORD_BYTES, encoded.len - CLIENT_RECORD_BYTES);
  size_t extra = extra_bytes(record.reply);
  if (extra > 0) CHECK(bytes_take_le(&rest, extra, &record.extra));
  if (rest.len > 0) CHECK(bytes_take_le(&rest, 8, &record.fingerprint));
  return record;
}
