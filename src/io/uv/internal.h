/* The back end of the event loop for real machines (io/backend.h). loop.c joins its parts. */
#ifndef KV_IO_UV_INTERNAL_H
#define KV_IO_UV_INTERNAL_H

#include "io/backend.h"

#include <uv.h>

/* These functions set their members of *backend. */
void io_uv_add_sockets(struct io_backend *backend);
void io_uv_add_workers(struct io_backend *backend);

#endif
