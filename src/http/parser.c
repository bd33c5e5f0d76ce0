/* A message passes through the states of `enum state`. In the states that are listed before IN_CHUNK, the parser reads
 * lines: take_line collects a line, and take_head_line or take_chunk_line interprets it. When the head is complete,
 * read_head lets llhttp split it into fields. Then read_framing determines from the fields where the body ends (RFC
 * 9112, section 6). */
#include "http/parser.h"

#include <inttypes.h>
#include <llhttp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/check.h"
#include "http/quota/memory.h"
#include "types/limits.h"

enum {
  KEEP_BYTES = 2048, /* capacity that each buffer of an idle parser keeps */
  HEADERS_INITIAL = 16,
  FAIL_TEXT_MAX = 128,
  CHUNK_SIZE_DIGITS_MAX = 16
};

enum state {
  IN_HEAD, /* the lines of the head; also the state between messages */
  IN_CHUNK_SIZE,
  IN_CHUNK_END, /* the empty line after the data of a chunk */
  IN_TRAILER,
  IN_CHUNK,     /* the data of a chunk: body_left more bytes */
  IN_BODY,      /* a body with a Content-Length: body_left more bytes */
  IN_OPEN_BODY, /* a body that ends with the connection */
  COMPLETE
};

struct http_parser {
  llhttp_t llhttp;
  enum http_kind kind;
  enum state state;
  uint64_t body_bytes_max;
  http_body_limit *limit; /* returns the body size limit for a path; NULL: body_bytes_max applies to all paths */
  void *limit_context;
  uint64_t message_bytes_max; /* size limit for the current body */

  struct buffer head;
  struct buffer framing; /* the current line of a chunked body */
  struct buffer body;
  size_t line_at;      /* where the current line begins in `head` or `framing` */
  size_t line_bytes;   /* size of the head so far; after the head: total size of the trailer and chunk extensions */
  size_t fields_count; /* number of header fields; after the head: number of trailer fields */
  size_t method_bytes;
  size_t target_bytes;
  size_t fields_at; /* where the second line begins in `head` */
  uint64_t body_left;
  uint64_t chunks_bytes;

  struct http_header *headers; /* owned */
  size_t headers_capacity;
  bool has_length; /* the body has a Content-Length */
  bool expects_continue;
  bool head_reported; /* HTTP_HEAD_COMPLETE was returned, or is not necessary */
  bool answers_head;  /* the next response answers a HEAD request, so it has no body */
  int fail_status;
  char fail_text[FAIL_TEXT_MAX];
  struct http_message message;
};

static bool fail(struct http_parser *parser, int status, const char *format, ...) __attribute__((format(printf, 3, 4)));

/* Sets the error of the parser. Returns false, so that callers can `return fail(...)`. */
static bool fail(struct http_parser *parser, int status, const char *format, ...) {
  va_list arguments;
  va_start(arguments, format);
  vsnprintf(parser->fail_text, sizeof parser->fail_text, format, arguments);
  va_end(arguments);
  parser->fail_status = status;
  return false;
}

static bool fail_too_large(struct http_parser *parser, const char *about, uint64_t bytes) {
  uint64_t max = parser->message_bytes_max;
  return fail(parser, 413, "the body of %s%" PRIu64 " bytes exceeds %s %" PRIu64, about, bytes,
              max == parser->body_bytes_max ? "--max-body-bytes" : "the limit of this path,", max);
}

static bool fail_framing(struct http_parser *parser) {
  return fail(parser, 400,
              "Content-Length, Transfer-Encoding: expected only one such header, with a number or with chunked");
}

/* ---- lines ---- */

#define EACH_BYTE(byte) (UINT64_C(0x0101010101010101) * (byte))

/* Returns whether one of the 8 bytes is a control character, including tab. Subtracting n from a byte below 128 sets
 * its top bit if the byte is less than n. */
static bool has_control(const uint8_t *at) {
  uint64_t word;
  memcpy(&word, at, sizeof word);
  uint64_t del = word ^ EACH_BYTE(0x7F);
  return ((((word - EACH_BYTE(' ')) & ~word) | ((del - EACH_BYTE(1)) & ~del)) & EACH_BYTE(0x80)) != 0;
}

