/* The clients of the load. A client pauses, chooses an operation, and sends it to one node. Each such request is an
 * attempt. A write goes to the node that the client believes to be the leader, a read to any node. The client waits for
 * the response for a limited time, and ignores a response that arrives too late. sim/load.h describes what a client
 * does when an attempt fails. */
#include "sim/load.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/bytes.h"
#include "base/check.h"
#include "sim/recorder.h"

enum {
  REQUEST_DELAY_US = 400, /* upper bound for the random time that a request takes to arrive */
  RESPONSE_DELAY_US = 300,
  LATE_PPM = 4000, /* fraction of requests that take up to LATE_US longer */
  LATE_US = 1500000,
  BACKOFF_MIN_US = 5000,
  BACKOFF_US = 60000,
  FOLLOW_HINT_PPM = 800000,
  FOLLOWED_AFTER_US = 2000,
  POLL_PAUSE_US = 20000, /* longest pause before a client asks for the result of an asynchronous write */
  /* fraction of cas operations that expect the key to be missing, even if the client has seen a value */
  BLIND_CAS_PPM = 100000,
  HISTORY_CAPACITY_MIN = 1024,
  NAME_BYTES_MAX = 16,
  VALUE_ID_BYTES = 8,
  LARGE_ONE_IN = 64,
  SMALL_BYTES = 64,
  EXPIRING_KEYS = 32,
  TTL_STEP_MS = 37,
  TTL_RANGE_MS = 5000, /* width of the range of TTLs, which begins at LEASE_TTL_MS_MIN */
  LEASE_ONE_IN = 8     /* one in this many writes of a client is an operation on its lease */
};

struct sim_operation {
  bool is_read;
  enum linear_kind kind;
  enum write_mode mode;
  uint64_t seq; /* 0: without client id */
  uint32_t keys[SIM_MGET_MAX];
  uint32_t keys_count;
  uint64_t value;    /* the value to write; no other operation writes the same value */
  uint64_t expected; /* cas; 0: no value */
  /* The condition of a cas that is sent as an equivalent put or transaction; CONDITION_NONE for other operations. */
  struct condition condition;
  /* The TTL of an extra key that some puts write, or of a new lease; 0: none. Clients never read the extra key. */
  uint64_t ttl_ms;
  /* True if this delete is sent as OP_DELETE_PREFIX. The effect is the same, because no other key has this prefix. */
  bool by_prefix;
  /* The type of a lease operation; 0 for other operations. A lease operation is a command for the client's lease, or a
   * put of a key with this lease. It is not part of the history, because only the state checks see its effects. */
  enum op_type lease_op;
  uint64_t record_id; /* id in the recording of the operation on keys[0]; keys[i] has record_id + i */
};

/* One request of a client. It is allocated separately, because the client can stop waiting before the request ends. */
struct sim_attempt {
  struct sim_call call; /* must be the first member */
  struct sim_attempt *next_free;
  struct sim_attempt *next_all;
  uint32_t client;
  uint64_t number;
};

struct sim_client {
  bool nameless;
  bool busy;
  bool waiting;  /* true: the client is waiting for a response; false: it is pausing */
  bool asking;   /* the client asks for the result of its asynchronous write */
  uint64_t wake; /* sequence number of the event that wakes the client; older events are ignored */
  uint64_t attempt;
  uint64_t next_seq;
  uint8_t leader; /* node for the next write; SIM_NO_NODE: any node */
  struct sim_operation operation;
  struct op_id op_id; /* while `asking`: id of the asynchronous write */
  uint8_t asked;      /* while `asking`: the node that accepted this write */
  uint64_t command;   /* while `asking`: hash of the command of this write */
  uint64_t called_us;
  uint64_t lease;                  /* 0: none */
  uint64_t seen[SIM_KEYS_MAX];     /* for each key, the newest value that the client has seen */
  uint64_t versions[SIM_KEYS_MAX]; /* for each key, the `modified` index of this value; 0: unknown */
};

struct sim_clients {
  struct sim_load_options options;
  bool stopped;
  struct sim_client clients[SIM_CLIENTS_MAX];
  struct sim_attempt *attempts_free;
  struct sim_attempt *attempts_all; /* owned */
  uint64_t attempts_count;
  struct linear_op *history; /* owned */
  size_t history_count, history_capacity;
  uint64_t next_value;
  uint64_t next_record;
  uint64_t acked_writes;
  uint64_t async_writes;
  uint64_t answered_reads;
  uint64_t operations;
  struct buffer value, expected, items;
};

