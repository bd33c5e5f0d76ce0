#include "lab/power/image.h"

#include "base/check.h"
#include "base/time_units.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/fs.h>
#include <linux/openat2.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum {
  BLOCK_BYTES = 4096,
  READ_BYTES = 16 * BLOCK_BYTES,
  MIB = 1 << 20,
  BUCKETS = 1024,
  TICK_MS = 20,  /* more than the resolution of the times of files; 2 s if they have only seconds */
  LOOKS_MAX = 5, /* other threads of the program can change a file or a folder meanwhile, so two looks must agree */
  OPEN_ATTEMPTS_MAX = 1000,
  PERMISSIONS = 07777
};

struct block {
  off_t offset;
  char bytes[BLOCK_BYTES];
};

struct file {
  struct file *next; /* in its bucket */
  int fd;
  struct stat about;    /* at the last copy; st_size is 0 without one */
  struct block *blocks; /* the durable content, without the blocks of zeros */
  size_t blocks_count, blocks_capacity;
  uint64_t read_bytes; /* by the last copy */
  bool is_lasting;     /* each write is a sync */
  bool is_torn;        /* the program was writing during the last copy */
  bool is_named;       /* by a durable name */
  bool was_synced;
  bool had_link; /* a file of O_TMPFILE has none until it gets its name */
  /* Only image_restore uses these: */
  nlink_t links_inside;
  off_t live_size;
  bool differs, must_be_replaced;
  const char *present_as;
};

struct name {
  char *path;
  char *target;      /* of a symbolic link */
  struct file *file; /* of a regular file */
  mode_t mode;
  uid_t user;
  gid_t group;
  ino_t inode;
  int64_t changed_ns;
  bool is_present; /* only in image_restore */
};

struct names {
  struct name *items;
  size_t count, capacity;
  bool is_torn;      /* the program was changing the folder during the walk */
  int64_t listed_ns; /* when the walk began */
};

struct image {
  int parent; /* paths begin here, because a program may delete its folder and create it again */
  char *folder;
  struct names names;
  struct file *files[BUCKETS];
  size_t files_count;
  uint64_t read_bytes;
  int64_t all_synced_ns;
  struct image_state state;
  char path[PATH_MAX], buffer[READ_BYTES];
};

static bool is_lost(const struct image *image) {
  return image->state.problem.text[0] != '\0';
}

static void fail(struct image *image, const char *what, int code) {
  if (is_lost(image)) return;
  error_set(&image->state.problem, STATUS_IO, "%s%s%s", what, code != 0 ? ": " : "",
            code != 0 ? errno_text(code).text : "");
}

static void exceed(struct image *image, int limit, const char *unit) {
  if (!is_lost(image)) error_set(&image->state.problem, STATUS_TOO_LARGE, "it has more than %d %s", limit, unit);
}

int image_open_at(int folder, const char *path, int flags, unsigned mode, uint64_t resolve) {
  struct open_how how = {.flags = (unsigned)flags | O_CLOEXEC, .mode = mode, .resolve = resolve};
  /* With RESOLVE_IN_ROOT or RESOLVE_BENEATH, a rename or a mount anywhere on the machine can make ".." fail. */
  for (int attempt = 1;; attempt++) {
    int fd = (int)syscall(SYS_openat2, folder, path, &how, sizeof how);
    if (fd >= 0 || errno != EAGAIN || attempt == OPEN_ATTEMPTS_MAX) return fd;
  }
}

static int open_beneath(int folder, const char *path, int flags) {
  return image_open_at(folder, path, flags, flags & O_CREAT ? S_IRUSR | S_IWUSR : 0,
                       RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS | RESOLVE_NO_XDEV);
}

static int64_t ns_of(struct timespec time) {
  return (int64_t)((uint64_t)time.tv_sec * MS_PER_SECOND * NS_PER_MS + (uint64_t)time.tv_nsec);
}

static int64_t now_ns(void) {
  struct timespec now;
  CHECK(clock_gettime(CLOCK_REALTIME, &now) == 0);
  return ns_of(now);
}

