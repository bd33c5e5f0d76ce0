#include "base/file_stamp.h"

#include <sys/stat.h>

uint64_t file_stamp(const char *path) {
  struct stat file;
  if (stat(path, &file) != 0 || !S_ISREG(file.st_mode)) return 0;
  uint64_t changed_ns = (uint64_t)file.st_ctim.tv_sec * 1000000000 + (uint64_t)file.st_ctim.tv_nsec;
  return ((uint64_t)file.st_ino * 31 + (uint64_t)file.st_size) * 31 + changed_ns;
}