struct sim_load_options sim_load_default(void) {
  return (struct sim_load_options){.clients_count = 8,
                                   .nameless_count = 1,
                                   .keys_count = 8,
                                   .think_us = 100000,
                                   .timeout_ms = 2000,
                                   .value_bytes_max = 256,
                                   .mix = {.put = 30, .get = 30, .cas = 20, .del = 10, .mget = 10}};
}

static struct sim_client *client_of(struct sim_world *world, uint64_t number) {
  return &world->clients->clients[number];
}

static void wake_in(struct sim_world *world, uint32_t number, uint64_t us) {
  struct sim_event event = {.at_us = world->now_us + us, .kind = SIM_CLIENT, .number = number};
  client_of(world, number)->wake = sim_events_push(&world->events, &event);
}

static uint8_t any_node(struct sim_world *world) {
  return (uint8_t)prng_below(&world->load_random, world->config.nodes_count);
}

/* ---- keys and values as bytes ---- */

struct name {
  char text[NAME_BYTES_MAX];
};

static struct name name_of(char kind, uint32_t number) {
  struct name name;
  snprintf(name.text, sizeof name.text, "%c%u", kind, number);
  return name;
}

/* Encodes a value as its number and filler bytes. The length and content of the filler depend only on the number. */
static struct bytes value_bytes(const struct sim_clients *clients, uint64_t value, struct buffer *out) {
  buffer_clear(out);
  if (value == 0) return bytes_make(NULL, 0);
  uint64_t hash = hash64_mix(0, value);
  uint64_t range = clients->options.value_bytes_max - VALUE_ID_BYTES + 1;
  if (hash % LARGE_ONE_IN != 0 && range > SMALL_BYTES) range = SMALL_BYTES;
  size_t len = VALUE_ID_BYTES + (size_t)((hash >> 8) % range);
  uint8_t *data = buffer_reserve(out, len);
  memset(data, (int)(hash & 0x7f), len);
  memcpy(data, &value, VALUE_ID_BYTES);
  out->len = len;
  return buffer_view(out);
}

/* Removes the next value from the result of an MGET, and returns its number; 0: the key does not exist. */
static uint64_t next_value(struct bytes *found) {
  uint64_t number = 0;
  size_t head = (size_t)le_load(found->data, 4), len = head == 0 ? 0 : head - 1;
  if (len >= VALUE_ID_BYTES) memcpy(&number, found->data + 4, VALUE_ID_BYTES);
  *found = bytes_make(found->data + 4 + len, found->len - 4 - len);
  return number;
}

/* Adds the operation on keys[position] to the history. `node` is the node that responded, or SIM_NO_NODE. */
static void record(struct sim_world *world, uint32_t number, uint32_t position, enum linear_outcome outcome,
                   uint64_t saw, uint8_t node) {
  const struct sim_client *client = client_of(world, number);
  const struct sim_operation *operation = &client->operation;
  struct sim_clients *clients = world->clients;
  if (clients->history_count == clients->history_capacity) {
    clients->history_capacity = clients->history_capacity == 0 ? HISTORY_CAPACITY_MIN : 2 * clients->history_capacity;
    clients->history = xrealloc(clients->history, clients->history_capacity * sizeof clients->history[0]);
  }
  clients->history[clients->history_count++] = (struct linear_op){.client = number,
                                                                  .key = operation->keys[position],
                                                                  .kind = operation->kind,
                                                                  .outcome = outcome,
                                                                  .value = operation->value,
                                                                  .expected = operation->expected,
                                                                  .saw = saw,
                                                                  .called = client->called_us,
                                                                  .returned = world->now_us};
  sim_record_operation(world, operation->record_id + position, operation->seq,
                       &clients->history[clients->history_count - 1], true, node);
}

static void rest(struct sim_world *world, uint32_t number) {
  client_of(world, number)->busy = false;
  client_of(world, number)->asking = false;
  world->clients->operations++;
  wake_in(world, number, sim_below(&world->load_random, 2 * (uint64_t)world->clients->options.think_us + 1));
}

