#include "httpapi/input/fields.h"

#include "httpapi/request/reply.h"

/* ---- keys, values and batches ---- */

static const char *refuse_size(struct json_object *object, const char *name, size_t bytes, uint64_t max,
                               const char *option) {
  ((struct fields_reader *)(void *)object)->code = ERR_TOO_LARGE;
  return json_object_refuse(object, name, "%zu bytes exceed the limit of %llu (%s)", bytes, (unsigned long long)max,
                            option);
}

static const char *check_value(struct json_object *object, const char *name, struct bytes value) {
  uint64_t max = ((struct fields_reader *)(void *)object)->config->value_bytes_max;
  return value.len > max ? refuse_size(object, name, value.len, max, "--max-value-bytes") : NULL;
}

static const char *check_key(struct json_object *object, const char *name, struct bytes key) {
  uint64_t max = ((struct fields_reader *)(void *)object)->config->key_bytes_max;
  return key.len > max ? refuse_size(object, name, key.len, max, "--max-key-bytes") : NULL;
}

/* Validates a key of a batch while the body is read, so that the error message can name its position. */
static const char *check_batch_key(struct json_object *object, const char *name, struct bytes key) {
  static const char prefix[] = "key: ";
  const char *message = check_key(object, name, key);
  const char *fault = message == NULL ? key_validate(key, true) : NULL;
  if (fault == NULL) return message;
  bool has_prefix = strncmp(fault, prefix, sizeof prefix - 1) == 0;
  return json_object_refuse(object, name, "%s", fault + (has_prefix ? sizeof prefix - 1 : 0));
}

static const char *add_item(struct json_object *object, enum op_type op, uint64_t lease, struct bytes key,
                            struct bytes value) {
  struct body *body = object->target;
  if (body->items_count == BATCH_ITEMS_MAX)
    return json_object_refuse(object, NULL, "expected at most %d items per request", BATCH_ITEMS_MAX);
  if (body->is_leased)
    command_append_leased_item(&body->items, lease, key, value);
  else
    command_append_item(&body->items, op, key, value);
  body->items_count++;
  return NULL;
}

static const char *add_key(struct json_object *object, const char *name, struct bytes key) {
  const char *message = check_batch_key(object, name, key);
  return message != NULL ? message : add_item(object, OP_BATCH_DELETE, 0, key, bytes_make(NULL, 0));
}

/* Converts the items to the form of OP_BATCH_PUT_LEASED. */
static void allow_leases(struct body *body) {
  struct bytes rest = buffer_view(&body->items);
  struct bytes key, value;
  struct buffer items = {0};
  while (command_next_item(OP_BATCH_PUT, &rest, &key, &value))
    command_append_leased_item(&items, 0, key, value);
  buffer_deinit(&body->items);
  body->items = items;
  body->is_leased = true;
}

#define A_DURATION "a duration such as \"60s\" or \"24h\" (or ttl_ms with a number)"

static const char *parse_ttl(struct json_object *object, const char *name, struct bytes text, uint64_t *ms) {
  return duration_parse_ms(text, INT64_MAX, ms) ? NULL : json_object_refuse(object, name, "expected " A_DURATION);
}

static const char *read_ttl(struct json_object *object, const char *name, struct bytes text) {
  return parse_ttl(object, name, text, &((struct body *)object->target)->ttl_ms);
}

static const char *read_entry_ttl(struct json_object *object, const char *name, struct bytes text) {
  return parse_ttl(object, name, text, &((struct body *)object->target)->entry_ttl_ms);
}

/* The fields that an entry and an operation have in common. */
enum { ITEM_KEY, ITEM_VALUE, ITEM_TTL_MS, ITEM_TTL, ITEM_LEASE, ITEM_FIELDS };
enum { ITEM_TTLS = JSON_BIT(ITEM_TTL_MS) | JSON_BIT(ITEM_TTL), ITEM_EXPIRY = ITEM_TTLS | JSON_BIT(ITEM_LEASE) };

