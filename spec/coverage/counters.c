/* Keeps gcov's counters in files, for `make coverage`. gcov writes its counters when a process exits, but the specs end
 * most nodes with SIGKILL, so the lines that only real nodes run would count as not covered.
 *
 * Each process maps the first file in COUNTERS_DIRECTORY that no other process uses, and continues its counts. With
 * KVSERVER_SPEC_WRITE_COVERAGE in its environment, the program only adds up these files and writes gcov's *.gcda.
 * The counters are not atomic, so the counts of a function that two threads run at once are not exact. */
#include <fcntl.h>
#include <limits.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <unistd.h>

#ifndef COUNTERS_DIRECTORY
#define COUNTERS_DIRECTORY "build/coverage/counters"
#endif

extern uint64_t coverage_counters[], coverage_counters_end[]; /* from counters.ld */

/* The linker's option --wrap=__gcov_exit gives these names to gcov's function that writes, and to its replacement. */
void __real___gcov_exit(void);
void __wrap___gcov_exit(void);
void __wrap___gcov_exit(void) {
}

static size_t counters_bytes(void) {
  return (uintptr_t)coverage_counters_end - (uintptr_t)coverage_counters;
}

static int open_file(int number, int flags) {
  char path[PATH_MAX];
  snprintf(path, sizeof path, "%s/%d", COUNTERS_DIRECTORY, number);
  return open(path, flags | O_CLOEXEC, 0666);
}

/* A process that cannot use the files, because a spec runs it as another user or with low limits, is not counted. */
static void map_unused_file(void) {
  struct rlimit limit;
  if (getrlimit(RLIMIT_FSIZE, &limit) != 0 || limit.rlim_cur < counters_bytes()) return;
  for (int number = 0, fd; (fd = open_file(number, O_RDWR | O_CREAT)) >= 0; number++) {
    int busy = flock(fd, LOCK_EX | LOCK_NB); /* the mapping keeps the lock until the process ends */
    if (!busy && ftruncate(fd, (off_t)counters_bytes()) == 0 &&
        mmap(coverage_counters, counters_bytes(), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_FIXED, fd, 0) == MAP_FAILED)
      abort();
    close(fd);
    if (!busy) return;
  }
}

static void add_up_files(void) {
  for (int number = 0, fd; (fd = open_file(number, O_RDONLY)) >= 0; number++) {
    FILE *file = fdopen(fd, "rb");
    if (file == NULL) abort();
    uint64_t count;
    for (size_t i = 0; i < counters_bytes() / sizeof count && fread(&count, sizeof count, 1, file) == 1; i++)
      coverage_counters[i] += count;
    fclose(file);
  }
}

/* Runs after gcov's constructors, which have a priority. */
__attribute__((constructor)) static void begin(void) {
  if (getenv("KVSERVER_SPEC_WRITE_COVERAGE") == NULL) {
    map_unused_file();
    return;
  }
  add_up_files();
  __real___gcov_exit();
  _exit(EXIT_SUCCESS);
}
