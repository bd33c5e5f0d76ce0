#include "server/loopback.h"

#include <string.h>

#include "base/log.h"

/* Returns true for IP addresses, and for names such as localhost. With such a host, a loopback address is intended and
 * causes no warning. Other names may resolve to a loopback address by mistake: Debian maps a machine's own name to
 * 127.0.1.1. A node that listens on this address seems to work, but other machines cannot reach it. */
static bool is_ip_or_localhost(const char *host) {
  struct io_addresses literal;
  return strstr(host, "localhost") != NULL || strstr(host, "loopback") != NULL || io_address_read(host, &literal);
}

static void on_member_found(void *context, const struct io_addresses *addresses, const char *why) {
  (void)why;
  struct member_lookup *lookup = context;
  char text[IO_ADDRESS_CHARS];
  lookup->lookup = NULL;
  if (addresses == NULL || !io_addresses_are_loopback(addresses)) return;
  LOG_WARN(
      "server", "loopback_only", LOG_STR("peer", lookup->member->id), LOG_STR("host", lookup->member->host),
      LOG_STR("address", io_address_text(&addresses->list[0], text)),
      LOG_STR("why",
              "on this machine, the name has a loopback address: correct /etc/hosts, or use an IP address in --peers"));
}

void loopback_check_begin(struct loopback_check *check, struct io_loop *loop, const struct config *config) {
  const char *own_host = config->listen_host;
  struct io_addresses own;
  char text[IO_ADDRESS_CHARS];
  if (!is_ip_or_localhost(own_host) && io_name_known(loop, own_host, &own) && io_addresses_are_loopback(&own))
    LOG_WARN(
        "server", "loopback_only", LOG_STR("listen", own_host), LOG_STR("address", io_address_text(&own.list[0], text)),
        LOG_STR("why",
                "other machines cannot reach this node: set --listen to an IP address of this machine, or to 0.0.0.0"));
  if (config->self.host[0] != '\0') own_host = config->self.host;
  for (uint8_t i = 0; i < config->peers_count; i++) {
    struct member_lookup *lookup = &check->lookups[i];
    lookup->member = &config->peers[i];
    if (strcmp(lookup->member->host, own_host) == 0 || is_ip_or_localhost(lookup->member->host)) continue;
    lookup->lookup = io_lookup_start(loop, lookup->member->host, on_member_found, lookup);
  }
}

void loopback_check_end(struct loopback_check *check) {
  for (size_t i = 0; i < MEMBERS_MAX; i++)
    if (check->lookups[i].lookup != NULL) io_lookup_cancel(check->lookups[i].lookup);
}
