/* What the files of the module kvserver.program share. */
#ifndef KV_SCRIPT_LUA_PROGRAM_H
#define KV_SCRIPT_LUA_PROGRAM_H

#include <lua.h>

/* Converts the list at `table` to the arguments of execv. They are valid while the pushed values stay on the stack. */
char **lua_program_push_arguments(lua_State *L, int table);

/* Each adds the functions of its file to the table at the top of the stack. */
void lua_program_add_files(lua_State *L);
void lua_program_add_memory(lua_State *L);
void lua_program_add_names(lua_State *L);
void lua_program_add_supervisor(lua_State *L);

#endif
