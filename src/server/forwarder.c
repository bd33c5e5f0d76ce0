#include "server/forwarder.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/check.h"
#include "base/hash.h"
#include "http/client/client.h"
#include "raft/transporthttp/transporthttp.h"
#include "types/json.h"
#include "types/result.h"

enum {
  RESPONSE_BYTES_MAX = 1 << 27, /* maximum size of a response; exceeds the largest response to a transaction */
  TIMEOUT_MARGIN_MS = 1000,     /* added to the request timeout, so that the member can send its own timeout error */
  WHY_BYTES_MAX = 256,
  LINK_REQUESTS_MAX = 1024, /* maximum number of requests in flight on one connection to a member */
  LINK_BUSY_REQUESTS = 64,  /* fewer writes stay on one link, where they share system calls */
  SENDERS = 4096,           /* size of the table of senders */
  ADDED_HEADERS = 4,        /* FORWARDED_HEADER, CLIENT_ADDRESS_HEADER, Host, Content-Length */
  ADDED_HEAD_BYTES = 1024   /* maximum size of the added headers and the request line, without the path */
};

/* The connections to one member. */
struct target {
  struct node_address at;
  size_t inflight;
  struct http_client *links[FORWARDER_LINKS]; /* the connections; links[0] is for reads; NULL: not used yet */
};

/* The client connections with the same hash. While they have writes in flight, further ones take the same link. */
struct sender {
  uint32_t inflight;
  uint32_t place; /* position in target.links */
};

struct forwarder {
  struct io_loop *loop;
  struct tls *tls;
  const struct config *config;
  size_t bytes; /* total size of the requests in flight */
  struct target targets[MEMBERS_MAX];
  struct sender senders[SENDERS];
  struct sender unordered[SENDERS]; /* for HTTP/2: by connection and route; they leave a link that is busy */
  struct buffer path;               /* the path and query of a request */
  struct buffer headers;            /* the header lines of a request or response */
};

struct forwarded {
  struct forwarder *forwarder;
  struct target *target;
  struct http_client_usage *usage;
  struct http_exchange *exchange;
  struct forward_receiver *receiver; /* NULL: the client gets the response */
  size_t bytes;
  struct sender *sender; /* NULL: the request is a read */
};

struct forwarder *forwarder_create(struct io_loop *loop, struct tls *tls, const struct config *config) {
  struct forwarder *forwarder = xcalloc(1, sizeof *forwarder);
  forwarder->loop = loop;
  forwarder->tls = tls;
  forwarder->config = config;
  return forwarder;
}

static void disconnect(struct target *target) {
  for (size_t i = 0; i < FORWARDER_LINKS; i++) {
    if (target->links[i] != NULL) http_client_destroy(target->links[i]);
    target->links[i] = NULL;
  }
}

void forwarder_destroy(struct forwarder *forwarder) {
  for (size_t i = 0; i < MEMBERS_MAX; i++)
    disconnect(&forwarder->targets[i]);
  buffer_deinit(&forwarder->path);
  buffer_deinit(&forwarder->headers);
  free(forwarder);
}

/* Returns whether a header is local, and so is not forwarded. Local headers are the hop-by-hop headers, and the headers
 * that this node has already checked (httpapi/access/site.h). The headers that identify the client
 * (httpapi/access/access.h) are never local, so that both nodes see the same token. */
static bool is_local_header(const struct http_message *message, struct bytes name) {
  static const char *const local[] = {"Host",           "Content-Length",   "Transfer-Encoding",
                                      "Expect",         "Connection",       "Upgrade",
                                      "Keep-Alive",     "Proxy-Connection", "TE",
                                      "Trailer",        "Origin",           "Sec-Fetch-Site",
                                      "Sec-Fetch-Mode", FORWARDED_HEADER};
  struct bytes options;
  for (size_t i = 0; i < sizeof local / sizeof *local; i++)
    if (http_text_equal(name, local[i])) return true;
  if (!http_header_find(message, "Connection", &options) || httpapi_is_credential_header(name)) return false;
  while (options.len > 0) { /* the Connection header lists more hop-by-hop headers (RFC 9110, section 7.6.1) */
    size_t separators = 0;
    while (separators < options.len && strchr(", \t", options.data[separators]) != NULL)
      separators++;
    options = bytes_make(options.data + separators, options.len - separators);
    size_t len = http_prefix_bytes(options, HTTP_TOKEN);
    if (len > 0 && http_bytes_equal(bytes_make(options.data, len), name)) return true;
    if (len == 0 && separators == 0) return false;
    options = bytes_make(options.data + len, options.len - len);
  }
  return false;
}

/* Returns whether this node adds a header to every response itself (http/common_headers.h). */
static bool is_common_header(struct bytes name) {
  return http_text_equal(name, "Date") || http_text_equal(name, "Cache-Control") ||
         http_text_equal(name, CLUSTER_HEADER);
}

