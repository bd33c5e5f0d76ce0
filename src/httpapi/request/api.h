/* Types and functions that the files of httpapi share. Only the loop thread may use them.
 *
 * httpapi.c makes a struct request from a message, and does everything that the row of its route declares
 * (routes/table.c): it waits for a state that is new enough, checks the token and the input that the row does not name,
 * decodes the body and the parameters, and checks the right to read. Then the route's function responds at once with
 * one of the api_write_* functions, or begins a struct call, which keeps the exchange until the response is known.
 *
 * Every callback can use the scratch buffers of struct httpapi. Their content is lost when the callback returns. */
#ifndef KV_HTTPAPI_API_H
#define KV_HTTPAPI_API_H

#include "base/thresholds.h"
#include "distributedkv/gate.h"
#include "httpapi/httpapi.h"
#include "kvsm/map/kvmap.h"
#include "tls/secret.h"
#include "types/command.h"
#include "types/json_object.h"
#include "types/tokens.h"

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
#define BODY_BIT(field) (1u << (field))
enum { BODY_CLIENT = BODY_BIT(BODY_CLIENT_ID) | BODY_BIT(BODY_SEQ) };
enum { BODY_TTLS = BODY_BIT(BODY_TTL_MS) | BODY_BIT(BODY_TTL) };
enum { BODY_EXPIRY = BODY_TTLS | BODY_BIT(BODY_LEASE) };