static char *copy_text(const char *text) {
  size_t size = strlen(text) + 1;
  return memcpy(xmalloc(size), text, size);
}

/* ---- the content of files ---- */

/* Compares the next block that is not zero with the copy. With `updates`, the copy gets the block. */
static bool differs_at(struct file *file, size_t index, off_t offset, const char *bytes, bool updates) {
  if (index < file->blocks_count && file->blocks[index].offset == offset &&
      memcmp(file->blocks[index].bytes, bytes, BLOCK_BYTES) == 0)
    return false;
  if (!updates) return true;
  if (index == file->blocks_capacity) {
    file->blocks_capacity += 1 + file->blocks_capacity / 2;
    file->blocks = xrealloc(file->blocks, file->blocks_capacity * sizeof *file->blocks);
  }
  file->blocks[index].offset = offset;
  memcpy(file->blocks[index].bytes, bytes, BLOCK_BYTES);
  return true;
}

/* Reads the next whole blocks at or after `*at` into the buffer, and skips holes. `*hole` is the end of the current
 * run of data. Returns their size, or 0 at the end. The first seek also waits for a write that is in progress. */
static size_t read_blocks(struct image *image, int fd, off_t *at, off_t *hole) {
  if (*at >= *hole) {
    off_t data = lseek(fd, *at, SEEK_DATA);
    if (data < 0 || (*hole = lseek(fd, data, SEEK_HOLE)) < 0) {
      if (errno != ENXIO) fail(image, "a file cannot be read", errno);
      return 0;
    }
    *at = data - data % BLOCK_BYTES;
  }
  size_t wanted = *hole - *at < READ_BYTES ? (size_t)(*hole - *at) : READ_BYTES;
  ssize_t len = pread(fd, image->buffer, wanted + -wanted % BLOCK_BYTES, *at);
  if (len < 0) fail(image, "a file cannot be read", errno);
  if (len <= 0) return 0;
  size_t padding = -(size_t)len % BLOCK_BYTES;
  memset(image->buffer + len, 0, padding);
  return (size_t)len + padding;
}

/* Returns whether a file differs from its copy. With `updates`, the copy gets the content of the file. */
static bool differs(struct image *image, struct file *file, bool updates) {
  static const char zeros[BLOCK_BYTES];
  bool is_different = false;
  size_t count = 0, len;
  if (updates) {
    image->read_bytes -= file->read_bytes;
    file->read_bytes = 0;
  }
  for (off_t at = 0, hole = 0; !is_lost(image) && (len = read_blocks(image, file->fd, &at, &hole)) > 0;) {
    for (size_t i = 0; i < len; i += BLOCK_BYTES, at += BLOCK_BYTES)
      if (memcmp(image->buffer + i, zeros, BLOCK_BYTES) != 0)
        is_different = differs_at(file, count++, at, image->buffer + i, updates) || is_different;
    if (is_different && !updates) return true;
    if (!updates) continue;
    file->read_bytes += len;
    image->read_bytes += len;
    if ((off_t)image->read_bytes + (hole - at) > (off_t)IMAGE_MIB_MAX * MIB)
      exceed(image, IMAGE_MIB_MAX, "MiB of data");
  }
  struct stat about = file->about;
  if (fstat(file->fd, &about) != 0) fail(image, "a file cannot be read", errno);
  is_different = is_different || count != file->blocks_count || about.st_size != file->about.st_size;
  if (updates) {
    file->about = about;
    file->blocks_count = count;
  }
  return is_different;
}

/* Makes the content of a file durable. Returns whether it was not durable before. */
static bool keep_content(struct image *image, struct file *file) {
  int looks = 0;
  while (looks < LOOKS_MAX && differs(image, file, true))
    looks++;
  file->is_torn = looks == LOOKS_MAX;
  return looks > 0;
}

static struct file *find_file(const struct image *image, const struct stat *about) {
  struct file *file = image->files[about->st_ino % BUCKETS];
  while (file != NULL && (file->about.st_ino != about->st_ino || file->about.st_dev != about->st_dev))
    file = file->next;
  return file;
}

