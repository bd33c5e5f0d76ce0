/* Checks whether a request may use its route, and explains a refusal. */
#include "base/check.h"
#include "httpapi/access/audit.h"
#include "httpapi/access/internal.h"

static int shown(struct bytes text) {
  return text.len < KEY_SHOWN_BYTES_MAX ? (int)text.len : KEY_SHOWN_BYTES_MAX;
}

bool access_is_identified(const struct request *request) {
  enum access access = request->route->access;
  if (access == ACCESS_OPEN || request->token != NULL) return true;
  if (request->has_secret || request->named_token != 0) return false;
  /* Accepts a request without a secret if a member has forwarded it. If that member runs with --tokens, it has already
   * checked the client's certificate. So tokens protect a cluster only if all members run with --tokens. */
  if (access == ACCESS_TOKEN && access_is_member(request->api, request->member)) return true;
  return (access == ACCESS_JOIN || request->route->is_for_joining) && access_certified_id(request)[0] != '\0';
}

uint32_t access_token_hash(const struct token *token) {
  return 1 + (uint32_t)(token->number % (CLIENT_HASHES - 1));
}

/* Counts the request and its connection against the token. If the token has too many requests or connections, responds
 * with an error and returns false. Any client can claim to forward a request, so only connections with a
 * certificate are exempt. */
static bool check_share(const struct request *request) {
  struct http_exchange *exchange = request->exchange;
  const char *refusal = NULL;
  bool is_shared = request->is_forwarded, is_exempt = is_shared && request->member[0] != '\0';
  if (!http_exchange_set_token(exchange, access_token_hash(request->token)))
    refusal = "token: this token has too many requests in flight; nothing was done, try again later";
  if (!is_exempt && !http_exchange_bind_token(exchange, is_shared))
    refusal = "token: this token has too many connections; close some, or try again later";
  return refusal == NULL || request_refuse(request, ERR_TOO_MANY_REQUESTS, "%s", refusal);
}

static void unauthorized(struct httpapi *api, struct http_exchange *exchange, const char *why) {
  api_write_error_with(api, exchange, ERR_UNAUTHORIZED, why, NULL, "WWW-Authenticate: ", bytes_of("Bearer"));
}

void access_refuse_token(struct httpapi *api, struct http_exchange *exchange) {
  unauthorized(api, exchange, API_UNKNOWN_TOKEN);
}

/* Returns whether a node vouches for its client's certificate, but has not proved that it is a member. This happens if
 * the node's own certificate has expired. With --tls-required, such a request does not count as forwarded. */
static bool has_unproven_forwarder(const struct request *request) {
  const struct http_message *http = request->http;
  struct bytes ignored;
  if (request->has_secret || access_is_member(request->api, request->member)) return false;
  return http_header_find(http, CLIENT_ADDRESS_HEADER, &ignored) &&
         (access_find_forwarded_name(http, &ignored) || http_header_find(http, FOR_MEMBER_HEADER, &ignored));
}

/* The client is not at fault, so it gets a temporary error. Anybody can send such headers, so the audit log still
 * records a denial. */
static void refuse_forwarder(const struct request *request) {
  audit_refusal(request->exchange, 401);
  request_refuse(request, ERR_NOT_READY, API_BAD_FORWARDER);
}

/* Responds with 401 to a request without an identity. `name` is the name in the certificate that it relies on. */
static void refuse_stranger(const struct request *request, struct bytes name) {
  struct error text;
  const char *why;
  if (request->has_secret) {
    why = API_UNKNOWN_TOKEN;
  } else if (request->named_token != 0) {
    error_set(&text, STATUS_INVALID,
              "token: \"%.*s\", the name in your certificate, is unknown or expired; ask an admin for this token",
              shown(name), (const char *)name.data);
    why = text.text;
  } else if (request->client_name[0] != '\0') {
    why = API_NO_TOKEN "; to write with its certificate, a browser needs the header X-Requested-With";
  } else {
    const struct config *config = request->api->config;
    bool reads = request->http->method == HTTP_METHOD_GET || request->http->method == HTTP_METHOD_HEAD;
    error_set(&text, STATUS_INVALID, API_NO_TOKEN "%s%s",
              config->tls_client_ca[0] != '\0'
                  ? ", or use a valid certificate from --tls-client-ca whose common name is the name of a token"
                  : "",
              reads || config->forward_writes
                  ? ""
                  : ". Clients drop Authorization when a follower redirects them; use X-Token, or --forward-writes");
    why = text.text;
  }
  unauthorized(request->api, request->exchange, why);
}

bool access_check_route(const struct request *request) {
  struct httpapi *api = request->api;
  struct http_exchange *exchange = request->exchange;
  const struct token *token = request->token;
  enum access access = request->route->access;
  if (api->access == NULL || access == ACCESS_OPEN) return true;
  struct bytes name = bytes_of("");
  if (request->named_token != 0 && access_find_name(request, &name)) audit_set_certificate(exchange, name);
  const char *member = request->is_forwarded ? access_member_of(request) : NULL;
  if (member != NULL) audit_set_certificate(exchange, bytes_of(member));
  if (!access_is_identified(request)) {
    if (has_unproven_forwarder(request))
      refuse_forwarder(request);
    else
      refuse_stranger(request, name);
    return false;
  }
  if (token != NULL) audit_set_identity(exchange, request->http, token);
  if (access_has_token(request) && !check_share(request)) return false;
  if (access != ACCESS_ADMIN && access != ACCESS_JOIN) return true;
  bool allowed = token == NULL || token->admin; /* token is NULL for a joining node; see access_check_join */
  audit_set_administrative(exchange, true);
  return allowed || request_refuse(request, ERR_FORBIDDEN, "token: this request needs a token with \"admin\":true");
}

bool access_check_join(const struct request *request, struct bytes id) {
  const struct token *token = access_token_of(request);
  const char *member = access_certified_id(request);
  if (token->admin || (member[0] != '\0' && bytes_equal(id, bytes_of(member)))) return true;
  return request_refuse(request, ERR_FORBIDDEN, "id: expected \"%s\", the id in the certificate of the joining node",
                        member);
}
