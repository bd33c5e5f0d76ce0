/* Finds the configuration of the cluster in the log. The configuration in force is the last `members` entry in the log,
 * committed or not. If the log has no such entry, the configuration in the newest snapshot is in force. */
#ifndef KV_RAFT_MEMBERS_CONFIGURATION_H
#define KV_RAFT_MEMBERS_CONFIGURATION_H

#include "raft/base/context.h"

/* A copy of the client_id and the seq of a request. */
struct client_request {
  uint8_t client_id[CLIENT_ID_BYTES_MAX];
  size_t client_id_bytes; /* length of `client_id`; 0: the request is not deduplicated */
  uint64_t seq;
  uint64_t token;
  struct fingerprint fingerprint; /* client_request_make leaves it empty */
};
/* Copies the client_id and the seq. The copy is empty unless the request has both a valid client_id and a seq. */
struct client_request client_request_make(struct bytes client_id, uint64_t seq, uint64_t token);

struct configuration {
  struct raft_context *context;
  struct members in_force;       /* the configuration in force; cluster 0: there is none yet */
  struct members before;         /* the configuration before it, unless `index` was applied at the start */
  uint64_t index;                /* index of the entry with this configuration, even if the log no longer has it */
  struct client_request request; /* the client request that caused the last appended configuration */
  bool changed;                  /* the core does not have the newest configuration yet */
};

/* Finds out which configuration is in force. Call this at the start, and after a snapshot has replaced the state. */
void configuration_reset(struct configuration *configuration);
void configuration_appended(struct configuration *configuration, uint64_t index, struct bytes encoded);
void configuration_cut(struct configuration *configuration, uint64_t index);
bool configuration_is_founded(const struct raft_context *context); /* returns whether the log belongs to a cluster */
uint64_t configuration_grown_from(const struct configuration *configuration); /* returns raft_members.grown_from */

#endif
