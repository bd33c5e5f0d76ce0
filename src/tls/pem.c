#include "tls/pem.h"

#include <errno.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <stdio.h>

#include "base/check.h"
#include "base/encoding.h"

enum {
  TEXT_BYTES_MAX = 1 << 24, /* the public CAs of a system need about 200 KB */
  READ_BYTES = 16384,
  LABEL_BYTES_MAX = 40
};

const char *pem_last_error(void) {
  unsigned long error = ERR_peek_error(); /* the first queued error is the cause of the others */
  if (ERR_SYSTEM_ERROR(error)) return strerror(ERR_GET_REASON(error));
  const char *why = ERR_reason_error_string(error);
  return why != NULL ? why : "unknown error";
}

enum status pem_read_file(const char *path, struct buffer *out, struct error *err) {
  FILE *file = fopen(path, "rbe");
  if (file == NULL) return error_set(err, STATUS_INVALID, "%s", strerror(errno));
  size_t len = READ_BYTES;
  while (len == READ_BYTES && out->len <= TEXT_BYTES_MAX) {
    len = fread(buffer_reserve(out, READ_BYTES), 1, READ_BYTES, file);
    out->len += len;
  }
  enum status status = ferror(file) ? error_set(err, STATUS_INVALID, "%s", strerror(errno)) : STATUS_OK;
  fclose(file);
  return status;
}

/* ---- blocks ---- */

static bool has_at(struct bytes text, size_t at, const char *expected) {
  size_t len = strlen(expected);
  return at + len <= text.len && memcmp(text.data + at, expected, len) == 0;
}

/* Rewrites the lines of a text in the strict form that OpenSSL reads. A block that is commented out stays so. */
static void tidy_lines(struct bytes text, struct buffer *out) {
  static const char bom[] = "\xef\xbb\xbf";
  for (size_t at = 0; at < text.len;) {
    size_t start = at;
    if (has_at(text, at, bom) || text.data[at] <= ' ') {
      at += text.data[at] <= ' ' ? 1 : strlen(bom);
      continue;
    }
    bool is_end = has_at(text, at, "-----END ");
    for (at++; at < text.len && text.data[at] != '\n' && text.data[at] != '\r'; at++) {
      if (!is_end || at - start < strlen("-----END ") || !has_at(text, at, "-----")) continue;
      at += strlen("-----"); /* `cat` continues this line with the next file */
      break;
    }
    buffer_append(out, text.data + start, at - start);
    /* An empty line ends the headers of an encrypted key (RFC 1421). */
    buffer_append_text(out, has_at(text, start, "DEK-Info:") ? "\n\n" : "\n");
  }
}

struct block {
  const char *label; /* the words after BEGIN */
  bool is_encrypted;
  struct bytes der;
};

/* Returns STATUS_NOT_FOUND if the block has another type than the caller wants. */
typedef enum status block_reader(const struct block *block, void *out, struct error *err);

/* Calls `read` for each block. Fails if it wants none of them. `wanted` names the type for that message. */
static enum status read_blocks(struct bytes text, const char *wanted, block_reader *read, void *out,
                               struct error *err) {
  if (text.len > TEXT_BYTES_MAX) return error_set(err, STATUS_INVALID, "it has more than %d bytes", TEXT_BYTES_MAX);
  struct buffer tidy = {0};
  buffer_append_text(&tidy, "\n");
  tidy_lines(text, &tidy);
  BIO *bio = BIO_new_mem_buf(tidy.data, (int)tidy.len);
  CHECK(bio != NULL);
  char other[LABEL_BYTES_MAX + 1] = "";
  enum status status = STATUS_NOT_FOUND;
  while (status != STATUS_INVALID) {
    char *label, *header;
    uint8_t *der;
    long len;
    ERR_clear_error();
    if (PEM_read_bio(bio, &label, &header, &der, &len) != 1) {
      if (ERR_GET_REASON(ERR_peek_last_error()) != PEM_R_NO_START_LINE)
        status = error_set(err, STATUS_INVALID, "a PEM block is incomplete or damaged (%s)", pem_last_error());
      break;
    }
    bool is_encrypted = strstr(label, "ENCRYPTED") != NULL || strstr(header, "ENCRYPTED") != NULL;
    enum status result = read(&(struct block){label, is_encrypted, bytes_make(der, (size_t)len)}, out, err);
    if (result != STATUS_NOT_FOUND) status = result;
    snprintf(other, sizeof other, "%s", label);
    OPENSSL_free(label);
    OPENSSL_free(header);
    OPENSSL_clear_free(der, (size_t)len);
  }
  if (status == STATUS_NOT_FOUND && other[0] == '\0')
    status = error_set(err, STATUS_INVALID, "not a PEM file: %s",
                       utf8_is_text(text) ? "expected a line such as -----BEGIN CERTIFICATE-----" : "not UTF-8 text");
  else if (status == STATUS_NOT_FOUND)
    status = error_set(err, STATUS_INVALID, "expected %s, found BEGIN %s", wanted, other);
  ERR_clear_error();
  BIO_free(bio);
  OPENSSL_cleanse(tidy.data, tidy.len);
  buffer_deinit(&tidy);
  return status;
}

