/* Asks the kernel for one TCP socket of this machine (sock_diag). Unlike a search in /proc/net/tcp, this takes constant
 * time, even beside thousands of closed connections. It needs no rights. Any thread may use this module. */
#ifndef KV_PROCESS_SOCKET_INODE_H
#define KV_PROCESS_SOCKET_INODE_H

#include <stdbool.h>
#include <stdint.h>

/* Finds the socket at the other end of the connected IPv4 socket `fd`. Sets *inode to the number by which /proc/PID/fd
 * shows it, or to 0 if no process has it any more. Returns false if the kernel does not answer such questions. */
bool socket_peer_inode(int fd, uint64_t *inode);

#endif
