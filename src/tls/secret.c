#include "tls/secret.h"

#include <openssl/sha.h>

#include "base/check.h"
#include "base/encoding.h"
#include "base/machine.h"

enum { SECRET_BYTES = 32 };

void secret_create(char out[SECRET_CHARS + 1]) {
  uint8_t random[SECRET_BYTES];
  struct buffer text = {0};
  for (size_t at = 0; at < sizeof random; at += sizeof(uint64_t))
    le_store(random + at, machine_random(), sizeof(uint64_t));
  base64_encode(bytes_make(random, sizeof random), &text);
  CHECK(text.len == SECRET_CHARS + 1); /* the Base64 text ends with one padding character */
  for (size_t i = 0; i < SECRET_CHARS; i++) {
    char letter = (char)text.data[i];
    out[i] = letter == '+' ? '-' : letter;
    if (letter == '/') out[i] = '_';
  }
  out[SECRET_CHARS] = '\0';
  buffer_deinit(&text);
}

void secret_hash(struct bytes secret, uint8_t out[32]) {
  SHA256(secret.data, secret.len, out);
}
