/* The operations of the simulated disk. Each call is counted, and added to the trace if there is one. A call fails if
 * the fault set by simdisk_fail applies to it. This file manages the names; simdisk_file.h manages the content of
 * files. A mutex allows several threads to share the disk. */
#include "lab/sim/disk/simdisk.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/check.h"
#include "lab/sim/disk/simdisk_file.h"

enum { CAPACITY_MIN = 8 };

/* ---- names ----
 *
 * `seen` contains the names that callers see, `durable` the names that are on the disk. `changes` are the differences
 * between the two. A sync of a directory makes its changes durable. The root directory is "."; it always exists. */

struct simname {
  struct simfile *file;
  char name[DISK_NAME_BYTES_MAX + 1];
};

struct simname_table {
  struct simname *entries; /* the names and their files, unordered; owned */
  size_t count;
  size_t capacity;
};

enum change_kind { CHANGE_ADD, CHANGE_RENAME, CHANGE_REMOVE };

struct simname_change {
  enum change_kind kind;
  struct simfile *file; /* CHANGE_ADD: the added file; holds one reference */
  char name[DISK_NAME_BYTES_MAX + 1];
  char to[DISK_NAME_BYTES_MAX + 1]; /* CHANGE_RENAME */
};

struct simnames {
  struct simname_table seen;
  struct simname_table durable;
  struct simname_change *changes; /* owned, in order */
  size_t changes_count;
  size_t changes_capacity;
};

static void copy_name(char to[DISK_NAME_BYTES_MAX + 1], const char *name) {
  size_t len = strlen(name);
  CHECK(len <= DISK_NAME_BYTES_MAX);
  memmove(to, name, len + 1); /* `to` and `name` can overlap */
}

/* Sets `parent` to the directory of `name`; "." is the root. */
static void simnames_parent(const char *name, char parent[DISK_NAME_BYTES_MAX + 1]) {
  const char *slash = strrchr(name, '/');
  copy_name(parent, slash == NULL ? "." : name);
  if (slash != NULL) parent[slash - name] = '\0';
}

/* Returns true if `name` is directly in `directory`. Sets *base to the last part of `name`. */
static bool simnames_in(const char *name, const char *directory, const char **base) {
  const char *slash = strrchr(name, '/');
  *base = slash == NULL ? name : slash + 1;
  if (slash == NULL) return strcmp(directory, ".") == 0;
  size_t len = (size_t)(slash - name);
  return strlen(directory) == len && memcmp(name, directory, len) == 0;
}

static struct simname *table_find(const struct simname_table *table, const char *name) {
  for (size_t i = 0; i < table->count; i++) {
    if (strcmp(table->entries[i].name, name) == 0) return &table->entries[i];
  }
  return NULL;
}

static void table_remove(struct simname_table *table, const char *name) {
  struct simname *entry = table_find(table, name);
  if (entry == NULL) return;
  simfile_drop(entry->file);
  *entry = table->entries[--table->count];
}

static void table_add(struct simname_table *table, const char *name, struct simfile *file) {
  if (table->count == table->capacity) {
    table->capacity = table->capacity == 0 ? CAPACITY_MIN : 2 * table->capacity;
    table->entries = xrealloc(table->entries, table->capacity * sizeof *table->entries);
  }
  struct simname *entry = &table->entries[table->count++];
  copy_name(entry->name, name);
  entry->file = file;
  simfile_keep(file);
}

static void table_rename(struct simname_table *table, const char *from, const char *to) {
  table_remove(table, to);
  struct simname *entry = table_find(table, from);
  CHECK(entry != NULL); /* changes become durable in order, so `from` exists */
  copy_name(entry->name, to);
}

static void table_clear(struct simname_table *table) {
  for (size_t i = 0; i < table->count; i++)
    simfile_drop(table->entries[i].file);
  table->count = 0;
}

static void table_deinit(struct simname_table *table) {
  table_clear(table);
  free(table->entries);
  *table = (struct simname_table){0};
}

static void apply(struct simname_table *table, const struct simname_change *change) {
  switch (change->kind) {
  case CHANGE_ADD:
    table_add(table, change->name, change->file);
    break;
  case CHANGE_RENAME:
    table_rename(table, change->name, change->to);
    break;
  case CHANGE_REMOVE:
    table_remove(table, change->name);
    break;
  }
}

