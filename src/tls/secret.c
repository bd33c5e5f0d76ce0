#include "tls/secret.h"

#include <openssl/rand.h>
#include <openssl/sha.h>

#include "base/check.h"
#include "base/encoding.h"

enum { SECRET_BYTES = 32 };

void secret_create(char out[SECRET_CHARS + 1]) {
  uint8_t random[SECRET_BYTES];
  struct buffer text = {0};
  CHECK(RAND_priv_bytes(random, sizeof random) == 1);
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