/* Encodes the TTL or the lease of an entry or operation in *lease, as command_append_leased_item expects. */
static const char *read_lease(struct json_object *object, uint64_t present, uint64_t *lease) {
  const struct body *body = object->target;
  bool has_ttl = (present & ITEM_TTLS) != 0, has_lease = (present & JSON_BIT(ITEM_LEASE)) != 0;
  *lease = 0;
  if ((present & ITEM_TTLS) == ITEM_TTLS)
    return json_object_refuse(object, "ttl", "ttl and ttl_ms are mutually exclusive");
  if (has_ttl && has_lease) return json_object_refuse(object, "lease", "lease and ttl_ms are mutually exclusive");
  if (has_ttl && (body->entry_ttl_ms < LEASE_TTL_MS_MIN || body->entry_ttl_ms > LEASE_TTL_MS_MAX))
    return json_object_refuse(object, "ttl_ms", TTL_IS_WRONG);
  if (has_lease && body->entry_lease == 0) return json_object_refuse(object, "lease", "expected the number of a lease");
  if (has_ttl) *lease = LEASE_NEW + body->entry_ttl_ms;
  if (has_lease) *lease = body->entry_lease;
  return NULL;
}

static const char *add_entry(struct json_object *object, uint64_t present) {
  struct body *body = object->target;
  uint64_t lease;
  const char *message = read_lease(object, present, &lease);
  if (message != NULL) return message;
  if (lease != 0 && !body->is_leased) allow_leases(body);
  return add_item(object, OP_BATCH_PUT, lease, body->entry_key, body->entry_value);
}

/* ---- transactions ---- */

static const char *add_txn_item(struct json_object *object, const struct txn_item *item) {
  struct body *body = object->target;
  if (body->txn[item->part].count++ == BATCH_ITEMS_MAX)
    return json_object_refuse(object, NULL, "expected at most %d items", BATCH_ITEMS_MAX);
  txn_append_item(&body->txn[item->part].items, item);
  return NULL;
}

enum { IF_KEY, IF_VALUE, IF_EXISTS, IF_MODIFIED, IF_CREATED, IF_FIELDS };

static const char *add_condition(struct json_object *object, uint64_t present) {
  const struct body *body = object->target;
  struct txn_item item = {.part = TXN_IF, .condition = body->entry_condition, .key = body->entry_key};
  switch (present & ~JSON_BIT(IF_KEY)) {
  case JSON_BIT(IF_VALUE):
    item.condition = (struct condition){CONDITION_VALUE, 0};
    item.value = body->entry_value;
    break;
  case JSON_BIT(IF_EXISTS):
    item.condition = (struct condition){body->entry_exists ? CONDITION_EXISTS : CONDITION_MODIFIED, 0};
    break;
  case JSON_BIT(IF_MODIFIED):
    item.condition.type = CONDITION_MODIFIED;
    break;
  case JSON_BIT(IF_CREATED):
    item.condition.type = CONDITION_CREATED;
    break;
  default:
    return json_object_refuse(object, NULL, "expected exactly one of exists, value, modified and created");
  }
  return add_txn_item(object, &item);
}

/* Records that this part of a transaction writes a key. Returns false if the part already writes this key. */
static bool add_written(struct body_txn *part, struct bytes key) {
  struct kvmap_cursor cursor;
  struct bytes old;
  if (part->written == NULL) part->written = kvmap_create();
  if (kvmap_find(part->written, key, &cursor, &old)) return false;
  kvmap_put_at(part->written, &cursor, key, bytes_make(NULL, 0), bytes_make(NULL, 0));
  return true;
}

enum { DO_PUT = ITEM_KEY, DO_DELETE = ITEM_FIELDS, DO_GET, DO_ADD, DO_BY, DO_MIN, DO_MAX, DO_FIELDS };
enum { DO_ADDITION = JSON_BIT(DO_BY) | JSON_BIT(DO_MIN) | JSON_BIT(DO_MAX) };

