/* Lock.Unlock, Election.Proclaim and Election.Resign: the writes of a client to its key in a queue (queue.h). */
#include "base/check.h"
#include "httpapi/etcd/deputy.h"
#include "httpapi/etcd/keys.h"
#include "httpapi/etcd/queue.h"

#include <stdlib.h>

#define NOT_ELECTED "election: not leader"

struct holder {
  struct deputy deputy; /* must be the first member */
  bool needs_key;       /* otherwise, a key that is gone already is no error */
};

static void discard(struct deputy *deputy) {
  struct holder *holder = (struct holder *)(void *)deputy;
  api_drop(deputy->exchange, etcd_http_status(ERR_TIMEOUT));
  deputy_deinit(deputy);
  free(holder);
}

static void respond(struct deputy *deputy) {
  struct holder *holder = (struct holder *)(void *)deputy;
  struct api_error error = queue_error(deputy->outcome.code, deputy->outcome.why.text);
  if (error.code != ERR_NONE) {
    api_write_error(deputy->api, deputy->exchange, error.code, error.text);
  } else if (holder->needs_key && !deputy->outcome.succeeded) {
    api_write_error(deputy->api, deputy->exchange, ERR_OF_QUEUE, NOT_ELECTED);
  } else {
    struct buffer *message = etcd_scratch(deputy->api);
    etcd_append_header(deputy->api, deputy->outcome.revision, message);
    etcd_reply(deputy->api, deputy->exchange, 0, message);
  }
  deputy_deinit(deputy);
  free(holder);
}

/* The last item is the write; a comparison of the same key can precede it. */
static void write_key(const struct request *request, const struct etcd_item *items, size_t count) {
  const struct etcd_item *write = &items[count - 1];
  if (write->key.len == 0) {
    request_refuse(request, ERR_OF_QUEUE, KEYS_NO_KEY);
    return;
  }
  if (!access_check_prefix(request, RIGHT_WRITE, write->key) ||
      (count > 1 && !access_check_prefix(request, RIGHT_READ, write->key)) ||
      (write->kind == ETCD_PUT && !keys_check_put(request, write->key, write->operand)))
    return;
  if (write->kind == ETCD_PUT && items[0].number == 0) { /* this comparison would be true for a missing key */
    request_refuse(request, ERR_OF_QUEUE, NOT_ELECTED);
    return;
  }
  struct holder *holder = xmalloc(sizeof *holder);
  *holder = (struct holder){.needs_key = write->kind == ETCD_PUT};
  deputy_init(&holder->deputy, request, discard);
  holder->deputy.only_writes = true;
  deputy_write(&holder->deputy, items, count, respond);
}

void route_etcd_unlock(struct request *request) {
  struct pb_fields fields;
  etcd_read(request, &fields);
  write_key(request, &(struct etcd_item){.part = TXN_THEN, .kind = ETCD_DELETE, .key = pb_bytes(&fields, F_UNLOCK_KEY)},
            1);
}

/* MESSAGE_RESIGN is like MESSAGE_PROCLAIM without a value. */
static void write_as_winner(const struct request *request, enum etcd_kind kind) {
  struct pb_fields fields, winner;
  etcd_read(request, &fields);
  if ((fields.present & 1U << F_PROCLAIM_LEADER) == 0) {
    request_refuse(request, ERR_OF_QUEUE, "\"leader\" field must be provided");
    return;
  }
  pb_read(MESSAGE_WINNER, pb_bytes(&fields, F_PROCLAIM_LEADER), &winner);
  struct bytes key = pb_bytes(&winner, F_WINNER_KEY);
  struct etcd_item items[] = {
      {.part = TXN_IF, .kind = ETCD_IF_CREATED, .key = key, .number = (uint64_t)pb_int(&winner, F_WINNER_REV)},
      {.part = TXN_THEN, .kind = kind, .key = key, .operand = pb_bytes(&fields, F_PROCLAIM_VALUE)}};
  if (kind == ETCD_PUT) {
    items[1].number = (uint64_t)pb_int(&winner, F_WINNER_LEASE);
    items[1].flags = items[1].number == 0 ? ETCD_KEEPS_LEASE : 0;
  }
  write_key(request, items, 2);
}

void route_etcd_proclaim(struct request *request) {
  write_as_winner(request, ETCD_PUT);
}

void route_etcd_resign(struct request *request) {
  write_as_winner(request, ETCD_DELETE);
}
