#include "faults/disk.h"

#include "base/bytes.h"
#include "base/check.h"
#include "base/list.h"
#include "base/mutex.h"
#include "raft/storage/wal_end.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "base/time_units.h"

enum {
  HEAD_BYTES = 39, /* size of a record up to its first name */
  KEPT_CHARS = 64,
  KEEPING_FREE_BYTES_MIN = 1 << 20, /* with less free space, removed files are not kept */
  JOURNAL_MODE = 0600
};

enum kind { WRITE = 1, TRUNCATE, SYNC, CREATE, RENAME, REMOVE, MAKE, SYNC_DIRECTORY };

struct record {
  enum kind kind;
  uint64_t inode;
  uint64_t offset;
  uint64_t size;
  uint64_t size_before;
  const char *name;
  const char *other;
  size_t bytes; /* length of the old data, which is copied from `fd` at `offset` */
  int fd;
  const char *kept; /* the path of the file `inode`, if undoing the change needs this file */
};

/* A file or directory with changes that are not durable. A directory changes when its entries change. */
struct dirty {
  struct list link;
  uint64_t inode;    /* 0: a directory */
  uint64_t position; /* journal position of the last change to this file or directory */
  char directory[DISK_NAME_BYTES_MAX + 1];
};

struct fault_disk {
  struct disk base; /* must be the first member */
  struct disk *inner;
  char *directory; /* owned */
  int root;
  int journal;
  uint64_t kill_at; /* 0: never */
  bool kill_names;
  pthread_mutex_t mutex; /* protects all members below, and serializes changes to the inner disk */
  pthread_cond_t woken;  /* condition variable on which delayed syncs wait for a change of the faults */
  struct fault_disk_view view;
  bool hurried;
  uint64_t records;
  /* The number of running syncs. Each refers to a journal position, so only a lack of space empties the journal
   * while a sync runs. This sync can then cover some later changes, too. */
  unsigned syncing;
  uint64_t journal_bytes;
  struct list dirty;
  struct buffer kept; /* inode numbers (uint64_t) of the files in FAULT_DISK_DIRECTORY */
  struct buffer record;
};

struct disk_file {
  struct disk_file *inner;
  int fd;
  uint64_t inode;
  /* Writes to LOG_END survive every power cut. The file is rarely durable, so the journal could never be emptied. */
  bool is_log_end;
};

static struct fault_disk *disk_of(struct disk *base) {
  return (struct fault_disk *)(void *)base;
}

static enum status check_power(const struct fault_disk *disk, struct error *err) {
  return disk->view.lost ? error_set(err, STATUS_CLOSED, "disk: the power is cut") : STATUS_OK;
}

/* Locks the disk for a call. After a power cut, returns an error and does not lock. */
static enum status enter(struct fault_disk *disk, struct error *err) {
  mutex_lock(&disk->mutex);
  enum status status = check_power(disk, err);
  if (status != STATUS_OK) mutex_unlock(&disk->mutex);
  return status;
}

static enum status leave(struct fault_disk *disk, enum status status) {
  mutex_unlock(&disk->mutex);
  return status;
}

/* Checks that the power is on. Use this for a call that changes nothing and so need not hold the lock. */
static enum status lock_and_check_power(struct fault_disk *disk, struct error *err) {
  enum status status = enter(disk, err);
  if (status == STATUS_OK) mutex_unlock(&disk->mutex);
  return status;
}

static enum status refuse_full(struct fault_disk *disk, const char *what, const char *name, struct error *err) {
  disk->view.refused_full++;
  return error_set(err, STATUS_DISK_FULL, "%s %s: no space left (injected fault)", what, name);
}

/* ---- changes that are not durable ---- */

static void mark_dirty(struct fault_disk *disk, uint64_t inode, const char *directory, uint64_t position) {
  struct list *at = disk->dirty.next;
  while (at != &disk->dirty &&
         (((struct dirty *)at)->inode != inode || strcmp(((struct dirty *)at)->directory, directory) != 0))
    at = at->next;
  struct dirty *dirty = (struct dirty *)at;
  if (at == &disk->dirty) {
    dirty = xcalloc(1, sizeof *dirty);
    dirty->inode = inode;
    snprintf(dirty->directory, sizeof dirty->directory, "%s", directory);
    list_push_back(&disk->dirty, &dirty->link);
    disk->view.unsynced++;
  }
  dirty->position = position;
}

