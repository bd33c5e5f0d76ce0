/* Types and functions that the files of httpapi share. Only the loop thread may use them.
 *
 * httpapi.c finds the route of a request in the table `routes`. When the state is new enough (trust.h), it checks the
 * token and calls the route's function. This function either responds at once with one of the api_write_* functions,
 * or creates a struct call. A call keeps the exchange until the response is known. There are three cases:
 *   - A write: the route decodes the body (body_decode), calls prepare_write, and passes a command to call_write. The
 *     response follows when the write was applied.
 *   - A read: the route checks the right to read (access.h), and calls call_start_read. When the state is up to date,
 *     the callback `finish` runs and responds.
 *   - An invalid request: the route calls call_refuse.
 *
 * Every callback can use the scratch buffers of struct httpapi. Their content is lost when the callback returns. */
#ifndef KV_HTTPAPI_API_H
#define KV_HTTPAPI_API_H

#include "httpapi/httpapi.h"
#include "kvsm/kvmap.h"
#include "tls/secret.h"
#include "types/command.h"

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
  BODY_LEASE,
  BODY_GRANTS,
  BODY_ADMIN,
  BODY_EXPIRES_IN_MS,
  BODY_REMOVE_OTHERS,
  BODY_FIELDS
};
#define BODY_BIT(field) (1u << (field))
enum { BODY_CLIENT = BODY_BIT(BODY_CLIENT_ID) | BODY_BIT(BODY_SEQ) };
enum { BODY_EXPIRY = BODY_BIT(BODY_TTL_MS) | BODY_BIT(BODY_LEASE) };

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
  struct condition condition; /* the condition from If-Match or If-None-Match */
  struct buffer items;        /* the encoded `keys` or `entries`; see command_append_item */
  uint32_t items_count;
  struct body_txn {
    struct buffer items; /* the encoded items; see txn_append_item */
    uint32_t count;
    struct kvmap *written; /* owned; the keys that the operations write; NULL: none */
  } txn[TXN_PARTS];        /* `if`, `then` and `else`, which can be in any order in the body */
  bool is_leased;          /* `items` has the encoding of OP_BATCH_PUT_LEASED */
  bool has_leases;         /* an operation of the transaction has a lease or a TTL */
  uint64_t ttl_ms;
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

/* The authorization that a route requires; see access.h. */
enum access {
  ACCESS_OPEN = 1, /* no token */
  ACCESS_TOKEN,    /* any token */
  /* A token with rights for the keys. call_write checks a write; the route checks a read. */
  ACCESS_KEYS,
  /* An admin, or a node that proves its id with a certificate; the route checks which member is added. */
  ACCESS_JOIN,
  ACCESS_ADMIN
};

typedef void api_route(struct httpapi *api, const struct http_message *request, struct http_exchange *exchange);

/* A row of the table of routes (httpapi.c). `summary`, `parameters` and `answer` are only for GET /openapi.json.
 * Each name in `parameters` needs a row in the table `parameters` in openapi.c.
 * `required` and `optional` are used both for GET /openapi.json and for decoding: they list the fields of a JSON body
 * that are read. */
struct route {
  enum http_effect effect;
  enum http_method method;
  const char *method_name;
  const char *path;  /* the path, including its parameter, such as "/kv/{key}" */
  size_t path_bytes; /* length of `path` up to the parameter */
  bool has_parameter;
  enum access access;
  api_route *handle;
  const char *summary;
  const char *parameters; /* names of query parameters and headers, separated by spaces */
  uint32_t required;      /* bit mask (BODY_BIT) of the fields that the JSON body must contain */
  uint32_t optional;
  const char *answer; /* the media type of the response, or the fields of its JSON object (see openapi.c) */
};

struct filters;
struct access_list;
struct token;
struct trust;

