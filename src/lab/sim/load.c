/* The clients of the load. A client pauses, chooses an operation, and sends it to one node. Each such request is an
 * attempt. A write goes to the node that the client believes to be the leader, a read to any node. The client waits for
 * the response for a limited time, and then closes the connection. lab/sim/load.h describes what a client
 * does when an attempt fails. */
#include "lab/sim/load.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/bytes.h"
#include "base/check.h"
#include "base/time_units.h"
#include "lab/sim/load_http.h"
#include "lab/sim/recorder.h"

enum {
  ADDRESS = SIM_NETWORK + 200,
  LATE_PPM = 4000, /* fraction of the packets of clients that take very long */
  BACKOFF_MIN_US = 5000,
  BACKOFF_US = 60000,
  FOLLOW_HINT_PPM = 800000,
  FOLLOWED_AFTER_US = 2000,
  POLL_PAUSE_US = 20000, /* longest pause before a client asks for the result of an asynchronous write */
  /* fraction of cas operations that expect the key to be missing, even if the client has seen a value */
  BLIND_CAS_PPM = 100000,
  HISTORY_CAPACITY_MIN = 1024,
  FIRST_BATCH = 1000000, /* in the recording; the clients of a scenario use the numbers below */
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
  uint64_t record_id;    /* id in the recording of the operation on keys[0]; keys[i] has record_id + i */
  uint64_t modified;     /* the index of a write that has changed its key; 0: unknown */
  size_t attempts_count; /* of the client's `attempts` */
};

struct sim_client {
  struct sim_world *world;
  uint32_t number;
  bool nameless;
  bool busy;
  bool asking; /* the client asks for the result of its asynchronous write */
  uint64_t attempt;
  uint64_t next_seq;
  uint8_t leader; /* node for the next write; SIM_NO_NODE: any node */
  struct sim_operation operation;
  struct sim_attempt *attempts;                  /* owned; those of `operation`, while the recorder is on */
  uint8_t node;                                  /* the node that got the last attempt */
  uint64_t request;                              /* sim_request_hash of the last write */
  uint64_t sent_acked_index, sent_applied_index; /* these members of struct sim_check when the attempt was sent */
  char op_id[OP_ID_BYTES_MAX + 1];               /* while `asking`: id of the asynchronous write */
  uint64_t asks_until_us;                        /* while `asking`: then the outcome counts as unknown */
  uint64_t called_us, call_order;
  uint64_t lease;                  /* 0: none */
  uint64_t seen[SIM_KEYS_MAX];     /* for each key, the newest value that the client has seen */
  uint64_t versions[SIM_KEYS_MAX]; /* for each key, the `modified` index of this value; 0: unknown */
};

struct sim_load {
  struct sim_load_options options;
  bool stopped;
  struct sim_client clients[SIM_CLIENTS_MAX];
  struct sim_clients machine;
  struct sim_text text;
  uint64_t cluster;  /* hash of X-Cluster in the responses; 0: no node has belonged to a cluster yet */
  bool is_tentative; /* nothing was committed when a node named `cluster` */
  uint64_t attempts_count;
  struct linear_op *history; /* owned */
  size_t history_count, history_capacity;
  uint64_t next_value;
  uint64_t next_record;
  uint64_t calls_count; /* orders the calls and returns of the same microsecond */
  uint64_t acked_writes;
  uint64_t async_writes;
  uint64_t answered_reads;
  uint64_t operations;
  uint64_t answered_us, longest_gap_us; /* the time of the last result, and the longest time between two results */
  struct buffer value, expected, saw, items;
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
  return &world->load->clients[number];
}