static void mark_clean(struct fault_disk *disk, uint64_t inode, const char *directory, uint64_t covered) {
  for (struct list *at = disk->dirty.next, *next; at != &disk->dirty; at = next) {
    struct dirty *dirty = (struct dirty *)at;
    next = at->next;
    if (dirty->inode != inode || strcmp(dirty->directory, directory) != 0 || dirty->position >= covered) continue;
    list_remove(&dirty->link);
    free(dirty);
    disk->view.unsynced--;
  }
}

/* Updates the list of files and directories with changes that are not durable, for a record at `position` of the
 * journal. A removed or replaced file is taken off the list. This is safe because its directory stays on the list until
 * the removal is durable. Once the removal is durable, the content of the file no longer matters. */
static void update_dirty_list(struct fault_disk *disk, const struct record *record, uint64_t position) {
  char directory[DISK_NAME_BYTES_MAX + 1] = "";
  const char *slash = record->name != NULL ? strrchr(record->name, '/') : NULL;
  if (slash != NULL) memcpy(directory, record->name, (size_t)(slash - record->name));
  switch (record->kind) {
  case WRITE:
  case TRUNCATE:
    mark_dirty(disk, record->inode, "", position);
    break;
  case SYNC:
    mark_clean(disk, record->inode, "", record->offset);
    break;
  case CREATE:
  case RENAME:
  case REMOVE:
  case MAKE:
    mark_dirty(disk, 0, directory, position);
    if (record->inode != 0) mark_clean(disk, record->inode, "", UINT64_MAX);
    break;
  case SYNC_DIRECTORY:
    mark_clean(disk, 0, record->name, record->offset);
    break;
  }
}

/* ---- the journal ---- */

static enum status journal_failed(struct error *err, const char *what) {
  int code = errno;
  bool is_full = code == ENOSPC || code == EDQUOT || code == EFBIG;
  return error_set(err, is_full ? STATUS_DISK_FULL : STATUS_IO, "journal of injected faults: %s: %s", what,
                   errno_text(code).text);
}

static void put_name(struct buffer *out, const char *name) {
  size_t len = name == NULL ? 0 : strlen(name);
  buffer_append_le(out, len, 2);
  buffer_append(out, name == NULL ? "" : name, len);
}

static enum status write_record(struct fault_disk *disk, const struct record *record, struct error *err) {
  if ((record->kind >= CREATE || !disk->kill_names) && ++disk->records == disk->kill_at) kill(getpid(), SIGKILL);
  struct buffer *out = &disk->record;
  buffer_clear(out);
  buffer_append_le(out, 0, 4);
  buffer_append_byte(out, (uint8_t)record->kind);
  buffer_append_le(out, record->inode, 8);
  buffer_append_le(out, record->offset, 8);
  buffer_append_le(out, record->size, 8);
  buffer_append_le(out, record->size_before, 8);
  put_name(out, record->name);
  put_name(out, record->other);
  buffer_append_le(out, record->bytes, 4);
  uint8_t *old = buffer_reserve(out, record->bytes);
  if (record->bytes > 0 && pread(record->fd, old, record->bytes, (off_t)record->offset) != (ssize_t)record->bytes)
    return journal_failed(err, "reading old bytes");
  out->len += record->bytes;
  le_store(out->data, out->len - 4, 4);
  for (size_t done = 0; done < out->len;) { /* a short write does not set errno; the next write tells its reason */
    ssize_t count = pwrite(disk->journal, out->data + done, out->len - done, (off_t)(disk->journal_bytes + done));
    if (count < 0) return journal_failed(err, "writing");
    done += (size_t)count;
  }
  update_dirty_list(disk, record, disk->journal_bytes);
  disk->journal_bytes += out->len;
  return STATUS_OK;
}

static void kept_name(uint64_t inode, char out[KEPT_CHARS]) {
  snprintf(out, KEPT_CHARS, FAULT_DISK_DIRECTORY "/%" PRIu64, inode);
}

/* Creates a hard link to a file, so that the content survives the removal of the file. The name of the link is the
 * inode number. `name` is absolute, or relative to the root of the disk. */
static enum status keep_file(struct fault_disk *disk, const char *name, uint64_t inode, struct error *err) {
  char kept[KEPT_CHARS];
  kept_name(inode, kept);
  if (linkat(disk->root, name, disk->root, kept, AT_SYMLINK_FOLLOW) == 0)
    buffer_append(&disk->kept, &inode, sizeof inode);
  else if (errno != EEXIST && errno != ENOENT) /* ENOENT: the file has no name any more */
    return journal_failed(err, "keeping a file");
  return STATUS_OK;
}

