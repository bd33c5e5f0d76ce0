/* A write is checked, encoded once, and proposed to the Raft node. The write ends when this node has applied the
 * command. An asynchronous write takes the same steps, but its result is stored in a cache.
 *
 * A read waits until the state of this node is new enough. For a linearizable read (`readindex`), the Raft node
 * provides the index that must be applied. A stale read waits only if the client has requested an index
 * (min_index). */
#include "distributedkv/distributedkv.h"

#include <stdlib.h>

#include "base/check.h"
#include "base/time_units.h"
#include "distributedkv/internal.h"
#include "types/etcd.h"

enum {
  ENCODED_KEEP_BYTES = 1 << 20, /* size to which the buffer shrinks after a large command */
  EXPIRED_AT_A_TIME = 512
};

static struct apply_result failure(enum err_code code, const char *text) {
  return (struct apply_result){.err_code = code, .err_msg = text};
}

struct apply_result dkv_write_failure(enum status status, bool deduped) {
  switch (status) {
  case STATUS_NOT_LEADER:
    return failure(ERR_NOT_LEADER, "this node is not the leader; send the request to the leader");
  case STATUS_NO_LEADER:
    return failure(ERR_NO_LEADER, "no leader is known; nothing was done, try again");
  case STATUS_NO_QUORUM:
    return failure(ERR_NO_QUORUM, "the leader cannot reach enough members; nothing was done, try again");
  case STATUS_REMOVED:
    return failure(ERR_REMOVED,
                   "this node was removed from the cluster; nothing was done, send the request to a member");
  case STATUS_TIMEOUT:
  case STATUS_CLOSED:
    return failure(ERR_TIMEOUT, deduped ? "the outcome is unknown; a retry with the same client_id and seq is safe"
                                        : "the outcome is unknown; a retry may apply it twice");
  case STATUS_INVALID:
    return failure(ERR_BAD_REQUEST, "the command is not valid");
  case STATUS_TOO_LARGE:
    return failure(ERR_TOO_LARGE, "the command is too large for the log, or its ranges have too many keys with "
                                  "leases; nothing was done, send smaller requests");
  case STATUS_OVERLOADED:
    return failure(ERR_OVERLOADED, "the queue of requests is full; nothing was done, try again");
  case STATUS_TOO_MANY:
    return failure(ERR_TOO_MANY_REQUESTS,
                   "your token or address has too many pending and finished asynchronous writes; "
                   "nothing was done, try again later");
  case STATUS_DISK_FULL:
    return failure(ERR_DISK_FULL, "the disks are full; nothing was done, reads still work");
  case STATUS_STORE_FULL:
    return failure(ERR_STORE_FULL, "the data would exceed --max-data-bytes or the memory of a voter; nothing was done, "
                                   "free some room (see kvctl du) or raise the limit");
  case STATUS_FOREIGN_GUEST: /* names no key, because the token may lack the right to read it */
    return failure(ERR_FORBIDDEN,
                   "token: deleting a key that was written with a TTL ends its lease, which has keys that this token "
                   "may not write; nothing was done, write the key without a TTL first, or use a token that may write "
                   "all keys of the lease");
  case STATUS_ATTACHED_GUEST:
    return failure(ERR_BAD_REQUEST,
                   "lease: ends when this transaction deletes the key that was written with its TTL, so the attached "
                   "key would be deleted, too; nothing was done, delete the old key first, and then put a new key "
                   "with the lease");
  case STATUS_UNSUPPORTED:
    return failure(ERR_UNSUPPORTED,
                   "some members do not understand this command yet; nothing was done, upgrade them and try again");
  case STATUS_OK:
  case STATUS_NOT_FOUND:
  case STATUS_CORRUPT:
  case STATUS_IO:
    break;
  }
  return failure(ERR_INTERNAL, status_name(status));
}

static enum status propose_as_it_is(struct distributedkv *dkv, const struct command *command, struct raft_wait *wait) {
  buffer_clear(&dkv->encoded);
  command_encode(command, &dkv->encoded);
  return dkv->node->ops->propose(dkv->node, buffer_view(&dkv->encoded), wait);
}

