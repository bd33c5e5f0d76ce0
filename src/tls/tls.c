/* OpenSSL reads and writes through a BIO, its interface for input and output. The BIO of a session reads from the
 * received bytes in `input`, and writes to the buffer `output`. */
#include "tls/tls.h"

#include <openssl/bio.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/check.h"

enum { OUTPUT_KEEP_BYTES = 4096 }; /* an idle session shrinks its output buffer to this capacity */

/* The cipher suites, in the order of preference. AES-128 is the fastest. */
#define TLS_1_2_CIPHERS "ECDHE+AESGCM+AES128:ECDHE+AESGCM:ECDHE+CHACHA20"
#define TLS_1_3_CIPHERS "TLS_AES_128_GCM_SHA256:TLS_AES_256_GCM_SHA384:TLS_CHACHA20_POLY1305_SHA256"

struct tls {
  SSL_CTX *context; /* used for new sessions; can be replaced, because each session keeps its own reference */
  BIO_METHOD *bio;
  int64_t expires_at;
  struct error defect; /* why other members will refuse the certificate of this node; "": no defect */
};

struct tls_session {
  SSL *ssl;
  struct bytes input; /* the received bytes; borrowed while tls_read or tls_handshake runs */
  struct buffer output;
  size_t output_sent;
  enum tls_state state;
  bool connects;
  bool server_is_plain;
  char host[HOST_BYTES_MAX + 1];
  char expected[NODE_ID_BYTES_MAX + 1]; /* the id that the certificate of the server must have; "": any */
  char peer[NODE_ID_BYTES_MAX + 1];
  struct error failure;
};

/* ---- the BIO of a session ---- */

static int bio_read(BIO *bio, char *out, int size) {
  struct tls_session *session = BIO_get_data(bio);
  size_t len = session->input.len < (size_t)size ? session->input.len : (size_t)size;
  BIO_clear_retry_flags(bio);
  if (len == 0) {
    BIO_set_retry_read(bio);
    return -1;
  }
  memcpy(out, session->input.data, len);
  session->input = bytes_make(session->input.data + len, session->input.len - len);
  return (int)len;
}

static int bio_write(BIO *bio, const char *data, int len) {
  struct tls_session *session = BIO_get_data(bio);
  BIO_clear_retry_flags(bio);
  buffer_append(&session->output, data, (size_t)len);
  return len;
}

static long bio_control(BIO *bio, int command, long number, void *pointer) {
  (void)bio;
  (void)number;
  (void)pointer;
  return command == BIO_CTRL_FLUSH;
}

static BIO_METHOD *create_bio_method(void) {
  BIO_METHOD *method = BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "kvserver");
  CHECK(method != NULL);
  CHECK(BIO_meth_set_read(method, bio_read) == 1);
  CHECK(BIO_meth_set_write(method, bio_write) == 1);
  CHECK(BIO_meth_set_ctrl(method, bio_control) == 1);
  return method;
}

/* ---- certificates ---- */

/* Without this function, OpenSSL would ask for the password of an encrypted key on the terminal. */
static int refuse_password(char *out, int size, int writes, void *context) { // NOLINT(*-non-const-parameter)
  (void)out;
  (void)size;
  (void)writes;
  (void)context;
  return -1;
}

static const char *last_error(void) {
  unsigned long error = ERR_peek_error(); /* the first queued error is the cause of the others */
  if (ERR_SYSTEM_ERROR(error)) return strerror(ERR_GET_REASON(error));
  const char *why = ERR_reason_error_string(error);
  return why != NULL ? why : "unknown error";
}

static enum status file_error(struct error *err, const char *option, const char *path) {
  return error_set(err, STATUS_INVALID, "%s: cannot use %s: %s", option, path, last_error());
}

static enum status load_files(SSL_CTX *context, const struct tls_files *files, struct error *err) {
  bool has_own = files->cert[0] != '\0';
  if (has_own && SSL_CTX_use_certificate_chain_file(context, files->cert) != 1)
    return file_error(err, "--tls-cert", files->cert);
  if (has_own && SSL_CTX_use_PrivateKey_file(context, files->key, SSL_FILETYPE_PEM) != 1)
    return file_error(err, "--tls-key", files->key);
  /* The call above compares the key with the certificate only if both have the same key type. */
  if (has_own && SSL_CTX_check_private_key(context) != 1)
    return error_set(err, STATUS_INVALID, "--tls-key: cannot use %s: it is not the key of %s", files->key, files->cert);
  STACK_OF(X509_NAME) *authorities = SSL_load_client_CA_file(files->ca);
  if (authorities == NULL || SSL_CTX_load_verify_locations(context, files->ca, NULL) != 1) {
    sk_X509_NAME_pop_free(authorities, X509_NAME_free);
    return file_error(err, "--tls-ca", files->ca);
  }
  SSL_CTX_set_client_CA_list(context, authorities); /* takes */
  return STATUS_OK;
}

