/* The list of snapshots is also in memory, so `newest` does not read the disk. `mutex` protects this list, and is only
 * held briefly. `directory_mutex` is held while files are renamed or removed, which can be slow. */
#include "raft/storage/snapshot_files.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/advice.h"
#include "base/check.h"
#include "base/list.h"
#include "base/machine.h"
#include "base/mutex.h"
#include "base/pace.h"

enum { NUMBER_CHARS = 16, DECIMAL_CHARS_MAX = 20 };

#define WRITING_PREFIX "writing-"
#define WRITING_SUFFIX ".tmp"
#define WHOLE_SUFFIX   ".snap"

struct snapshot_name {
  char text[48]; /* the file name, relative to the root directory of the disk */
};

struct snapshot_writer {
  struct snapshot_name name;
  struct disk_file *file;
  uint64_t bytes;
  uint64_t unsynced_bytes;
  struct stride stride;
  bool failed;
  /* These members are used only if snapshot_files_sync_behind was called. */
  struct disk *disk; /* the disk that `thread` syncs; NULL: the writer has no thread */
  pthread_t thread;
  atomic_bool ending;
  enum status behind; /* the result of the syncs on `thread` */
  struct error behind_err;
};

struct snapshot_reader {
  struct list link; /* in snapshot_files.readers */
  uint64_t index, bytes;
  struct disk_file *file;
};

struct snapshot_files {
  struct snapshot_store base; /* must be the first member */
  struct disk *disk;
  uint64_t sync_bytes;
  uint64_t (*clock_us)(void); /* NULL: syncs are not timed */
  bool syncs_behind;
  pthread_mutex_t directory_mutex; /* held while files are renamed or removed; lock it before `mutex` */
  pthread_mutex_t mutex;
  struct snapshot_mark *marks; /* the snapshots, in ascending order; owned */
  size_t marks_count;
  uint64_t next_writing;
  struct list readers; /* protected by `mutex` */
  atomic_uint freeing; /* the number of running calls that may free the space of a file without a name */
};

static struct snapshot_files *files_of(struct snapshot_store *store) {
  return (struct snapshot_files *)(void *)store;
}

static struct snapshot_name snapshot_name_of(struct snapshot_mark mark) {
  struct snapshot_name name;
  snprintf(name.text, sizeof name.text, SNAPSHOT_DIRECTORY "/%016" PRIx64 "-%016" PRIx64 WHOLE_SUFFIX, mark.index,
           mark.term);
  return name;
}

static struct snapshot_name writing_name(uint64_t number) {
  struct snapshot_name name;
  snprintf(name.text, sizeof name.text, SNAPSHOT_DIRECTORY "/" WRITING_PREFIX "%" PRIu64 WRITING_SUFFIX, number);
  return name;
}

/* Parses 16 hex digits: a number from 1 to 2^63-1. */
static bool parse_number(const char *text, uint64_t *number) {
  static const char digits[] = "0123456789abcdef";
  uint64_t value = 0;
  for (int at = 0; at < NUMBER_CHARS; at++) {
    const char *digit = text[at] == '\0' ? NULL : strchr(digits, text[at]);
    if (digit == NULL) return false;
    value = value << 4 | (uint64_t)(digit - digits);
  }
  *number = value;
  return value >= 1 && value <= INT64_MAX;
}

static bool is_writing_name(const char *name) {
  static const char prefix[] = WRITING_PREFIX;
  if (strncmp(name, prefix, sizeof prefix - 1) != 0) return false;
  const char *number = name + sizeof prefix - 1;
  size_t len = strspn(number, "0123456789");
  return len > 0 && len <= DECIMAL_CHARS_MAX && number[0] != '0' && strcmp(number + len, WRITING_SUFFIX) == 0;
}

