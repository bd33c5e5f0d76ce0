/* Encodes and decodes Raft messages for HTTP. A DTO (data transfer object) is a message with its entries, sender and
 * receiver. Any thread may call these functions. */
#ifndef KV_RAFT_TRANSPORTHTTP_DTO_H
#define KV_RAFT_TRANSPORTHTTP_DTO_H

#include "base/bytes.h"
#include "raft/core/message.h"
#include "types/json.h"

#define DTO_NUMBER_MAX ((uint64_t)INT64_MAX) /* the largest term or index; prevents overflows */

struct dto {
  struct raft_message message; /* the message; its fields append.terms and after_sync are not used */
  /* RAFT_APPEND: append.entries_count log entries, encoded as in raft/storage/storage.h. RAFT_INSTALL: a piece of the
   * snapshot. Borrowed. */
  struct bytes entries;
  char from_id[NODE_ID_BYTES_MAX + 1]; /* the id of the sender, for dto_shape.sender_name; "": unknown */
};

enum dto_kind {
  DTO_NUMBER, /* uint64_t up to DTO_NUMBER_MAX */
  DTO_WORD,   /* any uint64_t */
  DTO_FLAG,   /* bool */
  /* A bool that takes the next bit in the byte of the preceding DTO_FLAG, in the binary encoding. So a version that does
   * not know the field can decode the message as long as the field is false. */
  DTO_FURTHER_FLAG
};

struct dto_field {
  const char *name;
  enum dto_kind kind;
  bool required; /* the field must be present in JSON; a missing optional field is 0 */
  size_t offset; /* offset of the field in struct raft_message */
};

struct dto_shape {
  const char *path;        /* the request's route; NULL for replies */
  const char *sender_name; /* the JSON field with the id of the sender; NULL: there is none */
  bool has_reply;
  enum raft_message_type reply;
  size_t fields_count;
  const struct dto_field *fields; /* the fields of the message, in the order of the binary encoding */
};

const struct dto_shape *dto_shape_of(enum raft_message_type type);
bool dto_type_of_path(struct bytes path, enum raft_message_type *type);

static inline bool dto_is_flag(const struct dto_field *field) {
  return field->kind == DTO_FLAG || field->kind == DTO_FURTHER_FLAG;
}
uint64_t dto_get(const struct raft_message *message, const struct dto_field *field);

/* Copies `text` to `id`. Returns false if it is not a valid node id. */
bool dto_set_id(char id[NODE_ID_BYTES_MAX + 1], struct bytes text);

/* Checks that a decoded message meets these conditions:
 * - If the message contains the address of a node, this address is valid.
 * - The number of entries matches entries_count, and the terms of the entries never decrease.
 * - A piece of a snapshot has a valid offset and at most RAFT_PIECE_BYTES_MAX bytes.
 * On a violation, returns STATUS_INVALID, and `err` names the invalid field. */
enum status dto_check(const struct dto *dto, struct error *err);

/* Fills in the missing fields of a hand-written JSON request:
 * - A missing receiver is set to this node.
 * - If the request has only the sender's id, the sender's number and the cluster are taken from `members`. The request
 *   must not name a different cluster.
 * - If the request has the sender's number, the node checks the cluster later.
 * Returns STATUS_NOT_FOUND, with the reason in `err`, in these cases:
 * - The sender is not a member.
 * - The sender is this node, and the request is not a RAFT_HELLO.
 * - The request names a different cluster. */
enum status dto_identify(struct dto *dto, const struct members *members, uint64_t self, struct error *err);

/* ---- binary ---- */

/* The binary encoding that nodes use (Content-Type application/x-kvserver-raft), little endian, version 3:
 *
 *   u64 checksum (XXH3 of all following bytes) | u8 version = 3 | u8 type | u64 cluster
 *   the fields of this message type, in the order of its table in dto.c: u64, or u8 for a flag
 *   RAFT_HELLO and RAFT_IDENTITY only: u8 length, the sender's id | u8 length, the sender's host | u16 port
 *   AppendEntries only: u32 count, then that many entries, encoded as in the log (raft/storage/storage.h)
 *   InstallSnapshot only: u32 length, then that many bytes of the snapshot */

#define DTO_BINARY_TYPE "application/x-kvserver-raft"

void dto_binary_encode(const struct dto *dto, struct buffer *out);
/* Decodes a binary body. Returns STATUS_INVALID if the body is not exactly one valid message of this type. out->entries
 * borrows from `body`. */
enum status dto_binary_decode(struct bytes body, enum raft_message_type type, struct dto *out, struct error *err);

/* ---- JSON ---- */

/* The JSON encoding, for people who use curl. Nodes use it, too, if transporthttp_options.json is set. Examples:
 *
 *   {"term":3,"leader_id":"n1","prev_log_index":0,"prev_log_term":0,"leader_commit":0,
 *    "entries":[{"index":1,"term":3,"cmd":{"client_id":"c","seq":1,"op":"put","key":"k","value":"v"}},
 *               {"index":2,"term":3,"cmd":null}]}
 *
 *   {"term":3,"leader_id":"n1","last_included_index":9,"last_included_term":2,"offset":0,"data":"base64","done":true}
 *
 *   {"from":7,"id":"n1","host":"10.0.0.1","port":7000}
 *
 * A put or delete can have a condition, "if_modified":17 or "if_exists":true. The cmd of a no-op is null. Values that
 * are not UTF-8 are in Base64, in value_base64 or expected_base64. Most fields that are not in the Raft paper (cluster,
 * from, to, start, round, ...) are optional: a missing number is 0. Integers have 64 bits. Unknown fields are ignored.
 * Any thread may call these functions. */

/* Encodes a message as JSON, replacing the content of `out`. Returns STATUS_INVALID if an entry contains no valid
 * command. */
enum status dto_json_encode(const struct dto *dto, struct buffer *out);

/* Buffers for decoding. Use the same struct for many calls, so that its memory is allocated only once. */
struct dto_json_scratch {
  struct buffer entries; /* the encoded entries; dto.entries of the decoded message borrows from this buffer */
  struct buffer command;
  struct buffer items; /* items of one command, encoded */
  struct buffer text;
};
void dto_json_scratch_init(struct dto_json_scratch *scratch);
void dto_json_scratch_deinit(struct dto_json_scratch *scratch);

/* Decodes a message. STATUS_INVALID: `err` names the field ("entries[2].cmd.key: must not be empty"), or the position
 * of invalid JSON. out->entries borrows from `scratch` until `scratch` is used again. */
enum status dto_json_decode(struct bytes json, enum raft_message_type type, struct dto_json_scratch *scratch,
                            struct dto *out, struct error *err);

struct dto_json_steps;
/* Begins to decode a large message in steps. Keeps `json` until dto_json_steps_destroy. Returns owned. */
struct dto_json_steps *dto_json_steps_create(struct bytes json, enum raft_message_type type);
void dto_json_steps_destroy(struct dto_json_steps *steps);
/* Reads about `bytes` more bytes. After JSON_DONE, *out is valid until `steps` is destroyed. */
enum json_progress dto_json_steps_run(struct dto_json_steps *steps, size_t bytes, struct dto *out, struct error *err);

#endif
