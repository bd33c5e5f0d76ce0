/* The responses to calls: the errors of DistributedKV, and the results of commands as JSON. */
#include "httpapi/calls/call.h"
#include "types/json.h"

#include <inttypes.h>

/* Responds to a request that needs a leader when this node is not the leader. With `redirect`, sends the client to
 * the leader if the leader is known. Reads are never redirected, because the client can retry them at any node. */
static void write_leaderless(struct call *call, bool redirect) {
  struct httpapi *api = call->api;
  struct leader_hint hint = {.leader_id = "", .leader_addr = ""};
  if (redirect) dkv_leader_hint(api->dkv, &hint);
  bool known = hint.leader_addr[0] != '\0';
  if (!known) hint.leader_id[0] = '\0';
  struct apply_result failure = dkv_write_failure(known ? STATUS_NOT_LEADER : STATUS_NO_LEADER, call->write.deduped);
  buffer_clear(&api->value);
  buffer_append_format(&api->value, "%s://%s", http_exchange_scheme(call->exchange), hint.leader_addr);
  if (known) buffer_append_bytes(&api->value, call->write.target);
  api_write_error_with(api, call->exchange, failure.err_code, failure.err_msg, &hint, known ? "Location: " : NULL,
                       buffer_view(&api->value));
}

static struct apply_result read_failure(const struct call *call, enum status status) {
  struct apply_result failure = dkv_write_failure(status, false);
  if (status == STATUS_TIMEOUT) {
    failure.err_msg = call->request.min_index > 0
                          ? "this node did not reach min_index in time; nothing was done, try again"
                          : "the read was not confirmed in time; nothing was done, try again";
  } else if (status == STATUS_CLOSED) {
    failure.err_code = ERR_NOT_READY;
    failure.err_msg = "the node is stopping; nothing was done, try another node";
  }
  return failure;
}

/* Returns an error message that lists the members that are too old for a command. The text is valid until api->value
 * changes. */
static const char *name_old_members(struct httpapi *api) {
  const struct members *members = dkv_members(api->dkv);
  const char *before = " (older version: ";
  buffer_clear(&api->value);
  buffer_append_text(&api->value, "some members do not understand this request yet; upgrade them and try again");
  for (uint8_t i = 0; i < members->count; i++) {
    if (members->list[i].program.level >= COMMAND_LEVEL) continue;
    buffer_append_format(&api->value, "%s%s", before, members->list[i].at.id);
    before = ", ";
  }
  if (before[0] == ',') buffer_append_byte(&api->value, ')');
  buffer_append_byte(&api->value, '\0');
  return (const char *)api->value.data;
}

/* Returns the error message `text` with the limit, and with what takes the room if that is not keys. The result is valid
 * until api->value changes. */
static const char *explain_lack_of_room(struct httpapi *api, enum status status, const char *text) {
  struct raft_status raft;
  struct kvsm_stats stats;
  dkv_status(api->dkv, &raft, &stats);
  const struct store_usage *quota = &raft.limits[STORE_QUOTA], *usage = &raft.limits[STORE_MEMORY];
  if (quota->resource != NULL && quota->thousandths >= usage->thousandths) usage = quota;
  if (status == STATUS_DISK_FULL) usage = &raft.limits[STORE_DISK];
  buffer_clear(&api->value);
  buffer_append_text(&api->value, text);
  if (usage->resource != NULL) {
    buffer_append_text(&api->value, "; ");
    api_append_limit(api, usage, &api->value);
  }
  const size_t length = api->value.len;
  buffer_append_text(&api->value, "; ");
  if (!gate_describe_room(api->dkv, status == STATUS_STORE_FULL, &api->value)) api->value.len = length;
  buffer_append_byte(&api->value, '\0');
  return (const char *)api->value.data;
}

void api_write_status(struct call *call, enum status status, const char *why) {
  bool is_write = call->read.finish == NULL;
  if (status == STATUS_NOT_LEADER || status == STATUS_NO_LEADER) {
    write_leaderless(call, is_write && status == STATUS_NOT_LEADER && !call->write.forwards);
    return;
  }
  if (status == STATUS_UNSUPPORTED) why = name_old_members(call->api);
  struct apply_result failure = is_write ? dkv_write_failure(status, call->write.deduped) : read_failure(call, status);
  if (status == STATUS_STORE_FULL || status == STATUS_DISK_FULL)
    why = explain_lack_of_room(call->api, status, failure.err_msg);
  api_write_error(call->api, call->exchange, failure.err_code, why != NULL ? why : failure.err_msg);
}

const char *api_replay_header(enum replay replay) {
  switch (replay) {
  case REPLAY_NONE:
    return "";
  case REPLAY_SAME:
  case REPLAY_OTHER:
    return "X-Replay: same\r\n";
  case REPLAY_OLDER:
    return "X-Replay: older\r\n";
  }
  return "";
}

static void append_number(struct buffer *out, const char *text_before, uint64_t number) {
  buffer_append_text(out, text_before);
  buffer_append_u64_decimal(out, number);
}

static void append_field(struct buffer *out, const char *name, uint64_t number) {
  if (number > 0) buffer_append_format(out, ",\"%s\":%" PRIu64, name, number);
}