/* A decoded request body. The views point into `text`. */
struct body {
  uint32_t present; /* BODY_BIT of each field in the body */
  struct bytes client_id;
  uint64_t seq;
  struct bytes key;
  struct bytes value;
  struct bytes expected;
  struct bytes id;
  struct bytes address;
  struct bytes role;
  struct buffer items; /* the encoded `keys` or `entries`; see command_append_item */
  uint32_t items_count;
  struct body_txn {
    struct buffer items; /* the encoded items; see txn_append_item */
    uint32_t count;
    struct kvmap *written;  /* owned; the keys that the operations write; NULL: none */
  } txn[TXN_PARTS];         /* `if`, `then` and `else`, which can be in any order in the body */
  bool is_leased;           /* `items` has the encoding of OP_BATCH_PUT_LEASED */
  bool has_leases;          /* an operation of the transaction has a lease or a TTL */
  bool has_adds;            /* the transaction has an operation `add` */
  struct addition addition; /* from `by`, `min` and `max` of the body, or of the operation that is being read */
  uint64_t ttl_ms; /* from `ttl_ms` or `ttl`, in the body or the URL; `present` has BODY_TTL_MS for all of them */
  struct bytes ttl;
  uint64_t lease;
  struct bytes entry_key;
  struct bytes entry_value;
  struct condition entry_condition;
  bool entry_exists;
  uint64_t entry_ttl_ms;
  uint64_t entry_lease;
  struct buffer grants; /* the encoded grants; see token_append_grant (types/tokens.h) */
  uint16_t grants_count;
  bool admin;
  uint64_t expires_in_ms;
  bool remove_others;
  struct buffer text;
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

/* The inputs outside of the body, in the order in which they are checked. params.c has a row for each. */
enum param {
  PARAM_PATH_LEASE,
  PARAM_TTL,
  PARAM_TTL_MS,
  PARAM_LEASE,
  PARAM_PATH_KEY,
  PARAM_WATCHED_KEY,
  PARAM_WATCHED_PREFIX,
  PARAM_DELETED_PREFIX,
  PARAM_PREFIX,
  PARAM_AFTER,
  PARAM_LIMIT,
  PARAM_KEYS_ONLY,
  PARAM_AFTER_INDEX,
  PARAM_LAST_EVENT_ID,
  PARAM_WAIT,
  PARAM_MODE,
  PARAM_CLIENT_ID,
  PARAM_SEQ,
  PARAM_IDEMPOTENCY_KEY,
  PARAM_IF_MATCH,
  PARAM_IF_NONE_MATCH,
  PARAM_READ,
  PARAM_MIN_INDEX,
  PARAM_RAW,
  PARAM_REDIRECTED,
  PARAM_FORWARD,
  PARAMS
};
#define PARAM(name) (1u << PARAM_##name)
enum { PARAMS_READ = PARAM(READ) | PARAM(MIN_INDEX) };
enum { PARAMS_CLIENT = PARAM(CLIENT_ID) | PARAM(SEQ) | PARAM(IDEMPOTENCY_KEY) };
enum { PARAMS_HEADERS = PARAMS_CLIENT | PARAM(IF_MATCH) | PARAM(IF_NONE_MATCH) | PARAM(LAST_EVENT_ID) };

/* The values of the parameters. */
struct params {
  uint32_t present;  /* PARAM of each query parameter that was found */
  struct bytes path; /* the parameter in the path, still percent-encoded */
  struct bytes key;  /* the key or prefix that the request selects; a view of httpapi.key */
  struct bytes after;
  uint64_t after_index;
  uint64_t lease;
  uint64_t limit;
  uint64_t wait_ms;
  uint64_t min_index;
  struct condition condition; /* from If-Match or If-None-Match of a write */
  enum read_policy policy;
  enum write_mode mode;
  bool keys_only;
  bool raw;       /* the body of the response is the value itself, without JSON */
  bool is_stream; /* the client wants server-sent events */
  bool forwards;  /* the node forwards the request instead of redirecting the client (--forward-writes) */
};

enum body_form {
  FORM_NONE, /* the route takes no body */
  FORM_JSON,
  FORM_JSON_OR_EMPTY,
  FORM_JSON_OR_RAW, /* a raw body is the field `value` */
  FORM_DELETION     /* like FORM_JSON_OR_EMPTY, but a raw body is refused */
};

/* A request with its route, its sender and its decoded input. It is valid until the route's function returns. */
struct request {
  struct httpapi *api;
  const struct http_message *http;
  struct http_exchange *exchange; /* NULL: the request is only examined, and request_refuse does not respond */
  const struct route *route;
  const char *member; /* see http_exchange_member */
  bool is_forwarded;  /* see access_is_forwarded */
  bool has_secret;    /* always false without --tokens */
  struct bytes secret;
  const struct token *token; /* the identity (access/access.h); NULL: none */
  struct params params;
  struct body *body; /* NULL with FORM_NONE, unless the client has sent a body */
};

typedef void api_route(struct request *request);

/* A row of the table of routes (routes/table.c). Decoding, refusals, rights and GET /openapi.json come from it. */
struct route {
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
  uint32_t params;   /* PARAM of each parameter */
  uint32_t unlisted; /* further parameters that are checked, but that GET /openapi.json does not offer */
  enum body_form body;
  uint32_t required; /* BODY_BIT of the fields that a JSON body must contain */
  uint32_t optional;
  const char *instead_of_ttl; /* the advice for a client that sends a TTL or a lease, which the route does not take */
  const char *answer;         /* the media type of the response, or the fields of its JSON object (see openapi.c) */
  /* Further statuses, response headers and media types, separated by spaces. openapi.c derives the usual ones. */
  const char *sends;
  /* The route belongs to Consul's API (consul/consul.h). Its function reads the query and the body itself, and
   * GET /openapi.json leaves it out. */
  bool is_foreign;
  /* The body decides whether a request writes. So a follower decodes it before it forwards the request. */
  bool may_only_read;
};

/* Returns whether only the leader can execute a route. Other nodes forward the request or redirect the client. */
static inline bool route_writes(const struct route *route) {
  return route->trusts == TRUSTS_LOG || route->trusts == TRUSTS_LEADER;
}

static inline bool api_is_consul_path(struct bytes path) {
  return path.len >= 4 && memcmp(path.data, "/v1/", 4) == 0;
}

extern const struct route api_routes[];
extern const size_t api_routes_count;

/* An object that route.answer refers to by name. The last element of api_schemas has no name. */
struct api_schema {
  const char *name;
  const char *fields;
};
extern const struct api_schema api_schemas[];

#define API_STEP_BYTES ((size_t)threshold(THRESHOLD_STEP_BYTES))
enum { API_VIEW_BYTES_MAX = 1 << 26 }; /* maximum size of the overwritten values that all views together keep */

struct consul;
struct filters;
struct access_list;
struct trust;

struct httpapi {
  struct distributedkv *dkv;
  const struct config *config;
  struct httpapi_options options;
  struct http_limits stranger_limits; /* limits for requests from non-members to the cluster-internal paths */
  uint64_t started_ms;
  struct http_handler handler;
  bool stopping;
  struct httpapi_metrics metrics;
  struct list inflight; /* struct call, by `link`: calls that DistributedKV has not completed yet */
  struct list idle;     /* struct call, by `link`: unused calls that are kept for reuse */
  size_t idle_count;
  struct list pieces;         /* struct pieces: responses that are sent in pieces, oldest first; see routes/read.c */
  struct list view_responses; /* struct view_response: those that have a view, oldest first */
  struct list backups;        /* struct backup: backups that are being sent, oldest first; see routes/backup.c */
  uint32_t backups_count;
  struct list watchers;       /* struct watcher: all running watches; see routes/watch.c */
  struct filters *filters;    /* owned; the watched keys and prefixes */
  uint64_t watched_index;     /* log index up to which watchers were woken for changes */
  size_t watched_bytes;       /* the same for the changes in the next record of the history */
  uint64_t watched_tokens;    /* the result of access_refresh when watchers were last woken */
  enum status contact;        /* raft_freshness.contact of the last turn; watchers wait only while it is STATUS_OK */
  struct access_list *access; /* owned; the access tokens; NULL without --tokens */
  struct consul *consul;      /* owned */
  struct trust *trust;        /* owned */

