/* The routes that show who uses the store: GET /usage for the folders below a prefix, and GET /clients.
 *
 * GET /usage walks a view in steps. The keys of a folder follow each other, so it needs only the sums of the current
 * folder, and a heap of the `limit` largest ones. A runaway writer can make the walk lose its view
 * (calls/held_views.h), just when an operator needs the result. So the walk then continues in a new view. */
#include "base/check.h"
#include "httpapi/access/activity.h"
#include "httpapi/calls/bulk.h"
#include "httpapi/calls/view_response.h"
#include "httpapi/native/native.h"
#include "types/json.h"

#include <inttypes.h>
#include <stdlib.h>

enum { KEY_WORK_BYTES = 32 }; /* the cost of counting a key besides its own bytes, as a number of bytes written */

struct folder {
  struct buffer name;
  uint64_t keys, bytes;
};

struct usage {
  struct view_response response; /* must be the first member; its `input` is the prefix */
  struct bulk bulk;
  enum { SEEKING, COUNTING, WRITING } phase;
  struct kvsm_scan scan;
  struct buffer last_key;
  struct folder current;
  struct folder direct; /* the keys that are in no folder below the prefix */
  uint64_t keys, bytes, folders;
  struct buffer heap; /* struct folder; the smallest is the first, until the list is sorted for WRITING */
  size_t count, limit, written;
  uint64_t memory_bytes; /* taken from httpapi.read_memory */
  bool lacks_memory;
};

/* ---- the largest folders ---- */

static struct folder *heap_of(const struct usage *usage) {
  return (struct folder *)(void *)usage->heap.data;
}

static int largest_first(const void *first, const void *second) {
  const struct folder *a = first, *b = second;
  if (a->bytes != b->bytes) return a->bytes > b->bytes ? -1 : 1;
  return bytes_compare(buffer_view(&a->name), buffer_view(&b->name));
}

static void swap(struct folder *a, struct folder *b) {
  struct folder first = *a;
  *a = *b;
  *b = first;
}

static void take_memory(struct usage *usage, size_t bytes) {
  if (!read_memory_take(&usage->response.api->read_memory, &usage->memory_bytes, bytes)) usage->lacks_memory = true;
}

static void set_name(struct usage *usage, struct folder *folder, struct bytes name) {
  size_t capacity = folder->name.capacity;
  buffer_clear(&folder->name);
  buffer_append_bytes(&folder->name, name);
  if (folder->name.capacity > capacity) take_memory(usage, folder->name.capacity - capacity);
}

static void push(struct usage *usage, struct folder *folder) {
  take_memory(usage, sizeof *folder);
  buffer_append(&usage->heap, folder, sizeof *folder);
  buffer_init(&folder->name);
  struct folder *heap = heap_of(usage);
  for (size_t at = usage->count++; at > 0 && largest_first(&heap[at], &heap[(at - 1) / 2]) > 0; at = (at - 1) / 2)
    swap(&heap[at], &heap[(at - 1) / 2]);
}

static void replace_smallest(struct usage *usage, struct folder *folder) {
  struct folder *heap = heap_of(usage);
  swap(heap, folder);
  for (size_t at = 0, child = 1; child < usage->count; at = child, child = 2 * at + 1) {
    if (child + 1 < usage->count && largest_first(&heap[child + 1], &heap[child]) > 0) child++;
    if (largest_first(&heap[child], &heap[at]) < 0) break;
    swap(&heap[at], &heap[child]);
  }
}

/* Adds a complete folder to the result, and leaves it empty. */
static void end_folder(struct usage *usage, struct folder *folder) {
  if (folder->keys == 0) return;
  usage->folders++;
  usage->keys += folder->keys;
  usage->bytes += folder->bytes;
  if (usage->count < usage->limit)
    push(usage, folder);
  else if (largest_first(folder, heap_of(usage)) < 0)
    replace_smallest(usage, folder);
  folder->keys = folder->bytes = 0;
}

/* ---- the walk ---- */

static struct folder *folder_of(struct usage *usage, struct bytes key) {
  size_t prefix_bytes = usage->response.input.len;
  const uint8_t *slash = memchr(key.data + prefix_bytes, '/', key.len - prefix_bytes);
  if (slash == NULL) return &usage->direct;
  struct bytes name = bytes_make(key.data, (size_t)(slash + 1 - key.data));
  if (!bytes_equal(name, buffer_view(&usage->current.name))) {
    end_folder(usage, &usage->current);
    set_name(usage, &usage->current, name);
  }
  return &usage->current;
}

