#include "tls/credentials.h"

#include <openssl/err.h>
#include <openssl/x509v3.h>
#include <stdatomic.h>
#include <stdlib.h>

#include "base/check.h"
#include "base/file_stamp.h"
#include "tls/chain.h"
#include "tls/pem.h"

/* The cipher suites, in the order of preference. AES-128 is the fastest. */
#define TLS_1_2_CIPHERS "ECDHE+AESGCM+AES128:ECDHE+AESGCM:ECDHE+CHACHA20"
#define TLS_1_3_CIPHERS "TLS_AES_128_GCM_SHA256:TLS_AES_256_GCM_SHA384:TLS_CHACHA20_POLY1305_SHA256"

/* ---- the context ---- */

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

static const char http2_first[] = "\x02h2\x08http/1.1";
static const char http1_first[] = "\x08http/1.1\x02h2";

/* Chooses the first protocol of the list `own` that the client offers (ALPN, RFC 7301). A client that offers neither
 * protocol gets no answer, and can speak both. */
static int choose_protocol(SSL *ssl, const unsigned char **out, unsigned char *out_len, const unsigned char *offered,
                           unsigned int offered_len, void *own) {
  (void)ssl;
  int found = SSL_select_next_proto((unsigned char **)out, out_len, own, (unsigned)strlen(own), offered, offered_len);
  return found == OPENSSL_NPN_NEGOTIATED ? SSL_TLSEXT_ERR_OK : SSL_TLSEXT_ERR_NOACK;
}

/* Session resumption is disabled: connections are long-lived, and a resumed session would keep an old certificate in
 * use. */
static SSL_CTX *create_context(bool prefers_http1) {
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
  SSL_CTX_set_verify(context, SSL_VERIFY_PEER, NULL);
  SSL_CTX_set_cert_verify_callback(context, tls_verify_peer, NULL);
  SSL_CTX_set_alpn_select_cb(context, choose_protocol, (void *)(prefers_http1 ? http1_first : http2_first));
  return context;
}

/* ---- reading the files ---- */

void credentials_member_id(X509 *certificate, char out[NODE_ID_BYTES_MAX + 1]) {
  const X509_NAME *subject = X509_get_subject_name(certificate);
  int at = X509_NAME_get_index_by_NID(subject, NID_commonName, -1);
  bool is_for_server = X509_get_ext_by_NID(certificate, NID_subject_alt_name, -1) >= 0 &&
                       (X509_get_extended_key_usage(certificate) & XKU_SSL_SERVER) != 0;
  out[0] = '\0';
  if (!is_for_server || at < 0) return;
  const ASN1_STRING *text = X509_NAME_ENTRY_get_data(X509_NAME_get_entry(subject, at));
  struct bytes name = bytes_make(ASN1_STRING_get0_data(text), (size_t)ASN1_STRING_length(text));
  /* A common name that does not fit into `out`, or contains a NUL, is not an id. */
  if (name.len == 0 || name.len > NODE_ID_BYTES_MAX || memchr(name.data, '\0', name.len) != NULL) return;
  memcpy(out, name.data, name.len);
  out[name.len] = '\0';
}

void credentials_client_name(const X509 *certificate, char out[NODE_ID_BYTES_MAX + 1]) {
  const X509_NAME *subject = X509_get_subject_name(certificate);
  int at = X509_NAME_get_index_by_NID(subject, NID_commonName, -1);
  out[0] = '\0';
  /* Of several names, the issuer may have checked only one. */
  if (at < 0 || X509_NAME_get_index_by_NID(subject, NID_commonName, at) >= 0) return;
  unsigned char *name = NULL;
  int len = ASN1_STRING_to_UTF8(&name, X509_NAME_ENTRY_get_data(X509_NAME_get_entry(subject, at)));
  if (len > 0 && node_id_valid(bytes_make(name, (size_t)len))) {
    memcpy(out, name, (size_t)len);
    out[len] = '\0';
  }
  OPENSSL_free(name);
}

static enum status file_error(struct error *err, const char *option, const char *path, const char *why) {
  return error_set(err, STATUS_INVALID, "%s: cannot use %s: %s", option, path, why);
}

