#include "raft/transporthttp/dto.h"

#include "base/bytes.h"
#include "base/check.h"
#include "base/hash.h"
#include "raft/storage/storage.h"
#include "types/limits.h"

/* ---- the tables ---- */

#define AT(member) offsetof(struct raft_message, member)

#define COMMON_FIELDS                                                                                                  \
  {"from", DTO_WORD, false, AT(from)}, {"to", DTO_WORD, false, AT(to)}, {                                              \
    "start", DTO_WORD, false, AT(start)                                                                                \
  }

static const struct dto_field append_fields[] = {
    COMMON_FIELDS,
    {"term", DTO_NUMBER, true, AT(term)},
    {"prev_log_index", DTO_NUMBER, true, AT(as.append.prev_index)},
    {"prev_log_term", DTO_NUMBER, true, AT(as.append.prev_term)},
    {"leader_commit", DTO_NUMBER, true, AT(as.append.commit_index)},
    {"round", DTO_WORD, false, AT(as.append.round)},
    {"differs", DTO_FLAG, false, AT(as.append.health.differs)},
    {"blocked", DTO_FURTHER_FLAG, false, AT(as.append.health.is_blocked)},
    {"crowded", DTO_FURTHER_FLAG, false, AT(as.append.health.is_crowded)},
};
static const struct dto_field append_reply_fields[] = {
    COMMON_FIELDS,
    {"term", DTO_NUMBER, true, AT(term)},
    {"success", DTO_FLAG, true, AT(as.append_reply.success)},
    {"conflict_index", DTO_NUMBER, false, AT(as.append_reply.conflict_index)},
    {"conflict_term", DTO_NUMBER, false, AT(as.append_reply.conflict_term)},
    {"match_index", DTO_NUMBER, false, AT(as.append_reply.match_index)},
    {"received_index", DTO_NUMBER, false, AT(as.append_reply.received_index)},
    {"prev_log_index", DTO_NUMBER, false, AT(as.append_reply.prev_index)},
    {"round", DTO_WORD, false, AT(as.append_reply.round)},
    {"disk_full", DTO_FLAG, false, AT(as.append_reply.health.disk_full)},
    {"unfit", DTO_FURTHER_FLAG, false, AT(as.append_reply.health.is_unfit)},
    {"misses_leader", DTO_FURTHER_FLAG, false, AT(as.append_reply.health.misses_leader)},
    {"could_replace", DTO_FURTHER_FLAG, false, AT(as.append_reply.health.could_replace)},
    {"digest_index", DTO_NUMBER, false, AT(as.append_reply.health.digest_index)},
    {"digest", DTO_WORD, false, AT(as.append_reply.health.digest)},
};
static const struct dto_field vote_fields[] = {
    COMMON_FIELDS,
    {"term", DTO_NUMBER, true, AT(term)},
    {"last_log_index", DTO_NUMBER, true, AT(as.vote.last_index)},
    {"last_log_term", DTO_NUMBER, true, AT(as.vote.last_term)},
    {"pre_vote", DTO_FLAG, false, AT(as.vote.pre)},
    {"transfer", DTO_FLAG, false, AT(as.vote.transfer)},
    {"founders", DTO_WORD, false, AT(as.vote.founders)},
};
static const struct dto_field vote_reply_fields[] = {
    COMMON_FIELDS,
    {"term", DTO_NUMBER, true, AT(term)},
    {"vote_granted", DTO_FLAG, true, AT(as.vote_reply.granted)},
    {"pre_vote", DTO_FLAG, false, AT(as.vote_reply.pre)},
    {"vote_term", DTO_NUMBER, false, AT(as.vote_reply.vote_term)},
};
static const struct dto_field timeout_now_fields[] = {
    COMMON_FIELDS,
    {"term", DTO_NUMBER, true, AT(term)},
};
static const struct dto_field read_fields[] = {
    COMMON_FIELDS,
    {"id", DTO_WORD, true, AT(as.read.id)},
    {"term", DTO_NUMBER, false, AT(term)},
};
static const struct dto_field read_reply_fields[] = {
    COMMON_FIELDS,
    {"ok", DTO_FLAG, true, AT(as.read_reply.ok)},
    {"read_index", DTO_NUMBER, false, AT(as.read_reply.index)},
    {"id", DTO_WORD, false, AT(as.read_reply.id)},
    {"to_start", DTO_WORD, false, AT(as.read_reply.to_start)},
    {"term", DTO_NUMBER, false, AT(term)},
};

