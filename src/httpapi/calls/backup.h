/* Responds with a backup: a snapshot of the state as a file. Only the loop thread may use this module.
 *
 * The file is generated in pieces while the client reads it. All pieces come from one immutable copy of the state. The
 * node continues to work meanwhile (bulk.h). The backups of all APIs share the limits.
 *
 * Keys and values that are overwritten or deleted during a backup stay in memory for this copy. A client is too slow if
 * this memory exceeds both KEPT_BYTES_MIN and half the size of the current state, or if it overdraws SHARE_BACKUPS.
 * Then its backup ends, and its connection or stream is reset. The client can recognize an incomplete backup, because
 * the last line is missing. */
#ifndef KV_HTTPAPI_CALLS_BACKUP_H
#define KV_HTTPAPI_CALLS_BACKUP_H

#include "httpapi/request/api.h"

struct backup_piece {
  struct buffer bytes;
  uint64_t offset; /* the position of the piece in the file */
  bool is_last;
};

/* Appends a piece to the response `out`, in the framing of an API. Borrows the piece, and may add to the last one. */
typedef void backup_framer(struct httpapi *api, struct http_exchange *exchange, struct backup_piece *piece,
                           struct buffer *out);

/* Begins the response. Keeps `content_type`. If `frame` is NULL, the body is the file itself. */
void backup_send(struct request *request, enum read_policy policy, const char *content_type, backup_framer *frame);
/* Ends the backups whose clients read too slowly. Call this once per turn. */
void backups_end_slow(struct httpapi *api);

#endif
