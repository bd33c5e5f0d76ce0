#include "lab/sim/check/rules.h"

static const struct {
  const char *name;
  const char *guarantee;
} rules[SIM_RULES] = {
    [SIM_RULE_ELECTION_SAFETY] = {"election safety", "Each term has at most one leader."},
    [SIM_RULE_VOTES] = {"votes", "Each disk votes at most once per term. A vote is durable before it is sent."},
    [SIM_RULE_TERMS] = {"terms", "The terms in a node's log and messages never decrease. A node stores its term on "
                                 "disk before it sends a message with this term."},
    [SIM_RULE_APPEND_ONLY] = {"leader append-only",
                              "A leader does not truncate its log. No node truncates committed entries."},
    [SIM_RULE_LOG_MATCHING] = {"log matching",
                               "If two logs have the same term at an index, they are identical up to that index."},
    [SIM_RULE_ACKNOWLEDGED_ENTRIES] = {"acknowledged entries",
                                       "A node acknowledges only entries that are on its disk, either "
                                       "in its log or in a snapshot."},
    [SIM_RULE_COMMITMENT] = {"commitment", "A leader commits an entry of its own term, and all entries before it, only "
                                           "when a majority of the voters has this entry on disk."},
    [SIM_RULE_MEMBERS] = {"members", "A node uses the newest configuration in its log. Successive configurations "
                                     "differ in one voter at most. All nodes belong to the same cluster, and no two "
                                     "members have the same disk."},
    [SIM_RULE_LEADER_COMPLETENESS] = {"leader completeness",
                                      "A new leader has all entries that were committed in earlier terms."},
    [SIM_RULE_STATE_MACHINE_SAFETY] = {"state machine safety", "Nodes apply the committed entries, in order. At each "
                                                               "index, all nodes have the same entry, the same result "
                                                               "and the same state."},
    [SIM_RULE_PROGRESS] = {"progress", "While a node runs, its commit index and applied index never decrease. While it "
                                       "leads, its match index for a member never decreases."},
    [SIM_RULE_EXACTLY_ONCE] = {"exactly once", "A request, identified by its client and seq, is never applied twice. "
                                               "A retried transaction gets its original results, or none."},
    [SIM_RULE_ACKNOWLEDGED_WRITES] = {"acknowledged writes",
                                      "An acknowledged write is in the committed log, at the "
                                      "index that the client got. A refused write is never applied."},
    [SIM_RULE_READS] = {"reads", "A linearizable read sees every write that was acknowledged before the read began."},
    [SIM_RULE_WATCH] = {"watch", "At each index, all nodes report the same changes of keys to watchers. These changes "
                                 "turn the keys and values at the previous index into those at this index."},
    [SIM_RULE_LEASES] = {"leases",
                         "The cluster time never decreases, and never runs faster than the clock of the leader."},
    [SIM_RULE_SNAPSHOTS] = {"snapshots", "A snapshot covers only committed entries. It contains the state that every "
                                         "node has at the snapshot's index. A snapshot replaces a log only if the two "
                                         "do not match. No entry is removed before a snapshot covers it."},
    [SIM_RULE_DAMAGE] = {"damage", "A damaged disk can lose entries, but never contains entries that no node wrote."},
    [SIM_RULE_NEEDLESS_ELECTION] = {"needless election", "While a majority is reachable and nothing stops the leader, "
                                                         "no other node becomes leader."},
    [SIM_RULE_REPLIES] = {"replies", "Every request gets a reply with a known status."},
    [SIM_RULE_STORAGE] = {"storage", "Only a disk fault can make a node stop or fail to start. A node's log contains "
                                     "the entries that the node has written."},
    [SIM_RULE_WORK] = {"work", "The work of one turn has a bound, whatever the size of the data. So has the work that "
                               "a leader has committed, but not applied."},
};

const char *sim_rule_name(enum sim_rule rule) {
  return rules[rule].name;
}

const char *sim_rule_guarantee(enum sim_rule rule) {
  return rules[rule].guarantee;
}