static const struct dto_field install_fields[] = {
    COMMON_FIELDS,
    {"term", DTO_NUMBER, true, AT(term)},
    {"last_included_index", DTO_NUMBER, true, AT(as.install.index)},
    {"last_included_term", DTO_NUMBER, true, AT(as.install.term)},
    {"offset", DTO_NUMBER, false, AT(as.install.offset)},
    {"done", DTO_FLAG, true, AT(as.install.done)},
};
static const struct dto_field install_reply_fields[] = {
    COMMON_FIELDS,
    {"term", DTO_NUMBER, true, AT(term)},
    {"last_included_index", DTO_NUMBER, false, AT(as.install_reply.index)},
    {"last_included_term", DTO_NUMBER, false, AT(as.install_reply.term)},
    {"offset", DTO_NUMBER, false, AT(as.install_reply.offset)},
    {"done", DTO_FLAG, false, AT(as.install_reply.done)},
};

static const struct dto_field identity_fields[] = {
    COMMON_FIELDS,
    {"term", DTO_NUMBER, false, AT(term)},
    {"version", DTO_NUMBER, false, AT(as.identity.program.version)},
    {"level", DTO_NUMBER, false, AT(as.identity.program.level)},
    {"outdated_start", DTO_WORD, false, AT(as.identity.outdated_start)},
    {"removed_index", DTO_NUMBER, false, AT(as.identity.removed_index)},
};

#define FIELDS(table) .fields_count = sizeof(table) / sizeof(table)[0], .fields = (table)

static const struct dto_shape shapes[] = {
    [RAFT_APPEND] = {"/raft/append_entries", "leader_id", true, RAFT_APPEND_REPLY, FIELDS(append_fields)},
    [RAFT_APPEND_REPLY] = {FIELDS(append_reply_fields)},
    [RAFT_VOTE] = {"/raft/request_vote", "candidate_id", true, RAFT_VOTE_REPLY, FIELDS(vote_fields)},
    [RAFT_VOTE_REPLY] = {FIELDS(vote_reply_fields)},
    [RAFT_TIMEOUT_NOW] = {.path = "/raft/timeout_now", .sender_name = "leader_id", FIELDS(timeout_now_fields)},
    [RAFT_READ] = {"/raft/read_index", "node_id", true, RAFT_READ_REPLY, FIELDS(read_fields)},
    [RAFT_READ_REPLY] = {FIELDS(read_reply_fields)},
    [RAFT_INSTALL] = {"/raft/install_snapshot", "leader_id", true, RAFT_INSTALL_REPLY, FIELDS(install_fields)},
    [RAFT_INSTALL_REPLY] = {FIELDS(install_reply_fields)},
    [RAFT_HELLO] = {"/raft/hello", "id", true, RAFT_IDENTITY, FIELDS(identity_fields)},
    [RAFT_IDENTITY] = {.sender_name = "id", FIELDS(identity_fields)},
};
enum { SHAPES_COUNT = sizeof shapes / sizeof shapes[0] };

const struct dto_shape *dto_shape_of(enum raft_message_type type) {
  CHECK((size_t)type < SHAPES_COUNT);
  return &shapes[type];
}

bool dto_type_of_path(struct bytes path, enum raft_message_type *type) {
  for (size_t i = 0; i < SHAPES_COUNT; i++) {
    if (shapes[i].path == NULL || !bytes_equal(path, bytes_of(shapes[i].path))) continue;
    *type = (enum raft_message_type)i;
    return true;
  }
  return false;
}

uint64_t dto_get(const struct raft_message *message, const struct dto_field *field) {
  const char *at = (const char *)message + field->offset;
  if (dto_is_flag(field)) return *(const bool *)at;
  uint64_t value;
  memcpy(&value, at, sizeof value);
  return value;
}

