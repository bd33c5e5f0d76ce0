/* Decodes the parameters and the body that the row of a route declares, and decides on all other input. Only the loop
 * thread may use this module. */
#ifndef KV_HTTPAPI_INPUT_INPUT_H
#define KV_HTTPAPI_INPUT_INPUT_H

#include "httpapi/input/fields.h"
#include "httpapi/request/reply.h"

/* ---- body.c ---- */

void body_deinit(struct body *body);
/* Decodes the body as the route declares it, then calls `then`. If the body is invalid, refuses the request instead. A
 * large body is decoded in steps, so that other connections are served in between; `then` gets the sender's identity
 * after the last step. */
void body_decode(struct request *request, void (*then)(struct request *request));
/* Returns the JSON text of a body: without a byte order mark (RFC 8259, section 8.1), and empty if the body has only a
 * line end. */
struct bytes body_json_text(struct bytes sent);
/* Checks the fields `ttl_ms` and `lease`. If one is invalid, refuses the request and returns false. */
bool body_check_expiry(const struct request *request);

/* ---- input.c ---- */

/* These two functions check for input that the route does not take. They can refuse the request, like params_read. */
bool input_check_headers(const struct request *request);
bool input_check_query(const struct request *request);
/* Checks the charset of a JSON body. Can refuse the request. */
bool input_check_charset(const struct request *request);
/* Decides on a name that the route does not take in this place. `shape` is the object that has the field; NULL: the
 * name is outside of the body. Either lists the name as ignored, or returns false and says in *why what is wrong. */
bool input_judge(const struct request *request, const struct json_shape *shape, struct bytes name, struct error *why);

/* ---- params.c ---- */

struct param_row {
  const char *name; /* NULL: the parameter is in the path. The name of a header begins with a capital letter. */
  const char *type; /* the type in GET /openapi.json; see native/openapi.c */
  /* Reads and checks the value. NULL: the function of an earlier row reads this parameter, too, or the route does. */
  bool (*read)(struct request *request);
  const char *help;
  bool is_required;
};
extern const struct param_row param_rows[PARAMS];

bool params_read_rows(struct request *request, uint64_t rows); /* only for params_read */
/* Reads those parameters of the route that are in `wanted` into request->params; the client, the seq and the TTL go
 * into request->body. If a parameter is invalid, refuses the request and returns false. */
static inline bool params_read(struct request *request, uint64_t wanted) {
  wanted &= request->route->params | request->route->unlisted;
  return wanted == 0 || params_read_rows(request, wanted);
}
/* Sets *raw to whether the body is the value itself, without JSON. Can refuse the request, like params_read. */
bool params_body_is_raw(struct request *request, bool *raw);
/* Converts the spelling in `text` to its key (types/key.h), and makes *key a view of it. Returns false if it has
 * refused the request; `name` is for this message. */
bool params_unspell_key(const struct request *request, const char *name, struct buffer *text, struct bytes *key);
#define MISSING_KEY_ETAG "\"0\""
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

/* ---- ignored.c ---- */

enum { INPUT_SHOWN_BYTES = 3 * NAME_BYTES_MAX + 1 };

/* Lists a name in the header X-Ignored of the response. */
void input_ignore(const struct request *request, struct bytes name);
/* Empties that header before a request is forwarded, because the response of the leader has its own. */
void input_forget_ignored(const struct request *request);
/* Formats a client's name so that it is safe in a header and in a message. */
void input_show(struct bytes name, char out[INPUT_SHOWN_BYTES]);

#endif
