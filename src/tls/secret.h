/* Secrets of access tokens (types/tokens.h). Any thread can call these functions. */
#ifndef KV_TLS_SECRET_H
#define KV_TLS_SECRET_H

#include "base/bytes.h"

enum { SECRET_CHARS = 43 };

/* Writes a new secret as a C string: 256 random bits in base64url (RFC 4648, section 5), without padding. */
void secret_create(char out[SECRET_CHARS + 1]);
/* Computes the SHA-256 hash of a secret. */
void secret_hash(struct bytes secret, uint8_t out[32]);

#endif