/* Returns the file of a descriptor; NULL unless it is a regular file. `what` names it in a message. */
static struct file *track_file(struct image *image, int handle, const char *what) {
  struct stat about;
  if (fstat(handle, &about) != 0 || !S_ISREG(about.st_mode)) return NULL;
  struct file *file = find_file(image, &about);
  if (file != NULL) return file;
  char path[sizeof "/proc/self/fd/2147483647"];
  snprintf(path, sizeof path, "/proc/self/fd/%d", handle);
  int fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
  if (fd < 0) {
    fail(image, what, errno);
    return NULL;
  }
  posix_fadvise(fd, 0, 0, POSIX_FADV_RANDOM); /* reading ahead would turn preallocated space into data */
  struct file **bucket = &image->files[about.st_ino % BUCKETS];
  file = xmalloc(sizeof *file);
  *file = (struct file){.next = *bucket, .fd = fd, .about = about, .had_link = about.st_nlink > 0};
  file->about.st_size = 0;
  *bucket = file;
  if (++image->files_count > IMAGE_FILES_MAX) exceed(image, IMAGE_FILES_MAX, "files");
  /* A file from elsewhere can have been durable for long. */
  if (ns_of(about.st_mtim) <= image->all_synced_ns) keep_content(image, file);
  return file;
}

/* Frees the files that can never get a name again, or all files. */
static void drop_files(struct image *image, bool drops_all) {
  for (size_t i = 0; i < BUCKETS; i++) {
    for (struct file **link = &image->files[i], *file; (file = *link) != NULL;) {
      struct stat about;
      if (!drops_all && (file->is_named || !file->had_link || fstat(file->fd, &about) != 0 || about.st_nlink > 0)) {
        link = &file->next;
        continue;
      }
      *link = file->next;
      image->files_count--;
      image->read_bytes -= file->read_bytes;
      close(file->fd);
      free(file->blocks);
      free(file);
    }
  }
}

/* ---- names ---- */

static void free_names(struct names *names) {
  for (size_t i = 0; i < names->count; i++) {
    free(names->items[i].path);
    free(names->items[i].target);
  }
  free(names->items);
  *names = (struct names){0};
}

/* Handles the errno of a call for the name in image->path, which the program may just have changed. */
static void miss_name(struct image *image, struct names *names) {
  if (errno != ENOENT && errno != ENOTDIR && errno != ELOOP && errno != EINVAL) fail(image, image->path, errno);
  names->is_torn = true;
}

/* Fills in what a name refers to. Returns false and sets errno if that is not possible. */
static bool read_name(struct image *image, int folder, const char *entry, struct name *name) {
  struct stat about;
  if (fstatat(folder, entry, &about, AT_SYMLINK_NOFOLLOW) != 0) return false;
  *name = (struct name){.mode = about.st_mode,
                        .user = about.st_uid,
                        .group = about.st_gid,
                        .inode = about.st_ino,
                        .changed_ns = ns_of(about.st_ctim)};
  if (S_ISLNK(about.st_mode)) {
    ssize_t len = readlinkat(folder, entry, image->buffer, sizeof image->buffer - 1);
    if (len < 0) return false;
    image->buffer[len] = '\0';
    name->target = copy_text(image->buffer);
  }
  if (!S_ISREG(about.st_mode) || (name->file = find_file(image, &about)) != NULL) return true;
  int handle = open_beneath(folder, entry, O_PATH);
  if (handle < 0) return false;
  name->file = track_file(image, handle, image->path);
  close(handle);
  errno = ENOENT;
  return name->file != NULL;
}

