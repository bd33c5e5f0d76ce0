/* The embedded Lua VM. A process has one VM and one event loop, which luv and the node share.
 *
 * Lua code runs in two ways. The libuv callbacks run on the main Lua state (script_enter). Tasks run between the turns
 * of the loop (task.c), never inside a callback, so turns are never nested. All functions run on the loop thread. */
#ifndef KV_SCRIPT_VM_H
#define KV_SCRIPT_VM_H

#include "base/list.h"
#include "io/loop.h"

#include <lauxlib.h>
#include <stdbool.h>
#include <stdint.h>

/* Runs the command line (main in lua/kvserver/tools/cli.lua) as a task, closes everything and returns the exit code.
 * Does not return if Lua calls os.exit. Borrows `more_modules`: see preload_install. */
int script_main(int argc, char **argv, const luaL_Reg *more_modules);

/* ---- for the other files of src/script ---- */

struct script_vm {
  lua_State *L; /* the main state, which runs callbacks but no tasks */
  struct io_loop *loop;

  /* task.c */
  struct list tasks;       /* every task that has not ended */
  struct list ready;       /* tasks that can continue, in order */
  struct list pendings;    /* every pending operation */
  struct task *current;    /* the running task; NULL outside tasks */
  lua_State *running;      /* the Lua state that runs the loop and resumes the tasks */
  uint64_t pass;           /* number of the latest pass over the ready tasks */
  int nesting;             /* number of nested waits that run the loop themselves (task.h) */
  uint64_t slice_start_ns; /* CPU time of this thread when the current slice began */
  bool has_slice_timer;    /* see scheduler_use_timer */

  /* interrupt.c */
  struct script_pending *interrupt_awaited; /* the operation that waits for SIGINT; NULL: SIGINT ends the program */

  /* vm.c */
  bool exiting;    /* the program ends after this turn, because of os.exit, a failed callback or SIGINT */
  bool closing;    /* shutdown has begun: callbacks, waits and new tasks are refused */
  bool finalizing; /* lua_close is running: new operations are refused, because they would never end */
  bool failed;     /* an error was reported, so the exit code must not be 0 */
  int exit_code;   /* valid if `exiting` or `finalizing` */
  /* The end of the program runs all finalizers, but neither collects nor frees objects. A fork (forks.h) shares most
   * of them with its parent, so the kernel would have to copy their pages. */
  bool leaves_memory;
};

static inline struct script_vm *script_vm_of(lua_State *L) {
  return *(struct script_vm **)lua_getextraspace(L);
}

/* Calls lua_pcall, and adds a traceback to the error value. Returns the status of lua_pcall. */
int script_enter(lua_State *L, int args_count, int results_count);

/* Pops an error value from the main state's stack, prints it as "kvserver: <message>", and sets vm->failed. */
void script_report(struct script_vm *vm);
/* Converts any error value to a string, as the `lua` program does. Pushes and returns the string. */
const char *script_error_text(lua_State *L, int index);

/* Leaves the text of the error at the absolute `index` on top of the stack, followed by the traceback of `thread` from
 * `level` on. A mistake of the user (lua/kvserver/base/mistake.lua) gets no traceback. */
void script_push_traceback(lua_State *L, lua_State *thread, int index, int level);

/* Ends the program after this turn. If this function is called several times, the first exit code is used. */
void script_request_exit(struct script_vm *vm, int code);
/* Closes everything and ends the process. Must not be called inside a turn of the loop. */
_Noreturn void script_exit(struct script_vm *vm);

/* Makes `require` find the embedded Lua modules, the store's C modules, and the C modules in `more_modules`, whose
 * last row has a NULL name. */
void preload_install(lua_State *L, const luaL_Reg *more_modules);
/* Loads the code of these modules without running it, so that a later `require` only has to run it. */
void preload_load_ahead(lua_State *L);
/* Called from Lua with a module name. Returns the text of that embedded module; nil if it is missing or compiled. */
int preload_text(lua_State *L);
/* Makes the C modules that `require` loads prefer their own functions to those of the program's libraries. */
void c_modules_install(lua_State *L);

#endif
