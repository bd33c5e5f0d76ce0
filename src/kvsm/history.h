/* The latest changes of the keys, for clients that watch keys. The state machine records what each command has
 * changed. When the history is full, the oldest records are removed. If the changes of a single command do not fit,
 * they are not recorded, and an empty history starts after this command.
 *
 * The history also has the PREVIOUS entry that each change has replaced. These entries have their own memory of the same
 * size, so that a deletion of large values does not push out the changes that watchers need.
 *
 * Only the thread that applies commands may use a history. Returned bytes are borrowed until the next command is
 * applied, or the history is resized. */
#ifndef KV_KVSM_HISTORY_H
#define KV_KVSM_HISTORY_H

#include "types/entry.h"

struct history;
struct kvmap;
struct ring;

enum { CHANGE_WORK_BYTES = 16 }; /* the cost of passing a change, as a number of bytes copied */

enum change_kind { CHANGE_PUT, CHANGE_DELETE, CHANGE_EXPIRE /* the lease or session has expired */ };

struct change {
  enum change_kind kind;
  uint64_t created; /* CHANGE_PUT: the log index at which the key was created */
  uint64_t writes;  /* CHANGE_PUT: this and `lease` are as in struct key_versions */
  uint64_t lease;
  struct bytes key;
  struct bytes value;
  uint64_t previous_at; /* set by change_next, for history_previous; 0: the key did not exist */
};

/* All changes of one command, in the order in which they were made. */
struct history_record {
  uint64_t index;
  struct bytes changes; /* the encoded changes; read them with change_next */
};

struct history *history_create(uint64_t bytes_max); /* returns owned */
void history_destroy(struct history *history);
void history_resize(struct history *history, uint64_t bytes_max); /* removes the oldest records that exceed the size */

/* ---- for the state machine ---- */

/* Adds a change of the command that is being applied. `previous` is NULL if the key did not exist. */
void history_add(struct history *history, const struct change *change, const struct entry *previous);
/* Makes the changes of the command at `index` visible to readers. Call this after the command was applied. */
void history_commit(struct history *history, uint64_t index);
/* Starts an empty history after `last_change`. Call this after a snapshot at `index` has replaced the state, because
 * a snapshot does not contain the changes that led to it. Takes `deletions`, the result of deletions_copy. */
void history_restart(struct history *history, uint64_t last_change, uint64_t index, struct kvmap *deletions);

/* ---- for kvsm/history_copy.c ---- */

struct ring *history_ring(struct history *history, bool of_previous); /* borrowed */
/* The previous entries of the commands up to this index lack their details (types/entry.h); 0: none does. */
uint64_t history_details_start(const struct history *history);
void history_set_details_start(struct history *history, uint64_t index);
/* Prepares history_skip for the records that were copied into the rings of an empty history. */
void history_fill_filter(struct history *history);
/* Notes that the history starts at a snapshot with these deletions. Takes `deletions`. */
void history_set_deletions(struct history *history, struct kvmap *deletions);

/* ---- for readers ---- */

uint64_t history_last(const struct history *history); /* the last applied index */
/* Returns the index after which the history has all changes. Earlier changes can be missing. */
uint64_t history_start(const struct history *history);
/* Returns the deletions of the snapshot at which the history starts, borrowed; NULL: it starts at no snapshot. */
const struct kvmap *history_deletions_at_start(const struct history *history);
/* Returns the first index for a reader that has to start anew. The next writes remove the oldest records of a full
 * history, so the index leaves out a quarter of it. */
uint64_t history_lasting_index(const struct history *history, bool needs_previous);
/* Returns the index after which the history also has all previous entries. All keys can be read as they were then. */
uint64_t history_past_start(const struct history *history);
uint64_t history_bytes(const struct history *history); /* of the changes */
uint64_t history_previous_bytes(const struct history *history);
/* Returns the number of the first record after `index`. Records have consecutive numbers. */
uint64_t history_find(const struct history *history, uint64_t index);
/* Finds a record by its number. Returns false if there is no record with this number yet. */
bool history_read(const struct history *history, uint64_t number, struct history_record *out);
/* Removes the first change from `changes`, and returns it in `out`. Returns false if `changes` is empty. */
bool change_next(struct bytes *changes, struct change *out);
/* Finds the entry that a change of the command at `index` has replaced. Its versions are 0 if the key did not exist.
 * Returns false if the history no longer has the entry. */
bool history_previous(const struct history *history, uint64_t index, const struct change *change, struct entry *out);

/* A position between two changes. It is valid while `passed` is not less than history_start. */
struct history_cursor {
  uint64_t passed; /* all changes up to this index are behind the cursor */
  uint64_t index;  /* the index of the change that history_next has returned */
  uint64_t number; /* the record of the next change */
  size_t at;       /* its offset in this record */
};
/* `after` may be greater than history_last; the cursor then skips the coming changes up to this index. */
struct history_cursor history_seek(const struct history *history, uint64_t after);
/* Returns the position before a change, which must exist. `number` and `at` are as in the cursor. */
struct history_cursor history_seek_change(const struct history *history, uint64_t number, size_t at);
/* Returns the next change, unless there is none up to the index `until`. */
bool history_next(const struct history *history, struct history_cursor *cursor, uint64_t until, struct change *out);
/* Moves a cursor over changes that have none of these names (kvsm/key_filter.h). Returns whether it has moved. Call this
 * after history_next has returned a change. Adds its cost to *work_bytes. */
bool history_skip(const struct history *history, const uint64_t *names, size_t count, struct history_cursor *cursor,
                  size_t *work_bytes);

#endif
