/* XXH3 hashes with 64 and 128 bits. The digest of a set is the sum of the 128-bit hashes of its elements. This sum
 * does not depend on the order of the elements. To change an element, subtract its old hash and add its new one. */
#ifndef KV_BASE_HASH_H
#define KV_BASE_HASH_H

#include "base/bytes.h"

uint64_t hash64_of(struct bytes view, uint64_t seed);

/* Mixes `word` into `hash`. This is fast, but an attacker can choose words that cause collisions. */
static inline uint64_t hash64_mix(uint64_t hash, uint64_t word) {
  hash = (hash ^ word) * UINT64_C(0x9E3779B97F4A7C15);
  hash = (hash ^ (hash >> 32)) * UINT64_C(0xD6E8FEB86659FD93);
  return hash ^ (hash >> 29);
}

struct hash128 {
  uint64_t low;
  uint64_t high;
};

enum { HASH128_HEX_CHARS = 32 };

struct hash128 hash128_of(struct bytes view, uint64_t seed);
void hash128_add(struct hash128 *sum, struct hash128 part);
void hash128_sub(struct hash128 *sum, struct hash128 part);
static inline bool hash128_equal(struct hash128 a, struct hash128 b) {
  return a.low == b.low && a.high == b.high;
}
/* Writes 32 lower-case hex digits, the high half first, and a NUL. */
void hash128_hex(struct hash128 hash, char out[HASH128_HEX_CHARS + 1]);

#endif
