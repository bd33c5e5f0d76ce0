#include "server/restore.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "base/advice.h"
#include "base/check.h"
#include "base/machine.h"
#include "kvsm/kvsm_check.h"
#include "raft/storage/snapshot_files.h"
#include "raft/storage/wal_scan.h"
#include "server/backup_file.h"
#include "server/datadir.h"

enum { READ_BYTES = 1 << 18, FIRST_TERM = 1, SMALL_TICK_US = 8 };

/* The shortest jump for a source that is ahead of the clock. No cluster writes this many entries after a backup. */
#define INDEX_STEP RESTORED_INDEX_MIN
/* The highest index at which a new cluster begins. An index is also the number of a lease, so it must stay below the
 * other lease numbers. This also keeps it below 2^53, so that a double represents it exactly. */
#define INDEX_MAX (LEASE_FURTHER - 100 * INDEX_STEP)

/* ---- reading a snapshot of a data directory ---- */

enum status restore_read_snapshot(struct disk *disk, const char *name, bool only_checks, struct kvsm *sm,
                                  uint64_t *bytes, struct error *err) {
  struct disk_file *file;
  enum status status = disk->ops->open(disk, name, DISK_OPEN_READ, &file, err);
  if (status != STATUS_OK) return status;
  struct kvsm_restore *restore = kvsm_restore_begin();
  kvsm_restore_allow_version_1(restore);
  if (only_checks) kvsm_restore_only_check(restore);
  uint8_t *piece = xmalloc(READ_BYTES);
  status = disk->ops->size(disk, file, bytes, err);
  size_t got = READ_BYTES;
  for (uint64_t offset = 0; status == STATUS_OK && got == READ_BYTES; offset += got) {
    status = disk->ops->read(disk, file, offset, piece, READ_BYTES, &got, err);
    if (status == STATUS_OK) status = kvsm_restore_feed(restore, bytes_make(piece, got), err);
  }
  free(piece);
  disk->ops->close(disk, file);
  if (status == STATUS_OK) return kvsm_restore_finish(restore, sm, err);
  kvsm_restore_abort(restore);
  return status;
}

/* ---- reading a data directory ----
 *
 * A record of the log can replace entries of earlier records. So the log is read twice. For each record, the first
 * scan notes the first index that the record replaces. The second scan applies only the entries that no later record
 * replaces. */

struct survivor {
  struct disk *disk;
  struct kvsm *sm;
  struct snapshot_mark newest; /* the newest snapshot in the directory; index 0: none */
  char newest_name[DISK_NAME_BYTES_MAX + 1];
  bool is_ambiguous;  /* two snapshots have the highest index, but different terms */
  bool is_format_1;   /* the log has version 1, which stores no members */
  bool follows;       /* the log continues the newest snapshot */
  struct buffer ends; /* one uint64_t index per record that changes the entries: see note_record and find_ends */
  size_t record;      /* position of the next record in `ends` */
  uint64_t applied;   /* number of applied entries */
  enum status status;
  struct error *err;
};

static void find_newest(void *context, const char *name) {
  struct survivor *survivor = context;
  struct snapshot_mark mark;
  if (snapshot_name_parse(name, &mark) != SNAPSHOT_FILE_WHOLE || mark.index < survivor->newest.index) return;
  survivor->is_ambiguous = mark.index == survivor->newest.index;
  survivor->newest = mark;
  snprintf(survivor->newest_name, sizeof survivor->newest_name, SNAPSHOT_DIRECTORY "/%s", name);
}

static uint64_t *end_of(struct survivor *survivor, size_t record) {
  return (uint64_t *)(void *)survivor->ends.data + record;
}

static void note_head(void *context, const struct wal_name *file, uint64_t file_bytes, const struct wal_head *head) {
  struct survivor *survivor = context;
  (void)file;
  (void)file_bytes;
  survivor->is_format_1 = head->version == 1;
}

