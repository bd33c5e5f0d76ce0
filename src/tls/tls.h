/* TLS 1.2 and 1.3 with OpenSSL. This module uses no sockets: io/tcp.c passes in the received bytes, and sends the
 * output. A node uses the same certificate for clients and for members. Only one thread may use a `struct tls`. A
 * session can move to another thread, but only one thread may use it at a time.
 *
 * A member proves its id with a server certificate whose common name is this id. A certificate counts as a server
 * certificate if both of these conditions hold:
 *   - It has a subjectAltName.
 *   - It has no extendedKeyUsage, or its extendedKeyUsage includes serverAuth.
 * It must also be signed by a certificate authority (CA) in --tls-ca. Clients that are not members need no certificate.
 *
 * A client can prove a name with a certificate from a CA in --tls-client-ca. A peer has an id or a name, never both. If
 * a server certificate leads to both files, the nearer CA decides. If that CA is in both files, the peer is a member.
 * A client with any other certificate is served like a client without one.
 *
 * A node whose own certificate lacks its id or clientAuth cannot have other members. Its CA may be a public one, which
 * signs the server certificates of strangers. So a client can prove no id to such a node, except the node's own id. */
#ifndef KV_TLS_TLS_H
#define KV_TLS_TLS_H

#include "base/bytes.h"
#include "base/status.h"
#include "types/members.h"

/* The certificates and the key of this process. */
struct tls;
struct tls_session;

/* Paths of PEM files, and how they are used. A process that is only a client needs no certificate: then `cert` and
 * `key` are "". */
struct tls_files {
  const char *cert;      /* --tls-cert: the certificate of this node and any intermediate CAs, in any order */
  const char *key;       /* --tls-key: the unencrypted private key of this node */
  const char *ca;        /* --tls-ca: the certificate authorities that sign the certificates of members */
  const char *id;        /* id of the member that uses the files; NULL: the process is not a node */
  const char *client_ca; /* --tls-client-ca: the CAs that sign the certificates of clients; NULL or "": none */
  bool prefers_http1;    /* --prefer-http1: a client that offers both protocols gets HTTP/1.1 */
};

enum {
  TLS_RECORD_BYTES = 16384, /* maximum number of bytes that one call of tls_write encrypts */
  TLS_FIRST_BYTE = 0x16     /* the first byte of a TLS connection; no HTTP request begins with it */
};

/* Reads the files. STATUS_INVALID: `err` names the file and the reason. The caller owns *out. */
enum status tls_create(const struct tls_files *files, struct tls **out, struct error *err);
/* Reads the files again. New sessions use the new certificates; see tls_review for existing sessions. STATUS_INVALID:
 * `err` names the file and the reason, and the old certificates stay in use. That is also the result if the new
 * certificate is not valid at this time, or fails tls_check_own, unless the old certificate has the same defect. */
enum status tls_reload(struct tls *tls, struct error *err);
void tls_destroy(struct tls *tls); /* call it after all sessions are closed */
/* Returns the first time at which the certificate of this node, a CA above it, or a CA for clients expires; in
 * seconds since 1970. */
int64_t tls_expires_at(const struct tls *tls);
const char *tls_first_to_expire(const struct tls *tls); /* the subject of that certificate; borrowed */
const char *tls_expiring_file(const struct tls *tls);   /* its file: `client_ca`, or otherwise `cert`; borrowed */
/* STATUS_INVALID: other members refuse the certificate of this node at this time, and `err` says why. A single-node
 * cluster can serve its clients in spite of such a defect. */
enum status tls_check_own(const struct tls *tls, struct error *err);
/* Returns whether the subjectAltName of this node's certificate lists this DNS name. Wildcards do not count. */
bool tls_lists_name(const struct tls *tls, struct bytes name);

/* Starts the server side of a connection. Returns owned. */
struct tls_session *tls_accept(struct tls *tls);
/* Starts the client side. The server must have a certificate for the member `id`. If `id` is "", the certificate must
 * be for the address or name `host` instead. With an `id`, a process that is not a node also accepts a server that has
 * the certificate of this process: the console uses the files of its node, whoever has issued them. Such a process
 * first reloads its files if they have changed. Returns owned. */
struct tls_session *tls_connect(struct tls *tls, const char *host, const char *id);
void tls_close(struct tls_session *session); /* takes `session`, which can be NULL */

enum tls_state {
  TLS_HANDSHAKE,
  TLS_OPEN,
  TLS_ENDED, /* the peer has closed its side and sends no more data */
  TLS_FAILED /* the session has failed (see tls_failure); the output can contain an alert for the peer */
};
enum tls_state tls_state(const struct tls_session *session);
const char *tls_failure(const struct tls_session *session);
/* Returns whether the handshake failed because the server answered without TLS. */
bool tls_server_is_plain(const struct tls_session *session);
/* Returns the member id in the peer's verified certificate; "" if the peer has no member certificate. Borrowed. */
const char *tls_peer(const struct tls_session *session);
/* Returns the common name in the peer's certificate from --tls-client-ca; "" if there is none, or if no token can have
 * this name. Borrowed. */
const char *tls_client_name(const struct tls_session *session);

enum tls_standing {
  TLS_CURRENT,
  TLS_OUTDATED,  /* this node has connected with a certificate from its previous CA, which the peer may soon remove */
  TLS_DISTRUSTED /* the peer has proved its id or name with a certificate that this node would no longer accept */
};
#define TLS_DISTRUSTED_TEXT "TLS: the CA of the member's certificate was removed from --tls-ca"
/* Compares a session with the certificates that are in use now. Call this after tls_reload and after
 * the handshake, on the thread of the `struct tls`. An accepted session that is distrusted fails. */
enum tls_standing tls_review(struct tls_session *session);

/* Continues the handshake with received bytes, and returns the number of bytes consumed. Then always call tls_read
 * with the remaining bytes, even if none remain, because the session may have buffered application data. tls_read also
 * continues a handshake, so this function is only needed to do that work on another thread. */
size_t tls_handshake(struct tls_session *session, struct bytes in);
/* Decrypts received bytes: moves *in forward, and writes up to `size` bytes to `out`. Returns the number of bytes
 * written. Returns 0 if all of *in was consumed, or if the session has ended or failed. */
size_t tls_read(struct tls_session *session, struct bytes *in, uint8_t *out, size_t size);
/* Encrypts the first bytes of `plain`. Returns the number of bytes encrypted. Returns 0 during the handshake and after
 * a failure. */
size_t tls_write(struct tls_session *session, struct bytes plain);
/* Adds a close_notify alert to the output. The alert tells the peer that no more bytes follow. */
void tls_end(struct tls_session *session);
/* Returns the bytes to send. Report the number of sent bytes with tls_sent. */
struct bytes tls_output(const struct tls_session *session);
void tls_sent(struct tls_session *session, size_t len);
size_t tls_output_memory(const struct tls_session *session); /* 0 if all output is sent */

#endif
