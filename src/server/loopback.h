/* Warns in the log if the name of this node or of a peer has a loopback address, which other machines cannot reach. */
#ifndef KV_SERVER_LOOPBACK_H
#define KV_SERVER_LOOPBACK_H

#include "io/names.h"
#include "types/config.h"

/* A lookup of another member's host name. The node warns if the result is a loopback address. */
struct member_lookup {
  const struct node_address *member;
  struct io_lookup *lookup; /* the running lookup; NULL: done, or never started */
};

struct loopback_check {
  struct member_lookup lookups[MEMBERS_MAX];
};

/* Begins the lookups. `check` must be zeroed, and `config` must outlive it. */
void loopback_check_begin(struct loopback_check *check, struct io_loop *loop, const struct config *config);
void loopback_check_end(struct loopback_check *check); /* cancels the lookups that still run */

#endif