/* Empties the journal, so that all changes so far survive a power cut. */
static void empty_journal(struct fault_disk *disk) {
  if (ftruncate(disk->journal, 0) != 0) return;
  while (!list_empty(&disk->dirty))
    free(list_pop_front(&disk->dirty));
  disk->view.unsynced = 0;
  disk->journal_bytes = 0;
  for (size_t at = 0; at < disk->kept.len; at += sizeof(uint64_t)) {
    uint64_t inode;
    char kept[KEPT_CHARS];
    memcpy(&inode, disk->kept.data + at, sizeof inode);
    kept_name(inode, kept);
    (void)unlinkat(disk->root, kept, 0);
  }
  buffer_clear(&disk->kept);
}

/* Records a change. If the real disk has no space for that, empties the journal instead, so that only the inner disk
 * decides whether the change fails. */
static enum status append_record(struct fault_disk *disk, const struct record *record, struct error *err) {
  struct error why = {0};
  enum status status = record->kept != NULL ? keep_file(disk, record->kept, record->inode, &why) : STATUS_OK;
  if (status == STATUS_OK) status = write_record(disk, record, &why);
  if (status == STATUS_IO) return error_set(err, status, "%s", why.text);
  if (status == STATUS_DISK_FULL) empty_journal(disk);
  return STATUS_OK;
}

static void on_kept(void *context, const char *name) {
  struct fault_disk *disk = context;
  uint64_t inode = strtoull(name, NULL, 10);
  if (inode != 0) buffer_append(&disk->kept, &inode, sizeof inode);
}

/* Reads the journal of an earlier process. Cuts off an incomplete record at the end, because its change was not
 * made. */
static enum status read_journal(struct fault_disk *disk, struct error *err) {
  struct stat about;
  struct buffer text;
  if (fstat(disk->journal, &about) != 0) return journal_failed(err, "reading the size");
  size_t size = (size_t)about.st_size, at = 0;
  buffer_init(&text);
  const uint8_t *data = buffer_reserve(&text, size);
  if (pread(disk->journal, text.data, size, 0) != (ssize_t)size) {
    buffer_deinit(&text);
    return journal_failed(err, "reading");
  }
  while (size - at >= 4 && le_load(data + at, 4) <= size - at - 4) {
    char name[DISK_NAME_BYTES_MAX + 1] = "";
    memcpy(name, data + at + HEAD_BYTES, le_load(data + at + HEAD_BYTES - 2, 2));
    update_dirty_list(disk,
                      &(struct record){.kind = (enum kind)data[at + 4],
                                       .inode = le_load(data + at + 5, 8),
                                       .offset = le_load(data + at + 13, 8),
                                       .name = name},
                      at);
    at += 4 + le_load(data + at, 4);
  }
  buffer_deinit(&text);
  disk->journal_bytes = at;
  if (ftruncate(disk->journal, (off_t)at) != 0) return journal_failed(err, "truncating");
  return disk->inner->ops->list(disk->inner, FAULT_DISK_DIRECTORY, on_kept, disk, err);
}

/* ---- files ---- */

static bool find(const struct fault_disk *disk, const char *name, struct stat *out) {
  return fstatat(disk->root, name, out, AT_SYMLINK_NOFOLLOW) == 0;
}

static enum status open_locked(struct fault_disk *disk, const char *name, enum disk_open how, struct disk_file **out,
                               struct error *err) {
  struct stat about;
  struct disk_file *inner;
  enum status status = STATUS_OK;
  if (disk_open_creates(how) && disk->view.state.full) return refuse_full(disk, "create", name, err);
  if (disk_open_creates(how) && !find(disk, name, &about))
    status = append_record(disk, &(struct record){.kind = CREATE, .name = name}, err);
  if (status == STATUS_OK) status = disk->inner->ops->open(disk->inner, name, how, &inner, err);
  if (status != STATUS_OK) return status;
  int fd = openat(disk->root, name, O_RDONLY | O_CLOEXEC);
  if (fd < 0 || fstat(fd, &about) != 0) {
    if (fd >= 0) close(fd);
    disk->inner->ops->close(disk->inner, inner);
    return journal_failed(err, "opening a file");
  }
  struct disk_file *file = xmalloc(sizeof *file);
  *file = (struct disk_file){inner, fd, about.st_ino, strcmp(name, WAL_END_NAME) == 0};
  *out = file;
  return STATUS_OK;
}

