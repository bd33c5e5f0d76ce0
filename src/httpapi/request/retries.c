#include "httpapi/request/retries.h"

#include "base/check.h"
#include "io/loop.h"

#include <stdlib.h>

enum {
  RETRY_MS = 25,
  HANDOVER_WAIT_TIMEOUTS = 4 /* in election timeouts; a leader can attempt one transfer after the other */
};

/* The earlier writes that a write must not overtake. Both lists are sorted by the time of arrival. */
struct unsettled {
  struct list refused;   /* writes that have found no leader at least once, whether they are held or on their way */
  struct list abandoned; /* those of them whose connection is closed; they leave `refused` */
};

/* The lists contain struct retry. `writes` and `due` are sorted by the time of arrival. */
struct retries {
  struct httpapi *api;
  struct api_pause pause; /* until the next round; its timer is owned */
  struct list writes;     /* the writes that keep their order, and wait for the next round */
  struct list due;    /* such writes in the current round; the first one only waits for its connection's next step */
  struct list others; /* all other requests that wait for the next round */
  /* By dialect.hides_leader. A native write must get its error or its redirect at once, so it must not wait for a write
   * of another API, which keeps trying until its timeout. */
  struct unsettled unsettled[2];
};

/* A request that is or was held. It exists until retries_release. */
struct retry {
  struct list link;           /* in a list of struct retries; must be the first member */
  struct list unsettled_link; /* in a list of struct unsettled */
  struct retries *retries;
  struct http_exchange *exchange;
  struct retry **owner; /* waits.retry of the request */
  uint64_t arrived_us;
  struct unsettled *earlier; /* NULL: the request does not keep its order */
};

/* ---- pauses ---- */

/* The refusal of the old leader can arrive after the news of its successor, so the first pauses after that are
 * short. */
void api_pause_begin(struct httpapi *api, struct api_pause *pause) {
  uint64_t known_ms = io_loop_now_ms(api->options.loop) - api->leader_since_ms;
  list_push_back(&api->pauses, &pause->link);
  io_timer_arm(pause->timer, known_ms < RETRY_MS ? known_ms + 1 : RETRY_MS);
}

void api_set_leader(struct httpapi *api, uint64_t leader) {
  bool is_new = leader != 0 && leader != api->leader;
  api->leader = leader;
  if (!is_new) return;
  api->leader_since_ms = io_loop_now_ms(api->options.loop);
  while (!list_empty(&api->pauses))
    io_timer_arm(((struct api_pause *)list_pop_front(&api->pauses))->timer, 0);
}

/* ---- the order of writes ---- */

/* Returns the writes among which a request keeps its order; NULL if it need not. Renewals and waiters for a lock
 * overwrite nothing. */
static struct unsettled *unsettled_of(struct retries *retries, const struct http_exchange *exchange) {
  const struct route *route = api_route_of(retries->api, exchange);
  if (route == NULL || !route_writes(route) || route->is_renewal || route->is_local) return NULL;
  return http_exchange_is_ordered(exchange) ? &retries->unsettled[route->dialect->hides_leader] : NULL;
}

static struct retry *retry_at(struct list *link) {
  return (struct retry *)(void *)link;
}

static struct retry *unsettled_at(struct list *link) {
  return CONTAINER_OF(link, struct retry, unsettled_link);
}

/* `owner_of` returns the request that contains a link. Requests mostly come in order, so the search is short. */
static void insert_by_arrival(struct list *list, struct list *link, struct retry *(*owner_of)(struct list *link)) {
  struct list *later = list;
  while (later->prev != list && owner_of(later->prev)->arrived_us > owner_of(link)->arrived_us)
    later = later->prev;
  list_push_back(later, link);
}

/* Finds the refused writes whose clients have left. A write that has used up its time no longer counts, so that none
 * can delay the others for long. */
