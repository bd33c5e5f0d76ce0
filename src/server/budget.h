/* Divides the memory of a node, so that the process stays within its limit. One thread at a time may use a budget.
 *
 * The data comes first: it may have all memory but a reserve (budget_for_data). Whatever it does not need at the moment
 * is spare. Each share (types/shares.h) may use about half of the spare memory that the others leave, up to its full
 * size. The caches fill most of the rest, and shrink as soon as the data or another share grows. So a node with much
 * memory or little data has all shares at their full sizes.
 *
 * An option that the user has set fixes its share, whether that fits or not. */
#ifndef KV_SERVER_BUDGET_H
#define KV_SERVER_BUDGET_H

#include "kvsm/growth.h"
#include "types/config.h"
#include "types/shares.h"

enum { BUDGET_LOG_BYTES = 64 << 20 }; /* the full size of SHARE_LOG, if the log is on a disk */

struct budget {
  const struct config *config;
  bool is_in_memory;     /* the log and the snapshots are in memory, too */
  uint64_t memory_bytes; /* what the process may use; UINT64_MAX: there is no limit */
  struct share shares[SHARES];
  uint64_t copies_bytes; /* set by the owner: the old values that snapshots and backups keep at the moment */
  /* Open connections are closed above this size. Only the data lowers it, so no burst of other clients does. */
  uint64_t connections_kept_bytes;

  /* Only this module uses the following fields. */
  uint64_t system_bytes; /* the limit of the system, which can change while the node runs */
  uint64_t read_due_ms;  /* when to read it again */
  uint64_t trim_due_ms;
  bool has_warned;
};

const char *budget_share_text(enum share_name name);
/* Finds the limit, and divides it for a node without data. Keeps `config`. */
void budget_init(struct budget *budget, const struct config *config, bool is_in_memory);
/* Sets `max` of all shares. Call this in each turn, after setting `used`. */
void budget_update(struct budget *budget, struct data_size data, uint64_t now_ms);
/* Returns the limit for 2 M + S / 4, as in struct store_limits. */
uint64_t budget_for_data(const struct budget *budget, struct data_size data);

/* Returns the limit for a body. A follower must take each entry, so the weakest voter counts. `own` and `weakest` are
 * the results of budget_for_data at this node and at that voter. */
uint64_t budget_body_bytes(const struct budget *budget, uint64_t own, uint64_t weakest);
/* Returns how many messages with entries may be in flight to a member; at most `usual`. */
uint32_t budget_messages_in_flight(const struct budget *budget, uint32_t usual);

#endif