/* Encodes a command, and proposes it. A cluster with old data runs at its stored command level until all members have
 * reported a higher one: for a moment after the start, and for as long as one member is missing. So that writes succeed
 * meanwhile, a command that needs a higher level goes without its fingerprint. In the same way, a lease gets an
 * ordinary number, and an interval without an end gets one. */
static enum status propose(struct distributedkv *dkv, const struct command *command, struct raft_wait *wait) {
  enum status status = propose_as_it_is(dkv, command, wait);
  if (status == STATUS_UNSUPPORTED && (command->fingerprint.hash != 0 || command->op == OP_UNIQUE_LEASE)) {
    struct command plain = *command;
    plain.fingerprint = (struct fingerprint){0};
    if (plain.op == OP_UNIQUE_LEASE) plain.op = OP_LEASE;
    status = propose_as_it_is(dkv, &plain, wait);
  }
  if (status == STATUS_UNSUPPORTED && command->op == OP_ETCD_TXN && command->binary_keys) {
    struct buffer items = {0};
    struct command bounded = *command;
    buffer_append_bytes(&items, command->value);
    etcd_items_end_after_text(&items);
    bounded.value = buffer_view(&items);
    bounded.binary_keys = command_needs_binary_keys(&bounded);
    status = propose_as_it_is(dkv, &bounded, wait);
    buffer_deinit(&items);
  }
  buffer_shrink(&dkv->encoded, ENCODED_KEEP_BYTES);
  return status;
}

/* ---- asynchronous writes ---- */

/* An asynchronous write first reserves a number in the cache of results. If the cache is full, the write is refused,
 * and nothing is proposed. If the Raft node refuses the proposal, the number is released. An error that occurs after
 * the Raft node has accepted the proposal is stored as the result of the write.
 *
 * A write that the node holds back is not accepted yet, because later writes and reads can overtake it. Its request
 * waits meanwhile. */

struct async_write {
  struct raft_wait wait; /* must be the first member */
  struct list link;      /* element of distributedkv.async_pending */
  struct distributedkv *dkv;
  uint64_t number; /* number of this write in the cache of results */
  bool deduped;
  struct dkv_request *request; /* the request, while the write is held back; otherwise NULL */
};

static void end_write(struct async_write *write) {
  list_remove(&write->link);
  free(write);
}

/* Ends the request of a write that was held back. */
static void end_held(struct async_write *write, enum status status) {
  struct dkv_request *request = write->request;
  write->request = NULL;
  request->held_async = NULL;
  request->done(request, status, NULL);
}

static void on_released(struct raft_wait *wait) {
  end_held((struct async_write *)(void *)wait, STATUS_OK);
}

static void on_ended(struct raft_wait *wait, enum status status, const struct apply_result *result) {
  struct async_write *write = (struct async_write *)(void *)wait;
  struct distributedkv *dkv = write->dkv;
  if (write->request != NULL) {
    opcache_release(dkv->cache, write->number);
    end_held(write, status);
  } else {
    struct apply_result failure = dkv_write_failure(status, write->deduped);
    uint64_t index = status == STATUS_OK ? wait->index : 0;
    opcache_finish(dkv->cache, write->number, status == STATUS_OK ? result : &failure, index, dkv_now_ms(dkv));
  }
  end_write(write);
}

/* Returns the status for a write that the cache has refused with `status`. Only the leader returns `status` itself.
 * Other nodes would refuse the write in any case, so they direct the client to the leader. */
static enum status refuse_full(const struct distributedkv *dkv, enum status status, const char **why) {
  struct leader_hint hint;
  if (dkv->node->ops->is_leader(dkv->node)) {
    if (status == STATUS_OVERLOADED)
      *why = "the limit for pending and finished asynchronous writes is reached; nothing was done, try again later";
    return status;
  }
  dkv->node->ops->leader_hint(dkv->node, &hint);
  return hint.leader_id[0] != '\0' ? STATUS_NOT_LEADER : STATUS_NO_LEADER;
}

