/* Reads the words that people type: durations, booleans and misspelled names. The HTTP API, the command lines, the
 * console and the scenarios all use these functions, so a word means the same everywhere. Any thread may call them. */
#ifndef KV_BASE_WORDS_H
#define KV_BASE_WORDS_H

#include "base/bytes.h"

/* Parses a duration as Go's time.ParseDuration does: one or more numbers, each with an optional fraction and one of the
 * units ns, us, µs, ms, s, m and h. Unlike Go, also takes d for 24h. Examples: 90s, 1.5s, 1m30s, 7d. Only "0" needs no
 * unit. Returns false for any other text, for a negative duration, and for more than INT64_MAX ns (292 years). */
bool duration_parse_ns(struct bytes text, uint64_t *ns);
/* Like duration_parse_ns, but also returns false above `max_ms`. Rounds up, so that a TTL or a wait never ends early. */
bool duration_parse_ms(struct bytes text, uint64_t max_ms, uint64_t *ms);

/* Parses true, false, 1 or 0, in any letter case. The empty text is true: it is a name without a value, as in `?raw`. */
bool boolean_parse(struct bytes text, bool *value);

enum { NAME_BYTES_MAX = 64 }; /* a longer name is similar to no other name */

/* Returns the number of typing errors between two names. An error is a missing, extra or wrong character, or two swapped
 * neighbours. Letter case, and the difference between "-" and "_", do not count. Returns SIZE_MAX for a long name. */
size_t name_distance(struct bytes a, struct bytes b);
/* Returns the known name that is most similar to `name`, for "did you mean"; NULL if none is similar. Of equally similar
 * names, the first one wins. Elements of `known` that are NULL are skipped. */
const char *name_nearest(struct bytes name, const char *const *known, size_t count);

#endif