static enum status read_certificate(const struct block *block, void *out, struct error *err) {
  bool has_trust = strcmp(block->label, PEM_STRING_X509_TRUSTED) == 0;
  if (!has_trust && strcmp(block->label, PEM_STRING_X509) != 0 && strcmp(block->label, PEM_STRING_X509_OLD) != 0)
    return STATUS_NOT_FOUND;
  const uint8_t *der = block->der.data;
  X509 *certificate = (has_trust ? d2i_X509_AUX : d2i_X509)(NULL, &der, (long)block->der.len);
  if (certificate == NULL || ASN1_TIME_check(X509_get0_notBefore(certificate)) != 1 ||
      ASN1_TIME_check(X509_get0_notAfter(certificate)) != 1) {
    X509_free(certificate);
    return error_set(err, STATUS_INVALID, "certificate number %d is damaged", sk_X509_num(out) + 1);
  }
  CHECK(sk_X509_push(out, certificate) > 0);
  return STATUS_OK;
}

enum status pem_read_certificates(struct bytes text, STACK_OF(X509) * *out, struct error *err) {
  STACK_OF(X509) *certificates = sk_X509_new_null();
  CHECK(certificates != NULL);
  enum status status = read_blocks(text, "a certificate", read_certificate, certificates, err);
  if (status == STATUS_OK)
    *out = certificates;
  else
    pem_free_certificates(certificates);
  return status;
}

void pem_free_certificates(STACK_OF(X509) * certificates) {
  sk_X509_pop_free(certificates, X509_free);
}

static enum status read_key(const struct block *block, void *out, struct error *err) {
  EVP_PKEY **key = out;
  if (*key != NULL || strstr(block->label, "PRIVATE KEY") == NULL) return STATUS_NOT_FOUND;
  if (block->is_encrypted)
    return error_set(err, STATUS_INVALID,
                     "the key is encrypted with a password; decrypt it with: openssl pkey -in FILE -out NEW.pem");
  const uint8_t *der = block->der.data;
  *key = d2i_AutoPrivateKey(NULL, &der, (long)block->der.len);
  if (*key != NULL) return STATUS_OK;
  return error_set(err, STATUS_INVALID, "the key after BEGIN %.*s is damaged, or OpenSSL does not support its format",
                   LABEL_BYTES_MAX, block->label);
}

enum status pem_read_key(struct bytes text, EVP_PKEY **out, struct error *err) {
  EVP_PKEY *key = NULL;
  enum status status = read_blocks(text, "a private key", read_key, (void *)&key, err);
  if (status == STATUS_OK)
    *out = key;
  else
    EVP_PKEY_free(key);
  return status;
}

/* ---- writing ---- */

static void take_text(BIO *bio, struct buffer *out) {
  char *text;
  long len = BIO_get_mem_data(bio, &text);
  buffer_append(out, text, (size_t)len);
  BIO_free(bio);
}

void pem_write_certificate(X509 *certificate, struct buffer *out) {
  BIO *text = BIO_new(BIO_s_mem());
  CHECK(text != NULL && PEM_write_bio_X509(text, certificate) == 1);
  take_text(text, out);
}

void pem_write_key(EVP_PKEY *key, struct buffer *out) {
  BIO *text = BIO_new(BIO_s_mem());
  CHECK(text != NULL && PEM_write_bio_PrivateKey(text, key, NULL, NULL, 0, NULL, NULL) == 1);
  take_text(text, out);
}
