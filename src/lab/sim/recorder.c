#include "lab/sim/recorder.h"

#include <stdlib.h>
#include <string.h>

#include "base/check.h"
#include "base/encoding.h"
#include "types/command.h"
#include "types/consul.h"
#include "types/etcd.h"
#include "types/json.h"
#include "types/key.h"

/* The recording consists of two parts. When the newer one is full, it replaces the older one. */
enum { PART_BYTES_MAX = 24 << 20, VALUE_CHARS_MAX = 24, SESSION_CHARS_MAX = 8, OPS_SHOWN_MAX = 3 };

/* ---- JSON ---- */

static void add_name(struct buffer *out, const char *name) {
  buffer_append_text(out, ",\"");
  buffer_append_text(out, name);
  buffer_append_text(out, "\":");
}

static void add_number(struct buffer *out, const char *name, uint64_t value) {
  add_name(out, name);
  buffer_append_u64_decimal(out, value);
}

static void add_text(struct buffer *out, const char *name, const char *value) {
  add_name(out, name);
  json_write_string(out, bytes_of(value));
}

static void append_node(struct buffer *out, uint8_t node) {
  buffer_append_text(out, "\"n");
  buffer_append_u64_decimal(out, node + 1u);
  buffer_append_byte(out, '"');
}

static void add_node(struct buffer *out, const char *name, uint8_t node) {
  if (node == SIM_NO_NODE) return;
  add_name(out, name);
  append_node(out, node);
}

/* Adds the id of the node that has this disk, or null if there is none. */
static void add_disk(struct buffer *out, const char *name, uint64_t disk) {
  if (disk != RAFT_NONE) {
    add_node(out, name, sim_disk_node(disk));
  } else {
    add_name(out, name);
    buffer_append_text(out, "null");
  }
}

/* ---- records ---- */

static bool is_on(const struct sim_world *world) {
  return world->recorder.is_on && !world->recorder.has_violation;
}

static void append_ms(struct buffer *out, uint64_t us) {
  const char fraction[] = {'.', (char)('0' + us / 100 % 10), (char)('0' + us / 10 % 10), (char)('0' + us % 10)};
  buffer_append_u64_decimal(out, us / 1000);
  buffer_append(out, fraction, sizeof fraction);
}

static struct buffer *begin(struct sim_world *world, const char *kind) {
  struct buffer *out = &world->recorder.newer;
  buffer_append_text(out, "{\"kind\":\"");
  buffer_append_text(out, kind);
  buffer_append_text(out, "\",\"at\":");
  append_ms(out, sim_world_now_us(world));
  add_number(out, "event", world->events_count);
  return out;
}

static void end(struct sim_world *world) {
  struct sim_recorder *recorder = &world->recorder;
  buffer_append_text(&recorder->newer, "}\n");
  if (recorder->newer.len < PART_BYTES_MAX) return;
  recorder->removed_bytes += recorder->older.len;
  buffer_deinit(&recorder->older);
  recorder->older = recorder->newer;
  recorder->newer = (struct buffer){0};
  for (uint8_t i = 0; i < world->config.nodes_count; i++) {
    recorder->nodes[i].is_known = false;
    sim_record_node(world, i);
  }
}

uint64_t sim_record_sent(struct sim_world *world, uint8_t from, uint8_t to, const struct raft_message *message) {
  uint64_t id = ++world->recorder.messages_count;
  if (!is_on(world)) return id;
  struct buffer *out = begin(world, "send");
  add_number(out, "id", id);
  add_node(out, "from", from);
  add_node(out, "to", to);
  add_text(out, "type", sim_message_name(message->type));
  const struct sim_trace_record record = sim_trace_message(from, to, message);
  const char *const *names = sim_trace_names(&record);
  for (int i = 0; i < 4 && names[i] != NULL; i++)
    add_number(out, names[i], record.numbers[i]);
  end(world);
  return id;
}

void sim_record_received(struct sim_world *world, uint64_t id) {
  if (!is_on(world)) return;
  add_number(begin(world, "receive"), "id", id);
  end(world);
}

void sim_record_lost(struct sim_world *world, uint64_t id, const char *why) {
  if (!is_on(world)) return;
  struct buffer *out = begin(world, "lose");
  add_number(out, "id", id);
  add_text(out, "why", why);
  end(world);
}

void sim_record_fault(struct sim_world *world, const char *name, uint8_t node, uint8_t peer, uint64_t value) {
  if (!is_on(world)) return;
  struct buffer *out = begin(world, "fault");
  add_text(out, "fault", name);
  add_node(out, "node", node);
  add_node(out, "peer", peer);
  if (value != 0) add_number(out, "value", value);
  end(world);
}

