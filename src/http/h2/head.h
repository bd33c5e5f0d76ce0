/* Collects and checks the header fields of a request in HTTP/2 (RFC 9113, section 8). nghttp2 could check them, but it
 * refuses the :authority that some gRPC clients send. A head that has passed can be forwarded in HTTP/1.1. */
#ifndef KV_HTTP_H2_HEAD_H
#define KV_HTTP_H2_HEAD_H

#include "http/message.h"

/* The initial state is all zeros. */
struct h2_head {
  struct buffer text;    /* the names and values, one after the other */
  struct buffer headers; /* struct http_header; until h2_head_finish, only their lengths are set */
  int fail_status;       /* 0: the head is valid so far */
  const char *fail_text;

  /* The results of h2_head_finish: */
  struct http_message message;
  bool is_grpc;
  bool expects_continue;
  uint64_t length;     /* from content-length; UINT64_MAX: none */
  uint64_t timeout_ms; /* from grpc-timeout; UINT64_MAX: none */
};

void h2_head_add(struct h2_head *head, struct bytes name, struct bytes value);
void h2_head_finish(struct h2_head *head);
void h2_head_deinit(struct h2_head *head);

#endif
