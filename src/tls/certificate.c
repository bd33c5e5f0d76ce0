#include "tls/certificate.h"

#include <openssl/err.h>
#include <openssl/rand.h>
#include <openssl/x509v3.h>

#include "base/check.h"
#include "tls/chain.h"
#include "tls/pem.h"

enum {
  SERIAL_BYTES = 16,
  /* Time by which a new certificate is backdated, so that machines whose clock is behind accept it. */
  BACKDATED_SECONDS = 86400,
  NAME_BYTES_MAX = 253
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
  X509_NAME *subject = X509_NAME_new();
  CHECK(subject != NULL);
  CHECK(X509_NAME_add_entry_by_txt(subject, "CN", MBSTRING_UTF8, (const uint8_t *)name, -1, -1, 0) == 1);
  CHECK(X509_set_subject_name(cert, subject) == 1);
  X509_NAME_free(subject);
  return cert;
}

static void create_authority(const char *name, struct certificate *out) {
  EVP_PKEY *key = EVP_EC_gen("P-256");
  CHECK(key != NULL);
  X509 *cert = start_certificate(key, name, AUTHORITY_DAYS);
  CHECK(X509_set_issuer_name(cert, X509_get_subject_name(cert)) == 1);
  add_extension(cert, cert, NID_basic_constraints, "critical,CA:TRUE,pathlen:0");
  add_extension(cert, cert, NID_key_usage, "critical,keyCertSign,cRLSign");
  add_extension(cert, cert, NID_subject_key_identifier, "hash");
  CHECK(X509_sign(cert, key, EVP_sha256()) > 0);
  *out = (struct certificate){0};
  pem_write_certificate(cert, &out->cert);
  pem_write_key(key, &out->key);
  X509_free(cert);
  EVP_PKEY_free(key);
}

void certificate_create_authority(struct certificate *out) {
  create_authority("kvserver authority", out);
}

void certificate_create_client_authority(struct certificate *out) {
  create_authority("kvserver client authority", out);
}

enum status certificate_tidy(struct bytes text, struct buffer *out, struct error *err) {
  STACK_OF(X509) *certificates = NULL;
  enum status status = pem_read_certificates(text, &certificates, err);
  for (int i = 0; i < sk_X509_num(certificates); i++)
    pem_write_certificate(sk_X509_value(certificates, i), out);
  pem_free_certificates(certificates);
  return status;
}

/* ---- an existing CA ---- */

struct signer {
  STACK_OF(X509) * chain; /* the certificate of the CA, then its issuers, then other certificates of the file */
  EVP_PKEY *key;
};

static void signer_deinit(struct signer *signer) {
  pem_free_certificates(signer->chain);
  EVP_PKEY_free(signer->key);
}

/* Fills *signer, which the caller must free even after a failure. */
static enum status read_signer(const struct certificate *authority, struct signer *signer, struct error *err) {
  struct error why;
  if (pem_read_certificates(buffer_view(&authority->cert), &signer->chain, &why) != STATUS_OK)
    return error_set(err, STATUS_CORRUPT, "cannot use the CA certificate: %s", why.text);
  if (pem_read_key(buffer_view(&authority->key), &signer->key, &why) != STATUS_OK)
    return error_set(err, STATUS_CORRUPT, "cannot use the key of the CA: %s", why.text);
  if (!chain_sort(signer->chain, signer->key))
    return error_set(err, STATUS_CORRUPT, "the CA certificate and the private key do not belong together");
  if (X509_check_ca(sk_X509_value(signer->chain, 0)) != 1)
    return error_set(err, STATUS_CORRUPT, "expected the certificate of a CA, with CA:TRUE and keyCertSign");
  return STATUS_OK;
}

enum status certificate_inspect_authority(const struct certificate *authority, struct buffer *cert, int64_t *expires_at,
                                          struct error *err) {
  struct signer signer = {0};
  enum status status = read_signer(authority, &signer, err);
  if (status == STATUS_OK) {
    pem_write_certificate(sk_X509_value(signer.chain, 0), cert);
    *expires_at = chain_seconds(X509_get0_notAfter(chain_first_to_expire(signer.chain, NULL)));
  }
  signer_deinit(&signer);
  return status;
}

/* ---- the certificate of a member or a client ---- */

