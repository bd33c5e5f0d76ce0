/* For fuzz targets that read their input as a series of choices, and that make their own first inputs. */
#ifndef KV_SPEC_FUZZ_INPUT_H
#define KV_SPEC_FUZZ_INPUT_H

#include <stdio.h>
#include <stdlib.h>

#include "base/bytes.h"
#include "base/check.h"
#include "base/hash.h"

int LLVMFuzzerInitialize(int *argc, char ***argv);
int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static struct bytes input;

/* Returns 0 at the end of the input. So the first choice must always be one that leads to an end. */
static inline size_t draw(size_t limit) {
  struct bytes byte;
  return bytes_take(&input, 1, &byte) ? byte.data[0] % limit : 0;
}

/* Returns choices that depend only on `seed`. They are valid until the next call. */
static inline struct bytes random_choices(uint64_t seed, uint8_t count) {
  static uint8_t choices[UINT8_MAX];
  for (uint8_t i = 0; i < count; i++)
    choices[i] = (uint8_t)hash64_of(bytes_make(&i, 1), seed << 32);
  return bytes_make(choices, count);
}

/* Writes an input to the folder in the environment variable FUZZ_CORPUS, if that is set. */
static inline void add_to_corpus(struct bytes bytes) {
  static unsigned count;
  const char *folder = getenv("FUZZ_CORPUS");
  char *path = NULL;
  if (folder == NULL) return;
  CHECK(asprintf(&path, "%s/valid_%u", folder, count++) > 0);
  FILE *file = fopen(path, "wb");
  if (file == NULL || fwrite(bytes.data, 1, bytes.len, file) != bytes.len || fclose(file) != 0) {
    perror(path);
    abort();
  }
  free(path);
}

#endif
