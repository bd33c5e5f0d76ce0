#include "httpapi/etcd/wire/scalars.h"

#include "base/encoding.h"

static bool take_char(struct bytes *text, char expected) {
  return text->len > 0 && text->data[0] == (uint8_t)expected && bytes_take(text, 1, &(struct bytes){0});
}

static bool take_digits(struct bytes *text, struct bytes *digits) {
  size_t count = 0;
  while (count < text->len && text->data[count] >= '0' && text->data[count] <= '9')
    count++;
  return count > 0 && bytes_take(text, count, digits);
}

/* A huge exponent is cut to a value that still exceeds the length of any text. */
static bool take_exponent(struct bytes *text, int64_t *exponent) {
  struct bytes digits;
  bool is_negative = !take_char(text, '+') && take_char(text, '-');
  if (!take_digits(text, &digits)) return false;
  for (size_t i = 0; i < digits.len && *exponent < UINT32_MAX; i++)
    *exponent = *exponent * 10 + (digits.data[i] - '0');
  if (is_negative) *exponent = -*exponent;
  return true;
}

/* Appends digits to a number. *places is how many more belong before the decimal point; later ones must be 0. */
static bool add_digits(uint64_t *number, struct bytes digits, int64_t *places) {
  for (size_t i = 0; i < digits.len; i++, --*places) {
    uint64_t digit = digits.data[i] - (uint64_t)'0';
    if (*places > 0 ? *number > (UINT64_MAX - digit) / 10 : digit != 0) return false;
    if (*places > 0) *number = *number * 10 + digit;
  }
  return true;
}

bool scalar_read_integer(struct bytes text, bool is_signed, uint64_t *out) {
  struct bytes whole, fraction = {0};
  int64_t exponent = 0;
  bool is_negative = take_char(&text, '-');
  if (!take_digits(&text, &whole) || (whole.len > 1 && whole.data[0] == '0')) return false;
  if (take_char(&text, '.') && !take_digits(&text, &fraction)) return false;
  if ((take_char(&text, 'e') || take_char(&text, 'E')) && !take_exponent(&text, &exponent)) return false;
  if (text.len > 0) return false;

  uint64_t number = 0;
  int64_t places = (int64_t)whole.len + exponent;
  if (!add_digits(&number, whole, &places) || !add_digits(&number, fraction, &places)) return false;
  while (places > 0 && number != 0)
    if (!add_digits(&number, bytes_of("0"), &places)) return false;
  if (is_signed ? number > (uint64_t)INT64_MAX + is_negative : is_negative && number != 0) return false;
  *out = is_negative ? 0 - number : number;
  return true;
}

bool scalar_read_bytes(struct bytes text, struct buffer *out) {
  if (base64_decode(text, out) == STATUS_OK) return true;
  struct buffer standard = {0};
  for (size_t i = 0; i < text.len; i++) {
    uint8_t letter = text.data[i];
    if (letter != '\r' && letter != '\n')
      buffer_append_byte(&standard, letter == '-' ? '+' : letter == '_' ? '/' : letter);
  }
  if (standard.len % 4 >= 2 && standard.data[standard.len - 1] != '=')
    buffer_append(&standard, "==", 4 - standard.len % 4);
  enum status status = base64_decode_lenient(buffer_view(&standard), out);
  buffer_deinit(&standard);
  return status == STATUS_OK;
}
