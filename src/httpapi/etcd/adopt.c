/* Every version writes the header as the first field of a response, and the fields of the header in the order of their
 * numbers. So only the beginning of a body is read. */
#include "httpapi/etcd/adopt.h"

#include "httpapi/etcd/internal.h"

struct adoption {
  uint64_t member;
  uint64_t revision; /* the leader's, unless `is_own` is set */
  bool is_own;
};

static bool adopt_grpc(struct bytes body, struct adoption *adoption, struct buffer *out) {
  struct bytes rest = body, prefix;
  struct pb_field header;
  if (!bytes_take(&rest, GRPC_PREFIX_BYTES, &prefix) || !pb_next(&rest, &header)) return false;
  if (header.number != F_HEADER || header.form != PB_SIZED) return false;
  buffer_append_bytes(out, prefix);
  size_t begun = pb_begin(out, F_HEADER);
  for (struct pb_field field; pb_next(&header.bytes, &field);) {
    if (field.form != PB_VARINT) return false;
    if (field.number == F_HEADER_REVISION && !adoption->is_own) adoption->revision = field.value;
    if (field.number == F_HEADER_REVISION) field.value = adoption->revision;
    pb_append_number(out, (uint32_t)field.number, field.number == F_HEADER_MEMBER_ID ? adoption->member : field.value);
  }
  pb_end(out, begun);
  buffer_append_bytes(out, rest);
  grpc_store_prefix(out->data, (uint32_t)(grpc_message_bytes(body) + out->len - body.len - GRPC_PREFIX_BYTES));
  return true;
}

static bool take_text(struct bytes *rest, const char *text) {
  struct bytes after = *rest, taken;
  if (!bytes_take(&after, strlen(text), &taken) || !bytes_equal(taken, bytes_of(text))) return false;
  *rest = after;
  return true;
}

/* Removes `before` and the digits after it. */
static bool take_number(struct bytes *rest, const char *before, struct bytes *digits) {
  return take_text(rest, before) && bytes_take(rest, http_prefix_bytes(*rest, ""), digits);
}

static bool adopt_json(struct bytes body, struct adoption *adoption, struct buffer *out) {
  static const char before_revision[] = "\",\"revision\":\"";
  struct bytes rest = body, digits;
  take_text(&rest, "{\"result\":");
  if (!take_number(&rest, "{\"header\":{\"cluster_id\":\"", &digits) ||
      !take_number(&rest, "\",\"member_id\":\"", &digits))
    return false;
  buffer_append(out, body.data, (size_t)(digits.data - body.data));
  buffer_append_u64_decimal(out, adoption->member);
  if (take_number(&rest, before_revision, &digits)) {
    if (!adoption->is_own && !json_number_u64(digits, UINT64_MAX, &adoption->revision)) return false;
    buffer_append_text(out, before_revision);
    buffer_append_u64_decimal(out, adoption->revision);
  }
  buffer_append_bytes(out, rest);
  return true;
}

bool etcd_adopt_response(struct httpapi *api, struct bytes body, struct buffer *out, uint64_t *revision) {
  const struct member *self = members_find(dkv_members(api->dkv), api->config->id);
  if (self == NULL || body.len == 0) return false;
  struct adoption adoption = {self->number, *revision, *revision != 0};
  bool is_adopted = (body.data[0] == '{' ? adopt_json : adopt_grpc)(body, &adoption, out);
  if (is_adopted) *revision = adoption.revision;
  return is_adopted;
}
