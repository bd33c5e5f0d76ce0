/* libFuzzer target of the framing of HTTP/2. The input is a series of actions: of two clients (sessions of nghttp2, which
 * can also send any frame), of the network, of the clock, and of a handler that responds in every possible way. The two
 * connections share little memory. The target checks for every input:
 *
 *   - A request that reaches the handler is one valid request when it is forwarded in HTTP/1.1.
 *   - A connection wakes its owner whenever it has work (see http_connection_on_ready), and its work ends.
 *   - A correct client gets only valid frames, and no request that was refused with a reset or GOAWAY has been handled.
 *   - When a correct client sends and reads everything, all of its streams end. It gets a 408 only if it was late.
 *   - At the end, no memory and no request is counted. */
#include <nghttp2/nghttp2.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/check.h"
#include "http/connection.h"
#include "http/grpc.h"
#include "input.h"

enum { CLIENTS = 2, CALLS_MAX = 24, BODY_BYTES_MAX = 150000, ROUNDS_MAX = 20000, FIELDS_MAX = 10, SAMPLES = 512 };
enum { INPUT_BYTES_MAX = 512 }; /* enough for CALLS_MAX calls; longer inputs would only be slower */
enum { REQUEST_TIMEOUT_MS = 100, IDLE_TIMEOUT_MS = 3000 };

struct client {
  struct http_connection *connection; /* NULL: closed */
  nghttp2_session *session;
  struct buffer wire; /* bytes on their way to the server */
  size_t fed_bytes;   /* of `wire`; with sanitizers, removing them would take half of the time */
  bool is_ready;      /* the owner would serve the connection */
  bool was_crowded;   /* after its last step, the memory for unread output was scarce */
  bool is_hostile;
  bool has_ended;
  size_t unread_bytes;
};

/* A request, as its client sees it. */
struct call {
  struct client *client;
  int32_t id;
  size_t message_bytes, bytes, sent_bytes, unread_bytes;
  bool is_paused, is_late, is_cancelled, was_handled;
};

/* A request, as the handler sees it. */
struct job {
  struct list link; /* in world.jobs while it waits for continue_job; must be the first member */
  struct http_exchange *exchange;
  enum { JOB_WAITS, JOB_IS_HELD, JOB_IS_PAUSED } state;
  enum http_input input;
  struct bytes body;
};

static struct world {
  size_t bytes_left; /* for bodies; without this limit, a short input could stand for many megabytes */
  uint64_t now_ms;
  struct http_memory memory;
  struct client clients[CLIENTS];
  struct call calls[CALLS_MAX];
  size_t calls_count;
  struct list jobs;
  size_t events; /* grows with any progress */
} world;
static struct http_usage usage; /* too large to clear for each input */

static const uint8_t zeros[2 * BODY_BYTES_MAX];

static size_t draw_size(void) {
  static const size_t sizes[] = {0, 1, 9, 50, 300, 3000, 8187, 16379, 16384, 30000, 70000, 140000, 200000};
  return sizes[draw(sizeof sizes / sizeof *sizes)];
}

static size_t draw_body_size(void) {
  size_t bytes = draw_size();
  if (bytes > world.bytes_left) return 1;
  world.bytes_left -= bytes;
  return bytes;
}

static struct bytes draw_text(void) {
  struct bytes text;
  return bytes_take(&input, draw(40), &text) ? text : bytes_of("");
}

/* ---- the handler ---- */

static void end_job(void *context) {
  list_remove(context);
  free(context);
}

static void postpone(struct job *job) {
  list_remove(&job->link);
  list_push_back(&world.jobs, &job->link);
}

static void reply(void *context) {
  static const int statuses[] = {200, 200, 200, 204, 404, 429};
  struct job *job = context;
  int status = statuses[draw(sizeof statuses / sizeof *statuses)];
  http_exchange_reply(job->exchange, status, "text/plain", bytes_of("X-A: b\r\n"), bytes_make(zeros, draw_body_size()));
  end_job(job);
}

