#include "httpapi/request/retries.h"

#include "base/check.h"
#include "io/loop.h"

#include <stdlib.h>

enum {
  RETRY_MS = 25,
  HANDOVER_WAIT_TIMEOUTS = 4 /* in election timeouts; a leader can attempt one transfer after the other */
};

/* The lists contain struct retry. All but `others` are sorted by the time of arrival. */
struct retries {
  struct httpapi *api;
  struct api_pause pause; /* until the next round; its timer is owned */
  struct list writes;     /* the writes that keep their order, and wait for the next round */
  struct list due;        /* such writes in the current round; the first one has been continued */
  struct list others;     /* all other requests that wait for the next round */
  struct list abandoned;  /* by `abandoned_link`: refused writes whose connection is closed, whether held or not */
  size_t refused_writes;  /* in `writes` and `due` */
};

/* A request that is or was held. It exists until retries_release. */
struct retry {
  struct list link; /* must be the first member */
  struct list abandoned_link;
  struct retries *retries;
  struct http_exchange *exchange;
  struct retry **owner; /* waits.retry of the request */
  uint64_t arrived_us;
  bool keeps_order;
  bool is_refused; /* false: it has only waited for earlier writes so far */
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

/* Renewals and waiters for a lock overwrite nothing. */
static bool keeps_order(const struct httpapi *api, const struct http_exchange *exchange) {
  const struct route *route = api_route_of(api, exchange);
  if (route == NULL || !http_exchange_is_ordered(exchange)) return false;
  return route_writes(route) && !route->is_repeatable && !route->is_local;
}

static struct retry *retry_at(struct list *link) {
  return (struct retry *)(void *)link;
}

static struct retry *abandoned_at(struct list *link) {
  return CONTAINER_OF(link, struct retry, abandoned_link);
}

/* `owner_of` returns the request that contains a link. Requests mostly come in order, so the search is short. */
static void insert_by_arrival(struct list *list, struct list *link, struct retry *(*owner_of)(struct list *link)) {
  struct list *later = list;
  while (later->prev != list && owner_of(later->prev)->arrived_us > owner_of(link)->arrived_us)
    later = later->prev;
  list_push_back(later, link);
}

/* Returns whether a write must wait for an earlier one whose client has left. Abandoned writes do not wait for each
 * other, which would take a commit each. Nor does any write wait while no leader is within reach: it cannot overtake
 * another one then, and its client may need the error at once. */
static bool follows_abandoned(const struct retries *retries, const struct http_exchange *exchange) {
  struct distributedkv *dkv = retries->api->dkv;
  if (list_empty(&retries->abandoned) || http_exchange_input_ended(exchange)) return false;
  if (!dkv_is_leader(dkv) && !dkv_freshness(dkv).reaches_leader) return false;
  return abandoned_at(retries->abandoned.next)->arrived_us < http_exchange_started_us(exchange);
}

/* ---- rounds ---- */

static void continue_first(const struct retries *retries) {
  if (!list_empty(&retries->due)) http_exchange_continue(retry_at(retries->due.next)->exchange);
}

static void continue_all(struct list *list) {
  while (!list_empty(list))
    http_exchange_continue(retry_at(list_pop_front(list))->exchange);
}

static void await_round(struct retries *retries) {
  if (list_empty(&retries->pause.link)) api_pause_begin(retries->api, &retries->pause);
}

/* Updates `abandoned`. A request that has used up its time leaves it, so that none can block the others for long. */
static void review_abandoned(struct retries *retries) {
  for (struct list *link = retries->due.next; link != &retries->due; link = link->next) {
    struct retry *retry = retry_at(link);
    if (retry->is_refused && http_exchange_input_ended(retry->exchange) && list_empty(&retry->abandoned_link))
      insert_by_arrival(&retries->abandoned, &retry->abandoned_link, abandoned_at);
  }
  while (!list_empty(&retries->abandoned) &&
         api_time_left_ms(retries->api, abandoned_at(retries->abandoned.next)->exchange) == 0)
    list_pop_front(&retries->abandoned);
}

static void begin_round(void *context) {
  struct retries *retries = context;
  list_remove(&retries->pause.link);
  continue_all(&retries->others);
  /* The previous round may be stuck at a connection that is not served, for example because it is throttled. Its turn
   * passes, and the rest of that round joins this one. */
  list_pop_front(&retries->due);
  while (!list_empty(&retries->due))
    insert_by_arrival(&retries->writes, list_pop_front(&retries->due), retry_at);
  list_move_all(&retries->writes, &retries->due);
  review_abandoned(retries);
  continue_first(retries);
  if (!list_empty(&retries->due)) await_round(retries);
}

static bool hold(struct httpapi *api, struct http_exchange *exchange, bool is_refused);

static void try_again(void *context, const struct http_message *message) {
  struct retry *retry = context;
  struct retries *retries = retry->retries;
  struct http_exchange *exchange = retry->exchange;
  const bool was_first = retries->due.next == &retry->link;
  list_remove(&retry->link);
  if (retry->keeps_order && retry->is_refused) retries->refused_writes--;
  if (was_first) continue_first(retries); /* the step of the next write runs after this one */
  if (message == NULL)
    api_drop(exchange, 500);
  else if (!retry->keeps_order || !follows_abandoned(retries, exchange) || !hold(retries->api, exchange, false))
    retries->api->admit_again(retries->api, message, exchange);
}

/* ---- holding requests ---- */

static struct retry *retry_of(struct httpapi *api, struct http_exchange *exchange) {
  struct waits *waits = http_exchange_note(exchange);
  if (waits->retry != NULL) return waits->retry;
  struct retry *retry = waits->retry = xmalloc(sizeof *retry);
  *retry = (struct retry){.retries = api->retries,
                          .exchange = exchange,
                          .owner = &waits->retry,
                          .arrived_us = http_exchange_started_us(exchange),
                          .keeps_order = keeps_order(api, exchange)};
  list_init(&retry->link);
  list_init(&retry->abandoned_link);
  return retry;
}

static bool hold(struct httpapi *api, struct http_exchange *exchange, bool is_refused) {
  struct retries *retries = api->retries;
  uint64_t left_ms = api_time_left_ms(api, exchange), waited_ms = api->config->request_timeout_ms - left_ms;
  /* A node that stops waits for its successor, but not for a cluster that has lost its majority. */
  if (left_ms == 0 || (api->stopping && waited_ms >= api->config->election_max_ms)) return false;
  struct retry *retry = retry_of(api, exchange);
  retry->is_refused |= is_refused;
  if (retry->keeps_order)
    insert_by_arrival(&retries->writes, &retry->link, retry_at);
  else
    list_push_back(&retries->others, &retry->link);
  if (retry->keeps_order && retry->is_refused) retries->refused_writes++;
  await_round(retries);
  wait_begin(api, exchange, WAIT_ELECTION);
  http_exchange_hold(exchange, try_again, retry);
  return true;
}

/* Writes that only wait for others make no further write wait. Otherwise the rounds could go on under steady load. */
bool retries_hold_new(const struct request *request) {
  const struct retries *retries = request->api->retries;
  struct http_exchange *exchange = request->exchange;
  if (retries->refused_writes == 0 && !follows_abandoned(retries, exchange)) return false;
  if (request->is_forwarded || http_exchange_lacks_body(exchange)) return false;
  return keeps_order(request->api, exchange) && hold(request->api, exchange, false);
}

void retries_release(struct httpapi *api, const struct waits *waits) {
  struct retries *retries = api->retries;
  struct retry *retry = waits->retry;
  if (retry == NULL) return;
  CHECK(list_empty(&retry->link));
  const bool was_abandoned = !list_empty(&retry->abandoned_link);
  list_remove(&retry->abandoned_link);
  if (was_abandoned && list_empty(&retries->abandoned) && !list_empty(&retries->writes))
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

/* A forwarded request does not wait at its receiver, where it would delay the other clients of its connection. Members
 * of all versions know that a 307 means that nothing was done. */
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
  list_init(&retries->abandoned);
  return retries;
}

void retries_destroy(struct retries *retries) {
  CHECK(list_empty(&retries->writes) && list_empty(&retries->due) && list_empty(&retries->others));
  list_remove(&retries->pause.link);
  io_timer_destroy(retries->pause.timer);
  free(retries);
}
