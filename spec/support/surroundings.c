/* Lets specs change the environment of a process: it hides paths, overrides host names, and makes the disk hang.
 * spec/support/surroundings.lua preloads this library (LD_PRELOAD). The library is never linked into kvserver. It needs
 * no privileges and does not affect other processes.
 *
 *   SURROUNDINGS_HIDE=PATH    this path and the paths below it cannot be opened, as if they did not exist
 *   SURROUNDINGS_NAMES=FILE   host names and their addresses, one name per line: "NAME ADDRESS ...". If a line has no
 *                             address, the lookup of its name never returns, as if the name server did not answer.
 *                             The file is read at every lookup. The system resolves all other names.
 *   SURROUNDINGS_HANG=FILE    while this file exists, the disk hangs: no fdatasync returns
 *   SURROUNDINGS_SLOW=FILE    while this file exists, each fsync or fdatasync takes as many more milliseconds as the
 *                             file has bytes
 *   SURROUNDINGS_SYNCS=FILE   each fsync or fdatasync appends a line to this file: the function name and the path
 *   SURROUNDINGS_PORTS=FILE   each listen on an IPv4 socket appends one byte to this file
 *   SURROUNDINGS_NICE=FILE    setpriority creates this file
 *   SURROUNDINGS_NO_IPV6=1    the kernel has no IPv6
 *   SURROUNDINGS_NO_CLONE3=1  system leaves ENOSYS in errno, as that of glibc 2.41 does if a sandbox denies clone3
 *   SURROUNDINGS_THREADS=N    only the first N calls of pthread_create succeed; `ulimit -u` would not bind root
 *   SURROUNDINGS_STILL=1      the monotonic clock stands still, so nothing seems to take time
 *   SURROUNDINGS_FULL=FILE    all file systems pretend to be btrfs. While this file exists, they are full: a pwrite,
 *                             even over existing bytes, can use only the space that this process has freed with
 *                             ftruncate or unlinkat since. syncfs and turning off copy-on-write ("nocow") are only
 *                             logged as syncs.
 *
 * Thread-safe. The changes affect calls by kvserver, libuv and Lua, but not calls inside libc. */
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/fs.h>
#include <linux/magic.h>
#include <netdb.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { LINE_CHARS = 1024, HANG_STEP_US = 1000, US_PER_MS = 1000 };

static void *next_of(const char *name) {
  void *found = dlsym(RTLD_NEXT, name);
  if (found == NULL) abort();
  return found;
}

/* ---- a sandbox without clone3 ---- */

int system(const char *command) {
  int (*next)(const char *);
  *(void **)&next = next_of("system");
  int status = next(command);
  if (getenv("SURROUNDINGS_NO_CLONE3") != NULL) errno = ENOSYS;
  return status;
}

/* ---- a limit of threads ---- */

int pthread_create(pthread_t *thread, const pthread_attr_t *attributes, void *(*run)(void *), void *context) {
  static atomic_long calls;
  int (*next)(pthread_t *, const pthread_attr_t *, void *(*)(void *), void *);
  *(void **)&next = next_of("pthread_create");
  const char *limit = getenv("SURROUNDINGS_THREADS");
  if (limit != NULL && atomic_fetch_add(&calls, 1) >= strtol(limit, NULL, 10)) return EAGAIN;
  return next(thread, attributes, run, context);
}

/* ---- paths that do not exist ---- */

static bool is_hidden(const char *path) {
  const char *hidden = getenv("SURROUNDINGS_HIDE");
  if (hidden == NULL || strncmp(path, hidden, strlen(hidden)) != 0) return false;
  char next = path[strlen(hidden)];
  if (next != '\0' && next != '/') return false;
  errno = ENOENT;
  return true;
}

int open(const char *path, int flags, ...) {
  int (*real)(const char *, int, ...);
  *(void **)&real = next_of("open");
  va_list list;
  va_start(list, flags);
  mode_t mode = (flags & O_CREAT) != 0 ? va_arg(list, mode_t) : 0;
  va_end(list);
  return is_hidden(path) ? -1 : real(path, flags, mode);
}

