/* native.types: kvserver.types, with functions for commands and their encoding, digests, names and limits.
 *
 *   local types = require "native.types"
 *   local bytes = types.encode_command{op = "put", client_id = "c1", seq = 1, key = "k", value = "v"}
 *   types.decode_command(bytes).value  --> "v" */
#include <lauxlib.h>
#include <lua.h>

#include "base/hash.h"
#include "base/thresholds.h"
#include "command.h"
#include "script/bindings/bindings.h"
#include "script/bindings/lua_values.h"
#include "script/bindings/parts/lua_command.h"
#include "types/config.h"

int luaopen_native_types(lua_State *L);

static int fail(lua_State *L, const char *message) {
  luaL_pushfail(L);
  lua_pushstring(L, message);
  return 2;
}

static int valid_or_fail(lua_State *L, const char *message) {
  if (message != NULL) return fail(L, message);
  lua_pushboolean(L, true);
  return 1;
}

/* encode_command(table) -> bytes, or nil and the message of command_validate. */
static int encode_command(lua_State *L) {
  struct command command;
  struct bytes encoded = lua_command_push(L, 1, &command);
  const char *message = command_validate(&command);
  if (message != NULL) return fail(L, message);
  lua_pushlstring(L, (const char *)encoded.data, encoded.len);
  return 1;
}

/* decode_command(bytes) -> table, or nil and a message. */
static int decode_command(lua_State *L) {
  struct command command;
  if (command_decode(lua_check_bytes(L, 1), &command) != STATUS_OK) return fail(L, "expected an encoded command");
  lua_command_push_table(L, &command);
  return 1;
}

/* validate_command(table) -> true, or nil and a message. */
static int validate_command(lua_State *L) {
  struct command command;
  lua_command_push(L, 1, &command);
  return valid_or_fail(L, command_validate(&command));
}

/* validate_key(key) -> true for a text key, or nil and a message. */
static int validate_key(lua_State *L) {
  return valid_or_fail(L, key_validate(lua_check_bytes(L, 1), false));
}

static int push_hex(lua_State *L, struct hash128 hash) {
  char hex[HASH128_HEX_CHARS + 1];
  hash128_hex(hash, hex);
  lua_pushlstring(L, hex, HASH128_HEX_CHARS);
  return 1;
}

/* hash_hex(bytes [, seed]) -> 32 hex digits. */
static int hash_hex(lua_State *L) {
  struct bytes view = lua_check_bytes(L, 1);
  return push_hex(L, hash128_of(view, (uint64_t)luaL_optinteger(L, 2, 0)));
}

/* Reads the 16 hex digits at `text`. */
static uint64_t check_half(lua_State *L, int index, const char *text) {
  uint64_t half = 0;
  for (int i = 0; i < HASH128_HEX_CHARS / 2; i++) {
    char c = text[i];
    if (!((c >= '0' && c <= '9') || (c >= 'a' && c <= 'f'))) luaL_argerror(L, index, "expected lower-case hex digits");
    half = half << 4 | (uint64_t)(c <= '9' ? c - '0' : c - 'a' + 10);
  }
  return half;
}

static struct hash128 check_hash(lua_State *L, int index) {
  struct bytes text = lua_check_bytes(L, index);
  luaL_argcheck(L, text.len == HASH128_HEX_CHARS, index, "expected 32 hex digits");
  const char *digits = (const char *)text.data;
  return (struct hash128){.high = check_half(L, index, digits),
                          .low = check_half(L, index, digits + HASH128_HEX_CHARS / 2)};
}

/* hash_add(sum, part) and hash_sub(sum, part) -> the new sum, modulo 2^128. All values are hex strings. */
static int hash_add(lua_State *L) {
  struct hash128 sum = check_hash(L, 1);
  hash128_add(&sum, check_hash(L, 2));
  return push_hex(L, sum);
}

static int hash_sub(lua_State *L) {
  struct hash128 sum = check_hash(L, 1);
  hash128_sub(&sum, check_hash(L, 2));
  return push_hex(L, sum);
}

/* ---- tables of names ---- */

/* Sets the field `limits` to a table of the constants of types/limits.h that specs need. */
static void set_limits(lua_State *L) {
  lua_newtable(L);
  lua_set_integer(L, "node_id_bytes_max", NODE_ID_BYTES_MAX);
  lua_set_integer(L, "client_id_bytes_max", CLIENT_ID_BYTES_MAX);
  lua_set_integer(L, "dedupe_clients_max", DEDUPE_CLIENTS_MAX);
  lua_set_integer(L, "key_bytes_cap", KEY_BYTES_CAP);
  lua_set_integer(L, "value_bytes_cap", VALUE_BYTES_CAP);
  lua_set_integer(L, "body_bytes_cap", BODY_BYTES_CAP);
  lua_set_integer(L, "batch_items_max", BATCH_ITEMS_MAX);
  lua_set_integer(L, "txn_read_bytes_max", TXN_READ_BYTES_MAX);
  lua_set_integer(L, "scan_limit_max", SCAN_LIMIT_MAX);
  lua_set_integer(L, "scan_limit_default", SCAN_LIMIT_DEFAULT);
  lua_set_integer(L, "json_depth_max", JSON_DEPTH_MAX);
  lua_set_integer(L, "json_fields_max", JSON_FIELDS_MAX);
  lua_set_integer(L, "http_head_bytes_max", HTTP_HEAD_BYTES_MAX);
  lua_set_integer(L, "http_headers_max", HTTP_HEADERS_MAX);
  lua_set_integer(L, "http_pipeline_max", HTTP_PIPELINE_MAX);
  lua_set_integer(L, "http_output_bytes_max", threshold(THRESHOLD_OUTPUT_BYTES_MAX));
  lua_setfield(L, -2, "limits");
}

/* Sets the field `err_codes` to a table that maps the name of each error code to its number. */
static void set_err_codes(lua_State *L) {
  lua_newtable(L);
  for (enum err_code code = ERR_BAD_REQUEST; code <= ERR_INTERNAL; code++)
    lua_set_integer(L, err_code_name(code), code);
  lua_setfield(L, -2, "err_codes");
}

/* Sets the fields `read_policies` and `write_modes` to tables that map names to their numbers. */
static void set_policies(lua_State *L) {
  lua_newtable(L);
  for (enum read_policy policy = READ_POLICY_STALE; policy <= READ_POLICY_READINDEX; policy++)
    lua_set_integer(L, read_policy_name(policy), policy);
  lua_setfield(L, -2, "read_policies");
  lua_newtable(L);
  for (enum write_mode mode = WRITE_MODE_SYNC; mode <= WRITE_MODE_ASYNC; mode++)
    lua_set_integer(L, write_mode_name(mode), mode);
  lua_setfield(L, -2, "write_modes");
}

int luaopen_native_types(lua_State *L) {
  static const luaL_Reg functions[] = {{"encode_command", encode_command},
                                       {"decode_command", decode_command},
                                       {"validate_command", validate_command},
                                       {"validate_key", validate_key},
                                       {"hash_hex", hash_hex},
                                       {"hash_add", hash_add},
                                       {"hash_sub", hash_sub},
                                       {NULL, NULL}};
  luaopen_kvserver_types(L);
  luaL_setfuncs(L, functions, 0);
  set_limits(L);
  set_err_codes(L);
  set_policies(L);
  return 1;
}
