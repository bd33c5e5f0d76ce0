/* A message to a peer is either dropped or given a due time. If the due time is in the future, or if messages to the
 * peer are held, the message waits in a list that is ordered by due time. One timer serves all peers. */
#include "faults/transport.h"

#include "base/check.h"
#include "base/list.h"
#include "base/prng.h"
#include "io/loop.h"

#include <stdio.h>
#include <stdlib.h>

/* A delayed or held message. */
struct queued_message {
  struct list link; /* must be the first member */
  uint64_t due_ms;  /* loop time at which the message is sent */
  void *token;      /* identifies the request that the message answers; NULL: the message is a request */
  struct node_address to;
  struct raft_message message;
  size_t entries_bytes;
  uint8_t entries[];
};

/* A request whose reply is withheld while the direction is cut. */
struct withheld {
  struct list link; /* must be the first member */
  void *token;
};

struct direction {
  char peer[NODE_ID_BYTES_MAX + 1]; /* the id of the other node; "": this direction is unused */
  struct fault_link link;
  bool held;
  uint32_t drop_next[FAULT_TYPES + 1];
  uint64_t ordered_ms; /* earliest time to send the next message that must keep its order */
  struct list waiting; /* struct queued_message: delayed or held messages, ordered by due_ms */
  uint32_t waiting_count;
  uint64_t waiting_bytes;
  struct list withheld; /* struct withheld: requests whose replies are withheld, oldest first */
  uint32_t withheld_count;
  uint64_t sent;
};

struct fault_transport {
  struct raft_transport base; /* must be the first member */
  struct io_loop *loop;
  struct raft_transport *inner;
  struct io_timer *timer;
  struct prng prng;
  struct fault_counts counts;
  struct direction directions[FAULT_PEERS_MAX];
};

static struct fault_transport *transport_of(struct raft_transport *base) {
  return (struct fault_transport *)(void *)base;
}

static struct direction *find_direction(const struct fault_transport *transport, const char *peer) {
  for (size_t i = 0; i < FAULT_PEERS_MAX; i++)
    if (strcmp(transport->directions[i].peer, peer) == 0) return (struct direction *)&transport->directions[i];
  return NULL;
}

/* Returns the direction to a node. If there are more nodes than directions, the extra nodes share the last
 * direction. */
static struct direction *direction_to(struct fault_transport *transport, const char *peer) {
  struct direction *direction = find_direction(transport, peer);
  if (direction == NULL) direction = find_direction(transport, "");
  if (direction == NULL) return &transport->directions[FAULT_PEERS_MAX - 1];
  snprintf(direction->peer, sizeof direction->peer, "%s", peer);
  return direction;
}

/* ---- losing messages ---- */

static void reply_empty(struct fault_transport *transport, void *token) {
  transport->inner->ops->reply(transport->inner, NULL, token, NULL);
}

static void reply_empty_to_oldest(struct fault_transport *transport, struct direction *direction) {
  struct withheld *withheld = (struct withheld *)(void *)list_pop_front(&direction->withheld);
  direction->withheld_count--;
  reply_empty(transport, withheld->token);
  free(withheld);
}

static void reply_empty_to_all(struct fault_transport *transport, struct direction *direction) {
  while (direction->withheld_count > 0)
    reply_empty_to_oldest(transport, direction);
}

/* Withholds the reply to a request. If too many replies are withheld, answers the oldest request with an empty
 * response. This is harmless, because the peer closed the connection of that request long ago. */
static void withhold(struct fault_transport *transport, struct direction *direction, void *token) {
  struct withheld *withheld = xmalloc(sizeof *withheld);
  withheld->token = token;
  list_push_back(&direction->withheld, &withheld->link);
  direction->withheld_count++;
  if (direction->withheld_count > FAULT_WITHHELD_MAX) reply_empty_to_oldest(transport, direction);
}

static void drop(struct fault_transport *transport, struct direction *direction, void *token) {
  transport->counts.dropped++;
  if (token == NULL) return;
  if (direction->link.cut)
    withhold(transport, direction, token);
  else
    reply_empty(transport, token);
}

static bool chance(struct fault_transport *transport, uint32_t ppm) {
  return ppm > 0 && prng_below(&transport->prng, FAULT_MILLION) < ppm;
}

static bool take_count(uint32_t *count) {
  if (*count == 0) return false;
  (*count)--;
  return true;
}

static bool is_lost(struct fault_transport *transport, struct direction *direction, enum raft_message_type type) {
  direction->sent++;
  return take_count(&direction->drop_next[type]) || take_count(&direction->drop_next[FAULT_TYPES]) ||
         direction->link.cut || chance(transport, direction->link.drop_ppm);
}

/* ---- sending messages ---- */

static void forward(struct fault_transport *transport, const struct node_address *to,
                    const struct raft_message *message, struct bytes entries, void *token) {
  if (token == NULL)
    transport->inner->ops->send(transport->inner, to, message, entries);
  else
    transport->inner->ops->reply(transport->inner, to, token, message);
}

