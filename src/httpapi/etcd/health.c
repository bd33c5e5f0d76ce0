/* GET /health, and the service Health of gRPC. As in etcd, this service knows only the name "", for the whole node. */
#include "base/check.h"
#include "httpapi/etcd/internal.h"

#include <stdlib.h>

/* With ?serializable=true, as in liveness probes, a running node is healthy. Otherwise it must be ready. */
void route_etcd_health(struct request *request) {
  struct httpapi *api = request->api;
  struct raft_status raft;
  struct kvsm_stats stats;
  struct leader_hint hint;
  struct bytes local;
  dkv_status(api->dkv, &raft, &stats);
  dkv_leader_hint(api->dkv, &hint);
  const char *reason = hint.leader_id[0] == '\0' ? "RAFT NO LEADER" : raft.unready != NULL ? raft.unready->text : "";
  if (api->stopping) reason = "the node is stopping";
  if (http_query_find(request->http->query, "serializable", &local) && bytes_equal(local, bytes_of("true")))
    reason = "";
  buffer_clear(&api->reply);
  buffer_append_format(&api->reply, "{\"health\":\"%s\",\"reason\":", reason[0] == '\0' ? "true" : "false");
  json_write_string(&api->reply, bytes_of(reason));
  buffer_append_byte(&api->reply, '}');
  api_write_json(api, request->exchange, reason[0] == '\0' ? 200 : 503, 0, "", buffer_view(&api->reply));
}

/* ---- gRPC ---- */

/* Clients give up a connection that does not serve. So an ordinary election does not count: calls wait for its end. */
static enum health health_of(const struct httpapi *api) {
  bool has_leader = api->contact == STATUS_OK && !dkv_freshness(api->dkv).is_leader_unreachable;
  return has_leader && !api->stopping ? HEALTH_SERVING : HEALTH_NOT_SERVING;
}

static bool asks_for_node(const struct request *request) {
  struct pb_fields fields;
  etcd_read(request, &fields);
  return pb_bytes(&fields, F_HEALTH_SERVICE).len == 0;
}

void route_etcd_check_health(struct request *request) {
  struct buffer *scratch = etcd_scratch(request->api);
  if (asks_for_node(request)) {
    pb_append_number(scratch, F_HEALTH_REPLY_STATUS, health_of(request->api));
    etcd_reply(request->api, request->exchange, 0, scratch);
  } else {
    grpc_append_status(scratch, GRPC_NOT_FOUND, bytes_of("unknown service"));
    http_exchange_reply(request->exchange, 404, GRPC_TYPE, buffer_view(scratch), bytes_make(NULL, 0));
  }
}

struct health_stream {
  struct list link; /* in etcd.health_streams */
  struct httpapi *api;
  struct http_exchange *exchange;
  struct etcd_output output;
  bool is_for_node;
  enum health sent;
};

static enum http_next next_piece(void *context, struct buffer *out) {
  struct health_stream *stream = context;
  enum health health = stream->is_for_node ? health_of(stream->api) : HEALTH_SERVICE_UNKNOWN;
  if (health != stream->sent) {
    struct buffer *message = etcd_scratch(stream->api);
    stream->sent = health;
    pb_append_number(message, F_HEALTH_REPLY_STATUS, health);
    etcd_output_begin(&stream->output, message->len, out);
    etcd_output_write(&stream->output, buffer_view(message), out);
    return HTTP_NEXT_MORE;
  }
  if (stream->api->stopping) return etcd_fail_stream(stream->exchange, ERR_NOT_READY, ETCD_TEXT "server stopped", out);
  return http_exchange_input_ended(stream->exchange) ? HTTP_NEXT_LAST : HTTP_NEXT_LATER;
}

static void end_stream(void *context) {
  struct health_stream *stream = context;
  list_remove(&stream->link);
  free(stream);
}

void route_etcd_watch_health(struct request *request) {
  static const struct http_source source = {next_piece, end_stream};
  struct health_stream *stream = xmalloc(sizeof *stream);
  *stream =
      (struct health_stream){.api = request->api, .exchange = request->exchange, .is_for_node = asks_for_node(request)};
  list_push_back(&etcd_of(request->api)->health_streams, &stream->link);
  etcd_output_init(&stream->output, request->api, request->exchange);
  stream->output.is_stream = true;
  http_exchange_stream(request->exchange, 200, stream->output.content_type, bytes_make(NULL, 0), HTTP_LENGTH_UNKNOWN,
                       &source, stream);
}

void etcd_review_health(struct httpapi *api) {
  struct etcd *etcd = etcd_of(api);
  if (etcd->health == health_of(api) && !api->stopping) return;
  etcd->health = health_of(api);
  for (struct list *link = etcd->health_streams.next; link != &etcd->health_streams; link = link->next)
    http_exchange_wake(CONTAINER_OF(link, struct health_stream, link)->exchange);
}