static enum http_next next_piece(void *context, struct buffer *out) {
  struct job *job = context;
  size_t choice = draw(8);
  bool has_more = choice < 6 && http_exchange_receive(job->exchange, out);
  buffer_append(out, zeros, draw_body_size());
  if (choice == 0) return has_more ? HTTP_NEXT_LATER : HTTP_NEXT_LAST;
  if (choice == 1) return HTTP_NEXT_FAILED;
  if (choice == 2) return HTTP_NEXT_MORE;
  if (choice == 3) {
    http_exchange_add_trailers(job->exchange, bytes_of("grpc-status: 9\r\n"));
    return HTTP_NEXT_LAST;
  }
  if (choice == 4)
    http_exchange_wake(job->exchange);
  else if (choice == 5)
    http_exchange_wake_at(job->exchange, world.now_ms + draw(256));
  else
    postpone(job);
  return HTTP_NEXT_LATER;
}

static void respond(struct job *job) {
  static const struct http_source source = {next_piece, end_job};
  size_t choice = draw(3);
  job->state = JOB_IS_PAUSED;
  if (job->input != HTTP_INPUT_EACH && choice == (job->input == HTTP_INPUT_STREAM ? 0 : 2))
    http_exchange_stream(job->exchange, 200, "text/plain", bytes_of(""), HTTP_LENGTH_UNKNOWN, &source, job);
  else if (choice == 0 || !http_exchange_wait_for_space(job->exchange, reply, job))
    reply(job);
}

static void take_step(void *context, const struct http_message *request) {
  struct job *job = context;
  size_t choice = draw(request != NULL ? 4 : 2);
  CHECK(http_exchange_alive(job->exchange) == (request != NULL));
  CHECK(request == NULL || bytes_equal(request->body, job->body));
  list_remove(&job->link);
  job->state = choice == 3 ? JOB_IS_HELD : JOB_WAITS;
  if (choice == 1 || choice == 3) postpone(job);
  if (choice == 2) http_exchange_yield(job->exchange, take_step, job);
  if (choice == 3) http_exchange_hold(job->exchange, take_step, job);
  if (choice == 0) respond(job);
}

static void continue_job(void) {
  for (size_t skipped = draw(4); skipped > 0 && !list_empty(&world.jobs); skipped--)
    postpone((struct job *)world.jobs.next);
  struct job *job = (struct job *)list_pop_front(&world.jobs);
  if (job == NULL) return;
  world.events++;
  if (job->state == JOB_IS_HELD)
    http_exchange_continue(job->exchange);
  else if (job->state == JOB_IS_PAUSED)
    http_exchange_wake(job->exchange);
  else
    respond(job);
}

static void check_forwarded(const struct http_message *request) {
  struct buffer target = {0}, lines = {0}, bytes = {0};
  size_t count = 1, used;
  buffer_append_bytes(&target, request->path);
  buffer_append_byte(&target, '?');
  buffer_append_bytes(&target, request->query);
  for (size_t i = 0; i < request->headers_count; i++) {
    struct bytes name = request->headers[i].name;
    if (http_text_equal(name, "host") || http_text_equal(name, "content-length") || http_text_equal(name, "expect"))
      continue;
    buffer_append_bytes(&lines, name);
    buffer_append_text(&lines, ": ");
    buffer_append_bytes(&lines, request->headers[i].value);
    buffer_append_text(&lines, "\r\n");
    count++;
  }
  http_encode_request(&bytes, "GET", buffer_view(&target), bytes_of("kv"), buffer_view(&lines), bytes_of(""));
  struct http_parser *parser = http_parser_create(HTTP_REQUESTS, 0);
  if (http_parser_feed(parser, buffer_view(&bytes), &used) == HTTP_MESSAGE) {
    const struct http_message *parsed = http_parser_message(parser);
    CHECK(used == bytes.len && parsed->keep_alive && parsed->headers_count == count);
    CHECK(bytes_equal(parsed->path, request->path));
  } else { /* the forwarder refuses a large head, and no route has the path "*" */
    CHECK(http_parser_fail_status(parser) == 431 || request->path.data[0] == '*');
  }
  http_parser_destroy(parser);
  buffer_deinit(&target);
  buffer_deinit(&lines);
  buffer_deinit(&bytes);
}

