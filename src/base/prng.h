/* Pseudo-random numbers: xoshiro256**, seeded with splitmix64. Equal seeds give equal sequences. Do not use these
 * numbers for secrets. */
#ifndef KV_BASE_PRNG_H
#define KV_BASE_PRNG_H

#include <stdint.h>

struct prng {
  uint64_t state[4];
};

void prng_init(struct prng *prng, uint64_t seed);
uint64_t prng_next(struct prng *prng);
/* Returns a uniformly distributed number from 0 to bound - 1; bound > 0. */
uint64_t prng_below(struct prng *prng, uint64_t bound);

#endif
