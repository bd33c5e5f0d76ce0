/* The access tokens of a cluster (--tokens). Log entries and snapshots contain the complete list, encoded in the order
 * of the ids. These functions read the encoded list directly. Any thread can call them.
 *
 * A token has a secret of 256 random bits, which only its owner knows. The list has the SHA-256 hash of the secret. */
#ifndef KV_TYPES_TOKENS_H
#define KV_TYPES_TOKENS_H

#include "base/bytes.h"
#include "types/limits.h"

enum {
  TOKENS_MAX = 1000,
  TOKENS_BYTES_MAX = 1 << 20, /* maximum size of the encoded list */
  TOKEN_GRANTS_MAX = 100,
  TOKEN_SECRETS_MAX = 2, /* secrets per token: the current one and, for a while, the one that it replaced */
  SECRET_HASH_BYTES = 32
};

#define TOKEN_TTL_MS_MAX (UINT64_C(10) * 365 * 24 * 3600 * 1000)

enum token_right { RIGHT_READ = 1, RIGHT_WRITE = 2 };

struct token_secret {
  uint8_t hash[SECRET_HASH_BYTES];
  uint64_t expires_ms; /* expiry time by the wall clock, in milliseconds since 1970; 0: never */
};

struct token {
  struct bytes id; /* name of the token; may contain the same characters as a node id */
  /* The number of the token: 1 plus the log index of the list to which the token was added. The number distinguishes
   * the token from all earlier and later tokens, even if they have the same id. Rotating the secret does not change the
   * number. */
  uint64_t number;
  bool admin; /* the token allows everything */
  uint8_t secrets_count;
  struct token_secret secrets[TOKEN_SECRETS_MAX];
  uint16_t grants_count;
  struct bytes grants; /* the encoded grants; read them with token_next_grant */
};

/* Appends a grant to `grants`, the buffer for token.grants. `rights` is a bit mask of enum token_right. The grant
 * applies to all keys with this prefix. */
void token_append_grant(struct buffer *grants, uint8_t rights, struct bytes prefix);
/* Reads the next grant. `cursor` starts as token->grants and shrinks. Returns false at the end. */
bool token_next_grant(struct bytes *cursor, uint8_t *rights, struct bytes *prefix);
/* Returns whether the token has this right for all keys that begin with `key`, including `key` itself. */
bool token_allows(const struct token *token, enum token_right right, struct bytes key);
/* Like token_allows. Also sets *prefix to the prefix of a grant that gives the right, which is empty for an admin. */
bool token_find_grant(const struct token *token, enum token_right right, struct bytes key, struct bytes *prefix);
/* Returns whether the token has the right to write at least one prefix. */
bool token_writes(const struct token *token);

/* Reads the next token. `cursor` starts as the encoded list and shrinks. Returns false at the end, and if the bytes are
 * not a token. */
bool tokens_next(struct bytes *cursor, struct token *out);
bool tokens_find(struct bytes list, struct bytes id, struct token *out);
/* Finds the token that has a secret with this hash. Returns false if there is no such token, or if the secret has
 * expired. */
bool tokens_find_secret(struct bytes list, const uint8_t hash[SECRET_HASH_BYTES], uint64_t now_ms, struct token *out);
/* Finds the token that has had no valid secret for longest, other than the one with the id `except`. Returns false if
 * each of these tokens has an unexpired secret. */
bool tokens_find_longest_expired(struct bytes list, struct bytes except, uint64_t now_ms, struct token *out);

struct token_numbers {
  size_t count;
  uint64_t sorted[TOKENS_MAX];
};
/* Finds the tokens of the list `before` that the list `after` lacks, or of which it lacks an unexpired secret. */
void tokens_find_revoked(struct bytes before, struct bytes after, uint64_t now_ms, struct token_numbers *out);
bool token_numbers_have(const struct token_numbers *numbers, uint64_t number);

/* Returns whether the bytes are a valid encoded list of tokens: sorted by id, and within the limits above. */
bool tokens_valid(struct bytes list);
/* These functions write a changed copy of the list to `out`. tokens_put adds or replaces a token. */
void tokens_put(struct bytes list, const struct token *token, struct buffer *out);
void tokens_remove(struct bytes list, struct bytes id, struct buffer *out);

#endif