/* A path is "/", a letter for the call, and a digit for the kind of input. */
static void resolve(void *context, const struct http_message *head, const char *member, struct http_plan *plan) {
  (void)context, (void)member;
  plan->route = plan->input = head->path.len > 2 && grpc_is_request(head) ? head->path.data[2] % 3 : HTTP_INPUT_WHOLE;
  if (plan->body == HTTP_BODY_ARRIVED) return;
  plan->client = (uint32_t)draw(2);
  plan->skips_body = draw(8) == 1;
}

static void handle(void *context, const struct http_message *request, struct http_exchange *exchange) {
  const struct client *client = context;
  struct job *job = xmalloc(sizeof *job);
  *job = (struct job){.exchange = exchange, .input = http_exchange_route(exchange), .body = request->body};
  list_init(&job->link);
  if (client->is_hostile) {
    check_forwarded(request);
  } else {
    struct call *call = &world.calls[request->path.data[1] - 'a'];
    bool has_body = job->input != HTTP_INPUT_STREAM && !http_exchange_lacks_body(exchange);
    CHECK(request->body.len == (has_body ? call->message_bytes : 0));
    CHECK(!call->was_handled || job->input == HTTP_INPUT_EACH);
    call->was_handled = true;
  }
  take_step(job, request);
}

static bool refuse(void *context, const struct http_message *head, struct http_exchange *exchange, int status,
                   const char *text) {
  const struct client *client = context;
  (void)exchange, (void)text;
  if (!client->is_hostile) CHECK(status != 400 && (status != 408 || world.calls[head->path.data[1] - 'a'].is_late));
  return false;
}

static void error_body(void *context, int status, const char *text, struct buffer *out) {
  (void)context;
  buffer_append_format(out, "%d %s", status, text);
}

/* ---- the clients ---- */

static ssize_t write_body(nghttp2_session *session, int32_t id, uint8_t *out, size_t size, uint32_t *flags,
                          nghttp2_data_source *source, void *context) {
  struct call *call = source->ptr;
  uint8_t prefix[GRPC_PREFIX_BYTES];
  size_t at = call->sent_bytes % call->message_bytes, left = call->message_bytes - at, len = left < size ? left : size;
  (void)session, (void)id, (void)context;
  if (call->is_paused) return NGHTTP2_ERR_DEFERRED;
  memset(out, 0, len);
  grpc_store_prefix(prefix, (uint32_t)(call->message_bytes - sizeof prefix));
  for (size_t i = 0; i < len && at + i < sizeof prefix; i++)
    out[i] = prefix[at + i];
  call->sent_bytes += len;
  call->is_paused = draw(8) == 1;
  if (call->sent_bytes == call->bytes) *flags |= NGHTTP2_DATA_FLAG_EOF;
  return (ssize_t)len;
}

static int on_data(nghttp2_session *session, uint8_t flags, int32_t id, const uint8_t *data, size_t len,
                   void *context) {
  struct call *call = nghttp2_session_get_stream_user_data(session, id);
  (void)flags, (void)data;
  call->unread_bytes += len;
  ((struct client *)context)->unread_bytes += len;
  return 0;
}

static int on_close(nghttp2_session *session, int32_t id, uint32_t error, void *context) {
  struct call *call = nghttp2_session_get_stream_user_data(session, id);
  if (call == NULL || ((struct client *)context)->is_hostile) return 0;
  CHECK(error == NGHTTP2_NO_ERROR || (error == NGHTTP2_CANCEL && call->is_cancelled) ||
        error == NGHTTP2_INTERNAL_ERROR || (error == NGHTTP2_REFUSED_STREAM && !call->was_handled));
  return 0;
}

static nghttp2_nv field(const char *name, const char *value) {
  return (nghttp2_nv){(uint8_t *)name, (uint8_t *)value, strlen(name), strlen(value), NGHTTP2_NV_FLAG_NONE};
}

