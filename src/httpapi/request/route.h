/* The row of a route declares what dispatch.c does with a request before the route's function runs.
 *
 * If several rows match a path, the first one with the right method applies. A route for GET also serves HEAD. A row
 * with a path parameter, such as {key}, matches every path that begins with the text before the parameter.
 *
 * The column `trusts` also decides which requests a follower passes to the leader (route_writes), and which requests of
 * a connection run concurrently (http/connection.h). */
#ifndef KV_HTTPAPI_REQUEST_ROUTE_H
#define KV_HTTPAPI_REQUEST_ROUTE_H

#include "http/message.h"

struct dialect;
struct request;

/* The fields of a JSON body. input/fields.c has a row for each. */
enum body_field {
  BODY_CLIENT_ID,
  BODY_SEQ,
  BODY_KEY,
  BODY_VALUE,
  BODY_EXPECTED,
  BODY_KEYS,
  BODY_ENTRIES,
  BODY_IF,
  BODY_THEN,
  BODY_ELSE,
  BODY_ID,
  BODY_ADDRESS,
  BODY_ROLE,
  BODY_TTL_MS,
  BODY_TTL,
  BODY_LEASE,
  BODY_GRANTS,
  BODY_ADMIN,
  BODY_EXPIRES_IN_MS,
  BODY_REMOVE_OTHERS,
  BODY_BY,
  BODY_MIN,
  BODY_MAX,
  BODY_FIELDS
};
_Static_assert(BODY_FIELDS <= 64, "a set of fields has 64 bits");
#define BODY_BIT(field) ((uint64_t)1 << (field))
#define BODY_CLIENT     (BODY_BIT(BODY_CLIENT_ID) | BODY_BIT(BODY_SEQ))
#define BODY_TTLS       (BODY_BIT(BODY_TTL_MS) | BODY_BIT(BODY_TTL))
#define BODY_EXPIRY     (BODY_TTLS | BODY_BIT(BODY_LEASE))

/* The inputs outside of the body, in the order in which they are checked. input/params.c has a row for each. */
enum param {
  PARAM_PATH_LEASE,
  PARAM_TTL,
  PARAM_TTL_MS,
  PARAM_LEASE,
  PARAM_PATH_KEY,
  PARAM_WATCHED_KEY,
  PARAM_WATCHED_PREFIX,
  PARAM_DELETED_PREFIX,
  PARAM_ALL,
  PARAM_PREFIX,
  PARAM_AFTER,
  PARAM_BEFORE,
  PARAM_REVERSE,
  PARAM_LIMIT,
  PARAM_KEYS_ONLY,
  PARAM_AFTER_INDEX,
  PARAM_LAST_EVENT_ID,
  PARAM_WAIT,
  PARAM_PREVIOUS,
  PARAM_MODE,
  PARAM_CLIENT_ID,
  PARAM_SEQ,
  PARAM_IDEMPOTENCY_KEY,
  PARAM_IF_MATCH,
  PARAM_IF_NONE_MATCH,
  PARAM_READ,
  PARAM_MIN_INDEX,
  PARAM_AT,
  PARAM_REMAINING,
  PARAM_HOLDERS,
  PARAM_WHOLE,
  PARAM_RAW,
  PARAM_REDIRECTED,
  PARAM_FORWARD,
  PARAMS
};
_Static_assert(PARAMS < 64, "a set of parameters has 64 bits");
#define PARAM_BIT(param) ((uint64_t)1 << (param))
#define PARAM(name)      PARAM_BIT(PARAM_##name)
#define PARAMS_READ      (PARAM(READ) | PARAM(MIN_INDEX))
#define PARAMS_CLIENT    (PARAM(CLIENT_ID) | PARAM(SEQ) | PARAM(IDEMPOTENCY_KEY))
#define PARAMS_HEADERS   (PARAMS_CLIENT | PARAM(IF_MATCH) | PARAM(IF_NONE_MATCH) | PARAM(LAST_EVENT_ID))

