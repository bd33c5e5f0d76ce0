/* libFuzzer target of the JSON parser. It checks for every input:
 *
 *   - json_read accepts the same texts as a second, very simple parser of the RFC 8259 grammar. The exceptions are
 *     duplicate fields, too many fields, and numbers that are too long, which json_read refuses.
 *   - Parsing in steps gives the same result.
 *   - An accepted text can be written in canonical form, and parsing this form gives the same events.
 *   - json_number_u64 returns the exact value of unsigned integers, and refuses all other numbers. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/check.h"
#include "base/encoding.h"
#include "types/json.h"
#include "types/limits.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* ---- the grammar ---- */

struct cursor {
  const uint8_t *at;
  const uint8_t *end;
};

static int peek(const struct cursor *c) {
  return c->at < c->end ? *c->at : -1;
}

static bool accept(struct cursor *c, const char *text) {
  size_t len = strlen(text);
  if ((size_t)(c->end - c->at) < len || memcmp(c->at, text, len) != 0) return false;
  c->at += len;
  return true;
}

static void skip_space(struct cursor *c) {
  while (peek(c) == ' ' || peek(c) == '\t' || peek(c) == '\n' || peek(c) == '\r')
    c->at++;
}

static bool digits(struct cursor *c) {
  const uint8_t *start = c->at;
  while (peek(c) >= '0' && peek(c) <= '9')
    c->at++;
  return c->at > start;
}

static bool number(struct cursor *c) {
  accept(c, "-");
  if (!accept(c, "0") && !digits(c)) return false;
  if (accept(c, ".") && !digits(c)) return false;
  if (!accept(c, "e") && !accept(c, "E")) return true;
  if (!accept(c, "+")) accept(c, "-");
  return digits(c);
}

static bool hex4(struct cursor *c, unsigned *unit) {
  char text[5] = {0};
  for (int i = 0; i < 4; i++) {
    if (peek(c) < 0 || strchr("0123456789abcdefABCDEF", peek(c)) == NULL || peek(c) == 0) return false;
    text[i] = (char)*c->at++;
  }
  *unit = (unsigned)strtoul(text, NULL, 16);
  return true;
}

static bool escape(struct cursor *c) {
  int letter = peek(c);
  if (letter <= 0) return false;
  c->at++;
  if (letter != 'u') return strchr("\"\\/bfnrt", letter) != NULL;
  unsigned unit;
  if (!hex4(c, &unit)) return false;
  if (unit < 0xD800 || unit > 0xDFFF) return true;
  unsigned low;
  return unit < 0xDC00 && accept(c, "\\u") && hex4(c, &low) && low >= 0xDC00 && low <= 0xDFFF;
}

static bool string(struct cursor *c) {
  if (!accept(c, "\"")) return false;
  while (!accept(c, "\"")) {
    if (peek(c) < 0x20) return false;
    if (*c->at++ == '\\' && !escape(c)) return false;
  }
  return true;
}

static bool value(struct cursor *c, unsigned depth);

static bool element(struct cursor *c, bool named, unsigned depth) {
  skip_space(c);
  if (named) {
    if (!string(c)) return false;
    skip_space(c);
    if (!accept(c, ":")) return false;
  }
  return value(c, depth);
}

static bool elements(struct cursor *c, const char *end, unsigned depth) {
  skip_space(c);
  if (accept(c, end)) return true;
  do {
    if (!element(c, end[0] == '}', depth)) return false;
  } while (accept(c, ","));
  return accept(c, end);
}

/* Parses a value and the white space around it. */
static bool value(struct cursor *c, unsigned depth) {
  if (depth > JSON_DEPTH_MAX) return false;
  skip_space(c);
  bool ok;
  if (accept(c, "{")) {
    ok = elements(c, "}", depth + 1);
  } else if (accept(c, "[")) {
    ok = elements(c, "]", depth + 1);
  } else if (peek(c) == '"') {
    ok = string(c);
  } else {
    ok = accept(c, "null") || accept(c, "true") || accept(c, "false") || number(c);
  }
  skip_space(c);
  return ok;
}

static bool grammar_allows(struct bytes text) {
  struct cursor c = {text.data, text.data + text.len};
  return utf8_valid(text) && value(&c, 0) && c.at == c.end;
}

