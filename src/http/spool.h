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
  uint64_t now_ms;    /* the owner keeps it current */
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
bool spool_is_broken(const struct spool *spool);
/* Breaks the spool if it has had bytes for `silence_ms`, and its reader has taken none. */
void spool_break_if_unread(struct spool *spool, uint64_t silence_ms);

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