struct httpapi {
  struct distributedkv *dkv;
  const struct config *config;
  struct httpapi_options options;
  struct http_limits stranger_limits; /* limits for requests from non-members to the cluster-internal paths */
  uint64_t started_ms;
  struct http_handler handler;
  const struct route *route; /* the route whose function is running */
  bool stopping;
  struct httpapi_metrics metrics;
  struct list inflight; /* struct call, by `link`: calls that DistributedKV has not completed yet */
  struct list idle;     /* struct call, by `link`: unused calls that are kept for reuse */
  size_t idle_count;
  struct list pieces;  /* struct pieces: responses that are sent in pieces, oldest first; see routes_read.c */
  struct list backups; /* struct backup: backups that are being sent, oldest first; see routes_backup.c */
  uint32_t backups_count;
  struct list watchers;       /* struct watcher: all running watches; see routes_watch.c */
  struct filters *filters;    /* owned; the watched keys and prefixes */
  uint64_t watched_index;     /* log index up to which watchers were woken for changes */
  uint64_t watched_tokens;    /* the result of access_refresh when watchers were last woken */
  enum status contact;        /* raft_freshness.contact of the last turn; watchers wait only while it is STATUS_OK */
  struct access_list *access; /* owned; the access tokens; NULL without --tokens */
  struct trust *trust;        /* owned */

  /* The line with CLUSTER_HEADER is formatted only when the id of the cluster changes. */
  uint64_t cluster; /* the id in `cluster_line` */
  char cluster_line[sizeof CLUSTER_HEADER ": 0123456789abcdef\r\n"];

  /* Scratch buffers: */
  struct body body;
  struct buffer key;
  struct buffer value;
  struct buffer reply; /* the body of a response */
  struct buffer extra; /* header lines of a response */
};

/* The error of a request that is refused before it has any effect. */
struct fault {
  enum err_code code;
  struct error why;
};
/* Sets the code and the message of `fault`. Returns false, so that callers can `return fault_set(...)`. */
bool fault_set(struct fault *fault, enum err_code code, const char *format, ...) __attribute__((format(printf, 3, 4)));

/* Identifies the token of a client whose rights are checked again later; see access.h. */
struct access_pass {
  bool has_token; /* true: the client uses a token; false: the client has all rights */
  char secret[SECRET_CHARS];
};

/* The parameters of GET /watch, without the key or prefix. */
struct watch_params {
  bool is_prefix;
  bool is_stream; /* the client wants server-sent events */
  bool has_after;
  uint64_t after;
  uint64_t wait_ms; /* the longest time without an event */
};

/* A request whose response is sent later. */
struct call {
  struct dkv_request request;
  struct list link; /* link in httpapi.inflight or .idle; unlinked while the response waits for space */
  struct httpapi *api;
  struct http_exchange *exchange;
  void (*finish)(struct call *call); /* callback that reads the state and responds; NULL for a write */
  /* Parts of the request, depending on its kind:
   *   - get: the key, the ETags of If-Match, and the ETags of If-None-Match
   *   - scan: `prefix` and `after`
   *   - mget: the keys
   *   - write: the raw path and query */
  struct buffer text;
  size_t first_bytes;  /* length of the first part of `text`: the key of a get, or the prefix of a scan */
  size_t match_bytes;  /* a get: length of the ETags of If-Match in `text` */
  size_t limit;        /* a scan: the maximum number of entries */
  uint64_t lease;      /* GET /leases/{lease} */
  bool keys_only;      /* a scan: the response has no values */
  bool raw;            /* a get: the body of the response is the value itself, without JSON */
  bool is_unconfirmed; /* a backup: the state may lack acknowledged writes */
  bool deduped;        /* a write: the request has a client_id and a seq */
  bool forwards;       /* a write: the client does not want to be redirected; see params_forward */
  struct buffer body;  /* a write: the body of a successful response; if empty, api_write_result builds it */
  struct {
    bool is_set; /* the write ends a secret; see trust_respond_to_revocation */
    uint64_t index;
    enum replay replay;
  } revocation;
  struct watch_params watch;
  struct access_pass pass; /* the client's token, for a read or a watch */
};