static void add_change(struct simnames *names, enum change_kind kind, const char *name, const char *to,
                       struct simfile *file) {
  if (names->changes_count == names->changes_capacity) {
    names->changes_capacity = names->changes_capacity == 0 ? CAPACITY_MIN : 2 * names->changes_capacity;
    names->changes = xrealloc(names->changes, names->changes_capacity * sizeof *names->changes);
  }
  struct simname_change *change = &names->changes[names->changes_count++];
  change->kind = kind;
  copy_name(change->name, name);
  copy_name(change->to, to);
  change->file = file;
  if (file != NULL) simfile_keep(file);
  apply(&names->seen, change);
}

static void drop_change(const struct simname_change *change) {
  if (change->file != NULL) simfile_drop(change->file);
}

/* Makes the first `count` changes of the directory durable. Its other changes stay pending if `keep_others` is true,
 * and are lost if it is false. */
static void settle(struct simnames *names, const char *directory, size_t count, bool keep_others) {
  size_t left = 0;
  const char *base;
  for (size_t i = 0; i < names->changes_count; i++) {
    const struct simname_change *change = &names->changes[i];
    bool here = simnames_in(change->name, directory, &base), durable = here && count > 0;
    if (durable) {
      apply(&names->durable, change);
      count--;
    }
    if (durable || (here && !keep_others)) {
      drop_change(change);
    } else {
      if (left < i) names->changes[left] = *change;
      left++;
    }
  }
  names->changes_count = left;
}

static size_t changes_in(const struct simnames *names, const char *directory) {
  size_t count = 0;
  const char *base;
  for (size_t i = 0; i < names->changes_count; i++)
    count += simnames_in(names->changes[i].name, directory, &base) ? 1 : 0;
  return count;
}

static void forget_changes(struct simnames *names) {
  for (size_t i = 0; i < names->changes_count; i++)
    drop_change(&names->changes[i]);
  names->changes_count = 0;
}

static void simnames_deinit(struct simnames *names) {
  forget_changes(names);
  free(names->changes);
  table_deinit(&names->seen);
  table_deinit(&names->durable);
  *names = (struct simnames){0};
}

static void copy_table(struct simname_table *to, const struct simname_table *from) {
  for (size_t i = 0; i < from->count; i++)
    table_add(to, from->entries[i].name, from->entries[i].file);
}

static void simnames_clone(struct simnames *names, const struct simnames *from) {
  for (size_t i = 0; i < from->seen.count; i++) {
    struct simfile *file = simfile_clone(from->seen.entries[i].file);
    table_add(&names->seen, from->seen.entries[i].name, file);
    simfile_drop(file);
  }
  copy_table(&names->durable, &names->seen);
}

static struct simfile *simnames_find(const struct simnames *names, const char *name) {
  struct simname *entry = table_find(&names->seen, name);
  return entry == NULL ? NULL : entry->file;
}

static bool simnames_is_directory(const struct simnames *names, const char *name) {
  if (strcmp(name, ".") == 0) return true;
  struct simfile *file = simnames_find(names, name);
  return file != NULL && simfile_is_directory(file);
}

/* Removes one name whose directory does not exist. Returns false if there is no such name. */
static bool drop_lost(struct simname_table *table) {
  char parent[DISK_NAME_BYTES_MAX + 1];
  for (size_t i = 0; i < table->count; i++) {
    simnames_parent(table->entries[i].name, parent);
    if (strcmp(parent, ".") == 0 || table_find(table, parent) != NULL) continue;
    table_remove(table, table->entries[i].name);
    return true;
  }
  return false;
}

static void simnames_crash(struct simnames *names, struct prng *prng) {
  char directory[DISK_NAME_BYTES_MAX + 1];
  while (names->changes_count > 0) {
    simnames_parent(names->changes[0].name, directory);
    settle(names, directory, (size_t)prng_below(prng, changes_in(names, directory) + 1), false);
  }
  while (drop_lost(&names->durable))
    continue;
  table_clear(&names->seen);
  copy_table(&names->seen, &names->durable);
}

struct disk_file {
  struct simfile *content; /* the file's content; holds one reference; NULL after a crash */
  bool writable;
  bool overfull; /* a write did not fit on a copy-on-write disk, so the next sync fails */
  struct disk_file *next;
  char name[DISK_NAME_BYTES_MAX + 1];
};