enum body_form {
  FORM_NONE, /* the route takes no body */
  FORM_JSON,
  FORM_JSON_OR_EMPTY,
  FORM_JSON_OR_RAW, /* a raw body is the field `value` */
  FORM_DELETION,    /* JSON or empty; a body that is declared raw is refused, instead of being parsed as JSON */
  FORM_OWN          /* the route's function reads the body */
};

/* The authorization that a route requires; see access/access.h. */
enum access {
  ACCESS_OPEN = 1, /* no token */
  ACCESS_TOKEN,    /* any token */
  /* A token with rights for the keys: those of the command (call_write), or of a read (access_check_read). */
  ACCESS_KEYS,
  /* An admin, or a node that proves its id with a certificate; the route checks which member is added. */
  ACCESS_JOIN,
  ACCESS_ADMIN
};

/* The state that a route may trust; see access/trust.h. */
enum trusted {
  TRUSTS_ANY = 1, /* any state: the response is about this node, or the route waits for the log itself */
  TRUSTS_POLICY,  /* the state that the parameter `read` asks for */
  TRUSTS_WHOLE,   /* like TRUSTS_POLICY, but a stale read needs a whole state */
  TRUSTS_COPY,    /* like TRUSTS_POLICY, but a stale read confirms the state if it can */
  TRUSTS_LOG,     /* the log: the result is computed when the write is applied */
  TRUSTS_LEADER   /* the leader's confirmed state */
};

typedef void api_route(struct request *request);

/* A row of a table of routes. Decoding, refusals, rights and GET /openapi.json come from it. */
struct route {
  const struct dialect *dialect;
  enum http_method method;
  const char *method_name;
  const char *path;  /* the path, including its parameter, such as "/kv/{key}" */
  size_t path_bytes; /* length of `path` up to the parameter */
  bool has_parameter;
  enum access access;
  enum trusted trusts;
  api_route *handle;
  const char *function_name;
  const char *summary;
  uint64_t params;   /* PARAM of each parameter */
  uint64_t unlisted; /* further parameters that are checked, but that GET /openapi.json does not offer */
  enum body_form body;
  uint64_t required; /* BODY_BIT of the fields that a JSON body must contain */
  uint64_t optional;
  const char *instead_of_ttl; /* the advice for a client that sends a TTL or a lease, which the route does not take */
  const char *instead_of_unknown; /* the advice for any other name that the route does not take; NULL: the usual one */
  bool takes_any_input;           /* probes and links often carry parameters for other programs */
  const char *answer; /* the media type of the response, or the fields of its JSON object (see native/openapi.c) */
  /* Further statuses, response headers and media types, separated by spaces. openapi.c derives the usual ones. */
  const char *sends;
  /* The body decides whether a request writes. So a follower decodes it before it forwards the request. */
  bool may_only_read;
  bool is_renewal;     /* renews a lease or a session: it is urgent, overwrites nothing, and can be applied twice */
  bool is_local;       /* the response waits for events, or is a backup; so even a follower that is behind makes it */
  bool is_for_joining; /* with ACCESS_TOKEN: a node that is not a member yet can use its certificate instead */
  enum http_input input;
  const void *details; /* further columns that only the dialect reads */
};

/* Returns whether only the leader can execute a route. Other nodes forward the request or redirect the client. */
static inline bool route_writes(const struct route *route) {
  return route->trusts == TRUSTS_LOG || route->trusts == TRUSTS_LEADER;
}

/* The columns that every row has. `start` is the path up to its parameter. */
#define ROUTE_OF(own_dialect, verb, start, parameter, right, state, function, text)                                    \
  .dialect = &(own_dialect), .method = HTTP_METHOD_##verb, .method_name = #verb, .path = start parameter,              \
  .path_bytes = sizeof start - 1, .has_parameter = sizeof parameter > 1, .access = ACCESS_##right,                     \
  .trusts = TRUSTS_##state, .handle = function, .function_name = #function, .summary = text

struct route_table {
  const struct route *rows;
  size_t count;
};

#endif
