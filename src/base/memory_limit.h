/* How much memory this process may use. Any thread may call these functions. */
#ifndef KV_BASE_MEMORY_LIMIT_H
#define KV_BASE_MEMORY_LIMIT_H

#include <stdbool.h>
#include <stdint.h>

enum { MEMORY_BYTES_MIN = 48 << 20 }; /* the least memory with which a node survives heavy load */

/* Sets *bytes to the lowest of: the memory of the machine, the limits of the cgroups, RLIMIT_DATA and RLIMIT_AS. If the
 * cgroups cannot be read for lack of descriptors, *bytes can only decrease. UINT64_MAX: there is no limit. */
void memory_limit_update(uint64_t *bytes);
/* Lowers *bytes to the limits of the process's cgroup and its parents, of version 1 or 2. `list` is a file like
 * /proc/self/cgroup, and `mount` a directory like /sys/fs/cgroup. Returns false if descriptors were lacking. */
bool memory_limit_of_cgroups(const char *list, const char *mount, uint64_t *bytes);

/* Returns whether RLIMIT_DATA or RLIMIT_AS is set. These also count the mappings that take no memory, such as stacks. */
bool memory_limit_counts_mappings(void);
/* Measures these mappings, so that memory_limit_update subtracts them. Call this before other threads call that. */
void memory_limit_discount_mappings(void);
/* Returns the free blocks of malloc to the kernel if the process has grown near `limit`. Otherwise they would stay
 * resident after a peak of requests, while the data grows elsewhere.
 * `kernel_bytes`, the buffers of sockets, count as used: the kernel cannot reuse a free block of the heap. */
void memory_limit_trim(uint64_t limit, uint64_t kernel_bytes);

#endif