static void end_read(struct sim_world *world, const struct sim_attempt *attempt) {
  struct sim_client *client = client_of(world, attempt->client);
  struct bytes found = buffer_view(&attempt->call.found);
  for (uint32_t i = 0; i < client->operation.keys_count; i++) {
    uint32_t key = client->operation.keys[i];
    uint64_t value = next_value(&found);
    record(world, attempt->client, i, LINEAR_OK, value, attempt->call.node);
    if (client->seen[key] != value) client->versions[key] = 0;
    client->seen[key] = value;
  }
  world->clients->answered_reads++;
  rest(world, attempt->client);
}

static void end_lease_write(struct sim_world *world, const struct sim_attempt *attempt,
                            const struct apply_result *result) {
  struct sim_client *client = client_of(world, attempt->client);
  if (client->operation.lease_op == OP_LEASE) client->lease = result->lease;
  if (!result->ok || client->operation.lease_op == OP_RELEASE) client->lease = 0;
  client->leader = attempt->call.node;
  rest(world, attempt->client);
}

static void end_write(struct sim_world *world, const struct sim_attempt *attempt, const struct apply_result *result) {
  struct sim_client *client = client_of(world, attempt->client);
  if (client->operation.lease_op != 0) {
    end_lease_write(world, attempt, result);
    return;
  }
  const struct sim_operation *operation = &client->operation;
  uint32_t key = operation->keys[0];
  if (result->replay == REPLAY_OLDER) {
    sim_check_fail(&world->check, SIM_RULE_EXACTLY_ONCE, attempt->call.node,
                   "the newest request of client c%u, seq %llu, gets the result of an older request", attempt->client,
                   (unsigned long long)operation->seq);
  }
  record(world, attempt->client, 0, LINEAR_OK, operation->kind == LINEAR_DELETE ? result->deleted : result->ok,
         attempt->call.node);
  if (result->ok) {
    client->seen[key] = operation->kind == LINEAR_DELETE ? 0 : operation->value;
    client->versions[key] = result->modified;
  }
  client->leader = attempt->call.node;
  world->clients->acked_writes++;
  if (operation->mode == WRITE_MODE_ASYNC) world->clients->async_writes++;
  rest(world, attempt->client);
}

static void on_answer(struct sim_call *call) {
  struct sim_world *world = call->world;
  uint64_t at_us =
      world->now_us + world->nodes[call->node].spent_us + prng_below(&world->load_random, RESPONSE_DELAY_US);
  sim_push(world, at_us, SIM_RESPONSE, call->node, 0, call);
}

static struct sim_attempt *make_attempt(struct sim_world *world) {
  struct sim_clients *clients = world->clients;
  struct sim_attempt *attempt = clients->attempts_free;
  if (attempt == NULL) {
    attempt = xcalloc(1, sizeof *attempt);
    attempt->next_all = clients->attempts_all;
    clients->attempts_all = attempt;
    attempt->call.world = world;
    attempt->call.done = on_answer;
  } else {
    clients->attempts_free = attempt->next_free;
  }
  clients->attempts_count++;
  return attempt;
}

/* Changes a put with a condition into an equivalent transaction. Borrows the strings of `command`. */
static void make_txn(struct command *command, struct buffer *items) {
  buffer_clear(items);
  txn_append_item(items, &(struct txn_item){.part = TXN_IF, .condition = command->condition, .key = command->key});
  txn_append_item(items,
                  &(struct txn_item){.part = TXN_THEN, .op = TXN_PUT, .key = command->key, .value = command->value});
  *command = (struct command){.op = OP_TXN,
                              .client_id = command->client_id,
                              .seq = command->seq,
                              .items = buffer_view(items),
                              .items_count = 2};
}

/* Turns a put into an mput of two keys, the second of which expires. */
static void add_expiring_key(struct sim_clients *clients, const struct sim_operation *operation,
                             struct command *command) {
  struct name name = name_of('e', (uint32_t)(operation->value % EXPIRING_KEYS));
  buffer_clear(&clients->items);
  command_append_leased_item(&clients->items, 0, command->key, command->value);
  command_append_leased_item(&clients->items, LEASE_NEW + operation->ttl_ms, bytes_of(name.text), bytes_of("expires"));
  command->op = OP_BATCH_PUT_LEASED;
  command->items = buffer_view(&clients->items);
  command->items_count = 2;
}

