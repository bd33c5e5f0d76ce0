/* Reads certificates and private keys from PEM texts (RFC 7468), as editors, mail and `cat` leave them. These make no
 * difference: byte order marks, CRLF, indentation, empty lines, a missing newline after a block, text around the
 * blocks, and blocks of other types. Nothing asks for a password. Only src/tls/ includes this header. Any thread can
 * call these functions.
 *
 * On failure, the functions return STATUS_INVALID. `err` has the reason, but not the name of the file. */
#ifndef KV_TLS_PEM_H
#define KV_TLS_PEM_H

#include <openssl/x509.h>

#include "base/bytes.h"
#include "base/status.h"

/* Reads all certificates, in the order of the text; there is at least one. Free *out with pem_free_certificates. */
enum status pem_read_certificates(struct bytes text, STACK_OF(X509) * *out, struct error *err);
void pem_free_certificates(STACK_OF(X509) * certificates); /* takes; can be NULL */
/* Reads the first private key. The caller owns *out. */
enum status pem_read_key(struct bytes text, EVP_PKEY **out, struct error *err);
/* Appends the content of a file to `out`. */
enum status pem_read_file(const char *path, struct buffer *out, struct error *err);
void pem_write_certificate(X509 *certificate, struct buffer *out);
void pem_write_key(EVP_PKEY *key, struct buffer *out);
/* Returns the reason for the failure of the last OpenSSL call on this thread. */
const char *pem_last_error(void);

#endif
