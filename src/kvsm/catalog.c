#include "kvsm/catalog.h"

#include <stdlib.h>

#include "base/check.h"
#include "base/thresholds.h"

#define PAGE_CHANGES ((size_t)threshold(THRESHOLD_STEP_BYTES) / CHANGE_WORK_BYTES)
#define RUN_CHANGES  (PAGE_CHANGES / 16) /* a shorter run of other keys is not worth a page */

enum {
  SEARCH_CHANGES = 16, /* the search in a page costs as much as passing this many changes */
  OFFSET_BITS = 48,
  IDLE_MS = 10000
};

/* A PLACE has the number of a record, counted from the beginning of the page, above the offset in this record. So
 * places compare in the order of the history. */
struct page {
  struct history_cursor begin, end;
  size_t count;
  uint64_t *places; /* owned; of its changes, in the order of their keys */
};

struct catalog {
  struct buffer pages; /* struct page; disjoint, oldest first */
  /* While history_last is `tail_last`, the changes after `tail` do not fill a page. */
  struct history_cursor tail;
  uint64_t tail_last;
  bool is_used; /* since the last call of catalog_expire */
  uint64_t used_ms;
  uint64_t scans; /* see catalog_count_scan */
};

static struct page *page_at(const struct catalog *catalog, size_t position) {
  return position < catalog->pages.len / sizeof(struct page) ? (struct page *)(void *)catalog->pages.data + position
                                                             : NULL;
}

static void drop_pages_before(struct catalog *catalog, uint64_t index) {
  size_t count = 0;
  for (struct page *page; (page = page_at(catalog, count)) != NULL && page->begin.passed < index; count++)
    free(page->places);
  if (count > 0) buffer_consume(&catalog->pages, count * sizeof(struct page));
}

struct catalog *catalog_create(void) {
  return xcalloc(1, sizeof(struct catalog));
}

void catalog_destroy(struct catalog *catalog) {
  drop_pages_before(catalog, UINT64_MAX);
  buffer_deinit(&catalog->pages);
  free(catalog);
}

uint64_t catalog_count_scan(struct catalog *catalog) {
  catalog->is_used = true;
  return ++catalog->scans;
}

void catalog_expire(struct catalog *catalog, uint64_t now_ms) {
  if (catalog->is_used) catalog->used_ms = now_ms;
  catalog->is_used = false;
  if (now_ms < catalog->used_ms + IDLE_MS) return;
  drop_pages_before(catalog, UINT64_MAX);
  catalog->scans = 0;
}

/* ---- places ---- */

static bool is_before(const struct history_cursor *a, const struct history_cursor *b) {
  return a->number != b->number ? a->number < b->number : a->at < b->at;
}

static uint64_t place_of(const struct page *page, const struct history_cursor *cursor) {
  return (cursor->number - page->begin.number) << OFFSET_BITS | cursor->at;
}

static struct history_cursor cursor_of(const struct history *history, const struct page *page, uint64_t place) {
  return history_seek_change(history, page->begin.number + (place >> OFFSET_BITS),
                             (size_t)(place & ((UINT64_C(1) << OFFSET_BITS) - 1)));
}

static struct bytes key_of(const struct history *history, const struct page *page, size_t position) {
  struct history_cursor cursor = cursor_of(history, page, page->places[position]);
  struct change change;
  CHECK(history_next(history, &cursor, UINT64_MAX, &change));
  return change.key;
}

/* ---- making a page ---- */

struct keyed_place {
  struct bytes key;
  uint64_t place;
};

static int compare_keys(const void *a, const void *b) {
  return bytes_compare(((const struct keyed_place *)a)->key, ((const struct keyed_place *)b)->key);
}