bool http_has_control(struct bytes text) {
  for (size_t at = 0; at < text.len; at++) {
    while (text.len - at > 8 && !has_control(text.data + at))
      at += 8;
    if ((text.data[at] < ' ' && text.data[at] != '\t') || text.data[at] == 0x7F) return true;
  }
  return false;
}

/* Moves bytes from `in` to `lines` until a line is complete. Then sets *line to a view of the line, without CRLF.
 * Returns false if more bytes are needed or the line is invalid. */
static bool take_line(struct http_parser *parser, struct buffer *lines, struct bytes *in, struct bytes *line) {
  size_t left = HTTP_HEAD_BYTES_MAX - parser->line_bytes;
  const uint8_t *at = in->data;
  const uint8_t *end = at + (in->len < left ? in->len : left);
  bool behind_cr = lines->len > parser->line_at && lines->data[lines->len - 1] == '\r';
  if (left == 0)
    return fail(parser, 431, "the head, or the trailer with all chunk extensions, exceeds %d bytes",
                HTTP_HEAD_BYTES_MAX);
  const char *fault = NULL;
  while (!behind_cr && at < end && fault == NULL) {
    if (end - at >= 8 && !has_control(at)) {
      at += 8;
      continue;
    }
    uint8_t byte = *at++;
    behind_cr = byte == '\r';
    if ((byte < ' ' && !behind_cr && byte != '\t') || byte == 0x7F) fault = "a control character, or LF without CR";
  }
  bool is_complete = behind_cr && at < end;
  if (is_complete && *at++ != '\n') fault = "CR without LF";
  size_t taken = (size_t)(at - in->data);
  buffer_append(lines, in->data, taken); /* even after a fault, because the method determines the form of the error */
  if (fault != NULL) return fail(parser, 400, "line: contains %s", fault);
  parser->line_bytes += taken;
  *in = bytes_make(at, in->len - taken);
  if (!is_complete) return false;
  *line = bytes_make(lines->data + parser->line_at, lines->len - parser->line_at - 2);
  return true;
}

/* Checks the form "METHOD TARGET HTTP/1.1". */
static bool check_request_line(struct http_parser *parser, struct bytes line) {
  static const char prefix[] = " HTTP/";
  size_t prefix_bytes = sizeof prefix - 1;
  size_t method_bytes = http_prefix_bytes(line, HTTP_TOKEN);
  size_t at = method_bytes + 1;
  while (at < line.len && line.data[at] > ' ' && line.data[at] != '#')
    at++;
  if (method_bytes > 0 && at > method_bytes + 1 && at + prefix_bytes < line.len && line.data[method_bytes] == ' ' &&
      memcmp(line.data + at, prefix, prefix_bytes) == 0) {
    struct bytes version = bytes_make(line.data + at + prefix_bytes, line.len - at - prefix_bytes);
    parser->method_bytes = method_bytes;
    parser->target_bytes = at - method_bytes - 1;
    parser->message.http_1_0 = bytes_equal(version, bytes_of("1.0"));
    if (parser->message.http_1_0 || bytes_equal(version, bytes_of("1.1"))) return true;
    bool is_version = version.len == 1 || (version.len == 3 && version.data[1] == '.');
    if (is_version) return fail(parser, 505, "HTTP version: expected HTTP/1.1 or HTTP/1.0");
  }
  return fail(parser, 400, "request line: expected METHOD TARGET HTTP/1.1, separated by single spaces");
}

