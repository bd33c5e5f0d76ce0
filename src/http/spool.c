#include "http/spool.h"

#include "base/check.h"

#include <stdlib.h>

struct piece {
  struct list link; /* must be the first member */
  size_t len;
  uint8_t data[];
};

struct spool {
  struct list link; /* link in spools.filled; must be the first member */
  struct spools *spools;
  struct list pieces; /* owned; oldest first */
  size_t bytes;
  uint64_t unread_since_ms; /* when it last went to the end of spools.filled */
  enum spool_state state;
  bool is_half_closed; /* the reader or the writer has left */
  void (*changed)(void *context);
  void *context;
};

void spools_init(struct spools *spools, size_t bytes_max) {
  *spools = (struct spools){.bytes_max = bytes_max};
  list_init(&spools->filled);
}

struct spool *spool_create(struct spools *spools) {
  struct spool *spool = xcalloc(1, sizeof *spool);
  spool->spools = spools;
  list_init(&spool->link);
  list_init(&spool->pieces);
  return spool;
}

size_t spool_unread_bytes(const struct spool *spool) {
  return spool->bytes;
}

static void notify(const struct spool *spool) {
  if (spool->changed != NULL) spool->changed(spool->context);
}

static void break_spool(struct spool *spool) {
  for (struct list *piece; (piece = list_pop_front(&spool->pieces)) != NULL;)
    free(piece);
  list_remove(&spool->link);
  spool->spools->bytes -= spool->bytes;
  spool->bytes = 0;
  spool->state = SPOOL_BROKEN;
  notify(spool);
}

bool spool_is_broken(const struct spool *spool) {
  return spool->state == SPOOL_BROKEN;
}

void spool_break_if_unread(struct spool *spool, uint64_t silence_ms) {
  if (spool->bytes > 0 && spool->spools->now_ms - spool->unread_since_ms >= silence_ms) break_spool(spool);
}

static void await_reader(struct spool *spool) {
  spool->unread_since_ms = spool->spools->now_ms;
  list_push_back(&spool->spools->filled, &spool->link);
}

static void leave(struct spool *spool) {
  if (spool->is_half_closed)
    free(spool);
  else
    spool->is_half_closed = true;
}

/* ---- the writer ---- */

void spool_write(struct spool *spool, struct bytes piece) {
  struct spools *spools = spool->spools;
  if (spool->state != SPOOL_OPEN || piece.len == 0) return;
  struct piece *copy = xmalloc(sizeof *copy + piece.len);
  copy->len = piece.len;
  memcpy(copy->data, piece.data, piece.len);
  list_push_back(&spool->pieces, &copy->link);
  if (spool->bytes == 0) await_reader(spool);
  spool->bytes += piece.len;
  spools->bytes += piece.len;
  notify(spool);
  while (spools->bytes > spools->bytes_max)
    break_spool((struct spool *)spools->filled.next);
}

void spool_complete(struct spool *spool) {
  if (spool->state == SPOOL_OPEN) spool->state = SPOOL_COMPLETE;
  notify(spool);
}

void spool_close_writer(struct spool *spool) {
  if (spool->state == SPOOL_OPEN) break_spool(spool);
  leave(spool);
}

/* ---- the reader ---- */

void spool_on_change(struct spool *spool, void (*changed)(void *context), void *context) {
  spool->changed = changed;
  spool->context = context;
}

enum spool_state spool_read(struct spool *spool, struct buffer *out) {
  struct piece *piece = (struct piece *)list_pop_front(&spool->pieces);
  if (piece == NULL) return spool->state;
  buffer_append(out, piece->data, piece->len);
  spool->bytes -= piece->len;
  spool->spools->bytes -= piece->len;
  free(piece);
  list_remove(&spool->link);
  if (spool->bytes == 0) return spool->state;
  await_reader(spool);
  return SPOOL_OPEN;
}

void spool_close_reader(struct spool *spool) {
  spool->changed = NULL;
  break_spool(spool);
  leave(spool);
}