static void add_ms(struct buffer *out, const char *name, uint64_t us) {
  add_name(out, name);
  append_ms(out, us);
}

static void add_value(struct buffer *out, const char *name, struct bytes value) {
  if (value.len == 0) return;
  add_name(out, name);
  json_write_string(out, value);
}

static void add_attempts(struct buffer *out, const struct sim_attempt *attempts, size_t count) {
  add_name(out, "attempts");
  buffer_append_byte(out, '[');
  for (size_t i = 0; i < count; i++) {
    buffer_append_text(out, i == 0 ? "{\"at\":" : ",{\"at\":");
    append_ms(out, attempts[i].at_us);
    add_node(out, "node", attempts[i].node);
    add_value(out, "response", bytes_of(attempts[i].response));
    buffer_append_byte(out, '}');
  }
  buffer_append_byte(out, ']');
}

void sim_record_operation(struct sim_world *world, const struct sim_recorded_operation *operation) {
  static const char *const kinds[] = {"get", "put", "cas", "delete"}; /* indexed by enum linear_kind */
  static const char *const outcomes[] = {"ok", "fail", "unknown"};    /* indexed by enum linear_outcome */
  if (!is_on(world)) return;
  const struct linear_op *op = operation->op;
  struct buffer *out = begin(world, "operation");
  add_name(out, "operation");
  size_t start = out->len;
  buffer_append_format(out, "{\"id\":\"load-%llu\",\"client\":\"l%u\",\"key\":", (unsigned long long)op->id,
                       op->client);
  json_write_key(out, operation->key);
  if (operation->seq != 0) add_number(out, "seq", operation->seq);
  if (operation->batch != 0) add_number(out, "batch", operation->batch);
  if (operation->modified != 0) add_number(out, "modified", operation->modified);
  add_text(out, "kind", kinds[op->kind]);
  add_value(out, "value", operation->value);
  add_value(out, "expected", operation->expected);
  add_text(out, "outcome", outcomes[op->outcome]);
  add_ms(out, "called", op->called);
  if (operation->has_ended && op->outcome != LINEAR_UNKNOWN) add_ms(out, "returned", op->returned);
  add_node(out, "node", operation->node);
  add_value(out, "saw", operation->saw);
  if (op->outcome == LINEAR_OK && (op->kind == LINEAR_CAS || op->kind == LINEAR_DELETE)) {
    add_name(out, "saw");
    buffer_append_text(out, op->saw != 0 ? "true" : "false");
  }
  add_attempts(out, operation->attempts, operation->attempts_count);
  buffer_append_byte(out, '}');
  buffer_append(&world->recorder.operations, out->data + start, out->len - start);
  buffer_append_byte(&world->recorder.operations, '\n');
  end(world);
}

struct bytes sim_world_recorded_operations(struct sim_world *world) {
  return buffer_view(&world->recorder.operations);
}

void sim_world_note(struct sim_world *world, const char *kind, struct bytes fields) {
  CHECK(fields.len >= 2 && fields.data[0] == '{');
  if (!world->recorder.is_on) return;
  struct buffer *out = begin(world, kind);
  if (fields.len > 2) buffer_append_byte(out, ',');
  buffer_append(out, fields.data + 1, fields.len - 2);
  end(world);
}

static void append_short(struct buffer *out, struct bytes value) {
  if (!utf8_valid(value)) {
    buffer_append_format(out, "%zu bytes", value.len);
    return;
  }
  size_t len = value.len <= VALUE_CHARS_MAX ? value.len : VALUE_CHARS_MAX;
  while (len < value.len && (value.data[len] & 0xc0) == 0x80) /* not inside a character */
    len--;
  json_write_text(out, bytes_make(value.data, len));
  if (len < value.len) buffer_append_text(out, "...");
}

static void append_key(struct buffer *out, struct bytes key) {
  struct buffer scratch = {0};
  append_short(out, key_spell(key, &scratch));
  buffer_deinit(&scratch);
}

static void append_range(struct buffer *out, struct key_range range) {
  append_key(out, range.first);
  if (range.end.len == 0) return;
  buffer_append_text(out, " up to ");
  append_key(out, key_range_is_endless(range) ? bytes_of("the end") : range.end);
}

/* Appends the beginning of a UUID, which is enough to tell the sessions of a run apart. */
static void append_session(struct buffer *out, struct session_id id) {
  size_t start = out->len;
  session_id_write(id, out);
  out->len = start + SESSION_CHARS_MAX;
}