/* Appends the first index that this record replaces to survivor->ends. */
static void note_record(void *context, uint64_t sequence, uint64_t offset, const struct wal_record *record,
                        const struct wal_state *state) {
  struct survivor *survivor = context;
  uint64_t first = record->type == WAL_RESET ? 0 : record->index;
  (void)sequence;
  (void)offset;
  (void)state;
  if (record->type == WAL_ENTRIES || record->type == WAL_RESET) buffer_append(&survivor->ends, &first, sizeof first);
}

/* Sets each element of survivor->ends to the lowest index that a later record replaces. The entries of the element's
 * record are valid only below this index. */
static void find_ends(struct survivor *survivor) {
  uint64_t end = UINT64_MAX;
  for (size_t i = survivor->ends.len / sizeof end; i > 0; i--) {
    uint64_t first = *end_of(survivor, i - 1);
    *end_of(survivor, i - 1) = end;
    if (first < end) end = first;
  }
}

static enum status apply_entry(struct survivor *survivor, const struct log_entry *entry) {
  struct command command;
  if (entry->command.len == 0) {
    kvsm_apply_noop(survivor->sm, entry->index);
  } else {
    enum status status = command_decode(entry->command, &command);
    if (status == STATUS_UNSUPPORTED) {
      char why[COMMAND_REASON_MAX];
      command_explain_unsupported(entry->command, COMMAND_LEVEL, why);
      return error_set(survivor->err, status, "%s", why);
    }
    CHECK(status == STATUS_OK); /* the command was checked before it entered the log */
    kvsm_apply(survivor->sm, entry->index, &command);
  }
  survivor->applied++;
  return STATUS_OK;
}

static void apply_record(void *context, uint64_t sequence, uint64_t offset, const struct wal_record *record,
                         const struct wal_state *state) {
  struct survivor *survivor = context;
  const struct snapshot_mark *newest = &survivor->newest;
  (void)sequence;
  (void)offset;
  (void)state;
  if (record->type != WAL_ENTRIES && record->type != WAL_RESET) return;
  uint64_t end = *end_of(survivor, survivor->record++);
  struct bytes entries = record->entries;
  struct log_entry entry = {.index = record->index};
  if (record->type != WAL_ENTRIES) return;
  for (; entry.index < end && log_entry_next(&entries, &entry); entry.index++) {
    if (entry.index == newest->index) survivor->follows = entry.term == newest->term;
    if (entry.index > newest->index && survivor->follows && survivor->status == STATUS_OK)
      survivor->status = apply_entry(survivor, &entry);
  }
}

static enum status scan(struct survivor *survivor, const struct wal_visitor *visitor, struct snapshot_mark *recorded) {
  struct wal_scan scan;
  enum status status = wal_scan_run(survivor->disk, visitor, &scan, survivor->err);
  *recorded = (struct snapshot_mark){scan.end.state.snapshot_index, scan.end.state.snapshot_term};
  if (status == STATUS_CORRUPT)
    error_set(survivor->err, status,
              "%s at offset %" PRIu64
              ": %s; use the directory of another node, or restore %s, which lacks the newest writes",
              scan.file.text, scan.offset, scan.what,
              scan.contradicts_end ? "a copy of the directory without " WAL_END_NAME
                                   : "a snapshot from " SNAPSHOT_DIRECTORY "/");
  wal_scan_deinit(&scan);
  return status;
}

/* Loads the newest snapshot and applies the log after it, by the rules of raft/snapshot/restart.c. Unlike a starting
 * node, this function also applies entries that might be uncommitted. */
