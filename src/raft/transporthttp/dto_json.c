/* Tables describe the fields of entries, commands and items (types/json_object.h). The fields of the message itself
 * come from the tables in dto.c, which the binary encoding also uses. */
#include "raft/transporthttp/dto.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/check.h"
#include "base/encoding.h"
#include "raft/storage/storage.h"
#include "types/command.h"
#include "types/json_object.h"

enum { TYPE_FIELDS_MAX = 20, MESSAGE_FIELDS_MAX = TYPE_FIELDS_MAX + 4, CLUSTER_HEX_CHARS = 16 };

/* ==== reading ==== */

struct reader {
  struct json_object object; /* must be the first member */
  struct json_field fields[MESSAGE_FIELDS_MAX];
  struct json_shape shape; /* describes `fields` */
  struct dto_json_scratch *scratch;
  struct dto dto;
  struct bytes cluster;
  struct bytes from_id;
  struct bytes host;
  uint64_t port;

  uint32_t entries_count;
  uint64_t first_index;
  uint64_t index; /* index of the entry that is being read */
  uint64_t term;
  struct bytes op;
  bool if_exists;
  struct command command;
  struct bytes item_key;
  struct bytes item_value;
  uint64_t item_lease;
};
#define AT(member) .offset = offsetof(struct reader, member)

static const char *add_key(struct json_object *object, const char *name, struct bytes key) {
  struct reader *reader = object->target;
  (void)name;
  command_append_item(&reader->scratch->items, OP_BATCH_DELETE, key, bytes_make(NULL, 0));
  reader->command.items_count++;
  return NULL;
}

static const char *end_item(struct json_object *object, uint64_t present) {
  struct reader *reader = object->target;
  (void)present;
  command_append_item(&reader->scratch->items, OP_BATCH_PUT, reader->item_key, reader->item_value);
  reader->command.items_count++;
  return NULL;
}

static const struct json_field item_fields[] = {
    {"key", JSON_STRING, AT(item_key), .is_key = true},
    {"value", JSON_STRING, AT(item_value), .base64_name = "value_base64"},
};
static const struct json_shape item_shape = {item_fields, 2, .required = JSON_BIT(0) | JSON_BIT(1), .end = end_item};

static const char *end_leased_item(struct json_object *object, uint64_t present) {
  struct reader *reader = object->target;
  (void)present;
  command_append_leased_item(&reader->scratch->items, reader->item_lease, reader->item_key, reader->item_value);
  reader->command.items_count++;
  return NULL;
}

static const struct json_field leased_item_fields[] = {
    {"key", JSON_STRING, AT(item_key), .is_key = true},
    {"value", JSON_STRING, AT(item_value), .base64_name = "value_base64"},
    {"lease", JSON_NUMBER, AT(item_lease), .max = UINT64_MAX},
};
static const struct json_shape leased_item_shape = {
    leased_item_fields, 3, .required = JSON_BIT(0) | JSON_BIT(1) | JSON_BIT(2), .end = end_leased_item};

enum {
  CLIENT_ID,
  SEQ,
  OP,
  KEY,
  VALUE,
  EXPECTED,
  ITEMS,
  KEYS,
  LEVEL,
  IF_MODIFIED,
  IF_EXISTS,
  HAS_ELSE,
  LEASED_ITEMS,
  LEASE,
  TTL_MS,
  ELAPSED_MS,
  LIMIT,
  MARK,
  TOKEN,
  IS_ADMIN,
  FINGERPRINT,
  IS_IDEMPOTENCY_KEY,
  BINARY_KEYS,
  COMMAND_FIELDS
};
#define LISTS (JSON_BIT(ITEMS) | JSON_BIT(KEYS) | JSON_BIT(LEASED_ITEMS))