static void wake_in(struct sim_world *world, uint32_t number, uint64_t us) {
  sim_push(world, world->now_us + us, SIM_CLIENT, SIM_NO_NODE, number, NULL);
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

/* Returns a key of the history. A client cannot do without such a key, so it is text if a member may be too old. */
static struct name key_name(const struct sim_world *world, uint32_t number) {
  struct name name = name_of('k', number);
  if (world->load->options.binary_keys && world->config.options.command_level >= BINARY_KEYS_LEVEL && number % 4 >= 2)
    snprintf(name.text, sizeof name.text, number % 4 == 2 ? "k%u\xc3" : "k%u\xff", number);
  return name;
}

/* Encodes a value as the digits of its number, and filler letters. The length and content of the filler depend only on
 * the number. */
static struct bytes value_bytes(const struct sim_load *load, uint64_t value, struct buffer *out) {
  buffer_clear(out);
  if (value == 0) return bytes_make(NULL, 0);
  uint64_t hash = hash64_mix(0, value);
  uint64_t range = load->options.value_bytes_max - VALUE_ID_BYTES + 1;
  if (hash % LARGE_ONE_IN != 0 && range > SMALL_BYTES) range = SMALL_BYTES;
  size_t len = VALUE_ID_BYTES + (size_t)((hash >> 8) % range);
  uint8_t *data = buffer_reserve(out, len);
  memset(data, 'a' + (int)(hash % 26), len);
  for (size_t i = VALUE_ID_BYTES; i > 0; i--, value /= 10)
    data[i - 1] = (uint8_t)('0' + value % 10);
  out->len = len;
  return buffer_view(out);
}

static struct linear_op linear_op_of(const struct sim_client *client, uint32_t position) {
  const struct sim_operation *operation = &client->operation;
  return (struct linear_op){.id = operation->record_id + position,
                            .client = client->number,
                            .key = operation->keys[position],
                            .kind = operation->kind,
                            .outcome = LINEAR_UNKNOWN,
                            .value = operation->value,
                            .expected = operation->expected,
                            .called = client->called_us,
                            .call_order = client->call_order};
}

/* Adds the current operation of a client to the recording. */
static void note(const struct sim_client *client, const struct linear_op *op, bool has_ended, uint8_t node) {
  struct sim_load *load = client->world->load;
  if (!client->world->recorder.is_on) return;
  const struct sim_operation *operation = &client->operation;
  struct name key = key_name(client->world, op->key);
  sim_record_operation(client->world, &(struct sim_recorded_operation){
                                          .op = op,
                                          .key = bytes_of(key.text),
                                          .has_ended = has_ended,
                                          .node = node,
                                          .seq = operation->seq,
                                          .batch = operation->keys_count > 1 ? FIRST_BATCH + operation->record_id : 0,
                                          .modified = operation->modified,
                                          .value = value_bytes(load, op->value, &load->value),
                                          .expected = value_bytes(load, op->expected, &load->expected),
                                          .saw = value_bytes(load, op->kind == LINEAR_GET ? op->saw : 0, &load->saw),
                                          .attempts = client->attempts,
                                          .attempts_count = operation->attempts_count});
}

static void note_pending(const struct sim_client *client) {
  for (uint32_t i = 0; i < client->operation.keys_count && client->operation.lease_op == 0; i++) {
    const struct linear_op op = linear_op_of(client, i);
    note(client, &op, false, SIM_NO_NODE);
  }
}

void sim_load_record_pending(const struct sim_load *load) {
  for (uint32_t i = 0; i < load->options.clients_count; i++)
    if (load->clients[i].busy) note_pending(&load->clients[i]);
}

/* Adds the operation on keys[position] to the history. `node` is the node that responded, or SIM_NO_NODE. */
static void record(struct sim_world *world, uint32_t number, uint32_t position, enum linear_outcome outcome,
                   uint64_t saw, uint8_t node) {
  const struct sim_client *client = client_of(world, number);
  struct sim_load *load = world->load;
  if (load->history_count == load->history_capacity) {
    load->history_capacity = load->history_capacity == 0 ? HISTORY_CAPACITY_MIN : 2 * load->history_capacity;
    load->history = xrealloc(load->history, load->history_capacity * sizeof load->history[0]);
  }
  struct linear_op *op = &load->history[load->history_count++];
  *op = linear_op_of(client, position);
  op->outcome = outcome;
  op->saw = saw;
  op->returned = sim_world_now_us(world);
  op->return_order = load->calls_count;
  note(client, op, true, node);
  if (outcome != LINEAR_OK) return;
  uint64_t gap_us = load->answered_us == 0 ? 0 : world->now_us - load->answered_us;
  if (gap_us > load->longest_gap_us) load->longest_gap_us = gap_us;
  load->answered_us = world->now_us;
}

/* Keeps the attempt that a client is sending, for the recording. */
static void keep_attempt(struct sim_client *client) {
  if (!client->world->recorder.is_on || client->asking) return;
  size_t count = ++client->operation.attempts_count;
  client->attempts = xrealloc(client->attempts, count * sizeof client->attempts[0]);
  client->attempts[count - 1] = (struct sim_attempt){.at_us = sim_world_now_us(client->world), .node = client->node};
}

static void keep_response(struct sim_client *client, enum status status, const struct http_message *response) {
  if (client->operation.attempts_count == 0) return;
  struct sim_attempt *attempt = &client->attempts[client->operation.attempts_count - 1];
  struct bytes text = status == STATUS_OK        ? sim_http_field(response, "err_code")
                      : status == STATUS_IO      ? bytes_of("connect")
                      : status == STATUS_TIMEOUT ? bytes_of("timeout")
                                                 : bytes_of("closed");
  if (text.len == 0) text = bytes_of("ok");
  snprintf(attempt->response, sizeof attempt->response, "%.*s", (int)text.len, (const char *)text.data);
}

static void rest(struct sim_world *world, uint32_t number) {
  client_of(world, number)->busy = false;
  client_of(world, number)->asking = false;
  world->load->operations++;
  wake_in(world, number, sim_below(&world->load_random, 2 * (uint64_t)world->load->options.think_us + 1));
}

/* ---- responses ---- */

static uint64_t header_number(const struct http_message *response, const char *name) {
  struct bytes value;
  return http_header_find(response, name, &value) ? sim_http_number(value) : 0;
}

static void end_read(struct sim_client *client, const struct http_message *response) {
  struct sim_world *world = client->world;
  const struct sim_operation *operation = &client->operation;
  sim_check_read(&world->check, client->node, header_number(response, "X-Raft-Index"), client->sent_acked_index);
  for (uint32_t i = 0; i < operation->keys_count; i++) {
    uint32_t key = operation->keys[i];
    struct name field = operation->keys_count == 1 ? (struct name){"value"} : key_name(world, key);
    uint64_t value = sim_http_number(sim_http_field(response, field.text));
    record(world, client->number, i, LINEAR_OK, value, client->node);
    if (client->seen[key] != value) client->versions[key] = 0;
    client->seen[key] = value;
  }
  world->load->answered_reads++;
  rest(world, client->number);
}

static void end_write(struct sim_client *client, const struct http_message *response) {
  struct sim_world *world = client->world;
  const struct sim_operation *operation = &client->operation;
  struct bytes replay = {0};
  bool ok = sim_http_field_is(response, "ok", "true"), is_replay = http_header_find(response, "X-Replay", &replay);
  uint64_t index = header_number(response, "X-Raft-Index");
  uint32_t key = operation->keys[0];
  sim_check_acked(&world->check, client->node, index, client->request);
  if (sim_http_field_is(response, "err_code", "seq_used")) {
    sim_check_fail(&world->check, SIM_RULE_EXACTLY_ONCE, client->node,
                   "the newest request of client l%u, seq %llu, counts as a used seq", client->number,
                   (unsigned long long)operation->seq);
  }
  if (operation->lease_op == OP_LEASE) client->lease = sim_http_number(sim_http_field(response, "lease"));
  if (operation->lease_op != 0 && (!ok || operation->lease_op == OP_RELEASE)) client->lease = 0;
  if (operation->lease_op == 0) {
    bool deletes = operation->kind == LINEAR_DELETE;
    if (ok && !deletes && !is_replay) client->operation.modified = index;
    record(world, client->number, 0, LINEAR_OK, deletes ? sim_http_number(sim_http_field(response, "deleted")) : ok,
           client->node);
    if (ok) client->seen[key] = deletes ? 0 : operation->value;
    if (ok) client->versions[key] = deletes || is_replay ? 0 : index;
    world->load->acked_writes++;
    if (operation->mode == WRITE_MODE_ASYNC) world->load->async_writes++;
  }
  client->leader = client->node;
  rest(world, client->number);
}

static void try_again(struct sim_client *client, uint8_t leader) {
  struct prng *random = &client->world->load_random;
  bool follow = leader != SIM_NO_NODE && sim_chance(random, FOLLOW_HINT_PPM);
  client->leader = follow ? leader : any_node(client->world);
  client->asking = false;
  wake_in(client->world, client->number, follow ? FOLLOWED_AFTER_US : BACKOFF_MIN_US + prng_below(random, BACKOFF_US));
}

/* Ends an attempt whose outcome is unknown. The client retries the operation if it is a read, or if the client has an
 * id. A write without a client id ends, and is recorded with an unknown outcome. */
static void end_unknown(struct sim_client *client) {
  if (client->operation.is_read || !client->nameless) {
    try_again(client, SIM_NO_NODE);
    return;
  }
  client->leader = SIM_NO_NODE;
  record(client->world, client->number, 0, LINEAR_UNKNOWN, 0, SIM_NO_NODE);
  rest(client->world, client->number);
}

/* Ends an attempt that has done nothing. A client without an id gives up a write whose value is unique, so that the
 * checks can tell if this attempt is applied nevertheless. */
static void end_refused(struct sim_client *client, uint8_t leader) {
  if (!client->nameless || client->operation.value == 0) {
    try_again(client, leader);
    return;
  }
  sim_check_refused(&client->world->check, client->node, client->request, client->sent_applied_index);
  client->leader = leader;
  record(client->world, client->number, 0, LINEAR_FAIL, 0, client->node);
  rest(client->world, client->number);
}

/* Returns the node whose id, such as n2, is at the beginning of `text`; SIM_NO_NODE if there is none. */
static uint8_t node_named(struct bytes text) {
  return text.len < 2 ? SIM_NO_NODE : (uint8_t)(text.data[1] - '1');
}

/* Asks again later for the result of an asynchronous write. A former leader that is cut off keeps the write pending for
 * ASYNC_WAIT_MS. Without a deadline, all clients could wait there, while a healthy majority has nothing to do. */
static void poll_result(struct sim_client *client, const struct http_message *response) {
  const uint64_t now_us = client->world->now_us;
  if (!client->asking) client->asks_until_us = now_us + (uint64_t)client->world->load->options.timeout_ms * US_PER_MS;
  if (now_us >= client->asks_until_us) {
    end_unknown(client);
    return;
  }
  struct bytes op_id = sim_http_field(response, "op_id");
  snprintf(client->op_id, sizeof client->op_id, "%.*s", (int)op_id.len, (const char *)op_id.data);
  client->asking = true;
  wake_in(client->world, client->number, prng_below(&client->world->load_random, POLL_PAUSE_US));
}

/* Replaces the operation with one that members of an older version understand. */
static void end_unsupported(struct sim_client *client) {
  struct sim_operation *operation = &client->operation;
  operation->condition = (struct condition){CONDITION_NONE, 0}; /* a cas instead */
  operation->ttl_ms = 0;
  operation->by_prefix = false;
  if (operation->lease_op != 0)
    rest(client->world, client->number);
  else
    try_again(client, SIM_NO_NODE);
}

static bool is_one_of(struct bytes code, const char *const *codes) {
  while (*codes != NULL && !bytes_equal(code, bytes_of(*codes)))
    codes++;
  return *codes != NULL;
}

static void take_response(struct sim_client *client, const struct http_message *response) {
  static const char *const results[] = {"",         "not_found", "cas_failed", "condition_failed", "lease_not_found",
                                        "seq_used", NULL};
  static const char *const refusals[] = {"not_leader",      "no_leader", "no_quorum",  "removed",
                                         "overloaded",      "disk_full", "store_full", "too_many_requests",
                                         "request_timeout", NULL};
  struct sim_world *world = client->world;
  struct bytes code = sim_http_field(response, "err_code");
  bool is_result = is_one_of(code, results);
  if (bytes_equal(code, bytes_of("disk_full"))) world->faults[SIM_FAULT_NO_SPACE]++;
  if ((client->asking && response->status != 200) || bytes_equal(code, bytes_of("timeout")))
    end_unknown(client); /* a node forgets the results of asynchronous writes when it restarts */
  else if (response->status == 202 || sim_http_field_is(response, "ready", "false"))
    poll_result(client, response);
  else if (is_result && client->operation.is_read)
    end_read(client, response);
  else if (is_result)
    end_write(client, response);
  else if (is_one_of(code, refusals))
    end_refused(client, node_named(sim_http_field(response, "leader_id")));
  else if (bytes_equal(code, bytes_of("unsupported")))
    end_unsupported(client);
  else
    sim_check_fail(&world->check, SIM_RULE_REPLIES, client->node,
                   "a request of the load gets the unexpected response %d %.*s", response->status,
                   (int)response->body.len, (const char *)response->body.data);
}

/* Checks that all nodes that belong to a cluster name the same one. A restarted node also names a cluster whose
 * founding is not committed. If its disk is then lost, the others found a new cluster. */
static void check_cluster(const struct sim_client *client, const struct http_message *response) {
  struct bytes id = {0};
  http_header_find(response, "X-Cluster", &id);
  if (bytes_equal(id, bytes_of("0000000000000000"))) return;
  struct sim_load *load = client->world->load;
  if (load->cluster == 0 || (load->is_tentative && client->world->faults[SIM_FAULT_WIPE] > 0))
    load->cluster = hash64_of(id, 0);
  load->is_tentative = client->world->check.committed_last == 0;
  if (load->cluster != hash64_of(id, 0))
    sim_check_fail(&client->world->check, SIM_RULE_MEMBERS, client->node,
                   "members: the node responds as the cluster %.*s, but clients have reached another cluster before",
                   (int)id.len, (const char *)id.data);
}

static void on_response(void *context, enum status status, const struct http_message *response, const char *why) {
  struct sim_client *client = context;
  struct sim_world *world = client->world;
  (void)why;
  if (world->load->machine.is_closing) return;
  world->load->attempts_count--;
  sim_event_begin(world);
  sim_trace(world,
            (struct sim_trace_record){.kind = SIM_TRACE_RESPONSE,
                                      .node = client->node,
                                      .peer = SIM_NO_NODE,
                                      .numbers = {client->number, client->operation.seq,
                                                  status == STATUS_OK ? (uint64_t)response->status : 0,
                                                  status == STATUS_OK ? header_number(response, "X-Raft-Index") : 0}});
  keep_response(client, status, response);
  if (status == STATUS_OK) check_cluster(client, response);
  if (status == STATUS_OK)
    take_response(client, response);
  else if (status == STATUS_IO && !client->asking)
    end_refused(client, SIM_NO_NODE);
  else
    end_unknown(client);
}

/* ---- requests ---- */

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

/* Clients never read these keys, and do without them while a member is too old. */
static struct name expiring_name(const struct sim_load *load, char kind, uint32_t number) {
  struct name name = name_of(kind, number);
  if (load->options.binary_keys && number % 2 == 1)
    snprintf(name.text, sizeof name.text, number % 4 == 1 ? "\xff%c%u" : "%c%u\xc3", kind, number);
  return name;
}

/* Turns a put into an mput of two keys, the second of which expires. */
static void add_expiring_key(struct sim_load *load, const struct sim_operation *operation, struct command *command) {
  struct name name = expiring_name(load, 'e', (uint32_t)(operation->value % EXPIRING_KEYS));
  buffer_clear(&load->items);
  command_append_leased_item(&load->items, 0, command->key, command->value);
  command_append_leased_item(&load->items, LEASE_NEW + operation->ttl_ms, bytes_of(name.text), bytes_of("expires"));
  command->op = OP_BATCH_PUT_LEASED;
  command->key = command->value = bytes_make(NULL, 0);
  command->items = buffer_view(&load->items);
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

static struct sim_request make_write(struct sim_client *client) {
  static const char *const queries[] = {"mode=sync", "mode=async", "mode=sync&forward=true", "mode=async&forward=true"};
  struct sim_load *load = client->world->load;
  const struct sim_operation *operation = &client->operation;
  /* The clients of a scenario have the ids c1, c2, and so on, and can write at the same time. */
  struct name client_id = name_of('l', client->number), leased = expiring_name(load, 'l', client->number);
  struct name key = key_name(client->world, operation->keys[0]);
  enum op_type op = operation->kind == LINEAR_PUT ? OP_PUT : operation->kind == LINEAR_CAS ? OP_CAS : OP_DELETE;
  struct command command = {.op = operation->by_prefix ? OP_DELETE_PREFIX : op,
                            .condition = operation->condition,
                            .client_id = bytes_of(operation->seq != 0 ? client_id.text : ""),
                            .seq = operation->seq,
                            .key = bytes_of(key.text),
                            .value = value_bytes(load, operation->value, &load->value),
                            .limit = operation->by_prefix ? 1 : 0};
  if (operation->condition.type != CONDITION_NONE) command.op = OP_PUT;
  if (command.op == OP_CAS) command.expected = value_bytes(load, operation->expected, &load->expected);
  if (operation->lease_op != 0)
    use_lease(client, &leased, &command);
  else if (operation->ttl_ms > 0)
    add_expiring_key(load, operation, &command);
  else if (operation->condition.type != CONDITION_NONE && operation->value % 4 == 0)
    make_txn(&command, &load->items);
  client->request = sim_request_hash(&command);
  bool forwards = sim_chance(&client->world->load_random, load->options.forward_ppm);
  return sim_http_write(&load->text, &command, queries[2 * forwards + (operation->mode == WRITE_MODE_ASYNC)]);
}

static struct sim_request make_read(const struct sim_client *client) {
  struct name names[SIM_MGET_MAX];
  struct bytes keys[SIM_MGET_MAX];
  for (uint32_t i = 0; i < client->operation.keys_count; i++) {
    names[i] = key_name(client->world, client->operation.keys[i]);
    keys[i] = bytes_of(names[i].text);
  }
  return sim_http_read(&client->world->load->text, keys, client->operation.keys_count);
}

static void send_attempt(struct sim_world *world, uint32_t number) {
  struct sim_load *load = world->load;
  struct sim_client *client = client_of(world, number);
  const struct sim_operation *operation = &client->operation;
  struct sim_request request;
  if (client->asking) {
    client->node = node_named(bytes_of(client->op_id));
    request = sim_http_operation(&load->text, client->op_id);
  } else {
    client->node = !operation->is_read && client->leader != SIM_NO_NODE ? client->leader : any_node(world);
    client->sent_acked_index = world->check.acked_index;
    client->sent_applied_index = world->check.applied_last;
    request = operation->is_read ? make_read(client) : make_write(client);
  }
  buffer_append_text(&load->text.headers, load->options.headers);
  request.headers = buffer_view(&load->text.headers);
  /* The client's timeout can be earlier or later than the deadline at the node. */
  request.timeout_ms =
      load->options.timeout_ms / 2 + 1 + prng_below(&world->load_random, load->options.timeout_ms * 3 / 2);
  sim_trace(world,
            (struct sim_trace_record){.kind = SIM_TRACE_REQUEST,
                                      .node = client->node,
                                      .peer = SIM_NO_NODE,
                                      .numbers = {number, operation->seq, operation->keys[0], ++client->attempt}});
  load->attempts_count++;
  keep_attempt(client);
  sim_clients_send(&load->machine, client->node, &request, on_response, client);
}

/* ---- operations ---- */

static enum linear_kind draw_kind(struct sim_world *world, bool *is_mget) {
  const struct sim_mix_weights *mix = &world->load->options.mix;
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
  struct sim_load *load = world->load;
  struct sim_client *client = client_of(world, number);
  struct prng *random = &world->load_random;
  bool is_mget;
  enum linear_kind kind = draw_kind(world, &is_mget);
  struct sim_operation *operation = &client->operation;
  *operation = (struct sim_operation){.kind = kind, .keys_count = is_mget ? SIM_MGET_MAX : 1};
  operation->is_read = operation->kind == LINEAR_GET;
  for (uint32_t i = 0; i < operation->keys_count; i++)
    operation->keys[i] = (uint32_t)prng_below(random, load->options.keys_count);
  if (operation->kind == LINEAR_PUT || operation->kind == LINEAR_CAS) operation->value = ++load->next_value;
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
  operation->by_prefix =
      operation->kind == LINEAR_DELETE && operation->seq % 2 == 1 && (key == 0 || key * 10 >= load->options.keys_count);
  if (operation->seq % LEASE_ONE_IN == 1) {
    static const enum op_type ops[] = {OP_PUT, OP_RENEW, OP_PUT, OP_RELEASE};
    operation->lease_op = client->lease == 0 ? OP_LEASE : ops[operation->seq / LEASE_ONE_IN % 4];
    operation->ttl_ms = LEASE_TTL_MS_MIN + operation->seq * TTL_STEP_MS % TTL_RANGE_MS;
  }
  if (!operation->is_read && sim_chance(random, load->options.async_ppm)) operation->mode = WRITE_MODE_ASYNC;
  client->busy = true;
  client->called_us = sim_world_now_us(world);
  client->call_order = ++load->calls_count;
  operation->record_id = load->next_record;
  if (operation->lease_op == 0) load->next_record += operation->keys_count;
  note_pending(client);
  send_attempt(world, number);
}

void sim_load_wake(struct sim_world *world, const struct sim_event *event) {
  uint32_t number = (uint32_t)event->number;
  struct sim_client *client = client_of(world, number);
  sim_event_begin(world);
  if (client->busy)
    send_attempt(world, number);
  else if (!world->load->stopped)
    begin(world, number);
}

bool sim_world_load(struct sim_world *world, const struct sim_load_options *options) {
  if (world->load != NULL) return false;
  CHECK(options->clients_count <= SIM_CLIENTS_MAX && options->keys_count <= SIM_KEYS_MAX);
  CHECK(options->value_bytes_max >= VALUE_ID_BYTES && options->timeout_ms > 0);
  struct sim_load *load = xcalloc(1, sizeof *load);
  load->options = *options;
  world->load = load;
  sim_clients_init(&load->machine, world, ADDRESS);
  load->machine.late_ppm = LATE_PPM;
  for (uint32_t i = 0; i < options->clients_count; i++) {
    load->clients[i].world = world;
    load->clients[i].number = i;
    load->clients[i].nameless = i < options->nameless_count;
    load->clients[i].leader = SIM_NO_NODE;
    wake_in(world, i, sim_below(&world->load_random, options->think_us + UINT64_C(1)));
  }
  return true;
}

bool sim_world_set_load_headers(struct sim_world *world, const char *headers) {
  if (world->load == NULL || strlen(headers) >= sizeof world->load->options.headers) return false;
  memcpy(world->load->options.headers, headers, strlen(headers) + 1);
  return true;
}

bool sim_world_stop_load(struct sim_world *world) {
  if (world->load == NULL) return false;
  world->load->stopped = true;
  return true;
}

const struct linear_op *sim_world_history(struct sim_world *world, size_t *count) {
  struct sim_load *load = world->load;
  *count = 0;
  if (load == NULL) return NULL;
  size_t ended = load->history_count;
  for (uint32_t i = 0; i < load->options.clients_count; i++) {
    const struct sim_client *client = &load->clients[i];
    if (client->busy && !client->operation.is_read && client->operation.lease_op == 0)
      record(world, i, 0, LINEAR_UNKNOWN, 0, SIM_NO_NODE);
  }
  *count = load->history_count;
  load->history_count = ended;
  return load->history;
}

void sim_load_stats(const struct sim_load *load, struct sim_stats *out) {
  out->acked_writes = load->acked_writes;
  out->async_writes = load->async_writes;
  out->answered_reads = load->answered_reads;
  out->operations = load->operations;
  out->load_operations = load->next_record;
  out->load_gap_us = load->longest_gap_us;
  out->unanswered = load->attempts_count;
}

void sim_load_destroy(struct sim_load *load) {
  if (load == NULL) return;
  sim_clients_deinit(&load->machine);
  sim_text_deinit(&load->text);
  buffer_deinit(&load->value);
  buffer_deinit(&load->expected);
  buffer_deinit(&load->saw);
  buffer_deinit(&load->items);
  for (uint32_t i = 0; i < load->options.clients_count; i++)
    free(load->clients[i].attempts);
  free(load->history);
  free(load);
}
