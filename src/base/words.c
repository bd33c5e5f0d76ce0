#include "base/words.h"

#include "base/time_units.h"

__extension__ typedef unsigned __int128 wide; /* a number times its unit */

/* ---- durations ---- */

static bool take_text(struct bytes *rest, const char *text) {
  struct bytes taken;
  size_t len = strlen(text);
  return len <= rest->len && memcmp(rest->data, text, len) == 0 && bytes_take(rest, len, &taken);
}

static struct bytes take_digits(struct bytes *rest) {
  struct bytes digits = {0};
  size_t len = 0;
  while (len < rest->len && rest->data[len] >= '0' && rest->data[len] <= '9')
    len++;
  bytes_take(rest, len, &digits);
  return digits;
}

/* Returns the nanoseconds of the unit at the beginning of `rest`; 0 if there is no unit. */
static uint64_t take_unit(struct bytes *rest) {
  static const struct {
    const char *name;
    uint64_t ns;
  } units[] = {{"ns", 1},         {"us", 1000},       {"\xc2\xb5s", 1000},  {"\xce\xbcs", 1000},  {"ms", NS_PER_MS},
               {"s", 1000000000}, {"m", 60000000000}, {"h", 3600000000000}, {"d", 86400000000000}};
  for (size_t i = 0; i < sizeof units / sizeof *units; i++)
    if (take_text(rest, units[i].name)) return units[i].ns;
  return 0;
}

bool duration_parse_ns(struct bytes text, uint64_t *ns) {
  wide sum = 0;
  take_text(&text, "+");
  if (text.len == 0) return false;
  if (bytes_equal(text, bytes_of("0"))) text.len = 0;
  while (text.len > 0) {
    struct bytes whole = take_digits(&text);
    struct bytes fraction = take_text(&text, ".") ? take_digits(&text) : bytes_make(NULL, 0);
    uint64_t unit = take_unit(&text);
    if (unit == 0 || whole.len + fraction.len == 0) return false;
    wide count = 0;
    for (size_t i = 0; i < whole.len && count <= INT64_MAX; i++)
      count = count * 10 + (unsigned)(whole.data[i] - '0');
    uint64_t part = 0;
    for (size_t i = fraction.len; i > 0; i--)
      part = (part + unit * (unsigned)(fraction.data[i - 1] - '0')) / 10;
    sum += count * unit + part;
    if (sum > INT64_MAX) return false;
  }
  *ns = (uint64_t)sum;
  return true;
}

bool duration_parse_ms(struct bytes text, uint64_t max_ms, uint64_t *ms) {
  uint64_t ns;
  if (!duration_parse_ns(text, &ns)) return false;
  uint64_t rounded = (ns + NS_PER_MS - 1) / NS_PER_MS;
  if (rounded > max_ms) return false;
  *ms = rounded;
  return true;
}

/* ---- booleans and names ---- */

static int folded(uint8_t character) {
  if (character == '-') return '_';
  return character >= 'A' && character <= 'Z' ? character - 'A' + 'a' : character;
}

static bool is_word(struct bytes text, const char *word) {
  if (text.len != strlen(word)) return false;
  for (size_t i = 0; i < text.len; i++)
    if (folded(text.data[i]) != word[i]) return false;
  return true;
}

bool boolean_parse(struct bytes text, bool *value) {
  bool is_true = text.len == 0 || is_word(text, "true") || is_word(text, "1");
  if (!is_true && !is_word(text, "false") && !is_word(text, "0")) return false;
  *value = is_true;
  return true;
}

static size_t smaller(size_t a, size_t b) {
  return a < b ? a : b;
}

/* This is the "optimal string alignment" distance. rows[i % 3][j] is the distance between the first i characters of `a`
 * and the first j characters of `b`. */
size_t name_distance(struct bytes a, struct bytes b) {
  uint8_t rows[3][NAME_BYTES_MAX + 1] = {{0}};
  if (a.len > NAME_BYTES_MAX || b.len > NAME_BYTES_MAX) return SIZE_MAX;
  for (size_t j = 0; j <= b.len; j++)
    rows[0][j] = (uint8_t)j;
  for (size_t i = 1; i <= a.len; i++) {
    uint8_t *row = rows[i % 3];
    const uint8_t *above = rows[(i + 2) % 3], *two_above = rows[(i + 1) % 3];
    int character = folded(a.data[i - 1]);
    row[0] = (uint8_t)i;
    for (size_t j = 1; j <= b.len; j++) {
      int other = folded(b.data[j - 1]);
      size_t best = smaller(smaller(above[j], row[j - 1]) + 1, above[j - 1] + (character == other ? 0u : 1u));
      if (i > 1 && j > 1 && character == folded(b.data[j - 2]) && other == folded(a.data[i - 2]))
        best = smaller(best, two_above[j - 2] + 1u);
      row[j] = (uint8_t)best;
    }
  }
  return rows[a.len % 3][b.len];
}

const char *name_nearest(struct bytes name, const char *const *known, size_t count) {
  const char *best = NULL;
  size_t limit = smaller(name.len, (name.len / 3 > 2 ? name.len / 3 : 2) + 1); /* a long name may have more errors */
  for (size_t i = 0; i < count; i++) {
    size_t distance = known[i] != NULL ? name_distance(name, bytes_of(known[i])) : SIZE_MAX;
    if (distance >= limit) continue;
    best = known[i];
    limit = distance;
  }
  return best;
}