static enum status read_survivor(struct survivor *survivor, uint64_t *bytes) {
  struct disk *disk = survivor->disk;
  const struct wal_visitor noting = {
      .context = survivor, .reads_version_1 = true, .head = note_head, .record = note_record};
  const struct wal_visitor applying = {.context = survivor, .reads_version_1 = true, .record = apply_record};
  const struct snapshot_mark *newest = &survivor->newest;
  struct snapshot_mark recorded;
  enum status status = disk->ops->list(disk, SNAPSHOT_DIRECTORY, find_newest, survivor, survivor->err);
  bool has_snapshots = status != STATUS_NOT_FOUND; /* a log that needs no snapshot is enough, as it is for a node */
  if (status == STATUS_OK || !has_snapshots) status = scan(survivor, &noting, &recorded);
  if (status == STATUS_NOT_FOUND && !has_snapshots)
    return error_set(survivor->err, STATUS_INVALID, "expected a data directory, or a backup file");
  if (status != STATUS_OK) return status;
  survivor->follows = newest->index == recorded.index;
  if (survivor->is_ambiguous || newest->index < recorded.index || (survivor->follows && newest->term != recorded.term))
    return error_set(survivor->err, STATUS_CORRUPT,
                     SNAPSHOT_DIRECTORY
                     ": the log needs the snapshot of index %" PRIu64 ", term %" PRIu64
                     ", but this snapshot is missing, or two snapshots have the same index; use the directory of "
                     "another node, or a backup",
                     recorded.index, recorded.term);
  if (newest->index > 0) {
    struct error why;
    status = restore_read_snapshot(disk, survivor->newest_name, false, survivor->sm, bytes, &why);
    if (status != STATUS_OK) return error_set(survivor->err, status, "%s: %s", survivor->newest_name, why.text);
  }
  find_ends(survivor);
  status = scan(survivor, &applying, &recorded);
  if (status == STATUS_OK && survivor->status == STATUS_OK && newest->index + survivor->applied == 0 &&
      !survivor->is_format_1)
    return error_set(survivor->err, STATUS_INVALID,
                     "there is no data to restore, because the node never belonged to a cluster; use the directory of "
                     "another node, or a backup");
  return status == STATUS_OK ? survivor->status : status;
}

/* Reads `source`, a file or a directory, into `sm`. */
static enum status read_source(const char *source, struct kvsm *sm, struct restore_report *report, struct error *err) {
  struct stat about = {0};
  if (strcmp(source, "-") != 0 && stat(source, &about) != 0 && errno != ENOENT)
    return error_set(err, STATUS_IO, "stat: %s", errno_text(errno).text);
  if (S_ISDIR(about.st_mode)) {
    struct survivor survivor = {.sm = sm, .err = err};
    enum status status = io_disk_open(source, IO_DISK_EXISTING, &survivor.disk, err);
    if (status != STATUS_OK) return status;
    struct error why;
    status = io_disk_lock_to_read(survivor.disk, &why);
    if (status == STATUS_INVALID)
      error_set(err, status, "%s; stop that node first", why.text);
    else if (status != STATUS_OK)
      *err = why;
    if (status == STATUS_OK) status = read_survivor(&survivor, &report->source_bytes);
    report->log_entries = survivor.applied;
    buffer_deinit(&survivor.ends);
    io_disk_close(survivor.disk);
    return status;
  }
  return backup_file_read(source, sm, &report->source_bytes, err);
}

/* ---- writing the new directory ---- */

/* Returns at least INDEX_STEP. */
static uint64_t ticks_of(uint64_t now_us, bool is_small) {
  return INDEX_STEP + (now_us - RESTORE_EPOCH_US - INDEX_STEP) / (is_small ? SMALL_TICK_US : 1);
}

/* Sets *index to the index of the new cluster, as restore.h explains. `clock` comes from ticks_of. */
static enum status choose_index(struct restore_report *report, uint64_t clock, uint64_t *index, struct error *err) {
  report->is_ahead = report->source_index + 1 >= clock;
  /* The rounding gives an older and a newer backup of one cluster the same base. */
  *index = report->is_ahead ? report->source_index - report->source_index % INDEX_STEP + INDEX_STEP + clock : clock;
  if (*index <= INDEX_MAX) return STATUS_OK;
  return error_set(err, STATUS_INVALID,
                   "the last index, %" PRIu64 ", is too high for a restore, because indices must stay below 2^52; copy "
                   "the keys to a new cluster instead",
                   report->source_index);
}