struct simdisk {
  struct disk base;
  pthread_mutex_t lock;
  struct simnames names;
  struct disk_file *open; /* the open files, borrowed: their owners close them */
  struct prng prng;
  struct simdisk_config config;
  struct simdisk_fault fault;
  bool faulty;
  bool failed; /* a call has failed because of `fault` */
  uint64_t calls[SIMDISK_CALLS + 1];
  bool tracing;
  struct buffer trace;
};

const char *simdisk_call_name(enum simdisk_call call) {
  static const char *const names[] = {"open",           "create",   "read",      "write",  "sync",
                                      "size",           "truncate", "rename",    "remove", "make_directory",
                                      "sync_directory", "list",     "free_bytes"};
  CHECK(call < SIMDISK_CALLS);
  return names[call];
}

static struct simdisk *simdisk_of(struct disk *disk) {
  return (struct simdisk *)disk; /* `base` is the first member */
}

struct call {
  struct simdisk *disk;
  enum simdisk_call kind;
  struct error *err;
  const char *name;
  const char *to; /* the new name of a rename; otherwise NULL */
  uint64_t numbers[2];
  int numbers_count;
};

/* Locks the disk until call_end. */
static struct call call_begin(struct disk *base, enum simdisk_call kind, const char *name, struct error *err) {
  struct simdisk *disk = simdisk_of(base);
  pthread_mutex_lock(&disk->lock);
  disk->calls[kind]++;
  disk->calls[SIMDISK_CALLS]++;
  return (struct call){.disk = disk, .kind = kind, .err = err, .name = name};
}

static void call_number(struct call *call, uint64_t number) {
  call->numbers[call->numbers_count++] = number;
}

static void append_about(struct buffer *out, const struct call *call) {
  buffer_append_format(out, "%s %s", simdisk_call_name(call->kind), call->name);
  if (call->to != NULL) buffer_append_format(out, " %s", call->to);
  for (int i = 0; i < call->numbers_count; i++)
    buffer_append_format(out, " %llu", (unsigned long long)call->numbers[i]);
}

/* Traces the call and unlocks the disk. After a failure, sets `err` with the error message `why`. */
static enum status call_end(const struct call *call, enum status status, const char *why) {
  struct simdisk *disk = call->disk;
  if (disk->tracing) {
    append_about(&disk->trace, call);
    if (status != STATUS_OK) buffer_append_format(&disk->trace, ": %s", status_name(status));
    buffer_append_byte(&disk->trace, '\n');
    if (disk->trace.len >= SIMDISK_TRACE_BYTES_MAX) disk->tracing = false;
  }
  if (status != STATUS_OK) {
    struct buffer about = {0};
    append_about(&about, call);
    error_set(call->err, status, "%.*s: %s", (int)about.len, (const char *)about.data, why);
    buffer_deinit(&about);
  }
  pthread_mutex_unlock(&disk->lock);
  return status;
}

/* Returns true if the call must fail because of the current fault. Sets *status to the error. */
static bool must_fail(const struct call *call, enum status *status) {
  struct simdisk *disk = call->disk;
  struct simdisk_fault *fault = &disk->fault;
  if (!disk->faulty || (fault->call != SIMDISK_CALLS && fault->call != call->kind)) return false;
  if (fault->after > 0) {
    fault->after--;
    return false;
  }
  if (disk->failed && fault->once) return false;
  disk->failed = true;
  *status = fault->status;
  return true;
}

static enum status call_fail(const struct call *call, enum status status) {
  return call_end(call, status,
                  status == STATUS_DISK_FULL ? "no space left (simulated)" : "the call failed (simulated)");
}

/* Ends a call for a name that does not exist, or whose path contains a file instead of a directory. */
static enum status end_not_found(const struct call *call, const char *name) {
  char parent[DISK_NAME_BYTES_MAX + 1];
  for (simnames_parent(name, parent); strcmp(parent, ".") != 0; simnames_parent(parent, parent)) {
    struct simfile *file = simnames_find(&call->disk->names, parent);
    if (file != NULL && !simfile_is_directory(file))
      return call_end(call, STATUS_IO, "a directory in this path is a file");
  }
  return call_end(call, STATUS_NOT_FOUND, "no such file or directory");
}

static bool has_parent(const struct simnames *names, const char *name) {
  char parent[DISK_NAME_BYTES_MAX + 1];
  simnames_parent(name, parent);
  return simnames_is_directory(names, parent);
}

