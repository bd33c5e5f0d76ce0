/* A token is encoded as
 *   u8 n, id   u64 number   u8 admin   u8 secrets, then secrets x (hash, u64 expires_ms)
 *   u16 grants, then grants x (u8 rights   u16 n, prefix) */
#include "types/tokens.h"

#include <stdlib.h>

#include "base/check.h"
#include "types/members.h"

static bool take(struct bytes *cursor, size_t len, struct bytes *out) {
  if (len > cursor->len) return false;
  *out = bytes_make(cursor->data, len);
  *cursor = bytes_make(cursor->data + len, cursor->len - len);
  return true;
}

static bool take_number(struct bytes *cursor, size_t bytes, uint64_t *out) {
  struct bytes raw;
  if (!take(cursor, bytes, &raw)) return false;
  *out = le_load(raw.data, bytes);
  return true;
}

/* Reads a text with a length prefix, and advances the cursor. */
static bool take_text(struct bytes *cursor, size_t length_bytes, struct bytes *out) {
  uint64_t len;
  return take_number(cursor, length_bytes, &len) && take(cursor, (size_t)len, out);
}

static bool has_prefix(struct bytes text, struct bytes prefix) {
  return text.len >= prefix.len && bytes_equal(bytes_make(text.data, prefix.len), prefix);
}

void token_append_grant(struct buffer *grants, uint8_t rights, struct bytes prefix) {
  CHECK(prefix.len <= KEY_BYTES_CAP);
  buffer_append_byte(grants, rights);
  buffer_append_le(grants, prefix.len, 2);
  buffer_append_bytes(grants, prefix);
}

bool token_next_grant(struct bytes *cursor, uint8_t *rights, struct bytes *prefix) {
  uint64_t number;
  if (!take_number(cursor, 1, &number) || !take_text(cursor, 2, prefix)) return false;
  *rights = (uint8_t)number;
  return true;
}

bool token_find_grant(const struct token *token, enum token_right right, struct bytes key, struct bytes *prefix) {
  struct bytes grants = token->grants;
  uint8_t rights;
  *prefix = bytes_make(NULL, 0);
  if (token->admin) return true;
  while (token_next_grant(&grants, &rights, prefix))
    if ((rights & right) != 0 && has_prefix(key, *prefix)) return true;
  return false;
}

bool token_allows(const struct token *token, enum token_right right, struct bytes key) {
  struct bytes prefix;
  return token_find_grant(token, right, key, &prefix);
}

bool token_writes(const struct token *token) {
  struct bytes grants = token->grants, prefix;
  for (uint8_t rights; token_next_grant(&grants, &rights, &prefix);)
    if ((rights & RIGHT_WRITE) != 0) return true;
  return token->admin;
}

bool tokens_next(struct bytes *cursor, struct token *out) {
  struct bytes hash, prefix;
  uint64_t admin, count;
  uint8_t rights;
  if (!take_text(cursor, 1, &out->id) || !take_number(cursor, 8, &out->number)) return false;
  if (out->number == 0 || out->number > INT64_MAX || !take_number(cursor, 1, &admin) || admin > 1) return false;
  out->admin = admin == 1;
  if (!take_number(cursor, 1, &count) || count == 0 || count > TOKEN_SECRETS_MAX) return false;
  out->secrets_count = (uint8_t)count;
  for (uint64_t i = 0; i < count; i++) {
    if (!take(cursor, SECRET_HASH_BYTES, &hash) || !take_number(cursor, 8, &out->secrets[i].expires_ms)) return false;
    memcpy(out->secrets[i].hash, hash.data, SECRET_HASH_BYTES);
  }
  if (!take_number(cursor, 2, &count) || count > TOKEN_GRANTS_MAX) return false;
  out->grants_count = (uint16_t)count;
  const uint8_t *start = cursor->data;
  for (uint64_t i = 0; i < count; i++)
    if (!token_next_grant(cursor, &rights, &prefix)) return false;
  out->grants = bytes_make(start, (size_t)(cursor->data - start));
  return true;
}

bool tokens_find(struct bytes list, struct bytes id, struct token *out) {
  while (tokens_next(&list, out))
    if (bytes_equal(out->id, id)) return true;
  return false;
}

static bool is_unexpired(const struct token_secret *secret, uint64_t now_ms) {
  return secret->expires_ms == 0 || secret->expires_ms > now_ms;
}

