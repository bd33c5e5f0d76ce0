/* Recognizes what people give a program by mistake instead of a text file: UTF-16, archives, or the error page of a
 * download. A parser would only complain about the first byte of such a file. Any thread may call this function. */
#ifndef KV_BASE_FILE_KIND_H
#define KV_BASE_FILE_KIND_H

#include "base/bytes.h"

#define BYTE_ORDER_MARK "\xEF\xBB\xBF" /* in UTF-8 */

/* Says what a file is and what the user should do, in words that follow "the file is". Returns NULL for a file of no
 * known kind. `head` is the beginning of the file; 512 bytes are enough. No Lua program and no backup is mistaken for
 * one of these kinds. */
const char *file_kind_explain(struct bytes head);

#endif
