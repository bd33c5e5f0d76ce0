/* A spool keeps the bytes of a body between the connection on which they arrive and the client that reads them. It has
 * one writer and one reader, and is freed when both have left. Only the loop thread may use this module.
 *
 * All spools share one limit. Writers should pause well below it. At the limit, the spools that have not been read for
 * the longest time break, so that clients that do not read cannot take the memory from the others. */
#ifndef KV_HTTP_SPOOL_H
#define KV_HTTP_SPOOL_H

#include "base/bytes.h"
#include "base/list.h"

struct spool;

struct spools {
  size_t bytes_max;
  size_t bytes;
  struct list filled; /* the spools with unread bytes, least recently read first */
};

enum spool_state {
  SPOOL_OPEN,
  SPOOL_COMPLETE, /* the writer has written the whole body */
  SPOOL_BROKEN    /* a part of the body is lost */
};

void spools_init(struct spools *spools, size_t bytes_max);
struct spool *spool_create(struct spools *spools); /* keeps `spools` */
size_t spool_unread_bytes(const struct spool *spool);

/* Copies `piece`, unless the spool is broken. */
void spool_write(struct spool *spool, struct bytes piece);
void spool_complete(struct spool *spool);
void spool_close_writer(struct spool *spool); /* breaks a spool that is not complete */

/* Sets a function that runs when spool_read has a new result. It must not call this module. */
void spool_on_change(struct spool *spool, void (*changed)(void *context), void *context);
/* Moves the oldest piece to `out`, if there is one. Returns SPOOL_COMPLETE only if no further piece is left. */
enum spool_state spool_read(struct spool *spool, struct buffer *out);
void spool_close_reader(struct spool *spool);

#endif