/* Checks the form "HTTP/1.1 200 REASON". The reason is optional. */
static bool check_status_line(struct http_parser *parser, struct bytes line) {
  enum { VERSION_BYTES = sizeof "HTTP/1.1 " - 1, STATUS_END = VERSION_BYTES + 3 };
  struct http_message *message = &parser->message;
  struct bytes version = bytes_make(line.data, line.len < VERSION_BYTES ? line.len : VERSION_BYTES);
  message->http_1_0 = bytes_equal(version, bytes_of("HTTP/1.0 "));
  if (!message->http_1_0 && !bytes_equal(version, bytes_of("HTTP/1.1 ")))
    return fail(parser, 400, "status line: expected HTTP/1.1");
  size_t at = VERSION_BYTES;
  for (; at < line.len && at < STATUS_END && line.data[at] >= '0' && line.data[at] <= '9'; at++)
    message->status = message->status * 10 + (line.data[at] - '0');
  return (message->status >= 100 && message->status <= 599 && (at == line.len || line.data[at] == ' ')) ||
         fail(parser, 400, "status: expected 100 to 599");
}

static bool check_field(struct http_parser *parser, struct bytes line) {
  size_t name_bytes = http_prefix_bytes(line, HTTP_TOKEN);
  if (++parser->fields_count > HTTP_HEADERS_MAX)
    return fail(parser, 431, "the message has more than %d header fields", HTTP_HEADERS_MAX);
  if (name_bytes > 0 && name_bytes < line.len && line.data[name_bytes] == ':') return true;
  if (line.data[0] == ' ' || line.data[0] == '\t')
    return fail(parser, 400, "header: a line must not begin with a space or a tab (obs-fold)");
  return fail(parser, 400, "header: expected NAME: VALUE, without a space before the colon");
}

/* ---- the head ---- */

/* llhttp gets all fields from one buffer, so a callback never gets a fragment of a name or value. The message can
 * therefore point into that buffer. */
static int on_name(llhttp_t *llhttp, const char *at, size_t len) {
  struct http_parser *parser = llhttp->data;
  size_t count = parser->message.headers_count++;
  if (count == parser->headers_capacity) {
    parser->headers_capacity = count == 0 ? HEADERS_INITIAL : count * 2;
    parser->headers = xrealloc(parser->headers, parser->headers_capacity * sizeof *parser->headers);
  }
  parser->headers[count] = (struct http_header){.name = bytes_make(at, len)};
  return 0;
}

static int on_value(llhttp_t *llhttp, const char *at, size_t len) {
  struct http_parser *parser = llhttp->data;
  parser->headers[parser->message.headers_count - 1].value = http_trim(bytes_make(at, len));
  return 0;
}

static int on_head_complete(llhttp_t *llhttp) {
  (void)llhttp;
  return HPE_PAUSED; /* stops llhttp, because this parser reads the body itself */
}

/* Begins a body with a Content-Length. llhttp has checked that the header occurs once and is a decimal number. */
static bool read_length(struct http_parser *parser) {
  uint64_t length = parser->llhttp.content_length;
  if (length > parser->message_bytes_max) return fail_too_large(parser, "", length);
  parser->has_length = length > 0;
  parser->body_left = length;
  parser->state = length > 0 ? IN_BODY : COMPLETE;
  return true;
}

/* Returns whether `coding` is a list of transfer codings that ends with "chunked", such as "gzip, chunked". Such a list
 * is valid but not supported, so the response is 501 (RFC 9112, section 6.1). */
static bool ends_with_chunked(struct bytes coding) {
  static const char chunked[] = "chunked";
  size_t tail = sizeof chunked - 1;
  if (coding.len <= tail || !http_text_equal(bytes_make(coding.data + coding.len - tail, tail), chunked)) return false;
  uint8_t before = coding.data[coding.len - tail - 1];
  return before == ' ' || before == '\t' || before == ',';
}

static bool read_framing(struct http_parser *parser) {
  const struct http_message *message = &parser->message;
  struct bytes coding = {0};
  size_t codings_count = http_header_count(message, "Transfer-Encoding", &coding);
  bool has_length = (parser->llhttp.flags & F_CONTENT_LENGTH) != 0;
  parser->state = COMPLETE;
  if (codings_count > 0) {
    if (has_length || codings_count > 1) return fail_framing(parser);
    if (message->http_1_0) return fail(parser, 400, "Transfer-Encoding: expected only in HTTP/1.1");
    if (ends_with_chunked(coding)) return fail(parser, 501, "Transfer-Encoding: only chunked is supported");
    if (!http_text_equal(coding, "chunked")) return fail(parser, 400, "Transfer-Encoding: expected chunked");
    parser->state = IN_CHUNK_SIZE;
  } else if (has_length) {
    return read_length(parser);
  } else if (parser->kind == HTTP_RESPONSES) {
    parser->state = IN_OPEN_BODY;
  }
  return true;
}

