/* Finds out whether a port refuses connections, which shows that no process listens there. It sends no data. Silence,
 * an unknown name and a missing route show nothing. Only the loop thread may use this module. */
#ifndef KV_IO_KNOCK_H
#define KV_IO_KNOCK_H

#include <stdint.h>

struct io_knock;
struct io_loop;

/* Returns owned. `refused` runs at most once per io_knock_begin, and never during that call. */
struct io_knock *io_knock_create(struct io_loop *loop, void (*refused)(void *context), void *context);
void io_knock_destroy(struct io_knock *knock);
/* Begins a check, and abandons the previous one. Borrows `host`. */
void io_knock_begin(struct io_knock *knock, const char *host, uint16_t port);

#endif
