/* Makes the response to a transaction, in pieces from one view. Each operation that reads has a selection, whose overlay
 * has what differs from the view:
 *   - A transaction that only reads has a view of the current state. An overlay goes back to an old revision.
 *   - A transaction that has written has a view of the state before it. An overlay has the earlier operations.
 * So the reads of a write never depend on the history. All selections are measured before the first byte is sent. */
#include "base/check.h"
#include "httpapi/calls/view_response.h"
#include "httpapi/etcd/keys.h"
#include "httpapi/etcd/selection.h"

#include <stdlib.h>

enum {
  /* A follower of an older version keeps the whole response in memory, and JSON can be six times as large. */
  WRITE_RESPONSE_BYTES_MAX = 20 << 20,
  READ_RESPONSE_BYTES_MAX = INT32_MAX /* the limit of protobuf */
};

/* The response to one operation. */
struct answer {
  enum keys_kind kind;
  uint64_t revision; /* for its header */
  uint64_t deleted;
  int64_t old_revision;        /* of a range; not positive: none */
  struct selection *selection; /* owned; NULL: the operation does not read */
};

struct response {
  struct view_response base; /* its `input` is the request */
  struct etcd_output output;
  struct keys_branch branch;
  uint64_t write_index; /* 0: the transaction only reads */
  uint64_t revision;
  struct buffer answers; /* struct answer */
  size_t position;       /* the current answer */
  size_t work_bytes;     /* the cost of this piece so far */
  enum { CHOOSING_BRANCH, OPENING, REWINDING, REPLAYING, MEASURING, WRITING_HEAD, WRITING_ENTRIES, WRITTEN } phase;
  struct api_error failure;

  struct rewind rewind;       /* REWINDING */
  struct keys_branch earlier; /* REPLAYING: the operations from the position `replayed` on */
  size_t replayed;
  struct entry entry; /* WRITING_ENTRIES: the current entry, if `entry_at` is not 0 */
  size_t entry_at;
};

static size_t answers_count(const struct response *response) {
  return response->answers.len / sizeof(struct answer);
}

static struct answer *answer_at(const struct response *response, size_t position) {
  return (struct answer *)(void *)response->answers.data + position;
}

static void fail(struct response *response, enum err_code code, const char *text) {
  response->failure = (struct api_error){.code = code, .text = text};
  if (response->write_index == 0) return;
  /* Clients take every other error to mean that nothing was done. */
  response->failure = (struct api_error){
      .code = ERR_TIMEOUT, .text = "the write was applied, but its response is too large; read fewer keys in a write"};
}

/* ---- the list of answers ---- */

static struct selection *create_selection(struct httpapi *api, const struct keys_op *op) {
  const struct pb_fields *fields = &op->fields;
  struct selection *selection = xmalloc(sizeof *selection);
  *selection = (struct selection){.query.range = op->range, .overlay.memory = &api->read_memory};
  if (op->kind != KEYS_RANGE) return selection;
  selection->query =
      (struct selection_query){.range = op->range,
                               .limit = pb_int(fields, F_RANGE_LIMIT) > 0 ? (uint64_t)pb_int(fields, F_RANGE_LIMIT) : 0,
                               .target = (enum sort_target)pb_int(fields, F_RANGE_SORT_TARGET),
                               .is_descending = pb_int(fields, F_RANGE_SORT_ORDER) == ORDER_DESCEND,
                               .keys_only = pb_bool(fields, F_RANGE_KEYS_ONLY),
                               .count_only = pb_bool(fields, F_RANGE_COUNT_ONLY),
                               .modified_min = pb_int(fields, F_RANGE_MIN_MOD_REVISION),
                               .modified_max = pb_int(fields, F_RANGE_MAX_MOD_REVISION),
                               .created_min = pb_int(fields, F_RANGE_MIN_CREATE_REVISION),
                               .created_max = pb_int(fields, F_RANGE_MAX_CREATE_REVISION)};
  return selection;
}

/* Adds an answer for each operation of the branch. response->revision must be the last change before them. `deleted` has
 * the results of the deletions (types/etcd.h). Returns whether an operation reads. */
