#include "lab/bindings/bindings.h"

const luaL_Reg lab_modules[] = {
    {"kvserver.sim", luaopen_kvserver_sim},
    {"kvserver.power", luaopen_kvserver_power},
    {"kvserver.http", luaopen_kvserver_http},
    {"kvserver.http2", luaopen_kvserver_http2},
    {"kvserver.etcdwire", luaopen_kvserver_etcdwire},
    {"kvserver.httpserver", luaopen_kvserver_httpserver},
    {"kvserver.ui", luaopen_kvserver_ui},
    {NULL, NULL},
};