static void begin_call(struct client *client) {
  enum { GET, HEAD, PUT, UNARY, EACH, STREAM, KINDS };
  static const char *const methods[KINDS] = {"GET", "HEAD", "PUT", "POST", "POST", "POST"};
  if (world.calls_count == CALLS_MAX) return;
  size_t kind = draw(KINDS), count = 4;
  char path[] = {'/', (char)('a' + world.calls_count), (char)('0' + kind), '\0'}, length[24];
  struct call *call = &world.calls[world.calls_count++];
  *call = (struct call){.client = client, .message_bytes = kind >= PUT ? GRPC_PREFIX_BYTES + draw_body_size() : 0};
  call->bytes = call->message_bytes * (kind >= EACH ? 1 + draw(call->message_bytes < 1000 ? 150 : 4) : 1);
  call->is_paused = draw(4) == 1;
  snprintf(length, sizeof length, "%zu", call->bytes);
  nghttp2_nv fields[FIELDS_MAX] = {field(":method", methods[kind]), field(":path", path), field(":scheme", "http"),
                                   field(":authority", "kv")};
  if (kind >= UNARY) fields[count++] = field("content-type", GRPC_TYPE);
  if (draw(2) == 1) fields[count++] = field("content-length", length);
  if (draw(8) == 1) fields[count++] = field("expect", "100-continue");
  if (draw(8) == 1) fields[count++] = field("grpc-timeout", "50m");
  if (draw(32) == 1) { /* any text as a further field, or as the value of a field */
    struct bytes name = draw_text(), value = draw_text();
    if (name.len > 0) fields[count++] = (nghttp2_nv){.name = (uint8_t *)name.data, .namelen = name.len};
    nghttp2_nv *changed = &fields[name.len > 0 ? count - 1 : draw(count)];
    changed->value = (uint8_t *)value.data;
    changed->valuelen = value.len;
    client->is_hostile = true;
  }
  nghttp2_data_provider body = {.source.ptr = call, .read_callback = write_body};
  call->id = nghttp2_submit_request(client->session, NULL, fields, count, kind >= PUT ? &body : NULL, call);
}

static void write_frames(struct client *client) {
  const uint8_t *frame;
  for (ssize_t len; (len = nghttp2_session_mem_send(client->session, &frame)) > 0;)
    buffer_append(&client->wire, frame, (size_t)len);
}

static void write_any_frame(struct client *client) {
  struct bytes payload = draw_text();
  uint8_t head[9] = {0, 0, (uint8_t)payload.len, (uint8_t)draw(18)};
  head[4] = (uint8_t)draw(256);
  head[8] = (uint8_t)draw((size_t)2 * CALLS_MAX);
  client->is_hostile = true;
  write_frames(client);
  buffer_append(&client->wire, head, sizeof head);
  buffer_append_bytes(&client->wire, payload);
}

/* Changes one of the last bytes that are on their way. */
static void damage_frames(struct client *client) {
  write_frames(client);
  if (client->wire.len == 0) return;
  size_t at = client->wire.len - 1 - draw(client->wire.len - client->fed_bytes);
  client->wire.data[at] = (uint8_t)draw(256);
  client->is_hostile = true;
}

/* Lets a call send the rest of its request, and read its response. */
static void continue_call(struct call *call) {
  struct client *client = call->client;
  world.events += call->is_paused;
  nghttp2_session_resume_data(client->session, call->id);
  nghttp2_session_consume_stream(client->session, call->id, call->unread_bytes);
  nghttp2_session_consume_connection(client->session, client->unread_bytes);
  call->is_paused = false;
  call->unread_bytes = client->unread_bytes = 0;
}

/* ---- the owner of the connections ---- */

static void on_ready(void *context) {
  ((struct client *)context)->is_ready = true;
}

static void disconnect(struct client *client) {
  http_connection_destroy(client->connection);
  client->connection = NULL;
}

static void feed(struct client *client, size_t len) {
  write_frames(client);
  if (len > client->wire.len - client->fed_bytes) len = client->wire.len - client->fed_bytes;
  if (len > http_connection_read_bytes(client->connection)) len = http_connection_read_bytes(client->connection);
  if (len == 0 || !http_connection_wants_input(client->connection)) return;
  http_connection_feed(client->connection, bytes_make(client->wire.data + client->fed_bytes, len), world.now_ms);
  client->fed_bytes += len;
  if (client->fed_bytes == client->wire.len) client->fed_bytes = client->wire.len = 0;
  client->is_ready = true;
  world.events++;
}