/* Appends a text such as "lock k = v (session 5e1f09c2); delete-tree app/". */
static void append_consul_ops(struct buffer *out, struct bytes ops) {
  struct consul_op op;
  struct session_id id;
  unsigned count = 0;
  while (consul_next_op(&ops, &op)) {
    if (++count > OPS_SHOWN_MAX) continue;
    buffer_append_format(out, "%s%s ", count > 1 ? "; " : "", consul_verb_name(op.verb));
    append_key(out, op.key);
    if (op.value.len > 0) buffer_append_text(out, " = ");
    append_short(out, op.value);
    if (!session_id_parse(op.session, &id)) continue;
    buffer_append_text(out, " (session ");
    append_session(out, id);
    buffer_append_byte(out, ')');
  }
  if (count > OPS_SHOWN_MAX) buffer_append_format(out, "; and %u more", count - OPS_SHOWN_MAX);
}

/* Appends a text such as "if k version = 0; put k = v (lease 7); else delete a up to b". */
static void append_etcd_items(struct buffer *out, struct bytes items) {
  static const char *const kinds[ETCD_KINDS] = {"version", "created", "modified", "value", "lease", "put", "delete"};
  static const char *const relations[] = {"=", ">", "<", "!="};
  unsigned count = 0;
  for (struct etcd_item item; etcd_next_item(&items, &item);) {
    if (item.kind == ETCD_ELSE && count < OPS_SHOWN_MAX) buffer_append_text(out, "; else");
    if (item.kind >= ETCD_READ || ++count > OPS_SHOWN_MAX) continue;
    buffer_append_format(out, "%s%s%s ", count > 1 ? "; " : "", item.part == TXN_ELSE ? "else " : "",
                         item.part == TXN_IF ? "if" : kinds[item.kind]);
    append_range(out, etcd_item_range(&item));
    if (item.kind == ETCD_DELETE) continue;
    if (item.part == TXN_IF)
      buffer_append_format(out, " %s %s ", kinds[item.kind], relations[item.flags]);
    else if (item.operand.len > 0)
      buffer_append_text(out, " = ");
    if (item.part == TXN_IF && item.kind != ETCD_IF_VALUE)
      buffer_append_format(out, "%lld", (long long)item.number);
    else
      append_short(out, item.operand);
    if (item.kind == ETCD_PUT && item.number != 0) buffer_append_format(out, " (lease %lld)", (long long)item.number);
  }
  if (count == 0) buffer_append_text(out, "etcd_txn");
  if (count > OPS_SHOWN_MAX) buffer_append_format(out, "; and %u more", count - OPS_SHOWN_MAX);
}

/* Appends a command in words. The second word is the key or the session, by which a report filters entries. */
static void append_command(struct buffer *out, const struct command *command) {
  struct session session;
  bool has_session = op_has_operand(command->op, OPERAND_SESSION);
  bool has_session_id = op_has_operand(command->op, OPERAND_SESSION_ID);
  if (op_has_operand(command->op, OPERAND_CONSUL_OPS)) {
    append_consul_ops(out, command->value);
    return;
  }
  if (op_has_operand(command->op, OPERAND_ETCD_ITEMS)) {
    append_etcd_items(out, command->value);
    return;
  }
  buffer_append_text(out, op_type_name(command->op));
  if (op_has_operand(command->op, OPERAND_MARK)) buffer_append_format(out, " %llu", (unsigned long long)command->mark);
  if (command->key.len > 0 || has_session || has_session_id) buffer_append_byte(out, ' ');
  append_key(out, command->key);
  if (op_has_operand(command->op, OPERAND_VALUE)) {
    buffer_append_text(out, " = ");
    append_short(out, command->value);
  } else if (has_session) {
    CHECK(session_decode(command->value, &session));
    append_session(out, session.id);
    buffer_append_format(out, " (TTL %llu ms, lock delay %llu ms)", (unsigned long long)session.ttl_ms,
                         (unsigned long long)session.delay_ms);
  } else if (has_session_id) {
    memcpy(session.id.bytes, command->value.data, SESSION_ID_BYTES);
    append_session(out, session.id);
  }
}