void api_append_txn_result(const struct txn_result *result, struct buffer *out) {
  buffer_append_byte(out, '{');
  if (result->op == TXN_DELETE) {
    append_number(out, "\"deleted\":", result->number);
  } else {
    bool has_value = result->op != TXN_PUT && result->number > 0 && !result->is_omitted;
    if (has_value) json_write_bytes_field(out, "value", result->value);
    if (result->op != TXN_PUT && result->number == 0) buffer_append_text(out, "\"value\":null");
    if (result->is_omitted) buffer_append_text(out, "\"omitted\":true");
    append_number(out, result->op != TXN_PUT ? ",\"modified\":" : "\"modified\":", result->number);
    append_field(out, "lease", result->lease);
    append_field(out, "expires_in_ms", result->expires_in_ms);
  }
  buffer_append_byte(out, '}');
}

void api_begin_txn_results(bool succeeded, uint64_t index, struct buffer *out) {
  buffer_append_text(out, succeeded ? ",\"succeeded\":true" : ",\"succeeded\":false");
  append_number(out, ",\"index\":", index);
  buffer_append_text(out, ",\"results\":");
}

static void append_txn(const struct apply_result *result, struct buffer *out) {
  struct bytes results = result->results;
  struct txn_result next;
  api_begin_txn_results(result->succeeded, result->modified, out);
  if (!result->has_results) {
    buffer_append_text(out, "null");
    return;
  }
  buffer_append_byte(out, '[');
  for (size_t count = 0; txn_next_result(&results, &next); count++) {
    if (count > 0) buffer_append_byte(out, ',');
    api_append_txn_result(&next, out);
  }
  buffer_append_byte(out, ']');
}

#define USE_NEW_CLIENT_ID "give each writer a new random client_id at each start, and send one write at a time"

/* The state machine returns the stored result for each used seq. If that result belongs to another request, this
 * function returns an error in its place, because the client would take the result for its own. */
static const struct apply_result *own_result(const struct apply_result *result) {
  static const struct apply_result other = {
      .err_code = ERR_SEQ_USED,
      .replay = REPLAY_OTHER,
      .err_msg = "seq: this client_id has used it for a different write; nothing was done; " USE_NEW_CLIENT_ID};
  static const struct apply_result older = {
      .err_code = ERR_SEQ_USED,
      .replay = REPLAY_OLDER,
      .err_msg = "seq: this client_id has used a higher one; this attempt was not applied, but an earlier one may have "
                 "been; " USE_NEW_CLIENT_ID};
  if (result->replay == REPLAY_OTHER) return &other;
  return result->replay == REPLAY_OLDER ? &older : result;
}

void api_append_result(struct httpapi *api, const struct apply_result *result, struct buffer *out) {
  result = own_result(result);
  if (!result->ok) {
    json_write_error(out, err_code_name(result->err_code), result->err_msg);
    if (result->err_code == ERR_CONDITION_FAILED) {
      if (result->is_txn) append_number(out, ",\"condition\":", result->condition);
      append_number(out, ",\"modified\":", result->modified);
    }
    if (result->is_txn && err_code_is_of_add(result->err_code))
      append_number(out, ",\"operation\":", result->operation);
    if (result->err_code == ERR_NOT_LEADER || result->err_code == ERR_NO_LEADER) {
      struct leader_hint hint;
      dkv_leader_hint(api->dkv, &hint);
      api_append_hint(out, &hint);
    }
  } else {
    buffer_append_text(out, "{\"ok\":true");
    if (result->has_sum) {
      buffer_append_text(out, ",\"value\":");
      json_write_string(out, json_format_i64(result->sum, (char[JSON_I64_CHARS_MAX]){0}));
    }
    if (result->has_deleted) append_number(out, ",\"deleted\":", result->deleted);
    if (result->has_more) buffer_append_text(out, result->more ? ",\"more\":true" : ",\"more\":false");
    if (result->is_txn) append_txn(result, out);
    append_field(out, "lease", result->lease);
    append_field(out, "ttl_ms", result->ttl_ms);
    append_field(out, "expires_in_ms", result->expires_in_ms);
  }
  buffer_append_byte(out, '}');
}

void api_write_result(struct call *call, const struct apply_result *result) {
  struct httpapi *api = call->api;
  result = own_result(result);
  buffer_clear(&api->reply);
  api_append_result(api, result, &api->reply);
  struct bytes headers = api_headers(api, call->request.index, api_replay_header(result->replay));
  if (result->ok && result->modified > 0 && !result->is_txn) headers = api_add_etag(api, result->modified);
  /* The status 412 is only for conditions in headers. */
  bool is_conflict = result->is_txn && result->err_code == ERR_CONDITION_FAILED;
  http_exchange_reply(call->exchange, is_conflict ? 409 : api_http_status(result->err_code), API_JSON, headers,
                      buffer_view(&api->reply));
}

void api_write_accepted(struct call *call) {
  struct httpapi *api = call->api;
  buffer_clear(&api->value);
  op_id_write(&call->request.op_id, &api->value);
  struct bytes id = buffer_view(&api->value);
  buffer_clear(&api->reply);
  buffer_append_text(&api->reply, "{\"ok\":true,\"op_id\":\"");
  buffer_append_bytes(&api->reply, id);
  buffer_append_text(&api->reply, "\"}");
  api_headers(api, 0, "Location: /ops/");
  buffer_append_bytes(&api->extra, id);
  buffer_append_text(&api->extra, "\r\n");
  http_exchange_reply(call->exchange, 202, API_JSON, buffer_view(&api->extra), buffer_view(&api->reply));
}
