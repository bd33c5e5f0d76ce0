/* OpenSSL reads and writes through a BIO, its interface for input and output. The BIO of a session reads from the
 * received bytes in `input`, and writes to the buffer `output`. */
#include "tls/tls.h"

#include <openssl/bio.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/check.h"
#include "base/log.h"
#include "tls/chain.h"
#include "tls/credentials.h"
#include "tls/pem.h"

enum { OUTPUT_KEEP_BYTES = 512 }; /* an idle session frees a larger output buffer */

/* How the reply of a server without TLS begins. OpenSSL's error code for such a reply differs between its versions. It
 * always reads these bytes before it fails, because a record header has the same length. */
#define PLAIN_REPLY "HTTP/"

struct tls_session {
  SSL *ssl;
  const struct tls *owner; /* only the owner's thread may follow this pointer, so a handshake does not */
  uint64_t removals;       /* owner->removals when the peer's certificate was last trusted */
  struct bytes input;      /* the received bytes; borrowed while tls_read or tls_handshake runs */
  struct buffer output;
  size_t output_sent;
  enum tls_state state;
  bool connects;
  char first_bytes[sizeof PLAIN_REPLY - 1]; /* the first bytes from the peer */
  size_t first_bytes_count;
  bool is_verified; /* a CA for members has signed the peer's certificate */
  bool accepts_own; /* a server with the same certificate as this client needs no other proof */
  bool is_own;      /* the server was accepted for that reason */
  char host[HOST_BYTES_MAX + 1];
  char expected[NODE_ID_BYTES_MAX + 1];    /* the id that the certificate of the server must have; "": any */
  char only_member[NODE_ID_BYTES_MAX + 1]; /* the only id that a client can prove; "": any */
  char peer[NODE_ID_BYTES_MAX + 1];
  char client_name[NODE_ID_BYTES_MAX + 1];
  /* References to those of struct credentials, which a reload can free during the handshake; NULL: none. */
  STACK_OF(X509) * client_authorities;
  X509_STORE *client_store;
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
  for (size_t i = 0; i < len && session->first_bytes_count < sizeof session->first_bytes; i++)
    session->first_bytes[session->first_bytes_count++] = out[i];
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

BIO_METHOD *tls_create_bio_method(void) {
  BIO_METHOD *method = BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "kvserver");
  CHECK(method != NULL);
  CHECK(BIO_meth_set_read(method, bio_read) == 1);
  CHECK(BIO_meth_set_write(method, bio_write) == 1);
  CHECK(BIO_meth_set_ctrl(method, bio_control) == 1);
  return method;
}

/* ---- sessions ---- */

/* Empties the error queue of this thread, as SSL_get_error requires. ERR_clear_error is slow even if it is empty. */
static void clear_errors(void) {
  if (ERR_peek_last_error() != 0) ERR_clear_error();
}

/* Replaces OpenSSL's check of the peer's certificate. The handshake continues if this function returns 1. OpenSSL then
 * still checks that the peer has the key of its certificate. */
int tls_verify_peer(X509_STORE_CTX *check, void *unused) {
  (void)unused;
  const SSL *ssl = X509_STORE_CTX_get_ex_data(check, SSL_get_ex_data_X509_STORE_CTX_idx());
  struct tls_session *session = SSL_get_app_data(ssl);
  session->is_verified = X509_verify_cert(check) == 1;
  if (session->is_verified && chain_crosses(check, session->client_authorities)) {
    session->is_verified = false;
    X509_STORE_CTX_set_error(check, X509_V_ERR_CERT_REJECTED);
  }
  session->is_own = session->accepts_own && X509_cmp(X509_STORE_CTX_get0_cert(check), SSL_get_certificate(ssl)) == 0;
  if (session->connects && !session->is_verified && !session->is_own) {
    chain_explain(check, &session->failure);
    return 0;
  }
  X509_STORE_CTX_set_error(check, X509_V_OK);
  clear_errors();
  return 1;
}

