/* libFuzzer target of the readers of certificates and keys (src/tls/pem.h). The input is one file, which is read in all
 * three ways:
 *
 *   - As a list of trusted CAs. The list that --pki writes from it has the same certificates. A byte order mark, CRLF
 *     and indentation make no difference.
 *   - As the certificate and the key of the CA of --pki. If the CA signs, a node can load the new certificate, unless
 *     an intermediate CA is too weak. That limit is a setting of the node's OpenSSL, which --pki cannot know.
 *   - As --tls-cert, --tls-key and --tls-ca of a node. A node that has loaded the file can load it again.
 *
 * Each refusal has a message. Random text is never a certificate, so the mutator adds valid blocks to an input, and
 * changes the bytes that a block encodes. An input that fails is an ordinary PEM file. */
#include <stdio.h>
#include <sys/mman.h>
#include <unistd.h>

#include "base/check.h"
#include "base/encoding.h"
#include "tls/certificate.h"
#include "tls/tls.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);
size_t LLVMFuzzerCustomMutator(uint8_t *data, size_t size, size_t size_max, unsigned seed);
size_t LLVMFuzzerMutate(uint8_t *data, size_t size, size_t size_max);

enum { PATH_CHARS = 32, LINE_CHARS = 64, GROWTH_BYTES = 16 };

/* ---- the checks ---- */

/* Returns whether `status` is a success. Otherwise, `err` must have a message, which this function clears. */
static bool is_accepted(enum status status, struct error *err) {
  CHECK(status == STATUS_OK || err->text[0] != '\0');
  err->text[0] = '\0';
  return status == STATUS_OK;
}

static void check_same_list(struct bytes text, const struct buffer *expected) {
  struct buffer list = {0};
  CHECK(certificate_tidy(text, &list, NULL) == STATUS_OK);
  CHECK(bytes_equal(buffer_view(&list), buffer_view(expected)));
  buffer_deinit(&list);
}

/* Returns whether the text has valid certificates. */
static bool read_as_list(struct bytes text) {
  struct buffer list = {0};
  struct buffer edited = {0};
  struct error err = {0};
  bool is_valid = is_accepted(certificate_tidy(text, &list, &err), &err);
  if (is_valid) {
    check_same_list(buffer_view(&list), &list);
    buffer_append_text(&edited, "\xef\xbb\xbf");
    for (size_t at = 0; at < text.len; at++)
      buffer_append_bytes(&edited, text.data[at] == '\n' ? bytes_of("\r\n\t") : bytes_make(text.data + at, 1));
    check_same_list(buffer_view(&edited), &list);
  }
  buffer_deinit(&list);
  buffer_deinit(&edited);
  return is_valid;
}

/* Returns whether the node n1 starts with this text in all three files. With `may_be_weak`, it may refuse a weak CA. */
static bool read_as_node(struct bytes text, bool may_be_weak) {
  char path[PATH_CHARS];
  int fd = memfd_create("pem", 0);
  CHECK(fd >= 0 && write(fd, text.data, text.len) == (ssize_t)text.len);
  snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
  struct tls *tls = NULL;
  struct error err = {0};
  struct tls_files files = {.cert = path, .key = path, .ca = path, .id = "n1"};
  enum status status = tls_create(&files, &tls, &err);
  bool is_weak = strstr(err.text, "ca md too weak") != NULL || strstr(err.text, "ca key too small") != NULL;
  bool starts = is_accepted(status, &err);
  if (starts) {
    CHECK(tls_expires_at(tls) > 0);
    is_accepted(tls_check_own(tls, &err), &err);
    CHECK(tls_reload(tls, &err) == STATUS_OK);
  }
  tls_destroy(tls);
  CHECK(close(fd) == 0);
  return starts || (may_be_weak && is_weak);
}

