/* Finds the voters that accept no new connections, because their certificate has expired or a firewall is in the way.
 * Their open connections keep working, so neither heartbeats nor pings (raft/health/leader_pings.h) show the fault.
 *
 * From time to time, the leader adds a report to a heartbeat, and the follower adds its own to the reply. A report can
 * say that the sender's certificate has expired, or invite a check: the receiver then opens a TCP connection to the
 * sender, and closes it at once. A busy node invites no check, which could displace a client or fail because of the
 * load. A member that sends no reports is never found at fault.
 * - If the leader keeps failing, a follower offers to replace it, provided that it can connect to a majority.
 * - If a follower fails, it becomes unfit to lead (raft/health/fitness.h).
 *
 * A firewall may limit the rate of new connections, so checks are rare unless there is a sign of trouble.
 *
 * Only the loop thread calls these functions. */
#ifndef KV_SERVER_REACHABILITY_H
#define KV_SERVER_REACHABILITY_H

#include "raft/node.h"

struct http_server;
struct io_loop;
struct reachability;
struct tls;

/* Keeps all arguments. `tls` can be NULL. Returns owned. */
struct reachability *reachability_create(struct io_loop *loop, struct raft_node *node, const struct tls *tls);
void reachability_destroy(struct reachability *reachability);
/* Notes how busy the server of this node is. Call this in each turn. Borrows `http`. */
void reachability_observe(struct reachability *reachability, const struct http_server *http);
/* Notes a sign that the member `number` may accept no new connections. */
void reachability_suspect(struct reachability *reachability, uint64_t number);
/* Returns whether the member `number` keeps failing its checks. */
bool reachability_is_closed(struct reachability *reachability, uint64_t number);

/* Leader: returns the report for a heartbeat to the member `number`; 0: none is due. */
uint8_t reachability_report(struct reachability *reachability, uint64_t number);
/* Handles the report of the member `number`. Returns the report for the reply; 0: none. */
uint8_t reachability_receive(struct reachability *reachability, uint64_t number, uint8_t report);

#endif
