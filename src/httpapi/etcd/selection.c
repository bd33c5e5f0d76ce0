#include "httpapi/etcd/selection.h"

#include "base/check.h"

/* Costs, as numbers of bytes written. */
enum { KEY_WORK_BYTES = 32, COMPARISON_WORK_BYTES = 16, COMPARED_PER_WORK_BYTE = 8 };

/* ---- sorting ---- */

static uint64_t sort_number(const struct entry *entry, enum sort_target target) {
  const struct key_versions *versions = &entry->versions;
  return target == SORT_VERSION ? versions->writes : target == SORT_CREATED ? versions->created : versions->modified;
}

/* Returns whether `a` comes after `b`. Equal entries are in the order of their keys. */
static bool follows(const struct selection_query *query, const struct entry *a, const struct entry *b,
                    size_t *work_bytes) {
  uint64_t of_a = sort_number(a, query->target), of_b = sort_number(b, query->target);
  int order = (of_a > of_b) - (of_a < of_b);
  *work_bytes += COMPARISON_WORK_BYTES;
  if (query->target == SORT_VALUE) {
    order = bytes_compare(a->value, b->value);
    *work_bytes += a->value.len / COMPARED_PER_WORK_BYTE;
  }
  return order == 0 ? bytes_compare(a->key, b->key) > 0 : (order > 0) != query->is_descending;
}

static struct entry *sorted_of(const struct selection *selection) {
  return (struct entry *)(void *)selection->sorted.data;
}

static void replace_top(struct selection *selection, struct entry entry, size_t *work_bytes) {
  const struct selection_query *query = &selection->query;
  struct entry *heap = sorted_of(selection);
  uint64_t at = 0;
  for (uint64_t child; (child = 2 * at + 1) < selection->heap_count; at = child) {
    if (child + 1 < selection->heap_count && follows(query, &heap[child + 1], &heap[child], work_bytes)) child++;
    if (!follows(query, &heap[child], &entry, work_bytes)) break;
    heap[at] = heap[child];
  }
  heap[at] = entry;
}

static enum selection_progress push(struct selection *selection, const struct entry *entry, size_t *work_bytes) {
  if (selection->selected == SORTED_ENTRIES_MAX) return SELECTION_TOO_MANY;
  if (!read_memory_take(selection->overlay.memory, &selection->sorted_bytes, sizeof *entry)) return SELECTION_NO_MEMORY;
  buffer_append(&selection->sorted, entry, sizeof *entry);
  struct entry *heap = sorted_of(selection);
  uint64_t at = selection->heap_count++;
  for (; at > 0 && follows(&selection->query, entry, &heap[(at - 1) / 2], work_bytes); at = (at - 1) / 2)
    heap[at] = heap[(at - 1) / 2];
  heap[at] = *entry;
  selection->selected++;
  return SELECTION_MORE;
}

/* ---- measuring ---- */

static struct entry shown(const struct selection *selection, struct entry entry) {
  if (selection->query.keys_only) entry.value.len = 0;
  return entry;
}

static void add_bytes(struct selection *selection, struct entry entry) {
  entry = shown(selection, entry);
  selection->bytes += etcd_entry_bytes(&entry);
}

static bool is_within(uint64_t revision, int64_t min, int64_t max) {
  return (int64_t)revision >= min && (max == 0 || (int64_t)revision <= max);
}

static bool passes_filters(const struct selection_query *query, const struct entry *entry) {
  return is_within(entry->versions.modified, query->modified_min, query->modified_max) &&
         is_within(entry->versions.created, query->created_min, query->created_max);
}

uint64_t selection_page_keys(const struct selection_query *query) {
  bool has_filters = (query->modified_min | query->modified_max | query->created_min | query->created_max) != 0;
  bool is_page = query->limit > 0 && query->target == SORT_KEY && !query->is_descending && !query->count_only;
  return is_page && !has_filters ? query->limit + 1 : 0; /* one further key shows that there are more */
}

static size_t key_work_bytes(const struct selection *selection) {
  return KEY_WORK_BYTES + selection->overlay.hidden.len / sizeof(struct key_range) * COMPARISON_WORK_BYTES;
}

