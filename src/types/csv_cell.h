/* Writes the cells of CSV (RFC 4180), for exports, kvctl and the console. Any thread may call these functions.
 *
 * A spreadsheet runs a cell such as =1+1 as a formula, so such a text gets an apostrophe before it. A formula that
 * already has apostrophes gets one more, so that an import can always remove one. */
#ifndef KV_TYPES_CSV_CELL_H
#define KV_TYPES_CSV_CELL_H

#include "base/bytes.h"

/* Returns whether a spreadsheet would run a text as a formula, once the apostrophes before it are gone. A number with a
 * sign is harmless. */
bool csv_cell_is_formula(struct bytes text);

enum csv_cell_kind {
  CSV_CELL_VALUE,   /* a number or JSON, which gets no apostrophe */
  CSV_CELL_TEXT,    /* any bytes */
  CSV_CELL_EXPORTED /* also gets quotes if an import would trim it, or take it for a comment or for the header */
};

void csv_cell_append(struct buffer *out, struct bytes text, enum csv_cell_kind kind);

#endif