static bool list_answers(struct response *response, struct bytes deleted) {
  struct keys_branch branch = response->branch;
  bool reads = false;
  for (struct keys_op op; keys_next_op(&branch, &op); reads |= op.reads) {
    struct answer answer = {.kind = op.kind, .selection = op.reads ? create_selection(response->base.api, &op) : NULL};
    if (op.kind == KEYS_RANGE) answer.old_revision = pb_int(&op.fields, F_RANGE_REVISION);
    if (op.kind == KEYS_DELETE) CHECK(bytes_take_le(&deleted, 8, &answer.deleted));
    if (op.kind == KEYS_PUT || answer.deleted > 0) response->revision = response->write_index;
    answer.revision = response->revision;
    buffer_append(&response->answers, &answer, sizeof answer);
  }
  response->phase = OPENING;
  return reads;
}

static void choose_branch(struct response *response) {
  struct keys_branch *branch = &response->branch;
  struct bytes rest = branch->rest;
  struct pb_fields fields;
  for (struct pb_field field; branch->kind == KEYS_TXN && pb_find(&rest, F_TXN_COMPARE, &field);) {
    struct entry entry = {0};
    pb_read(MESSAGE_COMPARE, field.bytes, &fields);
    struct etcd_item item = keys_comparison(&fields);
    kvsm_view_get(response->base.held.view, item.key, &entry.value, &entry.versions);
    if (!etcd_compare(&item, &entry.versions, entry.value)) branch->part = TXN_ELSE;
  }
  response->revision = kvsm_view_revisions(response->base.held.view).last_change;
  list_answers(response, bytes_make(NULL, 0));
}

/* ---- measuring ---- */

static void open_answer(struct response *response, const struct answer *answer) {
  const struct kvsm_view *view = response->base.held.view;
  uint64_t revision = (uint64_t)answer->old_revision;
  if (answer->selection == NULL) {
    response->position++;
  } else if (answer->old_revision <= 0) {
    response->earlier = response->branch;
    response->replayed = 0;
    response->phase = response->write_index != 0 ? REPLAYING : MEASURING;
  } else if (revision > response->revision) {
    fail(response, ERR_OUT_OF_RANGE, "revision: is after the last change");
  } else if (revision < kvsm_view_revisions(view).mark) {
    fail(response, ERR_COMPACTED, "revision: is before the last compaction");
  } else {
    response->rewind =
        rewind_begin(gate_history(response->base.api->dkv), view, revision, answer->selection->query.range);
    response->rewind.page_keys = selection_page_keys(&answer->selection->query);
    response->phase = REWINDING;
  }
}

static void rewind_answer(struct response *response, struct selection *selection) {
  enum rewind_progress progress = rewind_step(&response->rewind, &selection->overlay, &response->work_bytes);
  if (progress == REWIND_DONE) response->phase = MEASURING;
  if (progress == REWIND_NO_MEMORY) fail(response, ERR_OVERLOADED, ETCD_NO_MEMORY);
  if (progress == REWIND_COMPACTED)
    fail(response, ERR_COMPACTED,
         "revision: the history of this node does not reach back so far; see --watch-history-bytes");
}

/* Adds the next earlier operation to the overlay. No other operation of the branch has touched the key of a put. */
static void replay_next(struct response *response, struct selection *selection) {
  struct keys_op op;
  if (response->replayed++ == response->position) {
    response->phase = MEASURING;
    return;
  }
  CHECK(keys_next_op(&response->earlier, &op));
  response->work_bytes += VIEW_KEY_WORK_BYTES;
  if (op.kind == KEYS_DELETE) overlay_hide(&selection->overlay, op.range);
  if (op.kind != KEYS_PUT || !key_range_has(selection->query.range, op.range.first)) return;
  struct entry entry = {.key = op.range.first, .versions.created = response->write_index};
  kvsm_view_get(response->base.held.view, entry.key, &entry.value, &entry.versions);
  entry.versions.modified = response->write_index;
  entry.versions.writes++;
  if (!pb_bool(&op.fields, F_PUT_IGNORE_VALUE)) entry.value = pb_bytes(&op.fields, F_PUT_VALUE);
  if (!pb_bool(&op.fields, F_PUT_IGNORE_LEASE)) entry.versions.lease = (uint64_t)pb_int(&op.fields, F_PUT_LEASE);
  response->work_bytes += entry.value.len;
  if (!overlay_add(&selection->overlay, &entry)) fail(response, ERR_OVERLOADED, ETCD_NO_MEMORY);
}

