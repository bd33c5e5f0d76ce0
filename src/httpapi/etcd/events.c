#include "httpapi/etcd/events.h"

#include "base/check.h"

enum { EVENTS_BYTES_MAX = INT32_MAX - 1024 };    /* a message of protobuf has less than 2 GiB */
#define FRAGMENT_BYTES_MAX (16 * API_STEP_BYTES) /* only a fragment of one event can be larger */

struct event {
  uint64_t type;
  struct entry entry;
  struct entry previous; /* its versions are 0 if the event has none */
  uint64_t bytes;
};

static bool matches(const struct event_filter *filter, const struct change *change) {
  return !(change->kind == CHANGE_PUT ? filter->skips_puts : filter->skips_deletes) &&
         key_range_has(filter->range, change->key);
}

/* Returns false if the history no longer has the previous entry. */
static bool make_event(const struct batch *batch, uint64_t index, const struct change *change, struct event *out) {
  *out = (struct event){
      .type = change->kind == CHANGE_PUT ? EVENT_TYPE_PUT : EVENT_TYPE_DELETE,
      .entry = {.key = change->key,
                .value = change->value,
                .versions = {
                    .created = change->created, .modified = index, .writes = change->writes, .lease = change->lease}}};
  if (index > batch->filter->previous_after && !history_previous(batch->history, index, change, &out->previous))
    return false;
  out->bytes = pb_number_bytes(out->type) + etcd_entry_bytes(&out->entry);
  if (out->previous.versions.modified != 0) out->bytes += etcd_entry_bytes(&out->previous);
  return true;
}

static bool is_lost(const struct batch *batch, const struct history_cursor *cursor) {
  return cursor->passed < history_start(batch->history);
}

/* Call this after a change that is no event. */
static void skip_others(const struct batch *batch, struct history_cursor *cursor, size_t *work_bytes) {
  if (batch->catalog != NULL) catalog_skip(batch->catalog, batch->history, batch->filter->range, cursor, work_bytes);
}

void batch_begin(struct batch *batch, const struct history *history, struct catalog *catalog,
                 const struct event_filter *filter, uint64_t after) {
  *batch = (struct batch){.history = history,
                          .catalog = catalog,
                          .filter = filter,
                          .until = history_last(history),
                          .measured = history_seek(history, after)};
}

enum batch_progress batch_measure(struct batch *batch, size_t piece_bytes, size_t *work_bytes) {
  const size_t step_bytes = API_STEP_BYTES;
  struct history_cursor *cursor = &batch->measured;
  struct change change;
  struct event event;
  if (is_lost(batch, batch->bytes > 0 ? &batch->written : cursor)) return BATCH_COMPACTED;
  do {
    const struct history_cursor before = *cursor;
    if (batch->bytes == 0) batch->written = before;
    if (!history_next(batch->history, cursor, batch->until, &change)) return BATCH_DONE;
    if (matches(batch->filter, &change)) {
      if (!make_event(batch, cursor->index, &change, &event)) return BATCH_COMPACTED;
      batch->is_fragment =
          batch->filter->takes_fragments && batch->bytes > 0 && batch->bytes + event.bytes > FRAGMENT_BYTES_MAX;
      if (batch->is_fragment) {
        *cursor = before;
        return BATCH_DONE;
      }
      batch->bytes += pb_sized_bytes(event.bytes);
      batch->unwritten_bytes = batch->bytes;
      batch->revision = cursor->index;
      if (batch->bytes > EVENTS_BYTES_MAX) return BATCH_COMPACTED;
    } else {
      skip_others(batch, cursor, work_bytes);
    }
    *work_bytes += CHANGE_WORK_BYTES;
    bool is_full = batch->bytes >= piece_bytes || *work_bytes >= step_bytes;
    if (is_full && cursor->index < batch->until) batch->until = cursor->index;
  } while (*work_bytes < step_bytes);
  return BATCH_MORE;
}

/* Returns false if the message is full before the end of the event. */
static bool write_event(struct batch *batch, const struct event *event, struct buffer *message, size_t bytes_max) {
  if (batch->next == EVENT_HEAD) {
    pb_append_head(message, F_WATCH_REPLY_EVENTS, PB_SIZED, event->bytes);
    pb_append_number(message, F_EVENT_TYPE, event->type);
    batch->next = EVENT_ENTRY;
  }
  if (batch->next == EVENT_ENTRY && !etcd_append_entry(message, F_EVENT_KV, &event->entry, &batch->entry_at, bytes_max))
    return false;
  batch->next = EVENT_PREVIOUS;
  if (event->previous.versions.modified != 0 &&
      !etcd_append_entry(message, F_EVENT_PREV_KV, &event->previous, &batch->entry_at, bytes_max))
    return false;
  batch->next = EVENT_HEAD;
  return true;
}

enum batch_progress batch_write(struct batch *batch, size_t piece_bytes, struct buffer *message) {
  struct change change;
  struct event event;
  if (is_lost(batch, &batch->written)) return BATCH_COMPACTED;
  for (size_t work_bytes = 0; message->len + work_bytes < piece_bytes; work_bytes += CHANGE_WORK_BYTES) {
    struct history_cursor next = batch->written;
    CHECK(history_next(batch->history, &next, batch->revision, &change));
    if (matches(batch->filter, &change)) {
      if (!make_event(batch, next.index, &change, &event)) return BATCH_COMPACTED;
      if (!write_event(batch, &event, message, piece_bytes)) break;
      batch->unwritten_bytes -= pb_sized_bytes(event.bytes);
      if (batch->unwritten_bytes == 0) return BATCH_DONE;
    } else {
      skip_others(batch, &next, &work_bytes);
    }
    batch->written = next;
  }
  return BATCH_MORE;
}

void batch_next_fragment(struct batch *batch) {
  batch->bytes = 0;
  batch->is_fragment = false;
}