int openat(int directory, const char *path, int flags, ...) {
  int (*real)(int, const char *, int, ...);
  *(void **)&real = next_of("openat");
  va_list list;
  va_start(list, flags);
  mode_t mode = (flags & O_CREAT) != 0 ? va_arg(list, mode_t) : 0;
  va_end(list);
  return is_hidden(path) ? -1 : real(directory, path, flags, mode);
}

ssize_t readlink(const char *path, char *out, size_t size) {
  ssize_t (*real)(const char *, char *, size_t);
  *(void **)&real = next_of("readlink");
  return is_hidden(path) ? -1 : real(path, out, size);
}

DIR *opendir(const char *path) {
  DIR *(*real)(const char *);
  *(void **)&real = next_of("opendir");
  return is_hidden(path) ? NULL : real(path);
}

FILE *fopen(const char *path, const char *mode) {
  FILE *(*real)(const char *, const char *);
  *(void **)&real = next_of("fopen");
  return is_hidden(path) ? NULL : real(path, mode);
}

/* ---- sockets ---- */

int socket(int family, int type, int protocol) {
  int (*real)(int, int, int);
  *(void **)&real = next_of("socket");
  if (family != AF_INET6 || getenv("SURROUNDINGS_NO_IPV6") == NULL) return real(family, type, protocol);
  errno = EAFNOSUPPORT;
  return -1;
}

/* ---- time ---- */

/* Does not use next_of, because a sanitizer reads the clock while it allocates memory for dlsym. */
int clock_gettime(clockid_t clock, struct timespec *out) {
  if (clock != CLOCK_MONOTONIC || getenv("SURROUNDINGS_STILL") == NULL)
    return (int)syscall(SYS_clock_gettime, clock, out);
  *out = (struct timespec){.tv_sec = 1};
  return 0;
}

/* ---- priorities ---- */

/* <sys/resource.h> is not included, because the type of `which` differs between C libraries. */
int setpriority(int which, id_t who, int value);

int setpriority(int which, id_t who, int value) {
  const char *file = getenv("SURROUNDINGS_NICE");
  if (file != NULL && close(creat(file, S_IRUSR | S_IWUSR)) != 0) abort();
  return (int)syscall(SYS_setpriority, which, who, value);
}

/* ---- syncs ---- */

static void log_sync(const char *call, int fd) {
  const char *file = getenv("SURROUNDINGS_SYNCS");
  char link[LINE_CHARS], path[LINE_CHARS];
  if (file == NULL) return;
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  ssize_t len = readlink(link, path, sizeof path - 1);
  FILE *log = fopen(file, "ae");
  if (log == NULL) abort();
  fprintf(log, "%s %.*s\n", call, len < 0 ? 0 : (int)len, path);
  fclose(log);
}

static void delay_sync(void) {
  const char *file = getenv("SURROUNDINGS_SLOW");
  struct stat about;
  if (file != NULL && stat(file, &about) == 0) usleep((useconds_t)about.st_size * US_PER_MS);
}

int fsync(int fd) {
  int (*real)(int);
  *(void **)&real = next_of("fsync");
  log_sync("fsync", fd);
  delay_sync();
  return real(fd);
}

int fdatasync(int fd) {
  int (*real)(int);
  log_sync("fdatasync", fd);
  *(void **)&real = next_of("fdatasync");
  const char *file = getenv("SURROUNDINGS_HANG");
  while (file != NULL && access(file, F_OK) == 0)
    usleep(HANG_STEP_US);
  delay_sync();
  return real(fd);
}

/* ---- a full copy-on-write file system ---- */

static atomic_llong freed_bytes;

static bool copies_on_write(void) {
  return getenv("SURROUNDINGS_FULL") != NULL;
}

static bool is_full(void) {
  const char *file = getenv("SURROUNDINGS_FULL");
  return file != NULL && access(file, F_OK) == 0;
}

int fstatfs(int fd, struct statfs *out) {
  int (*real)(int, struct statfs *);
  *(void **)&real = next_of("fstatfs");
  int result = real(fd, out);
  if (copies_on_write()) out->f_type = BTRFS_SUPER_MAGIC;
  return result;
}

