/* Runs a child process that ends together with its parent, and with all commands that it has started.
 *
 * The child leads a session and a process group of its own. It has the read end of a pipe, the LIFELINE, and only the
 * parent has the write end. When the parent closes the lifeline or dies, the kernel kills the child's process group.
 *
 * A node cannot use libuv or process/supervisor.h for this, because both call fork. That copies the page tables of the
 * node, and so blocks the loop for longer the more data the node has. Only the loop thread may call these functions. */
#ifndef KV_PROCESS_PROCESSGROUP_H
#define KV_PROCESS_PROCESSGROUP_H

#include "base/status.h"

#include <stdbool.h>

enum { PROCESSGROUP_DESCRIPTORS_MAX = 8 };

/* Starts the program at the path arguments[0]. `descriptors` become its descriptors 0, 1, 2, ... Borrows all. */
enum status processgroup_start(char *const arguments[], const int descriptors[], int count, int *pid,
                               struct error *err);
/* Returns false if the child still runs. Otherwise kills the rest of its process group, and sets `how` to a text such
 * as "exit code 1" or "signal 9". Never blocks. Do not call it again after it has returned true. */
bool processgroup_reap(int pid, struct error *how);
/* The child calls this function at its start. It exits if the parent is gone already. Programs that the child starts
 * do not inherit the descriptors between stderr and `lifeline`. */
enum status processgroup_follow(int lifeline, struct error *err);
/* Creates an empty file in memory, in which a child can leave data for its successor. The caller must close `*fd`. */
enum status processgroup_memory_file(int *fd, struct error *err);

#endif
