/* The operands and results of the commands for Consul's API (src/manual/reference/consul.md): sessions, and
 * transactions on keys that have flags and holders. They need the command level SESSIONS_LEVEL. Any thread may call
 * these functions.
 *
 * Encodings, little endian:
 *   session    16 bytes id   u64 created   u64 deadline_ms   u64 owner   u32 ttl_ms   u64 delay_ms   u8 deletes_keys
 *              u32 n, name   u32 n, node   u32 n, ttl_text
 *   operation  u8 verb   u64 flags   u64 index   u32 n, session   u32 n, key   u32 n, value
 * Decoding never allocates: a decoded struct is a view of the encoded bytes. */
#ifndef KV_TYPES_CONSUL_H
#define KV_TYPES_CONSUL_H

#include "base/bytes.h"
#include "types/limits.h"

/* ---- sessions ---- */

enum {
  SESSION_ID_BYTES = 16,
  SESSION_ID_CHARS = 36,
  SESSION_TTL_MS_MIN = 10000,
  SESSION_TTL_MS_MAX = 86400000,
  SESSION_TTL_FACTOR = 2,         /* a session lives for this multiple of its TTL; clients of Consul rely on it */
  SESSION_DELAY_MS_MAX = 60000,   /* a longer lock delay is accepted, but has the effect of this one */
  SESSION_TEXT_BYTES_MAX = 16384, /* `consul lock` puts its whole command into the name */
  LOCKED_KEY_BYTES_MAX = KEY_BYTES_CAP - SESSION_ID_BYTES /* see kvsm/sessions.h */
};

#define SESSION_IS_FOREIGN                                                                                             \
  "session: was not created by this token, or holds keys that this token may not write; use a token that may write "   \
  "all its keys, or an admin token"

/* No session has the id that consists of zeros. */
struct session_id {
  uint8_t bytes[SESSION_ID_BYTES];
};

static inline bool session_id_equal(struct session_id a, struct session_id b) {
  return memcmp(a.bytes, b.bytes, SESSION_ID_BYTES) == 0;
}
static inline bool session_id_is_set(struct session_id id) {
  return !session_id_equal(id, (struct session_id){{0}});
}
/* Parses a UUID in any letter case. Leaves *out unchanged if `text` is not a UUID. */
bool session_id_parse(struct bytes text, struct session_id *out);
/* Advances to the next greater id. Returns false if there is none. */
bool session_id_next(struct session_id *id);
void session_id_write(struct session_id id, struct buffer *out); /* appends a UUID in lower case */

struct session {
  struct session_id id;
  /* The state machine sets these three fields. They are 0 in a command. */
  uint64_t created;     /* log index of the command that created the session */
  uint64_t deadline_ms; /* in cluster time; 0 without a TTL */
  uint64_t owner;       /* number of the access token that the session belongs to; 0: none */
  uint64_t ttl_ms;      /* 0: the session lives until it is destroyed */
  uint64_t delay_ms;    /* for this time after the end of the session, nobody can lock the keys that it held */
  bool deletes_keys;    /* the end of the session deletes its keys; false: it releases them */
  struct bytes name;
  struct bytes node;
  struct bytes ttl_text; /* the TTL as the client has written it */
};

void session_encode(const struct session *session, struct buffer *out);
bool session_decode(struct bytes encoded, struct session *out);
/* Returns NULL if the session is valid, otherwise a static message that names the field. */
const char *session_validate(const struct session *session);

/* ---- keys ---- */

/* What Consul's API stores about a key, apart from its value and versions. For most keys, all fields are 0. */
struct key_marks {
  uint64_t flags;           /* a number that only clients interpret */
  uint64_t lock_index;      /* how often the key was locked since the last plain write */
  struct session_id holder; /* the session that has locked the key */
};

static inline bool key_marks_equal(struct key_marks a, struct key_marks b) {
  return a.flags == b.flags && a.lock_index == b.lock_index && session_id_equal(a.holder, b.holder);
}

struct consul_entry {
  struct bytes key;
  struct bytes value;
  uint64_t created;
  uint64_t modified; /* 0: the key does not exist */
  struct key_marks marks;
};

/* ---- transactions ----
 *
 * The operations run in order, and each one sees the writes before it. If any operation fails, nothing changes. A
 * single write of /v1/kv is a transaction with one operation. */