/* Reads the certificates of a file, or its key if `certificates` is NULL. */
static enum status read_file(const char *option, const char *path, STACK_OF(X509) * *certificates, EVP_PKEY **key,
                             struct error *err) {
  struct buffer text = {0};
  struct error why;
  enum status status = pem_read_file(path, &text, &why);
  if (status == STATUS_OK && certificates != NULL)
    status = pem_read_certificates(buffer_view(&text), certificates, &why);
  else if (status == STATUS_OK)
    status = pem_read_key(buffer_view(&text), key, &why);
  if (text.len > 0) OPENSSL_cleanse(text.data, text.len);
  buffer_deinit(&text);
  return status == STATUS_OK ? STATUS_OK : file_error(err, option, path, why.text);
}

static enum status use_chain(struct credentials *loaded, EVP_PKEY *key, const struct tls_files *files,
                             struct error *err) {
  if (!chain_sort(loaded->chain, key))
    return error_set(err, STATUS_INVALID, "--tls-key: cannot use %s: it is not the key of %s (key values mismatch)",
                     files->key, files->cert);
  bool is_used = SSL_CTX_use_certificate(loaded->context, sk_X509_value(loaded->chain, 0)) == 1;
  for (int i = 1; is_used && i < sk_X509_num(loaded->chain); i++)
    is_used = SSL_CTX_add1_chain_cert(loaded->context, sk_X509_value(loaded->chain, i)) == 1;
  if (!is_used) return file_error(err, "--tls-cert", files->cert, pem_last_error());
  if (SSL_CTX_use_PrivateKey(loaded->context, key) != 1)
    return file_error(err, "--tls-key", files->key, pem_last_error());
  return STATUS_OK;
}

/* Remembers a certificate if it expires before those that were noted earlier. Keeps `path`. */
static void note_expiry(struct credentials *loaded, const X509 *certificate, const char *path) {
  int64_t expires_at = chain_seconds(X509_get0_notAfter(certificate));
  if (loaded->expires_at != 0 && loaded->expires_at <= expires_at) return;
  loaded->expires_at = expires_at > 0 ? expires_at : 1;
  loaded->expiring_file = path;
  X509_NAME_oneline(X509_get_subject_name(certificate), loaded->first_to_expire.text,
                    sizeof loaded->first_to_expire.text);
}

/* Reads --tls-client-ca. These CAs get a store of their own, because the store of the context proves members. */
static enum status load_client_authorities(const char *path, struct credentials *loaded, struct error *err) {
  enum status status = read_file("--tls-client-ca", path, &loaded->client_authorities, NULL, err);
  if (status != STATUS_OK) return status;
  if (chain_verify_without(SSL_CTX_get_cert_store(loaded->context), loaded->client_authorities,
                           sk_X509_value(loaded->chain, 0), loaded->chain, X509_PURPOSE_SSL_SERVER,
                           CHAIN_ANY_TIME) == X509_V_ERR_CERT_REJECTED)
    return file_error(err, "--tls-client-ca", path,
                      "it would make --tls-cert the certificate of a client; use another CA for clients");
  loaded->client_store = X509_STORE_new();
  CHECK(loaded->client_store != NULL);
  chain_trust(loaded->client_store, loaded->client_authorities);
  /* Refuses the same weak keys and signatures as the handshake does for members. */
  X509_VERIFY_PARAM_set_auth_level(X509_STORE_get0_param(loaded->client_store),
                                   SSL_CTX_get_security_level(loaded->context));
  for (int i = 0; i < sk_X509_num(loaded->client_authorities); i++) {
    X509 *authority = sk_X509_value(loaded->client_authorities, i);
    /* Browsers and Go programs send a certificate only if the server names its CA. */
    CHECK(SSL_CTX_add_client_CA(loaded->context, authority) == 1);
    note_expiry(loaded, authority, path);
  }
  return STATUS_OK;
}

/* Fills *loaded, which the caller must free even after a failure. */
static enum status load(const struct tls_files *files, struct credentials *loaded, struct error *err) {
  loaded->context = create_context(files->prefers_http1);
  if (files->cert[0] != '\0') {
    EVP_PKEY *key = NULL;
    enum status status = read_file("--tls-cert", files->cert, &loaded->chain, NULL, err);
    if (status == STATUS_OK) status = read_file("--tls-key", files->key, NULL, &key, err);
    if (status == STATUS_OK) status = use_chain(loaded, key, files, err);
    EVP_PKEY_free(key);
    if (status != STATUS_OK) return status;
  }
  enum status status =
      read_file(loaded->chain != NULL ? "--tls-ca" : "--ca", files->ca, &loaded->authorities, NULL, err);
  if (status != STATUS_OK) return status;
  chain_trust(SSL_CTX_get_cert_store(loaded->context), loaded->authorities);
  if (files->id == NULL || loaded->chain == NULL) return STATUS_OK;

