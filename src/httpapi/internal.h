/* What the files of this folder share. */
#ifndef KV_HTTPAPI_INTERNAL_H
#define KV_HTTPAPI_INTERNAL_H

#include "httpapi/request/api.h"

/* dialects.c: both lists end with NULL. */
extern const struct dialect *const api_dialects[];
extern const struct route_table *const api_route_tables[];

/* dispatch.c: sets api->admit_again, and the members of api->handler that lead a request to its route. */
void dispatch_init(struct httpapi *api);

#endif
