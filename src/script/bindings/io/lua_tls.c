/* kvserver.tls: certificates.
 *
 *   local tls = require "kvserver.tls"
 *   local authority = tls.authority()                               -- {cert =, key =}, PEM texts
 *   local member = assert(tls.certificate(authority, "n1", "10.0.0.1"))
 *   local trusted = assert(tls.trust{ca = "ca.pem"})                -- for kvserver.httpclient and kvserver.client */
#include "script/bindings/io/lua_tls.h"

#include <lauxlib.h>

#include "script/bindings/bindings.h"
#include "script/bindings/lua_values.h"
#include "tls/certificate.h"
#include "tls/tls.h"

static const char type_name[] = "kvserver.tls";

struct tls *lua_tls_check(lua_State *L, int index) {
  return *(struct tls **)luaL_checkudata(L, index, type_name);
}

/* Pushes the certificate as {cert =, key =}, and frees it. */
static int push_certificate(lua_State *L, struct certificate *certificate) {
  lua_createtable(L, 0, 2);
  lua_pushlstring(L, (const char *)certificate->cert.data, certificate->cert.len);
  lua_setfield(L, -2, "cert");
  lua_pushlstring(L, (const char *)certificate->key.data, certificate->key.len);
  lua_setfield(L, -2, "key");
  certificate_deinit(certificate);
  return 1;
}

/* authority() -> {cert =, key =} */
static int authority(lua_State *L) {
  struct certificate made;
  certificate_create_authority(&made);
  return push_certificate(L, &made);
}

/* client_authority() -> {cert =, key =} */
static int client_authority(lua_State *L) {
  struct certificate made;
  certificate_create_client_authority(&made);
  return push_certificate(L, &made);
}

static struct buffer text_field(lua_State *L, const char *field) {
  size_t len;
  luaL_checktype(L, 1, LUA_TTABLE);
  lua_getfield(L, 1, field);
  const char *text = luaL_checklstring(L, -1, &len);
  return (struct buffer){.data = (uint8_t *)text, .len = len}; /* borrowed; the table keeps the string */
}

/* certificate(authority, id, hosts) -> {cert =, key =}; or nil, the name of a status and a message. Commas separate the
 * hosts. Without `hosts`, the certificate is for a client with the token `id`. */
static int certificate(lua_State *L) {
  const char *id = luaL_checkstring(L, 2), *hosts = luaL_optstring(L, 3, NULL);
  struct certificate signer = {text_field(L, "cert"), text_field(L, "key")};
  struct certificate made;
  struct error err;
  enum status status = certificate_create(&signer, id, hosts, &made, &err);
  return status == STATUS_OK ? push_certificate(L, &made) : lua_push_failure(L, status, &err);
}

/* inspect_authority(authority) -> the certificate that belongs to its key, and the first expiry in its chain (seconds
 * since 1970); or nil, the name of a status and a message */
static int inspect_authority(lua_State *L) {
  struct certificate signer = {text_field(L, "cert"), text_field(L, "key")};
  struct buffer *cert = lua_buffer_push(L);
  struct error err;
  int64_t expires_at;
  enum status status = certificate_inspect_authority(&signer, cert, &expires_at, &err);
  if (status != STATUS_OK) return lua_push_failure(L, status, &err);
  lua_pushlstring(L, (const char *)cert->data, cert->len);
  lua_pushinteger(L, expires_at);
  return 2;
}

/* tidy(text) -> the certificates of a PEM text, without keys and other text; or nil, the name of a status and a
 * message */
static int tidy(lua_State *L) {
  struct bytes text = lua_check_bytes(L, 1);
  struct buffer *out = lua_buffer_push(L);
  struct error err;
  enum status status = certificate_tidy(text, out, &err);
  if (status != STATUS_OK) return lua_push_failure(L, status, &err);
  lua_pushlstring(L, (const char *)out->data, out->len);
  return 1;
}

static const char *path_field(lua_State *L, const char *field) {
  lua_getfield(L, 1, field);
  return luaL_optstring(L, -1, "");
}

/* trust{ca = FILE [, cert = FILE, key = FILE]} -> a value for kvserver.httpclient; or nil, the name of a status and a
 * message */
static int trust(lua_State *L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  struct tls_files files = {.cert = path_field(L, "cert"), .key = path_field(L, "key"), .ca = path_field(L, "ca")};
  struct tls **tls = lua_newuserdatauv(L, sizeof *tls, 0);
  struct error err;
  *tls = NULL;
  luaL_setmetatable(L, type_name);
  enum status status = tls_create(&files, tls, &err);
  return status == STATUS_OK ? 1 : lua_push_failure(L, status, &err);
}

static int collect(lua_State *L) {
  tls_destroy(lua_tls_check(L, 1));
  return 0;
}

int luaopen_kvserver_tls(lua_State *L) {
  static const luaL_Reg functions[] = {{"authority", authority},
                                       {"certificate", certificate},
                                       {"client_authority", client_authority},
                                       {"inspect_authority", inspect_authority},
                                       {"tidy", tidy},
                                       {"trust", trust},
                                       {NULL, NULL}};
  luaL_newmetatable(L, type_name);
  lua_pushcfunction(L, collect);
  lua_setfield(L, -2, "__gc");
  luaL_newlib(L, functions);
  return 1;
}