typedef int security_check(const SSL *ssl, const SSL_CTX *context, int operation, int bits, int nid, void *subject,
                           void *data);
static security_check *_Atomic default_check; /* the check of OpenSSL, which is the same for all contexts */

/* Refuses the finite field groups of RFC 7919. A client could choose the largest one, and one handshake would then
 * block the loop as long as a hundred others (CVE-2002-20001). OpenSSL makes all other decisions, so the
 * configuration of the system still selects and orders the other groups. */
static int check_security(const SSL *ssl, const SSL_CTX *context, int operation, int bits, int nid, void *subject,
                          void *data) {
  bool is_group = ((unsigned)operation & SSL_SECOP_OTHER_TYPE) == SSL_SECOP_OTHER_CURVE;
  if (is_group && nid >= NID_ffdhe2048 && nid <= NID_ffdhe8192) return 0;
  /* Without the explicit load, GCC 12 calls the function through a plain, non-atomic read. */
  return atomic_load(&default_check)(ssl, context, operation, bits, nid, subject, data);
}

/* Session resumption is disabled: connections are long-lived, and a resumed session would keep an old certificate in
 * use. */
static SSL_CTX *create_context(const struct tls_files *files, struct error *err) {
  ERR_clear_error();
  SSL_CTX *context = SSL_CTX_new(TLS_method());
  CHECK(context != NULL);
  CHECK(SSL_CTX_set_min_proto_version(context, TLS1_2_VERSION) == 1);
  CHECK(SSL_CTX_set_cipher_list(context, TLS_1_2_CIPHERS) == 1);
  CHECK(SSL_CTX_set_ciphersuites(context, TLS_1_3_CIPHERS) == 1);
  default_check = SSL_CTX_get_security_callback(context);
  SSL_CTX_set_security_callback(context, check_security);
  CHECK(SSL_CTX_set_num_tickets(context, 0) == 1);
  SSL_CTX_set_session_cache_mode(context, SSL_SESS_CACHE_OFF);
  SSL_CTX_set_options(context, SSL_OP_NO_TICKET | SSL_OP_NO_RENEGOTIATION | SSL_OP_CIPHER_SERVER_PREFERENCE);
  SSL_CTX_set_mode(context,
                   SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER | SSL_MODE_RELEASE_BUFFERS);
  SSL_CTX_set_read_ahead(context, 1); /* reads the header and the content of a record together */
  SSL_CTX_set_default_passwd_cb(context, refuse_password);
  SSL_CTX_set_verify(context, SSL_VERIFY_PEER, NULL);
  if (load_files(context, files, err) == STATUS_OK) return context;
  SSL_CTX_free(context);
  return NULL;
}

static int64_t expiry_of(const SSL_CTX *context) {
  static const char epoch[] = "19700101000000Z";
  const X509 *cert = SSL_CTX_get0_certificate(context);
  if (cert == NULL) return 0;
  ASN1_TIME *start = ASN1_TIME_new();
  int days = 0, seconds = 0;
  CHECK(start != NULL && ASN1_TIME_set_string(start, epoch) == 1);
  CHECK(ASN1_TIME_diff(&days, &seconds, start, X509_get0_notAfter(cert)) == 1);
  ASN1_TIME_free(start);
  return (int64_t)days * 86400 + seconds;
}

/* Copies the member id from a certificate to `out`. Writes "" if the certificate does not belong to a member
 * (tls.h). */
static void read_member_id(X509 *certificate, char out[NODE_ID_BYTES_MAX + 1]) {
  const X509_NAME *subject = X509_get_subject_name(certificate);
  int len = X509_NAME_get_text_by_NID(subject, NID_commonName, NULL, 0);
  bool is_for_server = X509_get_ext_by_NID(certificate, NID_subject_alt_name, -1) >= 0 &&
                       (X509_get_extended_key_usage(certificate) & XKU_SSL_SERVER) != 0;
  X509_NAME_get_text_by_NID(subject, NID_commonName, out, NODE_ID_BYTES_MAX + 1);
  /* A common name that does not fit into `out`, or contains a NUL, is not an id. */
  if (!is_for_server || len < 0 || strlen(out) != (size_t)len) out[0] = '\0';
}