/* Turns a write into a command for the lease of the client. `name` is the key for a put. */
static void use_lease(const struct sim_client *client, const struct name *name, struct command *command) {
  const struct sim_operation *operation = &client->operation;
  bool is_new = operation->lease_op == OP_LEASE, is_put = operation->lease_op == OP_PUT;
  *command = (struct command){.op = operation->lease_op,
                              .client_id = command->client_id,
                              .seq = command->seq,
                              .lease = is_new ? 0 : client->lease,
                              .ttl_ms = is_new ? operation->ttl_ms : 0,
                              .key = is_put ? bytes_of(name->text) : bytes_make(NULL, 0),
                              .value = is_put ? bytes_of("leased") : bytes_make(NULL, 0)};
}

static void send_attempt(struct sim_world *world, uint32_t number) {
  struct sim_clients *clients = world->clients;
  struct sim_client *client = client_of(world, number);
  const struct sim_operation *operation = &client->operation;
  struct sim_attempt *attempt = make_attempt(world);
  struct prng *random = &world->load_random;
  bool to_leader = !operation->is_read && client->leader != SIM_NO_NODE;
  attempt->client = number;
  attempt->number = ++client->attempt;
  attempt->call.node = client->asking ? client->asked : to_leader ? client->leader : any_node(world);
  attempt->call.command = client->command;
  const uint64_t labels[] = {number, operation->seq, operation->keys[0], attempt->number};
  memcpy(attempt->call.labels, labels, sizeof labels);

  struct name client_id = name_of('c', number), leased = name_of('l', number), names[SIM_MGET_MAX];
  struct bytes keys[SIM_MGET_MAX];
  for (uint32_t i = 0; i < operation->keys_count; i++) {
    names[i] = name_of('k', operation->keys[i]);
    keys[i] = bytes_of(names[i].text);
  }
  struct sim_request request = {.deadline_ms = clients->options.timeout_ms};
  if (client->asking) {
    request.kind = SIM_OPERATION;
    request.op_id = client->op_id;
  } else if (operation->is_read) {
    request.kind = SIM_MGET;
    request.policy = READ_POLICY_READINDEX;
    request.keys = keys;
    request.keys_count = operation->keys_count;
  } else {
    enum op_type op = operation->kind == LINEAR_PUT ? OP_PUT : operation->kind == LINEAR_CAS ? OP_CAS : OP_DELETE;
    if (operation->condition.type != CONDITION_NONE) op = OP_PUT;
    request.kind = SIM_WRITE;
    request.mode = operation->mode;
    request.command = (struct command){.op = op,
                                       .condition = operation->condition,
                                       .client_id = bytes_of(operation->seq != 0 ? client_id.text : ""),
                                       .seq = operation->seq,
                                       .key = keys[0],
                                       .value = value_bytes(clients, operation->value, &clients->value),
                                       .expected = value_bytes(clients, operation->expected, &clients->expected)};
    if (operation->lease_op != 0)
      use_lease(client, &leased, &request.command);
    else if (operation->by_prefix)
      request.command = (struct command){.op = OP_DELETE_PREFIX,
                                         .client_id = request.command.client_id,
                                         .seq = operation->seq,
                                         .key = keys[0],
                                         .limit = 1};
    else if (operation->ttl_ms > 0)
      add_expiring_key(clients, operation, &request.command);
    else if (operation->condition.type != CONDITION_NONE && operation->value % 4 == 0)
      make_txn(&request.command, &clients->items);
  }
  uint64_t us = prng_below(random, REQUEST_DELAY_US);
  if (sim_chance(random, LATE_PPM)) us += prng_below(random, LATE_US);
  sim_call_send(&attempt->call, &request, world->now_us + us);

  /* The client's timeout can be earlier or later than the deadline at the node. */
  uint64_t timeout_us = (uint64_t)clients->options.timeout_ms * 1000;
  client->waiting = true;
  wake_in(world, number, timeout_us / 2 + prng_below(random, timeout_us * 3 / 2 + 1));
}