static void measure_answer(struct response *response, struct selection *selection) {
  enum selection_progress progress = selection_measure(selection, response->base.held.view, &response->work_bytes);
  if (progress == SELECTION_NO_MEMORY) fail(response, ERR_OVERLOADED, ETCD_NO_MEMORY);
  if (progress == SELECTION_TOO_MANY)
    fail(response, ERR_BAD_REQUEST,
         "sort_target: a response can have at most 524288 sorted keys; set a limit, or sort by KEY");
  if (progress != SELECTION_DONE) return;
  response->position++;
  response->phase = OPENING;
}

/* ---- writing ---- */

/* Returns the size of the fields of an answer, without its header. */
static uint64_t fields_bytes(const struct answer *answer) {
  const struct selection *selection = answer->selection;
  uint64_t bytes = pb_number_bytes(answer->deleted);
  if (selection == NULL) return bytes;
  if (answer->kind == KEYS_RANGE) bytes += pb_number_bytes(selection->more) + pb_number_bytes(selection->count);
  return bytes + selection->bytes;
}

/* Inside a transaction, the header has only the revision. */
static uint64_t inner_bytes(const struct answer *answer) {
  return pb_sized_bytes(pb_number_bytes(answer->revision)) + fields_bytes(answer);
}

static void begin_message(struct response *response, struct buffer *message, struct buffer *out) {
  bool is_txn = response->branch.kind == KEYS_TXN;
  etcd_append_header(response->base.api, response->revision, message);
  if (is_txn) pb_append_number(message, F_TXN_REPLY_SUCCEEDED, response->branch.part == TXN_THEN);
  uint64_t bytes = message->len;
  for (size_t i = 0; i < answers_count(response); i++) {
    const struct answer *answer = answer_at(response, i);
    bytes += is_txn ? pb_sized_bytes(pb_sized_bytes(inner_bytes(answer))) : fields_bytes(answer);
  }
  if (bytes > (response->write_index != 0 ? WRITE_RESPONSE_BYTES_MAX : READ_RESPONSE_BYTES_MAX)) {
    fail(response, ERR_BAD_REQUEST, "the response would be larger than 2 GiB; set a limit, and read the keys in pages");
    return;
  }
  etcd_output_begin(&response->output, bytes, out);
  response->position = 0;
  response->phase = answers_count(response) > 0 ? WRITING_HEAD : WRITTEN;
}

static void write_head(struct response *response, const struct answer *answer, struct buffer *message) {
  if (response->branch.kind == KEYS_TXN) {
    pb_append_head(message, F_TXN_REPLY_RESPONSES, PB_SIZED, pb_sized_bytes(inner_bytes(answer)));
    pb_append_head(message, answer->kind, PB_SIZED, inner_bytes(answer));
    pb_append_head(message, F_HEADER, PB_SIZED, pb_number_bytes(answer->revision));
    pb_append_number(message, F_HEADER_REVISION, answer->revision);
  }
  pb_append_number(message, F_DELETE_REPLY_DELETED, answer->deleted);
  response->phase = WRITING_ENTRIES;
}

static void write_entry(struct response *response, const struct answer *answer, struct buffer *message) {
  static const uint32_t numbers[] = {
      [KEYS_RANGE] = F_RANGE_REPLY_KVS, [KEYS_PUT] = F_PUT_REPLY_PREV_KV, [KEYS_DELETE] = F_DELETE_REPLY_PREV_KVS};
  struct selection *selection = answer->selection;
  enum key_walk_step step = selection != NULL ? WALK_FOUND : WALK_END;
  if (step == WALK_FOUND && response->entry_at == 0)
    step = selection_next(selection, &response->entry, &response->work_bytes);
  if (step == WALK_FOUND)
    etcd_append_entry(message, numbers[answer->kind], &response->entry, &response->entry_at, API_STEP_BYTES);
  if (step != WALK_END) return;
  if (selection != NULL && answer->kind == KEYS_RANGE) {
    pb_append_number(message, F_RANGE_REPLY_MORE, selection->more);
    pb_append_number(message, F_RANGE_REPLY_COUNT, selection->count);
  }
  response->phase = ++response->position < answers_count(response) ? WRITING_HEAD : WRITTEN;
}

/* ---- the pieces ---- */

