/* Makes certificates for `kvserver --pki`: for certificate authorities (CAs), for members and for clients.
 * New keys use the elliptic curve P-256. Certificates and keys are in PEM format.
 * Any thread can call these functions. */
#ifndef KV_TLS_CERTIFICATE_H
#define KV_TLS_CERTIFICATE_H

#include "base/bytes.h"
#include "base/status.h"

enum { AUTHORITY_DAYS = 3650, MEMBER_DAYS = 825 };

struct certificate {
  struct buffer cert; /* owned */
  struct buffer key;  /* owned; the private key */
};
void certificate_deinit(struct certificate *certificate);

/* Makes the certificate of a new certificate authority. The caller owns *out. */
void certificate_create_authority(struct certificate *out);
/* The same with another subject, because a client selects its certificate by the subject of the CA. */
void certificate_create_client_authority(struct certificate *out);
/* Makes a certificate with the common name `id`, followed by any intermediate CAs. It is valid for the comma-separated
 * addresses and names in `hosts`, and for connections on the same machine. STATUS_CORRUPT: `authority` is not a CA
 * certificate with its private key. STATUS_INVALID: the id or a name is not valid, or the CA may not sign it. The caller
 * owns *out. If `hosts` is NULL, the certificate is only for a client. */
enum status certificate_create(const struct certificate *authority, const char *id, const char *hosts,
                               struct certificate *out, struct error *err);
/* Appends the certificate that belongs to the key of `authority` to `cert`. Sets *expires_at to the first expiry of
 * this CA and the CAs above it, in seconds since 1970. STATUS_CORRUPT: as for certificate_create. */
enum status certificate_inspect_authority(const struct certificate *authority, struct buffer *cert, int64_t *expires_at,
                                          struct error *err);
/* Appends the certificates of a PEM text to `out`, without keys and other text. STATUS_INVALID: `err` says why. */
enum status certificate_tidy(struct bytes text, struct buffer *out, struct error *err);

#endif