static const char *add_operation(struct json_object *object, uint64_t present, enum txn_part part) {
  struct body *body = object->target;
  struct txn_item item = {.part = part, .key = body->entry_key};
  uint8_t addition[ADDITION_BYTES];
  switch (present & ~(uint64_t)(ITEM_EXPIRY | DO_ADDITION)) {
  case JSON_BIT(DO_ADD):
    if (body->addition.min > body->addition.max) return json_object_refuse(object, "min", API_EMPTY_RANGE);
    item.op = TXN_ADD;
    item.value = addition_encode(body->addition, addition);
    body->addition = ADDITION_DEFAULT;
    body->has_adds = true;
    break;
  case JSON_BIT(DO_PUT) | JSON_BIT(ITEM_VALUE):
    item.op = TXN_PUT;
    item.value = body->entry_value;
    break;
  case JSON_BIT(DO_DELETE):
    item.op = TXN_DELETE;
    break;
  case JSON_BIT(DO_GET):
    item.op = TXN_GET;
    break;
  default:
    return json_object_refuse(object, NULL, "expected exactly one operation: put (with a value), add, delete or get");
  }
  if (item.op != TXN_ADD && (present & DO_ADDITION) != 0) {
    const char *name = (present & JSON_BIT(DO_BY)) != 0 ? "by" : (present & JSON_BIT(DO_MIN)) != 0 ? "min" : "max";
    return json_object_refuse(object, name, "only an add can have this field");
  }
  if (item.op != TXN_PUT && item.op != TXN_ADD && (present & ITEM_TTLS) != 0)
    return json_object_refuse(object, "ttl_ms", "only a put or an add can have this field");
  if (item.op != TXN_PUT && (present & JSON_BIT(ITEM_LEASE)) != 0)
    return json_object_refuse(object, "lease", "only a put can have this field");
  const char *message = read_lease(object, present, &item.lease);
  if (message != NULL) return message;
  if (item.lease != 0) body->has_leases = true;
  if (item.op != TXN_GET && !add_written(&body->txn[part], item.key))
    return json_object_refuse(object, txn_op_name(item.op),
                              "an earlier operation writes this key; a branch can write each key only once");
  return add_txn_item(object, &item);
}

static const char *add_then(struct json_object *object, uint64_t present) {
  return add_operation(object, present, TXN_THEN);
}

static const char *add_else(struct json_object *object, uint64_t present) {
  return add_operation(object, present, TXN_ELSE);
}

#define AT(member) .offset = offsetof(struct body, member)

/* ---- tokens ---- */

static const char *add_grant(struct json_object *object, const char *prefix, struct bytes rights) {
  struct body *body = object->target;
  uint64_t max = ((struct fields_reader *)(void *)object)->config->key_bytes_max;
  uint8_t sum = 0;
  if (bytes_equal(rights, bytes_of("r"))) sum = RIGHT_READ;
  if (bytes_equal(rights, bytes_of("w"))) sum = RIGHT_WRITE;
  if (bytes_equal(rights, bytes_of("rw"))) sum = RIGHT_READ | RIGHT_WRITE;
  if (sum == 0) return json_object_refuse(object, prefix, "expected \"r\", \"w\" or \"rw\"");
  if (strlen(prefix) > max) return refuse_size(object, NULL, strlen(prefix), max, "--max-key-bytes");
  if (body->grants_count++ == TOKEN_GRANTS_MAX)
    return json_object_refuse(object, NULL, "expected at most %d prefixes", TOKEN_GRANTS_MAX);
  token_append_grant(&body->grants, sum, bytes_of(prefix));
  return NULL;
}

static const struct json_field grant_fields[] = {{NULL, JSON_STRING, AT(entry_value), add_grant}};
static const struct json_shape grants_shape = {grant_fields, 1, .required = 0};

static const struct json_field condition_fields[IF_FIELDS] = {
    [IF_KEY] = {"key", JSON_STRING, AT(entry_key), check_batch_key, .is_key = true},
    [IF_VALUE] = {"value", JSON_STRING, AT(entry_value), check_value, .base64_name = "value_base64"},
    [IF_EXISTS] = {"exists", JSON_BOOLEAN, AT(entry_exists)},
    [IF_MODIFIED] = {"modified", JSON_NUMBER, AT(entry_condition.index), .max = INT64_MAX},
    [IF_CREATED] = {"created", JSON_NUMBER, AT(entry_condition.index), .max = INT64_MAX},
};
const struct json_shape body_condition_shape = {condition_fields, IF_FIELDS, JSON_BIT(IF_KEY), .end = add_condition};

#define ITEM_VALUE_AND_EXPIRY                                                                                          \
  [ITEM_VALUE] = {"value", JSON_STRING, AT(entry_value), check_value, .base64_name = "value_base64"},                  \
  [ITEM_TTL_MS] = {"ttl_ms", JSON_NUMBER, AT(entry_ttl_ms), .max = INT64_MAX},                                         \
  [ITEM_TTL] = {"ttl", JSON_STRING, AT(ttl), read_entry_ttl, .expected = A_DURATION},                                  \
  [ITEM_LEASE] = {"lease", JSON_NUMBER, AT(entry_lease), .max = INT64_MAX}