static void read_as_authority(struct bytes text) {
  struct buffer borrowed = {.data = (uint8_t *)text.data, .len = text.len};
  struct certificate authority = {borrowed, borrowed};
  struct certificate member = {0};
  struct buffer own = {0};
  struct error err = {0};
  int64_t expires_at;
  if (is_accepted(certificate_inspect_authority(&authority, &own, &expires_at, &err), &err) &&
      is_accepted(certificate_create(&authority, "n1", "127.0.0.1", &member, &err), &err)) {
    bool has_intermediate = memmem(member.cert.data + 1, member.cert.len - 1, "-----BEGIN ", strlen("-----BEGIN "));
    buffer_append_bytes(&member.cert, buffer_view(&member.key));
    CHECK(read_as_node(buffer_view(&member.cert), has_intermediate));
  }
  certificate_deinit(&member);
  buffer_deinit(&own);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
  struct bytes text = bytes_make(data, size);
  if (!read_as_list(text)) return 0; /* the other two ways begin with the same step */
  read_as_authority(text);
  read_as_node(text, false);
  return 0;
}

/* ---- the mutator ---- */

static uint32_t draw(uint32_t *state, size_t below) {
  *state = *state * 1664525 + 1013904223;
  return (*state >> 8) % (uint32_t)below;
}

/* Appends the certificate and the key of a CA, or those of the member n1 and the certificate of its CA. */
static void append_valid(struct buffer *out, bool is_member) {
  static struct certificate authority, member;
  if (authority.cert.len == 0) {
    certificate_create_authority(&authority);
    CHECK(certificate_create(&authority, "n1", "127.0.0.1", &member, NULL) == STATUS_OK);
  }
  buffer_append_bytes(out, buffer_view(&authority.cert));
  if (is_member) buffer_append_bytes(out, buffer_view(&member.cert));
  buffer_append_bytes(out, buffer_view(is_member ? &member.key : &authority.key));
}

/* Finds the lines between BEGIN and END of the first block at or after `from`. Returns false if there is none. */
static bool find_block(struct bytes text, size_t from, struct bytes *lines) {
  const uint8_t *end = text.data + text.len;
  const uint8_t *begin = memmem(text.data + from, text.len - from, "-----BEGIN ", strlen("-----BEGIN "));
  const uint8_t *first = begin != NULL ? memchr(begin, '\n', (size_t)(end - begin)) : NULL;
  const uint8_t *last = first != NULL ? memchr(first, '-', (size_t)(end - first)) : NULL;
  if (last != NULL) *lines = bytes_make(first + 1, (size_t)(last - first - 1));
  return last != NULL;
}

/* Appends the bytes that the lines of a block encode to `der`, with one change. Most changes keep the length, because
 * DER has the length of each field. */
static void change_block(struct bytes lines, uint32_t *random, struct buffer *der) {
  if (base64_decode_lenient(lines, der) != STATUS_OK || der->len == 0) return;
  buffer_reserve(der, GROWTH_BYTES);
  if (draw(random, 4) == 0)
    der->len = LLVMFuzzerMutate(der->data, der->len, der->len + GROWTH_BYTES);
  else
    der->data[draw(random, der->len)] ^= (uint8_t)(1 + draw(random, draw(random, 2) == 0 ? 7 : UINT8_MAX));
}

static void append_lines(struct bytes der, struct buffer *out) {
  struct buffer encoded = {0};
  base64_encode(der, &encoded);
  for (size_t at = 0; at < encoded.len; at++) {
    buffer_append_byte(out, encoded.data[at]);
    if ((at + 1) % LINE_CHARS == 0 || at + 1 == encoded.len) buffer_append_byte(out, '\n');
  }
  buffer_deinit(&encoded);
}

size_t LLVMFuzzerCustomMutator(uint8_t *data, size_t size, size_t size_max, unsigned seed) {
  uint32_t random = seed;
  uint32_t choice = draw(&random, 16);
  struct bytes text = bytes_make(data, size), lines;
  struct buffer out = {0};
  struct buffer der = {0};
  if (choice < 2) {
    if (choice == 0) buffer_append_bytes(&out, text);
    append_valid(&out, draw(&random, 2) == 0);
  } else if (choice < 12 && (find_block(text, draw(&random, size + 1), &lines) || find_block(text, 0, &lines))) {
    size_t start = (size_t)(lines.data - data), end = start + lines.len;
    change_block(lines, &random, &der);
    buffer_append(&out, data, start);
    append_lines(buffer_view(&der), &out);
    buffer_append(&out, data + end, size - end);
  }
  bool fits = out.len > 0 && out.len <= size_max;
  if (fits) memcpy(data, out.data, out.len);
  size_t len = fits ? out.len : LLVMFuzzerMutate(data, size, size_max);
  buffer_deinit(&out);
  buffer_deinit(&der);
  return len;
}
