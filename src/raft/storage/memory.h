/* The storage of a node that runs with `--memory`: all data is lost when the process ends. Any thread may use it. */
#ifndef KV_RAFT_STORAGE_MEMORY_H
#define KV_RAFT_STORAGE_MEMORY_H

#include "raft/storage/storage.h"

struct mem_storage;
struct mem_snapshots;

struct mem_storage *mem_storage_create(void); /* returns owned */
void mem_storage_destroy(struct mem_storage *storage);
struct raft_storage *mem_storage_base(struct mem_storage *storage);
/* Sets *number to the number of the newest sync, and *last_index to the last index of the log when this sync was
 * requested. Returns false if there was no sync since the last call. */
bool mem_storage_take_completed(struct mem_storage *storage, uint64_t *number, uint64_t *last_index);

/* A snapshot store that keeps only the newest snapshot, in memory. */
struct mem_snapshots *mem_snapshots_create(void);            /* returns owned */
void mem_snapshots_destroy(struct mem_snapshots *snapshots); /* close all readers and writers first */
struct snapshot_store *mem_snapshots_base(struct mem_snapshots *snapshots);

#endif
