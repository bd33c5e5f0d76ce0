/* CHECK detects bugs in the program: if its condition is false, it prints the condition and aborts the process. It is
 * also active in release builds. Errors caused by input, peers or disks are not bugs: return a status for them
 * (base/status.h). This header also declares functions that allocate memory. Any thread may call its functions. */
#ifndef KV_BASE_CHECK_H
#define KV_BASE_CHECK_H

#include <stddef.h>

_Noreturn void check_failed(const char *file, int line, const char *what);

#define CHECK(condition)                                                                                               \
  do {                                                                                                                 \
    if (__builtin_expect(!(condition), 0)) check_failed(__FILE__, __LINE__, #condition);                               \
  } while (0)

/* Marks a place that a correct program never reaches. `why` says what must be true instead. */
#define UNREACHABLE(why) check_failed(__FILE__, __LINE__, why)

/* Whether the build has AddressSanitizer. It can only check blocks that come from malloc, so no other allocator runs. */
#if defined(__SANITIZE_ADDRESS__)
#define MEMORY_IS_CHECKED 1
#elif defined(__has_feature)
#define MEMORY_IS_CHECKED __has_feature(address_sanitizer)
#else
#define MEMORY_IS_CHECKED 0
#endif

/* Reports a failed allocation, and aborts the process. */
_Noreturn void out_of_memory(void);
/* Like malloc, calloc and realloc, but these functions abort the process if memory runs out. */
void *xmalloc(size_t bytes);
void *xcalloc(size_t count, size_t bytes);
void *xrealloc(void *memory, size_t bytes);
/* Returns the usable size of a block of malloc, which can exceed the size that was asked for. */
size_t memory_block_bytes(void *block);

/* Returns freed memory to the kernel. Until then, malloc gives it only to the thread that had allocated it. */
void memory_trim(void);
/* Under RLIMIT_AS or RLIMIT_DATA, keeps malloc from reserving 64 MiB of addresses for each thread, and makes it unmap
 * large blocks when they are freed. Call this before threads start. */
void memory_save_addresses(void);

/* Returns memory directly from the kernel, aligned to its size, which must be a multiple of the page size. Aborts the
 * process if memory runs out. memory_unmap frees it. */
void *memory_map(size_t bytes);
void memory_unmap(void *pages, size_t bytes);
/* Makes the kernel map the whole pages within a range at once, which is faster than a page fault for every 4 KiB. */
void memory_populate(void *range, size_t bytes);
/* Gives the whole pages within a range back to the kernel. The range stays usable, but its content is lost. */
void memory_discard(void *range, size_t bytes);
/* Populates the next MEMORY_WARM_BYTES of the heap. Call this before many small allocations, and again after every
 * MEMORY_WARM_BYTES of allocations. */
void memory_warm(void);
/* The number of bytes that memory_warm maps. It is below 128 KiB, because malloc puts blocks of that size or more
 * outside the heap. */
enum { MEMORY_WARM_BYTES = 122880 };

#endif
