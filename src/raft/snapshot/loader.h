/* Loads the keys of an installed snapshot from its file, so that a node never has two large states in memory.
 *
 * If the old state is large, the snapshot receiver checks the keys of a new snapshot, but does not keep them. So the
 * installed state is complete except for its keys. Then this module takes over:
 *
 * 1. The loop thread frees the old state, in time slices.
 * 2. A worker thread builds the whole state from the file.
 * 3. This state replaces the one without keys.
 *
 * Meanwhile, `lacks_keys` of the context is set: the node applies no entries, completes no reads, receives no other
 * snapshot, and is not ready. It still votes and stores entries. If the file is damaged, the node stops: the
 * leader sends no snapshot to a member that has acknowledged it. */
#ifndef KV_RAFT_SNAPSHOT_LOADER_H
#define KV_RAFT_SNAPSHOT_LOADER_H

#include "raft/snapshot/taker.h"

struct snapshot_loader {
  struct raft_work work; /* must be the first member */
  struct raft_context *context;
  const struct snapshot_taker *taker;

  /* The worker thread uses these members while `busy` is true. */
  bool busy;
  struct snapshot_mark mark;
  struct kvsm_restore *restore; /* the whole state; NULL: not built yet */
  enum status status;
  struct error err;
};

void snapshot_loader_init(struct snapshot_loader *loader, struct raft_context *context,
                          const struct snapshot_taker *taker);
void snapshot_loader_deinit(struct snapshot_loader *loader);
/* Returns true if the node's state is so large that it should be freed before the next state is built. */
bool snapshot_loader_is_needed(const struct snapshot_loader *loader);
/* Continues the loading if the state lacks its keys. Call this once per turn. */
void snapshot_loader_run(struct snapshot_loader *loader);

/* Builds the state of a stored snapshot. Returns owned in *out; kvsm_restore_finish will succeed. Blocks, and can run
 * on any thread. Returns STATUS_CLOSED soon after *stopping is set; `stopping` may be NULL. After STATUS_CORRUPT, `err`
 * says only what is wrong with the file. */
enum status snapshot_loader_read(struct snapshot_store *store, struct snapshot_mark mark, const atomic_bool *stopping,
                                 struct kvsm_restore **out, struct error *err);

#endif
