/* Makes a response of the leader one of this node. Only the loop thread may use this module. */
#ifndef KV_HTTPAPI_ETCD_ADOPT_H
#define KV_HTTPAPI_ETCD_ADOPT_H

#include "httpapi/request/api.h"

/* The function for dialect.adopt_response. Puts the id of this member into the header of the message. */
bool etcd_adopt_response(struct httpapi *api, struct bytes body, struct buffer *out, uint64_t *revision);

#endif
