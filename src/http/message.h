/* HTTP/1.1 messages as plain structs: the output of the parser and the input of the encoder. */
#ifndef KV_HTTP_MESSAGE_H
#define KV_HTTP_MESSAGE_H

#include "base/bytes.h"

enum http_method {
  HTTP_METHOD_OTHER,
  HTTP_METHOD_GET,
  HTTP_METHOD_HEAD,
  HTTP_METHOD_PUT,
  HTTP_METHOD_POST,
  HTTP_METHOD_DELETE
};

enum http_method http_method_parse(struct bytes name);

/* How the handler gets the body of a gRPC request in HTTP/2 (http/grpc.h). All other bodies arrive whole. */
enum http_input {
  HTTP_INPUT_WHOLE,
  HTTP_INPUT_EACH,  /* each message is a request of its own, which must get its response from http_exchange_reply */
  HTTP_INPUT_STREAM /* the request has no body; its response in pieces calls http_exchange_receive */
};

struct http_header {
  struct bytes name;  /* the name as sent; to look up a name regardless of case, use http_header_find */
  struct bytes value; /* the value, without surrounding spaces */
};

/* A parsed message. Its views are valid until the next call of http_parser_feed. */
struct http_message {
  enum http_method method;  /* requests */
  struct bytes method_name; /* requests: the method as sent */
  struct bytes path;        /* requests: the path, still percent-encoded, without the query */
  struct bytes query;       /* requests: the raw text after the '?'; empty when absent */
  struct bytes host; /* requests: host and port, from an absolute target or the Host header (RFC 9112, section 3.2.2) */
  int status;        /* responses: 100 to 599 */
  const struct http_header *headers;
  size_t headers_count;
  struct bytes body; /* the body, with the chunked encoding removed */
  bool keep_alive;   /* another message can follow on the connection */
  bool http_1_0;
};

/* Characters that are allowed in parts of a message, in addition to letters and digits. */
#define HTTP_TOKEN      "-!#$%&'*+.^_`|~"     /* in methods and header names: RFC 9110, section 5.6.2 */
#define HTTP_HOST       ".-:[]_~%!$&'()*+,;=" /* in HOST or HOST:PORT: RFC 3986, section 3.2.2 */
#define HTTP_UNRESERVED "-._~"                /* characters that are never percent-encoded: RFC 3986, section 2.3 */
/* Returns the number of bytes at the beginning of `text` that are letters, digits or characters in `others`. */
size_t http_prefix_bytes(struct bytes text, const char *others);
/* Returns the value of a hexadecimal digit; -1 for any other byte. */
int http_hex_digit(uint8_t byte);

/* Compares two texts, ignoring ASCII case. */
bool http_bytes_equal(struct bytes a, struct bytes b);
static inline bool http_text_equal(struct bytes text, const char *wanted) {
  return text.len == strlen(wanted) && http_bytes_equal(text, bytes_make(wanted, text.len));
}
/* Returns `text` without the spaces and tabs around it. */
struct bytes http_trim(struct bytes text);
/* Returns whether a Content-Type has this media type. Parameters such as charset are ignored. */
bool http_media_type_is(struct bytes value, const char *type);
/* Returns whether `bytes` begin with the method HEAD and a space. The rest need not be a valid request. */
bool http_begins_head_request(struct bytes bytes);
/* Finds the first header with this name, ignoring ASCII case. Returns false if there is none. */
bool http_header_find(const struct http_message *message, const char *name, struct bytes *value);
/* Returns the number of headers with this name. Sets *first to the value of the first such header, if there is
 * one. */
size_t http_header_count(const struct http_message *message, const char *name, struct bytes *first);

/* Appends the percent-decoded text of a path (RFC 3986, section 2.1). Returns false and leaves `out` unchanged if an
 * escape is malformed. */
bool http_percent_decode(struct bytes raw, struct buffer *out);
/* Like http_percent_decode, for a value in a query. Here '+' is a space, as in web forms (URL standard, section
 * 5.1). */
bool http_query_decode(struct bytes raw, struct buffer *out);
/* Appends `text`, and percent-encodes all characters except unreserved ones. */
void http_percent_encode(struct bytes text, struct buffer *out);
/* Finds the first value of `name` in a query such as "a=1&b=2". The value is still encoded. Returns false if there is
 * none. */
bool http_query_find(struct bytes query, const char *name, struct bytes *raw);

enum { HTTP_ADDRESS_CHARS = 48 };
/* Formats a client address from http_exchange_address as text. An empty address gives "". For an IPv6 address, only the
 * network prefix is available (io/tcp.h). */
void http_address_format(struct bytes address, char out[HTTP_ADDRESS_CHARS]);

/* Returns the reason phrase of a status, such as "Not Found"; "Unknown" for an unknown status. The text is static. */
const char *http_reason(int status);

/* Appends a response: status line, Content-Type (unless it is NULL), Content-Length, `common`, `extra`,
 * "Connection: close" if `close` is set, and the body. `common` and `extra` have complete "Name: value\r\n" lines. With
 * `head_only`, the body is left out, but Content-Length still gives the length of the body. Responses with status 1xx,
 * 204 and 304 have neither a body nor a Content-Length (RFC 9110, section 8.6). */
void http_encode_response(struct buffer *out, int status, const char *content_type, struct bytes common,
                          struct bytes extra, struct bytes body, bool head_only, bool close);
/* Appends the head of a response whose body follows in pieces. `length` is the length of the body. If it is
 * UINT64_MAX, the body is chunked or ends with the connection. The status must allow a body. */
void http_encode_stream_head(struct buffer *out, int status, const char *content_type, struct bytes common,
                             struct bytes extra, uint64_t length, bool chunked, bool close);
/* Appends a request. `target` is the raw target, such as "/kv/a?read=stale"; `host` is the value of the Host header;
 * `extra` is as in http_encode_response. Content-Length is sent if there is a body, and always with PUT and POST. */
void http_encode_request(struct buffer *out, const char *method, struct bytes target, struct bytes host,
                         struct bytes extra, struct bytes body);

#endif
