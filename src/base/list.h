/* A circular doubly linked list. Each item contains a `struct list`. An empty list links to itself. */
#ifndef KV_BASE_LIST_H
#define KV_BASE_LIST_H

#include <stdbool.h>
#include <stddef.h>

/* Returns the struct of `type` whose field `member` is at `pointer`, for example the item that contains a link. */
#define CONTAINER_OF(pointer, type, member) ((type *)(void *)((char *)(pointer)-offsetof(type, member)))

struct list {
  struct list *next;
  struct list *prev;
};

static inline void list_init(struct list *head) {
  head->next = head;
  head->prev = head;
}

static inline bool list_empty(const struct list *head) {
  return head->next == head;
}

static inline void list_push_back(struct list *head, struct list *item) {
  item->next = head;
  item->prev = head->prev;
  head->prev->next = item;
  head->prev = item;
}

/* Removes an item from its list. The item then links to itself, so a second removal does nothing. */
static inline void list_remove(struct list *item) {
  item->prev->next = item->next;
  item->next->prev = item->prev;
  item->next = item;
  item->prev = item;
}

/* Appends all items of `from` to `to`, and empties `from`. */
static inline void list_move_all(struct list *from, struct list *to) {
  if (list_empty(from)) return;
  from->next->prev = to->prev;
  to->prev->next = from->next;
  from->prev->next = to;
  to->prev = from->prev;
  list_init(from);
}

static inline struct list *list_pop_front(struct list *head) {
  struct list *item = head->next;
  if (item == head) return NULL;
  list_remove(item);
  return item;
}

#endif