/* Takes one step, and sends up to `len` bytes. */
static void serve(struct client *client, size_t len) {
  struct http_connection *connection = client->connection;
  const bool waits_for_memory = client->was_crowded && http_connection_output(connection).len > 0;
  CHECK(client->is_ready || waits_for_memory || !http_connection_wants_resume(connection));
  if (client->is_ready) http_connection_resume(connection, world.now_ms);
  struct bytes output = http_connection_output(connection);
  if (len > output.len) len = output.len;
  if (len > 0) {
    CHECK(nghttp2_session_mem_recv(client->session, output.data, len) >= 0 || client->is_hostile);
    http_connection_sent(connection, len);
  }
  world.events += len + client->is_ready;
  client->is_ready = http_connection_wants_resume(connection);
  client->was_crowded = http_memory_unread(&world.memory) >= HTTP_UNREAD_HALF;
  if (http_connection_failed(connection) || http_connection_finished(connection)) disconnect(client);
}

static void set_time(uint64_t now_ms) {
  if (now_ms > world.now_ms) world.now_ms = now_ms;
  for (struct client *client = world.clients; client < world.clients + CLIENTS; client++) {
    if (client->connection == NULL || http_connection_deadline_ms(client->connection) > world.now_ms) continue;
    http_connection_tick(client->connection, world.now_ms);
    client->is_ready = true;
  }
}

/* ---- a run ---- */

static void act_rarely(struct client *client) {
  size_t choice = draw(8);
  if (choice == 0) nghttp2_submit_ping(client->session, NGHTTP2_FLAG_NONE, NULL);
  if (choice == 1) nghttp2_submit_goaway(client->session, NGHTTP2_FLAG_NONE, 0, NGHTTP2_NO_ERROR, NULL, 0);
  if (choice == 2) http_connection_drain(client->connection);
  if (choice == 3 && !client->has_ended) http_connection_end(client->connection, world.now_ms);
  if (choice == 3) client->has_ended = true;
  if (choice == 4) disconnect(client);
  if (choice == 5) damage_frames(client);
  if (choice >= 6) write_any_frame(client);
  client->is_ready = true;
}

static void act(void) {
  size_t drawn = draw(256), choice = drawn / CLIENTS % 16;
  struct client *client = &world.clients[drawn % CLIENTS];
  if (client->connection == NULL) return;
  if (choice < 3) {
    begin_call(client);
  } else if (choice < 6) {
    feed(client, choice == 3 ? draw_size() : SIZE_MAX);
  } else if (choice < 10) {
    serve(client, choice < 8 ? draw_size() : SIZE_MAX);
  } else if (choice < 12) {
    continue_job();
  } else if (choice == 12) {
    for (size_t i = 0; i < world.calls_count; i++)
      world.calls[i].is_late = true;
    set_time(world.now_ms + draw_size() / 10);
  } else if (choice == 13) {
    act_rarely(client);
  } else if (world.calls_count > 0) {
    struct call *call = &world.calls[draw(world.calls_count)];
    bool cancels = draw(4) == 1;
    call->is_cancelled = call->is_cancelled || cancels;
    if (cancels)
      nghttp2_submit_rst_stream(call->client->session, NGHTTP2_FLAG_NONE, call->id, NGHTTP2_CANCEL);
    else
      continue_call(call);
  }
}

/* Everybody does all that is left. Time passes only when nothing else happens. */
static void finish(void) {
  for (size_t round = 0;; round++) {
    size_t events = world.events;
    uint64_t due_ms = UINT64_MAX;
    CHECK(round < ROUNDS_MAX);
    for (size_t i = 0; i < world.calls_count; i++)
      continue_call(&world.calls[i]);
    continue_job();
    for (struct client *client = world.clients; client < world.clients + CLIENTS; client++) {
      if (client->connection == NULL) continue;
      uint64_t deadline_ms = http_connection_deadline_ms(client->connection);
      if (deadline_ms < due_ms) due_ms = deadline_ms;
      feed(client, SIZE_MAX);
      serve(client, SIZE_MAX);
    }
    if (events != world.events) continue;
    if (due_ms == UINT64_MAX) return;
    set_time(due_ms);
  }
}