static const struct json_field command_fields[COMMAND_FIELDS] = {
    [CLIENT_ID] = {"client_id", JSON_STRING, AT(command.client_id)},
    [SEQ] = {"seq", JSON_NUMBER, AT(command.seq), .max = DTO_NUMBER_MAX},
    [OP] = {"op", JSON_STRING, AT(op)},
    [KEY] = {"key", JSON_STRING, AT(command.key), .is_key = true},
    [VALUE] = {"value", JSON_STRING, AT(command.value), .base64_name = "value_base64"},
    [EXPECTED] = {"expected", JSON_STRING, AT(command.expected), .base64_name = "expected_base64"},
    [ITEMS] = {"entries", JSON_ARRAY, .inside = &item_shape, .nullable = true},
    [KEYS] = {"keys", JSON_ARRAY, .check = add_key, .nullable = true, .is_key = true},
    [LEVEL] = {"level", JSON_NUMBER, AT(command.level), .max = UINT32_MAX},
    [IF_MODIFIED] = {"if_modified", JSON_NUMBER, AT(command.condition.index), .max = DTO_NUMBER_MAX},
    [IF_EXISTS] = {"if_exists", JSON_BOOLEAN, AT(if_exists)},
    [HAS_ELSE] = {"has_else", JSON_BOOLEAN, AT(command.has_else)},
    [LEASED_ITEMS] = {"leased_entries", JSON_ARRAY, .inside = &leased_item_shape},
    [LEASE] = {"lease", JSON_NUMBER, AT(command.lease), .max = UINT64_MAX},
    [TTL_MS] = {"ttl_ms", JSON_NUMBER, AT(command.ttl_ms), .max = UINT64_MAX},
    [ELAPSED_MS] = {"elapsed_ms", JSON_NUMBER, AT(command.elapsed_ms), .max = UINT32_MAX},
    [MARK] = {"mark", JSON_NUMBER, AT(command.mark), .max = UINT64_MAX},
    [LIMIT] = {"limit", JSON_NUMBER, AT(command.limit), .max = UINT32_MAX},
    [TOKEN] = {"token", JSON_NUMBER, AT(command.token), .max = INT64_MAX},
    [IS_ADMIN] = {"is_admin", JSON_BOOLEAN, AT(command.is_admin)},
    [FINGERPRINT] = {"fingerprint", JSON_NUMBER, AT(command.fingerprint.hash), .max = INT64_MAX},
    [IS_IDEMPOTENCY_KEY] = {"is_idempotency_key", JSON_BOOLEAN, AT(command.fingerprint.is_idempotency_key)},
    [BINARY_KEYS] = {"binary_keys", JSON_BOOLEAN, AT(command.binary_keys)},
};

static const char *end_command(struct json_object *object, uint64_t present);
static const struct json_shape command_shape = {command_fields, COMMAND_FIELDS, JSON_BIT(OP), .end = end_command};

/* Moves the encoded items of a transaction from command->value to command->items. In JSON, the items are in the field
 * `value`. */
static void take_txn(struct command *command) {
  struct bytes rest = command->items = command->value;
  struct txn_item item;
  command->value = bytes_make(NULL, 0);
  for (command->items_count = 0; txn_next_item(&rest, &item); command->items_count++) {
    command->has_leases |= item.lease != 0;
    command->has_adds |= item.op == TXN_ADD;
  }
}

static uint64_t field_of_operand(enum operand operand) {
  switch (operand) {
  case OPERAND_NONE:
  case OPERAND_OPTIONAL_TTL_MS:
    break;
  case OPERAND_KEY:
  case OPERAND_PREFIX:
    return JSON_BIT(KEY);
  case OPERAND_VALUE:
  case OPERAND_TXN:
  case OPERAND_ADDITION:
  case OPERAND_MEMBERS:
  case OPERAND_TOKENS:
  case OPERAND_CONSUL_OPS:
  case OPERAND_ETCD_ITEMS:
  case OPERAND_SESSION:
  case OPERAND_SESSION_ID:
    return JSON_BIT(VALUE);
  case OPERAND_EXPECTED:
    return JSON_BIT(EXPECTED);
  case OPERAND_MARK:
    return JSON_BIT(MARK);
  case OPERAND_LIMIT:
    return JSON_BIT(LIMIT);
  case OPERAND_LEASE:
    return JSON_BIT(LEASE);
  case OPERAND_TTL_MS:
    return JSON_BIT(TTL_MS);
  case OPERAND_ELAPSED_MS:
    return JSON_BIT(ELAPSED_MS);
  case OPERAND_LEVEL:
    return JSON_BIT(LEVEL);
  case OPERAND_ENTRIES:
    return JSON_BIT(ITEMS);
  case OPERAND_LEASED_ENTRIES:
    return JSON_BIT(LEASED_ITEMS);
  case OPERAND_KEYS:
    return JSON_BIT(KEYS);
  case OPERAND_TOKENS_INDEX:
    return JSON_BIT(IF_MODIFIED);
  }
  return 0;
}