enum snapshot_file_kind snapshot_name_parse(const char *name, struct snapshot_mark *mark) {
  struct snapshot_mark found;
  if (is_writing_name(name)) return SNAPSHOT_FILE_WRITING;
  bool whole = parse_number(name, &found.index) && name[NUMBER_CHARS] == '-' &&
               parse_number(name + NUMBER_CHARS + 1, &found.term) &&
               strcmp(name + NUMBER_CHARS + 1 + NUMBER_CHARS, WHOLE_SUFFIX) == 0;
  if (!whole) return SNAPSHOT_FILE_FOREIGN;
  *mark = found;
  return SNAPSHOT_FILE_WHOLE;
}

/* ---- marks: the callers of these functions hold `mutex` ---- */

static size_t position_of(const struct snapshot_files *files, uint64_t index) {
  size_t position = files->marks_count;
  while (position > 0 && files->marks[position - 1].index >= index)
    position--;
  return position;
}

static const struct snapshot_mark *find(const struct snapshot_files *files, uint64_t index) {
  size_t position = position_of(files, index);
  bool found = position < files->marks_count && files->marks[position].index == index;
  return found ? &files->marks[position] : NULL;
}

static void add_mark(struct snapshot_files *files, struct snapshot_mark mark) {
  size_t position = position_of(files, mark.index), later = files->marks_count - position;
  files->marks = xrealloc(files->marks, (files->marks_count + 1) * sizeof files->marks[0]);
  memmove(files->marks + position + 1, files->marks + position, later * sizeof files->marks[0]);
  files->marks[position] = mark;
  files->marks_count++;
}

/* ---- the functions of the store ---- */

static void *sync_behind(void *context) {
  struct snapshot_writer *writer = context;
  while (writer->behind == STATUS_OK && !atomic_load(&writer->ending))
    writer->behind = writer->disk->ops->sync(writer->disk, writer->file, &writer->behind_err);
  return NULL;
}

/* Ends the thread of a writer, if it has one. */
static void end_thread(struct snapshot_writer *writer) {
  if (writer->disk == NULL) return;
  atomic_store(&writer->ending, true);
  CHECK(pthread_join(writer->thread, NULL) == 0);
  writer->disk = NULL;
}

static enum status make_directory(struct disk *disk, struct error *err) {
  enum status status = disk->ops->make_directory(disk, SNAPSHOT_DIRECTORY, err);
  return status == STATUS_OK ? disk->ops->sync_directory(disk, ".", err) : status;
}

static enum status create(struct snapshot_store *store, uint64_t bytes, struct snapshot_writer **out,
                          struct error *err) {
  struct snapshot_files *files = files_of(store);
  uint64_t free_bytes;
  if (bytes > 0 && files->disk->ops->free_bytes(files->disk, &free_bytes, NULL) == STATUS_OK && free_bytes < bytes)
    return error_set(err, STATUS_DISK_FULL, "no space for a snapshot of about %" PRIu64 " bytes: %" PRIu64 " are free",
                     bytes, free_bytes);
  mutex_lock(&files->mutex);
  struct snapshot_name name = writing_name(files->next_writing++);
  mutex_unlock(&files->mutex);
  struct disk_file *file;
  enum status status = files->disk->ops->open(files->disk, name.text, DISK_CREATE, &file, err);
  if (status == STATUS_NOT_FOUND) { /* somebody has removed the directory */
    status = make_directory(files->disk, err);
    if (status == STATUS_OK) status = files->disk->ops->open(files->disk, name.text, DISK_CREATE, &file, err);
  }
  if (status != STATUS_OK) return status;
  struct snapshot_writer *writer = xcalloc(1, sizeof *writer);
  writer->name = name;
  writer->file = file;
  writer->stride.clock_us = files->clock_us;
  if (files->syncs_behind) {
    CHECK(machine_current() == NULL);
    writer->disk = files->disk;
    CHECK(pthread_create(&writer->thread, NULL, sync_behind, writer) == 0);
  }
  *out = writer;
  return STATUS_OK;
}

static enum status sync_writer(struct disk *disk, struct snapshot_writer *writer, struct error *err) {
  if (writer->unsynced_bytes == 0) return STATUS_OK;
  writer->unsynced_bytes = 0;
  return disk->ops->sync(disk, writer->file, err);
}