  for (int i = 0; i < sk_X509_num(loaded->authorities); i++)
    CHECK(SSL_CTX_add_client_CA(loaded->context, sk_X509_value(loaded->authorities, i)) == 1);
  char id[NODE_ID_BYTES_MAX + 1];
  credentials_member_id(sk_X509_value(loaded->chain, 0), id);
  loaded->names_node = strcmp(id, files->id) == 0;
  loaded->is_for_member =
      loaded->names_node && (X509_get_extended_key_usage(sk_X509_value(loaded->chain, 0)) & XKU_SSL_CLIENT) != 0;
  note_expiry(loaded, chain_first_to_expire(loaded->chain, loaded->authorities), files->cert);
  return files->client_ca[0] != '\0' ? load_client_authorities(files->client_ca, loaded, err) : STATUS_OK;
}

static void unload(struct credentials *loaded) {
  SSL_CTX_free(loaded->context);
  pem_free_certificates(loaded->chain);
  pem_free_certificates(loaded->authorities);
  pem_free_certificates(loaded->client_authorities);
  X509_STORE_free(loaded->client_store);
}

/* ---- replacing the certificates ---- */

/* Uses the clock by which OpenSSL verifies certificates. */
static int64_t seconds_until(const ASN1_TIME *time) {
  ASN1_TIME *now = X509_gmtime_adj(NULL, 0);
  CHECK(now != NULL);
  int64_t seconds = chain_seconds(time) - chain_seconds(now);
  ASN1_TIME_free(now);
  return seconds;
}

/* Checks that the certificate of a node is valid at this time. Every client checks this. */
static enum status check_dates(const struct credentials *loaded, const struct tls_files *files, struct error *err) {
  const X509 *own = sk_X509_value(loaded->chain, 0);
  if (seconds_until(X509_get0_notBefore(own)) > 0)
    return error_set(err, STATUS_INVALID,
                     "--tls-cert: %s: the certificate is not yet valid by this machine's clock (%s)", files->cert,
                     chain_dates(own).text);
  if (seconds_until(X509_get0_notAfter(own)) <= 0)
    return error_set(err, STATUS_INVALID, "--tls-cert: %s: the certificate has expired (%s)", files->cert,
                     chain_dates(own).text);
  return STATUS_OK;
}

/* Checks the certificate of a node as another member with the same --tls-ca would. */
static enum status check_member(const struct credentials *loaded, const struct tls_files *files, struct error *err) {
  if (!loaded->names_node)
    return error_set(err, STATUS_INVALID,
                     "--tls-cert: %s: expected a server certificate with the common name %s and a subjectAltName",
                     files->cert, files->id);
  struct error why;
  int result = chain_verify_now(SSL_CTX_get_cert_store(loaded->context), sk_X509_value(loaded->chain, 0), loaded->chain,
                                X509_PURPOSE_SSL_CLIENT, &why);
  if (result == X509_V_OK) return STATUS_OK;
  return error_set(err, STATUS_INVALID, "--tls-cert: %s: cannot be verified with --tls-ca: %s%s", files->cert, why.text,
                   result == X509_V_ERR_INVALID_PURPOSE ? "; a member needs serverAuth and clientAuth" : "");
}

/* Refuses new files that fail a check which the old files pass. */
static enum status check_successor(const struct tls *tls, const struct credentials *next, struct error *err) {
  const struct tls_files *files = &tls->files;
  if (files->id == NULL) return STATUS_OK;
  if (check_dates(next, files, err) != STATUS_OK && check_dates(&tls->current, files, NULL) == STATUS_OK)
    return STATUS_INVALID;
  if (check_member(next, files, err) != STATUS_OK && check_member(&tls->current, files, NULL) == STATUS_OK)
    return STATUS_INVALID;
  return STATUS_OK;
}

