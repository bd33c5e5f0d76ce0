/* The constants that separate small from large. A real node uses the values of the column `production`. The simulator
 * gives its nodes smaller ones (struct machine), so that a little data takes the paths of much data. The campaign draws
 * each value from `least` to `most`.
 *
 * All nodes of a simulation have the same values, and only the sizes of messages can change during a run. So another
 * threshold may affect the replicated state; its value for production is then part of the meaning of log entries, and
 * must not change.
 *
 * To add a threshold, add a row. Its name in lower case is a field of sim.world. Any thread may read a threshold. */
#ifndef KV_BASE_THRESHOLDS_H
#define KV_BASE_THRESHOLDS_H

#include "base/machine.h"

/* ROW(NAME, production, least, most) */
#define THRESHOLD_ROWS(ROW)                                                                                            \
  /* How far from its end a counter of less than 64 bits starts; 0: at its beginning. See counter_start. */            \
  ROW(COUNTER_HEADROOM, 0, 4, 1 << 10)                                                                                 \
  /* The items or keys in one part of a command. Affects the state: an OP_TIME ends this many leases and keys. */      \
  ROW(PART_ITEMS, 512, 8, 64)                                                                                          \
  /* The unapplied work in the log of a leader, above which it holds writes back (raft/flow/pending_work.h). */        \
  ROW(PENDING_WORK_MAX, 1 << 14, 1 << 5, 1 << 11)                                                                      \
  /* The ranges of deleted keys that the state records (kvsm/deletions.h). Affects the state. */                       \
  ROW(DELETIONS_MAX, 4096, 16, 128)                                                                                    \
  /* The size of the entries in one AppendEntries. */                                                                  \
  ROW(MESSAGE_BYTES_MAX, 1 << 20, 1 << 7, 1 << 16)                                                                     \
  /* The size of the durable entries in memory; older ones are read from the disk. */                                  \
  ROW(CACHE_BYTES, 64 << 20, 1 << 9, 1 << 16)                                                                          \
  /* The pieces in which a snapshot is written, and sent to another member. */                                         \
  ROW(INSTALL_BYTES, 1 << 18, 1 << 7, 1 << 13)                                                                         \
  /* The bytes of a snapshot in flight: 50 MB/s at a round trip of 80 ms. */                                           \
  /* Also the size of a state above which a node loads a received snapshot from its file (raft/snapshot/loader.h). */  \
  ROW(INSTALL_WINDOW, 1 << 22, 1 << 7, 1 << 15)                                                                        \
  /* The steps in which a route decodes a large body, or makes a large response. At most HTTP_STEP_BYTES. */           \
  ROW(STEP_BYTES, 1 << 16, 1 << 10, 1 << 13)                                                                           \
  /* The pieces in which a snapshot is loaded from its file. A piece fits into the processor's cache. */               \
  ROW(LOAD_PIECE_BYTES, 1 << 18, 1 << 8, 1 << 14)                                                                      \
  /* The unsent output of a connection. At this size, reading pauses, and further responses wait for space. */         \
  ROW(OUTPUT_BYTES_MAX, 1 << 22, 1 << 10, 1 << 17)                                                                     \
  /* The pieces in which a spare segment is filled with zeros. */                                                      \
  ROW(SPARE_PIECE_BYTES, 1 << 18, 1 << 9, 1 << 14)                                                                     \
  /* The backlog that an idle link may get before large writes wait for it (base/link_meter.h). */                     \
  ROW(LINK_BACKLOG_BYTES, 1 << 17, 1 << 8, 1 << 16)

#define THRESHOLD_NAME(name, production, least, most) THRESHOLD_##name,
enum threshold { THRESHOLD_ROWS(THRESHOLD_NAME) THRESHOLDS };
#undef THRESHOLD_NAME

static inline uint64_t threshold_of_production(enum threshold which) {
#define THRESHOLD_PRODUCTION(name, production, least, most) production,
  static const uint64_t production[] = {THRESHOLD_ROWS(THRESHOLD_PRODUCTION)};
#undef THRESHOLD_PRODUCTION
  return production[which];
}

/* Returns the value of a threshold for the machine of the calling thread. */
static inline uint64_t threshold(enum threshold which) {
  const struct machine *machine = machine_current();
  return machine != NULL && machine->thresholds != NULL ? machine->thresholds[which] : threshold_of_production(which);
}

/* Returns the first value of a counter that runs from `first` to `last`. A simulated node can start near the end, as if
 * it had run for years. */
static inline uint64_t counter_start(uint64_t first, uint64_t last) {
  uint64_t headroom = threshold(THRESHOLD_COUNTER_HEADROOM);
  return headroom == 0 || headroom > last - first ? first : last - headroom;
}

#endif
