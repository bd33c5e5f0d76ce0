/* native.members: configurations of a cluster (types/members.h), and commands that clients cannot send.
 *
 *   local members = require "native.members"
 *   members.encode{cluster = 1, {id = "n1", host = "::1", port = 7001, number = 1, start = 0, version = 0, level = 1,
 *                                role = "voter"}, ...}
 *     -> bytes; adds the members in the given order
 *   members.decode(bytes) -> a table with the same fields, or nil
 *   members.remove(bytes, id) -> bytes        members.find(bytes, number) -> id | nil
 *   members.command(bytes) -> the encoded command       members.level_command(level)
 *   members.explain(command) -> text | nil              says why this version does not support the command
 *   members.parse(text) -> host, port | nil             members.format(host, port) -> text
 *   members.start(count, random) -> start number        members.start_is_older(start, known) -> boolean */
#include <lauxlib.h>
#include <stdio.h>

#include "base/check.h"
#include "binding.h"
#include "script/bindings/lua_values.h"
#include "types/command.h"
#include "types/members.h"

int luaopen_native_members(lua_State *L);

static uint64_t integer_field(lua_State *L, int table, const char *field) {
  lua_getfield(L, table, field);
  uint64_t value = (uint64_t)luaL_checkinteger(L, -1);
  lua_pop(L, 1);
  return value;
}

static void text_field(lua_State *L, int table, const char *field, char *out, size_t size) {
  lua_getfield(L, table, field);
  snprintf(out, size, "%s", luaL_checkstring(L, -1));
  lua_pop(L, 1);
}

static enum member_role role_field(lua_State *L, int table) {
  static const char *const names[] = {"voter", "learner", "reader", NULL};
  lua_getfield(L, table, "role");
  int role = luaL_checkoption(L, -1, NULL, names);
  lua_pop(L, 1);
  return (enum member_role)(MEMBER_VOTER + role);
}

static int push_encoded(lua_State *L, const struct members *members) {
  struct buffer *encoded = lua_buffer_push(L);
  members_encode(members, encoded);
  lua_buffer_push_string(L, encoded);
  return 1;
}

static int encode(lua_State *L) {
  struct members members = {.cluster = integer_field(L, 1, "cluster")};
  for (lua_Integer i = 1; i <= luaL_len(L, 1); i++) {
    lua_geti(L, 1, i);
    int table = lua_gettop(L);
    struct member member = {.number = integer_field(L, table, "number"),
                            .start = integer_field(L, table, "start"),
                            .program = {integer_field(L, table, "version"), integer_field(L, table, "level")},
                            .role = role_field(L, table)};
    text_field(L, table, "id", member.at.id, sizeof member.at.id);
    text_field(L, table, "host", member.at.host, sizeof member.at.host);
    member.at.port = (uint16_t)integer_field(L, table, "port");
    if (!members_put(&members, &member)) return luaL_error(L, "expected at most %d members", MEMBERS_MAX);
    lua_settop(L, table - 1);
  }
  return push_encoded(L, &members);
}

static int decode(lua_State *L) {
  struct members members;
  if (members_decode(lua_check_bytes(L, 1), &members) != STATUS_OK) return 0;
  lua_newtable(L);
  lua_set_integer(L, "cluster", members.cluster);
  for (uint8_t i = 0; i < members.count; i++) {
    const struct member *member = &members.list[i];
    lua_createtable(L, 0, 8);
    lua_set_string(L, "id", member->at.id);
    lua_set_string(L, "host", member->at.host);
    lua_set_integer(L, "port", member->at.port);
    lua_set_integer(L, "number", member->number);
    lua_set_integer(L, "start", member->start);
    lua_set_integer(L, "version", member->program.version);
    lua_set_integer(L, "level", member->program.level);
    lua_set_string(L, "role", member_role_name(member->role));
    lua_seti(L, -2, i + 1);
  }
  return 1;
}

static struct members check_members(lua_State *L) {
  struct members members;
  luaL_argcheck(L, members_decode(lua_check_bytes(L, 1), &members) == STATUS_OK, 1,
                "expected an encoded configuration");
  return members;
}

static int remove_member(lua_State *L) {
  struct members members = check_members(L);
  members_remove(&members, luaL_checkstring(L, 2));
  return push_encoded(L, &members);
}

static int find(lua_State *L) {
  struct members members = check_members(L);
  const struct member *member = members_find_number(&members, (uint64_t)luaL_checkinteger(L, 2));
  if (member == NULL) return 0;
  CHECK(members_find(&members, member->at.id) == member);
  lua_pushstring(L, member->at.id);
  return 1;
}

static int push_command(lua_State *L, const struct command *command) {
  struct buffer *encoded = lua_buffer_push(L);
  command_encode(command, encoded);
  lua_buffer_push_string(L, encoded);
  return 1;
}

static int members_command(lua_State *L) {
  return push_command(L, &(struct command){.op = OP_MEMBERS, .value = lua_check_bytes(L, 1)});
}

static int level_command(lua_State *L) {
  return push_command(L, &(struct command){.op = OP_LEVEL, .level = (uint64_t)luaL_checkinteger(L, 1)});
}

static int explain(lua_State *L) {
  char why[COMMAND_REASON_MAX];
  struct command command;
  struct bytes encoded = lua_check_bytes(L, 1);
  if (command_decode(encoded, &command) != STATUS_UNSUPPORTED) return 0;
  command_explain_unsupported(encoded, COMMAND_LEVEL, why);
  lua_pushstring(L, why);
  return 1;
}

static int parse(lua_State *L) {
  struct node_address address;
  if (!node_address_parse(lua_check_bytes(L, 1), &address)) return 0;
  lua_pushstring(L, address.host);
  lua_pushinteger(L, address.port);
  return 2;
}

static int format(lua_State *L) {
  char text[ADDRESS_CHARS_MAX];
  struct node_address address = {.port = (uint16_t)luaL_checkinteger(L, 2)};
  snprintf(address.host, sizeof address.host, "%s", luaL_checkstring(L, 1));
  node_address_format(&address, text);
  lua_pushstring(L, text);
  return 1;
}

static int start(lua_State *L) {
  lua_pushinteger(L, (lua_Integer)start_make((uint32_t)luaL_checkinteger(L, 1), (uint32_t)luaL_checkinteger(L, 2)));
  return 1;
}

static int is_older(lua_State *L) {
  lua_pushboolean(L, start_is_older((uint64_t)luaL_checkinteger(L, 1), (uint64_t)luaL_checkinteger(L, 2)));
  return 1;
}

int luaopen_native_members(lua_State *L) {
  static const luaL_Reg functions[] = {{"encode", encode},           {"decode", decode},
                                       {"remove", remove_member},    {"find", find},
                                       {"command", members_command}, {"level_command", level_command},
                                       {"explain", explain},         {"parse", parse},
                                       {"format", format},           {"start", start},
                                       {"start_is_older", is_older}, {NULL, NULL}};
  luaL_newlib(L, functions);
  return 1;
}
