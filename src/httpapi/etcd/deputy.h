/* A deputy writes with the rights of a client, at any node, and even after this client has left. The services Lock and
 * Election need that, because a call of theirs can have several writes. A follower sends the leader ordinary calls of
 * etcd's API. Only the loop thread may use this module.
 *
 * A deputy takes one step at a time. The function `then` of a step runs once, in a later callback of the loop. */
#ifndef KV_HTTPAPI_ETCD_DEPUTY_H
#define KV_HTTPAPI_ETCD_DEPUTY_H

#include "httpapi/calls/forward.h"
#include "httpapi/etcd/internal.h"
#include "httpapi/request/retries.h"
#include "types/etcd.h"

struct deputy;
typedef void deputy_step(struct deputy *deputy);

struct deputy {
  struct httpapi *api;
  struct access_pass pass;
  struct http_exchange *exchange; /* the owner sets it to NULL when the response has ended */
  bool is_patient;  /* the owner sets it if it must learn the outcome of a write even after the request timeout */
  bool only_writes; /* the owner sets it if it reads no state after a write, which a follower then need not apply */
  struct deputy_outcome { /* of the last step */
    enum err_code code;
    struct error why;
    bool succeeded;      /* all comparisons were true */
    uint64_t revision;   /* the last change after the transaction; 0: nobody knows that it was applied */
    uint64_t lease;      /* the granted lease */
    struct buffer reply; /* of deputy_ask: the TxnResponse; valid until the next step begins */
  } outcome;

  /* The other members are private. */
  struct list link; /* in etcd.deputies */
  deputy_step *discard;
  deputy_step *then;      /* NULL: no step is running */
  struct api_pause pause; /* its timer is owned, and runs `then`, or the next attempt */
  bool must_retry;
  uint64_t retry_until_ms;
  struct command command;
  struct buffer items;
  struct dkv_request request;
  bool has_request;
  struct forward_client client;
  struct forward_call forward;
};

/* Refuses the request, and returns false, if the node has too many deputies. This is for those that can outlive
 * their requests; the limits for requests bound the others. */
bool deputy_admit(const struct request *request);
/* `discard` runs instead of `then` if the node is destroyed, and must call deputy_deinit. */
void deputy_init(struct deputy *deputy, const struct request *request, deputy_step *discard);
void deputy_deinit(struct deputy *deputy); /* no step may be running */
void deputies_discard(struct etcd *etcd);
/* Lets the steps time out now that wait for this node's state, unless their deputy `only_writes`. */
void deputies_interrupt(struct etcd *etcd);

static inline bool deputy_is_busy(const struct deputy *deputy) {
  return deputy->then != NULL;
}

/* Executes a transaction of ETCD_EQUAL comparisons of revisions, followed by writes of single keys in TXN_THEN. The
 * caller has checked the rights for the keys. While the client is there, waits for a leader until the request
 * timeout. Never repeats a write that may have happened. Borrows `items`. */
void deputy_write(struct deputy *deputy, const struct etcd_item *items, size_t count, deputy_step *then);
/* Like deputy_write, for a new lease. */
void deputy_grant(struct deputy *deputy, uint64_t ttl_seconds, deputy_step *then);
/* Lets the leader execute a TxnRequest that only reads, and sets outcome.reply. Makes one attempt. Borrows `txn`. */
void deputy_ask(struct deputy *deputy, struct bytes txn, deputy_step *then);
/* Waits until this node has applied all acknowledged writes. */
void deputy_confirm(struct deputy *deputy, deputy_step *then);
void deputy_pause(struct deputy *deputy, uint64_t pause_ms, deputy_step *then);

#endif
