/* How much data a node can hold. M and S are the sizes in the sizing rules (manual/reference/capacity.md). */
#ifndef KV_TYPES_STORE_LIMITS_H
#define KV_TYPES_STORE_LIMITS_H

#include <stdint.h>

enum store_resource {
  STORE_QUOTA,  /* limits M */
  STORE_MEMORY, /* limits 2 M + S / 4 */
  STORE_DISK    /* limits S */
};
enum {
  STORE_RESOURCES = 3,
  STORE_UNLIMITED = 0,
  STORE_DISK_OVERFULL = 1,  /* the limit of a disk that has no room for further snapshots of the current data */
  STORE_DISK_EXHAUSTED = 2, /* the limit of a disk without free space; the log itself refuses writes when it ends */
  STORE_LIMIT_BITS = 42,    /* messages carry limits of up to 4 TiB */
  STORE_USED_WHOLE = 1000   /* see struct store_usage */
};

struct store_limits {
  uint64_t bytes[STORE_RESOURCES];
};

/* How near a node is to refusing growth. */
struct store_usage {
  uint32_t thousandths; /* STORE_USED_WHOLE: the store is full */
  const char *resource; /* the nearest limit: "quota", "memory" or "disk" */
  uint64_t member;      /* the number of the member that has this limit */
  uint64_t limit_bytes; /* as in struct store_limits */
};

#endif