#define ADDITION_FIELD(name)                                                                                           \
  { #name, JSON_NUMBER, AT(addition.name), .is_signed = true }

static const struct json_field operation_fields[DO_FIELDS] = {
    [DO_PUT] = {"put", JSON_STRING, AT(entry_key), check_batch_key, .is_key = true},
    [DO_DELETE] = {"delete", JSON_STRING, AT(entry_key), check_batch_key, .is_key = true},
    [DO_GET] = {"get", JSON_STRING, AT(entry_key), check_batch_key, .is_key = true},
    [DO_ADD] = {"add", JSON_STRING, AT(entry_key), check_batch_key, .is_key = true},
    [DO_BY] = ADDITION_FIELD(by),
    [DO_MIN] = ADDITION_FIELD(min),
    [DO_MAX] = ADDITION_FIELD(max),
    ITEM_VALUE_AND_EXPIRY,
};
static const struct json_shape then_shape = {operation_fields, DO_FIELDS, .end = add_then};
static const struct json_shape else_shape = {operation_fields, DO_FIELDS, .end = add_else};

/* ---- the table ---- */

static const struct json_field entry_fields[] = {
    [ITEM_KEY] = {"key", JSON_STRING, AT(entry_key), check_batch_key, .is_key = true},
    ITEM_VALUE_AND_EXPIRY,
};
static const struct json_shape entry_shape = {entry_fields, ITEM_FIELDS,
                                              .required = JSON_BIT(ITEM_KEY) | JSON_BIT(ITEM_VALUE), .end = add_entry};

static const struct json_field fields[BODY_FIELDS] = {
    [BODY_CLIENT_ID] = {"client_id", JSON_STRING, AT(client_id)},
    [BODY_SEQ] = {"seq", JSON_NUMBER, AT(seq), .max = INT64_MAX},
    [BODY_KEY] = {"key", JSON_STRING, AT(key), check_key, .is_key = true},
    [BODY_VALUE] = {"value", JSON_STRING, AT(value), check_value, .base64_name = "value_base64"},
    [BODY_EXPECTED] = {"expected", JSON_STRING, AT(expected), check_value, .base64_name = "expected_base64"},
    [BODY_KEYS] = {"keys", JSON_ARRAY, .check = add_key, .is_key = true},
    [BODY_ENTRIES] = {"entries", JSON_ARRAY, .inside = &entry_shape},
    [BODY_IF] = {"if", JSON_ARRAY, .inside = &body_condition_shape},
    [BODY_THEN] = {"then", JSON_ARRAY, .inside = &then_shape},
    [BODY_ELSE] = {"else", JSON_ARRAY, .inside = &else_shape},
    [BODY_ID] = {"id", JSON_STRING, AT(id)},
    [BODY_ADDRESS] = {"address", JSON_STRING, AT(address)},
    [BODY_ROLE] = {"role", JSON_STRING, AT(role)},
    [BODY_TTL_MS] = {"ttl_ms", JSON_NUMBER, AT(ttl_ms), .max = INT64_MAX},
    [BODY_TTL] = {"ttl", JSON_STRING, AT(ttl), read_ttl, .expected = A_DURATION},
    [BODY_LEASE] = {"lease", JSON_NUMBER, AT(lease), .max = INT64_MAX},
    [BODY_GRANTS] = {"grants", JSON_OBJECT, .inside = &grants_shape},
    [BODY_ADMIN] = {"admin", JSON_BOOLEAN, AT(admin)},
    [BODY_EXPIRES_IN_MS] = {"expires_in_ms", JSON_NUMBER, AT(expires_in_ms), .max = TOKEN_TTL_MS_MAX},
    [BODY_REMOVE_OTHERS] = {"remove_others", JSON_BOOLEAN, AT(remove_others)},
    [BODY_BY] = ADDITION_FIELD(by),
    [BODY_MIN] = ADDITION_FIELD(min),
    [BODY_MAX] = ADDITION_FIELD(max),
};

const struct json_shape body_all_fields = {fields, BODY_FIELDS, .required = 0};

struct json_shape body_shape(const struct route *route) {
  return (struct json_shape){fields, BODY_FIELDS, route->required, .ignored = ~(route->required | route->optional)};
}

/* A condition has no harmless fields: with one part ignored, it could be true where the client expects false. */
void body_explain_condition(struct bytes name, struct error *why) {
  const char *names[IF_FIELDS];
  for (size_t i = 0; i < IF_FIELDS; i++)
    names[i] = condition_fields[i].name;
  const char *near = name_nearest(name, names, IF_FIELDS);
  if (near != NULL)
    error_set(why, STATUS_INVALID, "unknown field (did you mean %s?)", near);
  else
    error_set(why, STATUS_INVALID,
              "unknown field; a condition has a key, and one of exists, value, modified and created");
}