static void begin_walk(struct selection *selection, const struct kvsm_view *view, bool is_descending) {
  key_walk_begin(&selection->walk, view, &selection->overlay, selection->query.range, is_descending);
}

static enum selection_progress choose_next(struct selection *selection, size_t *work_bytes) {
  const struct selection_query *query = &selection->query;
  struct entry entry;
  enum key_walk_step step = key_walk_next(&selection->walk, &entry);
  if (step == WALK_END) selection->phase = selection->heap_count > 0 ? SELECTION_SORTING : SELECTION_MEASURED;
  if (step == WALK_FOUND) selection->count++;
  if (step != WALK_FOUND || !passes_filters(query, &entry)) return SELECTION_MORE;
  selection->more = query->limit != 0 && selection->selected == query->limit;
  if (query->target != SORT_KEY) {
    if (!selection->more) return push(selection, &entry, work_bytes);
    if (follows(query, sorted_of(selection), &entry, work_bytes)) replace_top(selection, entry, work_bytes);
  } else if (selection->more) {
    selection->phase = SELECTION_COUNTING;
    selection->count = (uint64_t)selection->overlay.uncounted;
    begin_walk(selection, selection->walk.view, false);
  } else {
    if (selection->selected++ == 0) selection->first = entry;
    add_bytes(selection, entry);
  }
  return SELECTION_MORE;
}

/* Moves the top of the heap to its final place. */
static void sort_next(struct selection *selection, size_t *work_bytes) {
  struct entry *heap = sorted_of(selection), top = heap[0];
  uint64_t last = --selection->heap_count;
  replace_top(selection, heap[last], work_bytes);
  heap[last] = top;
  add_bytes(selection, top);
  if (last == 0) selection->phase = SELECTION_MEASURED;
}

enum selection_progress selection_measure(struct selection *selection, const struct kvsm_view *view,
                                          size_t *work_bytes) {
  const struct selection_query *query = &selection->query;
  const size_t step_bytes = API_STEP_BYTES;
  enum selection_progress progress = SELECTION_MORE;
  for (; progress == SELECTION_MORE && *work_bytes < step_bytes; *work_bytes += key_work_bytes(selection)) {
    switch (selection->phase) {
    case SELECTION_NEW:
      begin_walk(selection, view, query->is_descending && !query->count_only);
      selection->phase = query->count_only ? SELECTION_COUNTING : SELECTION_CHOOSING;
      break;
    case SELECTION_CHOOSING:
      progress = choose_next(selection, work_bytes);
      break;
    case SELECTION_COUNTING:
      if (!key_walk_count(&selection->walk, &selection->count)) selection->phase = SELECTION_MEASURED;
      break;
    case SELECTION_SORTING:
      sort_next(selection, work_bytes);
      break;
    case SELECTION_MEASURED:
      if (query->target == SORT_KEY && selection->selected > 1) begin_walk(selection, view, query->is_descending);
      progress = SELECTION_DONE;
      break;
    }
  }
  return progress;
}

/* ---- returning ---- */

enum key_walk_step selection_next(struct selection *selection, struct entry *out, size_t *work_bytes) {
  if (selection->returned == selection->selected) return WALK_END;
  *work_bytes += key_work_bytes(selection);
  if (selection->query.target != SORT_KEY) {
    *out = sorted_of(selection)[selection->returned];
  } else if (selection->selected == 1) {
    *out = selection->first;
  } else {
    enum key_walk_step step = key_walk_next(&selection->walk, out);
    CHECK(step != WALK_END);
    if (step == WALK_SKIPPED || !passes_filters(&selection->query, out)) return WALK_SKIPPED;
  }
  *out = shown(selection, *out);
  selection->returned++;
  return WALK_FOUND;
}

void selection_deinit(struct selection *selection) {
  read_memory_release(selection->overlay.memory, &selection->sorted_bytes);
  buffer_deinit(&selection->sorted);
  overlay_deinit(&selection->overlay);
}