/* Returns the fields that every command of this operation has. */
static uint64_t required_fields(enum op_type op) {
  uint64_t fields = 0;
  for (const enum operand *operand = op_rows[op].operands; *operand != OPERAND_NONE; operand++)
    fields |= field_of_operand(*operand);
  return fields;
}

static const char *end_command(struct json_object *object, uint64_t present) {
  struct reader *reader = object->target;
  struct command *command = &reader->command;
  const uint64_t lists = present & LISTS;
  command->op = op_type_parse(reader->op);
  if (command->op == 0)
    return json_object_refuse(object, "op", "expected the name of an operation, such as put, delete or mput");
  if ((lists & (lists - 1)) != 0)
    return json_object_refuse(object, "keys", "entries, leased_entries and keys are mutually exclusive");
  const char *message = json_object_missing(object, &command_shape, required_fields(command->op), present);
  if (message != NULL) return message;
  command->items = buffer_view(&reader->scratch->items);
  if (op_has_operand(command->op, OPERAND_TXN)) take_txn(command);
  if ((present & JSON_BIT(IF_MODIFIED)) != 0) command->condition.type = CONDITION_MODIFIED;
  if (reader->if_exists) command->condition = (struct condition){CONDITION_EXISTS, 0};
  reader->if_exists = false;
  const char *fault = command_validate(command);
  if (fault != NULL) { /* such as "key: must not be empty" */
    char field[32];
    size_t len = strcspn(fault, ":");
    snprintf(field, sizeof field, "%.*s", (int)len, fault);
    return json_object_refuse(object, field, "%s", fault + len + 2);
  }
  command_encode(command, &reader->scratch->command);
  struct command decoded;
  if (command_decode(buffer_view(&reader->scratch->command), &decoded) != STATUS_OK)
    return json_object_refuse(object, "value", "expected the encoded data that this operation needs (types/command.h)");
  memset(command, 0, sizeof *command);
  buffer_clear(&reader->scratch->items);
  return NULL;
}

static const char *end_entry(struct json_object *object, uint64_t present) {
  struct reader *reader = object->target;
  (void)present;
  if (reader->entries_count == 0) reader->first_index = reader->index;
  if (reader->index != reader->first_index + reader->entries_count)
    return json_object_refuse(object, "index", "must be the previous entry's index + 1");
  log_entry_encode(&reader->scratch->entries, reader->term, buffer_view(&reader->scratch->command));
  buffer_clear(&reader->scratch->command);
  reader->entries_count++;
  return NULL;
}

static const struct json_field entry_fields[] = {
    {"index", JSON_NUMBER, AT(index), .max = DTO_NUMBER_MAX},
    {"term", JSON_NUMBER, AT(term), .max = DTO_NUMBER_MAX},
    {"cmd", JSON_OBJECT, .inside = &command_shape, .nullable = true}, /* null: a no-op */
};
static const struct json_shape entry_shape = {entry_fields, 3, JSON_BIT(0) | JSON_BIT(1) | JSON_BIT(2),
                                              .end = end_entry};

static const char *check_id(struct json_object *object, const char *name, struct bytes text) {
  char id[NODE_ID_BYTES_MAX + 1];
  return dto_set_id(id, text) ? NULL : json_object_refuse(object, name, "expected a node id");
}

static const char *check_host(struct json_object *object, const char *name, struct bytes text) {
  bool valid = text.len <= HOST_BYTES_MAX && memchr(text.data, 0, text.len) == NULL;
  return valid
             ? NULL
             : json_object_refuse(object, name, "expected a host name or address of at most %d bytes", HOST_BYTES_MAX);
}

static const char *check_data(struct json_object *object, const char *name, struct bytes text) {
  if (text.len <= RAFT_PIECE_BYTES_MAX) return NULL;
  return json_object_refuse(object, name, "must have at most %d bytes", RAFT_PIECE_BYTES_MAX);
}

