/* Makes certificates for `kvserver --pki`: one for a certificate authority (CA), and one for each member of a cluster.
 * Keys use the elliptic curve P-256. Certificates and keys are in PEM format. Any thread can call these functions. */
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
/* Makes a certificate with the common name `id`. It is valid for the address or name `host`, and for connections on the
 * same machine. STATUS_CORRUPT: `authority` is not a CA certificate with its private key. STATUS_INVALID: `host` is not
 * a valid name. The caller owns *out. */
enum status certificate_create(const struct certificate *authority, const char *id, const char *host,
                               struct certificate *out, struct error *err);

#endif
