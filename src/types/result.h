/* The result of applying a command, and the error codes that clients see (src/manual/reference/http.md). Messages
 * are static strings. */
#ifndef KV_TYPES_RESULT_H
#define KV_TYPES_RESULT_H

#include "base/bytes.h"
#include "types/limits.h"

enum err_code {
  ERR_NONE = 0,
  ERR_BAD_REQUEST,
  ERR_CAS_FAILED,
  ERR_CONDITION_FAILED,
  ERR_FOREIGN_SITE,
  ERR_UNAUTHORIZED,
  ERR_FORBIDDEN,
  ERR_NOT_FOUND,
  ERR_LEASE_NOT_FOUND,
  ERR_METHOD_NOT_ALLOWED,
  ERR_NOT_LEADER,
  ERR_NOT_OWNER,
  ERR_NO_LEADER,
  ERR_NOT_READY,
  ERR_REQUEST_TIMEOUT,
  ERR_TOO_LARGE,
  ERR_TOO_MANY_REQUESTS,
  ERR_OVERLOADED,
  ERR_TIMEOUT,
  ERR_DISK_FULL,
  ERR_STORE_FULL,
  ERR_CHANGE_IN_PROGRESS,
  ERR_UNREACHABLE,
  ERR_ID_USED,
  ERR_IDEMPOTENCY_KEY_REUSED,
  ERR_SEQ_USED,
  ERR_FOREIGN,
  ERR_OTHER_CLUSTER,
  ERR_WOULD_LOSE_QUORUM,
  ERR_NO_QUORUM,
  ERR_REMOVED,
  ERR_UNSUPPORTED,
  ERR_COMPACTED,
  ERR_OUT_OF_RANGE,
  ERR_NOT_A_NUMBER,
  ERR_INTERNAL
};

const char *err_code_name(enum err_code code); /* such as "bad_request"; "" for ERR_NONE */

/* Returns whether the code is one of the two ways in which an addition to a counter fails. */
static inline bool err_code_is_of_add(enum err_code code) {
  return code == ERR_OUT_OF_RANGE || code == ERR_NOT_A_NUMBER;
}

#define TXN_CONDITION_IS_FALSE                                                                                         \
  "a condition is false; `condition` is its position in `if`, and `modified` is the current version of its key (0: "   \
  "the key does not exist)"

enum replay {
  REPLAY_NONE = 0, /* the command was applied */
  REPLAY_SAME,     /* the client has retried with its last seq; this is the stored result */
  REPLAY_OTHER,    /* the seq is the client's last one, but this is the result of a different request */
  REPLAY_OLDER     /* the seq is below the client's last seq; this is the result of a later request */
};

struct apply_result {
  bool ok;
  bool has_deleted; /* the response contains `deleted` */
  bool has_more;    /* delete_prefix: the response contains `more` */
  bool more;        /* delete_prefix: there are more keys with this prefix */
  enum err_code err_code;
  const char *err_msg; /* static, "" when ok */
  union {              /* no result has both; each asynchronous write keeps a result, so its size matters */
    uint64_t deleted;
    int64_t sum; /* add: the new value of the counter */
  };
  /* A log index that depends on the outcome:
   * - after a successful put, cas, add or transaction: the index of that command;
   * - after condition_failed: the index of the last write to the key, or 0 if the key does not exist;
   * - in all other cases: 0. */
  uint64_t modified;
  uint64_t lease;         /* the granted or renewed lease, or the lease of the written key; 0: none */
  uint64_t ttl_ms;        /* the TTL of a lease that was granted or renewed; otherwise 0 */
  uint64_t expires_in_ms; /* after a put: the time until `lease` ends */
  enum replay replay;
  bool has_sum;       /* the response contains `sum`, as the field `value` */
  bool is_txn;        /* this is the result of a transaction; the next four fields are set only in this case */
  bool succeeded;     /* all conditions were true */
  bool has_results;   /* `results` is set; a retry has them only if the node's history can supply them */
  uint32_t condition; /* after condition_failed: the 0-based position of the first false condition */
  uint32_t operation; /* after out_of_range or not_a_number: the 0-based position of the add in its branch */
  /* The encoded results, borrowed until the next command is applied: txn_next_result reads those of a transaction,
   * consul_next_result those of OP_CONSUL_TXN, and session_decode a session that was created or renewed. */
  struct bytes results;
};

/* ---- asynchronous writes ---- */

/* The id of an asynchronous write is `<node>-<start>-<number>`:
 *   - node: the member that accepted the write;
 *   - start: 16 lower-case hex digits that change with each start of the member;
 *   - number: a decimal counter of the writes since this start; the first write has 1.
 *
 * A node id can contain '-', so the id of a write is parsed from its end. Each write has exactly one valid id. */

enum {
  OP_START_CHARS = 16,
  OP_NUMBER_CHARS_MAX = 20,
  OP_ID_BYTES_MAX = NODE_ID_BYTES_MAX + 1 + OP_START_CHARS + 1 + OP_NUMBER_CHARS_MAX
};

struct op_id {
  char node[NODE_ID_BYTES_MAX + 1];
  uint64_t start;
  uint64_t number;
};

struct op_result {
  uint64_t owner;             /* number of the access token of the write; 0: none */
  bool ready;                 /* the write has ended; while it is pending, the fields below are not set */
  struct apply_result result; /* the result that a synchronous write would have had */
  uint64_t index;             /* the log index of the write; 0: unknown, or the write is not in the log */
};

/* Appends the id as text: at most OP_ID_BYTES_MAX bytes, all of them a-z A-Z 0-9 . _ - */
void op_id_write(const struct op_id *id, struct buffer *out);
bool op_id_parse(struct bytes text, struct op_id *out);

#endif