/* Lists a name and all names below it. The first `at` bytes of image->path are the path of `folder`. */
static void walk(struct image *image, struct names *names, int folder, const char *entry, size_t at) {
  struct name name;
  at += (size_t)snprintf(image->path + at, sizeof image->path - at, "%s%s", at > 0 ? "/" : "", entry);
  if (at >= sizeof image->path) fail(image, "a path in its folder", ENAMETOOLONG);
  if (names->count > IMAGE_FILES_MAX) exceed(image, IMAGE_FILES_MAX, "files");
  if (is_lost(image)) return;
  if (!read_name(image, folder, entry, &name)) {
    miss_name(image, names);
    return;
  }
  if (names->count == names->capacity) {
    names->capacity += 1 + names->capacity;
    names->items = xrealloc(names->items, names->capacity * sizeof *names->items);
  }
  name.path = copy_text(image->path);
  names->items[names->count++] = name;
  if (!S_ISDIR(name.mode)) return;
  int fd = open_beneath(folder, entry, O_RDONLY | O_DIRECTORY);
  DIR *directory = fd >= 0 ? fdopendir(fd) : NULL;
  if (directory == NULL) {
    miss_name(image, names);
    if (fd >= 0) close(fd);
    return;
  }
  for (const struct dirent *child; errno = 0, (child = readdir(directory)) != NULL;)
    if (strcmp(child->d_name, ".") != 0 && strcmp(child->d_name, "..") != 0) walk(image, names, fd, child->d_name, at);
  if (errno != 0) miss_name(image, names);
  closedir(directory);
}

static int compare_paths(const void *one, const void *other) {
  return strcmp(((const struct name *)one)->path, ((const struct name *)other)->path);
}

/* Returns the present names, sorted, so that a folder precedes its content. */
static struct names list_names(struct image *image) {
  struct names names = {.listed_ns = now_ns()};
  walk(image, &names, image->parent, image->folder, 0);
  if (names.count > 0) qsort(names.items, names.count, sizeof *names.items, compare_paths);
  return names;
}

static bool is_same_name(const struct name *one, const struct name *other) {
  return (one->mode & S_IFMT) == (other->mode & S_IFMT) && one->file == other->file &&
         strcmp(one->path, other->path) == 0 && (one->target == NULL || strcmp(one->target, other->target) == 0);
}

static void mark_named(struct image *image, bool is_named) {
  for (size_t i = 0; i < image->names.count; i++) {
    struct file *file = image->names.items[i].file;
    if (file == NULL) continue;
    file->is_named = is_named;
    file->had_link = true;
    if (file->was_synced) image->state.has_synced_inside = true; /* even if synced before it entered the folder */
  }
}

/* Returns whether the times of the folders prove that no name has changed, which saves a walk. A folder that has
 * changed just before its walk can change again without getting another time. */
static bool are_names_kept(const struct image *image) {
  for (size_t i = 0; i < image->names.count; i++) {
    const struct name *name = &image->names.items[i];
    struct stat about;
    if (i > 0 && !S_ISDIR(name->mode)) continue;
    if (fstatat(image->parent, name->path, &about, AT_SYMLINK_NOFOLLOW) != 0) return false;
    int64_t tick_ns = (int64_t)(about.st_ctim.tv_nsec != 0 ? TICK_MS : 2 * MS_PER_SECOND) * NS_PER_MS;
    if (about.st_ino != name->inode || ns_of(about.st_ctim) != name->changed_ns) return false;
    if (name->changed_ns + tick_ns > image->names.listed_ns) return false;
  }
  return image->names.count > 0 && !image->names.is_torn;
}

/* Makes the present names durable. */
static void keep_names(struct image *image) {
  bool is_same = are_names_kept(image);
  mark_named(image, false);
  for (int looks = 0; looks < LOOKS_MAX && !is_same; looks++) {
    struct names names = list_names(image);
    is_same = !names.is_torn && names.count == image->names.count;
    for (size_t i = 0; is_same && i < names.count; i++)
      is_same = is_same_name(&names.items[i], &image->names.items[i]);
    free_names(&image->names);
    image->names = names;
  }
  image->names.is_torn = !is_same;
  mark_named(image, true);
  drop_files(image, false);
}

/* ---- syncs ---- */