static enum status propose_async(struct distributedkv *dkv, struct dkv_request *request, const struct command *command,
                                 const char **why) {
  uint64_t number;
  enum status status = opcache_reserve(dkv->cache, request->client, dkv_now_ms(dkv), &number);
  if (status != STATUS_OK) return refuse_full(dkv, status, why);
  struct async_write *write = xcalloc(1, sizeof *write);
  write->wait.deadline_ms = request->wait.deadline_ms;
  write->wait.origin = request->wait.origin;
  write->wait.done = on_ended;
  write->wait.released = on_released;
  write->dkv = dkv;
  write->number = number;
  write->deduped = command->client_id.len > 0 && command->seq > 0;
  list_push_back(&dkv->async_pending, &write->link);
  status = propose(dkv, command, &write->wait);
  if (status == STATUS_OK) {
    opcache_set_owner(dkv->cache, number, request->owner);
    request->op_id = (struct op_id){.start = dkv->options.start, .number = number};
    memcpy(request->op_id.node, dkv->options.id, sizeof request->op_id.node);
    if (write->wait.held != NULL) {
      write->request = request;
      request->held_async = write;
    }
    return STATUS_OK;
  }
  opcache_release(dkv->cache, number);
  end_write(write);
  return status;
}

static void end_async(struct distributedkv *dkv) {
  while (!list_empty(&dkv->async_pending)) {
    struct list *link = dkv->async_pending.next;
    struct async_write *write = CONTAINER_OF(link, struct async_write, link);
    dkv->node->ops->cancel(dkv->node, &write->wait);
    end_write(write);
  }
}

enum op_found dkv_find_operation(struct distributedkv *dkv, const struct op_id *id, struct op_result *out) {
  if (strcmp(id->node, dkv->options.id) != 0) return OP_OF_OTHER_NODE;
  if (id->start != dkv->options.start) return OP_OF_OTHER_START;
  switch (opcache_find(dkv->cache, id->number, dkv_now_ms(dkv), out)) {
  case OPCACHE_FOUND:
    return OP_FOUND;
  case OPCACHE_EXPIRED:
    return OP_EXPIRED;
  case OPCACHE_NEVER:
    break;
  }
  return OP_NEVER;
}

void dkv_operations(struct distributedkv *dkv, struct opcache_metrics *out) {
  opcache_metrics(dkv->cache, out);
}

void dkv_limit_operations(struct distributedkv *dkv, uint64_t bytes_max) {
  opcache_resize(dkv->cache, bytes_max);
}

/* ---- creation and destruction ---- */

struct distributedkv *dkv_create(struct consensus *node, struct kvsm *sm, const struct dkv_options *options) {
  const struct opcache_limits limits = {.ops_max = options->async_ops_max,
                                        .bytes_max = ASYNC_BYTES_MAX,
                                        .ttl_ms = (uint64_t)options->async_result_ttl_seconds * MS_PER_SECOND};
  struct distributedkv *dkv = xcalloc(1, sizeof *dkv);
  dkv->node = node;
  dkv->state.sm = sm;
  dkv->options = *options;
  dkv->cache = opcache_create(&limits);
  list_init(&dkv->async_pending);
  buffer_init(&dkv->encoded);
  return dkv;
}

void dkv_destroy(struct distributedkv *dkv) {
  end_async(dkv);
  opcache_destroy(dkv->cache);
  buffer_deinit(&dkv->encoded);
  free(dkv);
}

static struct dkv_request *request_of(struct raft_wait *wait) {
  return (struct dkv_request *)(void *)wait;
}

static void on_applied(struct raft_wait *wait, enum status status, const struct apply_result *result) {
  struct dkv_request *request = request_of(wait);
  CHECK(status != STATUS_OK || result != NULL);
  request->index = wait->index;
  request->done(request, status, result);
}

enum status dkv_write(struct distributedkv *dkv, struct dkv_request *request, const struct command *command,
                      const char **why) {
  struct command marked = *command;
  marked.binary_keys = command_needs_binary_keys(command);
  const char *fault = marked.items_count > 0 ? command_validate_head(&marked) : command_validate(&marked);
  if (fault != NULL) {
    *why = fault;
    return STATUS_INVALID;
  }
  request->dkv = dkv;
  request->index = 0;
  request->held_async = NULL;
  request->wait.index = 0;
  request->wait.done = on_applied;
  return request->mode == WRITE_MODE_ASYNC ? propose_async(dkv, request, &marked, why)
                                           : propose(dkv, &marked, &request->wait);
}

