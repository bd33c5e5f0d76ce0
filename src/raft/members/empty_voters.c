#include "raft/members/empty_voters.h"

#include <string.h>

#include "base/advice.h"
#include "base/log.h"

/* The number of election timeouts before a report. The leader of two voters needs one to replace its follower. */
enum { REPORT_TIMEOUTS = 2 };

#define MAY_LAG "This node may lag, so acknowledged writes can be missing"

static const char disk_text[] =
    "half of the voters or more have new, empty data directories, so no majority has the data";
static const char disk_action[] = "keep this node's directory, and first check the mounts and --data of those voters. "
                                  "If their data is lost, " ADVICE_RESTORE ". " MAY_LAG;
static const char memory_text[] =
    "half of the voters or more have restarted and lost their data, so no majority has it";
static const char memory_action[] = "keep this node running, and save its data with GET /backup?read=stale; then use "
                                    "kvserver --restore with that file, or with an earlier backup. " MAY_LAG;

/* Each list has one diagnosis for each code that a node without a majority can have. */
enum { CODES = 3 };
static const struct raft_unready on_disk[CODES] = {{"no_leader", disk_text, disk_action},
                                                   {"no_quorum", disk_text, disk_action},
                                                   {"not_committed", disk_text, disk_action}};
static const struct raft_unready in_memory[CODES] = {{"no_leader", memory_text, memory_action},
                                                     {"no_quorum", memory_text, memory_action},
                                                     {"not_committed", memory_text, memory_action}};

static const struct raft_unready *diagnoses(const struct raft_context *context) {
  return context->options.is_in_memory ? in_memory : on_disk;
}

static bool is_empty_voter(struct discovery *discovery, const struct member *member) {
  const struct raft_context *context = discovery->context;
  const struct seen_node *seen = discovery_find(discovery, member->at.id);
  if (member->role != MEMBER_VOTER || seen == NULL || seen->number == member->number) return false;
  const struct member *earlier = members_find_number(&discovery->configuration->before, seen->number);
  const bool was_taken_back = earlier != NULL && earlier->role == MEMBER_LEARNER;
  if (seen->cluster != 0 && !was_taken_back) return false;
  return seen->replied_ms != 0 && context->now_ms - seen->replied_ms < context->options.election_max_ms;
}

static void log_finding(struct discovery *discovery) {
  const struct members *members = &discovery->context->members;
  const struct raft_unready *diagnosis = diagnoses(discovery->context);
  struct buffer ids = {0};
  for (uint8_t i = 0; i < members->count; i++)
    if (is_empty_voter(discovery, &members->list[i]))
      buffer_append_format(&ids, "%s%s", ids.len > 0 ? "," : "", members->list[i].at.id);
  LOG_ERROR("raft", "voters_empty", log_field_of_bytes("members", buffer_view(&ids)), LOG_STR("why", diagnosis->text),
            LOG_STR("advice", diagnosis->action));
  buffer_deinit(&ids);
}

void empty_voters_review(struct empty_voters *empty, struct discovery *discovery) {
  const struct raft_context *context = discovery->context;
  const uint64_t timeout_ms = context->options.election_max_ms;
  uint32_t voters = 0, others = 0;
  for (uint8_t i = 0; i < context->members.count; i++) {
    const struct member *member = &context->members.list[i];
    voters += member->role == MEMBER_VOTER;
    others += member->role == MEMBER_VOTER && !is_empty_voter(discovery, member);
  }
  if (!context->core.members.is_founded || context->is_removed || others > voters / 2) {
    *empty = (struct empty_voters){0};
    return;
  }
  if (context->now_ms >= empty->until_ms) *empty = (struct empty_voters){.since_ms = context->now_ms};
  empty->until_ms = context->now_ms + timeout_ms;
  if (empty->is_reported || context->now_ms - empty->since_ms < REPORT_TIMEOUTS * timeout_ms) return;
  empty->is_reported = true;
  log_finding(discovery);
}

const struct raft_unready *empty_voters_explain(const struct empty_voters *empty, const struct raft_context *context,
                                                const struct raft_unready *unready) {
  if (unready == NULL || !empty->is_reported || context->now_ms >= empty->until_ms) return unready;
  for (size_t i = 0; i < CODES; i++)
    if (strcmp(unready->code, diagnoses(context)[i].code) == 0) return &diagnoses(context)[i];
  return unready;
}
