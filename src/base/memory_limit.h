/* How much memory this process may use. Any thread may call these functions. */
#ifndef KV_BASE_MEMORY_LIMIT_H
#define KV_BASE_MEMORY_LIMIT_H

#include <stdbool.h>
#include <stdint.h>

/* Sets *bytes to the lowest of: the memory of the machine, the limits of the cgroups, RLIMIT_DATA and RLIMIT_AS. If the
 * cgroups cannot be read for lack of descriptors, *bytes can only decrease. UINT64_MAX: there is no limit. */
void memory_limit_update(uint64_t *bytes);
/* Lowers *bytes to the limits of the process's cgroup and its parents, of version 1 or 2. `list` is a file like
 * /proc/self/cgroup, and `mount` a directory like /sys/fs/cgroup. Returns false if descriptors were lacking. */
bool memory_limit_of_cgroups(const char *list, const char *mount, uint64_t *bytes);

#endif
