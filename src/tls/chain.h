/* Chains of certificates: a certificate, the certificate authority (CA) that has signed it, the CA above that one, and
 * so on. Only src/tls/ includes this header. Any thread can call these functions. They borrow their arguments. */
#ifndef KV_TLS_CHAIN_H
#define KV_TLS_CHAIN_H

#include <openssl/x509.h>
#include <stdbool.h>
#include <stdint.h>

#include "base/status.h"

/* Sorts certificates as TLS sends them: the certificate of `key`, then its issuers, then all others. Returns false if
 * no certificate belongs to the key. */
bool chain_sort(STACK_OF(X509) * certificates, const EVP_PKEY *key);
/* Returns the certificate that expires first, borrowed. It is the first certificate of the sorted `chain`, or one of
 * its issuers in `chain` or `authorities`. `authorities` can be NULL. */
X509 *chain_first_to_expire(STACK_OF(X509) * chain, STACK_OF(X509) * authorities);
int64_t chain_seconds(const ASN1_TIME *time); /* returns seconds since 1970 */

/* The validity period of a certificate, for messages: "valid from 2030-01-01T00:00:00Z to 2031-01-01T00:00:00Z". */
struct chain_dates {
  char text[80];
};
struct chain_dates chain_dates(const X509 *certificate);
/* Describes the error of a verification. If a certificate is not valid at this time, adds its dates. */
void chain_explain(const X509_STORE_CTX *check, struct error *why);

/* Makes `store` trust these CAs. Each is trusted by itself, even an intermediate CA without the root above it. */
void chain_trust(X509_STORE *store, STACK_OF(X509) * authorities);

enum chain_time { CHAIN_NOW, CHAIN_ANY_TIME };
/* Verifies a certificate for an X509_PURPOSE. `intermediates` can be NULL. Returns X509_V_OK or an X509_V_ERR code. */
int chain_verify(X509_STORE *store, X509 *certificate, STACK_OF(X509) * intermediates, int purpose,
                 enum chain_time time);
/* Like chain_verify with CHAIN_NOW, but also describes an error in `why`. */
int chain_verify_now(X509_STORE *store, X509 *certificate, STACK_OF(X509) * intermediates, int purpose,
                     struct error *why);
/* Like chain_verify, but also refuses a chain for which chain_crosses is true. */
int chain_verify_without(X509_STORE *store, STACK_OF(X509) * excluded, X509 *certificate,
                         STACK_OF(X509) * intermediates, int purpose, enum chain_time time);
/* Returns whether a verified chain leads through one of `authorities` (NULL: none) before it reaches a trusted CA. */
bool chain_crosses(const X509_STORE_CTX *check, STACK_OF(X509) * authorities);

#endif
