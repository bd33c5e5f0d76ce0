#include "script/bindings/node/lua_node_config.h"

#include <lauxlib.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

#include "base/check.h"
#include "types/command.h"

/* These functions read fields of the validated configuration table, which is at the top of the stack. */

static void read_text(lua_State *L, const char *name, char *out, size_t size) {
  lua_getfield(L, -1, name);
  snprintf(out, size, "%s", luaL_optstring(L, -1, ""));
  lua_pop(L, 1);
}

static uint64_t number_field(lua_State *L, const char *name) {
  lua_getfield(L, -1, name);
  uint64_t value = (uint64_t)luaL_checkinteger(L, -1);
  lua_pop(L, 1);
  return value;
}

static bool flag_field(lua_State *L, const char *name) {
  lua_getfield(L, -1, name);
  bool value = lua_toboolean(L, -1);
  lua_pop(L, 1);
  return value;
}

/* Parses HOST:PORT. An IPv6 address is enclosed in brackets. */
static void split_address(const char *text, char host[HOST_BYTES_MAX + 1], uint16_t *port) {
  const char *colon = strrchr(text, ':');
  CHECK(colon != NULL);
  bool brackets = text[0] == '[';
  int len = (int)(colon - text) - (brackets ? 2 : 0);
  snprintf(host, HOST_BYTES_MAX + 1, "%.*s", len, text + (brackets ? 1 : 0));
  *port = (uint16_t)strtoul(colon + 1, NULL, 10);
}

static void read_peers(lua_State *L, struct config *config) {
  lua_getfield(L, -1, "peers");
  for (lua_pushnil(L); lua_next(L, -2) != 0; lua_pop(L, 1)) {
    CHECK(config->peers_count < MEMBERS_MAX);
    struct node_address *peer = &config->peers[config->peers_count++];
    snprintf(peer->id, sizeof peer->id, "%s", lua_tostring(L, -2));
    split_address(lua_tostring(L, -1), peer->host, &peer->port);
  }
  lua_pop(L, 1);
}

static void read_cluster(lua_State *L, struct config *config) {
  char text[HOST_BYTES_MAX + sizeof ":65535"];
  read_text(L, "id", config->id, sizeof config->id);
  read_text(L, "listen", text, sizeof text);
  split_address(text, config->listen_host, &config->listen_port);
  read_peers(L, config);
  read_text(L, "advertise", text, sizeof text);
  snprintf(config->self.id, sizeof config->self.id, "%s", config->id);
  split_address(text, config->self.host, &config->self.port);
  read_text(L, "join", text, sizeof text);
  config->joins = text[0] != '\0' && !flag_field(L, "bootstrap");
  config->must_stay_alone = flag_field(L, "must_stay_alone");
  read_text(L, "host_names", config->host_names, sizeof config->host_names);
  read_text(L, "datacenter", config->datacenter, sizeof config->datacenter);
  read_text(L, "fixed_leader", config->fixed_leader, sizeof config->fixed_leader);
  read_text(L, "failover", text, sizeof text);
  config->failover = text[0] == '\0' ? FAILOVER_UNSET : strcmp(text, "fast") == 0 ? FAILOVER_FAST : FAILOVER_TIMEOUT;
  config->heartbeat_ms = (uint32_t)number_field(L, "heartbeat_ms");
  read_text(L, "election_ms", text, sizeof text); /* MIN-MAX */
  char *separator;
  config->election_min_ms = (uint32_t)strtoul(text, &separator, 10);
  config->election_max_ms = (uint32_t)strtoul(separator + 1, NULL, 10);
}

/* Reads the seed of the random number generator. If no seed is configured, each start uses a different seed. */
static uint64_t read_seed(lua_State *L) {
  uint64_t seed;
  CHECK(getrandom(&seed, sizeof seed, 0) == (ssize_t)sizeof seed);
  lua_getfield(L, -1, "seed");
  seed = (uint64_t)luaL_optinteger(L, -1, (lua_Integer)(seed & INT64_MAX));
  lua_pop(L, 1);
  return seed;
}

static void read_policies(lua_State *L, struct config *config) {
  char text[16];
  read_text(L, "read_policy", text, sizeof text);
  CHECK(read_policy_parse(bytes_of(text), &config->read_policy));
  read_text(L, "write_mode", text, sizeof text);
  CHECK(write_mode_parse(bytes_of(text), &config->write_mode));
  config->enable_faults = flag_field(L, "enable_faults");
  lua_getfield(L, -1, "command_level");
  config->command_level = (uint32_t)luaL_optinteger(L, -1, COMMAND_LEVEL);
  lua_pop(L, 1);
}

void lua_node_config_read(lua_State *L, int table, struct config *config) {
  lua_getglobal(L, "require");
  lua_pushliteral(L, "kvserver.node.config");
  lua_call(L, 1, 1);
  lua_getfield(L, -1, "node");
  lua_pushvalue(L, table);
  lua_call(L, 1, 1);
  read_cluster(L, config);
  read_policies(L, config);
  config->seed = read_seed(L);
  read_text(L, "data", config->data, sizeof config->data);
  read_text(L, "tls_cert", config->tls_cert, sizeof config->tls_cert);
  read_text(L, "tls_key", config->tls_key, sizeof config->tls_key);
  read_text(L, "tls_ca", config->tls_ca, sizeof config->tls_ca);
  read_text(L, "tls_client_ca", config->tls_client_ca, sizeof config->tls_client_ca);
  config->tls_required = flag_field(L, "tls_required");
  config->prefer_http1 = flag_field(L, "prefer_http1");
  config->forward_writes = flag_field(L, "forward_writes");
  config->tokens = flag_field(L, "tokens");
  config->has_hooks = flag_field(L, "has_hooks");
  config->segment_bytes = number_field(L, "segment_bytes");
  config->snapshot_threshold = number_field(L, "snapshot_threshold");
  config->async_result_ttl_seconds = (uint32_t)number_field(L, "async_result_ttl");
  config->async_ops_max = (uint32_t)number_field(L, "async_ops_max");
  config->body_bytes_max = number_field(L, "max_body_bytes");
  config->data_bytes_max = number_field(L, "max_data_bytes");
  config->retry_window_ms = number_field(L, "retry_window_ms");
  config->key_bytes_max = number_field(L, "max_key_bytes");
  config->txn_ops_max = (uint32_t)number_field(L, "max_txn_ops");
  config->value_bytes_max = number_field(L, "max_value_bytes");
  config->connections_max = (uint32_t)number_field(L, "max_connections");
  config->request_timeout_ms = (uint32_t)number_field(L, "request_timeout_ms");
  config->slow_request_ms = (uint32_t)number_field(L, "slow_request_ms");
  config->idle_timeout_ms = (uint32_t)number_field(L, "idle_timeout_ms");
  config->connections_bytes = number_field(L, "connections_bytes");
  config->watch_history_bytes = number_field(L, "watch_history_bytes");
  config->memory_bytes_max = number_field(L, "max_memory_bytes");
  lua_getfield(L, -1, "is_given");
  config->is_given.body_bytes_max = flag_field(L, "max_body_bytes");
  config->is_given.connections_max = flag_field(L, "max_connections");
  config->is_given.connections_bytes = flag_field(L, "connections_bytes");
  config->is_given.watch_history_bytes = flag_field(L, "watch_history_bytes");
  lua_pop(L, 3);
}
