/* What gRPC adds to HTTP. A body is a series of messages, each with a prefix. The status is in the lines grpc-status and
 * grpc-message, which follow the body as trailers.
 *
 * A handler responds to an error with its usual HTTP status, and with these lines among its headers. The framing of
 * HTTP/2 then sends the status 200, as gRPC demands. So metrics, the audit log, and forwarding in HTTP/1.1 need no
 * knowledge of gRPC. Any thread may call these functions. */
#ifndef KV_HTTP_GRPC_H
#define KV_HTTP_GRPC_H

#include "http/message.h"

#define GRPC_TYPE "application/grpc"

enum grpc_code {
  GRPC_OK = 0,
  GRPC_UNKNOWN = 2,
  GRPC_INVALID_ARGUMENT = 3,
  GRPC_DEADLINE_EXCEEDED = 4,
  GRPC_NOT_FOUND = 5,
  GRPC_PERMISSION_DENIED = 7,
  GRPC_RESOURCE_EXHAUSTED = 8,
  GRPC_FAILED_PRECONDITION = 9,
  GRPC_OUT_OF_RANGE = 11,
  GRPC_UNIMPLEMENTED = 12,
  GRPC_INTERNAL = 13,
  GRPC_UNAVAILABLE = 14,
  GRPC_UNAUTHENTICATED = 16
};

/* For a call with this HTTP status, HTTP/2 sends REFUSED_STREAM instead of a response. The client's gRPC library then
 * repeats the call once, at its next endpoint. So use it only for a call that has had no effect. */
enum { GRPC_HTTP_MISDIRECTED = 421 };

enum { GRPC_PREFIX_BYTES = 5 }; /* u8 is_compressed, u32 length in big endian */

/* Returns whether a request is a POST of protobuf messages with the media type of gRPC. */
bool grpc_is_request(const struct http_message *request);
/* Returns the size of the first message of a body, with its prefix; 0 if the prefix is incomplete. */
size_t grpc_message_bytes(struct bytes body);
/* Removes the first message from `body`, and sets *message to it, with its prefix. Returns false if it is incomplete. */
bool grpc_take_message(struct bytes *body, struct bytes *message);
void grpc_store_prefix(uint8_t out[GRPC_PREFIX_BYTES], uint32_t len);
/* Parses the header grpc-timeout, such as "250m". Rounds up. */
bool grpc_parse_timeout(struct bytes text, uint64_t *ms);

/* Appends `before` and the text as a header line. All bytes but printable ASCII are percent-encoded. */
void grpc_append_line(struct buffer *lines, const char *before, struct bytes text);
void grpc_append_status(struct buffer *lines, enum grpc_code code, struct bytes text);
/* Returns the code for an error whose response has no grpc-status. */
enum grpc_code grpc_code_of_status(int status);

#endif
