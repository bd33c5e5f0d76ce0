#include "lab/power/power.h"

#include "base/check.h"
#include "base/list.h"
#include "base/mutex.h"
#include "base/time_units.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/audit.h>
#include <linux/filter.h>
#include <linux/openat2.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#if defined(__x86_64__)
#define OWN_ARCH AUDIT_ARCH_X86_64
#elif defined(__aarch64__) && !defined(__AARCH64EB__)
#define OWN_ARCH AUDIT_ARCH_AARCH64
#else
#define OWN_ARCH 0 /* the filter is not made for this processor */
#endif

enum {
  ONLY_KILL_INTERRUPTS = 1 << 5, /* SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV, which older headers lack */
  SYNCED_WRITE_FLAGS = 2 | 4,    /* RWF_DSYNC and RWF_SYNC */
  FAIR_SHARE_DIVISOR = 5,        /* a real disk, too, takes some of the time */
  STATUS_BYTES = 1024,           /* the beginning of /proc/PID/status, which includes the umask and the user */
  PERMISSIONS = 07777
};

/* ---- the filter ---- */

enum effect {
  SYNCS_FILE,       /* its first argument is the descriptor */
  SYNCS_ALL,        /* also if it may sync less */
  SYNCS_EACH_WRITE, /* of the descriptor in its first argument, from now on */
  OPENS_SYNCED,     /* the path precedes the flags, and the mode follows them */
  IS_MISSING        /* it could sync unseen, so it fails as on an old kernel */
};

/* With `flags`, a row applies only if its argument has one of them. sync_file_range promises nothing, so it has no row.
 * O_DIRECT promises nothing either, but it is enough for some disks. */
static const struct rule {
  int number;
  enum effect effect;
  unsigned argument, flags;
} rules[] = {{SYS_fsync, SYNCS_FILE, 0, 0},
             {SYS_fdatasync, SYNCS_FILE, 0, 0},
             {SYS_sync, SYNCS_ALL, 0, 0},
             {SYS_syncfs, SYNCS_ALL, 0, 0},
             {SYS_msync, SYNCS_ALL, 2, MS_SYNC},
             {SYS_pwritev2, SYNCS_EACH_WRITE, 5, SYNCED_WRITE_FLAGS},
             {SYS_openat, OPENS_SYNCED, 2, O_DSYNC | O_DIRECT},
#ifdef SYS_open
             {SYS_open, OPENS_SYNCED, 1, O_DSYNC | O_DIRECT},
#endif
             {SYS_openat2, IS_MISSING, 0, 0},
             {SYS_io_uring_setup, IS_MISSING, 0, 0},
             {SYS_io_setup, IS_MISSING, 0, 0}};

enum { RULES_COUNT = sizeof rules / sizeof rules[0], STEPS_PER_RULE = 5, OTHER_STEPS = 5 };

#define LOAD(offset)            ((struct sock_filter)BPF_STMT(BPF_LD | BPF_W | BPF_ABS, (uint32_t)(offset)))
#define UNLESS(test, k, length) ((struct sock_filter)BPF_JUMP(BPF_JMP | (test) | BPF_K, (uint32_t)(k), 0, length))
#define RETURN(action)          ((struct sock_filter)BPF_STMT(BPF_RET | BPF_K, action))

