/* The rules that the checks of the simulator enforce (lab/sim/check/check.h). rules.c explains each of them. */
#ifndef KV_SIM_RULES_H
#define KV_SIM_RULES_H

enum sim_rule {
  SIM_RULE_ELECTION_SAFETY,
  SIM_RULE_VOTES,
  SIM_RULE_TERMS,
  SIM_RULE_APPEND_ONLY,
  SIM_RULE_LOG_MATCHING,
  SIM_RULE_ACKNOWLEDGED_ENTRIES,
  SIM_RULE_COMMITMENT,
  SIM_RULE_MEMBERS,
  SIM_RULE_LEADER_COMPLETENESS,
  SIM_RULE_STATE_MACHINE_SAFETY,
  SIM_RULE_PROGRESS,
  SIM_RULE_EXACTLY_ONCE,
  SIM_RULE_ACKNOWLEDGED_WRITES,
  SIM_RULE_READS,
  SIM_RULE_WATCH,
  SIM_RULE_LEASES,
  SIM_RULE_SNAPSHOTS,
  SIM_RULE_DAMAGE,
  SIM_RULE_NEEDLESS_ELECTION,
  SIM_RULE_REPLIES,
  SIM_RULE_STORAGE,
  SIM_RULE_WORK,
  SIM_RULES
};

const char *sim_rule_name(enum sim_rule rule);      /* "election safety", ...; static */
const char *sim_rule_guarantee(enum sim_rule rule); /* the rule in one or more sentences; static */

#endif