static void free_if_lost(struct image *image) {
  if (!is_lost(image)) return;
  free_names(&image->names);
  drop_files(image, true);
}

void image_lose_track(struct image *image, const char *what, int code) {
  fail(image, what, code);
  free_if_lost(image);
}

bool image_sync(struct image *image, int handle, bool is_lasting) {
  if (is_lost(image)) return false;
  keep_names(image); /* it drops files, so it comes first */
  struct file *file = track_file(image, handle, "a file that it has synced");
  bool is_inside = file != NULL && file->is_named;
  if (file != NULL) {
    file->was_synced = true;
    file->is_lasting = file->is_lasting || is_lasting;
    if (!file->is_lasting) keep_content(image, file);
    *(is_inside ? &image->state.has_synced_inside : &image->state.has_synced_outside) = true;
  }
  free_if_lost(image);
  return is_inside && !is_lost(image);
}

void image_write_back(struct image *image) {
  if (is_lost(image)) return;
  keep_names(image);
  for (size_t i = 0; i < BUCKETS; i++)
    for (struct file *file = image->files[i]; file != NULL; file = file->next)
      keep_content(image, file);
  free_if_lost(image);
}

void image_sync_all(struct image *image) {
  image->all_synced_ns = now_ns();
  image_write_back(image);
}

struct image *image_open(const char *folder) {
  struct image *image = xcalloc(1, sizeof *image);
  const char *slash = strrchr(folder, '/');
  image->folder = copy_text(slash != NULL ? slash + 1 : folder);
  snprintf(image->path, sizeof image->path, "%.*s.", slash != NULL ? (int)(slash + 1 - folder) : 0, folder);
  image->parent = open(image->path, O_PATH | O_DIRECTORY | O_CLOEXEC);
  if (image->parent < 0) fail(image, folder, errno);
  image_sync_all(image);
  return image;
}

void image_close(struct image *image) {
  image_lose_track(image, "the image is closed", 0);
  if (image->parent >= 0) close(image->parent);
  free(image->folder);
  free(image);
}

const struct image_state *image_state(const struct image *image) {
  return &image->state;
}

/* ---- the power cut ---- */

/* Takes the latest content of the files that are in doubt, or whose writes are syncs. Such a write can also have made
 * the names durable. */
static void keep_doubtful(struct image *image) {
  bool has_synced = image->names.is_torn;
  for (size_t i = 0; i < BUCKETS; i++) {
    for (struct file *file = image->files[i]; file != NULL; file = file->next) {
      long flags = 0;
      bool has_attribute = ioctl(file->fd, FS_IOC_GETFLAGS, &flags) == 0 && (flags & FS_SYNC_FL); /* chattr +S */
      if (file->is_torn || file->is_lasting || has_attribute) has_synced = keep_content(image, file) || has_synced;
    }
  }
  if (has_synced) keep_names(image);
}

/* A file keeps its inode if that is possible, because a program may compare it. */
static void plan_files(struct image *image, const struct names *live) {
  for (size_t i = 0; i < live->count; i++) {
    if (live->items[i].file == NULL) continue;
    live->items[i].file->links_inside++;
    image->state.has_files = true;
  }
  for (size_t i = 0; i < BUCKETS; i++) {
    for (struct file *file = image->files[i]; file != NULL; file = file->next) {
      struct stat about;
      if (!file->is_named) continue;
      bool is_own = fstat(file->fd, &about) == 0 && about.st_nlink == file->links_inside && (about.st_mode & S_IWUSR);
      file->live_size = lseek(file->fd, 0, SEEK_END);
      file->differs = differs(image, file, false);
      file->must_be_replaced = file->differs && !is_own;
    }
  }
}

/* Returns the folder that has a name, and the last part of its path. */
static int open_parent(const struct image *image, char *path, const char **entry) {
  char *slash = strrchr(path, '/');
  *entry = slash != NULL ? slash + 1 : path;
  if (slash != NULL) *slash = '\0';
  int fd = open_beneath(image->parent, slash != NULL ? path : ".", O_PATH | O_DIRECTORY);
  if (slash != NULL) *slash = '/';
  return fd;
}