/* Checks that the server's certificate is for the expected member or host. Its chain is already verified. */
static enum status check_server(struct tls_session *session, X509 *certificate) {
  if (session->is_own) return STATUS_OK;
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

/* Takes the name from the certificate of a client, or logs why it proves none. A response cannot always tell the
 * reason, because the clients of etcd recognize an error by its exact text. */
static void name_client(struct tls_session *session, X509 *certificate) {
  struct error cause;
  int result = chain_verify_now(session->client_store, certificate, SSL_get_peer_cert_chain(session->ssl),
                                X509_PURPOSE_SSL_CLIENT, &cause);
  if (result == X509_V_OK) credentials_client_name(certificate, session->client_name);
  if (session->client_name[0] != '\0') return;
  struct error subject = {0}, issuer = {0}, why;
  X509_NAME_oneline(X509_get_subject_name(certificate), subject.text, sizeof subject.text);
  X509_NAME_oneline(X509_get_issuer_name(certificate), issuer.text, sizeof issuer.text);
  if (result == X509_V_OK)
    error_set(&why, STATUS_INVALID, "expected one common name that can be the name of a token");
  else
    error_set(&why, STATUS_INVALID, "cannot be verified with --tls-client-ca: %s", cause.text);
  LOG_WARN("tls", "client_certificate_ignored", LOG_STR("subject", subject.text), LOG_STR("issuer", issuer.text),
           LOG_STR("why", why.text));
}

/* Runs once, when the handshake is complete. */
static void open_session(struct tls_session *session) {
  X509 *certificate = SSL_get0_peer_certificate(session->ssl);
  if (session->is_verified) credentials_member_id(certificate, session->peer);
  if (session->only_member[0] != '\0' && strcmp(session->peer, session->only_member) != 0) session->peer[0] = '\0';
  if (!session->connects && session->peer[0] == '\0' && session->client_store != NULL && certificate != NULL)
    name_client(session, certificate);
  bool is_right = !session->connects || check_server(session, certificate) == STATUS_OK;
  session->state = is_right ? TLS_OPEN : TLS_FAILED;
}

static void fail(struct tls_session *session, long verified) {
  const struct error refusal = session->failure; /* from tls_verify_peer */
  session->state = TLS_FAILED;
  error_set(&session->failure, STATUS_INVALID, "TLS: %s", verified != X509_V_OK ? refusal.text : pem_last_error());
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
  fail(session, SSL_get_verify_result(session->ssl));
}

static struct tls_session *session_create(struct tls *tls) {
  struct tls_session *session = xcalloc(1, sizeof *session);
  session->owner = tls;
  session->removals = tls->removals;
  if (tls->current.client_store != NULL) {
    session->client_store = tls->current.client_store;
    session->client_authorities = X509_chain_up_ref(tls->current.client_authorities);
    CHECK(X509_STORE_up_ref(session->client_store) == 1 && session->client_authorities != NULL);
  }
  session->ssl = SSL_new(tls->current.context);
  BIO *bio = BIO_new(tls->bio);
  if (session->ssl == NULL || bio == NULL || SSL_set_app_data(session->ssl, session) != 1) out_of_memory();
  BIO_set_data(bio, session);
  BIO_set_init(bio, 1);
  SSL_set_bio(session->ssl, bio, bio); /* takes */
  return session;
}

/* Returns the only id that clients can prove to this node; "": any. The reason is in tls.h. */
static const char *only_member(const struct tls *tls) {
  return tls->files.id != NULL && !tls->current.is_for_member ? tls->files.id : "";
}

struct tls_session *tls_accept(struct tls *tls) {
  struct tls_session *session = session_create(tls);
  snprintf(session->only_member, sizeof session->only_member, "%s", only_member(tls));
  SSL_set_accept_state(session->ssl);
  return session;
}

struct tls_session *tls_connect(struct tls *tls, const char *host, const char *id) {
  credentials_refresh(tls);
  struct tls_session *session = session_create(tls);
  session->connects = true;
  session->accepts_own = tls->files.id == NULL && tls->current.chain != NULL && id[0] != '\0';
  snprintf(session->host, sizeof session->host, "%s", host);
  /* A proxy selects its certificate and its route by the server name. RFC 6066, section 3, allows neither an address
   * nor a final dot. */
  size_t len = strlen(session->host);
  if (len > 1 && session->host[len - 1] == '.') session->host[len - 1] = '\0';
  bool is_address = strchr(host, ':') != NULL || host[strspn(host, "0123456789.")] == '\0';
  if (!is_address) SSL_set_tlsext_host_name(session->ssl, session->host);
  snprintf(session->expected, sizeof session->expected, "%s", id);
  SSL_set_connect_state(session->ssl);
  clear_errors();
  update_state(session, SSL_do_handshake(session->ssl));
  return session;
}

void tls_close(struct tls_session *session) {
  if (session == NULL) return;
  SSL_free(session->ssl);
  X509_STORE_free(session->client_store);
  pem_free_certificates(session->client_authorities);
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
  return session->connects && memcmp(session->first_bytes, PLAIN_REPLY, sizeof session->first_bytes) == 0;
}

const char *tls_peer(const struct tls_session *session) {
  return session->peer;
}

const char *tls_client_name(const struct tls_session *session) {
  return session->client_name;
}

static bool have_same_issuer(X509 *a, X509 *b) {
  const ASN1_OCTET_STRING *key_a = X509_get0_authority_key_id(a), *key_b = X509_get0_authority_key_id(b);
  if (X509_issuer_name_cmp(a, b) != 0) return false;
  return key_a == NULL || key_b == NULL ? key_a == key_b : ASN1_OCTET_STRING_cmp(key_a, key_b) == 0;
}

/* Ignores the dates, because a connection can outlive several certificates. */
static bool is_still_trusted(const struct tls_session *session) {
  const struct tls *tls = session->owner;
  if (session->client_name[0] != '\0')
    return chain_verify(tls->current.client_store, SSL_get0_peer_certificate(session->ssl),
                        SSL_get_peer_cert_chain(session->ssl), X509_PURPOSE_SSL_CLIENT, CHAIN_ANY_TIME) == X509_V_OK;
  if (!session->connects && only_member(tls)[0] != '\0' && strcmp(session->peer, only_member(tls)) != 0) return false;
  return chain_verify_without(SSL_CTX_get_cert_store(tls->current.context), tls->current.client_authorities,
                              SSL_get0_peer_certificate(session->ssl), SSL_get_peer_cert_chain(session->ssl),
                              session->connects ? X509_PURPOSE_SSL_SERVER : X509_PURPOSE_SSL_CLIENT,
                              CHAIN_ANY_TIME) == X509_V_OK;
}

enum tls_standing tls_review(struct tls_session *session) {
  const struct tls *tls = session->owner;
  bool is_client = session->client_name[0] != '\0';
  if (tls->files.id == NULL || (session->peer[0] == '\0' && !is_client) || session->state == TLS_FAILED)
    return TLS_CURRENT;
  if (session->removals != tls->removals && !is_still_trusted(session)) {
    if (session->connects) return TLS_DISTRUSTED;
    session->state = TLS_FAILED;
    session->peer[0] = '\0';
    session->client_name[0] = '\0';
    error_set(&session->failure, STATUS_INVALID, "%s",
              is_client ? "TLS: the CA of the client's certificate was removed from --tls-client-ca"
                        : TLS_DISTRUSTED_TEXT);
    return TLS_DISTRUSTED;
  }
  session->removals = tls->removals;
  if (!session->connects) return TLS_CURRENT;
  X509 *presented = SSL_get_certificate(session->ssl);
  return have_same_issuer(presented, sk_X509_value(tls->current.chain, 0)) ? TLS_CURRENT : TLS_OUTDATED;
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

size_t tls_output_memory(const struct tls_session *session) {
  return session->output.len > 0 ? session->output.capacity : 0;
}

void tls_sent(struct tls_session *session, size_t len) {
  session->output_sent += len;
  /* Compacts the buffer only if this moves fewer bytes than were sent. */
  if (session->output_sent <= session->output.len / 2) return;
  buffer_consume(&session->output, session->output_sent);
  session->output_sent = 0;
  if (session->output.len == 0 && session->output.capacity > OUTPUT_KEEP_BYTES) buffer_shrink(&session->output, 0);
}
