#include "types/csv_cell.h"

static bool is_one_of(struct bytes text, size_t at, const char *set) {
  if (at == text.len) return false;
  while (*set != '\0' && (uint8_t)*set != text.data[at])
    set++;
  return *set != '\0';
}

static size_t skip(struct bytes text, size_t at, const char *set) {
  while (is_one_of(text, at, set))
    at++;
  return at;
}

bool csv_cell_is_formula(struct bytes text) {
  static const char digits[] = "0123456789";
  const size_t start = skip(text, 0, "'");
  if (is_one_of(text, start, "\t\r")) return true;
  if (!is_one_of(text, skip(text, start, " \t\n\v\f\r"), "=+-@")) return false;
  if (!is_one_of(text, start, "+-") || !is_one_of(text, start + 1, digits)) return true;
  size_t end = skip(text, start + 1, digits);
  if (is_one_of(text, end, ".")) end = skip(text, end + 1, digits);
  return end < text.len;
}

typedef uint8_t lanes __attribute__((vector_size(16)));

/* Some spreadsheets also split at semicolons and tabs outside quotes. */
static bool has_separator(struct bytes text) {
  for (size_t at = 0; at < text.len; at += sizeof(lanes)) {
    lanes bytes = {0};
    if (text.len - at >= sizeof bytes)
      memcpy(&bytes, text.data + at, sizeof bytes);
    else
      memcpy(&bytes, text.data + at, text.len - at);
    const lanes found =
        (lanes)((bytes == '"') | (bytes == ',') | (bytes == ';') | (bytes == '\t') | (bytes == '\r') | (bytes == '\n'));
    if ((le_load((const uint8_t *)&found, 8) | le_load((const uint8_t *)&found + 8, 8)) != 0) return true;
  }
  return false;
}

static bool misleads_import(struct bytes text) {
  if (text.len == 0) return false;
  return is_one_of(text, 0, " #") || text.data[text.len - 1] == ' ' || bytes_equal(text, bytes_of("key")) ||
         memchr(text.data, '\0', text.len) != NULL;
}

void csv_cell_append(struct buffer *out, struct bytes text, enum csv_cell_kind kind) {
  const bool has_quotes = has_separator(text) || (kind == CSV_CELL_EXPORTED && misleads_import(text));
  if (has_quotes) buffer_append_byte(out, '"');
  if (kind != CSV_CELL_VALUE && csv_cell_is_formula(text)) buffer_append_byte(out, '\'');
  for (const uint8_t *quote; has_quotes && (quote = memchr(text.data, '"', text.len)) != NULL;) {
    const size_t len = (size_t)(quote - text.data) + 1;
    buffer_append(out, text.data, len);
    buffer_append_byte(out, '"');
    text = bytes_make(quote + 1, text.len - len);
  }
  buffer_append_bytes(out, text);
  if (has_quotes) buffer_append_byte(out, '"');
}