static bool is_host_and_port(struct bytes text) {
  return http_prefix_bytes(text, HTTP_HOST) == text.len;
}

/* Removes "http://HOST" or "https://HOST" from the target. Returns false if the target does not begin in this way. */
static bool cut_host(struct bytes *target, struct bytes *host) {
  const uint8_t *colon = memchr(target->data, ':', target->len);
  if (colon == NULL) return false;
  struct bytes scheme = bytes_make(target->data, (size_t)(colon - target->data));
  if (!http_text_equal(scheme, "http") && !http_text_equal(scheme, "https")) return false;
  size_t host_at = scheme.len + 3;
  if (target->len <= host_at || memcmp(colon, "://", 3) != 0) return false;
  size_t at = host_at;
  while (at < target->len && target->data[at] != '/' && target->data[at] != '?')
    at++;
  *host = bytes_make(target->data + host_at, at - host_at);
  *target = bytes_make(target->data + at, target->len - at);
  return host->len > 0 && is_host_and_port(*host);
}

/* Reads the target of a request: "/a?b", "http://HOST/a?b", or "*" for OPTIONS (RFC 9112, section 3.2). */
static bool read_target(struct http_parser *parser, struct bytes target) {
  struct http_message *message = &parser->message;
  if (bytes_equal(target, bytes_of("*"))) {
    if (!bytes_equal(message->method_name, bytes_of("OPTIONS")))
      return fail(parser, 400, "request target: * is allowed only with OPTIONS");
  } else if (target.data[0] != '/' && !cut_host(&target, &message->host)) {
    return fail(parser, 400, "request target: expected a path or an http URL");
  }
  const uint8_t *mark = target.len == 0 ? NULL : memchr(target.data, '?', target.len);
  size_t path_bytes = mark == NULL ? target.len : (size_t)(mark - target.data);
  message->path = path_bytes == 0 ? bytes_of("/") : bytes_make(target.data, path_bytes);
  if (mark != NULL) message->query = bytes_make(mark + 1, target.len - path_bytes - 1);
  return true;
}

static bool read_request(struct http_parser *parser) {
  struct http_message *message = &parser->message;
  struct bytes host = {0};
  struct bytes expectation = {0};
  message->method_name = bytes_make(parser->head.data, parser->method_bytes);
  message->method = http_method_parse(message->method_name);
  if (!read_target(parser, bytes_make(parser->head.data + parser->method_bytes + 1, parser->target_bytes)))
    return false;
  if (parser->limit != NULL) parser->message_bytes_max = parser->limit(parser->limit_context, message->path);

  size_t hosts_count = http_header_count(message, "Host", &host);
  if (hosts_count > 1) return fail(parser, 400, "Host: expected only once");
  if (hosts_count == 0 && !message->http_1_0) return fail(parser, 400, "Host: the header is missing");
  if (!is_host_and_port(host)) return fail(parser, 400, "Host: expected HOST or HOST:PORT");
  if (message->host.len == 0) message->host = host;

  if (!read_framing(parser)) return false;
  size_t expectations_count = message->http_1_0 ? 0 : http_header_count(message, "Expect", &expectation);
  if (expectations_count > 1 || (expectations_count == 1 && !http_text_equal(expectation, "100-continue")))
    return fail(parser, 417, "Expect: only 100-continue is supported");
  parser->expects_continue = expectations_count == 1 && parser->state != COMPLETE;
  return true;
}

static bool read_response(struct http_parser *parser) {
  const struct http_message *message = &parser->message;
  if (parser->answers_head || message->status < 200 || message->status == 204 || message->status == 304) {
    parser->state = COMPLETE;
    return true;
  }
  return read_framing(parser);
}