/* Appends the headers to forward, and returns their number. */
static size_t append_headers(const struct http_message *message, struct buffer *out) {
  size_t count = 0;
  for (size_t i = 0; i < message->headers_count; i++) {
    if (is_local_header(message, message->headers[i].name)) continue;
    if (message->status != 0 && is_common_header(message->headers[i].name)) continue;
    buffer_append_bytes(out, message->headers[i].name);
    buffer_append_text(out, ": ");
    buffer_append_bytes(out, message->headers[i].value);
    buffer_append_text(out, "\r\n");
    count++;
  }
  return count;
}

static void refuse(struct http_exchange *exchange, struct forward_receiver *receiver, int status, enum err_code code,
                   const char *text) {
  struct buffer body = {0};
  if (receiver != NULL) {
    receiver->done(receiver, &(struct forward_outcome){.failure = code, .body = bytes_of(text)});
    return;
  }
  json_write_error(&body, err_code_name(code), text);
  buffer_append_byte(&body, '}');
  http_exchange_reply(exchange, status, "application/json",
                      bytes_of(status == 503 || status == 429 ? HTTP_RETRY_AFTER : ""), buffer_view(&body));
  buffer_deinit(&body);
}

static void on_response(void *context, enum status status, const struct http_message *response, const char *why) {
  struct forwarded *request = context;
  struct forwarder *forwarder = request->forwarder;
  char text[WHY_BYTES_MAX];
  forwarder->bytes -= request->bytes;
  request->usage->forwarded_bytes -= request->bytes;
  request->usage->forwarded_requests--;
  request->target->inflight--;
  if (request->sender != NULL) request->sender->inflight--;
  if (status == STATUS_OK && response->status != 307) {
    buffer_clear(&forwarder->headers);
    append_headers(response, &forwarder->headers);
    struct forward_outcome outcome = {ERR_NONE, response->status, buffer_view(&forwarder->headers), response->body};
    if (request->receiver != NULL)
      request->receiver->done(request->receiver, &outcome);
    else
      http_exchange_reply(request->exchange, outcome.status, NULL, outcome.headers, outcome.body);
  } else if (status == STATUS_OK) {
    refuse(request->exchange, request->receiver, 503, ERR_NO_LEADER,
           "the leader has just changed; nothing was done, try again");
  } else if (status == STATUS_IO) {
    snprintf(text, sizeof text, "%s cannot be reached (%s); nothing was done, try again", request->target->at.id, why);
    refuse(request->exchange, request->receiver, 503, ERR_NO_LEADER, text);
  } else {
    const char *advice = "the outcome is unknown, and only a retry with the same client_id and seq is safe";
    if (request->receiver != NULL) advice = "the outcome is unknown";
    snprintf(text, sizeof text, "%s did not respond (%s); %s", request->target->at.id, why,
             request->sender != NULL ? advice : "try again");
    refuse(request->exchange, request->receiver, 504, ERR_TIMEOUT, text);
  }
  free(request);
}

/* Chooses the link for a write. A link answers in order, so a write waits for all earlier ones on it. Each pair of a
 * client and a route may use only its own random half of the links (shuffle sharding), and takes the one with the
 * fewest requests. So a flood of costly writes leaves links for other clients, and for the renewals of the same one. */
static uint32_t choose_place(const struct target *target, const struct http_exchange *exchange) {
  uint8_t pair[8];
  le_store(le_store(pair, http_exchange_client(exchange), 4), http_exchange_route(exchange), 4);
  uint64_t allowed = hash64_of(bytes_make(pair, sizeof pair), 0);
  uint32_t best = 1;
  size_t fewest = SIZE_MAX;
  for (uint32_t place = 1; place < FORWARDER_LINKS && fewest > 0; place++) {
    if ((allowed >> place & 1) == 0) continue;
    size_t requests = target->links[place] != NULL ? http_client_requests(target->links[place]) : 0;
    if (requests < fewest) best = place;
    if (requests < fewest) fewest = requests;
  }
  return best;
}

/* Returns the target for a member. If the member has none yet, reuses a target that has no requests in flight. Returns
 * NULL if all targets are busy. */
static struct target *find_target(struct forwarder *forwarder, const struct node_address *at) {
  struct target *unused = NULL;
  for (size_t i = 0; i < MEMBERS_MAX; i++) {
    struct target *target = &forwarder->targets[i];
    if (memcmp(&target->at, at, sizeof *at) == 0) return target;
    if (target->inflight == 0 && (unused == NULL || target->at.port == 0)) unused = target;
  }
  if (unused == NULL) return NULL;
  disconnect(unused);
  unused->at = *at;
  return unused;
}

static struct sender *find_sender(struct forwarder *forwarder, const struct http_exchange *exchange) {
  uint64_t connection = http_exchange_connection(exchange);
  if (http_exchange_is_ordered(exchange)) return &forwarder->senders[connection % SENDERS];
  return &forwarder->unordered[(connection + http_exchange_route(exchange)) % SENDERS];
}

static bool keeps_link(const struct sender *sender, const struct target *target, const struct http_exchange *exchange) {
  const struct http_client *link = target->links[sender->place];
  if (sender->inflight == 0) return false;
  return http_exchange_is_ordered(exchange) || link == NULL || http_client_requests(link) < LINK_BUSY_REQUESTS;
}

