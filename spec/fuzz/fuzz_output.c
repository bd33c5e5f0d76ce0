/* libFuzzer target of the writers of text for terminals and spreadsheets. It checks for every input:
 *
 *   - printable_append gives the same text as a second, very simple writer that takes one character at a time.
 *   - A CSV cell has no separator outside quotes, begins with no formula, and can be read back. */
#include "base/check.h"
#include "base/encoding.h"
#include "base/printable.h"
#include "types/csv_cell.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static bool is_mark(uint32_t point) {
  static const uint32_t ranges[][2] = {
      {0x80, 0x9f}, {0x200e, 0x200f}, {0x2028, 0x202e}, {0x2066, 0x2069}, {0xfeff, 0xfeff}};
  for (size_t i = 0; i < sizeof ranges / sizeof ranges[0]; i++)
    if (point >= ranges[i][0] && point <= ranges[i][1]) return true;
  return false;
}

static void write_simply(struct bytes rest, enum printable_lines lines, struct buffer *out) {
  static const char *const names[' '] = {['\0'] = "\\0", ['\t'] = "\\t", ['\n'] = "\\n", ['\r'] = "\\r"};
  for (struct bytes character; rest.len > 0;) {
    size_t len = 1;
    while (len <= 4 && len <= rest.len && !utf8_valid(bytes_make(rest.data, len)))
      len++;
    const bool is_valid = len <= 4 && len <= rest.len;
    CHECK(bytes_take(&rest, is_valid ? len : 1, &character));
    uint32_t point = character.len > 1 ? character.data[0] & 0x7fU >> character.len : character.data[0];
    for (size_t i = 1; i < character.len; i++)
      point = point << 6 | (character.data[i] & 0x3fU);
    const bool is_kept = lines == PRINTABLE_KEEP_LINES && (point == '\n' || point == '\t');
    if (point < ' ' && names[point] != NULL && !is_kept)
      buffer_append_text(out, names[point]);
    else if (!is_valid || point == 0x7f || (point < ' ' && !is_kept))
      buffer_append_format(out, "\\x%02x", point);
    else if (is_mark(point))
      buffer_append_format(out, "\\u{%x}", point);
    else
      buffer_append_bytes(out, character);
  }
}

static void check_printable(struct bytes text, enum printable_lines lines) {
  struct buffer actual = {0}, expected = {0};
  printable_append(&actual, text, lines);
  write_simply(text, lines, &expected);
  CHECK(bytes_equal(buffer_view(&actual), buffer_view(&expected)));
  buffer_deinit(&actual);
  buffer_deinit(&expected);
}

static void check_cell(struct bytes text, enum csv_cell_kind kind) {
  struct buffer cell = {0}, content = {0};
  csv_cell_append(&cell, text, kind);
  const size_t quotes = cell.len > 0 && cell.data[0] == '"' ? 1 : 0;
  CHECK(quotes == 0 || (cell.len > 1 && cell.data[cell.len - 1] == '"'));
  for (size_t i = quotes; i < cell.len - quotes; i++) {
    const uint8_t byte = cell.data[i];
    CHECK(quotes == 1 || byte == '\0' || strchr("\",;\t\r\n", byte) == NULL);
    if (byte == '"') CHECK(++i < cell.len - 1 && cell.data[i] == '"');
    buffer_append_byte(&content, byte);
  }
  struct bytes rest = buffer_view(&content), first;
  if (csv_cell_is_formula(rest)) CHECK(bytes_take(&rest, 1, &first) && first.data[0] == '\'');
  CHECK(bytes_equal(rest, text));
  buffer_deinit(&cell);
  buffer_deinit(&content);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
  const struct bytes text = bytes_make(data, size);
  check_printable(text, PRINTABLE_ONE_LINE);
  check_printable(text, PRINTABLE_KEEP_LINES);
  check_cell(text, CSV_CELL_TEXT);
  check_cell(text, CSV_CELL_EXPORTED);
  return 0;
}