static void take_step(struct response *response, struct buffer *message, struct buffer *out) {
  if (response->phase == CHOOSING_BRANCH) choose_branch(response);
  if (response->position == answers_count(response)) {
    begin_message(response, message, out);
    return;
  }
  const struct answer *answer = answer_at(response, response->position);
  switch (response->phase) {
  case OPENING:
    open_answer(response, answer);
    break;
  case REWINDING:
    rewind_answer(response, answer->selection);
    break;
  case REPLAYING:
    replay_next(response, answer->selection);
    break;
  case MEASURING:
    measure_answer(response, answer->selection);
    break;
  case WRITING_HEAD:
    write_head(response, answer, message);
    break;
  case WRITING_ENTRIES:
    write_entry(response, answer, message);
    break;
  case CHOOSING_BRANCH:
  case WRITTEN:
    break;
  }
}

/* Returns true after the last piece. Appends nothing if it sets response->failure. */
static bool make_piece(struct response *response, struct buffer *out) {
  struct buffer *message = etcd_scratch(response->base.api);
  const size_t step_bytes = API_STEP_BYTES;
  response->work_bytes = 0;
  while (response->phase != WRITTEN && response->work_bytes < step_bytes && message->len < step_bytes) {
    take_step(response, message, out);
    if (response->failure.code != ERR_NONE) return false;
  }
  etcd_output_write(&response->output, buffer_view(message), out);
  CHECK(response->phase != WRITTEN || response->output.left == 0);
  return response->phase == WRITTEN;
}

static enum http_next write_piece(struct view_response *base, struct buffer *out) {
  struct response *response = (struct response *)base;
  if (make_piece(response, out)) return HTTP_NEXT_LAST;
  if (response->failure.code == ERR_NONE) return HTTP_NEXT_MORE;
  return api_fail_piece(base->api, base->exchange, response->failure.code, response->failure.text, out);
}

static void release(struct view_response *base) {
  struct response *response = (struct response *)base;
  for (size_t i = 0; i < answers_count(response); i++) {
    struct selection *selection = answer_at(response, i)->selection;
    if (selection != NULL) selection_deinit(selection);
    free(selection);
  }
  buffer_deinit(&response->answers);
}

static struct response *create_response(struct call *call, enum txn_part part) {
  struct response *response = xmalloc(sizeof *response);
  *response = (struct response){.base = {.write = write_piece, .release = release, .api = call->api},
                                .branch = {*CALL_DATA(call, enum keys_kind), part, buffer_view(&call->kept)}};
  etcd_output_init(&response->output, call->api, call->exchange);
  response->base.content_type = response->output.content_type;
  return response;
}

/* Most responses are small. They are sent at once, so that they never wait for memory or for another turn. Returns false
 * if the response is not of this kind; the caller then starts over. Takes `response`. */
static bool reply_at_once(struct call *call, struct response *response, struct kvsm_view *view) {
  struct httpapi *api = call->api;
  bool is_whole;
  response->base.held.view = view;
  buffer_clear(&api->reply);
  do
    is_whole = make_piece(response, &api->reply);
  while (!is_whole && view == NULL); /* without a view, there are no entries */
  if (is_whole)
    http_exchange_reply(call->exchange, 200, response->output.content_type, api_headers(api, response->write_index, ""),
                        buffer_view(&api->reply));
  release(&response->base);
  free(response);
  return is_whole;
}

/* A transaction was admitted as a write, so it must wait for the earlier writes of its connection (view_response.h). */
void keys_finish_read(struct call *call, struct gate_state *state) {
  if (*CALL_DATA(call, enum keys_kind) == KEYS_RANGE) {
    struct kvsm_view *view = gate_take_view(state);
    bool is_sent = reply_at_once(call, create_response(call, TXN_THEN), view);
    gate_release_view(call->api->dkv, view);
    if (is_sent) return;
  }
  view_response_send(call, &create_response(call, TXN_THEN)->base);
}

void keys_finish_write(struct call *call, const struct apply_result *result) {
  struct bytes numbers = result->results;
  if (!result->ok) {
    etcd_finish_write(call, result);
    return;
  }
  struct response *response = create_response(call, result->succeeded ? TXN_THEN : TXN_ELSE);
  response->write_index = call->request.index;
  CHECK(bytes_take_le(&numbers, 8, &response->revision));
  if (list_answers(response, numbers))
    view_response_send_written(call, &response->base, gate_take_view_before(call->api->dkv));
  else
    reply_at_once(call, response, NULL);
  call_end(call);
}