/* Checks the certificate of this node as another member with the same --tls-ca would. */
static enum status check_own(SSL_CTX *context, const struct tls_files *files, struct error *err) {
  X509 *certificate = SSL_CTX_get0_certificate(context);
  STACK_OF(X509) *intermediates = NULL;
  char id[NODE_ID_BYTES_MAX + 1];
  read_member_id(certificate, id);
  if (strcmp(id, files->id) != 0)
    return error_set(err, STATUS_INVALID,
                     "--tls-cert: %s: expected a server certificate with the common name %s and a subjectAltName",
                     files->cert, files->id);
  X509_STORE_CTX *check = X509_STORE_CTX_new();
  CHECK(check != NULL && SSL_CTX_get0_chain_certs(context, &intermediates) == 1);
  CHECK(X509_STORE_CTX_init(check, SSL_CTX_get_cert_store(context), certificate, intermediates) == 1);
  CHECK(X509_STORE_CTX_set_purpose(check, X509_PURPOSE_SSL_CLIENT) == 1);
  enum status status = STATUS_OK;
  if (X509_verify_cert(check) != 1)
    status = error_set(err, STATUS_INVALID, "--tls-cert: %s: cannot be verified with --tls-ca: %s", files->cert,
                       X509_verify_cert_error_string(X509_STORE_CTX_get_error(check)));
  X509_STORE_CTX_free(check);
  return status;
}

enum status tls_reload(struct tls *tls, const struct tls_files *files, struct error *err) {
  struct error defect = {""};
  SSL_CTX *context = create_context(files, err);
  if (context == NULL) return STATUS_INVALID;
  bool was_accepted = tls->context != NULL && tls_defect(tls) == NULL;
  if (files->id != NULL && check_own(context, files, &defect) != STATUS_OK && was_accepted) {
    SSL_CTX_free(context);
    *err = defect;
    return STATUS_INVALID;
  }
  SSL_CTX_free(tls->context);
  tls->context = context;
  tls->defect = defect;
  tls->expires_at = expiry_of(context);
  return STATUS_OK;
}

enum status tls_create(const struct tls_files *files, struct tls **out, struct error *err) {
  struct tls *tls = xcalloc(1, sizeof *tls);
  enum status status = tls_reload(tls, files, err);
  if (status != STATUS_OK) {
    free(tls);
    return status;
  }
  tls->bio = create_bio_method();
  *out = tls;
  return STATUS_OK;
}

void tls_destroy(struct tls *tls) {
  if (tls == NULL) return;
  SSL_CTX_free(tls->context);
  BIO_meth_free(tls->bio);
  free(tls);
}

int64_t tls_expires_at(const struct tls *tls) {
  return tls->expires_at;
}

const char *tls_defect(const struct tls *tls) {
  return tls->defect.text[0] != '\0' ? tls->defect.text : NULL;
}

/* ---- sessions ---- */

/* Empties the error queue of this thread, as SSL_get_error requires. ERR_clear_error is slow even if it is empty. */
static void clear_errors(void) {
  if (ERR_peek_last_error() != 0) ERR_clear_error();
}

/* Checks that the server's certificate is for the expected member or host. OpenSSL has already verified the chain. */
static enum status check_server(struct tls_session *session, X509 *certificate) {
  if (session->expected[0] != '\0') {
    if (strcmp(session->peer, session->expected) == 0) return STATUS_OK;
    return error_set(&session->failure, STATUS_INVALID,
                     "TLS: the certificate of %s is for member \"%s\", expected \"%s\"", session->host, session->peer,
                     session->expected);
  }
  if (X509_check_host(certificate, session->host, 0, 0, NULL) == 1 ||
      X509_check_ip_asc(certificate, session->host, 0) == 1)
    return STATUS_OK;
  return error_set(&session->failure, STATUS_INVALID,
                   "TLS: the certificate of %s is for a different address or name; connect with an address or name "
                   "that the certificate lists",
                   session->host);
}

/* Runs once, when the handshake is complete. */
static void open_session(struct tls_session *session) {
  X509 *certificate = SSL_get0_peer_certificate(session->ssl);
  if (certificate != NULL) read_member_id(certificate, session->peer);
  bool is_right = !session->connects || check_server(session, certificate) == STATUS_OK;
  session->state = is_right ? TLS_OPEN : TLS_FAILED;
}

static void fail(struct tls_session *session, long verified) {
  session->state = TLS_FAILED;
  error_set(&session->failure, STATUS_INVALID, "TLS: %s",
            verified != X509_V_OK ? X509_verify_cert_error_string(verified) : last_error());
}

