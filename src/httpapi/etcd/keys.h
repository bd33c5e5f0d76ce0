/* Range, Put, DeleteRange and Txn. The first three are transactions of one operation. keys.c checks a request and
 * executes it, and keys_response.c makes its response. */
#ifndef KV_HTTPAPI_ETCD_KEYS_H
#define KV_HTTPAPI_ETCD_KEYS_H

#include "httpapi/etcd/internal.h"
#include "types/etcd.h"

#define KEYS_NO_KEY ETCD_TEXT "key is not provided"

/* The numbers are those of the fields in MESSAGE_OP and MESSAGE_OP_REPLY. */
enum keys_kind { KEYS_INVALID, KEYS_RANGE, KEYS_PUT, KEYS_DELETE, KEYS_TXN };

struct keys_op {
  enum keys_kind kind;
  struct bytes message;
  struct key_range range;
  bool reads; /* its response can have entries */
  struct pb_fields fields;
};

/* The operations of one branch of a request. */
struct keys_branch {
  enum keys_kind kind; /* of the request; KEYS_INVALID after the operation of a request that is no transaction */
  enum txn_part part;
  struct bytes rest; /* the message of the request, at first */
};

/* Refuses the request, and returns false, if this key or value cannot be stored. */
bool keys_check_put(const struct request *request, struct bytes key, struct bytes value);
void keys_read_op(enum keys_kind kind, struct bytes message, struct keys_op *out);
bool keys_next_op(struct keys_branch *branch, struct keys_op *out);
/* Makes an item from a message MESSAGE_COMPARE that was checked. */
struct etcd_item keys_comparison(const struct pb_fields *fields);

/* The read.finish and write.finish for a call whose `kept` is the message, and whose data is its enum keys_kind. */
call_reader keys_finish_read;
void keys_finish_write(struct call *call, const struct apply_result *result);

#endif