static void try_again(struct sim_world *world, uint32_t number, uint8_t leader) {
  struct sim_client *client = client_of(world, number);
  struct prng *random = &world->load_random;
  bool follow = leader != SIM_NO_NODE && sim_chance(random, FOLLOW_HINT_PPM);
  client->leader = follow ? leader : any_node(world);
  client->waiting = false;
  client->asking = false;
  wake_in(world, number, follow ? FOLLOWED_AFTER_US : BACKOFF_MIN_US + prng_below(random, BACKOFF_US));
}

/* Ends an attempt whose outcome is unknown. The client retries the operation if it is a read, or if the client has an
 * id. A write without a client id ends, and is recorded with an unknown outcome. */
static void end_attempt_unknown(struct sim_world *world, uint32_t number) {
  struct sim_client *client = client_of(world, number);
  if (client->operation.is_read || !client->nameless) {
    try_again(world, number, SIM_NO_NODE);
    return;
  }
  client->leader = SIM_NO_NODE;
  record(world, number, 0, LINEAR_UNKNOWN, 0, SIM_NO_NODE);
  rest(world, number);
}

static enum status status_of_code(enum err_code code) {
  static const struct {
    enum err_code code;
    enum status status;
  } ends[] = {{ERR_NONE, STATUS_OK},
              {ERR_CAS_FAILED, STATUS_OK},
              {ERR_CONDITION_FAILED, STATUS_OK},
              {ERR_LEASE_NOT_FOUND, STATUS_OK},
              {ERR_NOT_LEADER, STATUS_NOT_LEADER},
              {ERR_NO_LEADER, STATUS_NO_LEADER},
              {ERR_OVERLOADED, STATUS_OVERLOADED},
              {ERR_TOO_MANY_REQUESTS, STATUS_TOO_MANY},
              {ERR_DISK_FULL, STATUS_DISK_FULL},
              {ERR_TIMEOUT, STATUS_TIMEOUT}};
  for (size_t i = 0; i < sizeof ends / sizeof ends[0]; i++)
    if (ends[i].code == code) return ends[i].status;
  return STATUS_IO;
}

static enum status status_of(const struct sim_outcome *outcome) {
  bool asked = outcome->kind == SIM_OPERATION;
  if (outcome->failure == SIM_REFUSED && !asked) return STATUS_OVERLOADED;
  if (outcome->status != STATUS_OK || !asked) return outcome->status;
  if (outcome->op_found != OP_FOUND) return STATUS_CLOSED; /* the node restarted, or no longer keeps the result */
  return outcome->operation.ready ? status_of_code(outcome->operation.result.err_code) : STATUS_OK;
}

static void take_answer(struct sim_world *world, const struct sim_attempt *attempt) {
  const struct sim_outcome *outcome = &attempt->call.outcome;
  struct sim_client *client = client_of(world, attempt->client);
  bool asked = outcome->kind == SIM_OPERATION;
  if (client->operation.is_read) {
    end_read(world, attempt);
  } else if (asked ? outcome->operation.ready : outcome->mode == WRITE_MODE_SYNC) {
    end_write(world, attempt, asked ? &outcome->operation.result : &outcome->result);
  } else { /* an asynchronous write whose result is not known yet */
    if (!asked) client->command = hash128_of(buffer_view(&attempt->call.body), 0).low;
    client->asking = true;
    client->op_id = outcome->op_id;
    client->asked = attempt->call.node;
    client->waiting = false;
    wake_in(world, attempt->client, prng_below(&world->load_random, POLL_PAUSE_US));
  }
}

