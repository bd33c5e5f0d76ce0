#include "lab/sim/load_http.h"

#include <inttypes.h>
#include <string.h>

#include "base/check.h"
#include "types/json.h"
#include "types/key.h"

#define TEXT(view) (int)(view).len, (view).len > 0 ? (const char *)(view).data : ""

void sim_text_deinit(struct sim_text *text) {
  buffer_deinit(&text->target);
  buffer_deinit(&text->headers);
  buffer_deinit(&text->body);
}

static void clear(struct sim_text *text) {
  buffer_clear(&text->target);
  buffer_clear(&text->headers);
  buffer_clear(&text->body);
}

static struct sim_request finish(struct sim_text *text, const char *method) {
  return (struct sim_request){method, buffer_view(&text->target), buffer_view(&text->headers), buffer_view(&text->body),
                              0};
}

static void write_target(struct buffer *target, const char *before, struct bytes key, const char *after) {
  struct buffer scratch = {0};
  struct bytes spelling = key_spell(key, &scratch);
  buffer_append_text(target, before);
  for (size_t i = 0; i < spelling.len; i++) {
    uint8_t byte = spelling.data[i];
    buffer_append_format(target, byte == '\0' || byte == '%' ? "%%%02X" : "%c", byte);
  }
  buffer_append_text(target, after);
  buffer_deinit(&scratch);
}

/* Writes a put: as a raw value if it is plain, and otherwise as JSON. */
static void write_put(struct sim_text *text, const struct command *command) {
  const struct condition *condition = &command->condition;
  write_target(&text->target, "/kv/", command->key, "?");
  if (condition->type == CONDITION_MODIFIED && condition->index == 0)
    buffer_append_text(&text->headers, "If-None-Match: *\r\n");
  else if (condition->type == CONDITION_MODIFIED)
    buffer_append_format(&text->headers, "If-Match: \"%" PRIu64 "\"\r\n", condition->index);
  if (command->lease != 0) {
    buffer_append_format(&text->body, "{\"value\":\"%.*s\",\"lease\":%" PRIu64 "}", TEXT(command->value),
                         command->lease);
  } else if (command->value.len % 2 == 0) {
    buffer_append_text(&text->headers, "Content-Type: application/octet-stream\r\n");
    buffer_append_bytes(&text->body, command->value);
  } else {
    buffer_append_format(&text->body, "{\"value\":\"%.*s\"}", TEXT(command->value));
  }
}

/* Writes a transaction that consists of one condition and one put. */
static void write_txn(struct sim_text *text, const struct command *command) {
  struct bytes rest = command->items;
  struct txn_item condition, put;
  CHECK(txn_next_item(&rest, &condition) && txn_next_item(&rest, &put));
  buffer_append_text(&text->target, "/txn?");
  buffer_append_text(&text->body, "{\"if\":[{\"key\":");
  json_write_key(&text->body, condition.key);
  buffer_append_format(&text->body, ",\"modified\":%" PRIu64 "}],\"then\":[{\"put\":", condition.condition.index);
  json_write_key(&text->body, put.key);
  buffer_append_format(&text->body, ",\"value\":\"%.*s\"}]}", TEXT(put.value));
}

static void write_mput(struct sim_text *text, const struct command *command) {
  struct bytes rest = command->items, key, value;
  buffer_append_text(&text->target, "/kv/mput?");
  buffer_append_text(&text->body, "{\"entries\":[");
  while (rest.len > 0) {
    uint64_t lease = command_item_lease(command->op, rest);
    CHECK(command_next_item(command->op, &rest, &key, &value));
    buffer_append_text(&text->body, "{\"key\":");
    json_write_key(&text->body, key);
    buffer_append_format(&text->body, ",\"value\":\"%.*s\"", TEXT(value));
    if (lease != 0) buffer_append_format(&text->body, ",\"ttl_ms\":%" PRIu64, lease - LEASE_NEW);
    buffer_append_text(&text->body, rest.len > 0 ? "}," : "}]}");
  }
}

