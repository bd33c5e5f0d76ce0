/* Connections on which a script writes and reads plain bytes (lab/sim/clients.h). */
#include "lab/sim/clients.h"

#include <stdlib.h>

#include "base/check.h"
#include "lab/sim/world_state.h"

static void flush(void *context) {
  struct sim_stream *stream = context;
  if (stream->state == SIM_STREAM_BROKEN) return;
  buffer_consume(&stream->output, io_tcp_write(stream->tcp, buffer_view(&stream->output)));
}

static struct sim_stream *with_news(void *context) {
  struct sim_stream *stream = context;
  if (stream->is_news) stream->clients->world->has_news = true;
  return stream;
}

static void on_data(void *context, struct bytes data) {
  buffer_append_bytes(&with_news(context)->input, data);
}

static void on_end(void *context) {
  with_news(context)->state = SIM_STREAM_ENDED;
}

static void on_closed(void *context, const char *why) {
  (void)why;
  with_news(context)->state = SIM_STREAM_BROKEN;
}

/* Makes the machine of the clients the current one, and gives its loop a turn. Returns the previous machine. */
static struct machine *enter(struct sim_clients *clients) {
  clients->host.wake_at(&clients->host, clients->world->now_us);
  return machine_use(&clients->machine);
}

struct sim_stream *sim_stream_open(struct sim_clients *clients, uint8_t node) {
  static const struct io_tcp_events events = {
      .on_data = on_data, .on_end = on_end, .on_closed = on_closed, .on_writable = flush};
  const struct node_address *address = &clients->world->nodes[node].address;
  struct sim_stream *stream = xcalloc(1, sizeof *stream);
  struct machine *outer = enter(clients);
  stream->clients = clients;
  stream->tcp = io_connect(clients->loop, address->host, address->port, &events, stream);
  list_push_back(&clients->streams, &stream->link);
  machine_use(outer);
  return stream;
}

void sim_stream_write(struct sim_stream *stream, struct bytes data) {
  struct machine *outer = enter(stream->clients);
  buffer_append_bytes(&stream->output, data);
  flush(stream);
  machine_use(outer);
}

void sim_stream_control(struct sim_stream *stream, enum sim_stream_action action) {
  struct machine *outer = enter(stream->clients);
  if (action == SIM_STREAM_PAUSE || action == SIM_STREAM_RESUME) io_tcp_read(stream->tcp, action == SIM_STREAM_RESUME);
  if (action == SIM_STREAM_SHUTDOWN) io_tcp_shutdown(stream->tcp);
  if (action == SIM_STREAM_CLOSE || action == SIM_STREAM_RESET) {
    (action == SIM_STREAM_RESET ? io_tcp_reset : io_tcp_close)(stream->tcp);
    stream->tcp = NULL;
    list_remove(&stream->link);
    buffer_deinit(&stream->output);
    buffer_deinit(&stream->input);
  }
  machine_use(outer);
}

void sim_stream_destroy(struct sim_stream *stream) {
  if (stream->tcp != NULL) sim_stream_control(stream, SIM_STREAM_CLOSE);
  free(stream);
}
