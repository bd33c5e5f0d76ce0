/* Detects changes of a file without reading it. Any thread can call this function. */
#ifndef KV_BASE_FILE_STAMP_H
#define KV_BASE_FILE_STAMP_H

#include <stdint.h>

/* Returns a number that changes when the file is written or replaced; 0 if `path` is not a regular file. */
uint64_t file_stamp(const char *path);

#endif
