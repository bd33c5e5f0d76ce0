#include "lab/sim/trace.h"

#include <stdlib.h>

#include "base/check.h"
#include "base/hash.h"
#include "lab/sim/check/check.h"

/* The name of a kind of record or message, and the names of the record's `numbers`. Unused numbers have NULL. */
struct labels {
  const char *name;
  const char *numbers[4];
};

static const struct labels kinds[] = {
    [SIM_TRACE_MESSAGE] = {"message", {NULL}},
    [SIM_TRACE_SYNCED] = {"synced", {"number", "last"}},
    [SIM_TRACE_TURN] = {"turn", {NULL}},
    [SIM_TRACE_PEER_DOWN] = {"peer_down", {NULL}},
    [SIM_TRACE_REQUEST] = {"request", {"client", "seq", "key", "attempt"}},
    [SIM_TRACE_RESPONSE] = {"response", {"client", "seq", "status", "index"}},
    [SIM_TRACE_STATE] = {"state", {"role", "term", "last", "commit"}},
    [SIM_TRACE_FAULT] = {"fault", {"value"}},
};

static const struct labels messages[] = {
    [RAFT_APPEND] = {"append", {"term", "prev", "entries", "commit"}},
    [RAFT_APPEND_REPLY] = {"append_reply", {"term", "success", "match", "conflict"}},
    [RAFT_VOTE] = {"vote", {"term", "pre", "last", "last_term"}},
    [RAFT_VOTE_REPLY] = {"vote_reply", {"term", "pre", "granted", "vote_term"}},
    [RAFT_TIMEOUT_NOW] = {"timeout_now", {"term"}},
    [RAFT_READ] = {"read", {"term", "read"}},
    [RAFT_READ_REPLY] = {"read_reply", {"term", "read", "ok", "index"}},
    [RAFT_INSTALL] = {"install", {"term", "index", "offset", "done"}},
    [RAFT_INSTALL_REPLY] = {"install_reply", {"term", "index", "offset", "done"}},
    [RAFT_HELLO] = {"hello", {"term"}},
    [RAFT_IDENTITY] = {"identity", {"term"}},
};

static const char *const fault_names[SIM_FAULTS] = {
    [SIM_FAULT_CRASH] = "crash",
    [SIM_FAULT_KILL] = "kill",
    [SIM_FAULT_LEADER_CRASH] = "leader_crash",
    [SIM_FAULT_CUT_SHORT] = "cut_short",
    [SIM_FAULT_UNTOLD] = "untold",
    [SIM_FAULT_RESTART] = "restart",
    [SIM_FAULT_START_CUT] = "start_cut",
    [SIM_FAULT_WIPE] = "wipe",
    [SIM_FAULT_OLD_COPY] = "old_copy",
    [SIM_FAULT_PAUSE] = "pause",
    [SIM_FAULT_RESUME] = "resume",
    [SIM_FAULT_CUT] = "cut",
    [SIM_FAULT_HEAL] = "heal",
    [SIM_FAULT_SLOW_DISK] = "slow_disk",
    [SIM_FAULT_FAIL_DISK] = "fail_disk",
    [SIM_FAULT_FAIL_SYNC] = "fail_sync",
    [SIM_FAULT_FULL_DISK] = "full_disk",
    [SIM_FAULT_NO_SPACE] = "no_space",
    [SIM_FAULT_FULL_START] = "full_start",
    [SIM_FAULT_ROT] = "rot",
    [SIM_FAULT_ROT_FOUND] = "rot_found",
    [SIM_FAULT_CLOCK_RATE] = "clock_rate",
    [SIM_FAULT_TRANSFER] = "transfer",
    [SIM_FAULT_CAMPAIGN] = "campaign",
    [SIM_FAULT_LINK_DOWN] = "link_down",
    [SIM_FAULT_LOST] = "lost",
    [SIM_FAULT_DUPLICATED] = "duplicated",
    [SIM_FAULT_OVERTAKEN] = "overtaken",
    [SIM_FAULT_DELAYED] = "delayed",
    [SIM_FAULT_BLOCKED] = "blocked",
    [SIM_FAULT_DROPPED] = "dropped",
    [SIM_FAULT_HELD] = "held",
    [SIM_FAULT_FLIP] = "flip",
};

const char *sim_fault_name(enum sim_fault fault) {
  return fault_names[fault];
}

void sim_trace_init(struct sim_trace *trace) {
  *trace = (struct sim_trace){.records = xcalloc(SIM_TRACE_RECORDS, sizeof trace->records[0])};
}

void sim_trace_deinit(struct sim_trace *trace) {
  free(trace->records);
}

uint64_t sim_trace_kept(const struct sim_trace *trace) {
  return trace->count < SIM_TRACE_RECORDS ? trace->count : SIM_TRACE_RECORDS;
}

void sim_trace_fold(struct sim_trace *trace, uint64_t a, uint64_t b) {
  trace->low = hash64_mix(trace->low, a);
  trace->high = hash64_mix(trace->high + trace->low, b);
}