static enum status open_file(struct disk *base, const char *name, enum disk_open how, struct disk_file **out,
                             struct error *err) {
  struct fault_disk *disk = disk_of(base);
  enum status status = enter(disk, err);
  return status == STATUS_OK ? leave(disk, open_locked(disk, name, how, out, err)) : status;
}

static void close_file(struct disk *base, struct disk_file *file) {
  struct fault_disk *disk = disk_of(base);
  close(file->fd);
  disk->inner->ops->close(disk->inner, file->inner);
  free(file);
}

static enum status read_file(struct disk *base, struct disk_file *file, uint64_t offset, void *data, size_t len,
                             size_t *got, struct error *err) {
  struct fault_disk *disk = disk_of(base);
  enum status status = lock_and_check_power(disk, err);
  return status == STATUS_OK ? disk->inner->ops->read(disk->inner, file->inner, offset, data, len, got, err) : status;
}

static enum status size_of_file(struct disk *base, struct disk_file *file, uint64_t *out, struct error *err) {
  struct fault_disk *disk = disk_of(base);
  enum status status = lock_and_check_power(disk, err);
  return status == STATUS_OK ? disk->inner->ops->size(disk->inner, file->inner, out, err) : status;
}

/* Records a write or a truncation in the journal, with the bytes that the change overwrites or cuts off. Call this
 * before the file is changed. */
static enum status record_edit(struct fault_disk *disk, const struct disk_file *file, enum kind kind, uint64_t offset,
                               uint64_t len, struct error *err) {
  struct stat about;
  char path[KEPT_CHARS];
  if (fstat(file->fd, &about) != 0) return journal_failed(err, "reading the size of a file");
  uint64_t size = (uint64_t)about.st_size;
  if (kind == WRITE && disk->view.state.full && offset + len > size) return refuse_full(disk, "write", "a file", err);
  if (file->is_log_end) return STATUS_OK;
  snprintf(path, sizeof path, "/proc/self/fd/%d", file->fd);
  uint64_t old = offset < size ? size - offset : 0;
  struct record record = {.kind = kind,
                          .inode = file->inode,
                          .offset = offset,
                          .size = kind == WRITE ? len : 0,
                          .size_before = size,
                          .bytes = old < len ? old : len,
                          .fd = file->fd,
                          .kept = path};
  return append_record(disk, &record, err);
}

static enum status write_file(struct disk *base, struct disk_file *file, uint64_t offset, struct bytes data,
                              struct error *err) {
  struct fault_disk *disk = disk_of(base);
  enum status status = enter(disk, err);
  if (status != STATUS_OK) return status;
  status = record_edit(disk, file, WRITE, offset, data.len, err);
  if (status == STATUS_OK) status = disk->inner->ops->write(disk->inner, file->inner, offset, data, err);
  return leave(disk, status);
}

static enum status truncate_file(struct disk *base, struct disk_file *file, uint64_t size, struct error *err) {
  struct fault_disk *disk = disk_of(base);
  enum status status = enter(disk, err);
  if (status != STATUS_OK) return status;
  status = record_edit(disk, file, TRUNCATE, size, UINT64_MAX, err);
  if (status == STATUS_OK) status = disk->inner->ops->truncate(disk->inner, file->inner, size, err);
  return leave(disk, status);
}

/* ---- syncs ---- */

static struct timespec after_ms(struct timespec since, uint32_t ms) {
  since.tv_sec += ms / MS_PER_SECOND;
  since.tv_nsec += (long)(ms % MS_PER_SECOND) * NS_PER_MS;
  if (since.tv_nsec >= NS_PER_SECOND) {
    since.tv_sec++;
    since.tv_nsec -= NS_PER_SECOND;
  }
  return since;
}

/* Delays a sync by `slow_ms`. The caller must hold the lock. The faults can change during a wait, so they are read
 * again after each wait. */
static void delay_sync(struct fault_disk *disk) {
  struct timespec start, now;
  CHECK(clock_gettime(CLOCK_MONOTONIC, &start) == 0);
  if (disk->view.state.slow_ms > 0) disk->view.slow_syncs++;
  for (;;) {
    uint32_t slow_ms = disk->view.lost || disk->hurried ? 0 : disk->view.state.slow_ms;
    struct timespec until = after_ms(start, slow_ms);
    CHECK(clock_gettime(CLOCK_MONOTONIC, &now) == 0);
    if (now.tv_sec > until.tv_sec || (now.tv_sec == until.tv_sec && now.tv_nsec >= until.tv_nsec)) return;
    (void)pthread_cond_timedwait(&disk->woken, &disk->mutex, &until);
  }
}