static struct queued_message *take_first(struct direction *direction) {
  struct queued_message *queued = (struct queued_message *)(void *)list_pop_front(&direction->waiting);
  direction->waiting_count--;
  direction->waiting_bytes -= queued->entries_bytes;
  return queued;
}

static struct queued_message *first_of(const struct direction *direction) {
  return (struct queued_message *)(void *)direction->waiting.next;
}

static void send_due(struct fault_transport *transport, struct direction *direction, uint64_t now_ms) {
  while (!direction->held && !list_empty(&direction->waiting) && first_of(direction)->due_ms <= now_ms) {
    struct queued_message *queued = take_first(direction);
    if (direction->link.cut)
      drop(transport, direction, queued->token);
    else
      forward(transport, &queued->to, &queued->message, bytes_make(queued->entries, queued->entries_bytes),
              queued->token);
    free(queued);
  }
}

static void arm(struct fault_transport *transport, uint64_t now_ms) {
  uint64_t due_ms = UINT64_MAX;
  for (size_t peer = 0; peer < FAULT_PEERS_MAX; peer++) {
    const struct direction *direction = &transport->directions[peer];
    if (direction->held || list_empty(&direction->waiting)) continue;
    if (first_of(direction)->due_ms < due_ms) due_ms = first_of(direction)->due_ms;
  }
  if (due_ms == UINT64_MAX)
    io_timer_disarm(transport->timer);
  else
    io_timer_arm(transport->timer, due_ms > now_ms ? due_ms - now_ms : 0);
}

static void send_all_due(struct fault_transport *transport) {
  uint64_t now_ms = io_loop_now_ms(transport->loop);
  for (size_t peer = 0; peer < FAULT_PEERS_MAX; peer++)
    send_due(transport, &transport->directions[peer], now_ms);
  arm(transport, now_ms);
}

static void on_timer(void *context) {
  send_all_due(context);
}

/* Sends the messages that are due after a change of the faults. Wakes the loop, because the inner transport sends only
 * at the end of a loop turn. */
static void apply_change(struct fault_transport *transport) {
  send_all_due(transport);
  io_loop_wake(transport->loop);
}

static void drop_oldest(struct fault_transport *transport, struct direction *direction) {
  struct queued_message *queued = take_first(direction);
  drop(transport, direction, queued->token);
  free(queued);
}

/* Inserts a message into the waiting list, after all messages that are due earlier or at the same time. */
static void insert(struct fault_transport *transport, struct direction *direction, struct queued_message *queued) {
  struct list *next = &direction->waiting;
  while (next->prev != &direction->waiting && ((struct queued_message *)(void *)next->prev)->due_ms > queued->due_ms)
    next = next->prev;
  if (next != &direction->waiting) transport->counts.overtaking++;
  list_push_back(next, &queued->link);
  direction->waiting_count++;
  direction->waiting_bytes += queued->entries_bytes;
}

static void enqueue(struct fault_transport *transport, struct direction *direction, const struct node_address *to,
                    const struct raft_message *message, struct bytes entries, void *token, uint64_t due_ms) {
  struct queued_message *queued = xmalloc(sizeof *queued + entries.len);
  queued->due_ms = due_ms;
  queued->token = token;
  queued->to = *to;
  queued->message = *message;
  queued->entries_bytes = entries.len;
  if (entries.len > 0) memcpy(queued->entries, entries.data, entries.len);
  insert(transport, direction, queued);
  while (direction->waiting_count > FAULT_WAITING_MAX ||
         (direction->waiting_bytes > FAULT_WAITING_BYTES_MAX && direction->waiting_count > 1))
    drop_oldest(transport, direction);
}

static uint64_t draw_due(struct fault_transport *transport, struct direction *direction, bool is_request,
                         uint64_t now_ms) {
  const struct fault_link *link = &direction->link;
  uint64_t due_ms = now_ms + link->delay_ms;
  if (link->jitter_ms > 0) due_ms += prng_below(&transport->prng, (uint64_t)link->jitter_ms + 1);
  if (is_request && chance(transport, link->reorder_ppm)) return due_ms;
  if (due_ms < direction->ordered_ms) due_ms = direction->ordered_ms;
  direction->ordered_ms = due_ms;
  return due_ms;
}

static void post(struct fault_transport *transport, struct direction *direction, const struct node_address *to,
                 const struct raft_message *message, struct bytes entries, void *token) {
  uint64_t now_ms = io_loop_now_ms(transport->loop);
  uint64_t due_ms = draw_due(transport, direction, token == NULL, now_ms);
  if (due_ms <= now_ms && !direction->held && list_empty(&direction->waiting)) {
    forward(transport, to, message, entries, token);
    return;
  }
  if (due_ms > now_ms) transport->counts.delayed++;
  if (direction->held) transport->counts.held++;
  enqueue(transport, direction, to, message, entries, token, due_ms);
  arm(transport, now_ms);
}