/* Inserts a page before the one at `position`, unless the history ends too soon. Returns the number of read changes. */
static size_t add_page(struct catalog *catalog, const struct history *history, struct history_cursor begin,
                       size_t position) {
  if (catalog->tail_last == history_last(history) && !is_before(&begin, &catalog->tail)) return 0;
  const size_t count_max = PAGE_CHANGES;
  const struct page *next = page_at(catalog, position);
  struct keyed_place *sorted = xmalloc(count_max * sizeof *sorted);
  struct page page = {.begin = begin, .end = begin};
  for (struct change change; page.count < count_max && (next == NULL || is_before(&page.end, &next->begin));) {
    uint64_t place = place_of(&page, &page.end);
    if (!history_next(history, &page.end, UINT64_MAX, &change)) break;
    sorted[page.count++] = (struct keyed_place){change.key, place};
  }
  if (next == NULL && page.count < count_max) {
    catalog->tail = begin;
    catalog->tail_last = history_last(history);
  } else {
    qsort(sorted, page.count, sizeof *sorted, compare_keys);
    page.places = xmalloc(page.count * sizeof *page.places);
    for (size_t i = 0; i < page.count; i++)
      page.places[i] = sorted[i].place;
    buffer_append(&catalog->pages, &page, sizeof page);
    uint8_t *slot = catalog->pages.data + position * sizeof page;
    memmove(slot + sizeof page, slot, catalog->pages.len - (position + 1) * sizeof page);
    memcpy(slot, &page, sizeof page);
    catalog->is_used = true;
  }
  free(sorted);
  return page.count;
}

/* ---- skipping ---- */

/* Returns the position of the first page that ends after the cursor. */
static size_t find_page(const struct catalog *catalog, const struct history_cursor *cursor) {
  size_t low = 0, high = catalog->pages.len / sizeof(struct page);
  while (low < high) {
    size_t middle = low + (high - low) / 2;
    if (is_before(cursor, &page_at(catalog, middle)->end))
      high = middle;
    else
      low = middle + 1;
  }
  return low;
}

static bool reaches(struct key_range range, struct bytes key) {
  return bytes_compare(key, range.first) >= 0;
}

/* Returns the first position from `low` on whose key passes the test. */
static size_t find_key(const struct history *history, const struct page *page, size_t low, struct key_range range,
                       bool (*test)(struct key_range range, struct bytes key)) {
  for (size_t high = page->count, middle = low; low < high; middle = low + (high - low) / 2) {
    if (test(range, key_of(history, page, middle)))
      high = middle;
    else
      low = middle + 1;
  }
  return low;
}

/* Moves the cursor to the next change in the range, or to the end of the page. Returns the cost, in changes. */
static size_t cross_page(const struct history *history, const struct page *page, struct key_range range,
                         struct history_cursor *cursor) {
  size_t from = find_key(history, page, 0, range, reaches);
  size_t to = find_key(history, page, from, range, key_range_ends_before);
  uint64_t here = place_of(page, cursor), next = UINT64_MAX;
  for (size_t i = from; i < to; i++)
    if (page->places[i] >= here && page->places[i] < next) next = page->places[i];
  *cursor = next != UINT64_MAX ? cursor_of(history, page, next) : page->end;
  return SEARCH_CHANGES + (to - from) / SEARCH_CHANGES;
}

void catalog_skip(struct catalog *catalog, const struct history *history, struct key_range range,
                  struct history_cursor *cursor, size_t *work_bytes) {
  drop_pages_before(catalog, history_start(history));
  const struct history_cursor begin = *cursor;
  const size_t position = find_page(catalog, cursor), run = RUN_CHANGES;
  const struct page *page = page_at(catalog, position);
  struct change change;
  size_t count = 0;
  for (struct history_cursor next = begin;
       history_next(history, &next, UINT64_MAX, &change) && !key_range_has(range, change.key); *cursor = next) {
    count++;
    if (page != NULL && !is_before(cursor, &page->begin)) {
      if (count < run / SEARCH_CHANGES && is_before(&next, &page->end)) continue; /* a near change is found sooner */
      count += cross_page(history, page, range, cursor);
      catalog->is_used = true;
      break;
    }
    if (count == run) {
      count += add_page(catalog, history, begin, position);
      break;
    }
  }
  machine_count_work(0, count * CHANGE_WORK_BYTES);
  *work_bytes += count * CHANGE_WORK_BYTES;
}
