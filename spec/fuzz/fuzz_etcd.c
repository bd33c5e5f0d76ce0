/* libFuzzer target of etcd's API: protobuf, the JSON gateway, and the routes of a simulated node (spec/fuzz/etcd.lua).
 * Run the target in the root of the project.
 *
 * The input is a series of calls. The message of each is made from the table of fields, and is sent as protobuf or as
 * JSON, intact or damaged. An intact message must be the same after its translation to JSON and back. */
#include <lauxlib.h>
#include <lualib.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/check.h"
#include "httpapi/etcd/etcd.h"
#include "httpapi/etcd/internal.h"
#include "script/vm/vm.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { CALLS_MAX = 32 };

static struct bytes input;

static size_t draw(size_t limit) {
  struct bytes byte;
  return bytes_take(&input, 1, &byte) ? byte.data[0] % limit : 0;
}

static struct bytes draw_bytes(void) {
  struct bytes bytes;
  return bytes_take(&input, 1 + draw(32), &bytes) ? bytes : bytes_of("a");
}

/* Returns a value other than 0, which JSON would leave out. */
static uint64_t draw_number(const struct field_row *row) {
  static const uint64_t edges[] = {UINT64_MAX, INT64_MAX, (uint64_t)INT64_MIN, UINT32_MAX, 1ull << 53, 9000000000};
  size_t count = 2;
  if (row->type == TYPE_BOOL) return 1;
  if (row->type != TYPE_ENUM) return draw(8) == 1 ? edges[draw(sizeof edges / sizeof *edges)] : 1 + draw(16);
  while (row->names[count] != NULL)
    count++;
  return 1 + draw(count - 1);
}

/* NOLINTNEXTLINE(misc-no-recursion): the depth is at most PB_DEPTH_MAX */
static void make_message(enum message_type type, unsigned depth, struct buffer *out) {
  for (const struct field_row *row = field_rows[type]; row < field_rows[type] + FIELD_SLOTS; row++) {
    if (row->name == NULL || (row->type == TYPE_MESSAGE && depth == PB_DEPTH_MAX)) continue;
    bool is_usual = strcmp(row->name, "key") == 0;
    for (size_t count = row->is_repeated ? draw(4) : (draw(4) == 1) != is_usual; count > 0; count--) {
      if (row->type == TYPE_MESSAGE) {
        size_t begun = pb_begin(out, row->number);
        make_message(row->inside, depth + 1, out);
        pb_end(out, begun);
      } else if (row->type >= TYPE_BYTES) {
        bool is_any = row->type == TYPE_BYTES && draw(8) == 1;
        pb_append_bytes(out, row->number, is_any ? draw_bytes() : bytes_make(&"abcd"[draw(5)], 1));
      } else {
        pb_append_number(out, row->number, draw_number(row));
      }
    }
  }
}

static void translate(enum message_type type, struct bytes message, struct buffer *json) {
  struct gateway_writer writer;
  struct buffer again = {0};
  struct gateway_reader reader = {.type = type, .out = &again};
  struct error why;
  gateway_begin(&writer, type, message.len, json);
  if (message.len > 0) gateway_write(&writer, message, json);
  struct json_reader *parser = json_reader_create(buffer_view(json), &gateway_events, &reader);
  CHECK(writer.depth == 0 && json_reader_run(parser, json->len + 1, &why) == JSON_DONE);
  CHECK(bytes_equal(message, buffer_view(&again)));
  json_reader_destroy(parser);
  buffer_deinit(&again);
}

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
  bool is_json = draw(2) == 1;
  struct buffer message = {0}, json = {0}, *body = is_json ? &json : &message;
  make_message(call->request, 1, &message);
  CHECK(pb_check(call->request, buffer_view(&message)) == NULL);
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
  preload_install(L);
  check_status(L, luaL_loadfile(L, "spec/fuzz/etcd.lua"));
  int calls = 0;
  for (input = bytes_make(data, size); input.len > 0 && calls < CALLS_MAX; calls++)
    push_call(L);
  check_status(L, lua_pcall(L, 3 * calls, 0, 0));
  lua_close(L);
  return 0;
}