/* Lets llhttp split the complete head into its fields. llhttp gets a fixed first line, because it rejects unknown
 * methods, treats some known methods as a switch to a different protocol, and from version 9 rejects UTF-8 in a target.
 * The lines are well formed, so llhttp can only object to the headers that frame the body. */
static bool read_head(struct http_parser *parser) {
  struct http_message *message = &parser->message;
  bool is_request = parser->kind == HTTP_REQUESTS;
  const char *first_line = is_request ? "POST / HTTP/1.1\r\n" : "HTTP/1.1 200 OK\r\n";
  llhttp_reset(&parser->llhttp);
  llhttp_execute(&parser->llhttp, first_line, strlen(first_line));
  llhttp_errno_t outcome = llhttp_execute(&parser->llhttp, (const char *)parser->head.data + parser->fields_at,
                                          parser->head.len - parser->fields_at);
  if (outcome != HPE_PAUSED) return fail_framing(parser);
  if (message->headers_count != parser->fields_count) return fail(parser, 400, "header: the fields are ambiguous");
  message->headers = parser->headers;
  if (is_request ? !read_request(parser) : !read_response(parser)) return false;
  uint16_t flags = parser->llhttp.flags;
  message->keep_alive = (flags & F_CONNECTION_CLOSE) == 0 && parser->state != IN_OPEN_BODY &&
                        (!message->http_1_0 || (flags & F_CONNECTION_KEEP_ALIVE) != 0); /* RFC 9112, section 9.3 */
  parser->line_at = 0;
  parser->line_bytes = 0;
  parser->fields_count = 0;
  return true;
}

static void take_head_line(struct http_parser *parser, struct bytes line) {
  bool is_first = parser->line_at == 0;
  parser->line_at = parser->head.len;
  if (is_first) parser->fields_at = parser->head.len;
  if (is_first && line.len == 0) { /* an empty line before a message (RFC 9112, section 2.2) */
    buffer_clear(&parser->head);
    parser->line_at = 0;
  } else if (line.len == 0) {
    read_head(parser);
  } else if (!is_first) {
    check_field(parser, line);
  } else if (parser->kind == HTTP_REQUESTS) {
    check_request_line(parser, line);
  } else {
    check_status_line(parser, line);
  }
}

/* ---- the body ---- */

/* Reads the size of a chunk: hexadecimal digits. An extension after a semicolon is ignored. */
static void read_chunk_size(struct http_parser *parser, struct bytes line) {
  uint64_t size = 0;
  size_t digits = 0;
  for (; digits < line.len && http_hex_digit(line.data[digits]) >= 0; digits++)
    size = size << 4 | (uint64_t)http_hex_digit(line.data[digits]);
  if (digits == 0 || digits > CHUNK_SIZE_DIGITS_MAX || (digits < line.len && line.data[digits] != ';')) {
    fail(parser, 400, "chunk size: expected 1 to %d hexadecimal digits", CHUNK_SIZE_DIGITS_MAX);
    return;
  }
  if (size > parser->message_bytes_max - parser->chunks_bytes) {
    bool overflows = size > UINT64_MAX - parser->chunks_bytes;
    fail_too_large(parser, "at least ", overflows ? UINT64_MAX : parser->chunks_bytes + size);
    return;
  }
  parser->line_bytes -= digits + 2; /* line_bytes counts only the extensions */
  parser->chunks_bytes += size;
  parser->body_left = size;
  parser->state = size > 0 ? IN_CHUNK : IN_TRAILER;
}

static void take_chunk_line(struct http_parser *parser, struct bytes line) {
  if (parser->state == IN_CHUNK_SIZE) {
    read_chunk_size(parser, line);
  } else if (parser->state == IN_TRAILER) {
    if (line.len > 0)
      check_field(parser, line);
    else
      parser->state = COMPLETE;
  } else if (line.len > 0) {
    fail(parser, 400, "chunk: expected CRLF after its data");
  } else {
    parser->line_bytes -= 2;
    parser->state = IN_CHUNK_SIZE;
  }
  buffer_clear(&parser->framing);
}

