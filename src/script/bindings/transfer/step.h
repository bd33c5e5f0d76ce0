/* The steps of a plan (lua/kvserver/admin/transfer/plan.lua), in the form in which they wait for their request.
 *
 * A STEP is a list of WRITES that take effect together. A BLOCK is any number of encoded steps. The encoding suits all
 * kinds of requests, so a plan can choose one after it has seen all steps. Runs on the loop thread. */
#ifndef KV_SCRIPT_TRANSFER_STEP_H
#define KV_SCRIPT_TRANSFER_STEP_H

#include "base/bytes.h"

enum step_action { STEP_CHECK, STEP_PUT, STEP_DELETE };

struct step_write {
  enum step_action action;
  bool is_conditional; /* the key must have the version `modified`; 0: it must be missing */
  bool continues;      /* the next write belongs to the same step */
  bool is_text;        /* the value needs no base64; see step_choose_form */
  uint64_t modified;
  uint64_t ttl_ms, lease; /* 0: none */
  struct bytes key;       /* its spelling */
  struct bytes value;
  struct bytes flags; /* digits; empty: none */
};

/* Sets `is_text` of a write. Returns about how many bytes the write takes in a request. */
size_t step_choose_form(struct step_write *write);
void step_append(struct buffer *block, const struct step_write *write); /* borrows `write` */
/* Removes the first write from a block. *out borrows from the block. Returns false if no complete write is left. */
bool step_take(struct bytes *block, struct step_write *out);

#endif