static struct disk_file *file_opened(struct simdisk *disk, const char *name, struct simfile *content, bool writable) {
  struct disk_file *file = xcalloc(1, sizeof *file);
  memcpy(file->name, name, strlen(name) + 1);
  file->content = content;
  file->writable = writable;
  simfile_keep(content);
  file->next = disk->open;
  disk->open = file;
  return file;
}

static enum status create_file(const struct call *call, const char *name, struct disk_file **out) {
  struct simnames *names = &call->disk->names;
  if (!has_parent(names, name)) return end_not_found(call, name);
  if (simnames_find(names, name) != NULL) return call_end(call, STATUS_IO, "the file already exists");
  struct simfile *content = simfile_create(false);
  add_change(names, CHANGE_ADD, name, "", content);
  *out = file_opened(call->disk, name, content, true);
  simfile_drop(content);
  return call_end(call, STATUS_OK, NULL);
}

static enum status open_file(struct disk *disk, const char *name, enum disk_open how, struct disk_file **out,
                             struct error *err) {
  CHECK(strlen(name) <= DISK_NAME_BYTES_MAX);
  enum status status;
  struct call call = call_begin(disk, disk_open_creates(how) ? SIMDISK_CREATE : SIMDISK_OPEN, name, err);
  if (must_fail(&call, &status)) return call_fail(&call, status);
  if (disk_open_creates(how)) return create_file(&call, name, out);
  struct simfile *content = simnames_find(&call.disk->names, name);
  if (content == NULL) return end_not_found(&call, name);
  if (simfile_is_directory(content)) return call_end(&call, STATUS_IO, "expected a file, found a directory");
  *out = file_opened(call.disk, name, content, how == DISK_OPEN_WRITE);
  return call_end(&call, STATUS_OK, NULL);
}

static void close_file(struct disk *base, struct disk_file *file) {
  struct simdisk *disk = simdisk_of(base);
  pthread_mutex_lock(&disk->lock);
  struct disk_file **link = &disk->open;
  while (*link != file)
    link = &(*link)->next;
  *link = file->next;
  if (file->content != NULL) simfile_drop(file->content);
  pthread_mutex_unlock(&disk->lock);
  free(file);
}

static enum status end_closed(const struct call *call) {
  return call_end(call, STATUS_CLOSED, "the power was cut while the file was open");
}

static enum status read_file(struct disk *disk, struct disk_file *file, uint64_t offset, void *data, size_t len,
                             size_t *got, struct error *err) {
  enum status status;
  struct call call = call_begin(disk, SIMDISK_READ, file->name, err);
  call_number(&call, offset);
  call_number(&call, len);
  if (file->content == NULL) return end_closed(&call);
  if (must_fail(&call, &status)) return call_fail(&call, status);
  *got = simfile_read(file->content, offset, data, len);
  return call_end(&call, STATUS_OK, NULL);
}

/* Returns true for one of the handles of each removed file. Such a file keeps its space until it is closed. */
static bool keeps_removed_file(const struct simdisk *disk, const struct disk_file *file) {
  for (size_t i = 0; i < disk->names.seen.count; i++)
    if (disk->names.seen.entries[i].file == file->content) return false;
  for (const struct disk_file *other = file->next; other != NULL; other = other->next)
    if (other->content == file->content) return false;
  return file->content != NULL;
}

static uint64_t space_of(const struct simdisk *disk, const struct simfile *file) {
  return disk->base.copies_on_write ? simfile_stored_bytes(file) : simfile_size(file);
}

static uint64_t used_bytes(const struct simdisk *disk) {
  uint64_t bytes = 0;
  for (size_t i = 0; i < disk->names.seen.count; i++)
    bytes += space_of(disk, disk->names.seen.entries[i].file);
  for (const struct disk_file *file = disk->open; file != NULL; file = file->next)
    if (keeps_removed_file(disk, file)) bytes += space_of(disk, file->content);
  return bytes;
}

static uint64_t free_bytes(const struct simdisk *disk) {
  uint64_t used = used_bytes(disk);
  return used < disk->config.capacity_bytes ? disk->config.capacity_bytes - used : 0;
}

