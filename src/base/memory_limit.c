#include "base/memory_limit.h"

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <unistd.h>

#include "base/machine.h"

static void lower(uint64_t *bytes, uint64_t limit) {
  if (limit < *bytes) *bytes = limit;
}

static bool had_descriptor(void) {
  return errno != EMFILE && errno != ENFILE;
}

/* Reads the file `name` in the directory `group` and in each parent. In a container, often only the topmost exists. */
static bool read_upwards(const char *mount, const char *controller, char *group, const char *name, uint64_t *bytes) {
  for (char *end = group + strlen(group); end != NULL; end = strrchr(group, '/')) {
    char path[PATH_MAX], text[32];
    *end = '\0';
    if (snprintf(path, sizeof path, "%s%s%s/%s", mount, controller, group, name) >= (int)sizeof path) continue;
    FILE *file = fopen(path, "re");
    if (file == NULL && !had_descriptor()) return false;
    if (file == NULL) continue;
    uint64_t limit = fgets(text, sizeof text, file) != NULL ? strtoull(text, NULL, 10) : 0; /* 0 for "max" */
    if (limit > 0) lower(bytes, limit);
    (void)fclose(file);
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
    if (controllers[0] == '\0')
      is_complete = read_upwards(mount, "", group, "memory.max", bytes);
    else if (strstr(controllers, "memory") != NULL)
      is_complete = read_upwards(mount, "/memory", group, "memory.limit_in_bytes", bytes);
  }
  (void)fclose(file);
  return is_complete;
}

void memory_limit_update(uint64_t *bytes) {
  const struct machine *machine = machine_current();
  if (machine != NULL) {
    *bytes = machine->memory_bytes_max > 0 ? machine->memory_bytes_max : UINT64_MAX;
    return;
  }
  long pages = sysconf(_SC_PHYS_PAGES);
  uint64_t lowest = pages > 0 ? (uint64_t)pages * (uint64_t)sysconf(_SC_PAGESIZE) : UINT64_MAX;
  struct rlimit limit;
  if (getrlimit(RLIMIT_DATA, &limit) == 0) lower(&lowest, limit.rlim_cur);
  if (getrlimit(RLIMIT_AS, &limit) == 0) lower(&lowest, limit.rlim_cur);
  if (!memory_limit_of_cgroups("/proc/self/cgroup", "/sys/fs/cgroup", &lowest)) lower(&lowest, *bytes);
  *bytes = lowest;
}