enum {
  CONSUL_OPS_MAX = 128,
  CONSUL_OPS_OF_LEVEL_5 = 64, /* more operations need CONSUL_LIMITS_LEVEL */
  /* Maximum size of the entries that a transaction reads. Each entry counts as its key, its value and
   * CONSUL_ENTRY_BYTES. */
  CONSUL_READ_BYTES_MAX = 8388608,
  CONSUL_ENTRY_BYTES = 64
};

/* The numbers are part of the encoding. The verbs up to VERB_DELETE_TREE can change keys. */
enum consul_verb {
  VERB_SET = 1,
  VERB_CAS,
  VERB_LOCK,
  VERB_UNLOCK,
  VERB_DELETE,
  VERB_DELETE_CAS,
  VERB_DELETE_TREE,
  VERB_GET,
  VERB_GET_OR_EMPTY,
  VERB_GET_TREE,
  VERB_CHECK_INDEX,
  VERB_CHECK_SESSION,
  VERB_CHECK_NOT_EXISTS,
  CONSUL_VERBS
};

const char *consul_verb_name(enum consul_verb verb);   /* "set", "delete-tree", ... */
enum consul_verb consul_verb_parse(struct bytes name); /* 0: there is none */
static inline bool consul_verb_writes(enum consul_verb verb) {
  return verb <= VERB_DELETE_TREE;
}
static inline bool consul_verb_takes_prefix(enum consul_verb verb) {
  return verb == VERB_DELETE_TREE || verb == VERB_GET_TREE;
}
static inline bool consul_verb_returns_value(enum consul_verb verb) {
  return verb == VERB_GET || verb == VERB_GET_OR_EMPTY || verb == VERB_GET_TREE;
}

struct consul_op {
  enum consul_verb verb;
  uint64_t flags;
  uint64_t index;       /* cas, delete-cas, check-index: the expected `modified` */
  struct bytes session; /* lock, unlock, check-session: the id as the client has written it; need not be a UUID */
  struct bytes key;     /* the key, or a prefix that can be empty */
  struct bytes value;
};

void consul_append_op(struct buffer *ops, const struct consul_op *op);
/* Removes the first operation from `ops`. Returns false at the end, and if the operation is malformed. */
bool consul_next_op(struct bytes *ops, struct consul_op *out);
/* Returns the number of operations; 0 if one is malformed, or if there are more than CONSUL_OPS_MAX. */
uint32_t consul_ops_count(struct bytes ops);
/* Returns whether `ops` consists of 1 to CONSUL_OPS_MAX well-formed operations. */
bool consul_ops_decode(struct bytes ops);
/* Returns NULL if all operations are valid, otherwise a static message that names the field. */
const char *consul_ops_validate(struct bytes ops, bool binary_keys);
/* Returns whether an operation names a binary key. Only an operation that does not write may do that. */
bool consul_ops_need_binary_keys(struct bytes ops);

enum consul_outcome {
  OUTCOME_OK,
  OUTCOME_NO_KEY,
  OUTCOME_KEY_EXISTS,
  OUTCOME_OTHER_INDEX,
  OUTCOME_OTHER_HOLDER,
  OUTCOME_DELAYED,           /* the lock delay of the key has not ended */
  OUTCOME_MISSING_SESSION,   /* the operation names no session */
  OUTCOME_MALFORMED_SESSION, /* the id is not a UUID */
  OUTCOME_NO_SESSION,        /* the session does not exist */
  OUTCOME_FOREIGN_SESSION,   /* the access token may not use the session */
  OUTCOME_TOO_LARGE          /* see CONSUL_READ_BYTES_MAX */
};

/* Returns whether the operation names the holder of the entry. An empty id stands for no holder. */
bool consul_names_holder(const struct consul_op *op, const struct consul_entry *entry);
/* Returns the outcome of an operation that writes nothing, and has found this entry. */
enum consul_outcome consul_check_read(const struct consul_op *op, const struct consul_entry *entry);

/* The results of a successful transaction are the entries that it has written or read. Only the verbs that begin with
 * "get" return values. The results of a failed transaction are its failed operations, with the entries they have
 * found. Results are never stored, so their encoding can change. */
struct consul_result {
  uint32_t position; /* 0-based position of the operation */
  enum consul_outcome outcome;
  struct consul_entry entry;
};

void consul_append_result(struct buffer *results, const struct consul_result *result);
bool consul_next_result(struct bytes *results, struct consul_result *out);

#endif
