/* The timeouts that grow with --election-ms, in the order in which they fire. They are multiples of the longest
 * election timeout, which is 600 ms by default.
 *
 * The algorithm itself acts before all of them. After the shortest election timeout, a silent peer is out of contact, a
 * leader without a majority steps down, and a transfer is abandoned. Within the longest one, an election begins. */
#ifndef KV_RAFT_CORE_TIMEOUTS_H
#define KV_RAFT_CORE_TIMEOUTS_H

enum {
  SILENT_LEADER_TIMEOUTS = 2, /* a silent leader counts as lost, even at a node that starts no election */
  PING_AFTER_TIMEOUTS = 2,    /* a follower without reads tries its connection to the leader */
  LEADER_LAG_TIMEOUTS = 2,    /* a new leader that is still applying is unfit; followers report their lag before */
  NODE_REPLY_TIMEOUTS = 2,    /* a node stops waiting for another one to say who it is */
  FOREIGN_TIMEOUTS = 3,       /* a restored node stops tolerating another cluster in --peers */
  LEADERLESS_TIMEOUTS = 4,    /* a node without a leader, or without the entries that it lacks, ends its watches */
  HANDOVER_TIMEOUTS = 4,      /* requests stop waiting for the successor of a leader that has handed over */
  STARVED_TIMEOUTS = 4,       /* a peer whose connections for entries keep failing is starved */
  QUIET_TIMEOUTS = 4,         /* a stuck leader that has kept quiet sends heartbeats again */
  LISTEN_LONGER_TIMEOUTS = 4, /* a node stops waiting for members without claims to replace its listed directory */
  LINK_TIMEOUTS = 5,          /* a message to another member fails, and its connection is closed */
  STALL_TIMEOUTS = 5,         /* a disk or a commit without any progress counts as stalled */
  MAKE_WAY_TIMEOUTS = 5,      /* a leader that has made way starts elections again; the others had several attempts */
  UNREACHED_TIMEOUTS = 8,     /* an unreachable leader that still gets writes stops pausing its leases */
  CROWDED_TIMEOUTS = 10,      /* a leader with a crowded disk tries again to hand over, which holds up writes */
  SILENT_RECEIVER_TIMEOUTS = 20, /* a snapshot transfer to a silent member ends, although no connection has failed */
  BETWEEN_QUIET_TIMEOUTS = 36,   /* a stuck leader keeps quiet again */
};

_Static_assert(STARVED_TIMEOUTS < LINK_TIMEOUTS, "the second silent connection in a row must show a starved peer");

#endif
