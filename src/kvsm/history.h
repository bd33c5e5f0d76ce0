/* The latest changes of the keys, for clients that watch keys. The state machine records what each command has
 * changed. When the history is full, the oldest records are removed. If the changes of a single command do not fit,
 * they are not recorded, and an empty history starts after this command.
 *
 * Only the thread that applies commands may use a history. Returned bytes are borrowed until the next command is
 * applied. */
#ifndef KV_KVSM_HISTORY_H
#define KV_KVSM_HISTORY_H

#include "base/bytes.h"

struct history;

enum change_kind { CHANGE_PUT, CHANGE_DELETE, CHANGE_EXPIRE /* the lease or session has expired */ };

struct change {
  enum change_kind kind;
  uint64_t created; /* CHANGE_PUT: the log index at which the key was created */
  struct bytes key;
  struct bytes value;
};

/* All changes of one command, in the order in which they were made. */
struct history_record {
  uint64_t index;
  struct bytes changes; /* the encoded changes; read them with change_next */
};

struct history *history_create(uint64_t bytes_max); /* returns owned */
void history_destroy(struct history *history);

/* ---- for the state machine ---- */

/* Adds a change of the command that is being applied. */
void history_add(struct history *history, const struct change *change);
/* Makes the changes of the command at `index` visible to readers. Call this after the command was applied. */
void history_commit(struct history *history, uint64_t index);
/* Starts an empty history after `index`. Call this after a snapshot at this index has replaced the state, because a
 * snapshot does not contain the changes that led to it. */
void history_restart(struct history *history, uint64_t index);

/* ---- for readers ---- */

uint64_t history_last(const struct history *history); /* the last applied index */
/* Returns the index after which the history has all changes. Earlier changes can be missing. */
uint64_t history_start(const struct history *history);
uint64_t history_bytes(const struct history *history);
/* Returns the number of the first record after `index`. Records have consecutive numbers. */
uint64_t history_find(const struct history *history, uint64_t index);
/* Finds a record by its number. Returns false if there is no record with this number yet. */
bool history_get(const struct history *history, uint64_t number, struct history_record *out);
/* Removes the first change from `changes`, and returns it in `out`. Returns false if `changes` is empty. */
bool change_next(struct bytes *changes, struct change *out);

#endif