/* Returns the offset at which a write must stop because the disk is full; `end` if there is enough space. */
static uint64_t space_until(const struct simdisk *disk, const struct simfile *content, uint64_t end) {
  uint64_t size = simfile_size(content), most = SIMDISK_FILE_BYTES_MAX;
  if (end <= size) return end;
  if (disk->config.capacity_bytes != SIMDISK_UNLIMITED && !disk->base.copies_on_write && most - size > free_bytes(disk))
    most = size + free_bytes(disk);
  return end < most ? end : most;
}

/* Returns true if a copy-on-write disk has no space for `data`. */
static bool copy_is_too_large(const struct simdisk *disk, struct bytes data) {
  if (!disk->base.copies_on_write || disk->config.capacity_bytes == SIMDISK_UNLIMITED) return false;
  size_t zeros = 0;
  while (zeros < data.len && data.data[zeros] == 0)
    zeros++;
  return zeros < data.len && data.len > free_bytes(disk);
}

static enum status write_file(struct disk *disk, struct disk_file *file, uint64_t offset, struct bytes data,
                              struct error *err) {
  CHECK(file->writable && offset + data.len >= offset);
  enum status status;
  struct call call = call_begin(disk, SIMDISK_WRITE, file->name, err);
  call_number(&call, offset);
  call_number(&call, data.len);
  if (file->content == NULL) return end_closed(&call);
  uint64_t end = space_until(call.disk, file->content, offset + data.len);
  struct bytes fits = bytes_make(data.data, end > offset ? (size_t)(end - offset) : 0);
  if (must_fail(&call, &status)) {
    fits.len = (size_t)prng_below(&call.disk->prng, (uint64_t)fits.len + 1);
  } else {
    if (copy_is_too_large(call.disk, fits)) {
      if (prng_below(&call.disk->prng, 2) == 0)
        file->overfull = true;
      else
        fits.len = (size_t)free_bytes(call.disk);
    }
    status = fits.len < data.len ? STATUS_DISK_FULL : STATUS_OK;
  }
  simfile_write(file->content, offset, fits);
  return status == STATUS_OK ? call_end(&call, STATUS_OK, NULL) : call_fail(&call, status);
}

static enum status sync_file(struct disk *disk, struct disk_file *file, struct error *err) {
  enum status status;
  struct call call = call_begin(disk, SIMDISK_SYNC, file->name, err);
  if (file->content == NULL) return end_closed(&call);
  if (must_fail(&call, &status)) {
    simfile_fail_sync(file->content, &call.disk->prng, call.disk->config.torn_ppm);
    return call_fail(&call, status);
  }
  if (file->overfull) {
    file->overfull = false;
    simfile_drop_changes(file->content);
    return call_fail(&call, STATUS_DISK_FULL);
  }
  simfile_sync(file->content);
  return call_end(&call, STATUS_OK, NULL);
}

static enum status size_of_file(struct disk *disk, struct disk_file *file, uint64_t *out, struct error *err) {
  enum status status;
  struct call call = call_begin(disk, SIMDISK_SIZE, file->name, err);
  if (file->content == NULL) return end_closed(&call);
  if (must_fail(&call, &status)) return call_fail(&call, status);
  *out = simfile_size(file->content);
  return call_end(&call, STATUS_OK, NULL);
}

static enum status truncate_file(struct disk *disk, struct disk_file *file, uint64_t size, struct error *err) {
  CHECK(file->writable);
  enum status status;
  struct call call = call_begin(disk, SIMDISK_TRUNCATE, file->name, err);
  call_number(&call, size);
  if (file->content == NULL) return end_closed(&call);
  if (must_fail(&call, &status)) return call_fail(&call, status);
  if (space_until(call.disk, file->content, size) < size) return call_fail(&call, STATUS_DISK_FULL);
  simfile_truncate(file->content, size);
  return call_end(&call, STATUS_OK, NULL);
}

static enum status rename_file(struct disk *disk, const char *from, const char *to, struct error *err) {
  char parent[DISK_NAME_BYTES_MAX + 1];
  const char *base;
  simnames_parent(from, parent);
  CHECK(simnames_in(to, parent, &base) && strlen(to) <= DISK_NAME_BYTES_MAX);
  enum status status;
  struct call call = call_begin(disk, SIMDISK_RENAME, from, err);
  call.to = to;
  if (must_fail(&call, &status)) return call_fail(&call, status);
  struct simnames *names = &call.disk->names;
  if (simnames_find(names, from) == NULL) return end_not_found(&call, from);
  if (simnames_is_directory(names, from) || simnames_is_directory(names, to))
    return call_end(&call, STATUS_IO, "expected a file, found a directory");
  if (strcmp(from, to) != 0) add_change(names, CHANGE_RENAME, from, to, NULL);
  return call_end(&call, STATUS_OK, NULL);
}