static void on_readable(struct raft_wait *wait, enum status status, const struct apply_result *result) {
  struct dkv_request *request = request_of(wait);
  (void)result;
  request->done(request, status, NULL);
}

static enum status wait_for(struct dkv_request *request, uint64_t index) {
  struct consensus *node = request->dkv->node;
  request->wait.index = index;
  request->wait.done = on_readable;
  return node->ops->wait_applied(node, &request->wait);
}

/* Returns the index that must be applied before a linearizable read sees all earlier asynchronous writes. This is the
 * last index of the leader's log, which already contains these writes. Returns 0 if there are no such writes. Also
 * returns 0 if this node is no longer the leader, because the outcome of the writes is then unknown. */
static uint64_t index_of_writes_before(const struct dkv_request *request) {
  struct distributedkv *dkv = request->dkv;
  struct raft_status status;
  if (!request->follows_async || !dkv_is_leader(dkv)) return 0;
  dkv->node->ops->status(dkv->node, &status);
  return status.last_index;
}

static void on_read_index(struct raft_wait *wait, enum status status, const struct apply_result *result) {
  struct dkv_request *request = request_of(wait);
  uint64_t index = request->min_index;
  if (status == STATUS_OK) {
    uint64_t writes = index_of_writes_before(request);
    if (writes > index) index = writes;
  }
  if (status != STATUS_OK || index <= wait->index) {
    on_readable(wait, status, result);
    return;
  }
  status = wait_for(request, index);
  if (status != STATUS_OK) request->done(request, status, NULL);
}

enum status dkv_read(struct distributedkv *dkv, struct dkv_request *request, enum read_policy policy) {
  request->dkv = dkv;
  request->index = 0;
  if (policy == READ_POLICY_STALE) return wait_for(request, request->min_index);
  request->follows_async = !list_empty(&dkv->async_pending);
  request->wait.index = 0;
  request->wait.done = on_read_index;
  return dkv->node->ops->read_index(dkv->node, &request->wait);
}

void dkv_cancel(struct dkv_request *request) {
  struct consensus *node = request->dkv->node;
  struct async_write *write = request->held_async;
  node->ops->cancel(node, write != NULL ? &write->wait : &request->wait);
  if (write == NULL) return;
  request->held_async = NULL;
  opcache_release(request->dkv->cache, write->number);
  end_write(write);
}

void dkv_expire(struct distributedkv *dkv) {
  opcache_expire(dkv->cache, dkv_now_ms(dkv), EXPIRED_AT_A_TIME);
}

uint64_t dkv_now_ms(const struct distributedkv *dkv) {
  return dkv->options.now_ms(dkv->options.now_context);
}

bool dkv_is_leader(struct distributedkv *dkv) {
  return dkv->node->ops->is_leader(dkv->node);
}

enum status dkv_change_members(struct distributedkv *dkv, struct dkv_request *request,
                               const struct member_change *change, struct apply_result *refused) {
  request->dkv = dkv;
  request->wait.done = on_applied;
  return dkv->node->ops->change_members(dkv->node, change, &request->wait, refused);
}

struct raft_freshness dkv_freshness(struct distributedkv *dkv) {
  return dkv->node->ops->freshness(dkv->node);
}

void dkv_fence(struct distributedkv *dkv) {
  dkv->node->ops->fence(dkv->node);
}

uint64_t dkv_cluster(struct distributedkv *dkv) {
  return dkv->node->ops->cluster(dkv->node);
}

enum status dkv_read_applied(struct distributedkv *dkv, struct applied_span span, applied_visit *visit, void *context) {
  return dkv->node->ops->read_applied(dkv->node, span, visit, context);
}

enum status dkv_create_snapshot(struct distributedkv *dkv) {
  return dkv->node->ops->create_snapshot(dkv->node);
}

const struct members *dkv_members(struct distributedkv *dkv) {
  return dkv->node->ops->members(dkv->node);
}

void dkv_leader_hint(struct distributedkv *dkv, struct leader_hint *out) {
  dkv->node->ops->leader_hint(dkv->node, out);
}

void dkv_status(struct distributedkv *dkv, struct raft_status *raft, struct kvsm_stats *stats) {
  dkv->node->ops->status(dkv->node, raft);
  kvsm_stats(dkv->state.sm, stats);
}