/* Begins a sync. The sync covers all changes so far, so this function sets *covered to the end of the journal. */
static enum status begin_sync(struct fault_disk *disk, uint64_t *covered, struct error *err) {
  enum status status = enter(disk, err);
  if (status != STATUS_OK) return status;
  *covered = disk->journal_bytes;
  disk->syncing++;
  delay_sync(disk);
  mutex_unlock(&disk->mutex);
  return STATUS_OK;
}

/* Completes a sync. The sync fails and makes nothing durable if the power was cut meanwhile, or `fail_sync` is set. */
static enum status end_sync(struct fault_disk *disk, enum status status, const struct record *record,
                            struct error *err) {
  mutex_lock(&disk->mutex);
  disk->syncing--;
  if (disk->view.lost) {
    status = check_power(disk, err);
  } else if (status == STATUS_OK && disk->view.state.fail_sync) {
    disk->view.failed_syncs++;
    status = error_set(err, STATUS_IO, "sync: the call failed (injected fault)");
  }
  if (status == STATUS_OK) status = append_record(disk, record, err);
  if (status == STATUS_OK && disk->syncing == 0 && list_empty(&disk->dirty)) empty_journal(disk);
  return leave(disk, status);
}

static enum status sync_file(struct disk *base, struct disk_file *file, struct error *err) {
  struct fault_disk *disk = disk_of(base);
  struct record record = {.kind = SYNC, .inode = file->inode};
  enum status status = begin_sync(disk, &record.offset, err);
  if (status != STATUS_OK) return status;
  status = disk->inner->ops->sync(disk->inner, file->inner, err);
  return end_sync(disk, status, &record, err);
}

static enum status sync_directory(struct disk *base, const char *name, struct error *err) {
  struct fault_disk *disk = disk_of(base);
  struct record record = {.kind = SYNC_DIRECTORY, .name = strcmp(name, ".") == 0 ? "" : name};
  enum status status = begin_sync(disk, &record.offset, err);
  if (status != STATUS_OK) return status;
  status = disk->inner->ops->sync_directory(disk->inner, name, err);
  return end_sync(disk, status, &record, err);
}

/* ---- names ---- */

static enum status rename_file(struct disk *base, const char *from, const char *to, struct error *err) {
  struct fault_disk *disk = disk_of(base);
  struct stat about;
  struct record record = {.kind = RENAME, .name = from, .other = to};
  enum status status = enter(disk, err);
  if (status != STATUS_OK) return status;
  if (find(disk, to, &about)) {
    record.inode = about.st_ino;
    record.kept = to;
  }
  if (find(disk, from, &about)) status = append_record(disk, &record, err);
  if (status == STATUS_OK) status = disk->inner->ops->rename(disk->inner, from, to, err);
  return leave(disk, status);
}

static enum status remove_file(struct disk *base, const char *name, struct error *err) {
  struct fault_disk *disk = disk_of(base);
  struct stat about;
  enum status status = enter(disk, err);
  if (status != STATUS_OK) return status;
  if (find(disk, name, &about))
    status =
        append_record(disk, &(struct record){.kind = REMOVE, .inode = about.st_ino, .name = name, .kept = name}, err);
  if (status == STATUS_OK) status = disk->inner->ops->remove(disk->inner, name, err);
  uint64_t free_bytes;
  if (status == STATUS_OK && disk->inner->ops->free_bytes(disk->inner, &free_bytes, &(struct error){0}) == STATUS_OK &&
      free_bytes < KEEPING_FREE_BYTES_MIN)
    empty_journal(disk);
  return leave(disk, status);
}

static enum status make_directory(struct disk *base, const char *name, struct error *err) {
  struct fault_disk *disk = disk_of(base);
  struct stat about;
  enum status status = enter(disk, err);
  if (status != STATUS_OK) return status;
  if (!find(disk, name, &about))
    status = disk->view.state.full ? refuse_full(disk, "make_directory", name, err)
                                   : append_record(disk, &(struct record){.kind = MAKE, .name = name}, err);
  if (status == STATUS_OK) status = disk->inner->ops->make_directory(disk->inner, name, err);
  return leave(disk, status);
}

struct visit {
  disk_name *visit;
  void *context;
};

static void visit_others(void *context, const char *name) {
  const struct visit *visit = context;
  if (strcmp(name, FAULT_DISK_DIRECTORY) != 0) visit->visit(visit->context, name);
}

