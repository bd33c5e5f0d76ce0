/* Parses HTTP/1.1 messages. There is one parser per connection. Only one thread may use a parser.
 *
 * llhttp splits the head into fields, and reads Content-Length and Connection. This parser checks the lines first, and
 * reads the first line and the chunks itself. With llhttp alone, the result would depend on its version, and a proxy
 * could find other requests in the same bytes (request smuggling). These are the results of llhttp 8.1 (Debian 12),
 * of its build with LLHTTP_STRICT_MODE, and of llhttp 9.2 (Debian 13):
 *
 *   input                                                        8.1      8.1 strict  9.2      this parser
 *   any bytes in place of the line ends of a chunk               accepts  refuses     refuses  refuses
 *   a space in a header name, a tab in the target                accepts  refuses     refuses  refuses
 *   a continued line (obs-fold), a header without a name         accepts  accepts     refuses  refuses
 *   a request line with two spaces, no version, or RTSP/1.0      accepts  accepts     accepts  refuses
 *   no Host in HTTP/1.1, Transfer-Encoding in HTTP/1.0           accepts  accepts     accepts  refuses
 *   UTF-8 in the target, as curl sends it                        accepts  refuses     refuses  accepts
 *   an unknown method, which must get 405                        refuses  refuses     refuses  accepts
 *
 * The parser also refuses control characters other than tabs, a Content-Length together with a Transfer-Encoding, a
 * Transfer-Encoding other than "chunked", and a second Host.
 *
 * The result does not depend on how the bytes are divided into calls of http_parser_feed. Trailers are checked and
 * dropped. */
#ifndef KV_HTTP_PARSER_H
#define KV_HTTP_PARSER_H

#include "http/message.h"

enum http_kind { HTTP_REQUESTS, HTTP_RESPONSES };

enum http_progress {
  HTTP_NEED_MORE,     /* all bytes were consumed, but the message is not complete */
  HTTP_MESSAGE,       /* a message is complete; the bytes after it were not consumed */
  HTTP_HEAD_COMPLETE, /* requests only: a large or chunked body follows, or the client expects 100 Continue */
  HTTP_FAILED         /* the input is invalid, and the parser cannot continue; see http_parser_fail_text */
};

/* Returns whether a text has a control character other than a tab. No head may have one. */
bool http_has_control(struct bytes text);

struct http_parser;

struct http_parser *http_parser_create(enum http_kind kind, uint64_t body_bytes_max); /* returns owned */
void http_parser_destroy(struct http_parser *parser);                                 /* NULL is allowed */

/* Sets a function that returns the size limit of the body for a path (as sent, without the query). */
typedef uint64_t http_body_limit(void *context, struct bytes path);
void http_parser_limit_by_path(struct http_parser *parser, http_body_limit *limit, void *context);

/* Parses `in`, and sets *consumed to the number of bytes used. Call the function again with the remaining bytes. After
 * a message whose `keep_alive` is false, the function returns HTTP_FAILED for any further byte. */
enum http_progress http_parser_feed(struct http_parser *parser, struct bytes in, size_t *consumed);
/* Tells the parser that the connection has ended. Returns:
 *   - HTTP_MESSAGE for a response whose body ends with the connection;
 *   - HTTP_NEED_MORE if the connection ended between two messages;
 *   - HTTP_FAILED in all other cases. */
enum http_progress http_parser_finish(struct http_parser *parser);

/* Returns the message after HTTP_MESSAGE, or its head without the body after HTTP_HEAD_COMPLETE. The result is valid
 * until the next call of http_parser_feed. After HTTP_FAILED, the method, the path and the headers are valid only if
 * the callback set with http_parser_limit_by_path has run for this message. */
const struct http_message *http_parser_message(const struct http_parser *parser);
/* After HTTP_HEAD_COMPLETE, returns whether the client waits for a 100 Continue. */
bool http_parser_expects_continue(const struct http_parser *parser);
/* After HTTP_FAILED, these functions return the status of the error response (400, 413, 417, 431, 501 or 505) and
 * the error message. */
int http_parser_fail_status(const struct http_parser *parser);
const char *http_parser_fail_text(const struct http_parser *parser);
/* Returns whether the current request has the method HEAD, even if the request is incomplete or invalid. */
bool http_parser_method_is_head(const struct http_parser *parser);

/* Returns whether the parser has received an incomplete message. Empty lines before a message do not count. */
bool http_parser_in_message(const struct http_parser *parser);
bool http_parser_in_body(const struct http_parser *parser);
/* Returns the bytes of the body that have arrived since the last call, and removes them from the message. So a body of
 * any size needs little memory. The result is valid until the next call of http_parser_feed. */
struct bytes http_parser_drain_body(struct http_parser *parser);
/* Makes the parser expect no body. Call this before you feed it the response to a HEAD request. */
void http_parser_expect_head(struct http_parser *parser);

/* Returns the number of bytes that http_parser_reserve must reserve before more of the current body is fed. This is the
 * length of the body, or the body size limit if the length is unknown. Returns 0 if the body is small, or if its memory
 * is already reserved. */
size_t http_parser_needs(const struct http_parser *parser);
void http_parser_reserve(struct http_parser *parser, size_t bytes);
/* Frees the memory that the current body does not use yet, such as that of the previous body. */
void http_parser_fit_body(struct http_parser *parser);
size_t http_parser_body_bytes(const struct http_parser *parser); /* number of bytes of the body that have arrived */
size_t http_parser_body_memory(const struct http_parser *parser);
size_t http_parser_head_memory(const struct http_parser *parser);
/* Frees large buffers. Call this between two messages. The call invalidates the last message. */
void http_parser_trim(struct http_parser *parser);

#endif