struct sim_request sim_http_write(struct sim_text *text, const struct command *command, const char *query) {
  const char *method = "POST";
  clear(text);
  if (command->op == OP_PUT) {
    method = "PUT";
    write_put(text, command);
  } else if (command->op == OP_TXN) {
    write_txn(text, command);
  } else if (command->op == OP_BATCH_PUT_LEASED) {
    write_mput(text, command);
  } else if (command->op == OP_CAS) {
    buffer_append_text(&text->target, "/kv/cas?");
    buffer_append_text(&text->body, "{\"key\":");
    json_write_key(&text->body, command->key);
    buffer_append_format(&text->body, ",\"expected\":\"%.*s\",\"value\":\"%.*s\"}", TEXT(command->expected),
                         TEXT(command->value));
  } else if (command->op == OP_LEASE) {
    buffer_append_text(&text->target, "/leases?");
    buffer_append_format(&text->body, "{\"ttl_ms\":%" PRIu64 "}", command->ttl_ms);
  } else if (command->op == OP_RENEW) {
    buffer_append_format(&text->target, "/leases/%" PRIu64 "/renew?", command->lease);
  } else {
    method = "DELETE";
    if (command->op == OP_RELEASE) buffer_append_format(&text->target, "/leases/%" PRIu64 "?", command->lease);
    if (command->op == OP_DELETE) write_target(&text->target, "/kv/", command->key, "?");
    if (command->op == OP_DELETE_PREFIX) {
      write_target(&text->target, "/kv?prefix=", command->key, "&");
      buffer_append_format(&text->target, "limit=%" PRIu64 "&", command->limit);
    }
  }
  buffer_append_text(&text->target, query);
  if (query[0] == '\0') text->target.len--; /* removes the separator */
  if (command->seq != 0)
    buffer_append_format(&text->headers, "X-Client-Id: %.*s\r\nX-Seq: %" PRIu64 "\r\n", TEXT(command->client_id),
                         command->seq);
  return finish(text, method);
}

struct sim_request sim_http_read(struct sim_text *text, const struct bytes *keys, size_t count) {
  clear(text);
  if (count == 1) {
    write_target(&text->target, "/kv/", keys[0], "?read=readindex");
    return finish(text, "GET");
  }
  buffer_append_text(&text->target, "/kv/mget?read=readindex");
  for (size_t i = 0; i < count; i++) {
    buffer_append_text(&text->body, i == 0 ? "{\"keys\":[" : ",");
    json_write_key(&text->body, keys[i]);
  }
  buffer_append_text(&text->body, "]}");
  return finish(text, "POST");
}

struct sim_request sim_http_operation(struct sim_text *text, const char *op_id) {
  clear(text);
  buffer_append_format(&text->target, "/ops/%s", op_id);
  return finish(text, "GET");
}

struct bytes sim_http_field(const struct http_message *response, const char *name) {
  struct buffer pattern = {0};
  struct bytes body = response->body;
  json_write_key(&pattern, bytes_of(name)); /* the fields of an mget are keys */
  buffer_append_byte(&pattern, ':');
  size_t len = pattern.len;
  const uint8_t *first = body.len > 0 ? memmem(body.data, body.len, pattern.data, len) : NULL;
  const uint8_t *end = body.data + body.len;
  buffer_deinit(&pattern);
  if (first == NULL) return bytes_of("");
  first += len;
  bool is_string = *first == '"';
  const uint8_t *last = first + is_string;
  while (last < end && (is_string ? *last != '"' : *last != ',' && *last != '}'))
    last++;
  return bytes_make(first + is_string, (size_t)(last - first) - is_string);
}

bool sim_http_field_is(const struct http_message *response, const char *name, const char *value) {
  return bytes_equal(sim_http_field(response, name), bytes_of(value));
}

uint64_t sim_http_number(struct bytes digits) {
  uint64_t number = 0;
  for (size_t i = 0; i < digits.len && digits.data[i] >= '0' && digits.data[i] <= '9'; i++)
    number = number * 10 + (uint64_t)(digits.data[i] - '0');
  return number;
}