static void review(const struct httpapi *api, struct unsettled *unsettled) {
  for (struct list *link = unsettled->refused.next, *next; link != &unsettled->refused; link = next) {
    const struct http_exchange *exchange = unsettled_at(link)->exchange;
    next = link->next;
    if (!http_exchange_input_ended(exchange) && api_time_left_ms(api, exchange) > 0) continue;
    list_remove(link);
    insert_by_arrival(&unsettled->abandoned, link, unsettled_at);
  }
  while (!list_empty(&unsettled->abandoned) &&
         api_time_left_ms(api, unsettled_at(unsettled->abandoned.next)->exchange) == 0)
    list_pop_front(&unsettled->abandoned);
}

/* Returns whether a write must wait for an earlier one whose client has left. Abandoned writes do not wait for each
 * other, which would take a commit each. Nor does any write wait while no leader is within reach: it cannot overtake
 * another one then, and its client may need the error at once. */
static bool follows_abandoned(const struct retry *retry) {
  const struct unsettled *earlier = retry->earlier;
  if (earlier == NULL || list_empty(&earlier->abandoned) || http_exchange_input_ended(retry->exchange)) return false;
  struct distributedkv *dkv = retry->retries->api->dkv;
  if (!dkv_is_leader(dkv) && !dkv_freshness(dkv).reaches_leader) return false;
  return unsettled_at(earlier->abandoned.next)->arrived_us < retry->arrived_us;
}

/* ---- rounds ---- */

static void continue_first(const struct retries *retries) {
  if (!list_empty(&retries->due)) http_exchange_continue(retry_at(retries->due.next)->exchange);
}

static void await_round(struct retries *retries) {
  if (list_empty(&retries->pause.link)) api_pause_begin(retries->api, &retries->pause);
}

static void begin_round(void *context) {
  struct retries *retries = context;
  list_remove(&retries->pause.link);
  while (!list_empty(&retries->others))
    http_exchange_continue(retry_at(list_pop_front(&retries->others))->exchange);
  /* The previous round may be stuck at a connection that is not served, for example because it is throttled. The other
   * writes of that round stop waiting for this connection, and join the new round. */
  list_pop_front(&retries->due);
  while (!list_empty(&retries->due))
    insert_by_arrival(&retries->writes, list_pop_front(&retries->due), retry_at);
  list_move_all(&retries->writes, &retries->due);
  review(retries->api, &retries->unsettled[false]);
  review(retries->api, &retries->unsettled[true]);
  continue_first(retries);
  if (!list_empty(&retries->due)) await_round(retries);
}

static bool hold(struct httpapi *api, struct http_exchange *exchange, bool is_refused);

static void try_again(void *context, const struct http_message *message) {
  struct retry *retry = context;
  struct retries *retries = retry->retries;
  const bool was_first = retries->due.next == &retry->link;
  list_remove(&retry->link);
  if (was_first) continue_first(retries); /* the step of the next write runs after this one */
  if (message == NULL)
    api_drop(retry->exchange, 500);
  else if (!follows_abandoned(retry) || !hold(retries->api, retry->exchange, false))
    retries->api->admit_again(retries->api, message, retry->exchange);
}

/* ---- holding requests ---- */

static struct retry *retry_of(struct retries *retries, struct http_exchange *exchange) {
  struct waits *waits = http_exchange_note(exchange);
  if (waits->retry != NULL) return waits->retry;
  struct retry *retry = waits->retry = xmalloc(sizeof *retry);
  *retry = (struct retry){.retries = retries,
                          .exchange = exchange,
                          .owner = &waits->retry,
                          .arrived_us = http_exchange_started_us(exchange),
                          .earlier = unsettled_of(retries, exchange)};
  list_init(&retry->link);
  list_init(&retry->unsettled_link);
  return retry;
}

/* `is_refused` is false for a write that only waits for earlier ones. Such a write makes no further write wait, or the
 * rounds could go on under steady load. */