int fstatvfs(int fd, struct statvfs *out) {
  int (*real)(int, struct statvfs *);
  *(void **)&real = next_of("fstatvfs");
  int result = real(fd, out);
  if (is_full()) out->f_bavail = 0;
  return result;
}

int syncfs(int fd) {
  log_sync("syncfs", fd);
  return 0;
}

#ifdef __GLIBC__
typedef unsigned long ioctl_request;
#else
typedef int ioctl_request;
#endif

int ioctl(int fd, ioctl_request request, ...) {
  int (*real)(int, ioctl_request, ...);
  *(void **)&real = next_of("ioctl");
  va_list list;
  va_start(list, request);
  int *argument = va_arg(list, int *);
  va_end(list);
  if (!copies_on_write() || (request != (ioctl_request)FS_IOC_GETFLAGS && request != FS_IOC_SETFLAGS))
    return real(fd, request, argument);
  if (request == FS_IOC_SETFLAGS && (*argument & FS_NOCOW_FL) != 0) log_sync("nocow", fd);
  return 0;
}

int ftruncate(int fd, off_t size) {
  int (*real)(int, off_t);
  *(void **)&real = next_of("ftruncate");
  struct stat about;
  if (is_full() && fstat(fd, &about) == 0) freed_bytes += about.st_size - size;
  return real(fd, size);
}

int unlinkat(int directory, const char *name, int flags) {
  int (*real)(int, const char *, int);
  *(void **)&real = next_of("unlinkat");
  struct stat about;
  if (is_full() && fstatat(directory, name, &about, 0) == 0) freed_bytes += about.st_size;
  return real(directory, name, flags);
}

ssize_t pwrite(int fd, const void *data, size_t len, off_t offset) {
  ssize_t (*real)(int, const void *, size_t, off_t);
  *(void **)&real = next_of("pwrite");
  if (is_full() && atomic_fetch_sub(&freed_bytes, (long long)len) < (long long)len) {
    freed_bytes += (long long)len;
    errno = ENOSPC;
    return -1;
  }
  return real(fd, data, len, offset);
}

/* ---- ports ---- */

int listen(int fd, int backlog) {
  int (*real)(int, int), family = AF_UNSPEC;
  *(void **)&real = next_of("listen");
  getsockopt(fd, SOL_SOCKET, SO_DOMAIN, &family, &(socklen_t){sizeof family});
  const char *path = getenv("SURROUNDINGS_PORTS");
  FILE *file = path != NULL && family == AF_INET ? fopen(path, "ae") : NULL;
  if (file != NULL) {
    fputc('.', file);
    fclose(file);
  }
  return real(fd, backlog);
}

/* ---- names ---- */

typedef int resolver(const char *, const char *, const struct addrinfo *, struct addrinfo **);

/* Looks up `host` in the file SURROUNDINGS_NAMES, and stores its addresses in `line`. Returns false if the file does
 * not list `host`. */
static bool find_line(const char *host, char line[LINE_CHARS]) {
  const char *path = getenv("SURROUNDINGS_NAMES");
  FILE *file = path != NULL && host != NULL ? fopen(path, "re") : NULL;
  if (file == NULL) return false;
  size_t len = strlen(host);
  bool found = false;
  while (!found && fgets(line, LINE_CHARS, file) != NULL) {
    line[strcspn(line, "\n")] = '\0';
    found = strncmp(line, host, len) == 0 && (line[len] == ' ' || line[len] == '\0');
  }
  fclose(file);
  if (found) memmove(line, line + len, strlen(line + len) + 1);
  return found;
}

int getaddrinfo(const char *host, const char *service, const struct addrinfo *hints, struct addrinfo **out) {
  resolver *real;
  *(void **)&real = next_of("getaddrinfo");
  char line[LINE_CHARS];
  bool literal = hints != NULL && (hints->ai_flags & AI_NUMERICHOST) != 0;
  if (literal || !find_line(host, line)) return real(host, service, hints, out);
  struct addrinfo **end = out;
  char *rest = line;
  for (char *address; (address = strtok_r(rest, " ", &rest)) != NULL;) {
    int status = real(address, service, hints, end);
    if (status != 0) return status;
    while (*end != NULL)
      end = &(*end)->ai_next;
  }
  while (end == out)
    pause();
  return 0;
}