/* Returns the descriptor that receives the calls; or -1 and errno. */
static int install_filter(void) {
  struct sock_filter steps[RULES_COUNT * STEPS_PER_RULE + OTHER_STEPS], *step = steps;
  *step++ = LOAD(offsetof(struct seccomp_data, arch));
  *step++ = (struct sock_filter)BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, OWN_ARCH, 1, 0);
  *step++ = RETURN(SECCOMP_RET_USER_NOTIF);
  *step++ = LOAD(offsetof(struct seccomp_data, nr));
  for (const struct rule *rule = rules; rule < rules + RULES_COUNT; rule++) {
    *step++ = UNLESS(BPF_JEQ, rule->number, rule->flags != 0 ? STEPS_PER_RULE - 1 : 1);
    if (rule->flags != 0) {
      *step++ = LOAD(offsetof(struct seccomp_data, args) + rule->argument * sizeof(uint64_t));
      *step++ = UNLESS(BPF_JSET, rule->flags, 1);
    }
    *step++ = RETURN(rule->effect == IS_MISSING ? SECCOMP_RET_ERRNO | ENOSYS : SECCOMP_RET_USER_NOTIF);
    if (rule->flags != 0) *step++ = RETURN(SECCOMP_RET_ALLOW);
  }
  *step++ = RETURN(SECCOMP_RET_ALLOW);
  struct sock_fprog filter = {(unsigned short)(step - steps), steps};
  if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0) return -1;
  return (int)syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_NEW_LISTENER | ONLY_KILL_INTERRUPTS,
                      &filter);
}

/* Returns 0 or an errno. A sandbox can kill a process for the attempt, so a child makes it. */
static int try_filter(void) {
  int ends[2], code = EPERM;
  if (pipe2(ends, O_CLOEXEC) != 0) return errno;
  pid_t pid = fork();
  if (pid == 0) {
    code = install_filter() >= 0 ? 0 : errno;
    _exit(write(ends[1], &code, sizeof code) < 0);
  }
  if (pid < 0) code = errno;
  close(ends[1]);
  while (read(ends[0], &code, sizeof code) < 0 && errno == EINTR)
    continue;
  close(ends[0]);
  while (pid > 0 && waitpid(pid, NULL, 0) < 0 && errno == EINTR)
    continue;
  return code;
}

bool power_is_possible(struct error *err) {
  char own[sizeof "2147483647"] = {0};
  const char *why = OWN_ARCH == 0 ? "kvserver can watch syncs only on x86-64 and ARM64" : NULL;
  if (readlink("/proc/self", own, sizeof own - 1) < 0 || strtol(own, NULL, 10) != getpid())
    why = "/proc is missing, or belongs to another pid namespace";
  int code = why == NULL ? try_filter() : 0;
  if (code == EBUSY) why = "another program already watches the system calls, as on WSL2";
  if (code == EINVAL) why = "this needs Linux 5.19 with seccomp filters";
  if (why != NULL) error_set(err, STATUS_UNSUPPORTED, "%s", why);
  if (why == NULL && code != 0) error_set(err, STATUS_IO, "this system forbids seccomp: %s", errno_text(code).text);
  if (why != NULL || code != 0) return false;
  int fd = image_open_at(AT_FDCWD, "/", O_PATH, 0, 0);
  if (fd < 0) error_set(err, STATUS_IO, "this system forbids openat2: %s", errno_text(errno).text);
  return fd >= 0 && close(fd) == 0;
}

/* A message of one byte, with one descriptor. */
struct parcel {
  struct msghdr message;
  struct iovec part;
  char byte;
  _Alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof(int))];
};

static struct cmsghdr *parcel_init(struct parcel *parcel) {
  *parcel = (struct parcel){.part = {&parcel->byte, 1}};
  parcel->message = (struct msghdr){.msg_iov = &parcel->part,
                                    .msg_iovlen = 1,
                                    .msg_control = parcel->control,
                                    .msg_controllen = sizeof parcel->control};
  return (struct cmsghdr *)(void *)parcel->control;
}

enum status power_report(int socket, struct error *err) {
  struct parcel parcel;
  struct cmsghdr *header = parcel_init(&parcel);
  *header = (struct cmsghdr){.cmsg_len = CMSG_LEN(sizeof(int)), .cmsg_level = SOL_SOCKET, .cmsg_type = SCM_RIGHTS};
  int listener = install_filter();
  memcpy(CMSG_DATA(header), &listener, sizeof listener);
  int code = listener >= 0 && sendmsg(socket, &parcel.message, MSG_NOSIGNAL) == 1 ? 0 : errno;
  if (listener >= 0) close(listener);
  close(socket);
  return code == 0 ? STATUS_OK : error_set(err, STATUS_IO, "cannot watch the syncs: %s", errno_text(code).text);
}

