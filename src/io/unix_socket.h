/* Functions for Unix sockets: they bind a socket for a listener, send a datagram, and check which user listens on a
 * socket. Any thread may call them. */
#ifndef KV_IO_UNIX_SOCKET_H
#define KV_IO_UNIX_SOCKET_H

#include "base/bytes.h"
#include "base/status.h"

enum { IO_UNIX_PATH_BYTES_MAX = 107 }; /* maximum length of a socket path, without NUL */

/* Creates a socket at `path` to which only the user of this process can connect. The socket is bound, but does not
 * listen yet. Replaces an existing socket only if no process listens on it. Sets *out to the descriptor, which the
 * caller owns. To remove the socket, close the descriptor and unlink the path. Errors:
 *   - STATUS_TOO_LARGE: the path is too long.
 *   - STATUS_IO: the path is in use, or a system call failed; `err` has the error message. */
enum status io_unix_bind(const char *path, int *out, struct error *err);

/* Sends `text` as one datagram to `address`: an absolute path, or "@" and the name of an abstract socket (unix(7)).
 * Does not block. Borrows the arguments. Errors:
 *   - STATUS_OVERLOADED: the receiver's queue is full.
 *   - STATUS_INVALID: the address has neither of these forms.
 *   - STATUS_TOO_LARGE: the address is too long.
 *   - STATUS_IO: no process receives at this address, or a system call failed. */
enum status io_unix_send(const char *address, struct bytes text, struct error *err);

/* Checks which user listens on the other end of a connected socket. Call this before sending anything. `path` is the
 * path of the socket. Returns STATUS_INVALID unless the listener runs as one of these users:
 *   - root
 *   - the user of this process
 *   - the owner of the directory that contains the socket, but only if this process runs as root. This includes a
 *     service that owns the directory through an id-mapped mount of systemd */
enum status io_unix_check_peer(int fd, const char *path, struct error *err);
/* Finds the user and the process at the other end of a connected socket. Returns false and sets errno on failure. */
bool io_unix_peer(int fd, uint32_t *uid, uint32_t *pid);

#endif
