/* The advice in messages about a data directory that a node cannot use.
 *
 * A node does not know whether its directory is the last copy of the data: all members may print the same message, and
 * founders that all start empty bootstrap an empty cluster. So each text keeps the directory, names --restore first,
 * and states the condition for an empty start. spec/integration/advice_spec.lua follows the advice. */
#ifndef KV_BASE_ADVICE_H
#define KV_BASE_ADVICE_H

#include "base/status.h"

#define ADVICE_RESTORE                                                                                                 \
  "stop all nodes, and run kvserver --restore SOURCE --data NEW on one of them. SOURCE is the readable directory "     \
  "with the newest log (in --inspect, the highest last term, then the highest entry), or a backup or a file in "       \
  "snap/ that has a higher index"

#define ADVICE_REJOIN                                                                                                  \
  "Only if the cluster accepts writes without this node, move the data directory away and start the node again: it "   \
  "gets all data from the other members"

/* For a directory that is damaged or outdated. */
#define ADVICE_RECOVER                                                                                                 \
  "keep the data directory. If no majority of the voters can start, or this node is the fixed leader, " ADVICE_RESTORE \
  ". " ADVICE_REJOIN

/* Machines that were rolled back can elect a leader, so that their incomplete logs have the highest term. */
#define ADVICE_AFTER_ROLLBACK                                                                                          \
  "After a rollback, SOURCE is a directory that was not rolled back, if there is one, whatever its term; keep the "    \
  "others, which may have unique writes. If this machine is a clone, leave it off"

/* For a node whose data contradicts that of the majority. */
#define ADVICE_SAVE_BOTH                                                                                               \
  "both sides may have unique writes, so save both: keep this node's data directory, which kvserver --restore can "    \
  "read, and make a backup of the cluster"

/* The alternative to correcting an option or the system. */
#define ADVICE_OTHER_DIRECTORY "choose another directory with --data (an empty one only for a new node)"

/* A cause of unknown length is cut to this size ("%.*s"), so that the advice after it fits in a struct error. */
enum { ADVICE_CAUSE_BYTES_MAX = 400 };
_Static_assert(sizeof ADVICE_RECOVER <= ERROR_TEXT_MAX / 2, "half of a message is for the file and the cause");

#endif
