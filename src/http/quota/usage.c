#include "http/quota/usage.h"

enum {
  SLOTS_DIVISOR = 512, /* one connection can use 1/SLOTS_DIVISOR of the free request slots */
  URGENT_MAX = 3072    /* a follower can forward so many requests of one client without refusing any */
};

static size_t requests_max(const struct http_usage *totals) {
  return HTTP_REQUESTS_MAX - totals->requests_withheld;
}

/* ---- connections ---- */

void http_usage_add_connection(struct http_connection_usage *connection, struct http_usage *totals, bool is_reserved) {
  *connection = (struct http_connection_usage){.account.totals = totals, .is_reserved = is_reserved};
  if (totals != NULL && !is_reserved) totals->connections++;
}

void http_usage_reserve_connection(struct http_connection_usage *connection) {
  if (connection->account.totals != NULL) connection->account.totals->connections--;
  connection->is_reserved = true;
}

void http_usage_remove_connection(const struct http_connection_usage *connection) {
  struct http_usage *totals = connection->account.totals;
  if (totals == NULL) return;
  if (!connection->is_reserved) totals->connections--;
  if (connection->account.token != 0) totals->clients[connection->account.token].token_connections--;
}

bool http_usage_bind_token(struct http_connection_usage *connection, uint32_t token) {
  struct http_account *account = &connection->account;
  struct http_usage *totals = account->totals;
  if (account->token == token) return true;
  if (account->token != 0) totals->clients[account->token].token_connections--;
  account->token = token;
  return !exceeds_share(totals->clients[token].token_connections++, totals->connections, totals->connections_max);
}

bool http_usage_may_pipeline(const struct http_connection_usage *connection, size_t pipelined) {
  const struct http_usage *totals = connection->account.totals;
  if (totals == NULL) return true;
  size_t left = totals->requests < requests_max(totals) ? requests_max(totals) - totals->requests : 0;
  return pipelined < left / SLOTS_DIVISOR;
}

/* ---- requests ---- */

struct http_account http_usage_add_request(const struct http_connection_usage *connection) {
  struct http_account request = {.totals = connection->account.totals, .address = connection->account.address};
  if (request.totals == NULL) return request;
  request.totals->requests++;
  request.totals->clients[request.address].address_requests++;
  return request;
}

void http_usage_remove_request(const struct http_account *request) {
  struct http_usage *totals = request->totals;
  if (totals == NULL) return;
  totals->requests--;
  totals->clients[request->address].address_requests--;
  if (request->token != 0) totals->clients[request->token].token_requests--;
}

bool http_usage_address_exceeds(const struct http_account *request) {
  const struct http_usage *totals = request->totals;
  return totals != NULL &&
         exceeds_share(totals->clients[request->address].address_requests, totals->requests, requests_max(totals));
}

bool http_usage_set_token(struct http_account *request, uint32_t token) {
  struct http_usage *totals = request->totals;
  if (totals == NULL) return true;
  if (request->token != 0) totals->clients[request->token].token_requests--; /* a held request is handled again */
  request->token = token;
  return !exceeds_share(++totals->clients[token].token_requests, totals->requests, requests_max(totals));
}

/* A quarter of the slots stays free, so that these requests make no client exceed its share. */
bool http_usage_add_urgent(const struct http_account *request) {
  struct http_usage *totals = request->totals;
  if (totals == NULL || totals->urgent == URGENT_MAX || totals->requests >= requests_max(totals) / 4 * 3) return false;
  totals->urgent++;
  return true;
}

void http_usage_remove_urgent(const struct http_account *request) {
  request->totals->urgent--;
}

/* ---- throttling ---- */

void http_usage_set_sender(struct http_connection_usage *connection, enum http_sender sender) {
  if (sender > connection->sender) connection->sender = sender;
  if (sender == HTTP_SENDER_STRANGER && connection->stranger_requests < HTTP_STRANGER_REQUESTS)
    connection->stranger_requests++;
}

void http_usage_throttle(const struct http_connection_usage *connection, const struct http_account *request,
                         uint64_t until_ms) {
  if (request->totals == NULL || connection->sender == HTTP_SENDER_FORWARDER) return;
  uint64_t *throttled_until_ms = &request->totals->clients[http_account_client(request)].throttled_until_ms;
  if (*throttled_until_ms < until_ms) *throttled_until_ms = until_ms;
}

bool http_usage_is_throttled(const struct http_connection_usage *connection, uint64_t now_ms) {
  const struct http_account *account = &connection->account;
  if (connection->sender == HTTP_SENDER_FORWARDER) return false;
  if (connection->sender == HTTP_SENDER_STRANGER && connection->stranger_requests == HTTP_STRANGER_REQUESTS)
    return true;
  return account->totals != NULL &&
         (now_ms < account->totals->clients[account->address].throttled_until_ms ||
          now_ms < account->totals->clients[http_account_client(account)].throttled_until_ms);
}
