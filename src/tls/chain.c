#include "tls/chain.h"

#include <openssl/err.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <string.h>

#include "base/check.h"

enum { DEPTH_MAX = 16 }; /* CAs can sign each other, so a walk along the issuers needs a limit */

int64_t chain_seconds(const ASN1_TIME *time) {
  ASN1_TIME *epoch = ASN1_TIME_set(NULL, 0);
  int days = 0, seconds = 0;
  CHECK(epoch != NULL && ASN1_TIME_diff(&days, &seconds, epoch, time) == 1);
  ASN1_TIME_free(epoch);
  return (int64_t)days * 86400 + seconds;
}

static void append_time(struct chain_dates *dates, const char *label, const ASN1_TIME *time) {
  const size_t len = strlen(dates->text);
  struct tm at;
  if (ASN1_TIME_to_tm(time, &at) != 1) return;
  snprintf(dates->text + len, sizeof dates->text - len, " %s %04d-%02d-%02dT%02d:%02d:%02dZ", label, at.tm_year + 1900,
           at.tm_mon + 1, at.tm_mday, at.tm_hour, at.tm_min, at.tm_sec);
}

struct chain_dates chain_dates(const X509 *certificate) {
  struct chain_dates dates = {"valid"};
  append_time(&dates, "from", X509_get0_notBefore(certificate));
  append_time(&dates, "to", X509_get0_notAfter(certificate));
  return dates;
}

void chain_explain(const X509_STORE_CTX *check, struct error *why) {
  const int result = X509_STORE_CTX_get_error(check);
  const X509 *certificate = X509_STORE_CTX_get_current_cert(check);
  const char *text = X509_verify_cert_error_string(result);
  if (certificate != NULL && (result == X509_V_ERR_CERT_HAS_EXPIRED || result == X509_V_ERR_CERT_NOT_YET_VALID))
    error_set(why, STATUS_INVALID, "%s (%s%s)", text, X509_STORE_CTX_get_error_depth(check) > 0 ? "its CA is " : "",
              chain_dates(certificate).text);
  else
    error_set(why, STATUS_INVALID, "%s", text);
}

static bool expires_before(const X509 *a, const X509 *b) {
  return ASN1_TIME_compare(X509_get0_notAfter(a), X509_get0_notAfter(b)) < 0;
}

/* Returns the position of the issuer of `certificate`, at `from` or later; -1 if there is none. If a CA was renewed
 * with the same key, this is the certificate that expires last. */
static int find_issuer(STACK_OF(X509) * candidates, int from, X509 *certificate) {
  int best = -1;
  for (int i = from; i < sk_X509_num(candidates); i++) {
    X509 *candidate = sk_X509_value(candidates, i);
    if (X509_check_issued(candidate, certificate) != X509_V_OK) continue;
    if (X509_verify(certificate, X509_get0_pubkey(candidate)) != 1) continue; /* two CAs can have the same name */
    if (best < 0 || expires_before(sk_X509_value(candidates, best), candidate)) best = i;
  }
  ERR_clear_error();
  return best;
}

static void move(STACK_OF(X509) * certificates, int from, int to) {
  CHECK(sk_X509_insert(certificates, sk_X509_delete(certificates, from), to) > 0);
}

bool chain_sort(STACK_OF(X509) * certificates, const EVP_PKEY *key) {
  int next = 0;
  while (next < sk_X509_num(certificates) && X509_check_private_key(sk_X509_value(certificates, next), key) != 1)
    next++;
  ERR_clear_error();
  if (next == sk_X509_num(certificates)) return false;
  for (int sorted = 0; next >= 0; sorted++) {
    move(certificates, next, sorted);
    next = find_issuer(certificates, sorted + 1, sk_X509_value(certificates, sorted));
  }
  return true;
}

X509 *chain_first_to_expire(STACK_OF(X509) * chain, STACK_OF(X509) * authorities) {
  X509 *current = sk_X509_value(chain, 0), *first = current;
  for (int depth = 0; depth < DEPTH_MAX && current != NULL && X509_self_signed(current, 0) != 1; depth++) {
    /* Both issuers count: clients depend on the one that the node sends, and members on the one that they trust. */
    X509 *sent = sk_X509_value(chain, find_issuer(chain, 1, current));
    X509 *trusted = sk_X509_value(authorities, find_issuer(authorities, 0, current));
    if (sent != NULL && expires_before(sent, first)) first = sent;
    if (trusted != NULL && expires_before(trusted, first)) first = trusted;
    current = sent != NULL ? sent : trusted;
  }
  ERR_clear_error();
  return first;
}

void chain_trust(X509_STORE *store, STACK_OF(X509) * authorities) {
  CHECK(X509_STORE_set_flags(store, X509_V_FLAG_PARTIAL_CHAIN) == 1);
  for (int i = 0; i < sk_X509_num(authorities); i++)
    CHECK(X509_STORE_add_cert(store, sk_X509_value(authorities, i)) == 1);
}

/* Compares the keys, because a CA can have several certificates, and the peer chooses the one that it sends. */
bool chain_crosses(const X509_STORE_CTX *check, STACK_OF(X509) * authorities) {
  for (int depth = 0; depth < X509_STORE_CTX_get_num_untrusted(check); depth++) {
    const EVP_PKEY *key = X509_get0_pubkey(sk_X509_value(X509_STORE_CTX_get0_chain(check), depth));
    for (int i = 0; i < sk_X509_num(authorities); i++)
      if (EVP_PKEY_eq(key, X509_get0_pubkey(sk_X509_value(authorities, i))) == 1) return true;
  }
  return false;
}

static int verify(X509_STORE *store, STACK_OF(X509) * excluded, X509 *certificate, STACK_OF(X509) * intermediates,
                  int purpose, enum chain_time time, struct error *why) {
  X509_STORE_CTX *check = X509_STORE_CTX_new();
  CHECK(check != NULL && X509_STORE_CTX_init(check, store, certificate, intermediates) == 1);
  CHECK(X509_STORE_CTX_set_purpose(check, purpose) == 1);
  if (time == CHAIN_ANY_TIME) X509_STORE_CTX_set_flags(check, X509_V_FLAG_NO_CHECK_TIME);
  int result = X509_V_OK;
  if (X509_verify_cert(check) != 1) {
    result = X509_STORE_CTX_get_error(check);
    if (result == X509_V_OK) result = X509_V_ERR_UNSPECIFIED;
    chain_explain(check, why);
  } else if (chain_crosses(check, excluded)) {
    result = X509_V_ERR_CERT_REJECTED;
  }
  X509_STORE_CTX_free(check);
  ERR_clear_error();
  return result;
}

int chain_verify(X509_STORE *store, X509 *certificate, STACK_OF(X509) * intermediates, int purpose,
                 enum chain_time time) {
  return verify(store, NULL, certificate, intermediates, purpose, time, NULL);
}

int chain_verify_now(X509_STORE *store, X509 *certificate, STACK_OF(X509) * intermediates, int purpose,
                     struct error *why) {
  return verify(store, NULL, certificate, intermediates, purpose, CHAIN_NOW, why);
}

int chain_verify_without(X509_STORE *store, STACK_OF(X509) * excluded, X509 *certificate,
                         STACK_OF(X509) * intermediates, int purpose, enum chain_time time) {
  return verify(store, excluded, certificate, intermediates, purpose, time, NULL);
}
