/* The JSON of entries and sessions, with Consul's fields in Consul's order. */
#include "types/json.h"
#include "httpapi/consul/internal.h"

#include "base/time_units.h"

static void append_number(struct buffer *out, const char *text_before, uint64_t number) {
  buffer_append_text(out, text_before);
  buffer_append_u64_decimal(out, number);
}

static void append_string(struct buffer *out, const char *text_before, struct bytes text) {
  buffer_append_text(out, text_before);
  json_write_string(out, text);
}

void consul_begin_entry(struct buffer *out, const struct consul_entry *entry) {
  append_number(out, "{\"LockIndex\":", entry->marks.lock_index);
  buffer_append_text(out, ",\"Key\":");
  json_write_key(out, entry->key);
  append_number(out, ",\"Flags\":", entry->marks.flags);
  buffer_append_text(out, entry->value.len > 0 ? ",\"Value\":\"" : ",\"Value\":null");
}

void consul_end_entry(struct buffer *out, const struct consul_entry *entry) {
  if (entry->value.len > 0) buffer_append_byte(out, '"');
  if (session_id_is_set(entry->marks.holder)) {
    buffer_append_text(out, ",\"Session\":\"");
    session_id_write(entry->marks.holder, out);
    buffer_append_byte(out, '"');
  }
  append_number(out, ",\"CreateIndex\":", entry->created);
  append_number(out, ",\"ModifyIndex\":", entry->modified);
  buffer_append_byte(out, '}');
}

void consul_append_session(struct buffer *out, const struct session *session) {
  buffer_append_text(out, "{\"ID\":\"");
  session_id_write(session->id, out);
  append_string(out, "\",\"Name\":", session->name);
  append_string(out, ",\"Node\":", session->node);
  append_number(out, ",\"LockDelay\":", session->delay_ms * NS_PER_MS);
  append_string(out, ",\"Behavior\":", bytes_of(session->deletes_keys ? "delete" : "release"));
  append_string(out, ",\"TTL\":", session->ttl_text);
  append_number(out, ",\"NodeChecks\":[],\"ServiceChecks\":null,\"CreateIndex\":", session->created);
  append_number(out, ",\"ModifyIndex\":", session->created);
  buffer_append_byte(out, '}');
}

void consul_reply_json(struct http_exchange *exchange, struct bytes json) {
  http_exchange_reply(exchange, 200, API_JSON, bytes_make(NULL, 0), json);
}

void consul_reply_write(const struct call *call, struct bytes json) {
  api_write_json(call->api, call->exchange, 200, call->request.index, "", json);
}
