/* A call is a request that waits for DistributedKV. It keeps the exchange until the response is known. A read gets its
 * state from the gate, and a write passes the last checks of its token. Only the loop thread may use this module. */
#ifndef KV_HTTPAPI_CALLS_CALL_H
#define KV_HTTPAPI_CALLS_CALL_H

#include "httpapi/access/access.h"
#include "httpapi/request/reply.h"

struct call;
struct read_copy;

/* Reads the state and responds. Borrows `state`, which has passed the gate. call->request.index is its index. */
typedef void call_reader(struct call *call, struct gate_state *state);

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
    const struct gate_permit *permit; /* NULL: the call reads no keys */
    struct read_copy *copy;           /* see calls/read_copies.h; NULL: none */
  } read;
  struct {
    void (*finish)(struct call *call, const struct apply_result *result); /* responds, and ends the call */
    struct bytes target;                                                  /* the raw path and query, for a redirect */
    bool deduped;                                                         /* the request has a client_id and a seq */
    bool forwards;     /* the client does not want to be redirected */
    bool is_forwarded; /* by another member */
  } write;
  struct {
    struct io_timer *timer; /* owned; NULL unless the call waits in call_delay */
    void (*then)(struct call *call);
  } delay;
  max_align_t data[]; /* the route's own struct; see CALL_DATA */
};

enum { CALL_DATA_BYTES = 160 };
/* Returns the route's own struct in a call. The struct is not initialized. Fails to compile if it is too large. */
#define CALL_DATA(call, type)                                                                                          \
  ((void)sizeof(char[sizeof(type) <= CALL_DATA_BYTES ? 1 : -1]), (type *)(void *)(call)->data)

/* ---- call.c ---- */

struct call *call_begin(struct httpapi *api, struct http_exchange *exchange);
/* Ends a call whose response was sent. */
void call_end(struct call *call);
/* Runs `then` after `delay_ms`, for a call that no longer waits for DistributedKV. */
void call_delay(struct call *call, enum wait_name name, uint64_t delay_ms, void (*then)(struct call *call));
/* Cancels the calls in flight, and frees all calls. */
void calls_destroy(struct httpapi *api);
/* Begins a call for a read. After call_read, `finish` runs when the state is up to date, and must respond.
 * `permit` is for the keys that it reads (access_permit); NULL: it takes neither keys nor a view from the gate. */
struct call *call_begin_read(const struct request *request, const struct gate_permit *permit, call_reader *finish);
/* A stale read becomes linearizable if the state is too old for call->read.need. At a follower that is behind, the
 * leader may answer a linearizable read; then `finish` never runs. */
void call_read(struct call *call, enum read_policy policy);
/* A stale read that first waits for a linearizable one, but for no longer than an election timeout. Only a node
 * that has no leader falls back to a state that is older than the responses that it has relayed. */
void call_read_soon(struct call *call);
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

/* ---- results.c ---- */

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

#endif