static void remove_name(struct image *image, struct name *name) {
  const char *entry;
  int folder = open_parent(image, name->path, &entry);
  if (folder < 0 || unlinkat(folder, entry, S_ISDIR(name->mode) ? AT_REMOVEDIR : 0) != 0)
    fail(image, name->path, errno);
  if (folder >= 0) close(folder);
}

static bool write_content(int folder, const char *entry, const struct name *name) {
  const struct file *file = name->file;
  int fd = open_beneath(folder, entry, O_WRONLY | O_TRUNC | (file->present_as == NULL ? O_CREAT | O_EXCL : 0));
  bool is_done = fd >= 0;
  for (size_t i = 0; is_done && i < file->blocks_count; i++) {
    errno = ENOSPC;
    is_done = pwrite(fd, file->blocks[i].bytes, BLOCK_BYTES, file->blocks[i].offset) == BLOCK_BYTES;
  }
  is_done = is_done && ftruncate(fd, file->about.st_size) == 0 && fchmod(fd, file->about.st_mode & PERMISSIONS) == 0 &&
            futimens(fd, (struct timespec[]){file->about.st_atim, file->about.st_mtim}) == 0;
  if (fd >= 0) close(fd);
  return is_done;
}

static bool create_name(const struct image *image, int folder, const char *entry, const struct name *name) {
  const struct file *file = name->file;
  if (file != NULL && file->present_as != NULL) return linkat(image->parent, file->present_as, folder, entry, 0) == 0;
  bool is_done = file != NULL           ? write_content(folder, entry, name)
                 : name->target != NULL ? symlinkat(name->target, folder, entry) == 0
                 : S_ISDIR(name->mode)  ? mkdirat(folder, entry, name->mode & PERMISSIONS) == 0
                                        : mknodat(folder, entry, name->mode, 0) == 0;
  return is_done && fchownat(folder, entry, name->user, name->group, AT_SYMLINK_NOFOLLOW) == 0;
}

static void restore_name(struct image *image, struct name *name) {
  struct file *file = name->file;
  bool must_rewrite = file != NULL && file->differs && file->present_as != NULL;
  if (name->is_present && !must_rewrite) return;
  const char *entry;
  int folder = open_parent(image, name->path, &entry);
  if (folder < 0 || (!name->is_present && !create_name(image, folder, entry, name)) ||
      (must_rewrite && !write_content(folder, entry, name)))
    fail(image, name->path, errno);
  if (folder >= 0) close(folder);
  if (file == NULL) return;
  file->present_as = name->path;
  file->differs = false;
}

static struct name *find_name(const struct names *names, const struct name *name) {
  return names->count > 0 ? bsearch(name, names->items, names->count, sizeof *name, compare_paths) : NULL;
}

void image_restore(struct image *image, image_report *report, void *context) {
  struct names live = list_names(image);
  keep_doubtful(image);
  plan_files(image, &live);
  for (size_t i = live.count; i-- > 0 && !is_lost(image);) {
    struct name *name = &live.items[i], *durable = find_name(&image->names, name);
    if (durable == NULL) report(context, IMAGE_REMOVED, name->path, 0, 0);
    if (durable == NULL || !is_same_name(name, durable) || (name->file != NULL && name->file->must_be_replaced)) {
      remove_name(image, name);
      continue;
    }
    durable->is_present = true;
    if (name->file != NULL) name->file->present_as = durable->path;
  }
  for (size_t i = 0; i < image->names.count && !is_lost(image); i++) {
    struct name *name = &image->names.items[i];
    const struct name *before = find_name(&live, name);
    if (before == NULL || !is_same_name(name, before))
      report(context, IMAGE_RETURNED, name->path, 0, 0);
    else if (name->file != NULL && name->file->differs)
      report(context, IMAGE_CONTENT, name->path, name->file->live_size, name->file->about.st_size);
    restore_name(image, name);
  }
  free_names(&live);
  free_if_lost(image);
}
