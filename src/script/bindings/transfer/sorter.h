/* Sorts more records than fit into memory, in byte order. Records collect in memory until they fill a RUN, which is
 * sorted and written to a file. At the end, the runs are merged. lua/kvserver/admin/transfer/sorter.lua does the I/O.
 *
 * A sorter is a userdata; the functions take its positive index or its upvalue index. They can raise a Lua error, and
 * run on the loop thread. */
#ifndef KV_SCRIPT_TRANSFER_SORTER_H
#define KV_SCRIPT_TRANSFER_SORTER_H

#include <lua.h>

#include "base/bytes.h"

#define SORTER_TYPE "kvserver.transfer.sorter"

/* Borrows `record`. Raises an error after the first sorter_first. */
void sorter_add(lua_State *L, int index, struct bytes record);
/* Gets the least record that is left, as a view until sorter_drop_first. Returns false if there is none. */
bool sorter_first(lua_State *L, int index, struct bytes *out);
/* Removes the record that sorter_first has returned. */
void sorter_drop_first(lua_State *L, int index);

#endif