/* Returns the connection for a request. Reads do not share a connection with writes, because a read waits for all
 * earlier writes of its connection. */
static struct http_client *find_link(struct forwarder *forwarder, struct target *target,
                                     const struct http_exchange *exchange, struct sender *sender) {
  if (sender != NULL && !keeps_link(sender, target, exchange)) sender->place = choose_place(target, exchange);
  struct http_client **link = &target->links[sender != NULL ? sender->place : 0];
  if (*link == NULL) {
    *link = http_client_create(forwarder->loop, target->at.host, target->at.port, RESPONSE_BYTES_MAX);
    http_client_set_requests_max(*link, LINK_REQUESTS_MAX);
    if (forwarder->tls != NULL)
      http_client_use_tls(*link, forwarder->tls, target->at.id, forwarder->config->tls_required);
  }
  return *link;
}

void forwarder_send(struct forwarder *forwarder, const struct node_address *to, const struct http_message *request,
                    struct http_exchange *exchange, struct forward_receiver *receiver) {
  static const char *const methods[] = {[HTTP_METHOD_GET] = "GET",
                                        [HTTP_METHOD_HEAD] = "GET", /* the reply to the client omits the body */
                                        [HTTP_METHOD_PUT] = "PUT",
                                        [HTTP_METHOD_POST] = "POST",
                                        [HTTP_METHOD_DELETE] = "DELETE"};
  const struct config *config = forwarder->config;
  const char *method = methods[request->method];
  bool is_write = strcmp(method, "GET") != 0;
  struct http_client_usage *usage = http_exchange_usage(exchange);
  struct target *target = find_target(forwarder, to);
  struct sender *sender = is_write ? find_sender(forwarder, exchange) : NULL;
  struct http_client *link = target != NULL ? find_link(forwarder, target, exchange, sender) : NULL;
  if (exceeds_share(usage->forwarded_bytes, forwarder->bytes, config->connections_bytes) ||
      (link != NULL && exceeds_share(usage->forwarded_requests, http_client_requests(link), LINK_REQUESTS_MAX))) {
    refuse(exchange, receiver, 429, ERR_TOO_MANY_REQUESTS,
           "your token or address has too many forwarded requests in flight; nothing was done, try again later");
    return;
  }
  if (link == NULL || forwarder->bytes + request->body.len > config->connections_bytes) {
    refuse(exchange, receiver, 503, ERR_OVERLOADED,
           "too many forwarded requests are in flight; nothing was done, try again");
    return;
  }
  buffer_clear(http_exchange_headers(exchange)); /* the member's response has these headers, too */
  char address[HTTP_ADDRESS_CHARS];
  http_address_format(http_exchange_address(exchange), address);
  buffer_clear(&forwarder->path);
  buffer_append_bytes(&forwarder->path, request->path);
  if (request->query.len > 0) buffer_append_byte(&forwarder->path, '?');
  buffer_append_bytes(&forwarder->path, request->query);
  buffer_clear(&forwarder->headers);
  buffer_append_format(&forwarder->headers, FORWARDED_HEADER ": %s\r\n", receiver != NULL ? config->id : "1");
  buffer_append_format(&forwarder->headers, CLIENT_ADDRESS_HEADER ": %s\r\n", address);
  const char *name = http_exchange_client_name(exchange);
  size_t added = ADDED_HEADERS + (name[0] != '\0' ? 1U : 0U);
  if (name[0] != '\0') buffer_append_format(&forwarder->headers, FORWARDED_HEADER ": " FORWARDED_NAME "%s\r\n", name);
  /* Refuses an oversized request head. The member would reject it by closing the connection, which other clients
   * share. */
  if (append_headers(request, &forwarder->headers) + added > HTTP_HEADERS_MAX ||
      forwarder->path.len + forwarder->headers.len + ADDED_HEAD_BYTES > HTTP_HEAD_BYTES_MAX) {
    refuse(exchange, receiver, 431, ERR_TOO_LARGE,
           "the headers are too large to be forwarded; send the request to the leader");
    return;
  }

  struct forwarded *forwarded = xcalloc(1, sizeof *forwarded);
  *forwarded = (struct forwarded){.forwarder = forwarder,
                                  .target = target,
                                  .usage = usage,
                                  .exchange = exchange,
                                  .receiver = receiver,
                                  .bytes = forwarder->path.len + forwarder->headers.len + request->body.len,
                                  .sender = sender};
  uint64_t timeout_ms = config->request_timeout_ms + TIMEOUT_MARGIN_MS + request->body.len / LINK_BYTES_PER_MS_MIN;
  enum status status = http_client_send(link, method, buffer_view(&forwarder->path), buffer_view(&forwarder->headers),
                                        request->body, timeout_ms, on_response, forwarded);
  if (status != STATUS_OK) {
    free(forwarded);
    refuse(exchange, receiver, 503, ERR_OVERLOADED,
           "too many forwarded requests are in flight; nothing was done, try again");
    return;
  }
  target->inflight++;
  if (sender != NULL) sender->inflight++;
  usage->forwarded_requests++;
  usage->forwarded_bytes += forwarded->bytes;
  forwarder->bytes += forwarded->bytes;
}