void sim_record_entry(struct sim_world *world, uint8_t number, const struct log_entry *entry) {
  struct command command = {.op = OP_TYPES};
  if (!is_on(world)) return;
  struct buffer *out = begin(world, "entry");
  add_node(out, "node", number);
  add_number(out, "index", entry->index);
  add_number(out, "term", entry->term);
  add_name(out, "text");
  buffer_append_byte(out, '"');
  if (entry->command.len == 0) {
    buffer_append_text(out, "no-op");
  } else if (command_decode(entry->command, &command) == STATUS_OK) {
    append_command(out, &command);
  }
  buffer_append_byte(out, '"');
  if (command.client_id.len > 0 && utf8_valid(command.client_id)) {
    add_name(out, "client");
    json_write_string(out, command.client_id);
    add_number(out, "seq", command.seq);
  }
  end(world);
}

/* ---- the state of a node ---- */

static const char *const field_names[SIM_RECORDED_FIELDS] = {
    [SIM_RECORDED_STATE] = "state",      [SIM_RECORDED_ROLE] = "role",       [SIM_RECORDED_TERM] = "term",
    [SIM_RECORDED_VOTE] = "vote",        [SIM_RECORDED_LEADER] = "leader",   [SIM_RECORDED_COMMIT] = "commit",
    [SIM_RECORDED_APPLIED] = "applied",  [SIM_RECORDED_DURABLE] = "durable", [SIM_RECORDED_FIRST] = "first",
    [SIM_RECORDED_SNAPSHOT] = "snapshot"};

/* Returns the index up to which the entries in memory are durable, either in the log or in a snapshot. */
static uint64_t durable_index(const struct sim_ledger *ledger) {
  uint64_t index = ledger->durable.last < ledger->log.last ? ledger->durable.last : ledger->log.last;
  while (index > 0 && ledger->durable.links[index].chain != ledger->log.links[index].chain)
    index--;
  return index > ledger->published.index ? index : ledger->published.index;
}

/* Reads the state of a node for a record. If the node is down, reads the state on its disk. */
static void read_fields(struct sim_world *world, uint8_t number, uint64_t fields[SIM_RECORDED_FIELDS]) {
  struct sim_node *node = &world->nodes[number];
  const struct sim_ledger *ledger = &node->storage.ledger;
  uint64_t snapshot = ledger->published.index;
  fields[SIM_RECORDED_STATE] = sim_world_state(world, number);
  fields[SIM_RECORDED_DURABLE] = durable_index(ledger);
  fields[SIM_RECORDED_SNAPSHOT] = snapshot;
  const struct raft *core = node->up ? raft_node_core(node->raft) : NULL;
  const struct raft_hard_state *hard_state = core != NULL ? &core->hard_state : &ledger->hard_state;
  fields[SIM_RECORDED_ROLE] = core != NULL ? core->role : RAFT_FOLLOWER;
  fields[SIM_RECORDED_TERM] = hard_state->term;
  fields[SIM_RECORDED_VOTE] = hard_state->voted_for;
  fields[SIM_RECORDED_LEADER] = core != NULL ? core->leader : RAFT_NONE;
  fields[SIM_RECORDED_COMMIT] = core != NULL ? core->commit_index : snapshot;
  fields[SIM_RECORDED_APPLIED] = core != NULL ? raft_node_last_applied(node->raft) : snapshot;
  struct log_store *log = &node->storage.log;
  if (core != NULL) fields[SIM_RECORDED_FIRST] = log->ops->first_index(log);
  if (ledger->log.last == 0) fields[SIM_RECORDED_FIRST] = 1;
}

static void add_field(struct buffer *out, enum sim_recorded_field field, uint64_t value) {
  static const char *const states[] = {"down", "up", "paused", "failed"}; /* indexed by enum sim_state */
  const char *name = field_names[field];
  if (field == SIM_RECORDED_STATE)
    add_text(out, name, states[value]);
  else if (field == SIM_RECORDED_ROLE)
    add_text(out, name, raft_role_name((enum raft_role)value));
  else if (field == SIM_RECORDED_VOTE || field == SIM_RECORDED_LEADER)
    add_disk(out, name, value);
  else
    add_number(out, name, value);
}

/* Adds the changes of the log since the previous record, and updates `seen`. Compares only terms: entries with the same
 * index and term are equal, unless there is a bug. */
