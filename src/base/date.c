#include "base/date.h"

#include <time.h>

#include "base/check.h"

enum { TM_FIRST_YEAR = 1900 };

/* strftime would use the names of the locale. */
void date_append_http(struct buffer *out, uint64_t seconds) {
  static const char *const days[] = {"Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"};
  static const char *const months[] = {"Jan", "Feb", "Mar", "Apr", "May", "Jun",
                                       "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"};
  struct tm at;
  CHECK(gmtime_r(&(time_t){(time_t)seconds}, &at) != NULL);
  buffer_append_format(out, "%s, %02d %s %04d %02d:%02d:%02d GMT", days[at.tm_wday], at.tm_mday, months[at.tm_mon],
                       at.tm_year + TM_FIRST_YEAR, at.tm_hour, at.tm_min, at.tm_sec);
}