static bool dto_set(struct raft_message *message, const struct dto_field *field, uint64_t value) {
  char *at = (char *)message + field->offset;
  if (dto_is_flag(field)) {
    if (value > 1) return false;
    *(bool *)at = value == 1;
    return true;
  }
  if (field->kind == DTO_NUMBER && value > DTO_NUMBER_MAX) return false;
  memcpy(at, &value, sizeof value);
  return true;
}

bool dto_set_id(char id[NODE_ID_BYTES_MAX + 1], struct bytes text) {
  if (!node_id_valid(text)) return false;
  memcpy(id, text.data, text.len);
  id[text.len] = '\0';
  return true;
}

/* ---- rules ---- */

static enum status check_install(const struct dto *dto, struct error *err) {
  const struct raft_install *install = &dto->message.as.install;
  size_t len = dto->entries.len;
  if (install->index == 0) return error_set(err, STATUS_INVALID, "last_included_index: must not be 0");
  if (install->term == 0) return error_set(err, STATUS_INVALID, "last_included_term: must not be 0");
  if (install->term > dto->message.term)
    return error_set(err, STATUS_INVALID, "term: must not be lower than last_included_term");
  if (len > RAFT_PIECE_BYTES_MAX)
    return error_set(err, STATUS_INVALID, "data: must have at most %d bytes", RAFT_PIECE_BYTES_MAX);
  if (len == 0 && !install->done)
    return error_set(err, STATUS_INVALID, "data: must not be empty, except in the last piece");
  if (install->offset > DTO_NUMBER_MAX - len)
    return error_set(err, STATUS_INVALID, "offset: offset + length of data must be at most 2^63-1");
  return STATUS_OK;
}

static enum status check_append(const struct dto *dto, struct error *err) {
  const struct raft_append *append = &dto->message.as.append;
  if (append->prev_index > DTO_NUMBER_MAX - append->entries_count)
    return error_set(err, STATUS_INVALID, "prev_log_index: prev_log_index + number of entries must be at most 2^63-1");
  struct bytes rest = dto->entries;
  uint64_t term = append->prev_term;
  for (uint32_t i = 0; i < append->entries_count; i++) {
    struct log_entry entry;
    if (!log_entry_next(&rest, &entry))
      return error_set(err, STATUS_INVALID, "entries[%u]: the entry is incomplete", (unsigned)i);
    if (entry.term < term || entry.term == 0)
      return error_set(err, STATUS_INVALID, "entries[%u].term: must not be 0 or lower than the previous term",
                       (unsigned)i);
    term = entry.term;
  }
  if (rest.len > 0) return error_set(err, STATUS_INVALID, "entries: there are extra bytes after the last entry");
  if (term > dto->message.term)
    return error_set(err, STATUS_INVALID, "term: must not be lower than the term of an entry");
  return STATUS_OK;
}

static const char invalid_address[] =
    "id, host, port: expected a node id, a host name or address, and a port from 1 to 65535";

/* Checks the address of a node. The address must be valid, because the leader may store it in the configuration, and
 * clients are then redirected to this address. */
static enum status check_address(const struct node_address *at, struct error *err) {
  char text[ADDRESS_CHARS_MAX];
  struct node_address copy;
  node_address_format(at, text);
  bool valid = node_id_valid(bytes_of(at->id)) && node_address_parse(bytes_of(text), &copy);
  return valid ? STATUS_OK : error_set(err, STATUS_INVALID, "%s", invalid_address);
}

enum status dto_check(const struct dto *dto, struct error *err) {
  if (dto->message.type == RAFT_HELLO || dto->message.type == RAFT_IDENTITY)
    return check_address(&dto->message.as.identity.at, err);
  if (dto->message.type == RAFT_APPEND) return check_append(dto, err);
  return dto->message.type == RAFT_INSTALL ? check_install(dto, err) : STATUS_OK;
}

