/* Makes bytes safe for a terminal. The resulting text is UTF-8, and cannot move the cursor, change colours, ring the
 * bell, or change the direction of other text. Any thread may call these functions.
 *
 *   \n \r \t \0   these four control characters
 *   \xNN          the other ASCII control characters, and each byte that is not UTF-8
 *   \u{NNNN}      C1 control characters, marks of direction, line separators and the byte order mark */
#ifndef KV_BASE_PRINTABLE_H
#define KV_BASE_PRINTABLE_H

#include "base/bytes.h"

enum printable_lines { PRINTABLE_ONE_LINE, PRINTABLE_KEEP_LINES /* newlines and tabs are not escaped */ };

void printable_append(struct buffer *out, struct bytes text, enum printable_lines lines);
/* Returns the number of bytes at the beginning of `text` that are between a space and a tilde. */
size_t printable_ascii_bytes(struct bytes text);

#endif