/* ---- the thread that serves the calls ---- */

struct sync {
  struct list link;
  uint64_t id, began_ms;
  int handle; /* of its file or folder; -1 if it syncs everything */
};

struct power {
  pthread_t thread;
  int wakeup;
  int socket;          /* delivers the listener */
  int listener;        /* -1 until then */
  struct list waiting; /* the syncs, oldest first; only the thread uses them */
  _Atomic uint32_t delay_ms;
  atomic_bool is_stopped;
  pthread_mutex_t mutex; /* for the fields below */
  struct image *image;
  uint64_t syncs_count;
  uint64_t excess_ms, excess_ms_max, drained_at_ms; /* a bucket that copies fill, and that time drains */
};

static uint64_t now_ms(void) {
  struct timespec now;
  CHECK(clock_gettime(CLOCK_MONOTONIC, &now) == 0);
  return (uint64_t)now.tv_sec * MS_PER_SECOND + (uint64_t)now.tv_nsec / NS_PER_MS;
}

/* Lets the kernel execute a call; with `is_done`, the call returns 0 instead. Its process may be gone. */
static void answer(const struct power *power, uint64_t id, bool is_done) {
  struct seccomp_notif_resp response = {.id = id, .flags = is_done ? 0 : SECCOMP_USER_NOTIF_FLAG_CONTINUE};
  ioctl(power->listener, SECCOMP_IOCTL_NOTIF_SEND, &response);
}

static bool is_waiting(const struct power *power, uint64_t id) {
  return ioctl(power->listener, SECCOMP_IOCTL_NOTIF_ID_VALID, &id) == 0;
}

/* Handles the errno of a look at the calling process. It does not matter if the process was killed meanwhile. */
static void miss_call(struct power *power, const struct seccomp_notif *call, const char *what) {
  int code = errno;
  if (is_waiting(power, call->id)) image_lose_track(power->image, what, code);
}

/* Opens an entry of the caller's folder in /proc. */
static int open_entry(struct power *power, const struct seccomp_notif *call, const char *entry, int flags) {
  char path[PATH_MAX];
  snprintf(path, sizeof path, "/proc/%u/%s", call->pid, entry);
  int fd = open(path, flags | O_CLOEXEC);
  if (fd < 0) miss_call(power, call, "one of its processes is undumpable, or belongs to another user");
  return fd;
}

/* Returns a handle of a descriptor of the caller; -1 unless that is a regular file or a folder. */
static int open_descriptor(struct power *power, const struct seccomp_notif *call, int number) {
  char name[sizeof "-2147483648"];
  snprintf(name, sizeof name, "%d", number);
  int folder = open_entry(power, call, "fd", O_RDONLY | O_DIRECTORY);
  if (folder < 0) return -1;
  int handle = openat(folder, name, O_PATH | O_CLOEXEC);
  if (handle < 0 && errno != ENOENT) miss_call(power, call, "a file that it has synced");
  close(folder);
  struct stat about;
  if (handle < 0 || (fstat(handle, &about) == 0 && (S_ISREG(about.st_mode) || S_ISDIR(about.st_mode)))) return handle;
  close(handle);
  return -1;
}

/* Reads a text that ends with a zero byte, or with the entry. Returns false if there is none. */
static bool read_entry(struct power *power, const struct seccomp_notif *call, const char *entry, uint64_t offset,
                       char *text, size_t size) {
  int fd = open_entry(power, call, entry, O_RDONLY);
  if (fd < 0) return false;
  ssize_t len = pread(fd, text, size - 1, (off_t)offset);
  close(fd);
  text[len > 0 ? len : 0] = '\0';
  return len > 0;
}

static unsigned status_field(const char *status, const char *label, int base) {
  const char *found = strstr(status, label);
  return found != NULL ? (unsigned)strtoul(found + strlen(label), NULL, base) : 0;
}

/* The arguments of open and openat. */
struct opening {
  int folder; /* a handle of the folder at which the path begins */
  char path[PATH_MAX];
  int flags;
  unsigned mode;
};