/* Updates the state after an OpenSSL call that returned `result`. */
static void update_state(struct tls_session *session, int result) {
  int error = SSL_get_error(session->ssl, result);
  if (session->state == TLS_HANDSHAKE && SSL_is_init_finished(session->ssl)) open_session(session);
  if (result > 0 || session->state == TLS_FAILED || error == SSL_ERROR_WANT_READ) return;
  if (error == SSL_ERROR_ZERO_RETURN) {
    session->state = TLS_ENDED;
    return;
  }
  long verified = SSL_get_verify_result(session->ssl);
  session->server_is_plain = session->connects && session->state == TLS_HANDSHAKE &&
                             ERR_GET_REASON(ERR_peek_last_error()) == SSL_R_WRONG_VERSION_NUMBER;
  fail(session, verified);
}

static struct tls_session *session_create(struct tls *tls) {
  struct tls_session *session = xcalloc(1, sizeof *session);
  session->ssl = SSL_new(tls->context);
  BIO *bio = BIO_new(tls->bio);
  CHECK(session->ssl != NULL && bio != NULL);
  BIO_set_data(bio, session);
  BIO_set_init(bio, 1);
  SSL_set_bio(session->ssl, bio, bio); /* takes */
  return session;
}

struct tls_session *tls_accept(struct tls *tls) {
  struct tls_session *session = session_create(tls);
  SSL_set_accept_state(session->ssl);
  return session;
}

struct tls_session *tls_connect(struct tls *tls, const char *host, const char *id) {
  struct tls_session *session = session_create(tls);
  session->connects = true;
  snprintf(session->host, sizeof session->host, "%s", host);
  snprintf(session->expected, sizeof session->expected, "%s", id);
  SSL_set_connect_state(session->ssl);
  clear_errors();
  update_state(session, SSL_do_handshake(session->ssl));
  return session;
}

void tls_close(struct tls_session *session) {
  if (session == NULL) return;
  SSL_free(session->ssl);
  buffer_deinit(&session->output);
  free(session);
}

enum tls_state tls_state(const struct tls_session *session) {
  return session->state;
}

const char *tls_failure(const struct tls_session *session) {
  return session->failure.text;
}

bool tls_server_is_plain(const struct tls_session *session) {
  return session->server_is_plain;
}

const char *tls_peer(const struct tls_session *session) {
  return session->peer;
}

size_t tls_handshake(struct tls_session *session, struct bytes in) {
  CHECK(session->state == TLS_HANDSHAKE);
  session->input = in;
  clear_errors();
  update_state(session, SSL_do_handshake(session->ssl));
  size_t consumed = in.len - session->input.len;
  session->input = bytes_make(NULL, 0);
  return consumed;
}

size_t tls_read(struct tls_session *session, struct bytes *in, uint8_t *out, size_t size) {
  if (session->state == TLS_ENDED || session->state == TLS_FAILED) return 0;
  if (in->len == 0 && SSL_has_pending(session->ssl) == 0) return 0;
  session->input = *in;
  clear_errors();
  int result = SSL_read(session->ssl, out, (int)size);
  update_state(session, result);
  *in = session->input;
  session->input = bytes_make(NULL, 0);
  return result > 0 && session->state != TLS_FAILED ? (size_t)result : 0;
}

size_t tls_write(struct tls_session *session, struct bytes plain) {
  if (session->state == TLS_HANDSHAKE || session->state == TLS_FAILED || plain.len == 0) return 0;
  clear_errors();
  int result = SSL_write(session->ssl, plain.data, plain.len < TLS_RECORD_BYTES ? (int)plain.len : TLS_RECORD_BYTES);
  if (result <= 0) fail(session, X509_V_OK);
  return result > 0 ? (size_t)result : 0;
}

void tls_end(struct tls_session *session) {
  if (session->state != TLS_OPEN && session->state != TLS_ENDED) return;
  clear_errors();
  SSL_shutdown(session->ssl);
}

struct bytes tls_output(const struct tls_session *session) {
  if (session->output.len == 0) return bytes_make(NULL, 0);
  return bytes_make(session->output.data + session->output_sent, session->output.len - session->output_sent);
}

void tls_sent(struct tls_session *session, size_t len) {
  session->output_sent += len;
  /* Compacts the buffer only if this moves fewer bytes than were sent. */
  if (session->output_sent <= session->output.len / 2) return;
  buffer_consume(&session->output, session->output_sent);
  session->output_sent = 0;
  if (session->output.len == 0) buffer_shrink(&session->output, OUTPUT_KEEP_BYTES);
}
