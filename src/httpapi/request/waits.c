#include "httpapi/request/waits.h"

#include "httpapi/request/api.h"

const char *wait_text(enum wait_name name) {
  switch (name) {
  case WAIT_NONE:
    break;
  case WAIT_START:
    return "start";
  case WAIT_ELECTION:
    return "election";
  case WAIT_FORWARDING:
    return "forwarding";
  case WAIT_READ_INDEX:
    return "read_index";
  case WAIT_APPLYING:
    return "applying";
  case WAIT_BACKLOG:
    return "backlog";
  case WAIT_COMMIT:
    return "commit";
  case WAIT_CLIENT:
    return "client";
  case WAIT_TOKEN_REMOVAL:
    return "token_removal";
  }
  return "";
}

static void change(struct httpapi *api, struct waits *waits, enum wait_name name) {
  if (name == waits->current) return;
  const uint64_t now_ms = dkv_now_ms(api->dkv);
  if (waits->current != WAIT_NONE) {
    const uint64_t total_ms = waits->total_ms[waits->current] + (now_ms - waits->since_ms);
    waits->total_ms[waits->current] = total_ms < UINT32_MAX ? (uint32_t)total_ms : UINT32_MAX;
    api->metrics.waiting[waits->current]--;
  }
  if (name != WAIT_NONE) api->metrics.waiting[name]++;
  waits->current = name;
  waits->since_ms = now_ms;
}

void wait_begin(struct httpapi *api, struct http_exchange *exchange, enum wait_name name) {
  if (exchange != NULL) change(api, http_exchange_note(exchange), name);
}

enum wait_name waits_finish(struct httpapi *api, const struct waits *waits, uint64_t *ms) {
  struct waits ended = *waits;
  enum wait_name longest = WAIT_NONE;
  change(api, &ended, WAIT_NONE);
  for (int name = WAIT_NONE + 1; name < WAITS; name++)
    if (ended.total_ms[name] > ended.total_ms[longest]) longest = (enum wait_name)name;
  *ms = ended.total_ms[longest];
  return longest;
}
