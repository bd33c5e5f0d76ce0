/* The table of stored replies. The state has a record of the last request of each client, so that a retry gets the same
 * result (kvsm/kvsm.h). A row describes one form of a result: what is constant, and which numbers the record keeps. The
 * choice of the row for a result, the result for a retry, the bytes of a record and its text in a snapshot all follow
 * from the row.
 *
 * A failure without a row is not stored. It has changed nothing, so a retry is executed again.
 * spec/kvsm/replies_spec.lua walks the table. Any thread may call these functions. */
#ifndef KV_KVSM_REPLIES_H
#define KV_KVSM_REPLIES_H

#include "types/result.h"

/* The values are part of the state and its digest. */
enum client_reply {
  CLIENT_REPLY_OK,      /* put, cas, mput */
  CLIENT_REPLY_DELETED, /* delete, mdelete, release */
  CLIENT_REPLY_CAS_FAILED,
  CLIENT_REPLY_CONDITION_FAILED,
  CLIENT_REPLY_TXN_THEN,     /* a transaction whose conditions were true */
  CLIENT_REPLY_TXN_ELSE,     /* a transaction with a false condition, and with `else` */
  CLIENT_REPLY_TXN_FAILED,   /* a transaction with a false condition, and without `else` */
  CLIENT_REPLY_PREFIX_MORE,  /* a delete_prefix that left some matching keys */
  CLIENT_REPLY_PREFIX_LAST,  /* a delete_prefix that deleted all matching keys */
  CLIENT_REPLY_TAKEN_BACK,   /* a change of the members that was taken back; last_seq can be used again */
  CLIENT_REPLY_LEASE,        /* lease, renew */
  CLIENT_REPLY_LEASED_PUT,   /* a put with a TTL or a lease */
  CLIENT_REPLY_SUM,          /* add */
  CLIENT_REPLY_OUT_OF_RANGE, /* an add that has failed, alone or in a transaction */
  CLIENT_REPLY_NOT_A_NUMBER,
  CLIENT_REPLIES /* not a reply */
};

/* A number of struct apply_result that a record can keep. */
enum reply_field {
  REPLY_FIELD_NONE, /* ends a list of fields */
  REPLY_FIELD_DELETED,
  REPLY_FIELD_MODIFIED,
  REPLY_FIELD_LEASE,
  REPLY_FIELD_SUM,
  REPLY_FIELD_OPERATION, /* only if the result belongs to a transaction */
  REPLY_FIELD_CONDITION,
  REPLY_FIELD_TTL_MS,
  REPLY_FIELD_EXPIRES_IN_MS
};
enum { REPLY_FIELDS_MAX = 2 };

enum reply_number {
  NUMBER_PLAIN,    /* from `min` to `max` */
  NUMBER_INDEX,    /* a log index, or 0 */
  NUMBER_SIGNED,   /* an int64_t */
  NUMBER_OPTIONAL, /* from 0 to `max`. The record has the number plus 1, or 0 if the result does not have it. */
};

struct reply_field_row {
  const char *text; /* in a snapshot, before the number */
  enum reply_number kind;
  uint64_t min, max;
  uint8_t extra_bytes; /* 0: the field is the `number` of a record; otherwise it is its `extra`, with this size */
};
extern const struct reply_field_row reply_field_rows[];

struct reply_row {
  const char *name; /* for specs */
  /* In a snapshot, the reply is `text`, then the fields, then `end_text`. */
  const char *text;
  enum reply_field fields[REPLY_FIELDS_MAX + 1];
  const char *end_text;
  bool has_version;           /* `modified` is the log index of the command */
  struct apply_result result; /* the result, except for the fields */
};
extern const struct reply_row reply_rows[]; /* has CLIENT_REPLIES rows */

struct client_record {
  uint64_t last_seq;   /* 1 to 2^63-1 */
  uint64_t last_index; /* log index at which last_seq was applied */
  enum client_reply reply;
  uint64_t number, extra; /* the fields of the reply; 0 if it has none */
  uint64_t fingerprint;   /* the hash in the fingerprint of the request; 0: unknown */
};

/* Returns the result of a command. `number` is the field of the reply that a record keeps as its `number`. */
struct apply_result reply_result(enum client_reply reply, uint64_t number);
/* Finds the reply that has the form of this result, and no lease. Returns false if there is none. */
bool reply_find(const struct apply_result *result, enum client_reply *out);

/* Sets the reply of a record, and takes its fields from `result`. */
void client_record_set_reply(struct client_record *record, enum client_reply reply, const struct apply_result *result);
struct apply_result client_record_result(const struct client_record *record);

/* The size of an encoded client_record. Its fields are little endian: u64 last_seq, u64 last_index, u8 reply, u64
 * number, then `extra` if the reply has it. The u64 fingerprint comes last, unless it is 0. Most records of a client have
 * the same size, so they are overwritten in place. */
enum { CLIENT_RECORD_BYTES = 25, CLIENT_RECORD_BYTES_MAX = 41 };

/* Encodes the record into `out`, and returns the used part of `out`. */
struct bytes client_record_encode(const struct client_record *record, uint8_t out[CLIENT_RECORD_BYTES_MAX]);
struct client_record client_record_decode(struct bytes encoded);

#endif
