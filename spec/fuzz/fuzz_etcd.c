/* libFuzzer target of etcd's API: protobuf, the JSON gateway, and the routes of a simulated node (spec/fuzz/etcd.lua).
 * Run the target in the root of the project.
 *
 * The input is a series of calls. The message of each is made from the table of fields, and is sent as protobuf or as
 * JSON, intact or damaged. An intact message must be the same after its translation to JSON and back. */
#include <lauxlib.h>
#include <lualib.h>
#include <stdio.h>
#include <stdlib.h>

#include "etcd_messages.h"
#include "httpapi/etcd/etcd.h"
#include "httpapi/etcd/internal.h"
#include "lab/bindings/bindings.h"
#include "script/vm/vm.h"

enum { CALLS_MAX = 32 };

/* Replaces some bytes with any others. */
static void damage(struct buffer *body) {
  struct buffer damaged = {0};
  struct bytes rest = buffer_view(body), part;
  if (rest.len > 0 && bytes_take(&rest, draw(rest.len + 1), &part)) buffer_append_bytes(&damaged, part);
  if (draw(4) > 0) buffer_append_bytes(&damaged, draw_bytes());
  if (rest.len > 0 && bytes_take(&rest, draw(rest.len + 1), &part)) buffer_append_bytes(&damaged, rest);
  buffer_deinit(body);
  *body = damaged;
}

/* Pushes the path and the body of a call, and whether it is JSON. */
static void push_call(lua_State *L) {
  const struct route *route = &etcd_routes.rows[draw(etcd_routes.count)];
  if (route->details == NULL || route->has_parameter) route = &etcd_routes.rows[draw(4)];
  const struct etcd_call *call = route->details;
  bool is_json = draw(2) == 1 && !bytes_equal(call->grpc_path, bytes_of(route->path)); /* some are only gRPC */
  struct buffer message = {0}, json = {0}, *body = is_json ? &json : &message;
  make_message(call->request, 1, &message);
  CHECK(pb_check(call->request, buffer_view(&message), 0) == NULL);
  translate(call->request, buffer_view(&message), &json);
  while (draw(4) == 1)
    damage(body);
  lua_pushstring(L, is_json ? route->path : (const char *)call->grpc_path.data);
  lua_pushlstring(L, (const char *)body->data, body->len);
  lua_pushboolean(L, is_json);
  buffer_deinit(&message);
  buffer_deinit(&json);
}

static void check_status(lua_State *L, int status) {
  if (status == LUA_OK) return;
  fprintf(stderr, "%s\n", lua_tostring(L, -1));
  abort();
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
  lua_State *L = luaL_newstate();
  CHECK(L != NULL && lua_checkstack(L, 3 * CALLS_MAX + LUA_MINSTACK));
  luaL_openlibs(L);
  preload_install(L, lab_modules);
  check_status(L, luaL_loadfile(L, "spec/fuzz/etcd.lua"));
  int calls = 0;
  for (input = bytes_make(data, size); input.len > 0 && calls < CALLS_MAX; calls++)
    push_call(L);
  check_status(L, lua_pcall(L, 3 * calls, 0, 0));
  lua_close(L);
  return 0;
}
