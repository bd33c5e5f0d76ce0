#include "process/socket_inode.h"

#include <linux/inet_diag.h>
#include <linux/netlink.h>
#include <linux/sock_diag.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>
#include <unistd.h>

/* Returns the inode of the socket that is connected from `local` to `remote`, or 0. */
static uint64_t find(int diag, const struct sockaddr_in *local, const struct sockaddr_in *remote) {
  struct {
    struct nlmsghdr head;
    struct inet_diag_req_v2 body;
  } request = {.head = {.nlmsg_len = sizeof request, .nlmsg_type = SOCK_DIAG_BY_FAMILY, .nlmsg_flags = NLM_F_REQUEST},
               .body = {.sdiag_family = AF_INET,
                        .sdiag_protocol = IPPROTO_TCP,
                        .idiag_states = UINT32_MAX,
                        .id = {.idiag_sport = local->sin_port,
                               .idiag_dport = remote->sin_port,
                               .idiag_src = {local->sin_addr.s_addr},
                               .idiag_dst = {remote->sin_addr.s_addr},
                               .idiag_cookie = {INET_DIAG_NOCOOKIE, INET_DIAG_NOCOOKIE}}}};
  struct {
    struct nlmsghdr head;
    struct inet_diag_msg body;
  } reply;
  /* The kernel answers during `send`, and cuts off the attributes that follow the body. */
  if (send(diag, &request, sizeof request, 0) != (ssize_t)sizeof request) return 0;
  if (recv(diag, &reply, sizeof reply, MSG_DONTWAIT) != (ssize_t)sizeof reply) return 0;
  if (reply.head.nlmsg_type != SOCK_DIAG_BY_FAMILY || reply.body.idiag_state == TCP_LISTEN) return 0;
  return reply.body.idiag_inode;
}

bool socket_peer_inode(int fd, uint64_t *inode) {
  struct sockaddr_in own = {0}, peer = {0};
  socklen_t own_size = sizeof own, peer_size = sizeof peer;
  if (getsockname(fd, (struct sockaddr *)&own, &own_size) != 0 || own.sin_family != AF_INET) return false;
  if (getpeername(fd, (struct sockaddr *)&peer, &peer_size) != 0) return false;
  int diag = socket(AF_NETLINK, SOCK_DGRAM | SOCK_CLOEXEC, NETLINK_SOCK_DIAG);
  if (diag < 0) return false;
  uint64_t found = find(diag, &peer, &own);
  bool is_answered = found != 0 || find(diag, &own, &peer) != 0; /* a kernel without tcp_diag finds no socket */
  close(diag);
  if (is_answered) *inode = found;
  return is_answered;
}