static int open_path(const struct opening *opening, int flags, unsigned mode) {
  return image_open_at(opening->folder, opening->path, flags, mode,
                       RESOLVE_NO_MAGICLINKS | (opening->path[0] == '/' ? RESOLVE_IN_ROOT : 0));
}

/* Handles the errno of open_path. Some errors are those that the kernel is about to give the caller. */
static void miss_path(struct power *power, const struct seccomp_notif *call, const char *path) {
  bool is_certain = strncmp(path, "/proc/", strlen("/proc/")) != 0 && strncmp(path, "/dev/", strlen("/dev/")) != 0;
  if (!is_certain || (errno != ENOENT && errno != ENOTDIR && errno != EINVAL && errno != EOPNOTSUPP))
    miss_call(power, call, path);
}

/* Creates the file on behalf of the caller, because a file that the kernel creates for it could not be identified. The
 * caller must have the same user and root directory as this process. Returns whether the system call was answered. */
static bool create_synced(struct power *power, const struct seccomp_notif *call, const struct opening *opening) {
  char status[STATUS_BYTES], root[PATH_MAX];
  struct stat theirs, ours;
  if (!read_entry(power, call, "status", 0, status, sizeof status)) return false;
  snprintf(root, sizeof root, "/proc/%u/root", call->pid);
  if (status_field(status, "\nUid:", 10) != geteuid() || stat(root, &theirs) != 0 || stat("/", &ours) != 0 ||
      theirs.st_dev != ours.st_dev || theirs.st_ino != ours.st_ino || !is_waiting(power, call->id)) {
    errno = 0;
    miss_call(power, call, "it creates a file with O_SYNC or O_DIRECT as another user, or in another root");
    return false;
  }
  int fd = open_path(opening, opening->flags, S_IRUSR | S_IWUSR);
  if (fd < 0) {
    miss_path(power, call, opening->path);
    return false;
  }
  image_sync(power->image, fd, true);
  struct seccomp_notif_addfd add = {.id = call->id,
                                    .flags = SECCOMP_ADDFD_FLAG_SEND,
                                    .srcfd = (uint32_t)fd,
                                    .newfd_flags = (uint32_t)opening->flags & O_CLOEXEC};
  bool is_answered = fchmod(fd, opening->mode & ~status_field(status, "\nUmask:", 8)) == 0 &&
                     ioctl(power->listener, SECCOMP_IOCTL_NOTIF_ADDFD, &add) >= 0;
  if (!is_answered) miss_call(power, call, opening->path);
  close(fd);
  return is_answered;
}

/* Returns the descriptor that a path such as /dev/fd/3 names, or -1. In this process, it would name another file. */
static int descriptor_in(const char *path) {
  static const char *const folders[] = {"/dev/fd/", "/proc/self/fd/"};
  for (size_t i = 0; i < sizeof folders / sizeof folders[0]; i++) {
    char *end;
    if (strncmp(path, folders[i], strlen(folders[i])) != 0) continue;
    long number = strtol(path + strlen(folders[i]), &end, 10);
    return *end == '\0' ? (int)number : -1;
  }
  return strcmp(path, "/dev/stdout") == 0 ? STDOUT_FILENO : strcmp(path, "/dev/stderr") == 0 ? STDERR_FILENO : -1;
}

/* Follows a call after which each write to a file is a sync. Takes `handle`, unless it is -1. */
static void sync_each_write(struct power *power, int handle) {
  if (handle < 0) return;
  image_sync(power->image, handle, true);
  close(handle);
}