static enum status remove_file(struct disk *disk, const char *name, struct error *err) {
  enum status status;
  struct call call = call_begin(disk, SIMDISK_REMOVE, name, err);
  if (must_fail(&call, &status)) return call_fail(&call, status);
  struct simnames *names = &call.disk->names;
  if (simnames_find(names, name) == NULL) return end_not_found(&call, name);
  if (simnames_is_directory(names, name)) return call_end(&call, STATUS_IO, "expected a file, found a directory");
  add_change(names, CHANGE_REMOVE, name, "", NULL);
  return call_end(&call, STATUS_OK, NULL);
}

static enum status make_directory(struct disk *disk, const char *name, struct error *err) {
  CHECK(strlen(name) <= DISK_NAME_BYTES_MAX);
  enum status status;
  struct call call = call_begin(disk, SIMDISK_MAKE_DIRECTORY, name, err);
  if (must_fail(&call, &status)) return call_fail(&call, status);
  struct simnames *names = &call.disk->names;
  if (simnames_is_directory(names, name)) return call_end(&call, STATUS_OK, NULL);
  if (!has_parent(names, name)) return end_not_found(&call, name);
  if (simnames_find(names, name) != NULL) return call_end(&call, STATUS_IO, "expected a directory, found a file");
  struct simfile *directory = simfile_create(true);
  add_change(names, CHANGE_ADD, name, "", directory);
  simfile_drop(directory);
  return call_end(&call, STATUS_OK, NULL);
}

static enum status end_no_directory(const struct call *call, const char *name) {
  if (simnames_find(&call->disk->names, name) == NULL) return end_not_found(call, name);
  return call_end(call, STATUS_IO, "expected a directory, found a file");
}

static enum status sync_directory(struct disk *disk, const char *name, struct error *err) {
  enum status status;
  struct call call = call_begin(disk, SIMDISK_SYNC_DIRECTORY, name, err);
  struct simnames *names = &call.disk->names;
  if (!simnames_is_directory(names, name)) return end_no_directory(&call, name);
  if (must_fail(&call, &status)) {
    settle(names, name, (size_t)prng_below(&call.disk->prng, changes_in(names, name) + 1), true);
    return call_fail(&call, status);
  }
  settle(names, name, SIZE_MAX, true);
  return call_end(&call, STATUS_OK, NULL);
}

/* Copies the names under the lock, and calls the visitor without it, because the visitor may use the disk. */
static enum status list_directory(struct disk *disk, const char *name, disk_name *visit, void *context,
                                  struct error *err) {
  enum status status;
  struct call call = call_begin(disk, SIMDISK_LIST, name, err);
  if (must_fail(&call, &status)) return call_fail(&call, status);
  const struct simnames *names = &call.disk->names;
  if (!simnames_is_directory(names, name)) return end_no_directory(&call, name);
  struct buffer found;
  buffer_init(&found);
  for (size_t i = 0; i < names->seen.count; i++) {
    const char *base;
    if (simnames_in(names->seen.entries[i].name, name, &base)) buffer_append(&found, base, strlen(base) + 1);
  }
  status = call_end(&call, STATUS_OK, NULL);
  for (size_t at = 0; at < found.len; at += strlen((const char *)found.data + at) + 1)
    visit(context, (const char *)found.data + at);
  buffer_deinit(&found);
  return status;
}

static enum status get_free_bytes(struct disk *disk, uint64_t *out, struct error *err) {
  enum status status;
  struct call call = call_begin(disk, SIMDISK_FREE_BYTES, ".", err);
  if (must_fail(&call, &status)) return call_fail(&call, status);
  *out = free_bytes(call.disk);
  return call_end(&call, STATUS_OK, NULL);
}

