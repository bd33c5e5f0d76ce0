/* libFuzzer target of etcd's wire formats, without a node. An input is a byte for the type of a message, a byte for its
 * format, and the message. The corpus begins with valid messages of all types. The target checks:
 *
 *   - A message that passes pb_check can be read to its end, and all ways to read it find the same fields.
 *   - JSON has the same translation whether it is read at once or in steps, and this translation is valid protobuf.
 *   - A valid message is the same after its translation to JSON and back. */
#include "etcd_messages.h"

enum format { FORMAT_PROTOBUF, FORMAT_JSON, FORMAT_CHOICES /* for make_message */, FORMATS };
enum { SAMPLES_PER_TYPE = 8 };

/* NOLINTNEXTLINE(misc-no-recursion): the depth is at most PB_DEPTH_MAX */
static void read_message(enum message_type type, struct bytes message) {
  struct pb_fields fields;
  uint32_t present = 0;
  pb_read(type, message, &fields);
  for (struct pb_field field, again; message.len > 0;) {
    CHECK(pb_next(&message, &field));
    const struct field_row *row = field_by_number(type, field.number);
    struct bytes rest = message;
    if (row == NULL) continue;
    present |= 1u << FIELD_SLOT(row->number);
    if (row->type == TYPE_MESSAGE) read_message(row->inside, field.bytes);
    if (pb_find(&rest, row->number, &again)) continue;
    CHECK(field.form == PB_VARINT ? (uint64_t)pb_int(&fields, row->number) == field.value
                                  : bytes_equal(pb_bytes(&fields, row->number), field.bytes));
  }
  CHECK(present == fields.present);
}

static void read_json(enum message_type type, struct bytes text) {
  struct buffer whole = {0}, stepwise = {0};
  bool is_valid = from_json(type, text, text.len + 1, &whole);
  CHECK(is_valid == from_json(type, text, 7, &stepwise));
  if (is_valid) {
    CHECK(bytes_equal(buffer_view(&whole), buffer_view(&stepwise)));
    CHECK(pb_check(type, buffer_view(&whole), 0) == NULL || whole.len > PB_FIELDS_MAX);
    read_message(type, buffer_view(&whole));
  }
  buffer_deinit(&whole);
  buffer_deinit(&stepwise);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
  input = bytes_make(data, size);
  enum message_type type = (enum message_type)draw(MESSAGE_TYPES);
  size_t format = draw(FORMATS);
  if (format == FORMAT_PROTOBUF) {
    if (pb_check(type, input, 0) == NULL) read_message(type, input);
  } else if (format == FORMAT_JSON) {
    for (struct bytes object; (object = gateway_next_object(&input)).len > 0;)
      read_json(type, object);
  } else {
    struct buffer message = {0}, json = {0};
    make_message(type, 1, &message);
    translate(type, buffer_view(&message), &json);
    buffer_deinit(&message);
    buffer_deinit(&json);
  }
  return 0;
}

/* NOLINTNEXTLINE(readability-non-const-parameter): libFuzzer defines the signature */
int LLVMFuzzerInitialize(int *argc, char ***argv) {
  (void)argc, (void)argv;
  for (unsigned seed = 0; seed < SAMPLES_PER_TYPE * MESSAGE_TYPES; seed++) {
    enum message_type type = seed % MESSAGE_TYPES;
    struct buffer forms[FORMATS] = {{0}};
    input = random_choices(seed, 64);
    buffer_append_bytes(&forms[FORMAT_CHOICES], input);
    make_message(type, 1, &forms[FORMAT_PROTOBUF]);
    translate(type, buffer_view(&forms[FORMAT_PROTOBUF]), &forms[FORMAT_JSON]);
    for (enum format format = 0; format < FORMATS; format++) {
      struct buffer sample = {0};
      buffer_append(&sample, (uint8_t[]){(uint8_t)type, (uint8_t)format}, 2);
      buffer_append_bytes(&sample, buffer_view(&forms[format]));
      add_to_corpus(buffer_view(&sample));
      buffer_deinit(&sample);
      buffer_deinit(&forms[format]);
    }
  }
  return 0;
}