void sim_trace_add(struct sim_trace *trace, const struct sim_trace_record *record) {
  uint64_t head =
      (uint64_t)record->kind << 24 | (uint64_t)record->what << 16 | (uint64_t)record->node << 8 | record->peer;
  sim_trace_fold(trace, record->at_us, head);
  sim_trace_fold(trace, record->numbers[0] << 32 ^ record->numbers[1], record->numbers[2] << 32 ^ record->numbers[3]);
  struct sim_trace_record *position = &trace->records[trace->count++ % SIM_TRACE_RECORDS];
  *position = *record;
  position->event = trace->event;
}

const char *sim_message_name(uint32_t type) {
  CHECK(type < SIM_MESSAGE_TYPES);
  return messages[type].name;
}

static void message_numbers(const struct raft_message *message, uint64_t numbers[4]) {
  numbers[0] = message->term;
  switch (message->type) {
  case RAFT_APPEND:
    numbers[1] = message->as.append.prev_index;
    numbers[2] = message->as.append.entries_count;
    numbers[3] = message->as.append.commit_index;
    break;
  case RAFT_APPEND_REPLY:
    numbers[1] = message->as.append_reply.success;
    numbers[2] = message->as.append_reply.match_index;
    numbers[3] = message->as.append_reply.conflict_index;
    break;
  case RAFT_VOTE:
    numbers[1] = message->as.vote.pre;
    numbers[2] = message->as.vote.last_index;
    numbers[3] = message->as.vote.last_term;
    break;
  case RAFT_VOTE_REPLY:
    numbers[1] = message->as.vote_reply.pre;
    numbers[2] = message->as.vote_reply.granted;
    numbers[3] = message->as.vote_reply.vote_term;
    break;
  case RAFT_READ:
    numbers[1] = message->as.read.id;
    break;
  case RAFT_READ_REPLY:
    numbers[1] = message->as.read_reply.id;
    numbers[2] = message->as.read_reply.ok;
    numbers[3] = message->as.read_reply.index;
    break;
  case RAFT_INSTALL:
    numbers[1] = message->as.install.index;
    numbers[2] = message->as.install.offset;
    numbers[3] = message->as.install.done;
    break;
  case RAFT_INSTALL_REPLY:
    numbers[1] = message->as.install_reply.index;
    numbers[2] = message->as.install_reply.offset;
    numbers[3] = message->as.install_reply.done;
    break;
  case RAFT_TIMEOUT_NOW:
  case RAFT_HELLO:
  case RAFT_IDENTITY:
    break;
  }
}

struct sim_trace_record sim_trace_message(uint8_t from, uint8_t to, const struct raft_message *message) {
  struct sim_trace_record record = {
      .kind = SIM_TRACE_MESSAGE, .what = (uint8_t)message->type, .node = to, .peer = from};
  message_numbers(message, record.numbers);
  return record;
}

static const struct labels *labels_of(const struct sim_trace_record *record) {
  return record->kind == SIM_TRACE_MESSAGE ? &messages[record->what] : &kinds[record->kind];
}

const char *const *sim_trace_names(const struct sim_trace_record *record) {
  return labels_of(record)->numbers;
}

const char *sim_trace_record_name(const struct sim_trace_record *record) {
  if (record->kind == SIM_TRACE_FAULT) return sim_fault_name((enum sim_fault)record->what);
  return labels_of(record)->name;
}

void sim_trace_record_text(const struct sim_trace_record *record, struct buffer *out) {
  if (record->node != SIM_NO_NODE) buffer_append_format(out, "n%u ", record->node + 1u);
  if (record->peer != SIM_NO_NODE) buffer_append_format(out, "<- n%u ", record->peer + 1u);
  buffer_append_format(out, "%s", sim_trace_record_name(record));
  if (record->kind == SIM_TRACE_FAULT && (record->what == SIM_FAULT_DROPPED || record->what == SIM_FAULT_HELD)) {
    buffer_append_format(out, " %s", messages[record->numbers[0]].name);
    return;
  }
  const struct labels *labels = labels_of(record);
  for (int i = 0; i < 4 && labels->numbers[i] != NULL; i++) {
    buffer_append_format(out, " %s=%llu", labels->numbers[i], (unsigned long long)record->numbers[i]);
  }
}

const struct sim_trace_record *sim_trace_record_at(const struct sim_trace *trace, uint64_t number) {
  if (number > trace->count || number + sim_trace_kept(trace) <= trace->count) return NULL;
  return &trace->records[(number - 1) % SIM_TRACE_RECORDS];
}

void sim_trace_text(const struct sim_trace *trace, size_t records_max, struct buffer *out) {
  uint64_t kept = sim_trace_kept(trace);
  if (kept > records_max) kept = records_max;
  for (uint64_t i = trace->count - kept; i < trace->count; i++) {
    const struct sim_trace_record *record = &trace->records[i % SIM_TRACE_RECORDS];
    buffer_append_format(out, "%6llu.%06llu ", (unsigned long long)(record->at_us / 1000000),
                         (unsigned long long)(record->at_us % 1000000));
    sim_trace_record_text(record, out);
    buffer_append_byte(out, '\n');
  }
}