static bool hold(struct httpapi *api, struct http_exchange *exchange, bool is_refused) {
  struct retries *retries = api->retries;
  uint64_t left_ms = api_time_left_ms(api, exchange), waited_ms = api->config->request_timeout_ms - left_ms;
  /* A node that stops waits for its successor, but not for a cluster that has lost its majority. */
  if (left_ms == 0 || (api->stopping && waited_ms >= api->config->election_max_ms)) return false;
  struct retry *retry = retry_of(retries, exchange);
  if (retry->earlier != NULL)
    insert_by_arrival(&retries->writes, &retry->link, retry_at);
  else
    list_push_back(&retries->others, &retry->link);
  if (retry->earlier != NULL && is_refused && list_empty(&retry->unsettled_link))
    insert_by_arrival(&retry->earlier->refused, &retry->unsettled_link, unsettled_at);
  await_round(retries);
  wait_begin(api, exchange, WAIT_ELECTION);
  http_exchange_hold(exchange, try_again, retry);
  return true;
}

/* Returns whether a new write could overtake one that is held, or whose client has left. */
static bool could_overtake(struct unsettled *earlier) {
  for (struct list *link = earlier->refused.next; link != &earlier->refused; link = link->next) {
    const struct retry *retry = unsettled_at(link);
    if (!list_empty(&retry->link) || http_exchange_input_ended(retry->exchange)) return true;
  }
  return !list_empty(&earlier->abandoned);
}

/* A forwarded write is not held: it would delay the other clients of its connection. */
bool retries_hold_new(const struct request *request) {
  struct unsettled *earlier = unsettled_of(request->api->retries, request->exchange);
  if (earlier == NULL || request->is_forwarded || !could_overtake(earlier)) return false;
  if (http_exchange_lacks_body(request->exchange)) return false;
  return hold(request->api, request->exchange, false);
}

void retries_release(const struct waits *waits) {
  struct retry *retry = waits->retry;
  if (retry == NULL) return;
  struct retries *retries = retry->retries;
  CHECK(list_empty(&retry->link));
  const bool had_abandoned = retry->earlier != NULL && !list_empty(&retry->earlier->abandoned);
  list_remove(&retry->unsettled_link);
  if (had_abandoned && list_empty(&retry->earlier->abandoned) && !list_empty(&retries->writes))
    io_timer_arm(retries->pause.timer, 0);
  *retry->owner = NULL;
  free(retry);
}

bool api_retry_later(struct httpapi *api, struct http_exchange *exchange) {
  return hold(api, exchange, true);
}

bool api_retry_after_handover(struct httpapi *api, struct http_exchange *exchange) {
  struct waits *waits = http_exchange_note(exchange);
  const uint64_t now_ms = dkv_now_ms(api->dkv);
  if (waits->handover_until_ms == 0)
    waits->handover_until_ms = now_ms + (uint64_t)HANDOVER_WAIT_TIMEOUTS * api->config->election_max_ms;
  if (now_ms + RETRY_MS >= waits->handover_until_ms) return false;
  return http_exchange_has_request(exchange) && api_retry_later(api, exchange);
}

/* A forwarded request does not wait at its receiver, where it would delay the other clients of its connection. The
 * 307 tells the forwarding member that nothing was done. */
bool api_outwait_handover(struct httpapi *api, struct http_exchange *exchange, bool is_forwarded) {
  const bool hands_over = dkv_freshness(api->dkv).awaits_successor;
  if (!is_forwarded) return hands_over && api_retry_after_handover(api, exchange);
  if (hands_over)
    api_drop(exchange, 307);
  else
    buffer_append_text(http_exchange_headers(exchange), NO_HANDOVER_HEADER ": true\r\n");
  return hands_over;
}

/* ---- creating and destroying ---- */

struct retries *retries_create(struct httpapi *api) {
  struct retries *retries = xcalloc(1, sizeof *retries);
  retries->api = api;
  retries->pause.timer = io_timer_create(api->options.loop, begin_round, retries);
  list_init(&retries->pause.link);
  list_init(&retries->writes);
  list_init(&retries->due);
  list_init(&retries->others);
  for (size_t i = 0; i < sizeof retries->unsettled / sizeof *retries->unsettled; i++) {
    list_init(&retries->unsettled[i].refused);
    list_init(&retries->unsettled[i].abandoned);
  }
  return retries;
}

void retries_destroy(struct retries *retries) {
  CHECK(list_empty(&retries->writes) && list_empty(&retries->due) && list_empty(&retries->others));
  list_remove(&retries->pause.link);
  io_timer_destroy(retries->pause.timer);
  free(retries);
}