static const char *check_cluster(struct json_object *object, const char *name, struct bytes text) {
  struct dto *dto = &((struct reader *)object->target)->dto;
  char hex[CLUSTER_HEX_CHARS + 1] = "";
  if (text.len == CLUSTER_HEX_CHARS) memcpy(hex, text.data, CLUSTER_HEX_CHARS);
  if (strspn(hex, "0123456789abcdef") != CLUSTER_HEX_CHARS)
    return json_object_refuse(object, name, "expected 16 hex digits in lower case");
  dto->message.cluster = strtoull(hex, NULL, 16);
  return NULL;
}

static void add_field(struct reader *reader, struct json_field field, bool required) {
  CHECK(reader->shape.fields_count < MESSAGE_FIELDS_MAX);
  if (required) reader->shape.required |= JSON_BIT(reader->shape.fields_count);
  reader->fields[reader->shape.fields_count++] = field;
}

static void begin_reading(struct reader *reader, struct bytes json, enum raft_message_type type,
                          struct dto_json_scratch *scratch) {
  static const char data[] = "data";
  const struct dto_shape *shape = dto_shape_of(type);
  memset(reader, 0, sizeof *reader);
  reader->shape.fields = reader->fields;
  reader->scratch = scratch;
  reader->dto.message.type = type;
  for (size_t i = 0; i < shape->fields_count; i++) {
    const struct dto_field *field = &shape->fields[i];
    add_field(reader,
              (struct json_field){.name = field->name,
                                  .kind = dto_is_flag(field) ? JSON_BOOLEAN : JSON_NUMBER,
                                  AT(dto.message) + field->offset,
                                  .max = field->kind == DTO_WORD ? UINT64_MAX : DTO_NUMBER_MAX},
              field->required);
  }
  add_field(reader, (struct json_field){"cluster", JSON_STRING, AT(cluster), check_cluster}, false);
  if (shape->sender_name != NULL)
    add_field(reader, (struct json_field){shape->sender_name, JSON_STRING, AT(from_id), check_id}, true);
  if (type == RAFT_HELLO || type == RAFT_IDENTITY) {
    add_field(reader, (struct json_field){"host", JSON_STRING, AT(host), check_host}, true);
    add_field(reader, (struct json_field){"port", JSON_NUMBER, AT(port), .max = UINT16_MAX}, true);
  }
  if (type == RAFT_APPEND)
    add_field(reader, (struct json_field){"entries", JSON_ARRAY, .inside = &entry_shape, .nullable = true}, false);
  if (type == RAFT_INSTALL)
    add_field(reader, (struct json_field){data, JSON_STRING, AT(dto.entries), check_data, .base64_name = data}, true);
  buffer_clear(&scratch->entries);
  buffer_clear(&scratch->command);
  buffer_clear(&scratch->items);
  json_object_init(&reader->object, &reader->shape, reader, &scratch->text, json.len);
}

static enum status end_reading(struct reader *reader, struct dto *out, struct error *err) {
  struct dto *dto = &reader->dto;
  if (reader->from_id.len > 0) dto_set_id(dto->from_id, reader->from_id);
  if (dto->message.type == RAFT_HELLO || dto->message.type == RAFT_IDENTITY) {
    struct node_address *at = &dto->message.as.identity.at;
    memcpy(at->id, dto->from_id, sizeof at->id);
    memcpy(at->host, reader->host.data, reader->host.len);
    at->port = (uint16_t)reader->port;
  }
  if (dto->message.type == RAFT_APPEND) {
    struct raft_append *append = &dto->message.as.append;
    if (reader->entries_count > 0 && reader->first_index != append->prev_index + 1)
      return error_set(err, STATUS_INVALID, "entries[0].index: must be prev_log_index + 1");
    append->entries_count = reader->entries_count;
    dto->entries = buffer_view(&reader->scratch->entries);
  }
  enum status status = dto_check(dto, err);
  if (status == STATUS_OK) *out = *dto;
  return status;
}

void dto_json_scratch_init(struct dto_json_scratch *scratch) {
  memset(scratch, 0, sizeof *scratch);
}