static enum status list_directory(struct disk *base, const char *name, disk_name *visit, void *context,
                                  struct error *err) {
  struct fault_disk *disk = disk_of(base);
  struct visit others = {visit, context};
  enum status status = lock_and_check_power(disk, err);
  return status == STATUS_OK ? disk->inner->ops->list(disk->inner, name, visit_others, &others, err) : status;
}

static enum status get_free_bytes(struct disk *base, uint64_t *out, struct error *err) {
  struct fault_disk *disk = disk_of(base);
  enum status status = enter(disk, err);
  if (status != STATUS_OK) return status;
  bool full = disk->view.state.full;
  mutex_unlock(&disk->mutex);
  if (!full) return disk->inner->ops->free_bytes(disk->inner, out, err);
  *out = 0;
  return STATUS_OK;
}

/* ---- setting faults ---- */

void fault_disk_set(struct fault_disk *disk, const struct fault_disk_state *state) {
  mutex_lock(&disk->mutex);
  disk->view.state = *state;
  CHECK(pthread_cond_broadcast(&disk->woken) == 0);
  mutex_unlock(&disk->mutex);
}

void fault_disk_end_delay(struct fault_disk *disk) {
  mutex_lock(&disk->mutex);
  disk->hurried = true;
  CHECK(pthread_cond_broadcast(&disk->woken) == 0);
  mutex_unlock(&disk->mutex);
}

enum status fault_disk_cut(struct fault_disk *disk, struct error *err) {
  enum status status = enter(disk, err);
  if (status != STATUS_OK) return status;
  disk->view.lost = true;
  CHECK(pthread_cond_broadcast(&disk->woken) == 0);
  return leave(disk, STATUS_OK);
}

void fault_disk_view(struct fault_disk *disk, struct fault_disk_view *out) {
  mutex_lock(&disk->mutex);
  *out = disk->view;
  mutex_unlock(&disk->mutex);
}

static uint64_t number_of(const char *variable) {
  const char *text = getenv(variable);
  return text == NULL ? 0 : strtoull(text, NULL, 10);
}

enum status fault_disk_open(struct disk *inner, const char *directory, struct fault_disk **out, struct error *err) {
  static const struct disk_ops ops = {.open = open_file,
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
                                      .free_bytes = get_free_bytes};
  struct fault_disk *disk = xcalloc(1, sizeof *disk);
  pthread_condattr_t monotonic;
  disk->base = (struct disk){&ops, inner->copies_on_write};
  disk->inner = inner;
  disk->directory = xmalloc(strlen(directory) + 1);
  memcpy(disk->directory, directory, strlen(directory) + 1);
  disk->kill_at = number_of("KVSERVER_KILL_AT");
  disk->kill_names = number_of("KVSERVER_KILL_NAMES") != 0;
  list_init(&disk->dirty);
  CHECK(pthread_mutex_init(&disk->mutex, NULL) == 0);
  CHECK(pthread_condattr_init(&monotonic) == 0);
  CHECK(pthread_condattr_setclock(&monotonic, CLOCK_MONOTONIC) == 0);
  CHECK(pthread_cond_init(&disk->woken, &monotonic) == 0);
  CHECK(pthread_condattr_destroy(&monotonic) == 0);
  disk->journal = -1;
  disk->root = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
  enum status status = disk->root < 0 ? journal_failed(err, "opening the directory")
                                      : inner->ops->make_directory(inner, FAULT_DISK_DIRECTORY, err);
  if (status == STATUS_OK) {
    disk->journal =
        openat(disk->root, FAULT_DISK_DIRECTORY "/journal", O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, JOURNAL_MODE);
    status = disk->journal < 0 ? journal_failed(err, "opening") : read_journal(disk, err);
  }
  if (status == STATUS_OK)
    *out = disk;
  else
    fault_disk_close(disk);
  return status;
}

void fault_disk_close(struct fault_disk *disk) {
  if (disk->journal >= 0) close(disk->journal);
  if (disk->root >= 0) close(disk->root);
  while (!list_empty(&disk->dirty))
    free(list_pop_front(&disk->dirty));
  buffer_deinit(&disk->kept);
  buffer_deinit(&disk->record);
  free(disk->directory);
  CHECK(pthread_cond_destroy(&disk->woken) == 0);
  CHECK(pthread_mutex_destroy(&disk->mutex) == 0);
  free(disk);
}

struct disk *fault_disk_base(struct fault_disk *disk) {
  return &disk->base;
}

const char *fault_disk_directory(const struct fault_disk *disk) {
  return disk->directory;
}