struct simdisk *simdisk_create(const struct simdisk_config *config) {
  static const struct disk_ops ops = {
      .open = open_file,
      .close = close_file,
      .read = read_file,
      .write = write_file,
      .sync = sync_file,
      .size = size_of_file,
      .truncate = truncate_file,
      .rename = rename_file,
      .remove = remove_file,
      .make_directory = make_directory,
      .sync_directory = sync_directory,
      .list = list_directory,
      .free_bytes = get_free_bytes,
  };
  struct simdisk *disk = xcalloc(1, sizeof *disk);
  disk->base.ops = &ops;
  disk->config = *config;
  CHECK(pthread_mutex_init(&disk->lock, NULL) == 0);
  prng_init(&disk->prng, config->seed);
  buffer_init(&disk->trace);
  return disk;
}

void simdisk_destroy(struct simdisk *disk) {
  CHECK(disk->open == NULL);
  simnames_deinit(&disk->names);
  buffer_deinit(&disk->trace);
  pthread_mutex_destroy(&disk->lock);
  free(disk);
}

struct simdisk *simdisk_clone(const struct simdisk *disk) {
  struct simdisk *clone = simdisk_create(&disk->config);
  clone->base.copies_on_write = disk->base.copies_on_write;
  simnames_clone(&clone->names, &disk->names);
  return clone;
}

struct disk *simdisk_base(struct simdisk *disk) {
  return &disk->base;
}

void simdisk_crash(struct simdisk *disk, uint64_t seed) {
  struct prng prng;
  prng_init(&prng, seed);
  for (struct disk_file *file = disk->open; file != NULL; file = file->next) {
    if (file->content != NULL) simfile_drop(file->content);
    file->content = NULL;
  }
  simnames_crash(&disk->names, &prng);
  for (size_t i = 0; i < disk->names.seen.count; i++)
    simfile_crash(disk->names.seen.entries[i].file, &prng, disk->config.torn_ppm);
}

void simdisk_fail(struct simdisk *disk, const struct simdisk_fault *fault) {
  disk->fault = *fault;
  disk->faulty = true;
  disk->failed = false;
}

void simdisk_heal(struct simdisk *disk) {
  disk->faulty = false;
}

bool simdisk_failed(const struct simdisk *disk) {
  return disk->failed;
}

void simdisk_set_capacity(struct simdisk *disk, uint64_t capacity_bytes) {
  disk->config.capacity_bytes = capacity_bytes;
}

void simdisk_copy_on_write(struct simdisk *disk) {
  disk->base.copies_on_write = true;
}

bool simdisk_flip(struct simdisk *disk, const char *name, uint64_t offset, uint8_t bit) {
  struct simfile *content = simnames_find(&disk->names, name);
  return content != NULL && simfile_flip(content, offset, bit);
}

bool simdisk_cut(struct simdisk *disk, const char *name, uint64_t size) {
  struct simfile *content = simnames_find(&disk->names, name);
  if (content == NULL || size > simfile_size(content)) return false;
  simfile_cut(content, size);
  return true;
}

uint64_t simdisk_calls(const struct simdisk *disk, enum simdisk_call call) {
  return disk->calls[call];
}

size_t simdisk_unsynced(const struct simdisk *disk) {
  size_t count = disk->names.changes_count;
  for (size_t i = 0; i < disk->names.seen.count; i++)
    count += simfile_unsynced(disk->names.seen.entries[i].file) ? 1 : 0;
  return count;
}

uint64_t simdisk_used_bytes(const struct simdisk *disk) {
  return used_bytes(disk);
}

size_t simdisk_memory_bytes(const struct simdisk *disk) {
  size_t bytes = sizeof *disk;
  for (size_t i = 0; i < disk->names.seen.count; i++)
    bytes += simfile_memory(disk->names.seen.entries[i].file);
  return bytes;
}

void simdisk_files(const struct simdisk *disk, simdisk_visit *visit, void *context) {
  for (size_t i = 0; i < disk->names.seen.count; i++) {
    const struct simname *entry = &disk->names.seen.entries[i];
    if (!simfile_is_directory(entry->file)) visit(context, entry->name, simfile_size(entry->file));
  }
}

bool simdisk_file_bytes(const struct simdisk *disk, const char *name, uint64_t *bytes) {
  const struct simfile *content = simnames_find(&disk->names, name);
  if (content == NULL || simfile_is_directory(content)) return false;
  *bytes = simfile_size(content);
  return true;
}

void simdisk_trace_start(struct simdisk *disk) {
  buffer_clear(&disk->trace);
  disk->tracing = true;
}

struct bytes simdisk_trace(const struct simdisk *disk) {
  return buffer_view(&disk->trace);
}