/* ---- httpapi.c ---- */

struct call *call_begin(struct httpapi *api, struct http_exchange *exchange);
/* Ends a call whose response was sent. */
void call_end(struct call *call);
/* Responds with an error, and ends the call. Use this only for calls that were not passed to DistributedKV. */
void call_refuse(struct call *call, const struct fault *fault);
/* Responds with the result of a write, and ends the call. */
void call_respond(struct call *call, const struct apply_result *result);
/* Like call_respond, but delays the response if the write has ended a secret. */
void call_written(struct call *call, const struct apply_result *result);
void call_read(struct call *call, enum read_policy policy);
/* Reads the query parameters of a read, and starts the read with call_read. `finish` runs when the state is up to date,
 * and must respond. If a parameter is invalid, refuses the call instead. */
void call_start_read(struct call *call, const struct http_message *request, void (*finish)(struct call *call));
/* Sets the deadline of a write, and keeps its path and query for a redirect. Call this before the write is passed to
 * DistributedKV. */
void call_prepare_write(struct call *call, const struct http_message *request, bool deduped);
/* Handles the status that DistributedKV returned for a write. If the write was refused or is asynchronous, responds and
 * ends the call. */
void call_proposed(struct call *call, enum status status, const char *why);
/* Checks the client's rights for the keys of a command, adds the client's token to the command, and passes the command
 * to DistributedKV. Call call_prepare_write first. */
void call_write(struct call *call, const struct http_message *request, struct command *command);
/* Returns whether the route is a write that only the leader can execute, and another node is the leader. */
bool api_is_for_leader(const struct httpapi *api, const struct route *route);

/* ---- request.c ---- */

void body_deinit(struct body *body);
void body_clear(struct body *body);

/* A callback that runs after a body was decoded. Borrows `request` and `body`. */
typedef void body_decoded(struct call *call, const struct http_message *request, struct body *body);
/* Decodes the JSON body of a request, then calls `then`. If the body is invalid, refuses the call instead. Ignores
 * fields that the table of routes does not list for this route. A large body is decoded in several steps, so that other
 * connections are served in between. Call this only in the function of a route. */
void body_decode(struct call *call, const struct http_message *request, body_decoded *then);
/* Appends the JSON schema of a body with these fields (BODY_BIT). */
void body_write_schema(uint32_t required, uint32_t optional, struct buffer *out);

/* If a request is invalid, the functions below that take `fault` set `fault` and return false. */

/* Reads the query parameters `read` and `min_index`. */
bool params_read(const struct httpapi *api, const struct http_message *request, enum read_policy *policy,
                 uint64_t *min_index, struct fault *fault);
/* Reads the query parameter `forward`: whether the node forwards the request to the member that can answer it, instead
 * of redirecting the client (--forward-writes). */
bool params_forward(const struct httpapi *api, const struct http_message *request, bool *forwards, struct fault *fault);
/* Reads the query parameter `mode`. */
bool params_write(struct call *call, const struct http_message *request, struct fault *fault);
/* Reads the query parameters `prefix`, `after`, `limit` and `keys_only`. Appends `prefix` and `after` to call->text. */
bool params_scan(struct call *call, const struct http_message *request, struct fault *fault);
/* Reads the condition of a write from If-Match or If-None-Match (RFC 9110, section 13.1) into `body`. */
bool params_condition(const struct http_message *request, struct body *body, struct fault *fault);
/* Reads the query parameters `key` or `prefix` (appended to call->text), `after` and `wait`, and the headers of
 * server-sent events. */
bool params_watch(struct call *call, const struct http_message *request, struct fault *fault);
/* Reads the headers X-Client-Id and X-Seq into `body`. Fails if the JSON body has a client_id or seq, too. The header
 * Idempotency-Key serves as a client_id for a single request. */
bool params_client(const struct http_message *request, struct body *body, struct fault *fault);
/* Returns the fingerprint of a write; it is empty unless `body` has a client_id and a seq. It covers the meaning of the
 * request, so a retry can have other white space or another `mode`. Call this after params_client. */
