/* A queue in which clients take turns (round robin). A client with many waiting items delays the item of another
 * client by only one of them. All operations take constant time. A client is a number below CLIENT_HASHES. */
#ifndef KV_IO_FAIR_QUEUE_H
#define KV_IO_FAIR_QUEUE_H

#include "base/list.h"
#include "types/limits.h"

#include <stdint.h>

struct fair_queue {
  struct list turns;                  /* struct fair_item by `turn`: the first item of each client */
  struct list clients[CLIENT_HASHES]; /* struct fair_item by `link`: the items of each client */
};

/* A field of the struct that waits. An item that is filled with zeros is in no queue. */
struct fair_item {
  struct list *items; /* the list of the item's client; NULL: the item is in no queue */
  struct list link;
  struct list turn; /* self-linked unless this is the first item of its client */
};

void fair_queue_init(struct fair_queue *queue);
/* Adds an item as the last item of its client. If `is_urgent` is true, inserts it right after the client's first item
 * instead. The item must not be in a queue already. */
void fair_queue_add(struct fair_queue *queue, struct fair_item *item, uint32_t client, bool is_urgent);
/* Removes an item. Does nothing if the item is in no queue. */
void fair_queue_remove(struct fair_queue *queue, struct fair_item *item);
/* Removes the item whose turn it is, and returns it; NULL if the queue is empty. */
struct fair_item *fair_queue_pop(struct fair_queue *queue);

static inline bool fair_queue_is_empty(const struct fair_queue *queue) {
  return list_empty(&queue->turns);
}
static inline bool fair_item_waits(const struct fair_item *item) {
  return item->items != NULL;
}

#endif
