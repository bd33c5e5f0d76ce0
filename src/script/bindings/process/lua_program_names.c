/* The functions of kvserver.program for host names and addresses (io/names.h).
 *
 *   look_up(host) -> {address, ...}   the IP addresses, or nil and a message. The calling task waits for as long as the
 *                                     name server is silent; cancel the task to end the wait
 *   own_addresses() -> {address, ...} the IP addresses of this machine. Unlike uv.interface_addresses, this includes
 *                                     interfaces without carrier, such as an idle bridge */
#include "io/names.h"
#include "script/bindings/lua_values.h"
#include "script/bindings/process/lua_program.h"
#include "script/vm/task.h"

#include <ifaddrs.h>
#include <lauxlib.h>

static const char *const query_type = "kvserver.program.query";

/* A to-be-closed userdata on the stack of the waiting task, so that cancelling the task cancels the lookup. */
struct query {
  struct io_lookup *lookup; /* NULL once the lookup has ended */
  struct script_pending *pending;
  struct io_addresses found;
  const char *why; /* static; NULL unless the lookup has failed */
};

static int push_addresses(lua_State *L, void *data) {
  const struct query *query = data;
  if (query->why != NULL) {
    luaL_pushfail(L);
    lua_pushstring(L, query->why);
    return 2;
  }
  lua_newtable(L);
  for (size_t i = 0; i < query->found.count; i++) {
    char text[IO_ADDRESS_CHARS];
    lua_pushstring(L, io_address_text(&query->found.list[i], text));
    lua_rawseti(L, -2, (lua_Integer)i + 1);
  }
  return 1;
}

static void on_found(void *context, const struct io_addresses *addresses, const char *why) {
  struct query *query = context;
  query->lookup = NULL;
  if (addresses != NULL)
    query->found = *addresses;
  else
    query->why = why;
  script_pending_complete(query->pending, push_addresses, query, NULL);
}

static int close_query(lua_State *L) {
  struct query *query = luaL_checkudata(L, 1, query_type);
  if (query->lookup == NULL) return 0;
  io_lookup_cancel(query->lookup);
  query->lookup = NULL;
  script_pending_drop(query->pending);
  return 0;
}

static int look_up(lua_State *L) {
  const char *host = luaL_checkstring(L, 1);
  script_check_wait(L);
  struct query *query = lua_newuserdatauv(L, sizeof *query, 0);
  *query = (struct query){.lookup = NULL};
  if (io_address_read(host, &query->found)) return push_addresses(L, query);
  luaL_setmetatable(L, query_type);
  lua_toclose(L, -1);
  query->pending = script_pending_push(L);
  query->lookup = io_lookup_start(script_loop(L), host, on_found, query);
  return script_await(L, query->pending);
}

static int own_addresses(lua_State *L) {
  struct ifaddrs *list;
  lua_newtable(L);
  if (getifaddrs(&list) != 0) return 1;
  for (const struct ifaddrs *one = list; one != NULL; one = one->ifa_next) {
    struct sockaddr_storage address = {.ss_family = one->ifa_addr != NULL ? one->ifa_addr->sa_family : AF_UNSPEC};
    char text[IO_ADDRESS_CHARS];
    if (address.ss_family != AF_INET && address.ss_family != AF_INET6) continue;
    memcpy(&address, one->ifa_addr, io_address_bytes(&address));
    lua_pushstring(L, io_address_text(&address, text));
    lua_rawseti(L, -2, luaL_len(L, -2) + 1);
  }
  freeifaddrs(list);
  return 1;
}

void lua_program_add_names(lua_State *L) {
  static const luaL_Reg methods[] = {{"__gc", close_query}, {"__close", close_query}, {NULL, NULL}};
  lua_register_type(L, query_type, methods);
  lua_pushcfunction(L, look_up);
  lua_setfield(L, -2, "look_up");
  lua_pushcfunction(L, own_addresses);
  lua_setfield(L, -2, "own_addresses");
}