static enum status write(struct snapshot_store *store, struct snapshot_writer *writer, struct bytes chunk,
                         struct error *err) {
  struct snapshot_files *files = files_of(store);
  struct disk *disk = files->disk;
  enum status status = STATUS_OK;
  while (chunk.len > 0 && status == STATUS_OK) {
    uint64_t due = stride_bytes(&writer->stride, files->sync_bytes) - writer->unsynced_bytes;
    size_t len = chunk.len < due ? chunk.len : (size_t)due;
    status = disk->ops->write(disk, writer->file, writer->bytes, bytes_make(chunk.data, len), err);
    writer->bytes += len;
    writer->unsynced_bytes += len;
    if (status == STATUS_OK && len == due) {
      stride_begin(&writer->stride);
      status = sync_writer(disk, writer, err);
      stride_end(&writer->stride);
    }
    chunk = bytes_make(chunk.data + len, chunk.len - len);
  }
  if (status != STATUS_OK) writer->failed = true;
  return status;
}

static void abandon(struct snapshot_store *store, struct snapshot_writer *writer) {
  struct disk *disk = files_of(store)->disk;
  end_thread(writer);
  disk->ops->close(disk, writer->file);
  free(writer);
}

/* Removes an unfinished snapshot. If this fails, the next start removes the file. */
static void discard(struct snapshot_store *store, struct snapshot_writer *writer) {
  struct disk *disk = files_of(store)->disk;
  atomic_fetch_add(&files_of(store)->freeing, 1);
  (void)disk->ops->remove(disk, writer->name.text, NULL);
  abandon(store, writer);
  atomic_fetch_sub(&files_of(store)->freeing, 1);
}

static enum status put_in_place(struct snapshot_files *files, const struct snapshot_name *from,
                                struct snapshot_mark mark, struct error *err) {
  struct disk *disk = files->disk;
  struct snapshot_name to = snapshot_name_of(mark);
  if (mark.index == 0 || mark.index > INT64_MAX || mark.term == 0 || mark.term > INT64_MAX)
    return error_set(err, STATUS_INVALID, "a snapshot needs the index and the term of its last entry");
  mutex_lock(&files->mutex);
  const struct snapshot_mark *existing = find(files, mark.index);
  bool replaces = existing != NULL, contradicts = replaces && existing->term != mark.term;
  mutex_unlock(&files->mutex);
  if (contradicts)
    return error_set(err, STATUS_INVALID, "there is a snapshot with the same index and a different term");
  enum status status = disk->ops->rename(disk, from->text, to.text, err);
  if (status != STATUS_OK) return status;
  status = disk->ops->sync_directory(disk, SNAPSHOT_DIRECTORY, err);
  if (status != STATUS_OK && !replaces) (void)disk->ops->remove(disk, to.text, NULL);
  if (status != STATUS_OK || replaces) return status;
  mutex_lock(&files->mutex);
  add_mark(files, mark);
  mutex_unlock(&files->mutex);
  return STATUS_OK;
}

static enum status publish(struct snapshot_store *store, struct snapshot_writer *writer, struct snapshot_mark mark,
                           struct error *err) {
  struct snapshot_files *files = files_of(store);
  end_thread(writer);
  enum status status = writer->behind;
  if (status != STATUS_OK) error_set(err, status, "%s", writer->behind_err.text);
  if (writer->failed) status = error_set(err, STATUS_IO, "publish %s: a write failed", writer->name.text);
  if (status == STATUS_OK) status = sync_writer(files->disk, writer, err);
  if (status == STATUS_OK) {
    mutex_lock(&files->directory_mutex);
    status = put_in_place(files, &writer->name, mark, err);
    mutex_unlock(&files->directory_mutex);
  }
  if (status == STATUS_OK)
    abandon(store, writer);
  else
    discard(store, writer);
  return status;
}