/* ---- writing the events as canonical JSON ---- */

struct writer {
  struct buffer out;
  struct buffer open; /* the closing brackets to be written, innermost last */
  bool comma;         /* whether the next value or field needs a comma before it */
};

static void separate(struct writer *w) {
  if (w->comma) buffer_append_byte(&w->out, ',');
  w->comma = true;
}

static void check_number(struct bytes text) {
  bool plain = true;
  for (size_t i = 0; i < text.len; i++)
    plain = plain && text.data[i] >= '0' && text.data[i] <= '9';
  uint64_t read = 0;
  if (!json_number_u64(text, UINT64_MAX, &read)) {
    CHECK(!plain || text.len >= 20);
    return;
  }
  char again[24];
  int len = snprintf(again, sizeof again, "%" PRIu64, read);
  CHECK(bytes_equal(text, bytes_make(again, (size_t)len)));
}

static const char *on_scalar(void *context, enum json_kind kind, struct bytes text) {
  struct writer *w = context;
  separate(w);
  if (kind == JSON_NUMBER) check_number(text);
  if (kind == JSON_STRING) {
    CHECK(utf8_valid(text));
    json_write_string(&w->out, text);
  } else {
    buffer_append_bytes(&w->out, text);
  }
  return NULL;
}

static const char *on_field(void *context, struct bytes name) {
  struct writer *w = context;
  on_scalar(w, JSON_STRING, name);
  buffer_append_byte(&w->out, ':');
  w->comma = false;
  return NULL;
}

static const char *on_begin(void *context, enum json_kind kind) {
  struct writer *w = context;
  separate(w);
  buffer_append_byte(&w->out, kind == JSON_OBJECT ? '{' : '[');
  buffer_append_byte(&w->open, kind == JSON_OBJECT ? '}' : ']');
  w->comma = false;
  return NULL;
}

static const char *on_end(void *context) {
  struct writer *w = context;
  buffer_append_byte(&w->out, w->open.data[--w->open.len]);
  w->comma = true;
  return NULL;
}

static const struct json_events events = {on_scalar, on_begin, on_field, on_end};

/* Returns whether json_read refused the text for a duplicate field or a limit rather than for a syntax error. */
static bool refused_by_rule(const char *message) {
  return strstr(message, ": duplicate field \"") != NULL || strstr(message, ": more than 131072 fields") != NULL ||
         strstr(message, ": the number is longer than 4095 characters") != NULL;
}

/* Parses the text in steps. The length of the steps depends on the text. */
static bool read_in_steps(struct bytes text, struct writer *out, struct error *err) {
  struct json_reader *reader = json_reader_create(text, &events, out);
  size_t step = text.len == 0 ? 1 : 1 + text.data[text.len / 2] % 7;
  enum json_progress progress;
  while ((progress = json_reader_run(reader, step, err)) == JSON_MORE)
    ;
  json_reader_destroy(reader);
  return progress == JSON_DONE;
}

static void deinit(struct writer *w) {
  buffer_deinit(&w->out);
  buffer_deinit(&w->open);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
  struct bytes text = bytes_make(data, size);
  struct writer first = {0};
  struct writer again = {0};
  struct error err = {""};
  struct error other = {""};
  bool accepted = json_read(text, &events, &first, &err) == STATUS_OK;
  CHECK(read_in_steps(text, &again, &other) == accepted);
  CHECK(strcmp(err.text, other.text) == 0);
  CHECK(bytes_equal(buffer_view(&first.out), buffer_view(&again.out)));
  bool allowed = grammar_allows(text);
  if (accepted) {
    struct writer second = {0};
    CHECK(allowed);
    CHECK(json_read(buffer_view(&first.out), &events, &second, &err) == STATUS_OK);
    CHECK(bytes_equal(buffer_view(&first.out), buffer_view(&second.out)));
    deinit(&second);
  } else {
    CHECK(!allowed || refused_by_rule(err.text));
    CHECK(utf8_valid(bytes_of(err.text)) && err.text[0] != '\0');
  }
  deinit(&first);
  deinit(&again);
  return 0;
}
