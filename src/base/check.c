#include "base/check.h"

#include <malloc.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

#include "base/journal.h"
#include "base/machine.h"
#include "base/memory_limit.h"

#ifndef MADV_POPULATE_WRITE
#define MADV_POPULATE_WRITE 23 /* since Linux 5.14; the headers of some C libraries lack it */
#endif

_Noreturn void check_failed(const char *file, int line, const char *what) {
  char text[512];
  int len =
      snprintf(text, sizeof text, "%s%s:%d: check failed: %s\n", journal_prefix(LOG_LEVEL_ERROR), file, line, what);
  size_t size = len < 0 ? 0 : (size_t)len < sizeof text ? (size_t)len : sizeof text - 1;
  /* Uses write, because stdio can be in an invalid state. */
  ssize_t written = write(STDERR_FILENO, text, size);
  (void)written;
  abort();
}

_Noreturn void out_of_memory(void) {
  static const char message[] = "kvserver: out of memory; give the process more memory, or raise its limits\n";
  char text[JOURNAL_PREFIX_BYTES_MAX + sizeof message];
  snprintf(text, sizeof text, "%s%s", journal_prefix(LOG_LEVEL_ERROR), message);
  ssize_t written = write(STDERR_FILENO, text, strlen(text));
  (void)written;
  abort();
}

void *xmalloc(size_t bytes) {
  void *memory = malloc(bytes > 0 ? bytes : 1);
  if (memory == NULL) out_of_memory();
  return memory;
}

void *xcalloc(size_t count, size_t bytes) {
  void *memory = calloc(count > 0 ? count : 1, bytes > 0 ? bytes : 1);
  if (memory == NULL) out_of_memory();
  return memory;
}

void *xrealloc(void *memory, size_t bytes) {
  void *moved = realloc(memory, bytes > 0 ? bytes : 1);
  if (moved == NULL) out_of_memory();
  return moved;
}

/* Maps twice the size, and keeps the highest aligned part. That part usually touches the previous mapping, so the
 * kernel merges the two, and the process stays far below its limit of mappings. */
/* Simulated nodes have little data and restart often, so their pages are kept instead of returned to the kernel. */
static bool keeps_pages(void) {
  return machine_current() != NULL;
}

/* The beginning of a mapping that was kept. */
struct kept {
  struct kept *next;
  size_t bytes;
};
static _Thread_local struct kept *last_kept;

void *memory_map(size_t bytes) {
  struct kept *kept = last_kept;
  if (kept != NULL && kept->bytes == bytes) {
    last_kept = kept->next;
    return kept;
  }
  uint8_t *mapped = mmap(NULL, 2 * bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  if (mapped == MAP_FAILED) out_of_memory();
  size_t after = (uintptr_t)mapped % bytes, before = bytes - after;
  (void)munmap(mapped, before);
  if (after > 0) (void)munmap(mapped + before + bytes, after);
  return mapped + before;
}

void memory_unmap(void *pages, size_t bytes) {
  if (!keeps_pages()) {
    (void)munmap(pages, bytes);
    return;
  }
  *(struct kept *)pages = (struct kept){last_kept, bytes};
  last_kept = pages;
}

static void advise_whole_pages(void *range, size_t bytes, int advice) {
  size_t page_bytes = (size_t)sysconf(_SC_PAGESIZE);
  size_t skipped = (page_bytes - (uintptr_t)range % page_bytes) % page_bytes;
  if (bytes < skipped + page_bytes) return;
  (void)madvise((uint8_t *)range + skipped, (bytes - skipped) / page_bytes * page_bytes, advice);
}

void memory_populate(void *range, size_t bytes) {
  advise_whole_pages(range, bytes, MADV_POPULATE_WRITE);
}

void memory_discard(void *range, size_t bytes) {
  if (!keeps_pages()) advise_whole_pages(range, bytes, MADV_DONTNEED);
}

/* Maps the pages of a large block, and frees the block. malloc then takes the next small blocks from this memory. */
void memory_warm(void) {
  if (keeps_pages()) return;
  uint8_t *block = malloc(MEMORY_WARM_BYTES);
  if (block == NULL) return;
  memory_populate(block, MEMORY_WARM_BYTES);
  free(block);
}

size_t memory_block_bytes(void *block) {
  return malloc_usable_size(block);
}

void memory_save_addresses(void) {
#ifdef __GLIBC__
  if (!memory_limit_counts_mappings()) return;
  (void)mallopt(M_ARENA_MAX, 1);
  (void)mallopt(M_MMAP_THRESHOLD, 1 << 17);
#endif
}

void memory_trim(void) {
#ifdef __GLIBC__ /* musl has no such function, and returns memory by itself */
  if (!keeps_pages()) (void)malloc_trim(0);
#endif
}