static void take_body(struct http_parser *parser, struct bytes *in) {
  bool is_open = parser->state == IN_OPEN_BODY;
  uint64_t left = is_open ? parser->message_bytes_max - parser->body.len : parser->body_left;
  size_t taken = in->len < left ? in->len : (size_t)left;
  if (is_open && taken < in->len) {
    fail_too_large(parser, "at least ", parser->message_bytes_max + 1);
    return;
  }
  buffer_append(&parser->body, in->data, taken);
  *in = bytes_make(in->data + taken, in->len - taken);
  if (is_open) return;
  parser->body_left -= taken;
  if (parser->body_left == 0) parser->state = parser->state == IN_CHUNK ? IN_CHUNK_END : COMPLETE;
}

/* ---- the parser ---- */

struct http_parser *http_parser_create(enum http_kind kind, uint64_t body_bytes_max) {
  static const llhttp_settings_t settings = {
      .on_header_field = on_name, .on_header_value = on_value, .on_headers_complete = on_head_complete};
  struct http_parser *parser = xcalloc(1, sizeof *parser);
  llhttp_init(&parser->llhttp, kind == HTTP_REQUESTS ? HTTP_REQUEST : HTTP_RESPONSE, &settings);
  parser->llhttp.data = parser;
  parser->kind = kind;
  parser->body_bytes_max = body_bytes_max;
  parser->message_bytes_max = body_bytes_max;
  return parser;
}

void http_parser_destroy(struct http_parser *parser) {
  if (parser == NULL) return;
  buffer_deinit(&parser->head);
  buffer_deinit(&parser->framing);
  buffer_deinit(&parser->body);
  free(parser->headers);
  free(parser);
}

void http_parser_limit_by_path(struct http_parser *parser, http_body_limit *limit, void *context) {
  CHECK(parser->kind == HTTP_REQUESTS);
  parser->limit = limit;
  parser->limit_context = context;
}

static void begin_message(struct http_parser *parser) {
  parser->state = IN_HEAD;
  buffer_clear(&parser->head);
  buffer_clear(&parser->body);
  parser->line_at = 0;
  parser->line_bytes = 0;
  parser->fields_count = 0;
  parser->chunks_bytes = 0;
  parser->has_length = false;
  parser->expects_continue = false;
  parser->head_reported = false;
  parser->message = (struct http_message){0};
}

static enum http_progress end_message(struct http_parser *parser) {
  parser->message.body = buffer_view(&parser->body);
  if (parser->message.status >= 200) parser->answers_head = false; /* a 1xx response is sent before the final one */
  return HTTP_MESSAGE;
}

/* Returns whether HTTP_HEAD_COMPLETE must be returned now. This happens at most once per request. */
static bool reports_head(struct http_parser *parser) {
  if (parser->head_reported || parser->state == IN_HEAD || parser->kind != HTTP_REQUESTS) return false;
  parser->head_reported = true;
  bool may_be_large = parser->has_length ? parser->body_left > HTTP_SMALL_BYTES : http_parser_in_body(parser);
  return parser->expects_continue || may_be_large;
}

enum http_progress http_parser_feed(struct http_parser *parser, struct bytes in, size_t *consumed) {
  size_t in_bytes = in.len;
  struct bytes line = {0};
  if (parser->state == COMPLETE && in.len > 0 && parser->fail_status == 0) {
    if (parser->message.keep_alive)
      begin_message(parser);
    else
      fail(parser, 400, "there are unexpected bytes after the last message of the connection");
  }
  bool reports = false;
  while (in.len > 0 && parser->fail_status == 0 && parser->state != COMPLETE && !reports) {
    if (parser->state >= IN_CHUNK) {
      take_body(parser, &in);
    } else if (parser->state != IN_HEAD) {
      if (take_line(parser, &parser->framing, &in, &line)) take_chunk_line(parser, line);
    } else if (take_line(parser, &parser->head, &in, &line)) {
      take_head_line(parser, line);
      reports = parser->fail_status == 0 && parser->state != COMPLETE && reports_head(parser);
    }
  }
  *consumed = in_bytes - in.len;
  if (parser->fail_status != 0) return HTTP_FAILED;
  if (in_bytes > 0 && parser->state == COMPLETE) return end_message(parser);
  return reports ? HTTP_HEAD_COMPLETE : HTTP_NEED_MORE;
}

