/* An HTTP/1.1 client with one connection: keep-alive, pipelining, and a deadline per request. It connects for the
 * first request, and again when the server has closed the connection between requests. It does not follow redirects.
 * Only the loop thread may use it.
 *
 * Requests fail with these statuses:
 *   STATUS_IO       the client cannot connect, or the server has closed the connection after an earlier request; in
 *                   both cases, the server has not handled the request
 *   STATUS_TIMEOUT  the deadline has passed
 *   STATUS_CLOSED   the connection broke, the response was invalid, or another request on the connection timed out;
 *                   the outcome is unknown
 */
#ifndef KV_HTTP_CLIENT_CLIENT_H
#define KV_HTTP_CLIENT_CLIENT_H

#include "http/parser.h"
#include "io/tcp.h"

struct http_client;
struct tls;

struct http_client *http_client_create(struct io_loop *loop, const char *host, uint16_t port,
                                       uint64_t body_bytes_max); /* returns owned */
/* Destroys the client. Requests in flight end with STATUS_CLOSED during this call. */
void http_client_destroy(struct http_client *client);

/* Makes new connections try `ip` before the other addresses of the host. Borrows `ip`. */
void http_client_prefer(struct http_client *client, const char *ip);
/* Returns the io_tcp_dialed_ip of the current or last connection, borrowed. */
const char *http_client_ip(const struct http_client *client);

/* Gives the client's connections a label (io_tcp_label). */
void http_client_label(struct http_client *client, uint8_t label);

/* Makes the client use TLS. The server must prove that it is the member `id`. If `id` is "", the server's certificate
 * must be valid for the host that the client connects to. If the server does not use TLS, the client reconnects without
 * TLS, unless `required` is set. Keeps `tls`. Call this before the first request. */
void http_client_use_tls(struct http_client *client, struct tls *tls, const char *id, bool required);

/* Makes the client pass the bodies of responses with the status 200 to `sink`, piece by piece, instead of keeping them.
 * Each piece restarts the timeouts. The sink borrows the piece. It returns NULL, or an error message with
 * which all requests fail as STATUS_INVALID. */
typedef const char *http_client_sink(void *context, struct bytes piece);
void http_client_set_sink(struct http_client *client, http_client_sink *sink, void *context);
/* Lets `wants` choose the bodies for the sink, whatever their status. It gets the sink's context, and the number of
 * bytes that the sink would get. After it has returned true, it must do so until the end of this body. */
void http_client_select_bodies(struct http_client *client, bool (*wants)(void *context, size_t arrived_bytes));
/* Returns the head of the response. Only the sink may call this, and borrows the result. */
const struct http_message *http_client_head(const struct http_client *client);

/* Stops or continues reading from the open connection. No request times out during a pause, and all timeouts restart
 * after it. The end of the connection ends the pause. */
void http_client_pause(struct http_client *client, bool is_paused);
bool http_client_is_paused(const struct http_client *client);
bool http_client_is_connected(const struct http_client *client);
/* Ends all requests during this call: with STATUS_CLOSED if the client is connected, otherwise with STATUS_IO. */
void http_client_abort(struct http_client *client, const char *why);
/* Replaces a connection that leads to the wrong server, without failing a request. The requests so far still use it,
 * and it closes after their responses. Later ones wait for a new connection, which looks the name up again. */
void http_client_leave_server(struct http_client *client);

/* Makes the timeouts measure silence, so that a large request or response can cross a slow link. Each received byte
 * restarts the timeouts of all requests, and so does each byte of the oldest request that the server acknowledges. */
void http_client_time_silence(struct http_client *client, bool times_silence);

/* Keeps new requests queued until the loop's clock shows `until_ms`; 0 ends the delay. Their timeouts run meanwhile. */
void http_client_delay(struct http_client *client, uint64_t until_ms);

/* Sets a function that runs when a connection that has worked ends without notice, even an idle one. It runs before the
 * requests fail, and must not use the client. */
void http_client_on_break(struct http_client *client, void (*broke)(void *context), void *context);

/* Sets the maximum number of requests in flight. The default is HTTP_PIPELINE_MAX. */
void http_client_set_requests_max(struct http_client *client, size_t requests_max);
/* Returns the number of requests in flight. */
size_t http_client_requests(const struct http_client *client);
/* Returns how many bytes of these requests the server's machine has not acknowledged. */
size_t http_client_unacknowledged_bytes(const struct http_client *client);

/* The callback for the result of a request. It runs exactly once, never during http_client_send. It can send requests
 * and destroy the client. Borrows `response` and `why`. `response` is NULL unless the status is STATUS_OK. */
typedef void http_client_done(void *context, enum status status, const struct http_message *response, const char *why);

/* Queues a request. Borrows all views. `extra` has complete header lines, or is empty. Returns STATUS_OVERLOADED if
 * the maximum number of requests is in flight. */
enum status http_client_send(struct http_client *client, const char *method, struct bytes target, struct bytes extra,
                             struct bytes body, uint64_t timeout_ms, http_client_done *done, void *context);

/* Sends the queued requests now instead of after the callbacks of the next turn. Only a loop hook may call this. */
void http_client_flush(struct http_client *client);

#endif