enum status dto_identify(struct dto *dto, const struct members *members, uint64_t self, struct error *err) {
  struct raft_message *message = &dto->message;
  if (message->type != RAFT_HELLO && message->to == RAFT_NONE) message->to = self;
  if (message->from == RAFT_NONE) {
    const struct member *sender = members_find(members, dto->from_id);
    if (message->cluster != 0 && message->cluster != members->cluster)
      return error_set(err, STATUS_NOT_FOUND, "cluster: must be the cluster of this node");
    if (sender == NULL) return error_set(err, STATUS_NOT_FOUND, "sender: not a member of this cluster");
    message->from = sender->number;
    message->cluster = members->cluster;
    if (message->start == 0) message->start = sender->start;
  }
  /* A leader sends a RAFT_HELLO to itself to check its new address. */
  if (message->from == self && message->type != RAFT_HELLO)
    return error_set(err, STATUS_NOT_FOUND, "sender: must be another node");
  return STATUS_OK;
}

/* ==== binary ==== */

enum { VERSION = 3, CHECKSUM_BYTES = 8 };

/* A successful reply to AppendEntries has no conflict. So its two fields for a conflict carry the sender's limits, each
 * one limit and a half. Versions without limits send zeros, and ignore these fields. */
enum { HALF_LIMIT_BITS = STORE_LIMIT_BITS / 2 };
#define LIMIT_MAX ((UINT64_C(1) << STORE_LIMIT_BITS) - 1)

static void pack_limits(struct raft_append_reply *reply) {
  uint64_t *bytes = reply->health.limits.bytes;
  for (int i = 0; i < STORE_RESOURCES; i++)
    if (bytes[i] > LIMIT_MAX) bytes[i] = LIMIT_MAX;
  reply->conflict_index = bytes[STORE_QUOTA] | bytes[STORE_DISK] >> HALF_LIMIT_BITS << STORE_LIMIT_BITS;
  reply->conflict_term = bytes[STORE_MEMORY] | (bytes[STORE_DISK] & LIMIT_MAX >> HALF_LIMIT_BITS) << STORE_LIMIT_BITS;
}

static void unpack_limits(struct raft_append_reply *reply) {
  uint64_t *bytes = reply->health.limits.bytes;
  bytes[STORE_QUOTA] = reply->conflict_index & LIMIT_MAX;
  bytes[STORE_MEMORY] = reply->conflict_term & LIMIT_MAX;
  bytes[STORE_DISK] =
      reply->conflict_index >> STORE_LIMIT_BITS << HALF_LIMIT_BITS | reply->conflict_term >> STORE_LIMIT_BITS;
  reply->conflict_index = reply->conflict_term = 0;
}

/* ---- writing ---- */

static size_t field_bytes(const struct dto_field *field) {
  return field->kind == DTO_FLAG ? 1 : 8;
}

static uint64_t checksum_of(struct bytes body) {
  return hash128_of(bytes_make(body.data + CHECKSUM_BYTES, body.len - CHECKSUM_BYTES), 0).low;
}

void dto_binary_encode(const struct dto *dto, struct buffer *out) {
  struct raft_message packed = dto->message;
  if (packed.type == RAFT_APPEND_REPLY && packed.as.append_reply.success) pack_limits(&packed.as.append_reply);
  const struct raft_message *message = &packed;
  const struct dto_shape *shape = dto_shape_of(message->type);
  buffer_clear(out);
  buffer_append_le(out, 0, CHECKSUM_BYTES);
  buffer_append_le(out, VERSION, 1);
  buffer_append_le(out, (uint64_t)message->type, 1);
  buffer_append_le(out, message->cluster, 8);
  for (size_t i = 0, bit = 0; i < shape->fields_count; i++) {
    const struct dto_field *field = &shape->fields[i];
    bit = field->kind == DTO_FURTHER_FLAG ? bit + 1 : 0;
    if (bit > 0)
      out->data[out->len - 1] |= (uint8_t)(dto_get(message, field) << bit);
    else
      buffer_append_le(out, dto_get(message, field), field_bytes(field));
  }
  if (message->type == RAFT_HELLO || message->type == RAFT_IDENTITY) node_address_encode(&message->as.identity.at, out);
  if (message->type == RAFT_APPEND) buffer_append_le(out, message->as.append.entries_count, 4);
  if (message->type == RAFT_INSTALL) buffer_append_le(out, dto->entries.len, 4);
  buffer_append_bytes(out, dto->entries);
  le_store(out->data, checksum_of(buffer_view(out)), CHECKSUM_BYTES);
}

