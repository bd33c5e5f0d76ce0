/* The filters of 64 consecutive blocks form a GROUP, and are interleaved: bit b of each word belongs to block b. So the
 * AND of a few words tests a name against all blocks of a group.
 *
 * The first block of a history has no filter, so that a short history needs no memory. */
#include "kvsm/key_filter.h"

#include <stdlib.h>

#include "base/check.h"
#include "base/hash.h"
#include "base/thresholds.h"

/* A block ends when it has BLOCK_BITS / BITS_PER_NAME names, and its changes take at least one byte per bit. */
#define BLOCK_BITS ((size_t)threshold(THRESHOLD_STEP_BYTES) / 16)

enum {
  GROUP_BLOCKS = 64,
  BITS_PER_NAME = 32,
  PROBES = 6,          /* with BITS_PER_NAME, one block in 40,000 matches by mistake */
  DEPTH_MAX = 8,       /* deeper folders have no names */
  TEST_WORK_BYTES = 16 /* the cost of testing a name against a group, as a number of bytes copied */
};

enum { KEY_SEED, FOLDER_SEED };

struct group {
  size_t blocks, words_count;
  struct change_place *begins; /* owned; the first change of each block */
  uint64_t *words;             /* owned */
};

static size_t groups_count(const struct key_filter *filter) {
  return filter->groups.len / sizeof(struct group);
}

static struct group *group_at(const struct key_filter *filter, size_t position) {
  return (struct group *)(void *)filter->groups.data + position;
}

static void drop_groups(struct key_filter *filter, size_t count) {
  for (size_t i = 0; i < count; i++) {
    free(group_at(filter, i)->begins);
    free(group_at(filter, i)->words);
  }
  if (count > 0) buffer_consume(&filter->groups, count * sizeof(struct group));
}

void key_filter_clear(struct key_filter *filter) {
  drop_groups(filter, groups_count(filter));
  buffer_deinit(&filter->groups);
  *filter = (struct key_filter){0};
}

void key_filter_trim(struct key_filter *filter, uint64_t first_number) {
  size_t count = 0;
  while (count + 1 < groups_count(filter) && group_at(filter, count + 1)->begins[0].number < first_number)
    count++;
  drop_groups(filter, count);
}

/* ---- names ---- */

/* Stores the lengths of the folders of a key, outermost first. Returns their number. */
static size_t find_folders(struct bytes key, size_t lengths[DEPTH_MAX]) {
  size_t depth = 0;
  for (size_t at = 0; at < key.len && depth < DEPTH_MAX; lengths[depth++] = at) {
    const uint8_t *slash = memchr(key.data + at, '/', key.len - at);
    if (slash == NULL) break;
    at = (size_t)(slash - key.data) + 1;
  }
  return depth;
}

static uint64_t folder_name(struct bytes key, size_t length) {
  return hash64_of(bytes_make(key.data, length), FOLDER_SEED) | 1; /* never 0 */
}

bool key_filter_name(struct key_range range, uint64_t *out) {
  size_t lengths[DEPTH_MAX];
  if (range.end.len == 0) {
    *out = hash64_of(range.first, KEY_SEED);
    return true;
  }
  size_t depth = find_folders(key_range_prefix(range), lengths);
  if (depth > 0) *out = folder_name(range.first, lengths[depth - 1]);
  return depth > 0;
}

/* Returns the word for the next probe. *state begins as the name. */
static uint64_t *next_word(struct group group, uint64_t *state) {
  *state *= UINT64_C(0x9E3779B97F4A7C15);
  return &group.words[(*state >> 32) * group.words_count >> 32];
}

/* ---- adding ---- */

static void begin_block(struct key_filter *filter, struct change_place place) {
  if (groups_count(filter) == 0 || group_at(filter, groups_count(filter) - 1)->blocks == GROUP_BLOCKS) {
    struct group next = {.words_count = BLOCK_BITS, .begins = xmalloc(GROUP_BLOCKS * sizeof place)};
    next.words = xcalloc(next.words_count, sizeof *next.words);
    buffer_append(&filter->groups, &next, sizeof next);
  }
  struct group *group = group_at(filter, groups_count(filter) - 1);
  group->begins[group->blocks++] = place;
  *filter = (struct key_filter){.groups = filter->groups};
}

static void add_name(struct key_filter *filter, uint64_t name) {
  filter->block_names++;
  if (groups_count(filter) == 0) return;
  const struct group group = *group_at(filter, groups_count(filter) - 1);
  for (int i = 0; i < PROBES; i++)
    *next_word(group, &name) |= UINT64_C(1) << (group.blocks - 1);
}

void key_filter_add(struct key_filter *filter, struct bytes key, struct change_place place, size_t bytes) {
  const size_t bits = BLOCK_BITS;
  if (filter->block_names >= bits / BITS_PER_NAME && filter->block_bytes >= bits) begin_block(filter, place);
  filter->block_bytes += bytes;
  add_name(filter, hash64_of(key, KEY_SEED));
  size_t lengths[DEPTH_MAX];
  const size_t depth = find_folders(key, lengths);
  if (depth == 0) return;
  const uint64_t folder = folder_name(key, lengths[depth - 1]);
  if (folder == filter->last_folder) return;
  filter->last_folder = folder;
  add_name(filter, folder);
  for (size_t i = 0; i + 1 < depth; i++)
    add_name(filter, folder_name(key, lengths[i]));
}

/* ---- skipping ---- */

static struct change_place begin_of(const struct key_filter *filter, size_t block) {
  const size_t position = block / GROUP_BLOCKS;
  if (position >= groups_count(filter) || block % GROUP_BLOCKS >= group_at(filter, position)->blocks)
    return (struct change_place){.number = UINT64_MAX};
  return group_at(filter, position)->begins[block % GROUP_BLOCKS];
}

static size_t first_block_after(const struct key_filter *filter, struct change_place place) {
  size_t low = 0, high = groups_count(filter) * GROUP_BLOCKS;
  while (low < high) {
    const size_t middle = low + (high - low) / 2;
    const struct change_place begin = begin_of(filter, middle);
    if (begin.number != place.number ? begin.number > place.number : begin.at > place.at)
      high = middle;
    else
      low = middle + 1;
  }
  return low;
}

/* Returns a bit for each block that can have one of the names. */
static uint64_t matching_blocks(const struct group *group, const uint64_t *names, size_t count) {
  uint64_t any = 0;
  for (size_t n = 0; n < count; n++) {
    uint64_t blocks = UINT64_MAX, state = names[n];
    for (int i = 0; i < PROBES; i++)
      blocks &= *next_word(*group, &state);
    any |= blocks;
  }
  return any;
}

bool key_filter_skip(const struct key_filter *filter, const uint64_t *names, size_t count, struct change_place *place,
                     size_t *work_bytes) {
  const size_t next = first_block_after(filter, *place), step_bytes = threshold(THRESHOLD_STEP_BYTES);
  if (next == 0) return false;
  size_t block = next - 1;
  uint64_t matches;
  do {
    matches = matching_blocks(group_at(filter, block / GROUP_BLOCKS), names, count) >> block % GROUP_BLOCKS;
    block += matches != 0 ? (size_t)__builtin_ctzll(matches) : GROUP_BLOCKS - block % GROUP_BLOCKS;
    *work_bytes += count * TEST_WORK_BYTES;
  } while (matches == 0 && block / GROUP_BLOCKS < groups_count(filter) && *work_bytes < step_bytes);
  if (block < next) return false;
  *place = begin_of(filter, block);
  return true;
}