static bool contains_all(STACK_OF(X509) * whole, STACK_OF(X509) * part) {
  for (int i = 0; i < sk_X509_num(part); i++) {
    int at = 0;
    while (at < sk_X509_num(whole) && X509_cmp(sk_X509_value(whole, at), sk_X509_value(part, i)) != 0)
      at++;
    if (at == sk_X509_num(whole)) return false;
  }
  return true;
}

enum status tls_reload(struct tls *tls, struct error *err) {
  struct credentials next = {0};
  enum status status = load(&tls->files, &next, err);
  if (status == STATUS_OK) status = check_successor(tls, &next, err);
  if (status != STATUS_OK) {
    unload(&next);
    return status;
  }
  /* A new CA for clients withdraws trust, too: its certificates are no longer those of members. */
  bool has_same_clients = contains_all(next.client_authorities, tls->current.client_authorities) &&
                          contains_all(tls->current.client_authorities, next.client_authorities);
  if (!has_same_clients || !contains_all(next.authorities, tls->current.authorities) ||
      (tls->current.is_for_member && !next.is_for_member))
    tls->removals++;
  unload(&tls->current);
  tls->current = next;
  return STATUS_OK;
}

/* Returns 0 if a file is missing, or if it is a pipe, which can be read only once. */
static uint64_t stamp_of(const struct tls_files *files) {
  const char *paths[] = {files->cert, files->key, files->ca};
  uint64_t stamp = 0;
  for (size_t i = 0; i < sizeof paths / sizeof *paths; i++) {
    if (paths[i][0] == '\0') continue;
    uint64_t own = file_stamp(paths[i]);
    if (own == 0) return 0;
    stamp = stamp * 31 + own;
  }
  return stamp;
}

void credentials_refresh(struct tls *tls) {
  uint64_t stamp = tls->files.id == NULL ? stamp_of(&tls->files) : 0;
  if (stamp != 0 && stamp != tls->files_stamp && tls_reload(tls, NULL) == STATUS_OK) tls->files_stamp = stamp;
}

/* ---- struct tls ---- */

static char *copy_of(const char *text) {
  return memcpy(xmalloc(strlen(text) + 1), text, strlen(text) + 1);
}

enum status tls_create(const struct tls_files *files, struct tls **out, struct error *err) {
  struct tls *tls = xcalloc(1, sizeof *tls);
  tls->files = (struct tls_files){copy_of(files->cert),
                                  copy_of(files->key),
                                  copy_of(files->ca),
                                  files->id != NULL ? copy_of(files->id) : NULL,
                                  copy_of(files->client_ca != NULL ? files->client_ca : ""),
                                  files->prefers_http1};
  tls->files_stamp = stamp_of(files);
  enum status status = load(&tls->files, &tls->current, err);
  if (status != STATUS_OK) {
    tls_destroy(tls);
    return status;
  }
  tls->bio = tls_create_bio_method();
  *out = tls;
  return STATUS_OK;
}

void tls_destroy(struct tls *tls) {
  if (tls == NULL) return;
  unload(&tls->current);
  BIO_meth_free(tls->bio);
  free((void *)tls->files.cert);
  free((void *)tls->files.key);
  free((void *)tls->files.ca);
  free((void *)tls->files.id);
  free((void *)tls->files.client_ca);
  free(tls);
}

int64_t tls_expires_at(const struct tls *tls) {
  return tls->current.expires_at;
}

const char *tls_expiring_file(const struct tls *tls) {
  return tls->current.expiring_file;
}

const char *tls_first_to_expire(const struct tls *tls) {
  return tls->current.first_to_expire.text;
}

bool tls_lists_name(const struct tls *tls, struct bytes name) {
  /* For OpenSSL, a leading dot matches all subdomains, and a wildcard still matches itself. */
  if (name.len == 0 || name.data[0] == '.' || memchr(name.data, '*', name.len) != NULL) return false;
  return X509_check_host(sk_X509_value(tls->current.chain, 0), (const char *)name.data, name.len,
                         X509_CHECK_FLAG_NO_WILDCARDS | X509_CHECK_FLAG_NEVER_CHECK_SUBJECT, NULL) == 1;
}

enum status tls_check_own(const struct tls *tls, struct error *err) {
  return check_member(&tls->current, &tls->files, err);
}
