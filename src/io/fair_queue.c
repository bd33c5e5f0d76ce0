#include "io/fair_queue.h"

#include "base/check.h"

void fair_queue_init(struct fair_queue *queue) {
  list_init(&queue->turns);
  for (size_t i = 0; i < CLIENT_HASHES; i++)
    list_init(&queue->clients[i]);
}

void fair_queue_add(struct fair_queue *queue, struct fair_item *item, uint32_t client, bool is_urgent) {
  CHECK(client < CLIENT_HASHES && !fair_item_waits(item));
  item->items = &queue->clients[client];
  list_init(&item->turn);
  if (list_empty(item->items)) list_push_back(&queue->turns, &item->turn);
  list_push_back(is_urgent ? item->items->next->next : item->items, &item->link);
}

void fair_queue_remove(struct fair_queue *queue, struct fair_item *item) {
  if (!fair_item_waits(item)) return;
  bool was_first = !list_empty(&item->turn);
  list_remove(&item->link);
  list_remove(&item->turn);
  if (was_first && !list_empty(item->items))
    list_push_back(&queue->turns, &CONTAINER_OF(item->items->next, struct fair_item, link)->turn);
  item->items = NULL;
}

struct fair_item *fair_queue_pop(struct fair_queue *queue) {
  if (fair_queue_is_empty(queue)) return NULL;
  struct fair_item *item = CONTAINER_OF(queue->turns.next, struct fair_item, turn);
  fair_queue_remove(queue, item);
  return item;
}
