#include "tls/certificate.h"

#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/rand.h>
#include <openssl/x509v3.h>
#include <stdio.h>

#include "base/check.h"

enum {
  SERIAL_BYTES = 16,
  /* Time by which a new certificate is backdated, so that machines whose clock is behind accept it. */
  BACKDATED_SECONDS = 86400,
  NAMES_BYTES_MAX = 512
};

void certificate_deinit(struct certificate *certificate) {
  buffer_deinit(&certificate->cert);
  buffer_deinit(&certificate->key);
}

static void add_extension(X509 *cert, X509 *issuer, int nid, const char *value) {
  X509V3_CTX context;
  X509V3_set_ctx(&context, issuer, cert, NULL, NULL, 0);
  X509_EXTENSION *extension = X509V3_EXT_conf_nid(NULL, &context, nid, value);
  CHECK(extension != NULL && X509_add_ext(cert, extension, -1) == 1);
  X509_EXTENSION_free(extension);
}

/* Makes an unsigned certificate without extensions. Returns owned. */
static X509 *start_certificate(EVP_PKEY *key, const char *name, int days) {
  uint8_t serial[SERIAL_BYTES];
  X509 *cert = X509_new();
  CHECK(cert != NULL && RAND_bytes(serial, sizeof serial) == 1);
  serial[0] = (serial[0] & 0x7f) | 0x40; /* gives a positive serial number of fixed length */
  BIGNUM *number = BN_bin2bn(serial, sizeof serial, NULL);
  CHECK(number != NULL && BN_to_ASN1_INTEGER(number, X509_get_serialNumber(cert)) != NULL);
  BN_free(number);
  CHECK(X509_set_version(cert, X509_VERSION_3) == 1);
  CHECK(X509_gmtime_adj(X509_getm_notBefore(cert), -BACKDATED_SECONDS) != NULL);
  CHECK(X509_time_adj_ex(X509_getm_notAfter(cert), days, 0, NULL) != NULL);
  CHECK(X509_set_pubkey(cert, key) == 1);
  CHECK(X509_NAME_add_entry_by_txt(X509_get_subject_name(cert), "CN", MBSTRING_UTF8, (const uint8_t *)name, -1, -1,
                                   0) == 1);
  return cert;
}

static void take_text(BIO *bio, struct buffer *out) {
  char *text;
  long len = BIO_get_mem_data(bio, &text);
  buffer_init(out);
  buffer_append(out, text, (size_t)len);
  BIO_free(bio);
}

/* Signs the certificate. Writes the certificate and its key to `out` as PEM. Takes `cert` and `key`. */
static void finish(X509 *cert, EVP_PKEY *key, EVP_PKEY *signer, struct certificate *out) {
  CHECK(X509_sign(cert, signer, EVP_sha256()) > 0);
  BIO *text = BIO_new(BIO_s_mem());
  CHECK(text != NULL && PEM_write_bio_X509(text, cert) == 1);
  take_text(text, &out->cert);
  text = BIO_new(BIO_s_mem());
  CHECK(text != NULL && PEM_write_bio_PrivateKey(text, key, NULL, NULL, 0, NULL, NULL) == 1);
  take_text(text, &out->key);
  X509_free(cert);
  EVP_PKEY_free(key);
}

void certificate_create_authority(struct certificate *out) {
  EVP_PKEY *key = EVP_EC_gen("P-256");
  CHECK(key != NULL);
  X509 *cert = start_certificate(key, "kvserver authority", AUTHORITY_DAYS);
  CHECK(X509_set_issuer_name(cert, X509_get_subject_name(cert)) == 1);
  add_extension(cert, cert, NID_basic_constraints, "critical,CA:TRUE,pathlen:0");
  add_extension(cert, cert, NID_key_usage, "critical,keyCertSign,cRLSign");
  add_extension(cert, cert, NID_subject_key_identifier, "hash");
  finish(cert, key, key, out);
}

/* Adds the names and addresses for which the certificate is valid. Returns false if `host` is not a valid name or
 * address. */
static bool add_names(X509 *cert, const char *host) {
  char names[NAMES_BYTES_MAX];
  ASN1_OCTET_STRING *address = a2i_IPADDRESS(host);
  if (address == NULL &&
      strspn(host, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_") != strlen(host))
    return false;
  int len =
      snprintf(names, sizeof names, "%s:%s,DNS:localhost,IP:127.0.0.1,IP:::1", address != NULL ? "IP" : "DNS", host);
  ASN1_OCTET_STRING_free(address);
  if (len >= NAMES_BYTES_MAX || host[0] == '\0') return false;
  add_extension(cert, cert, NID_subject_alt_name, names);
  return true;
}

static BIO *reader_of(const struct buffer *text) {
  BIO *bio = BIO_new_mem_buf(text->data, (int)text->len);
  CHECK(bio != NULL);
  return bio;
}

enum status certificate_create(const struct certificate *authority, const char *id, const char *host,
                               struct certificate *out, struct error *err) {
  BIO *text = reader_of(&authority->cert);
  X509 *issuer = PEM_read_bio_X509(text, NULL, NULL, NULL);
  BIO_free(text);
  text = reader_of(&authority->key);
  EVP_PKEY *signer = PEM_read_bio_PrivateKey(text, NULL, NULL, (void *)"");
  BIO_free(text);
  ERR_clear_error();
  enum status status = STATUS_OK;
  X509 *cert = NULL;
  EVP_PKEY *key = NULL;
  if (issuer == NULL || signer == NULL || X509_check_ca(issuer) != 1 || X509_check_private_key(issuer, signer) != 1) {
    status = error_set(err, STATUS_CORRUPT,
                       "the CA certificate or its private key is invalid, or they do not belong together");
  } else {
    key = EVP_EC_gen("P-256");
    CHECK(key != NULL);
    cert = start_certificate(key, id, MEMBER_DAYS);
    if (!add_names(cert, host))
      status = error_set(err, STATUS_INVALID, "expected a host name or address, got %s", host);
  }
  if (status == STATUS_OK) {
    CHECK(X509_set_issuer_name(cert, X509_get_subject_name(issuer)) == 1);
    add_extension(cert, issuer, NID_basic_constraints, "critical,CA:FALSE");
    add_extension(cert, issuer, NID_key_usage, "critical,digitalSignature");
    add_extension(cert, issuer, NID_ext_key_usage, "serverAuth,clientAuth");
    add_extension(cert, issuer, NID_authority_key_identifier, "keyid");
    finish(cert, key, signer, out);
  } else {
    X509_free(cert);
    EVP_PKEY_free(key);
  }
  X509_free(issuer);
  EVP_PKEY_free(signer);
  return status;
}