static void end_attempt(struct sim_world *world, const struct sim_attempt *attempt, enum status status) {
  const struct sim_outcome *outcome = &attempt->call.outcome;
  uint8_t leader = SIM_NO_NODE;
  switch (status) {
  case STATUS_OK:
    take_answer(world, attempt);
    break;
  case STATUS_NOT_LEADER:
    for (uint8_t i = 0; i < world->config.nodes_count; i++)
      if (strcmp(world->nodes[i].address.id, outcome->hint.leader_id) == 0) leader = i;
    try_again(world, attempt->client, leader);
    break;
  case STATUS_DISK_FULL:
    world->faults[SIM_FAULT_NO_SPACE]++;
    try_again(world, attempt->client, SIM_NO_NODE);
    break;
  case STATUS_NO_LEADER:
  case STATUS_NO_QUORUM:
  case STATUS_REMOVED:
  case STATUS_OVERLOADED:
  case STATUS_TOO_MANY:
    try_again(world, attempt->client, SIM_NO_NODE);
    break;
  case STATUS_TIMEOUT:
  case STATUS_CLOSED:
    end_attempt_unknown(world, attempt->client);
    break;
  case STATUS_UNSUPPORTED:
    client_of(world, attempt->client)->operation.condition = (struct condition){CONDITION_NONE, 0}; /* a cas instead */
    client_of(world, attempt->client)->operation.ttl_ms = 0;
    client_of(world, attempt->client)->operation.by_prefix = false;
    if (client_of(world, attempt->client)->operation.lease_op != 0) {
      rest(world, attempt->client);
      break;
    }
    try_again(world, attempt->client, SIM_NO_NODE);
    break;
  case STATUS_INVALID:
  case STATUS_TOO_LARGE:
  case STATUS_NOT_FOUND:
  case STATUS_CORRUPT:
  case STATUS_IO:
    sim_check_fail(&world->check, SIM_RULE_REPLIES, attempt->call.node,
                   "a request of the load ends with the unexpected status %s", status_name(status));
    break;
  }
}

void sim_load_response(struct sim_world *world, struct sim_call *call) {
  struct sim_attempt *attempt = (struct sim_attempt *)(void *)call;
  struct sim_clients *clients = world->clients;
  enum status status = status_of(&call->outcome);
  sim_trace(world,
            (struct sim_trace_record){.kind = SIM_TRACE_RESPONSE,
                                      .node = call->node,
                                      .peer = SIM_NO_NODE,
                                      .numbers = {attempt->client, call->labels[1], status, call->outcome.index}});
  const struct sim_client *client = client_of(world, attempt->client);
  if (client->busy && client->waiting && attempt->number == client->attempt) end_attempt(world, attempt, status);
  attempt->next_free = clients->attempts_free;
  clients->attempts_free = attempt;
  clients->attempts_count--;
}

/* ---- operations ---- */

static enum linear_kind draw_kind(struct sim_world *world, bool *is_mget) {
  const struct sim_mix_weights *mix = &world->clients->options.mix;
  uint64_t draw = prng_below(&world->load_random, (uint64_t)mix->put + mix->get + mix->cas + mix->del + mix->mget);
  *is_mget = false;
  if (draw < mix->put) return LINEAR_PUT;
  draw -= mix->put;
  if (draw < mix->cas) return LINEAR_CAS;
  draw -= mix->cas;
  if (draw < mix->del) return LINEAR_DELETE;
  draw -= mix->del;
  *is_mget = draw < mix->mget;
  return LINEAR_GET;
}

static void begin(struct sim_world *world, uint32_t number) {
  struct sim_clients *clients = world->clients;
  struct sim_client *client = client_of(world, number);
  struct prng *random = &world->load_random;
  bool is_mget;
  struct sim_operation *operation = &client->operation;
  *operation = (struct sim_operation){.kind = draw_kind(world, &is_mget), .keys_count = is_mget ? SIM_MGET_MAX : 1};
  operation->is_read = operation->kind == LINEAR_GET;
  for (uint32_t i = 0; i < operation->keys_count; i++)
    operation->keys[i] = (uint32_t)prng_below(random, clients->options.keys_count);
  if (operation->kind == LINEAR_PUT || operation->kind == LINEAR_CAS) operation->value = ++clients->next_value;
  if (operation->kind == LINEAR_CAS && !sim_chance(random, BLIND_CAS_PPM)) {
    operation->expected = client->seen[operation->keys[0]];
  }
  uint64_t version = operation->expected == 0 ? 0 : client->versions[operation->keys[0]];
  if (operation->kind == LINEAR_CAS && operation->value % 2 == 0 && (version > 0 || operation->expected == 0))
    operation->condition = (struct condition){CONDITION_MODIFIED, version};
  if (operation->kind == LINEAR_PUT && operation->value % 4 == 1)
    operation->ttl_ms = LEASE_TTL_MS_MIN + operation->value * TTL_STEP_MS % TTL_RANGE_MS;
  if (!operation->is_read && !client->nameless) operation->seq = ++client->next_seq;
  uint32_t key = operation->keys[0];
  operation->by_prefix = operation->kind == LINEAR_DELETE && operation->seq % 2 == 1 &&
                         (key == 0 || key * 10 >= clients->options.keys_count);
  if (operation->seq % LEASE_ONE_IN == 1) {
    static const enum op_type ops[] = {OP_PUT, OP_RENEW, OP_PUT, OP_RELEASE};
    operation->lease_op = client->lease == 0 ? OP_LEASE : ops[operation->seq / LEASE_ONE_IN % 4];
    operation->ttl_ms = LEASE_TTL_MS_MIN + operation->seq * TTL_STEP_MS % TTL_RANGE_MS;
  }
  if (!operation->is_read && sim_chance(random, clients->options.async_ppm)) operation->mode = WRITE_MODE_ASYNC;
  client->busy = true;
  client->called_us = world->now_us;
  operation->record_id = clients->next_record;
  clients->next_record += operation->keys_count;
  for (uint32_t i = 0; i < operation->keys_count && operation->lease_op == 0; i++) {
    const struct linear_op called = {.client = number,
                                     .key = operation->keys[i],
                                     .kind = operation->kind,
                                     .outcome = LINEAR_UNKNOWN,
                                     .value = operation->value,
                                     .expected = operation->expected,
                                     .called = world->now_us};
    sim_record_operation(world, operation->record_id + i, operation->seq, &called, false, SIM_NO_NODE);
  }
  send_attempt(world, number);
}

