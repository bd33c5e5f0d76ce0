/* Passes the reads to the leader that were already waiting when this follower fell behind (request/lag.h). Only the loop
 * thread may use this module.
 *
 * A waiting read has left its connection's parser, so that the reads of a pipeline can wait together. A follower
 * therefore keeps a copy of the request. While the leader has this copy, the read still waits here, and the client gets
 * the first response. */
#ifndef KV_HTTPAPI_CALLS_READ_COPIES_H
#define KV_HTTPAPI_CALLS_READ_COPIES_H

#include "httpapi/calls/call.h"

enum { READ_COPIES_BYTES = 1 << 20 }; /* from this size of all copies on, a further read can only wait for this node */

/* Keeps a copy of the request of `call` until read_copy_drop. Meanwhile the call must wait in dkv_read. */
void read_copy_keep(struct call *call, const struct request *request);
void read_copy_drop(struct call *call); /* does nothing if the call has no copy */
/* Sends the copies to the leader. Call this in each turn in which the node is behind. */
void read_copies_pass(struct httpapi *api);

#endif