static void count_step(struct usage *usage) {
  struct bytes prefix = buffer_view(&usage->response.input), key = {0}, value;
  if (usage->phase == SEEKING)
    kvsm_scan_begin(&usage->scan, usage->response.held.view, prefix, buffer_view(&usage->last_key), SIZE_MAX, SIZE_MAX);
  usage->phase = COUNTING;
  size_t work_max = API_STEP_BYTES;
  for (size_t work = 0; work < work_max && kvsm_scan_next(&usage->scan, &key, &value, NULL);) {
    struct folder *folder = folder_of(usage, key);
    folder->keys++;
    folder->bytes += key.len + value.len;
    work += KEY_WORK_BYTES + key.len;
  }
  buffer_clear(&usage->last_key);
  buffer_append_bytes(&usage->last_key, key);
  if (usage->scan.more) return;
  end_folder(usage, &usage->current);
  set_name(usage, &usage->direct, prefix);
  end_folder(usage, &usage->direct);
  if (usage->count > 0) qsort(heap_of(usage), usage->count, sizeof(struct folder), largest_first);
  usage->phase = WRITING;
}

/* Says what takes the room if that is not keys. */
static void append_note(struct httpapi *api, struct buffer *out) {
  struct raft_status raft;
  struct kvsm_stats stats;
  struct buffer note = {0};
  dkv_status(api->dkv, &raft, &stats);
  if (gate_describe_room(api->dkv, raft.store.thousandths >= STORE_USED_WHOLE / 2, &note)) {
    buffer_append_text(out, ",\"note\":");
    json_write_string(out, buffer_view(&note));
  }
  buffer_deinit(&note);
}

static enum http_next write_folders(struct usage *usage, struct buffer *out) {
  if (usage->written == 0)
    buffer_append_format(
        out, "{\"ok\":true,\"keys\":%" PRIu64 ",\"bytes\":%" PRIu64 ",\"folders_count\":%" PRIu64 ",\"folders\":[",
        usage->keys, usage->bytes, usage->folders);
  while (usage->written < usage->count) {
    const struct folder *folder = &heap_of(usage)[usage->written];
    buffer_append_text(out, usage->written++ == 0 ? "{\"folder\":" : ",{\"folder\":");
    json_write_key(out, buffer_view(&folder->name));
    buffer_append_format(out, ",\"keys\":%" PRIu64 ",\"bytes\":%" PRIu64 "}", folder->keys, folder->bytes);
    if (out->len >= API_STEP_BYTES) return HTTP_NEXT_MORE;
  }
  buffer_append_byte(out, ']');
  append_note(usage->response.api, out);
  buffer_append_byte(out, '}');
  return HTTP_NEXT_LAST;
}

static enum http_next next_piece(struct view_response *response, struct buffer *out) {
  struct usage *usage = (struct usage *)response;
  if (usage->phase == WRITING) return write_folders(usage, out);
  if (bulk_pauses(response->api, &usage->bulk)) return HTTP_NEXT_LATER;
  count_step(usage);
  if (!usage->lacks_memory) return HTTP_NEXT_MORE;
  return api_fail_piece(response->api, response->exchange, ERR_OVERLOADED,
                        "the memory for reads is used up; try again, or use a lower limit", out);
}

static void leave_view(struct view_response *response) {
  struct usage *usage = (struct usage *)response;
  if (usage->phase == COUNTING) usage->phase = SEEKING;
}

static void release(struct view_response *response) {
  struct usage *usage = (struct usage *)response;
  bulk_end(&usage->bulk);
  for (size_t i = 0; i < usage->count; i++)
    buffer_deinit(&heap_of(usage)[i].name);
  buffer_deinit(&usage->heap);
  buffer_deinit(&usage->current.name);
  buffer_deinit(&usage->direct.name);
  buffer_deinit(&usage->last_key);
  read_memory_release(&response->api->read_memory, &usage->memory_bytes);
}

static void finish_usage(struct call *call, struct gate_state *state) {
  struct usage *usage = xcalloc(1, sizeof *usage);
  (void)state;
  usage->response = (struct view_response){.write = next_piece, .release = release, .leave_view = leave_view};
  usage->limit = *CALL_DATA(call, size_t);
  bulk_begin(&usage->bulk, call->exchange);
  view_response_send(call, &usage->response);
}

void route_usage(struct request *request) {
  struct call *call = call_begin_read(request, request->permit, finish_usage);
  buffer_append_bytes(&call->kept, request->params.key);
  *CALL_DATA(call, size_t) = (size_t)request->params.limit;
  if (request->params.min_index == 0) call->read.need.age_ms_max = GATE_ANY_AGE_MS;
  call_read(call, request->params.policy);
}

/* ---- GET /clients ---- */

void route_clients(struct request *request) {
  struct httpapi *api = request->api;
  struct buffer *out = &api->reply;
  buffer_clear(out);
  buffer_append_text(out, "{\"ok\":true,");
  activity_append_json(api->activity, api->options.now_ms(api->options.context), out);
  buffer_append_byte(out, '}');
  api_write_json(api, request->exchange, 200, 0, "", buffer_view(out));
}