/* Follows the opening of a file whose writes are syncs. Returns whether it has answered the call. */
static bool open_synced(struct power *power, const struct seccomp_notif *call, const __u64 *flags) {
  struct opening opening = {.flags = (int)flags[0], .mode = (unsigned)flags[1] & PERMISSIONS};
  if ((opening.flags & O_ACCMODE) == O_RDONLY) return false;
  if (!read_entry(power, call, "mem", flags[-1], opening.path, sizeof opening.path)) return false;
  int named = descriptor_in(opening.path), start = call->data.nr == SYS_openat ? (int)call->data.args[0] : AT_FDCWD;
  if (named >= 0) {
    sync_each_write(power, open_descriptor(power, call, named));
    return false;
  }
  opening.folder = opening.path[0] == '/' ? open_entry(power, call, "root", O_PATH)
                   : start == AT_FDCWD    ? open_entry(power, call, "cwd", O_PATH)
                                          : open_descriptor(power, call, start);
  if (opening.folder < 0) return false;
  bool is_unnamed = (opening.flags & O_TMPFILE) == O_TMPFILE, is_answered = false;
  int handle = is_unnamed ? -1 : open_path(&opening, O_PATH | (opening.flags & O_NOFOLLOW), 0);
  if (handle >= 0)
    sync_each_write(power, handle);
  else if (is_unnamed || (errno == ENOENT && (opening.flags & O_CREAT)))
    is_answered = create_synced(power, call, &opening);
  else
    miss_path(power, call, opening.path);
  close(opening.folder);
  return is_answered;
}

/* Begins a call. Returns whether it waits, or has got its answer. */
static bool begin(struct power *power, const struct seccomp_notif *call) {
  const struct rule *rule = rules;
  while (rule < rules + RULES_COUNT && rule->number != call->data.nr)
    rule++;
  if (call->data.arch != OWN_ARCH || rule == rules + RULES_COUNT) {
    image_lose_track(power->image, "it runs a program for another processor", 0);
    return false;
  }
  if (rule->effect == OPENS_SYNCED) return open_synced(power, call, &call->data.args[rule->argument]);
  int handle = rule->effect == SYNCS_ALL ? -1 : open_descriptor(power, call, (int)call->data.args[0]);
  if (handle < 0 && rule->effect != SYNCS_ALL) return false;
  if (rule->effect == SYNCS_EACH_WRITE) {
    sync_each_write(power, handle);
    return false;
  }
  struct sync *sync = xmalloc(sizeof *sync);
  *sync = (struct sync){.id = call->id, .began_ms = now_ms(), .handle = handle};
  list_push_back(&power->waiting, &sync->link);
  power->syncs_count++;
  return true;
}

static void receive_call(struct power *power) {
  struct seccomp_notif call = {0};
  if (ioctl(power->listener, SECCOMP_IOCTL_NOTIF_RECV, &call) == 0 && !begin(power, &call))
    answer(power, call.id, false);
}

/* Returns the descriptor to poll from now on. */
static int receive_listener(struct power *power) {
  struct parcel parcel;
  const struct cmsghdr *header = parcel_init(&parcel);
  if (recvmsg(power->socket, &parcel.message, MSG_CMSG_CLOEXEC) == 1 && header->cmsg_type == SCM_RIGHTS)
    memcpy(&power->listener, CMSG_DATA(header), sizeof power->listener);
  else
    image_lose_track(power->image, "its syncs could not be watched", 0);
  return power->listener;
}

static void drop_sync(struct sync *sync) {
  list_remove(&sync->link);
  if (sync->handle >= 0) close(sync->handle);
  free(sync);
}

/* The real disk need not sync a file that the image has. That makes up for the time of the copy. */
static void finish(struct power *power, struct sync *sync) {
  if (sync->handle < 0) image_sync_all(power->image);
  answer(power, sync->id, sync->handle >= 0 && image_sync(power->image, sync->handle, false));
  drop_sync(sync);
}

/* Counts the time since `began_ms` as work, including the waits for a processor. */
static void note_work(struct power *power, uint64_t began_ms) {
  uint64_t now = now_ms(), fair_ms = (began_ms - power->drained_at_ms) / FAIR_SHARE_DIVISOR;
  power->drained_at_ms += fair_ms * FAIR_SHARE_DIVISOR;
  power->excess_ms = (power->excess_ms > fair_ms ? power->excess_ms - fair_ms : 0) + (now - began_ms);
  if (power->excess_ms > power->excess_ms_max) power->excess_ms_max = power->excess_ms;
}

