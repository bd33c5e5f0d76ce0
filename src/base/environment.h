/* The environment variables of the process. Values often come from files, with a newline at the end, and templates set
 * unused variables to the empty text. So all code reads variables with this function. */
#ifndef KV_BASE_ENVIRONMENT_H
#define KV_BASE_ENVIRONMENT_H

#include "base/bytes.h"

/* Returns the value of a variable without the white space around it. An unset variable is empty, too. The result is
 * valid until the environment changes. */
struct bytes environment_get(const char *name);

#endif