static void connect_client(struct client *client, const struct http_handler *handler,
                           const struct http_limits *limits) {
  static const uint32_t windows[] = {65535, 5000, 1 << 24};
  nghttp2_settings_entry window = {NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, windows[draw(3)]};
  nghttp2_session_callbacks *callbacks = NULL;
  nghttp2_option *options = NULL;
  CHECK(nghttp2_session_callbacks_new(&callbacks) == 0 && nghttp2_option_new(&options) == 0);
  nghttp2_session_callbacks_set_on_data_chunk_recv_callback(callbacks, on_data);
  nghttp2_session_callbacks_set_on_stream_close_callback(callbacks, on_close);
  nghttp2_option_set_no_auto_window_update(options, 1);
  CHECK(nghttp2_session_client_new2(&client->session, callbacks, client, options) == 0);
  nghttp2_session_callbacks_del(callbacks);
  nghttp2_option_del(options);
  nghttp2_submit_settings(client->session, NGHTTP2_FLAG_NONE, &window, 1);
  if (draw(2) == 1) nghttp2_session_set_local_window_size(client->session, NGHTTP2_FLAG_NONE, 0, 1 << 24);
  client->connection = http_connection_create(handler, limits, draw(64) == 1 ? 503 : 0, world.now_ms);
  http_connection_on_ready(client->connection, on_ready, client);
  feed(client, draw(32));
  feed(client, SIZE_MAX);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
  struct http_limits limits = {BODY_BYTES_MAX, REQUEST_TIMEOUT_MS, IDLE_TIMEOUT_MS, .memory = &world.memory,
                               .usage = &usage};
  struct http_handler handlers[CLIENTS];
  memset(&world, 0, sizeof world);
  memset(usage.clients, 0, CLIENTS * sizeof *usage.clients);
  input = bytes_make(data, size < INPUT_BYTES_MAX ? size : INPUT_BYTES_MAX);
  world.bytes_left = draw(8) == 1 ? 600000 : 40000;
  list_init(&world.jobs);
  http_memory_init(&world.memory, (size_t)1 << (22 - draw(6)), &usage);
  for (size_t i = 0; i < CLIENTS; i++) {
    handlers[i] = (struct http_handler){&world.clients[i], resolve, handle, error_body, .refuse = refuse};
    connect_client(&world.clients[i], &handlers[i], &limits);
  }
  while (input.len > 0)
    act();
  finish();
  /* A hostile client can leave a stream of messages open. Responses can wait for the memory of open streams. */
  bool is_short = http_memory_is_short(&world.memory);
  for (struct client *client = world.clients; client < world.clients + CLIENTS; client++) {
    CHECK(client->connection == NULL || client->is_hostile || is_short);
    disconnect(client);
    nghttp2_session_del(client->session);
    buffer_deinit(&client->wire);
  }
  CHECK(list_empty(&world.jobs) && usage.requests == 0 && usage.connections == 0);
  CHECK(world.memory.unread == 0 && world.memory.unread_large == 0);
  CHECK(world.memory.used == 0 && !http_memory_is_short(&world.memory) && list_empty(&world.memory.over_quota));
  CHECK(usage.clients[0].memory_bytes == 0 && usage.clients[1].memory_bytes == 0);
  return 0;
}

/* The corpus begins with conversations in which correct clients get several requests handled. */
/* NOLINTNEXTLINE(readability-non-const-parameter): libFuzzer defines the signature */
int LLVMFuzzerInitialize(int *argc, char ***argv) {
  (void)argc, (void)argv;
  for (unsigned seed = 0; seed < SAMPLES; seed++) {
    struct bytes choices = random_choices(seed, (uint8_t)(32 + seed % 128));
    size_t handled = 0;
    LLVMFuzzerTestOneInput(choices.data, choices.len);
    for (size_t i = 0; i < world.calls_count; i++)
      handled += world.calls[i].was_handled;
    if (handled > 1 && !world.clients[0].is_hostile && !world.clients[1].is_hostile) add_to_corpus(choices);
  }
  return 0;
}
