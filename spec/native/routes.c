/* native.routes: the table of routes of the HTTP API.
 *
 *   require("native.routes").list(node) -> {"GET /kv/{key}", ...}
 *   require("native.routes").list(node, "native") -> the same without the APIs of Consul and etcd */
#include "httpapi/httpapi.h"
#include "script/bindings/node/lua_server.h"

#include <lauxlib.h>

int luaopen_native_routes(lua_State *L);

static bool is_foreign(const char *path) {
  return strncmp(path, "/v1/", 4) == 0 || strncmp(path, "/v3/", 4) == 0 || strcmp(path, "/version") == 0 ||
         strcmp(path, "/health") == 0 || strncmp(path, "/grpc.", 6) == 0;
}

static int list(lua_State *L) {
  const struct httpapi_metrics *metrics = server_http_metrics(lua_server_check(L, 1));
  bool is_native = !lua_isnoneornil(L, 2);
  lua_newtable(L);
  for (size_t i = 0; i < metrics->routes_count; i++) {
    const struct httpapi_route_metrics *route = &metrics->routes[i];
    if (route->route[0] != '/' || strncmp(route->route, "/raft/", 6) == 0) continue;
    if (is_native && is_foreign(route->route)) continue;
    lua_pushfstring(L, "%s %s", route->method, route->route);
    lua_rawseti(L, -2, (lua_Integer)lua_rawlen(L, -2) + 1);
  }
  return 1;
}

int luaopen_native_routes(lua_State *L) {
  static const luaL_Reg functions[] = {{"list", list}, {NULL, NULL}};
  luaL_newlib(L, functions);
  return 1;
}
