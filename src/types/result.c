#include "types/result.h"

#include <inttypes.h>

#include "types/json.h"
#include "types/members.h"

static const char *const names[] = {
    [ERR_NONE] = "",
    [ERR_BAD_REQUEST] = "bad_request",
    [ERR_CAS_FAILED] = "cas_failed",
    [ERR_CONDITION_FAILED] = "condition_failed",
    [ERR_FOREIGN_SITE] = "foreign_site",
    [ERR_UNAUTHORIZED] = "unauthorized",
    [ERR_FORBIDDEN] = "forbidden",
    [ERR_TOO_MANY_REQUESTS] = "too_many_requests",
    [ERR_NOT_FOUND] = "not_found",
    [ERR_LEASE_NOT_FOUND] = "lease_not_found",
    [ERR_METHOD_NOT_ALLOWED] = "method_not_allowed",
    [ERR_NOT_LEADER] = "not_leader",
    [ERR_NOT_OWNER] = "not_owner",
    [ERR_NO_LEADER] = "no_leader",
    [ERR_NOT_READY] = "not_ready",
    [ERR_REQUEST_TIMEOUT] = "request_timeout",
    [ERR_TOO_LARGE] = "too_large",
    [ERR_OVERLOADED] = "overloaded",
    [ERR_TIMEOUT] = "timeout",
    [ERR_DISK_FULL] = "disk_full",
    [ERR_STORE_FULL] = "store_full",
    [ERR_CHANGE_IN_PROGRESS] = "change_in_progress",
    [ERR_UNREACHABLE] = "unreachable",
    [ERR_ID_USED] = "id_used",
    [ERR_IDEMPOTENCY_KEY_REUSED] = "idempotency_key_reused",
    [ERR_SEQ_USED] = "seq_used",
    [ERR_FOREIGN] = "foreign",
    [ERR_OTHER_CLUSTER] = "other_cluster",
    [ERR_WOULD_LOSE_QUORUM] = "would_lose_quorum",
    [ERR_NO_QUORUM] = "no_quorum",
    [ERR_REMOVED] = "removed",
    [ERR_UNSUPPORTED] = "unsupported",
    [ERR_COMPACTED] = "compacted",
    [ERR_OUT_OF_RANGE] = "out_of_range",
    [ERR_NOT_A_NUMBER] = "not_a_number",
    [ERR_INTERNAL] = "internal",
};

const char *err_code_name(enum err_code code) {
  return (size_t)code < sizeof names / sizeof names[0] ? names[code] : names[ERR_INTERNAL];
}

/* ---- asynchronous writes ---- */

void op_id_write(const struct op_id *id, struct buffer *out) {
  buffer_append_format(out, "%s-%016" PRIx64 "-%" PRIu64, id->node, id->start, id->number);
}

/* Splits `text` at its last '-': `text` keeps the part before the '-', and *last gets the part after it. Returns false
 * if there is no '-'. */
static bool take_last(struct bytes *text, struct bytes *last) {
  size_t at = text->len;
  while (at > 0 && text->data[at - 1] != '-')
    at--;
  if (at == 0) return false;
  *last = bytes_make(text->data + at, text->len - at);
  text->len = at - 1;
  return true;
}

static bool parse_start(struct bytes text, uint64_t *out) {
  uint64_t start = 0;
  if (text.len != OP_START_CHARS) return false;
  for (size_t i = 0; i < text.len; i++) {
    uint8_t c = text.data[i];
    bool is_digit = c >= '0' && c <= '9';
    if (!is_digit && (c < 'a' || c > 'f')) return false;
    start = start << 4 | (uint64_t)(is_digit ? c - '0' : c - 'a' + 10);
  }
  *out = start;
  return true;
}

bool op_id_parse(struct bytes text, struct op_id *out) {
  struct op_id id = {.number = 0};
  struct bytes number, start;
  if (!take_last(&text, &number) || !take_last(&text, &start)) return false;
  if (!json_number_u64(number, UINT64_MAX, &id.number) || id.number == 0) return false;
  if (!parse_start(start, &id.start) || !node_id_valid(text)) return false;
  memcpy(id.node, text.data, text.len);
  *out = id;
  return true;
}