void dto_json_scratch_deinit(struct dto_json_scratch *scratch) {
  buffer_deinit(&scratch->entries);
  buffer_deinit(&scratch->command);
  buffer_deinit(&scratch->items);
  buffer_deinit(&scratch->text);
}

enum status dto_json_decode(struct bytes json, enum raft_message_type type, struct dto_json_scratch *scratch,
                            struct dto *out, struct error *err) {
  struct reader reader;
  begin_reading(&reader, json, type, scratch);
  enum status status = json_read(json, &json_object_events, &reader.object, err);
  return status == STATUS_OK ? end_reading(&reader, out, err) : status;
}

struct dto_json_steps {
  struct reader reader;
  struct dto_json_scratch scratch;
  struct json_reader *json;
};

struct dto_json_steps *dto_json_steps_create(struct bytes json, enum raft_message_type type) {
  struct dto_json_steps *steps = xmalloc(sizeof *steps);
  dto_json_scratch_init(&steps->scratch);
  begin_reading(&steps->reader, json, type, &steps->scratch);
  steps->json = json_reader_create(json, &json_object_events, &steps->reader.object);
  return steps;
}

void dto_json_steps_destroy(struct dto_json_steps *steps) {
  json_reader_destroy(steps->json);
  dto_json_scratch_deinit(&steps->scratch);
  free(steps);
}

enum json_progress dto_json_steps_run(struct dto_json_steps *steps, size_t bytes, struct dto *out, struct error *err) {
  enum json_progress progress = json_reader_run(steps->json, bytes, err);
  if (progress != JSON_DONE) return progress;
  return end_reading(&steps->reader, out, err) == STATUS_OK ? JSON_DONE : JSON_FAILED;
}

/* ==== writing ==== */

static void begin_field(struct buffer *out, const char *name) {
  if (out->data[out->len - 1] != '{') buffer_append_byte(out, ',');
  buffer_append_byte(out, '"');
  buffer_append_text(out, name);
  buffer_append_text(out, "\":");
}

static void write_number(struct buffer *out, const char *name, uint64_t value) {
  begin_field(out, name);
  buffer_append_u64_decimal(out, value);
}

static void write_flag(struct buffer *out, const char *name, bool value) {
  begin_field(out, name);
  buffer_append_text(out, value ? "true" : "false");
}

static void write_text(struct buffer *out, const char *name, struct bytes value) {
  begin_field(out, name);
  json_write_string(out, value);
}

static void write_key(struct buffer *out, struct bytes key) {
  begin_field(out, "key");
  json_write_key(out, key);
}

static void write_bytes(struct buffer *out, const char *name, struct bytes value) {
  buffer_append_byte(out, ',');
  json_write_bytes_field(out, name, value);
}

static void write_items(struct buffer *out, const struct command *command) {
  bool put = command->op != OP_BATCH_DELETE;
  struct bytes cursor = command->items;
  struct bytes key;
  struct bytes value;
  begin_field(out, command->op == OP_BATCH_PUT_LEASED ? "leased_entries" : put ? "entries" : "keys");
  buffer_append_byte(out, '[');
  for (bool first = true; cursor.len > 0; first = false) {
    uint64_t lease = command_item_lease(command->op, cursor);
    CHECK(command_next_item(command->op, &cursor, &key, &value));
    if (!first) buffer_append_byte(out, ',');
    if (!put) {
      json_write_key(out, key);
      continue;
    }
    buffer_append_byte(out, '{');
    write_key(out, key);
    write_bytes(out, "value", value);
    if (command->op == OP_BATCH_PUT_LEASED) write_number(out, "lease", lease);
    buffer_append_byte(out, '}');
  }
  buffer_append_byte(out, ']');
}

static void write_client(struct buffer *out, const struct command *command) {
  write_text(out, "client_id", command->client_id);
  write_number(out, "seq", command->seq);
  if (command->token != 0) write_number(out, "token", command->token);
  if (command->is_admin) write_flag(out, "is_admin", true);
  if (command->fingerprint.hash != 0) write_number(out, "fingerprint", command->fingerprint.hash);
  if (command->fingerprint.is_idempotency_key) write_flag(out, "is_idempotency_key", true);
}

