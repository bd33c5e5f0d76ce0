/* Types and functions that the files of httpapi/consul share. */
#ifndef KV_HTTPAPI_CONSUL_INTERNAL_H
#define KV_HTTPAPI_CONSUL_INTERNAL_H

#include "httpapi/calls/call.h"
#include "httpapi/consul/consul.h"
#include "httpapi/input/input.h"

#define CONSUL_TEXT "text/plain; charset=utf-8"
/* Go's client refuses the response to a read without these headers. */
#define CONSUL_LEADER_HEADERS "X-Consul-KnownLeader: true\r\nX-Consul-LastContact: 0\r\n"

struct consul {
  struct list session_readers; /* struct reader (read.c): blocking reads of sessions */
  uint64_t sessions_index;     /* gate_sessions_index when these were last woken */
  struct list held_readers;    /* struct reader: reads that wait until they may use the state */
  bool has_loading_readers;    /* some of these wait only for the keys of a snapshot */
};

static inline struct consul *consul_of(const struct httpapi *api) {
  return api_dialect_state(api, &consul_dialect);
}

static inline const char *consul_datacenter(const struct httpapi *api) {
  return api->config->datacenter[0] != '\0' ? api->config->datacenter : "dc1";
}

api_route route_consul_get, route_consul_put, route_consul_delete, route_consul_txn;
api_route route_consul_create, route_consul_renew, route_consul_destroy;
api_route route_consul_info, route_consul_list, route_consul_node;
api_route route_consul_leader, route_consul_peers, route_consul_self, route_consul_datacenters;

/* ---- query.c ---- */

enum consul_param {
  QUERY_CAS,
  QUERY_ACQUIRE,
  QUERY_RELEASE,
  QUERY_FLAGS,
  QUERY_RECURSE, /* the parameters up to this one decide what a write does */
  QUERY_KEYS,
  QUERY_RAW,
  QUERY_SEPARATOR,
  QUERY_INDEX,
  QUERY_WAIT,
  QUERY_STALE,
  QUERY_MAX_STALE,
  QUERY_CONSISTENT,
  QUERY_DC,
  QUERY_NS,
  QUERY_PARTITION,
  QUERY_TOKEN,
  CONSUL_PARAMS
};
#define QUERY(name) (1u << QUERY_##name)
enum { QUERY_READS = QUERY(INDEX) | QUERY(WAIT) | QUERY(STALE) | QUERY(MAX_STALE) | QUERY(CONSISTENT) };

struct consul_query {
  uint32_t present; /* QUERY of each parameter that was sent; of a boolean only if it is true */
  uint64_t cas;
  uint64_t flags;
  uint64_t index;
  uint64_t wait_ms;
  uint64_t age_ms_max; /* from `stale` and `max_stale`, for struct gate_need; 0: the read is linearizable */
  struct bytes text;   /* the session of `acquire` or `release`, or the separator; a view of httpapi.after */
};

/* Reads the query of a route that takes the parameters in `taken`. Like the following functions, refuses the request
 * and returns false if the input is invalid. */
bool consul_read_query(const struct request *request, uint32_t taken, struct consul_query *out);
bool consul_is_linearizable(const struct request *request); /* see struct dialect */
enum read_kind consul_classify_read(const struct request *request);
/* Decodes the parameter in the path into request->params.key. */
bool consul_read_path(struct request *request);
/* Like consul_read_path, for a key, or for a prefix that can be empty. */
bool consul_read_key(struct request *request, bool is_prefix);
bool consul_read_session_id(struct request *request, struct session_id *out);
bool consul_check_key_size(const struct request *request, struct bytes key);
bool consul_check_value_size(const struct request *request, size_t bytes);
/* Returns whether the name of a namespace or partition stands for the only one that exists. */
bool consul_is_default(struct bytes name);

/* ---- errors.c ---- */

#define CONSUL_MALFORMED_SESSION "failed session lookup: index error: UUID must be 36 characters"

/* The next three functions are members of struct dialect. */
int consul_http_status(enum err_code code);
void consul_write_error(struct httpapi *api, struct http_exchange *exchange, const struct api_error *error);
void consul_refuse_path(struct httpapi *api, struct http_exchange *exchange);
/* Appends the text of an error. It begins with the words that Consul has for this error, because clients look for
 * them. Returns the media type. */
const char *consul_append_error(struct http_exchange *exchange, struct buffer *out, enum err_code code,
                                const char *text);
/* Appends Consul's text for the failure of an operation. */
void consul_append_failure(struct buffer *out, const struct consul_op *op, const struct consul_result *result);

/* ---- read.c ---- */

/* Wakes the blocking reads of sessions, and the held reads that can go on. Call this once per turn. */
void consul_turn(struct httpapi *api);
/* Like call_read, with the consistency that the query asks for. */
void consul_call_read(struct call *call, const struct consul_query *query);

struct consul_age {
  bool knows_leader;
  uint64_t ms;
};
/* Returns the age of the state, as a read with this call.read.need reports it. */
struct consul_age consul_age(struct httpapi *api, struct gate_need need);
/* Appends the header lines X-Consul-KnownLeader and X-Consul-LastContact. */
void consul_append_age(struct consul_age age, struct buffer *lines);

/* ---- txn_results.c ---- */

/* Appends the JSON of an error to a list of errors that are separated by commas. */
void consul_append_txn_error(struct buffer *errors, uint32_t position, struct bytes what);
/* Responds to a transaction that needs no state, because it has such `errors`, or no operations. */
void consul_reply_txn(const struct request *request, const struct consul_query *query, bool writes,
                      struct bytes errors);
/* These two functions execute a transaction, and respond. They borrow the encoded operations. */
void consul_read_txn(const struct request *request, const struct consul_query *query, struct bytes ops);
void consul_write_txn(const struct request *request, struct bytes ops);

/* ---- write.c ---- */

/* Like call_begin_write. `finish` must respond, and end the call. call->kept is empty, and free for the route. */
struct call *consul_begin_write(const struct request *request,
                                void (*finish)(struct call *call, const struct apply_result *result));

/* ---- json.c ---- */

/* Appends an entry as Consul's JSON object, in two parts. The caller appends the Base64 of the value in between. */
void consul_begin_entry(struct buffer *out, const struct consul_entry *entry);
void consul_end_entry(struct buffer *out, const struct consul_entry *entry);
void consul_append_session(struct buffer *out, const struct session *session);
void consul_reply_json(struct http_exchange *exchange, struct bytes json); /* responds with 200 */
/* Like consul_reply_json, with the index of the write, which a follower that relays the response must know. */
void consul_reply_write(const struct call *call, struct bytes json);

#endif