enum http_progress http_parser_finish(struct http_parser *parser) {
  if (parser->fail_status == 0 && !http_parser_in_message(parser)) return HTTP_NEED_MORE;
  if (parser->fail_status == 0 && parser->state == IN_OPEN_BODY) {
    parser->state = COMPLETE;
    return end_message(parser);
  }
  if (parser->fail_status == 0) fail(parser, 400, "the connection ended inside a message");
  return HTTP_FAILED;
}

const struct http_message *http_parser_message(const struct http_parser *parser) {
  CHECK(parser->state != IN_HEAD || parser->fail_status != 0);
  return &parser->message;
}

bool http_parser_expects_continue(const struct http_parser *parser) {
  return parser->expects_continue;
}

int http_parser_fail_status(const struct http_parser *parser) {
  return parser->fail_status;
}

const char *http_parser_fail_text(const struct http_parser *parser) {
  return parser->fail_text;
}

bool http_parser_method_is_head(const struct http_parser *parser) {
  return http_begins_head_request(buffer_view(&parser->head));
}

bool http_parser_in_message(const struct http_parser *parser) {
  if (parser->fail_status != 0 || parser->state == COMPLETE) return false;
  return parser->state != IN_HEAD || (parser->head.len > 0 && parser->head.data[0] != '\r');
}

bool http_parser_in_body(const struct http_parser *parser) {
  return parser->state != IN_HEAD && parser->state != COMPLETE;
}

struct bytes http_parser_drain_body(struct http_parser *parser) {
  struct bytes piece = buffer_view(&parser->body);
  parser->body.len = 0;
  parser->message.body.len = 0;
  return piece;
}

void http_parser_expect_head(struct http_parser *parser) {
  parser->answers_head = true;
}

size_t http_parser_needs(const struct http_parser *parser) {
  if (!http_parser_in_body(parser)) return 0;
  uint64_t bytes = parser->has_length ? parser->body.len + parser->body_left : parser->message_bytes_max;
  bool is_small = (parser->has_length ? bytes : parser->body.len) <= HTTP_SMALL_BYTES;
  return is_small || bytes <= parser->body.capacity ? 0 : (size_t)bytes;
}

void http_parser_reserve(struct http_parser *parser, size_t bytes) {
  if (bytes <= parser->body.capacity) return;
  parser->body.data = xrealloc(parser->body.data, bytes);
  parser->body.capacity = bytes;
}

void http_parser_fit_body(struct http_parser *parser) {
  size_t bytes = parser->body.len > KEEP_BYTES ? parser->body.len : KEEP_BYTES;
  if (bytes >= parser->body.capacity) return;
  uint8_t *data = xmalloc(bytes); /* realloc would leave a small block between large holes */
  memcpy(data, parser->body.data, parser->body.len);
  free(parser->body.data);
  parser->body.data = data;
  parser->body.capacity = bytes;
}

size_t http_parser_body_bytes(const struct http_parser *parser) {
  return parser->body.len;
}

size_t http_parser_body_memory(const struct http_parser *parser) {
  return parser->body.capacity;
}

size_t http_parser_head_memory(const struct http_parser *parser) {
  return parser->head.capacity + parser->framing.capacity + parser->headers_capacity * sizeof *parser->headers;
}

void http_parser_trim(struct http_parser *parser) {
  if (parser->state != COMPLETE && (parser->state != IN_HEAD || parser->head.len > 0)) return;
  buffer_shrink(&parser->head, KEEP_BYTES);
  buffer_shrink(&parser->framing, KEEP_BYTES);
  buffer_shrink(&parser->body, KEEP_BYTES);
  if (parser->headers_capacity <= HEADERS_INITIAL) return;
  free(parser->headers);
  parser->headers = NULL;
  parser->headers_capacity = 0;
}