bool tokens_find_secret(struct bytes list, const uint8_t hash[SECRET_HASH_BYTES], uint64_t now_ms, struct token *out) {
  while (tokens_next(&list, out)) {
    for (uint8_t i = 0; i < out->secrets_count; i++) {
      const struct token_secret *secret = &out->secrets[i];
      /* memcmp need not run in constant time here: knowing a part of the hash does not reveal the secret. */
      if (memcmp(secret->hash, hash, SECRET_HASH_BYTES) != 0) continue;
      return is_unexpired(secret, now_ms);
    }
  }
  return false;
}

/* Returns when the last secret of a token expires; UINT64_MAX: never. The old secret can outlast the new one. */
static uint64_t last_expiry_ms(const struct token *token) {
  uint64_t last_ms = 0;
  for (uint8_t i = 0; i < token->secrets_count; i++) {
    if (token->secrets[i].expires_ms == 0) return UINT64_MAX;
    if (token->secrets[i].expires_ms > last_ms) last_ms = token->secrets[i].expires_ms;
  }
  return last_ms;
}

bool tokens_find_longest_expired(struct bytes list, struct bytes except, uint64_t now_ms, struct token *out) {
  uint64_t before_ms = now_ms + 1;
  for (struct token token; tokens_next(&list, &token);) {
    if (last_expiry_ms(&token) >= before_ms || bytes_equal(token.id, except)) continue;
    before_ms = last_expiry_ms(&token);
    *out = token;
  }
  return before_ms <= now_ms;
}

static bool keeps_secrets(const struct token *before, const struct token *after, uint64_t now_ms) {
  for (uint8_t i = 0; i < before->secrets_count; i++) {
    bool is_kept = false;
    for (uint8_t j = 0; j < after->secrets_count; j++)
      is_kept |= memcmp(before->secrets[i].hash, after->secrets[j].hash, SECRET_HASH_BYTES) == 0;
    if (!is_kept && is_unexpired(&before->secrets[i], now_ms)) return false;
  }
  return true;
}

static int compare_numbers(const void *left, const void *right) {
  const uint64_t a = *(const uint64_t *)left, b = *(const uint64_t *)right;
  return (a > b) - (a < b);
}

void tokens_find_revoked(struct bytes before, struct bytes after, uint64_t now_ms, struct token_numbers *out) {
  struct token token, match = {0};
  out->count = 0;
  while (tokens_next(&before, &token)) {
    for (struct token next; bytes_compare(match.id, token.id) < 0 && tokens_next(&after, &next);)
      match = next;
    if (match.number != token.number || !keeps_secrets(&token, &match, now_ms))
      out->sorted[out->count++] = token.number;
  }
  qsort(out->sorted, out->count, sizeof out->sorted[0], compare_numbers);
}

bool token_numbers_have(const struct token_numbers *numbers, uint64_t number) {
  return bsearch(&number, numbers->sorted, numbers->count, sizeof number, compare_numbers) != NULL;
}

bool tokens_valid(struct bytes list) {
  struct bytes last = {0};
  struct token token;
  if (list.len > TOKENS_BYTES_MAX) return false;
  for (uint32_t count = 0; list.len > 0; count++) {
    if (count == TOKENS_MAX || !tokens_next(&list, &token)) return false;
    if (!node_id_valid(token.id) || bytes_compare(last, token.id) >= 0) return false;
    last = token.id;
  }
  return true;
}

static void append_token(struct buffer *out, const struct token *token) {
  buffer_append_le(out, token->id.len, 1);
  buffer_append_bytes(out, token->id);
  buffer_append_le(out, token->number, 8);
  buffer_append_byte(out, token->admin);
  buffer_append_byte(out, token->secrets_count);
  for (uint8_t i = 0; i < token->secrets_count; i++) {
    buffer_append(out, token->secrets[i].hash, SECRET_HASH_BYTES);
    buffer_append_le(out, token->secrets[i].expires_ms, 8);
  }
  buffer_append_le(out, token->grants_count, 2);
  buffer_append_bytes(out, token->grants);
}

void tokens_put(struct bytes list, const struct token *token, struct buffer *out) {
  struct token next;
  bool is_written = false;
  while (tokens_next(&list, &next)) {
    int order = bytes_compare(next.id, token->id);
    if (order >= 0 && !is_written) append_token(out, token);
    is_written |= order >= 0;
    if (order != 0) append_token(out, &next);
  }
  if (!is_written) append_token(out, token);
}

void tokens_remove(struct bytes list, struct bytes id, struct buffer *out) {
  struct token next;
  while (tokens_next(&list, &next))
    if (!bytes_equal(next.id, id)) append_token(out, &next);
}