static void add_log(struct buffer *out, struct sim_recorded_node *seen, const struct sim_chain *log) {
  uint64_t last = seen->terms_count;
  if (last > log->last) last = log->last;
  if (last != seen->terms_count || (last > 0 && log->links[last].chain != seen->chain)) {
    uint64_t same = 0;
    while (same < last && seen->terms[same] == log->links[same + 1].term)
      same++;
    last = same;
  }
  if (last == log->last && last == seen->terms_count && seen->is_known) return;
  if (log->last > seen->terms_capacity) {
    seen->terms_capacity = 2 * log->last;
    seen->terms = xrealloc(seen->terms, seen->terms_capacity * sizeof seen->terms[0]);
  }
  add_name(out, "log");
  buffer_append_byte(out, '[');
  buffer_append_u64_decimal(out, last + 1);
  while (last < log->last) {
    uint64_t term = log->links[last + 1].term, count = 0;
    for (; last < log->last && log->links[last + 1].term == term; count++)
      seen->terms[last++] = term;
    buffer_append_format(out, ",%llu,%llu", (unsigned long long)term, (unsigned long long)count);
  }
  buffer_append_byte(out, ']');
  seen->terms_count = last;
  seen->chain = last == 0 ? 0 : log->links[last].chain;
}

static void add_members(struct buffer *out, const struct raft_members *members) {
  add_name(out, "members");
  buffer_append_byte(out, '{');
  for (uint8_t i = 0; i < members->count; i++) {
    if (i > 0) buffer_append_byte(out, ',');
    append_node(out, sim_disk_node(members->list[i].number));
    buffer_append_byte(out, ':');
    json_write_string(out, bytes_of(member_role_name(members->list[i].role)));
  }
  buffer_append_byte(out, '}');
}

void sim_record_node(struct sim_world *world, uint8_t number) {
  struct sim_recorder *recorder = &world->recorder;
  if (!is_on(world)) return;
  struct sim_recorded_node *seen = &recorder->nodes[number];
  const struct sim_node *node = &world->nodes[number];
  uint64_t fields[SIM_RECORDED_FIELDS];
  memcpy(fields, seen->fields, sizeof fields);
  read_fields(world, number, fields);
  if (!seen->is_known) seen->terms_count = 0;
  size_t start = recorder->newer.len;
  struct buffer *out = begin(world, "node");
  add_node(out, "node", number);
  size_t unchanged_len = out->len;
  for (int i = 0; i < SIM_RECORDED_FIELDS; i++)
    if (!seen->is_known || fields[i] != seen->fields[i]) add_field(out, (enum sim_recorded_field)i, fields[i]);
  memcpy(seen->fields, fields, sizeof fields);
  add_log(out, seen, &node->storage.ledger.log);
  const struct sim_configuration *newest = sim_check_members(&world->check, &node->storage.ledger.log);
  uint64_t members = newest == NULL ? 0 : newest->chain;
  if (!seen->is_known || members != seen->members) {
    static const struct raft_members none;
    add_members(out, newest == NULL ? &none : &newest->members);
  }
  seen->members = members;
  seen->is_known = true;
  if (out->len > unchanged_len)
    end(world);
  else
    out->len = start;
}

/* ---- the recording ---- */

void sim_world_record(struct sim_world *world) {
  if (world->recorder.is_on) return;
  world->recorder.is_on = true;
  for (uint8_t i = 0; i < world->config.nodes_count; i++)
    sim_record_node(world, i);
}

void sim_record_violation(struct sim_world *world) {
  const struct sim_check *check = &world->check;
  if (!is_on(world) || !sim_check_failed(check)) return;
  for (uint8_t i = 0; i < world->config.nodes_count; i++)
    sim_record_node(world, i);
  if (world->load != NULL) sim_load_record_pending(world->load);
  struct buffer *out = begin(world, "violation");
  add_text(out, "text", check->violation);
  add_text(out, "rule", sim_rule_name(check->violated_rule));
  add_text(out, "guarantee", sim_rule_guarantee(check->violated_rule));
  add_node(out, "node", check->violated_by);
  end(world);
  world->recorder.has_violation = true;
}

uint64_t sim_world_recording(struct sim_world *world, uint64_t after, struct bytes parts[2]) {
  struct sim_recorder *recorder = &world->recorder;
  sim_record_violation(world);
  uint64_t skipped = after < recorder->removed_bytes ? 0 : after - recorder->removed_bytes;
  const struct buffer *buffers[] = {&recorder->older, &recorder->newer};
  for (int i = 0; i < 2; i++) {
    size_t skip = skipped < buffers[i]->len ? (size_t)skipped : buffers[i]->len;
    parts[i] = bytes_make(buffers[i]->data + skip, buffers[i]->len - skip);
    skipped -= skip;
  }
  return recorder->removed_bytes + recorder->older.len + recorder->newer.len;
}

void sim_recorder_deinit(struct sim_recorder *recorder) {
  buffer_deinit(&recorder->older);
  buffer_deinit(&recorder->newer);
  buffer_deinit(&recorder->operations);
  for (int i = 0; i < SIM_NODES_MAX; i++)
    free(recorder->nodes[i].terms);
}
