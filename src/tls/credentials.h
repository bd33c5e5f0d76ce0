/* The inside of `struct tls`: the content of the certificate files, and the OpenSSL context that is made from them.
 * credentials.c loads and replaces them, and tls.c uses them for sessions. Only src/tls/ includes this header. */
#ifndef KV_TLS_CREDENTIALS_H
#define KV_TLS_CREDENTIALS_H

#include <openssl/ssl.h>

#include "tls/tls.h"

/* The result of reading the files once. */
struct credentials {
  SSL_CTX *context;                    /* each session keeps its own reference */
  STACK_OF(X509) * chain;              /* the own certificate, then its issuers; NULL: no certificate */
  STACK_OF(X509) * authorities;        /* the trusted CAs */
  STACK_OF(X509) * client_authorities; /* the CAs of --tls-client-ca; NULL: none */
  X509_STORE *client_store;            /* trusts only these CAs; NULL: none */
  int64_t expires_at;                  /* the first expiry in the chain and in `client_authorities` */
  struct error first_to_expire;        /* the subject of the certificate with that expiry */
  const char *expiring_file;           /* the path in tls.files that leads to this certificate */
  bool names_node;                     /* the own certificate has the id of this node */
  bool is_for_member;                  /* it also allows clientAuth, which a member needs to connect to other members */
};

struct tls {
  struct tls_files files; /* owned copies */
  struct credentials current;
  uint64_t files_stamp; /* changes when a file changes; see credentials_refresh */
  uint64_t removals;    /* the number of reloads that have withdrawn trust from some certificates */
  BIO_METHOD *bio;      /* owned */
};

/* Reloads the files of a client if they have changed, so that a long-running client follows a renewal. Invalid files
 * leave the old certificates in use. Does nothing for a node, which decides by itself when to reload. */
void credentials_refresh(struct tls *tls);
/* Copies the member id from a certificate to `out`. Writes "" if it is not the certificate of a member (tls.h). */
void credentials_member_id(X509 *certificate, char out[NODE_ID_BYTES_MAX + 1]);
/* Copies the only common name of a certificate to `out`. Writes "" if it cannot be the name of a token. */
void credentials_client_name(const X509 *certificate, char out[NODE_ID_BYTES_MAX + 1]);

/* tls.c has the parts of a context that deal with sessions. */
BIO_METHOD *tls_create_bio_method(void); /* returns owned */
int tls_verify_peer(X509_STORE_CTX *check, void *unused);

#endif