/* Appends a host name or an address to the text of a subjectAltName. Returns false if `host` is neither. */
static bool append_name(struct buffer *names, struct bytes host) {
  static const char allowed[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_";
  char text[NAME_BYTES_MAX + 1] = "";
  if (host.len == 0 || host.len > NAME_BYTES_MAX) return false;
  memcpy(text, host.data, host.len);
  ASN1_OCTET_STRING *address = a2i_IPADDRESS(text);
  bool is_address = address != NULL;
  ASN1_OCTET_STRING_free(address);
  if (host.len > 1 && text[host.len - 1] == '.') text[host.len - 1] = '\0'; /* clients omit the final dot */
  const char *name = strncmp(text, "*.", 2) == 0 ? text + 2 : text;
  buffer_append_format(names, "%s%s:%s", names->len > 0 ? "," : "", is_address ? "IP" : "DNS", text);
  return is_address || name[strspn(name, allowed)] == '\0';
}

static enum status add_names(X509 *cert, X509 *issuer, const char *hosts, struct error *err) {
  struct buffer names = {0};
  enum status status = STATUS_OK;
  for (const char *host = hosts; status == STATUS_OK; host++) {
    size_t len = strcspn(host, ",");
    if (!append_name(&names, bytes_make(host, len)))
      status = error_set(err, STATUS_INVALID, "expected a host name or address, got %.*s", (int)len, host);
    host += len;
    if (*host == '\0') break;
  }
  /* A CA that may sign only certain names would make the whole certificate invalid with these. */
  if (X509_get_ext_by_NID(issuer, NID_name_constraints, -1) < 0)
    buffer_append_text(&names, ",DNS:localhost,IP:127.0.0.1,IP:::1");
  buffer_append_byte(&names, '\0');
  if (status == STATUS_OK) add_extension(cert, issuer, NID_subject_alt_name, (const char *)names.data);
  buffer_deinit(&names);
  return status;
}

/* Signs the certificate, and checks that members will accept it. The CA may be limited to other names or purposes. */
static enum status sign(X509 *cert, bool is_member, const struct signer *signer, struct error *err) {
  X509 *issuer = sk_X509_value(signer->chain, 0);
  CHECK(X509_set_issuer_name(cert, X509_get_subject_name(issuer)) == 1);
  add_extension(cert, issuer, NID_basic_constraints, "critical,CA:FALSE");
  add_extension(cert, issuer, NID_key_usage, "critical,digitalSignature");
  add_extension(cert, issuer, NID_ext_key_usage, is_member ? "serverAuth,clientAuth" : "clientAuth");
  const ASN1_OCTET_STRING *key_id = X509_get0_subject_key_id(issuer);
  if (key_id != NULL && ASN1_STRING_length(key_id) > 0) /* OpenSSL refuses to copy an empty id */
    add_extension(cert, issuer, NID_authority_key_identifier, "keyid");
  ERR_clear_error();
  if (X509_sign(cert, signer->key, NULL) <= 0) /* NULL selects the digest of the key type; Ed25519 has none */
    return error_set(err, STATUS_CORRUPT, "the key of the CA cannot sign: %s", pem_last_error());
  X509_STORE *store = X509_STORE_new();
  CHECK(store != NULL);
  chain_trust(store, signer->chain);
  int result = is_member ? chain_verify(store, cert, NULL, X509_PURPOSE_SSL_SERVER, CHAIN_ANY_TIME) : X509_V_OK;
  if (result == X509_V_OK) result = chain_verify(store, cert, NULL, X509_PURPOSE_SSL_CLIENT, CHAIN_ANY_TIME);
  X509_STORE_free(store);
  if (result == X509_V_OK) return STATUS_OK;
  return error_set(err, STATUS_INVALID, "this CA may not sign such a certificate: %s",
                   X509_verify_cert_error_string(result));
}

static bool text_is_ascii(const char *text) {
  while (*text != '\0' && (uint8_t)*text < 0x80)
    text++;
  return *text == '\0';
}

enum status certificate_create(const struct certificate *authority, const char *id, const char *hosts,
                               struct certificate *out, struct error *err) {
  if (id[0] == '\0' || strlen(id) > ub_common_name || !text_is_ascii(id))
    return error_set(err, STATUS_INVALID, "expected an id of 1 to %d ASCII characters", ub_common_name);
  struct signer signer = {0};
  EVP_PKEY *key = EVP_EC_gen("P-256");
  CHECK(key != NULL);
  X509 *cert = start_certificate(key, id, MEMBER_DAYS);
  enum status status = read_signer(authority, &signer, err);
  if (status == STATUS_OK && hosts != NULL) status = add_names(cert, sk_X509_value(signer.chain, 0), hosts, err);
  if (status == STATUS_OK) status = sign(cert, hosts != NULL, &signer, err);
  if (status == STATUS_OK) {
    *out = (struct certificate){0};
    pem_write_certificate(cert, &out->cert);
    pem_write_key(key, &out->key);
    /* A client that trusts only the root needs the intermediate CAs. */
    X509 *below = cert;
    for (int i = 0; i < sk_X509_num(signer.chain); i++) {
      X509 *issuer = sk_X509_value(signer.chain, i);
      if (X509_self_signed(issuer, 0) == 1 || X509_check_issued(issuer, below) != X509_V_OK) break;
      pem_write_certificate(issuer, &out->cert);
      below = issuer;
    }
  }
  X509_free(cert);
  EVP_PKEY_free(key);
  signer_deinit(&signer);
  return status;
}