static void transport_send(struct raft_transport *base, const struct node_address *to,
                           const struct raft_message *message, struct bytes entries) {
  struct fault_transport *transport = transport_of(base);
  struct direction *direction = direction_to(transport, to->id);
  if (is_lost(transport, direction, message->type)) {
    drop(transport, direction, NULL);
    return;
  }
  post(transport, direction, to, message, entries, NULL);
  if (!chance(transport, direction->link.dup_ppm)) return;
  transport->counts.duplicated++;
  post(transport, direction, to, message, entries, NULL);
}

static void transport_reply(struct raft_transport *base, const struct node_address *to, void *token,
                            const struct raft_message *message) {
  struct fault_transport *transport = transport_of(base);
  if (message == NULL || to == NULL) { /* injects no faults into replies to nodes without a known address */
    transport->inner->ops->reply(transport->inner, to, token, message);
    return;
  }
  struct direction *direction = direction_to(transport, to->id);
  if (is_lost(transport, direction, message->type))
    drop(transport, direction, token);
  else
    post(transport, direction, to, message, bytes_make(NULL, 0), token);
}

static void transport_flush(struct raft_transport *base) {
  raft_transport_flush(transport_of(base)->inner);
}

/* ---- setting faults ---- */

/* Limits the due time of all waiting messages to `latest_ms`. Keeps their order. */
static void limit_delay(struct direction *direction, uint64_t latest_ms) {
  for (struct list *at = direction->waiting.next; at != &direction->waiting; at = at->next) {
    struct queued_message *queued = (struct queued_message *)(void *)at;
    if (queued->due_ms > latest_ms) queued->due_ms = latest_ms;
  }
  if (direction->ordered_ms > latest_ms) direction->ordered_ms = latest_ms;
}

void fault_transport_link(struct fault_transport *transport, const char *peer, const struct fault_link *link) {
  struct direction *direction = direction_to(transport, peer);
  if (link == NULL) {
    direction->held = false;
    memset(direction->drop_next, 0, sizeof direction->drop_next);
  }
  direction->link = link != NULL ? *link : (struct fault_link){.cut = false};
  uint64_t longest_ms = (uint64_t)direction->link.delay_ms + direction->link.jitter_ms;
  limit_delay(direction, io_loop_now_ms(transport->loop) + longest_ms);
  if (!direction->link.cut) reply_empty_to_all(transport, direction);
  apply_change(transport);
}

void fault_transport_drop_next(struct fault_transport *transport, const char *peer, unsigned type, uint32_t count) {
  CHECK(type <= FAULT_TYPES);
  direction_to(transport, peer)->drop_next[type] = count;
}

void fault_transport_hold(struct fault_transport *transport, const char *peer) {
  direction_to(transport, peer)->held = true;
  arm(transport, io_loop_now_ms(transport->loop));
}

void fault_transport_release(struct fault_transport *transport, const char *peer) {
  direction_to(transport, peer)->held = false;
  apply_change(transport);
}

/* ---- status ---- */

bool fault_transport_knows(const struct fault_transport *transport, const char *peer) {
  return find_direction(transport, peer) != NULL;
}

void fault_transport_view(const struct fault_transport *transport, const char *peer, struct fault_link_view *out) {
  const struct direction *direction = find_direction(transport, peer);
  *out = (struct fault_link_view){.held = false};
  if (direction == NULL) return;
  *out = (struct fault_link_view){.link = direction->link,
                                  .held = direction->held,
                                  .sent = direction->sent,
                                  .waiting = direction->waiting_count,
                                  .withheld = direction->withheld_count};
  memcpy(out->drop_next, direction->drop_next, sizeof out->drop_next);
}

struct fault_counts fault_transport_counts(const struct fault_transport *transport) {
  return transport->counts;
}

/* ---- creating and destroying ---- */

struct fault_transport *fault_transport_create(struct io_loop *loop, struct raft_transport *inner, uint64_t seed) {
  static const struct raft_transport_ops ops = {
      .send = transport_send, .reply = transport_reply, .flush = transport_flush};
  struct fault_transport *transport = xcalloc(1, sizeof *transport);
  transport->base.ops = &ops;
  transport->loop = loop;
  transport->inner = inner;
  transport->timer = io_timer_create(loop, on_timer, transport);
  prng_init(&transport->prng, seed);
  for (size_t peer = 0; peer < FAULT_PEERS_MAX; peer++) {
    list_init(&transport->directions[peer].waiting);
    list_init(&transport->directions[peer].withheld);
  }
  return transport;
}

void fault_transport_destroy(struct fault_transport *transport) {
  io_timer_destroy(transport->timer);
  for (size_t peer = 0; peer < FAULT_PEERS_MAX; peer++) {
    struct direction *direction = &transport->directions[peer];
    while (direction->waiting_count > 0)
      drop_oldest(transport, direction);
    reply_empty_to_all(transport, direction);
  }
  free(transport);
}

struct raft_transport *fault_transport_base(struct fault_transport *transport) {
  return &transport->base;
}
