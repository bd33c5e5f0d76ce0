/* The history of a simulated world. Each record goes into a digest, so equal digests mean equal histories. The
 * newest records are kept; they are printed when a check fails. Only one thread may use a trace. */
#ifndef KV_SIM_TRACE_H
#define KV_SIM_TRACE_H

#include "base/bytes.h"
#include "raft/core/message.h"

enum { SIM_TRACE_RECORDS = 4096 };
/* number of message types; when passed as a type, it matches any message */
enum { SIM_MESSAGE_TYPES = RAFT_IDENTITY + 1 };

/* Faults, and some of their effects. The simulator counts each of them. */
enum sim_fault {
  SIM_FAULT_CRASH,        /* a power cut */
  SIM_FAULT_KILL,         /* only the process ends, so its writes survive */
  SIM_FAULT_LEADER_CRASH, /* CRASH or KILL of the leader */
  SIM_FAULT_CUT_SHORT,    /* a crash during a disk job */
  SIM_FAULT_UNTOLD,       /* at a start, the log contained writes whose sync had not been reported to the node */
  SIM_FAULT_RESTART,
  SIM_FAULT_START_CUT,
  SIM_FAULT_WIPE,
  SIM_FAULT_OLD_COPY, /* a node has an older copy of its disk */
  SIM_FAULT_PAUSE,
  SIM_FAULT_RESUME,
  SIM_FAULT_CUT,
  SIM_FAULT_HEAL,
  SIM_FAULT_SLOW_DISK,
  SIM_FAULT_FAIL_DISK,
  SIM_FAULT_FAIL_SYNC,
  SIM_FAULT_FULL_DISK,
  SIM_FAULT_NO_SPACE, /* a write was refused because the disk was full */
  SIM_FAULT_FULL_START,
  SIM_FAULT_ROT,
  SIM_FAULT_ROT_FOUND, /* a start failed because of flipped bits */
  SIM_FAULT_CLOCK_RATE,
  SIM_FAULT_TRANSFER,
  SIM_FAULT_CAMPAIGN,
  SIM_FAULT_LINK_DOWN,
  SIM_FAULT_LOST, /* the faults from here to SIM_FAULT_HELD each affect one message */
  SIM_FAULT_DUPLICATED,
  SIM_FAULT_OVERTAKEN,
  SIM_FAULT_DELAYED,
  SIM_FAULT_BLOCKED,
  SIM_FAULT_DROPPED,
  SIM_FAULT_HELD,
  SIM_FAULT_FLIP,
  SIM_FAULTS
};

const char *sim_fault_name(enum sim_fault fault); /* "crash", "slow_disk", ...; static */

enum sim_trace_kind {
  SIM_TRACE_MESSAGE, /* a node received a message; `what` is its type */
  SIM_TRACE_SYNCED,
  SIM_TRACE_TURN,
  SIM_TRACE_PEER_DOWN,
  SIM_TRACE_REQUEST,
  SIM_TRACE_RESPONSE,
  SIM_TRACE_STATE,
  SIM_TRACE_FAULT /* `what` is an enum sim_fault */
};

struct sim_trace_record {
  uint64_t at_us;
  uint64_t event; /* number of the newest event; not part of the digest */
  uint8_t kind;
  uint8_t what;
  uint8_t node;
  uint8_t peer;        /* SIM_NO_NODE: none */
  uint64_t numbers[4]; /* details, whose meaning depends on the kind; see trace.c */
};

struct sim_trace {
  uint64_t low, high;
  uint64_t event;
  uint64_t count;
  struct sim_trace_record *records; /* the newest records, in a ring buffer of SIM_TRACE_RECORDS elements; owned */
};

void sim_trace_init(struct sim_trace *trace);
void sim_trace_deinit(struct sim_trace *trace);
uint64_t sim_trace_kept(const struct sim_trace *trace);
void sim_trace_add(struct sim_trace *trace, const struct sim_trace_record *record);
/* Adds two numbers to the digest, without a record. */
void sim_trace_fold(struct sim_trace *trace, uint64_t a, uint64_t b);
/* Returns the name of an enum raft_message_type: "append", "vote_reply", ... The text is static. */
const char *sim_message_name(uint32_t type);
struct sim_trace_record sim_trace_message(uint8_t from, uint8_t to,
                                          const struct raft_message *message); /* for a received message */
/* Returns record `number`, counted from 1. The result is borrowed until the next record is added. Returns NULL if the
 * record is no longer kept, or does not exist yet. */
const struct sim_trace_record *sim_trace_record_at(const struct sim_trace *trace, uint64_t number);
/* Returns a static array with the names of the record's numbers. The name of an unused number is NULL. */
const char *const *sim_trace_names(const struct sim_trace_record *record);
const char *sim_trace_record_name(const struct sim_trace_record *record); /* "append", "turn", "crash", ...; static */
/* Appends the record without its time, such as "n2 <- n1 append term=1 prev=7 entries=1 commit=7". */
void sim_trace_record_text(const struct sim_trace_record *record, struct buffer *out);
/* Appends the newest records, at most `records_max`, one per line, oldest first. */
void sim_trace_text(const struct sim_trace *trace, size_t records_max, struct buffer *out);

#endif
