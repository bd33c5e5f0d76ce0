#include "http/negotiation.h"

enum { WEIGHT_MAX = 1000 }; /* q=1; weights have three decimal places */

/* How closely an item of the list names a form, from least to most specific. */
enum match { MATCH_NONE, MATCH_ANY, MATCH_MAIN_TYPE, MATCH_EXACT };

struct rating {
  enum match match;
  unsigned weight;
};

/* Removes the text up to the next `separator` from `list`, and returns this text without surrounding white space. A
 * separator inside a quoted string does not count (RFC 9110, section 5.6.4). */
static struct bytes next_item(struct bytes *list, uint8_t separator) {
  size_t end = 0;
  for (bool in_quotes = false; end < list->len && (in_quotes || list->data[end] != separator); end++) {
    if (list->data[end] == '"')
      in_quotes = !in_quotes;
    else if (in_quotes && list->data[end] == '\\' && end + 1 < list->len)
      end++;
  }
  struct bytes item = http_trim(bytes_make(list->data, end));
  *list = end < list->len ? bytes_make(list->data + end + 1, list->len - end - 1) : bytes_of("");
  return item;
}

/* Reads a weight such as "0.25", or ".2" as Java sends it. A malformed weight counts as 1, like a missing one. */
static unsigned read_weight(struct bytes text) {
  size_t at = text.len > 0 && text.data[0] == '0' ? 1 : 0;
  unsigned weight = 0;
  if (text.len == 0 || (at < text.len && text.data[at++] != '.')) return WEIGHT_MAX;
  for (unsigned place = WEIGHT_MAX / 10; at < text.len; at++, place /= 10) {
    if (text.data[at] < '0' || text.data[at] > '9') return WEIGHT_MAX;
    weight += place * (unsigned)(text.data[at] - '0');
  }
  return weight;
}

static unsigned find_weight(struct bytes parameters) {
  while (parameters.len > 0) {
    struct bytes parameter = next_item(&parameters, ';');
    if (http_text_equal(next_item(&parameter, '='), "q")) return read_weight(http_trim(parameter));
  }
  return WEIGHT_MAX;
}

static enum match match_of(struct bytes range, const char *form) {
  if (range.len == 0 || range.data[range.len - 1] != '*')
    return http_text_equal(range, form) ? MATCH_EXACT : MATCH_NONE;
  if (range.len == 1 || bytes_equal(range, bytes_of("*/*"))) return MATCH_ANY;
  struct bytes main_type = bytes_make(form, strcspn(form, "/") + 1); /* with the slash */
  return http_bytes_equal(bytes_make(range.data, range.len - 1), main_type) ? MATCH_MAIN_TYPE : MATCH_NONE;
}

static void rate(struct rating *rating, enum match match, struct bytes parameters) {
  if (match > rating->match) *rating = (struct rating){match, find_weight(parameters)};
}

bool http_prefers(const struct http_message *request, const char *header, const char *other, const char *usual) {
  struct bytes first = {0};
  size_t count = http_header_count(request, header, &first);
  if (count == 0 || (count == 1 && bytes_equal(first, bytes_of("*/*")))) return false; /* most requests */
  struct rating of_other = {0}, of_usual = {0};
  for (size_t i = 0; i < request->headers_count; i++) {
    if (!http_text_equal(request->headers[i].name, header)) continue;
    for (struct bytes list = request->headers[i].value; list.len > 0;) {
      struct bytes parameters = next_item(&list, ',');
      struct bytes range = next_item(&parameters, ';');
      rate(&of_other, match_of(range, other), parameters);
      rate(&of_usual, match_of(range, usual), parameters);
    }
  }
  if (of_other.weight != of_usual.weight) return of_other.weight > of_usual.weight;
  return of_other.weight > 0 && of_other.match == MATCH_EXACT;
}