/* ---- reading ---- */

static enum status take_head(struct bytes *rest, enum raft_message_type type, struct dto *out, struct error *err) {
  uint64_t checksum;
  uint64_t version;
  uint64_t number;
  struct bytes body = *rest;
  if (!bytes_take_le(rest, CHECKSUM_BYTES, &checksum))
    return error_set(err, STATUS_INVALID, "body: the message is incomplete");
  if (checksum != checksum_of(body)) return error_set(err, STATUS_INVALID, "body: the checksum is wrong");
  if (!bytes_take_le(rest, 1, &version) || version != VERSION)
    return error_set(err, STATUS_INVALID, "body: the version must be %d", VERSION);
  if (!bytes_take_le(rest, 1, &number) || number != (uint64_t)type)
    return error_set(err, STATUS_INVALID, "body: the message type does not belong to this path");
  out->message.type = type;
  return bytes_take_le(rest, 8, &out->message.cluster)
             ? STATUS_OK
             : error_set(err, STATUS_INVALID, "cluster: the field is incomplete");
}

static enum status take_fields(struct bytes *rest, struct raft_message *message, struct error *err) {
  const struct dto_shape *shape = dto_shape_of(message->type);
  for (size_t i = 0; i < shape->fields_count; i++) {
    const struct dto_field *field = &shape->fields[i];
    uint64_t value;
    bool is_valid = bytes_take_le(rest, field_bytes(field), &value);
    for (; is_valid && i + 1 < shape->fields_count && field[1].kind == DTO_FURTHER_FLAG; i++, value >>= 1)
      dto_set(message, field++, value & 1);
    if (!is_valid || !dto_set(message, field, value))
      return error_set(err, STATUS_INVALID, "%s: the field is incomplete or out of range", field->name);
  }
  return STATUS_OK;
}

/* Decodes the end of the body: the entries of an AppendEntries, or the piece of a snapshot. */
static enum status take_entries(struct bytes rest, struct dto *out, struct error *err) {
  enum raft_message_type type = out->message.type;
  uint64_t count;
  if (type != RAFT_APPEND && type != RAFT_INSTALL)
    return rest.len == 0 ? STATUS_OK : error_set(err, STATUS_INVALID, "body: there are extra bytes after the message");
  if (!bytes_take_le(&rest, 4, &count))
    return error_set(err, STATUS_INVALID, "%s: the field is incomplete", type == RAFT_APPEND ? "entries" : "data");
  if (type == RAFT_APPEND)
    out->message.as.append.entries_count = (uint32_t)count;
  else if (count != rest.len)
    return error_set(err, STATUS_INVALID, "data: the length must equal the number of remaining bytes");
  out->entries = rest;
  return STATUS_OK;
}

enum status dto_binary_decode(struct bytes body, enum raft_message_type type, struct dto *out, struct error *err) {
  struct dto dto;
  memset(&dto, 0, sizeof dto);
  enum status status = take_head(&body, type, &dto, err);
  if (status == STATUS_OK) status = take_fields(&body, &dto.message, err);
  if (type == RAFT_APPEND_REPLY && dto.message.as.append_reply.success) unpack_limits(&dto.message.as.append_reply);
  bool has_address = type == RAFT_HELLO || type == RAFT_IDENTITY;
  if (status == STATUS_OK && has_address && !node_address_decode(&body, &dto.message.as.identity.at))
    status = error_set(err, STATUS_INVALID, "%s", invalid_address);
  if (status == STATUS_OK) status = take_entries(body, &dto, err);
  if (status == STATUS_OK) status = dto_check(&dto, err);
  if (status == STATUS_OK) *out = dto;
  return status;
}