static enum status newest(struct snapshot_store *store, struct snapshot_mark *out, struct error *err) {
  struct snapshot_files *files = files_of(store);
  mutex_lock(&files->mutex);
  bool found = files->marks_count > 0;
  if (found) *out = files->marks[files->marks_count - 1];
  mutex_unlock(&files->mutex);
  return found ? STATUS_OK : error_set(err, STATUS_NOT_FOUND, "there is no snapshot");
}

static enum status open(struct snapshot_store *store, struct snapshot_mark mark, struct snapshot_reader **out,
                        uint64_t *bytes, struct error *err) {
  struct snapshot_files *files = files_of(store);
  struct disk *disk = files->disk;
  mutex_lock(&files->mutex);
  const struct snapshot_mark *there = find(files, mark.index);
  bool found = there != NULL && there->term == mark.term;
  mutex_unlock(&files->mutex);
  if (!found) return error_set(err, STATUS_NOT_FOUND, "there is no such snapshot");
  struct disk_file *file;
  enum status status = disk->ops->open(disk, snapshot_name_of(mark).text, DISK_OPEN_READ, &file, err);
  if (status != STATUS_OK) return status;
  uint64_t size;
  status = disk->ops->size(disk, file, &size, err);
  if (status != STATUS_OK) {
    disk->ops->close(disk, file);
    return status;
  }
  struct snapshot_reader *reader = xmalloc(sizeof *reader);
  *reader = (struct snapshot_reader){.index = mark.index, .bytes = size, .file = file};
  list_init(&reader->link);
  mutex_lock(&files->mutex);
  list_push_back(&files->readers, &reader->link);
  mutex_unlock(&files->mutex);
  *out = reader;
  *bytes = size;
  return STATUS_OK;
}

static enum status read(struct snapshot_store *store, struct snapshot_reader *reader, uint64_t offset, void *data,
                        size_t len, size_t *got, struct error *err) {
  struct disk *disk = files_of(store)->disk;
  return disk->ops->read(disk, reader->file, offset, data, len, got, err);
}

static void close(struct snapshot_store *store, struct snapshot_reader *reader) {
  struct snapshot_files *files = files_of(store);
  atomic_fetch_add(&files->freeing, 1);
  mutex_lock(&files->mutex);
  list_remove(&reader->link);
  mutex_unlock(&files->mutex);
  files->disk->ops->close(files->disk, reader->file);
  atomic_fetch_sub(&files->freeing, 1);
  free(reader);
}

static enum status remove_before(struct snapshot_store *store, uint64_t index, struct error *err) {
  struct snapshot_files *files = files_of(store);
  enum status status = STATUS_OK;
  mutex_lock(&files->directory_mutex);
  mutex_lock(&files->mutex);
  while (status == STATUS_OK && files->marks_count > 1 && files->marks[0].index < index) {
    struct snapshot_name name = snapshot_name_of(files->marks[0]);
    mutex_unlock(&files->mutex);
    atomic_fetch_add(&files->freeing, 1);
    status = files->disk->ops->remove(files->disk, name.text, err);
    mutex_lock(&files->mutex);
    atomic_fetch_sub(&files->freeing, 1);
    if (status == STATUS_NOT_FOUND) status = STATUS_OK;
    if (status != STATUS_OK) break;
    files->marks_count--;
    memmove(files->marks, files->marks + 1, files->marks_count * sizeof files->marks[0]);
  }
  mutex_unlock(&files->mutex);
  mutex_unlock(&files->directory_mutex);
  return status;
}

static const struct snapshot_store_ops ops = {create, write, publish, discard, abandon,
                                              newest, open,  read,    close,   remove_before};

struct listing {
  struct snapshot_files *files;
  struct buffer unfinished; /* names of unfinished snapshots, each terminated by NUL */
  char bad[DISK_NAME_BYTES_MAX + 1];
  const char *problem; /* error message about the file `bad`; NULL: none */
};