/* The number of a new token comes from the index of the list of tokens. So the list gets a new index; otherwise the
 * next token would get the number of a token that was created after the backup. */
static void renew_tokens(struct kvsm *sm, uint64_t index) {
  struct buffer list = {0};
  struct condition current = {CONDITION_MODIFIED, kvsm_tokens(sm, 0, &list)};
  struct command command = {.op = OP_TOKENS, .condition = current, .value = buffer_view(&list)};
  struct apply_result result = kvsm_apply(sm, index, &command);
  CHECK(result.ok);
  buffer_deinit(&list);
}

/* Makes this node the only member of a new cluster. */
static void found_cluster(struct kvsm *sm, const struct config *config, uint64_t number, uint64_t index,
                          bool is_small) {
  struct members members = {.cluster = cluster_id_make(machine_random(), is_small)};
  struct buffer encoded = {0};
  members_put(&members, &(struct member){.at = config->self, .number = number, .role = MEMBER_VOTER});
  members_encode(&members, &encoded);
  kvsm_apply(sm, index, &(struct command){.op = OP_MEMBERS, .value = buffer_view(&encoded)});
  buffer_deinit(&encoded);
}

struct output {
  struct snapshot_store *store;
  struct snapshot_writer *writer;
  struct error *err;
};

static enum status write_chunk(void *context, struct bytes chunk) {
  struct output *output = context;
  return output->store->ops->write(output->store, output->writer, chunk, output->err);
}

static enum status write_snapshot(struct disk *disk, struct kvsm *sm, uint64_t bytes, struct error *err) {
  struct snapshot_files *files;
  enum status status = snapshot_files_open(disk, &files, err);
  if (status != STATUS_OK) return status;
  if (machine_current() == NULL) snapshot_files_sync_behind(files); /* a simulated machine has no threads */
  struct snapshot_store *store = snapshot_files_base(files);
  struct output output = {.store = store, .err = err};
  struct kvsm_snapshot *snapshot = kvsm_snapshot_take(sm);
  struct snapshot_mark mark = {kvsm_snapshot_index(snapshot), FIRST_TERM};
  status = store->ops->create(store, bytes, &output.writer, err);
  if (status == STATUS_OK) {
    status = kvsm_snapshot_write(snapshot, write_chunk, &output);
    if (status == STATUS_OK)
      status = store->ops->publish(store, output.writer, mark, err);
    else
      store->ops->discard(store, output.writer);
  }
  kvsm_snapshot_release(sm, snapshot);
  snapshot_files_close(files);
  return status;
}

static void note_name(void *context, const char *name) {
  buffer_append(context, name, strlen(name) + 1);
}

/* Creates snap/, or removes the snapshots that an interrupted restore has left there. */
static enum status reset_snapshot_directory(struct disk *disk, struct error *err) {
  struct buffer names = {0};
  enum status status = disk->ops->make_directory(disk, SNAPSHOT_DIRECTORY, err);
  if (status == STATUS_OK) status = disk->ops->sync_directory(disk, ".", err);
  if (status == STATUS_OK) status = disk->ops->list(disk, SNAPSHOT_DIRECTORY, note_name, &names, err);
  for (size_t at = 0; status == STATUS_OK && at < names.len;) {
    const char *found = (const char *)names.data + at;
    char name[sizeof SNAPSHOT_DIRECTORY + DISK_NAME_BYTES_MAX + 1];
    snprintf(name, sizeof name, SNAPSHOT_DIRECTORY "/%s", found);
    status = disk->ops->remove(disk, name, err);
    at += strlen(found) + 1;
  }
  buffer_deinit(&names);
  return status;
}

/* Prepends `path` to the error message, and returns `status`. A long path loses its beginning. */
static enum status prefix_error(enum status status, const char *path, struct error *err) {
  struct error why = *err;
  size_t cut = strlen(path) > ADVICE_CAUSE_BYTES_MAX ? strlen(path) - ADVICE_CAUSE_BYTES_MAX : 0;
  return error_set(err, status, "%s%s: %s", cut > 0 ? "..." : "", path + cut, why.text);
}

