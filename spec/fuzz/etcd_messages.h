/* Makes valid messages of etcd's API from the table of fields and the choices of a fuzzer. */
#ifndef KV_SPEC_FUZZ_ETCD_MESSAGES_H
#define KV_SPEC_FUZZ_ETCD_MESSAGES_H

#include "httpapi/etcd/wire/gateway.h"
#include "input.h"

static inline struct bytes draw_bytes(void) {
  struct bytes bytes;
  return bytes_take(&input, 1 + draw(32), &bytes) ? bytes : bytes_of("a");
}

/* Returns a value other than 0, which JSON would leave out. */
static inline uint64_t draw_number(const struct field_row *row) {
  static const uint64_t edges[] = {UINT64_MAX, INT64_MAX, (uint64_t)INT64_MIN, UINT32_MAX, 1ull << 53, 9000000000};
  size_t count = 2;
  if (row->type == TYPE_BOOL) return 1;
  if (row->type != TYPE_ENUM) return draw(8) == 1 ? edges[draw(sizeof edges / sizeof *edges)] : 1 + draw(16);
  while (row->names[count] != NULL)
    count++;
  return 1 + draw(count - 1);
}

enum { MADE_DEPTH_MAX = 20 }; /* the same message in JSON stays within JSON_DEPTH_MAX */

/* NOLINTNEXTLINE(misc-no-recursion): the depth is at most MADE_DEPTH_MAX */
static inline void make_message(enum message_type type, unsigned depth, struct buffer *out) {
  for (const struct field_row *row = field_rows[type]; row < field_rows[type] + FIELD_SLOTS; row++) {
    if (row->name == NULL || (row->type == TYPE_MESSAGE && depth == MADE_DEPTH_MAX)) continue;
    bool is_usual = strcmp(row->name, "key") == 0;
    for (size_t count = row->is_repeated ? draw(4) : (draw(4) == 1) != is_usual; count > 0; count--) {
      if (row->type == TYPE_MESSAGE) {
        size_t begun = pb_begin(out, row->number);
        make_message(row->inside, depth + 1, out);
        pb_end(out, begun);
      } else if (row->type >= TYPE_BYTES) {
        bool is_any = row->type == TYPE_BYTES && draw(8) == 1;
        pb_append_bytes(out, row->number, is_any ? draw_bytes() : bytes_make(&"abcd"[draw(5)], 1));
      } else {
        pb_append_number(out, row->number, draw_number(row));
      }
    }
  }
}

static inline const char *judge_unknown(struct gateway_reader *reader, enum message_type type, struct bytes name) {
  (void)reader, (void)type;
  return name.len == 0 ? "a field has no name" : NULL;
}

static inline bool from_json(enum message_type type, struct bytes json, size_t step_bytes, struct buffer *out) {
  struct gateway_reader reader = {.type = type, .out = out, .unknown = judge_unknown};
  struct json_reader *parser = json_reader_create(json, &gateway_events, &reader);
  struct error why;
  enum json_progress progress = JSON_MORE;
  while (progress == JSON_MORE)
    progress = json_reader_run(parser, step_bytes, &why);
  json_reader_destroy(parser);
  return progress == JSON_DONE;
}

/* Translates a result of make_message to JSON, and checks the way back. */
static inline void translate(enum message_type type, struct bytes message, struct buffer *json) {
  struct gateway_writer writer;
  struct buffer again = {0};
  gateway_begin(&writer, type, message.len, json);
  if (message.len > 0) gateway_write(&writer, message, json);
  CHECK(writer.depth == 0 && from_json(type, buffer_view(json), json->len + 1, &again));
  CHECK(bytes_equal(message, buffer_view(&again)));
  buffer_deinit(&again);
}

#endif