/* The thread's loop. It receives the program's new system calls before it completes the syncs that are waiting,
 * because any signal can interrupt a call that this thread has not received yet. */
static void *serve(void *argument) {
  struct power *power = argument;
  struct pollfd inputs[] = {{.fd = power->socket, .events = POLLIN}, {.fd = power->wakeup, .events = POLLIN}};
  while (!power->is_stopped) {
    struct sync *oldest = list_empty(&power->waiting) ? NULL : CONTAINER_OF(power->waiting.next, struct sync, link);
    uint64_t now = now_ms(), delay = power->delay_ms;
    uint64_t due = oldest != NULL && delay > 0 ? oldest->began_ms + delay + 1 : now;
    int ready = poll(inputs, 2, oldest == NULL ? -1 : due > now ? (int)(due - now) : 0);
    mutex_lock(&power->mutex);
    uint64_t before = now_ms();
    if (ready == 0 && oldest != NULL && !power->is_stopped)
      finish(power, oldest);
    else if (ready > 0 && inputs[1].revents != 0)
      eventfd_read(power->wakeup, &(eventfd_t){0});
    else if (ready > 0 && power->listener < 0)
      inputs[0].fd = receive_listener(power);
    else if (ready > 0 && (inputs[0].revents & POLLIN))
      receive_call(power);
    else if (ready > 0)
      inputs[0].fd = -1; /* all processes of the program have ended */
    note_work(power, before);
    mutex_unlock(&power->mutex);
  }
  return NULL;
}

/* ---- the caller ---- */

enum status power_open(const char *folder, struct power **out, int *socket, struct error *err) {
  int sockets[2] = {-1, -1};
  struct power *power = xmalloc(sizeof *power);
  *power = (struct power){.wakeup = eventfd(0, EFD_CLOEXEC), .listener = -1, .mutex = PTHREAD_MUTEX_INITIALIZER};
  int code = power->wakeup >= 0 && socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, sockets) == 0 ? 0 : errno;
  power->socket = sockets[0];
  power->image = image_open(folder);
  list_init(&power->waiting);
  sigset_t all, before;
  sigfillset(&all);
  CHECK(pthread_sigmask(SIG_SETMASK, &all, &before) == 0);
  if (code == 0) code = pthread_create(&power->thread, NULL, serve, power);
  CHECK(pthread_sigmask(SIG_SETMASK, &before, NULL) == 0);
  if (code != 0) {
    if (sockets[1] >= 0) close(sockets[1]);
    power->is_stopped = true;
    power_close(power);
    return error_set(err, STATUS_IO, "cannot watch the syncs: %s", errno_text(code).text);
  }
  *out = power;
  *socket = sockets[1];
  return STATUS_OK;
}

void power_set_delay(struct power *power, uint32_t ms) {
  power->delay_ms = ms;
  eventfd_write(power->wakeup, 1);
}

void power_write_back(struct power *power) {
  mutex_lock(&power->mutex);
  image_write_back(power->image);
  mutex_unlock(&power->mutex);
}

struct power_state power_state(struct power *power) {
  mutex_lock(&power->mutex);
  struct power_state state = {power->syncs_count, power->excess_ms_max, *image_state(power->image)};
  mutex_unlock(&power->mutex);
  return state;
}

void power_stop(struct power *power) {
  if (atomic_exchange(&power->is_stopped, true)) return;
  eventfd_write(power->wakeup, 1);
  CHECK(pthread_join(power->thread, NULL) == 0);
}

void power_restore(struct power *power, image_report *report, void *context) {
  power_stop(power);
  image_restore(power->image, report, context);
}

void power_close(struct power *power) {
  power_stop(power);
  while (!list_empty(&power->waiting))
    drop_sync(CONTAINER_OF(power->waiting.next, struct sync, link));
  const int descriptors[] = {power->listener, power->socket, power->wakeup};
  for (size_t i = 0; i < sizeof descriptors / sizeof descriptors[0]; i++)
    if (descriptors[i] >= 0) close(descriptors[i]);
  image_close(power->image);
  free(power);
}
