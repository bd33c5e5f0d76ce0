#include "raft/node/event_log.h"

#include <string.h>

#include "base/log.h"
#include "raft/health/status.h"

/* ---- the leader ---- */

static const char *const loss_names[] = {
    [RAFT_LOSS_ELECTION_TIMEOUT] = "election_timeout",
    [RAFT_LOSS_CONNECTION_REFUSED] = "connection_refused",
    [RAFT_LOSS_HIGHER_TERM] = "higher_term",
    [RAFT_LOSS_NO_QUORUM] = "no_quorum",
    [RAFT_LOSS_ENTRIES_LOST] = "entries_lost",
    [RAFT_LOSS_TRANSFER] = "transfer",
    [RAFT_LOSS_STOPPING] = "stopping",
    [RAFT_LOSS_REMOVAL] = "removal",
    [RAFT_LOSS_DISK_FULL] = "disk_full",
    [RAFT_LOSS_DISK_CROWDED] = "disk_crowded",
    [RAFT_LOSS_DISK_HANGS] = "disk_hangs",
    [RAFT_LOSS_UNREACHABLE] = "unreachable",
    [RAFT_LOSS_CATCHING_UP] = "catching_up",
    [RAFT_LOSS_OTHER_HISTORY] = "other_history",
};

void event_log_loss(struct event_log *log, const struct raft *core, enum raft_loss reason) {
  if (reason == RAFT_LOSS_NONE || log->leader[0] == '\0') return;
  if (reason == RAFT_LOSS_ENTRIES_LOST)
    LOG_WARN("raft", "entries_lost", LOG_STR("effect", "this node has stepped down, so that another voter can lead"));
  LOG_WARN("raft", "leader_lost", LOG_STR("was", log->leader), LOG_U64("term", core->hard_state.term),
           LOG_STR("reason", loss_names[reason]));
  log->leader[0] = '\0';
}

void event_log_leader(struct event_log *log, const struct raft *core, const struct member *leader) {
  if (leader == NULL) {
    /* If the core has reported no loss, this node or its leader is no longer a member. */
    event_log_loss(log, core, RAFT_LOSS_REMOVAL);
  } else if (log->members.count > 1 && strcmp(leader->at.id, log->leader) != 0) {
    LOG_INFO("raft", "leader_known", LOG_STR("leader", leader->at.id), LOG_U64("term", core->hard_state.term));
    memcpy(log->leader, leader->at.id, sizeof log->leader);
  }
}

void event_log_dispute(const struct raft *core) {
  LOG_ERROR("raft", "other_history", LOG_U64("index", core->disputed_index), LOG_U64("term", core->hard_state.term),
            LOG_U64("commit_index", core->commit_index), LOG_STR("why", raft_other_history.text),
            LOG_STR("advice", raft_other_history.action));
}

/* ---- the entries ---- */

void event_log_truncation(const struct raft_context *context, const struct raft_output *out) {
  struct log_store *store = context->storage->log;
  const uint64_t last = store->ops->last_index(store);
  uint64_t first = out->truncate_from, last_term = 0;
  /* A snapshot replaces all entries. If it ends after them, nothing shows whether they contradict it. */
  if (out->install == RAFT_INSTALL_RESET && last >= context->core.last_index) first = context->last_applied + 1;
  if (first == 0 || !context->core.members.is_founded) return;
  (void)store->ops->term_at(store, last, &last_term);
  LOG_WARN("raft", "log_truncated", LOG_U64("first_index", first), LOG_U64("last_index", last),
           LOG_U64("last_term", last_term), LOG_U64("term", context->core.hard_state.term));
}

/* ---- the members ---- */

static void log_change(const struct member *member, const char *change, uint64_t index) {
  char address[ADDRESS_CHARS_MAX];
  node_address_format(&member->at, address);
  LOG_INFO("raft", "members_changed", LOG_STR("member", member->at.id), LOG_STR("change", change),
           LOG_STR("role", member_role_name(member->role)), LOG_STR("address", address), LOG_U64("index", index));
}

static void log_differences(const struct member *before, const struct member *member, uint64_t index) {
  if (before == NULL || before->number != member->number) {
    log_change(member, before == NULL ? "added" : "replaced", index);
    return;
  }
  if (!node_address_equal(&before->at, &member->at)) log_change(member, "address", index);
  const bool is_promoted = before->role == MEMBER_LEARNER && member->role == MEMBER_VOTER;
  if (before->role != member->role) log_change(member, is_promoted ? "promoted" : "role", index);
}

void event_log_members(struct event_log *log, const struct configuration *configuration) {
  const struct members *before = &log->members, *members = &configuration->in_force;
  const uint64_t self = configuration->context->options.number, index = configuration->index;
  const struct member *own = members_find_number(members, self);
  if (members_find_number(before, self) == NULL) {
    /* A new member receives old changes, too. They would look as if they happened now. Entry 1 lists the founders. */
    if (own != NULL && index > 1) log_change(own, "added", index);
  } else if (before->cluster == members->cluster) { /* each attempt to found a cluster has its own id */
    for (uint8_t i = 0; i < before->count; i++)
      if (members_find(members, before->list[i].at.id) == NULL) log_change(&before->list[i], "removed", index);
    for (uint8_t i = 0; i < members->count; i++)
      log_differences(members_find(before, members->list[i].at.id), &members->list[i], index);
  }
  log->members = *members;
}