void sim_load_wake(struct sim_world *world, const struct sim_event *event) {
  uint32_t number = (uint32_t)event->number;
  struct sim_client *client = client_of(world, number);
  if (event->sequence != client->wake) return;
  world->events_count++;
  if (!client->busy) {
    if (!world->clients->stopped) begin(world, number);
  } else if (client->waiting) {
    end_attempt_unknown(world, number);
  } else {
    send_attempt(world, number);
  }
}

bool sim_world_load(struct sim_world *world, const struct sim_load_options *options) {
  if (world->clients != NULL) return false;
  CHECK(options->clients_count <= SIM_CLIENTS_MAX && options->keys_count <= SIM_KEYS_MAX);
  CHECK(options->value_bytes_max >= VALUE_ID_BYTES && options->timeout_ms > 0);
  struct sim_clients *clients = xcalloc(1, sizeof *clients);
  clients->options = *options;
  world->clients = clients;
  for (uint32_t i = 0; i < options->clients_count; i++) {
    clients->clients[i].nameless = i < options->nameless_count;
    clients->clients[i].leader = SIM_NO_NODE;
    wake_in(world, i, sim_below(&world->load_random, options->think_us + UINT64_C(1)));
  }
  return true;
}

bool sim_world_stop_load(struct sim_world *world) {
  if (world->clients == NULL) return false;
  world->clients->stopped = true;
  return true;
}

const struct linear_op *sim_world_history(struct sim_world *world, size_t *count) {
  struct sim_clients *clients = world->clients;
  *count = 0;
  if (clients == NULL) return NULL;
  size_t ended = clients->history_count;
  for (uint32_t i = 0; i < clients->options.clients_count; i++) {
    const struct sim_client *client = &clients->clients[i];
    if (client->busy && !client->operation.is_read && client->operation.lease_op == 0)
      record(world, i, 0, LINEAR_UNKNOWN, 0, SIM_NO_NODE);
  }
  *count = clients->history_count;
  clients->history_count = ended;
  return clients->history;
}

void sim_load_stats(const struct sim_clients *clients, struct sim_stats *out) {
  out->acked_writes = clients->acked_writes;
  out->async_writes = clients->async_writes;
  out->answered_reads = clients->answered_reads;
  out->operations = clients->operations;
  out->unanswered = clients->attempts_count;
}

void sim_load_destroy(struct sim_clients *clients) {
  if (clients == NULL) return;
  while (clients->attempts_all != NULL) {
    struct sim_attempt *attempt = clients->attempts_all;
    clients->attempts_all = attempt->next_all;
    buffer_deinit(&attempt->call.body);
    buffer_deinit(&attempt->call.found);
    free(attempt);
  }
  buffer_deinit(&clients->value);
  buffer_deinit(&clients->expected);
  buffer_deinit(&clients->items);
  free(clients->history);
  free(clients);
}
