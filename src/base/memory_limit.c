#include "base/memory_limit.h"

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <unistd.h>

#include "base/check.h"
#include "base/machine.h"

enum {
  TRIMMED_GIB_MAX = 4, /* a larger heap takes long to trim, and its free blocks matter little */
  TRIM_GROWTH_DIVISOR = 32
};

static void lower(uint64_t *bytes, uint64_t limit) {
  if (limit < *bytes) *bytes = limit;
}

static bool had_descriptor(void) {
  return errno != EMFILE && errno != ENFILE;
}

/* The limits of a cgroup. The number follows `label`, at the beginning of a line. */
static const struct limit_file {
  const char *controller; /* its directory; "": version 2 */
  const char *name;
  const char *label;
} limit_files[] = {
    {"", "memory.max", ""},
    {"", "memory.high", ""}, /* above it, the kernel throttles a process that it cannot swap out */
    {"/memory", "memory.limit_in_bytes", ""},
    {"/memory", "memory.stat", "hierarchical_memory_limit "}, /* includes the parents that a container cannot see */
};

/* Reads a limit in the directory `group` and in each parent. In a container, often only the topmost exists. */
static bool read_upwards(const char *mount, const char *group, const struct limit_file *row, uint64_t *bytes) {
  const size_t label_len = strlen(row->label);
  for (const char *end = group + strlen(group); end != NULL; end = memrchr(group, '/', (size_t)(end - group))) {
    char path[PATH_MAX], line[64];
    int len = snprintf(path, sizeof path, "%s%s%.*s/%s", mount, row->controller, (int)(end - group), group, row->name);
    if (len >= (int)sizeof path) continue;
    FILE *file = fopen(path, "re");
    if (file == NULL && !had_descriptor()) return false;
    if (file == NULL) continue;
    while (fgets(line, sizeof line, file) != NULL) {
      uint64_t limit = strncmp(line, row->label, label_len) == 0 ? strtoull(line + label_len, NULL, 10) : 0;
      if (limit > 0) lower(bytes, limit); /* it is 0 for "max" */
    }
    (void)fclose(file);
    if (label_len > 0) break; /* the statistics of a large parent are slow to read, and add nothing */
  }
  return true;
}

bool memory_limit_of_cgroups(const char *list, const char *mount, uint64_t *bytes) {
  FILE *file = fopen(list, "re");
  if (file == NULL) return had_descriptor();
  bool is_complete = true;
  for (char line[PATH_MAX]; is_complete && fgets(line, sizeof line, file) != NULL;) {
    line[strcspn(line, "\n")] = '\0'; /* NUMBER:CONTROLLERS:GROUP */
    char *controllers = strchr(line, ':'), *group = controllers != NULL ? strchr(++controllers, ':') : NULL;
    if (group == NULL) continue;
    *group++ = '\0';
    for (size_t i = 0; is_complete && i < sizeof limit_files / sizeof *limit_files; i++) {
      bool applies =
          limit_files[i].controller[0] == '\0' ? controllers[0] == '\0' : strstr(controllers, "memory") != NULL;
      if (applies) is_complete = read_upwards(mount, group, &limit_files[i], bytes);
    }
  }
  (void)fclose(file);
  return is_complete;
}

/* ---- the memory of this process ---- */

struct usage {
  uint64_t mapped, resident, resident_of_files, writable;
};

/* All members are 0 if the figures cannot be read. */
static struct usage read_usage(void) {
  enum { FIGURES = 6 };
  char line[256] = "", *at = line;
  uint64_t bytes[FIGURES];
  FILE *file = fopen("/proc/self/statm", "re");
  if (file != NULL && fgets(line, sizeof line, file) == NULL) line[0] = '\0';
  if (file != NULL) (void)fclose(file);
  for (int i = 0; i < FIGURES; i++)
    bytes[i] = strtoull(at, &at, 10) * (uint64_t)sysconf(_SC_PAGESIZE);
  return (struct usage){bytes[0], bytes[1], bytes[2], bytes[FIGURES - 1]};
}

/* Returns RLIMIT_DATA, or else RLIMIT_AS. The type of these constants differs between C libraries. */
static uint64_t soft_limit(bool of_data, uint64_t discount) {
  struct rlimit limit;
  if (getrlimit(of_data ? RLIMIT_DATA : RLIMIT_AS, &limit) != 0 || limit.rlim_cur == RLIM_INFINITY) return UINT64_MAX;
  return limit.rlim_cur > discount ? limit.rlim_cur - discount : 1;
}

bool memory_limit_counts_mappings(void) {
  return soft_limit(true, 0) != UINT64_MAX || soft_limit(false, 0) != UINT64_MAX;
}

static uint64_t unused_writable_bytes, unused_mapped_bytes;

void memory_limit_discount_mappings(void) {
  const struct usage usage = read_usage();
  const uint64_t anonymous = usage.resident - usage.resident_of_files;
  unused_writable_bytes = usage.writable > anonymous ? usage.writable - anonymous : 0;
  unused_mapped_bytes = usage.mapped - usage.resident;
}

void memory_limit_trim(uint64_t limit, uint64_t kernel_bytes) {
  static _Thread_local uint64_t least; /* the lowest use since the last trim */
  struct rusage peak;
  if (limit > (uint64_t)TRIMMED_GIB_MAX << 30 || machine_current() != NULL) return;
  if (getrusage(RUSAGE_SELF, &peak) != 0 || (uint64_t)peak.ru_maxrss * 1024 + kernel_bytes < limit / 4 * 3) return;
  const uint64_t used = read_usage().resident + kernel_bytes;
  lower(&least, used);
  if (used < limit / 4 * 3 || used - least < limit / TRIM_GROWTH_DIVISOR) return;
  memory_trim();
  least = read_usage().resident + kernel_bytes;
}

void memory_limit_update(uint64_t *bytes) {
  const struct machine *machine = machine_current();
  if (machine != NULL) {
    *bytes = machine->memory_bytes_max > 0 ? machine->memory_bytes_max : UINT64_MAX;
    return;
  }
  long pages = sysconf(_SC_PHYS_PAGES);
  uint64_t lowest = pages > 0 ? (uint64_t)pages * (uint64_t)sysconf(_SC_PAGESIZE) : UINT64_MAX;
  lower(&lowest, soft_limit(true, unused_writable_bytes));
  lower(&lowest, soft_limit(false, unused_mapped_bytes));
  if (!memory_limit_of_cgroups("/proc/self/cgroup", "/sys/fs/cgroup", &lowest)) lower(&lowest, *bytes);
  *bytes = lowest;
}