enum status restore_prepare(struct disk *disk, const struct config *config, uint64_t number, struct error *err) {
  enum status status = reset_snapshot_directory(disk, err);
  return status == STATUS_OK ? datadir_begin_restore(disk, config, number, err) : status;
}

enum status restore_write(struct disk *disk, const struct config *config, uint64_t number, struct kvsm *sm,
                          struct restore_clock clock, struct restore_report *report, struct error *err) {
  struct members members = {0};
  uint64_t index;
  kvsm_stats(sm, &report->stats);
  report->source_index = report->stats.last_applied;
  kvsm_members(sm, &members);
  bool was_small = cluster_id_has_small_indices(members.cluster);
  bool is_small = clock.indices == RESTORE_LIKE_SOURCE ? was_small : clock.indices == RESTORE_SMALL;
  enum status status = choose_index(report, ticks_of(clock.now_us, is_small), &index, err);
  if (status != STATUS_OK) return status;
  if (is_small && !was_small && report->is_ahead)
    return error_set(err, STATUS_INVALID,
                     "the last index, %" PRIu64 ", is too high for --revisions small, because indices must not go "
                     "back; restore without this option, or copy the keys to a new cluster",
                     report->source_index);
  if (report->is_ahead && clock.may_be_behind)
    return error_set(err, STATUS_INVALID,
                     "the last index is newer than the clock of this machine, so indices and fencing tokens could go "
                     "back; correct the clock, or if that of an earlier restore was ahead, pass --trust-clock");
  renew_tokens(sm, index - 1);
  found_cluster(sm, config, number, index, is_small);
  kvsm_restart_change_indices(sm);
  kvsm_stats(sm, &report->stats);
  kvsm_members(sm, &members);
  report->cluster = members.cluster;
  return write_snapshot(disk, sm, report->source_bytes, err);
}

static enum status note_source(struct disk *disk, const char *source, struct kvsm *sm, struct error *err) {
  struct kvsm_stats stats;
  kvsm_stats(sm, &stats);
  char *absolute = realpath(source, NULL); /* NULL for a pipe */
  enum status status = datadir_note_source(disk, absolute != NULL ? absolute : source, stats.last_applied, err);
  free(absolute);
  return status;
}

enum status restore_run(const struct config *config, struct restore_source source, struct restore_clock clock,
                        struct restore_report *report, struct error *err) {
  struct disk *disk;
  *report = (struct restore_report){0};
  if (clock.now_us < RESTORE_EPOCH_US + INDEX_STEP || clock.now_us > RESTORE_EPOCH_US + INDEX_MAX)
    return error_set(err, STATUS_INVALID,
                     "the clock of this machine is wrong; set the date and time, because a restore derives the index "
                     "of the new cluster from them");
  enum status status = datadir_open(config, DATADIR_FOR_RESTORE, NULL, &disk, err);
  if (status != STATUS_OK) return prefix_error(status, config->data, err);
  uint64_t number = machine_random();
  struct kvsm *sm = kvsm_create();
  const char *failing = config->data;
  status = restore_prepare(disk, config, number, err);
  if (status == STATUS_OK) {
    status = read_source(source.path, sm, report, err);
    if (status == STATUS_OK) status = note_source(disk, source.name, sm, err);
    if (status == STATUS_OK) status = restore_write(disk, config, number, sm, clock, report, err);
    io_disk_give_to_owner(disk); /* before the end, because only an unfinished restore can be repeated */
    if (status == STATUS_OK) status = datadir_end_restore(disk, err);
    if (report->cluster == 0) failing = source.name; /* nothing was written yet */
  }
  kvsm_destroy(sm);
  io_disk_close(disk);
  return status == STATUS_OK ? status : prefix_error(status, failing, err);
}