static void write_command(struct buffer *out, const struct command *command) {
  uint64_t fields = required_fields(command->op);
  bool is_txn = op_has_operand(command->op, OPERAND_TXN);
  buffer_append_byte(out, '{');
  write_client(out, command);
  write_text(out, "op", bytes_of(op_type_name(command->op)));
  if (command->lease != 0 || (fields & JSON_BIT(LEASE)) != 0) write_number(out, "lease", command->lease);
  if (command->binary_keys) write_flag(out, "binary_keys", true);
  if (command->ttl_ms != 0) write_number(out, "ttl_ms", command->ttl_ms);
  if ((fields & JSON_BIT(ELAPSED_MS)) != 0) write_number(out, "elapsed_ms", command->elapsed_ms);
  if ((fields & JSON_BIT(LEVEL)) != 0) write_number(out, "level", command->level);
  if ((fields & JSON_BIT(KEY)) != 0) write_key(out, command->key);
  if ((fields & JSON_BIT(MARK)) != 0) write_number(out, "mark", command->mark);
  if ((fields & JSON_BIT(LIMIT)) != 0) write_number(out, "limit", command->limit);
  if (command->condition.type == CONDITION_MODIFIED) write_number(out, "if_modified", command->condition.index);
  if (command->condition.type == CONDITION_EXISTS) write_flag(out, "if_exists", true);
  if ((fields & JSON_BIT(EXPECTED)) != 0) write_bytes(out, "expected", command->expected);
  if (is_txn) write_flag(out, "has_else", command->has_else);
  if ((fields & JSON_BIT(VALUE)) != 0) write_bytes(out, "value", is_txn ? command->items : command->value);
  if ((fields & LISTS) != 0) write_items(out, command);
  buffer_append_byte(out, '}');
}

static bool write_encoded_command(struct buffer *out, struct bytes encoded) {
  struct command command;
  begin_field(out, "cmd");
  if (encoded.len == 0) {
    buffer_append_text(out, "null");
    return true;
  }
  if (command_decode(encoded, &command) != STATUS_OK || command_validate(&command) != NULL) return false;
  write_command(out, &command);
  return true;
}

static bool write_entries(struct buffer *out, const struct dto *dto) {
  struct bytes rest = dto->entries;
  struct log_entry entry;
  uint64_t index = dto->message.as.append.prev_index;
  begin_field(out, "entries");
  buffer_append_byte(out, '[');
  while (log_entry_next(&rest, &entry)) {
    if (out->data[out->len - 1] != '[') buffer_append_byte(out, ',');
    buffer_append_byte(out, '{');
    write_number(out, "index", ++index);
    write_number(out, "term", entry.term);
    if (!write_encoded_command(out, entry.command)) return false;
    buffer_append_byte(out, '}');
  }
  buffer_append_byte(out, ']');
  return true;
}

static void write_fields(struct buffer *out, const struct dto_shape *shape, const struct raft_message *message) {
  for (size_t i = 0; i < shape->fields_count; i++) {
    const struct dto_field *field = &shape->fields[i];
    uint64_t value = dto_get(message, field);
    if (dto_is_flag(field))
      write_flag(out, field->name, value == 1);
    else
      write_number(out, field->name, value);
  }
}

enum status dto_json_encode(const struct dto *dto, struct buffer *out) {
  const struct raft_message *message = &dto->message;
  const struct dto_shape *shape = dto_shape_of(message->type);
  buffer_clear(out);
  buffer_append_byte(out, '{');
  if (shape->sender_name != NULL) write_text(out, shape->sender_name, bytes_of(dto->from_id));
  write_fields(out, shape, message);
  if (message->type == RAFT_APPEND && !write_entries(out, dto)) return STATUS_INVALID;
  if (message->type == RAFT_INSTALL) {
    begin_field(out, "data");
    buffer_append_byte(out, '"');
    base64_encode(dto->entries, out);
    buffer_append_byte(out, '"');
  }
  if (message->type == RAFT_HELLO || message->type == RAFT_IDENTITY) {
    write_text(out, "host", bytes_of(message->as.identity.at.host));
    write_number(out, "port", message->as.identity.at.port);
  }
  begin_field(out, "cluster");
  buffer_append_format(out, "\"%016" PRIx64 "\"", message->cluster);
  buffer_append_byte(out, '}');
  return STATUS_OK;
}
