/* The HTTP form of the requests that the load sends (lab/sim/load.h), and of their responses. Keys and values of the
 * load need no escaping, so both are handled as plain text. */
#ifndef KV_SIM_LOAD_HTTP_H
#define KV_SIM_LOAD_HTTP_H

#include "lab/sim/clients.h"
#include "types/command.h"

/* Holds the text of a request. */
struct sim_text {
  struct buffer target, headers, body;
};
void sim_text_deinit(struct sim_text *text);

/* These functions fill `text`, and return a request that borrows it. `query` has parameters for the URL, or is "". */
struct sim_request sim_http_write(struct sim_text *text, const struct command *command, const char *query);
struct sim_request sim_http_read(struct sim_text *text, const struct bytes *keys, size_t count);
struct sim_request sim_http_operation(struct sim_text *text, const char *op_id);

/* Returns the first value of the field `name` in a JSON body, without quotes; empty if there is none. */
struct bytes sim_http_field(const struct http_message *response, const char *name);
bool sim_http_field_is(const struct http_message *response, const char *name, const char *value);
uint64_t sim_http_number(struct bytes digits);

#endif
