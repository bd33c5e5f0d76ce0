/* A process that ends closes its sockets one by one, so its port can still accept a connection, and then reset it. The
 * check therefore keeps its connection for a moment, and tries again if it ends. */
#include "io/knock.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/check.h"
#include "io/backend.h"
#include "io/tcp.h"

enum { ATTEMPTS = 3, WAIT_MS = 250 };

struct io_knock {
  struct io_loop *loop;
  void (*refused)(void *context);
  void *context;
  struct io_timer *timer; /* owned; begins an attempt, or ends the one that has a connection */
  struct io_tcp *tcp;     /* owned; NULL: none */
  struct buffer host;     /* with its NUL */
  uint16_t port;
  int attempts;
};

static void hang_up(struct io_knock *knock) {
  if (knock->tcp != NULL) io_tcp_close(knock->tcp);
  knock->tcp = NULL;
  io_timer_disarm(knock->timer);
}

static void try_again(void *context) {
  struct io_knock *knock = context;
  hang_up(knock);
  if (knock->attempts < ATTEMPTS) io_timer_arm(knock->timer, 0);
}

static void on_closed(void *context, const char *why) {
  struct io_knock *knock = context;
  if (strcmp(why, io_error_text(ECONNREFUSED)) != 0) {
    try_again(knock);
    return;
  }
  hang_up(knock);
  knock->refused(knock->context);
}

static void on_data(void *context, struct bytes data) {
  (void)data;
  hang_up(context);
}

static void on_connected(void *context) {
  (void)context;
}

static void on_timer(void *context) {
  static const struct io_tcp_events events = {
      .on_data = on_data, .on_end = try_again, .on_closed = on_closed, .on_writable = on_connected};
  struct io_knock *knock = context;
  if (knock->tcp != NULL) {
    hang_up(knock);
    return;
  }
  knock->attempts++;
  knock->tcp = io_connect(knock->loop, (const char *)knock->host.data, knock->port, &events, knock);
  io_timer_arm(knock->timer, WAIT_MS);
}

struct io_knock *io_knock_create(struct io_loop *loop, void (*refused)(void *context), void *context) {
  struct io_knock *knock = xmalloc(sizeof *knock);
  *knock = (struct io_knock){.loop = loop, .refused = refused, .context = context};
  knock->timer = io_timer_create(loop, on_timer, knock);
  return knock;
}

void io_knock_destroy(struct io_knock *knock) {
  hang_up(knock);
  io_timer_destroy(knock->timer);
  buffer_deinit(&knock->host);
  free(knock);
}

void io_knock_begin(struct io_knock *knock, const char *host, uint16_t port) {
  buffer_clear(&knock->host);
  buffer_append(&knock->host, host, strlen(host) + 1);
  knock->port = port;
  knock->attempts = 0;
  try_again(knock);
}