struct fingerprint params_fingerprint(const struct http_message *request, const struct body *body,
                                      const struct command *command);
/* Like params_fingerprint, for a change of the members or tokens, whose command differs between attempts. */
struct fingerprint params_admin_fingerprint(const struct http_message *request, const struct body *body);
/* Returns the number of the token that a request carries; 0: none. A node without --tokens stores a seq under this
 * token, because a later leader with --tokens looks for the seq there. */
uint64_t params_unchecked_token(const struct httpapi *api, const struct http_message *request);
/* Decodes the key in the path, and appends it to `out`, which must be empty. Validates only the key's length. */
bool params_key(const struct httpapi *api, const struct http_message *request, struct buffer *out, struct fault *fault);
/* Reads the query parameter `ttl` into `body`. */
bool params_ttl(const struct http_message *request, struct body *body, struct fault *fault);
/* Checks the fields `ttl_ms` and `lease` of a body. */
bool params_lease(const struct body *body, struct fault *fault);
/* A raw body is the value itself, without JSON. The query parameter `raw` or the media type API_RAW selects this form.
 *   - params_body_is_raw sets *raw to whether the request body is raw.
 *   - params_wants_raw returns whether the client wants a raw response body. */
bool params_body_is_raw(const struct http_message *request, bool *raw, struct fault *fault);
bool params_wants_raw(const struct http_message *request);
/* Appends the lists of ETags in all headers with this name. */
void params_etags(const struct http_message *request, const char *name, struct buffer *out);
/* Returns whether a list of ETags contains the ETag of this version, or is "*". `accepts_weak` selects the weak
 * comparison (RFC 9110, section 8.8.3.2). */
bool etags_include(struct bytes etags, uint64_t modified, bool accepts_weak);

/* ---- reply.c ---- */

#define API_OLD_STATE                                                                                                  \
  "the state of this node may be old, because it has no leader or is behind the leader; nothing was done, try again "  \
  "or use another node"
#define API_JSON "application/json"
#define API_RAW  "application/octet-stream"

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
/* Returns the X-Replay header line for a retried write; "" for a new one. The text is static. */
const char *api_replay_header(enum replay replay);
void api_write_result(struct call *call, const struct apply_result *result);
void api_write_accepted(struct call *call);
void api_connection_error(void *context, int status, const char *text, struct buffer *out);

/* ---- openapi.c ---- */

/* Appends an OpenAPI document that describes the routes. */
void openapi_write(const struct route *routes, size_t count, const char *version, struct buffer *out);

/* ---- routes_*.c ---- */

/* Reads the query parameters and headers of a write, and then calls call_prepare_write. If a parameter or a header
 * is invalid, refuses the call and returns false. */
bool prepare_write(struct call *call, const struct http_message *request, struct body *body);
/* Adds the condition and the client of a prepared write to `command`, and starts the write. */
void finish_write(struct call *call, const struct http_message *request, const struct body *body,
                  struct command *command);
/* Begins a call for a DELETE, decodes the request body, and calls `then`. The body can be empty. */
void begin_delete(struct httpapi *api, const struct http_message *request, struct http_exchange *exchange,
                  body_decoded *then);

api_route route_kv_get, route_kv_scan, route_kv_mget, route_watch;
api_route route_kv_put, route_kv_delete, route_kv_delete_prefix, route_kv_cas, route_kv_mput, route_kv_mdelete,
    route_txn;
api_route route_ops_get;
api_route route_lease_grant, route_lease_renew, route_lease_get, route_lease_release;
api_route route_cluster_get, route_member_add, route_member_update, route_member_remove, route_cluster_leader;
api_route route_snapshot, route_backup;
api_route route_tokens_get, route_token_create, route_token_rotate, route_token_remove;
api_route route_healthz, route_readyz, route_status, route_metrics;
api_route route_openapi;
api_route route_session_get, route_session_begin, route_session_end, route_ui;

#endif
