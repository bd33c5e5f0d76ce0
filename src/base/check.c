#include "base/check.h"

#include <malloc.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

#ifndef MADV_POPULATE_WRITE
#define MADV_POPULATE_WRITE 23 /* since Linux 5.14; the headers of some C libraries lack it */
#endif

_Noreturn void check_failed(const char *file, int line, const char *what) {
  char text[512];
  int len = snprintf(text, sizeof text, "%s:%d: check failed: %s\n", file, line, what);
  size_t size = len < 0 ? 0 : (size_t)len < sizeof text ? (size_t)len : sizeof text - 1;
  /* Uses write, because stdio can be in an invalid state. */
  ssize_t written = write(STDERR_FILENO, text, size);
  (void)written;
  abort();
}

void *xmalloc(size_t bytes) {
  void *memory = malloc(bytes > 0 ? bytes : 1);
  CHECK(memory != NULL);
  return memory;
}

void *xcalloc(size_t count, size_t bytes) {
  void *memory = calloc(count > 0 ? count : 1, bytes > 0 ? bytes : 1);
  CHECK(memory != NULL);
  return memory;
}

void *xrealloc(void *memory, size_t bytes) {
  void *moved = realloc(memory, bytes > 0 ? bytes : 1);
  CHECK(moved != NULL);
  return moved;
}

/* Maps the pages of a large block, and frees the block. malloc then takes the next small blocks from this memory. */
void memory_warm(void) {
  uint8_t *block = malloc(MEMORY_WARM_BYTES);
  if (block == NULL) return;
  size_t page_bytes = (size_t)sysconf(_SC_PAGESIZE);
  size_t skipped = (page_bytes - (uintptr_t)block % page_bytes) % page_bytes;
  size_t whole_pages = (MEMORY_WARM_BYTES - skipped) / page_bytes;
  (void)madvise(block + skipped, whole_pages * page_bytes, MADV_POPULATE_WRITE);
  free(block);
}

void memory_trim(void) {
#ifdef __GLIBC__ /* musl has no such function, and returns memory by itself */
  (void)malloc_trim(0);
#endif
}

size_t memory_size_of(const void *block) {
  return malloc_usable_size((void *)block);
}