  /* The line with CLUSTER_HEADER is formatted only when the id of the cluster changes. */
  uint64_t cluster; /* the id in `cluster_line` */
  char cluster_line[sizeof CLUSTER_HEADER ": 0123456789abcdef\r\n"];

  struct buffer openapi; /* the response to GET /openapi.json; empty until the first request */

  /* Scratch buffers: */
  struct body body;
  struct buffer key;
  struct buffer after;
  struct buffer value;
  struct buffer reply; /* the body of a response */
  struct buffer extra; /* header lines of a response */
};

/* Identifies the token of a client whose rights are checked again later; see access/access.h. */
struct access_pass {
  bool has_token; /* true: the client uses a token; false: the client has all rights */
  char secret[SECRET_CHARS];
};

/* Reads the state and responds. Borrows `state`, which has passed the gate. call->request.index is its index. */
struct call;
typedef void call_reader(struct call *call, struct kvsm *state);

/* A request whose response is sent later. */
struct call {
  struct dkv_request request;
  struct list link; /* link in httpapi.inflight or .idle; unlinked while the response waits for space */
  struct httpapi *api;
  struct http_exchange *exchange;
  struct buffer kept; /* owns the bytes of the request that the call needs later */
  struct {
    call_reader *finish;   /* NULL for a write */
    struct gate_need need; /* all zeros at first; call_read clears the age if the read is linearizable */
    struct access_pass pass;
  } read;
  struct {
    void (*finish)(struct call *call, const struct apply_result *result); /* responds, and ends the call */
    struct bytes target;                                                  /* the raw path and query, for a redirect */
    bool deduped;                                                         /* the request has a client_id and a seq */
    bool forwards; /* the client does not want to be redirected */
  } write;
  max_align_t data[]; /* the route's own struct; see CALL_DATA */
};

enum { CALL_DATA_BYTES = 160 };
/* Returns the route's own struct in a call. The struct is not initialized. Fails to compile if it is too large. */
#define CALL_DATA(call, type)                                                                                          \
  ((void)sizeof(char[sizeof(type) <= CALL_DATA_BYTES ? 1 : -1]), (type *)(void *)(call)->data)

/* ---- httpapi.c ---- */

/* Handles a request that was held from the beginning, because the tokens and the leader may have changed. */
void api_handle_held(struct httpapi *api, const struct http_message *message, struct http_exchange *exchange);
/* Returns whether the route is a write that only the leader can execute, and another node is the leader. */
bool api_is_for_leader(const struct httpapi *api, const struct route *route);
/* Forwards such a request, or redirects its client. Only for the native API. */
void api_pass_to_leader(const struct request *request);
/* Returns the route of a request; NULL: none. */
const struct route *api_route_of(const struct http_exchange *exchange);
void api_shrink_scratch(struct httpapi *api);

/* ---- call.c ---- */

struct call *call_begin(struct httpapi *api, struct http_exchange *exchange);
/* Ends a call whose response was sent. */
void call_end(struct call *call);
/* Cancels the calls in flight, and frees all calls. */
void calls_destroy(struct httpapi *api);
/* Begins a call for a read. After call_read, `finish` runs when the state is up to date, and must respond. */
struct call *call_begin_read(const struct request *request, call_reader *finish);
/* A stale read becomes linearizable if the state is too old for call->read.need. */
void call_read(struct call *call, enum read_policy policy);
/* Begins a call for a write, whose write.finish is call_respond. */
struct call *call_begin_write(const struct request *request);
/* Checks the client's rights for the keys of a command, adds the client's token to the command, and passes the command
 * to DistributedKV. */
void call_write(struct call *call, const struct request *request, struct command *command);
/* Adds the condition and the client of a request to a command, and writes the command in a new call. A conditional
 * write is synchronous unless the request itself says otherwise. */
void call_write_command(const struct request *request, struct command *command);
/* Handles the status that DistributedKV returned for a write. If the write was refused or is asynchronous, responds and
 * ends the call. */
void call_proposed(struct call *call, enum status status, const char *why);
/* Responds with the result of a write, and ends the call. */
void call_respond(struct call *call, const struct apply_result *result);

/* ---- body.c ---- */

void body_deinit(struct body *body);
/* Decodes the body as the route declares it, then calls `then`. If the body is invalid, refuses the request instead. A
 * large body is decoded in steps, so that other connections are served in between; `then` gets the sender's identity
 * after the last step. */
void body_decode(struct request *request, void (*then)(struct request *request));
/* Returns the JSON text of a body: without a byte order mark (RFC 8259, section 8.1), and empty if the body has only a
 * line end. */
struct bytes body_json_text(struct bytes sent);
/* Returns the text of the JSON reader's error `why`, or a better explanation if the body is not UTF-8. */
const char *body_json_fault(struct bytes sent, const struct error *why);
/* Checks the fields `ttl_ms` and `lease`. If one is invalid, refuses the request and returns false. */
bool body_check_expiry(const struct request *request);
/* Returns the fields that the JSON body of a route can have. */
struct json_shape body_shape(const struct route *route);
extern const struct json_shape body_all_fields; /* the fields of all routes */

/* ---- input.c ---- */

enum { INPUT_SHOWN_BYTES = 3 * NAME_BYTES_MAX + 1 };

/* Checks the query and the headers for input that the route does not take. Can refuse the request, like params_read. */
bool input_check(const struct request *request);
/* Checks the charset of a JSON body. Can refuse the request. */
bool input_check_charset(const struct request *request);
/* Decides on a name that the route does not take in this place. `shape` is the object that has the field; NULL: the
 * name is outside of the body. Either lists the name as ignored, or returns false and says in *why what is wrong. */
bool input_judge(const struct request *request, const struct json_shape *shape, struct bytes name, struct error *why);
/* Lists a name in the header X-Ignored of the response. */
void input_ignore(const struct request *request, struct bytes name);
/* Empties that header before a request is forwarded, because the response of the leader has its own. */
void input_forget_ignored(const struct request *request);
/* Formats a client's name so that it is safe in a header and in a message. */
void input_show(struct bytes name, char out[INPUT_SHOWN_BYTES]);

/* ---- params.c ---- */

struct param_row {
  const char *name; /* NULL: the parameter is in the path. The name of a header begins with a capital letter. */
  const char *type; /* the type in GET /openapi.json; see openapi.c */
  /* Reads and checks the value. NULL: the function of an earlier row reads this parameter, too, or the route does. */
  bool (*read)(struct request *request);
  const char *help;
  bool is_required;
};
extern const struct param_row param_rows[PARAMS];

/* Reads those parameters of the route that are in `wanted` into request->params; the client, the seq and the TTL go
 * into request->body. If a parameter is invalid, refuses the request and returns false. */
bool params_read(struct request *request, uint32_t wanted);
/* Sets *raw to whether the body is the value itself, without JSON. Can refuse the request, like params_read. */
bool params_body_is_raw(struct request *request, bool *raw);
/* Appends the lists of ETags in all headers with this name. */
void params_etags(const struct http_message *request, const char *name, struct buffer *out);
/* Returns whether a list of ETags contains the ETag of this version, or is "*". `accepts_weak` selects the weak
 * comparison (RFC 9110, section 8.8.3.2). */
bool etags_include(struct bytes etags, uint64_t modified, bool accepts_weak);
/* Returns the fingerprint of a write; it is empty unless the request has a client_id and a seq. It covers the meaning
 * of the request, so a retry can have other white space or another `mode`. */
struct fingerprint params_fingerprint(const struct request *request, const struct command *command);
/* Like params_fingerprint, for a change of the members or tokens, whose command differs between attempts. */
struct fingerprint params_admin_fingerprint(const struct request *request);

/* ---- reply.c ---- */

#define API_OLD_STATE                                                                                                  \
  "the state of this node may be old, because it has no leader or is behind the leader; nothing was done, try again "  \
  "or use another node"
#define API_LOADING "the node is loading a snapshot; nothing was done, try again or use another node"
#define API_JSON    "application/json"
#define API_RAW     "application/octet-stream"

#define API_UNKNOWN_TOKEN "token: unknown or expired; check the secret, or ask an admin for a new one"
#define API_EMPTY_RANGE   "is greater than max, so no sum would be allowed"
#define API_NO_LEASE      "lease: does not exist; it may have expired or been released"

/* Responds with an error to a request that has had no effect. Returns false, so that checks can return the result. */
bool request_refuse(const struct request *request, enum err_code code, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
int api_http_status(enum err_code code);
/* Removes the next part from a long value, and returns the part. Long values are written in parts, so that other
 * connections are served in between. All parts but the last can be encoded in Base64 without padding. */
struct bytes api_next_part(struct bytes *value);
/* Returns the header lines of a response: X-Raft-Index (if `index` is not 0) and `extra`, which has complete lines.
 * The result is a view of api->extra. */
struct bytes api_headers(struct httpapi *api, uint64_t index, const char *extra);
/* Adds the ETag of a key to the result of api_headers. */
struct bytes api_add_etag(struct httpapi *api, uint64_t modified);
/* Responds with JSON, and with the headers that api_headers returns. */
void api_write_json(struct httpapi *api, struct http_exchange *exchange, int status, uint64_t index, const char *extra,
                    struct bytes body);
void api_write_error(struct httpapi *api, struct http_exchange *exchange, enum err_code code, const char *text);
/* Responds with an error. `hint` names the leader (NULL: none). Unless `header` is NULL, the response has an additional
 * header line that consists of `header` (such as "Allow: ") and `value`. */
void api_write_error_with(struct httpapi *api, struct http_exchange *exchange, enum err_code code, const char *text,
                          const struct leader_hint *hint, const char *header, struct bytes value);
/* Responds with 503 not_ready. The body gives the reason and says what to do. It also contains `behind`, the number of
 * entries that are not applied yet, unless this number is 0. */
void api_write_not_ready(struct httpapi *api, struct http_exchange *exchange, const struct raft_unready *unready,
                         uint64_t behind);
/* Responds with 503, because this node cannot confirm that its state is new enough for the request. */
void api_write_old_state(struct httpapi *api, struct http_exchange *exchange);
/* Responds to a call that failed with this status. If `why` is not NULL, it replaces the default message. */
void api_write_status(struct call *call, enum status status, const char *why);
void api_append_result(struct httpapi *api, const struct apply_result *result, struct buffer *out);
/* Appends the fields of a successful transaction, up to the name of the field `results`. */
void api_begin_txn_results(bool succeeded, uint64_t index, struct buffer *out);
void api_append_txn_result(const struct txn_result *result, struct buffer *out);
/* Returns the X-Replay header line for a retried write; "" for a new one. The text is static. */
const char *api_replay_header(enum replay replay);
void api_write_result(struct call *call, const struct apply_result *result);
void api_write_accepted(struct call *call);
void api_connection_error(void *context, int status, const char *text, struct buffer *out);

#endif
