/* Looks up the addresses of host names. The system's resolver blocks while a name server does not respond. So each name
 * is looked up on its own thread. A lookup therefore blocks neither the loop thread nor the shared workers, which write
 * to the disk. The lookup threads are never joined, not even when the program exits.
 *
 * If the name server fails or is slow, the last known addresses of a name are used again. Only the loop thread may call
 * these functions. */
#ifndef KV_IO_NAMES_H
#define KV_IO_NAMES_H

#include "io/loop.h"

#include <sys/socket.h>

enum {
  IO_ADDRESSES_MAX = 8,     /* maximum number of addresses per name; further addresses are ignored */
  IO_NAMES_MAX = 64,        /* maximum number of cached names per loop, and of lookup threads */
  IO_NAME_FALLBACK_MS = 200 /* how long a lookup waits before it uses the last known addresses */
};

/* The addresses of a host, in the order in which they should be tried. Their port is 0. */
struct io_addresses {
  size_t count;
  struct sockaddr_storage list[IO_ADDRESSES_MAX];
};

/* Parses a literal IPv4 or IPv6 address. Returns false if `host` is something else. Does not block. */
bool io_address_read(const char *host, struct io_addresses *out);
/* Finds the addresses of `host` without blocking. Returns false unless `host` is a literal address, or a name whose
 * addresses are already known. */
bool io_name_known(struct io_loop *loop, const char *host, struct io_addresses *out);
void io_address_set_port(struct sockaddr_storage *address, uint16_t port);
uint16_t io_address_port(const struct sockaddr_storage *address);
socklen_t io_address_bytes(const struct sockaddr_storage *address);

enum { IO_ADDRESS_CHARS = 64 };
const char *io_address_text(const struct sockaddr_storage *address, char out[IO_ADDRESS_CHARS]);
bool io_addresses_are_loopback(const struct io_addresses *addresses);

struct io_lookup;
/* The callback for the result of a lookup. It runs exactly once, never during io_lookup_start. It gets the addresses
 * (borrowed), or NULL and a static error message. */
typedef void io_lookup_done(void *context, const struct io_addresses *addresses, const char *why);
/* Looks up the addresses of a name. Keeps the context until `done` runs or the lookup is cancelled. */
struct io_lookup *io_lookup_start(struct io_loop *loop, const char *host, io_lookup_done *done, void *context);
/* Like io_lookup_start, but reuses the result of an io_lookup_start for IO_NAME_FALLBACK_MS. So a program that
 * lists the addresses of a name, and then connects to them, waits for the name server only once. */
struct io_lookup *io_lookup_for_connect(struct io_loop *loop, const char *host, io_lookup_done *done, void *context);
void io_lookup_cancel(struct io_lookup *lookup); /* takes `lookup`; do not call this after `done` has run */

#endif