static void on_name(void *context, const char *name) {
  struct listing *listing = context;
  struct snapshot_mark mark;
  const char *problem = NULL;
  switch (snapshot_name_parse(name, &mark)) {
  case SNAPSHOT_FILE_WRITING:
    buffer_append(&listing->unfinished, name, strlen(name) + 1);
    break;
  case SNAPSHOT_FILE_FOREIGN:
    problem = "this file is not a snapshot; move it elsewhere";
    break;
  case SNAPSHOT_FILE_WHOLE:
    if (find(listing->files, mark.index) == NULL)
      add_mark(listing->files, mark);
    else
      problem = "another snapshot has the same index and a different term; " ADVICE_RECOVER;
    break;
  }
  if (problem == NULL || listing->problem != NULL) return;
  snprintf(listing->bad, sizeof listing->bad, "%s", name);
  listing->problem = problem;
}

static enum status remove_unfinished(struct disk *disk, const struct buffer *names, struct error *err) {
  enum status status = STATUS_OK;
  for (size_t at = 0; at < names->len && status == STATUS_OK;) {
    const char *found = (const char *)names->data + at;
    char name[sizeof SNAPSHOT_DIRECTORY + DISK_NAME_BYTES_MAX + 1];
    snprintf(name, sizeof name, SNAPSHOT_DIRECTORY "/%s", found);
    status = disk->ops->remove(disk, name, err);
    at += strlen(found) + 1;
  }
  return status;
}

static enum status read_directory(struct snapshot_files *files, struct error *err) {
  struct disk *disk = files->disk;
  struct listing listing = {.files = files};
  enum status status = disk->ops->list(disk, SNAPSHOT_DIRECTORY, on_name, &listing, err);
  if (status == STATUS_OK && listing.problem != NULL)
    status = error_set(err, STATUS_CORRUPT, SNAPSHOT_DIRECTORY "/%s: %s", listing.bad, listing.problem);
  if (status == STATUS_OK) status = remove_unfinished(disk, &listing.unfinished, err);
  buffer_deinit(&listing.unfinished);
  return status == STATUS_OK ? disk->ops->sync_directory(disk, SNAPSHOT_DIRECTORY, err) : status;
}

enum status snapshot_files_open(struct disk *disk, struct snapshot_files **out, struct error *err) {
  enum status status = make_directory(disk, err);
  if (status != STATUS_OK) return status;
  struct snapshot_files *files = xcalloc(1, sizeof *files);
  files->base.ops = &ops;
  files->disk = disk;
  files->next_writing = 1;
  list_init(&files->readers);
  files->sync_bytes = SNAPSHOT_SYNC_BYTES;
  CHECK(pthread_mutex_init(&files->directory_mutex, NULL) == 0);
  CHECK(pthread_mutex_init(&files->mutex, NULL) == 0);
  status = read_directory(files, err);
  if (status == STATUS_OK)
    *out = files;
  else
    snapshot_files_close(files);
  return status;
}

bool snapshot_files_removed_bytes(struct snapshot_files *files, uint64_t *out) {
  *out = 0;
  mutex_lock(&files->mutex);
  for (struct list *link = files->readers.next; link != &files->readers; link = link->next) {
    const struct snapshot_reader *reader = CONTAINER_OF(link, struct snapshot_reader, link);
    struct list *first = files->readers.next; /* several readers can share a file */
    while (CONTAINER_OF(first, struct snapshot_reader, link)->index != reader->index)
      first = first->next;
    if (first == link && find(files, reader->index) == NULL) *out += reader->bytes;
  }
  bool is_known = atomic_load(&files->freeing) == 0;
  mutex_unlock(&files->mutex);
  return is_known;
}

void snapshot_files_time_syncs(struct snapshot_files *files, uint64_t (*clock_us)(void)) {
  files->clock_us = clock_us;
}

void snapshot_files_sync_behind(struct snapshot_files *files) {
  files->sync_bytes = UINT64_MAX;
  files->syncs_behind = true;
}

void snapshot_files_close(struct snapshot_files *files) {
  CHECK(pthread_mutex_destroy(&files->mutex) == 0);
  CHECK(pthread_mutex_destroy(&files->directory_mutex) == 0);
  free(files->marks);
  free(files);
}

struct snapshot_store *snapshot_files_base(struct snapshot_files *files) {
  return &files->base;
}
