#include "raft/node/vote_log.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/log.h"

_Static_assert(RAFT_VOTE_GRANTED < 32, "struct vote_window has a bit for each reason");

static const char *const explanations[] = {
    [RAFT_VOTE_FAILED] = "this node has failed, and is about to exit",
    [RAFT_VOTE_COPY_CHECK] = "this node is still checking that no other process runs with a copy of its data directory",
    [RAFT_VOTE_OTHER_DIRECTORY] = "the candidate expects another data directory at this node's address",
    [RAFT_VOTE_OLDER_COPY] = "the candidate runs with an older copy of its data directory",
    [RAFT_VOTE_FIXED_LEADER] = "this node runs with --fixed-leader, so it takes part in no election",
    [RAFT_VOTE_OTHER_CLUSTER] = "the candidate does not belong to this node's cluster",
    [RAFT_VOTE_IMPOSSIBLE_TERM] = "the candidate's term is too high to come from a correct node",
    [RAFT_VOTE_OLD_TERM] = "this node is in a later term than the candidate",
    [RAFT_VOTE_LEADER_ALIVE] = "the leader is still alive; if this repeats, check the candidate's link to the leader",
    [RAFT_VOTE_ALREADY_LEADS] = "this node has already won the election of this term",
    [RAFT_VOTE_ALREADY_VOTED] = "this node has already voted for another node, or for itself, in this term",
    [RAFT_VOTE_OTHER_FOUNDERS] = "the candidate wants to bootstrap a cluster with other members; compare --peers",
    [RAFT_VOTE_LOG_BEHIND] = "this node's log is more up to date than the candidate's",
    [RAFT_VOTE_STORING_VOTE] = "this node is still writing its previous vote to the disk",
    [RAFT_VOTE_OTHER_FAVORITE] = "this node has just given its pre-vote to another candidate",
    [RAFT_VOTE_OWN_TURN] = "this node is a candidate too, with an equal log and an earlier turn",
    [RAFT_VOTE_GRANTED] = "the candidate's log is up to date, and nothing prevents its election",
};

static struct vote_window *find_window(struct vote_log *log, uint64_t candidate, uint64_t now_ms) {
  for (size_t i = 0; i < MEMBERS_MAX; i++)
    if (log->windows[i].candidate == candidate) return &log->windows[i];
  for (size_t i = 0; i < MEMBERS_MAX; i++) {
    if (now_ms < log->windows[i].end_ms) continue;
    log->windows[i] = (struct vote_window){0};
    return &log->windows[i];
  }
  return &log->windows[MEMBERS_MAX];
}

void vote_log_write(struct vote_log *log, const struct raft_context *context, const struct raft_message *request,
                    enum raft_vote_reason reason) {
  struct vote_window *window = find_window(log, request->from, context->now_ms);
  if (context->now_ms >= window->end_ms)
    *window = (struct vote_window){.end_ms = context->now_ms + VOTE_LOG_WINDOW_MS, .omitted = window->omitted};
  if (window->candidate != request->from || window->term != request->term) window->votes = window->pre_votes = 0;
  window->candidate = request->from;
  window->term = request->term;
  uint32_t *logged = request->as.vote.pre ? &window->pre_votes : &window->votes;
  const uint32_t bit = UINT32_C(1) << reason;
  if ((*logged & bit) != 0 || window->lines == VOTE_LOG_LINES_MAX) {
    window->omitted++;
    return;
  }
  *logged |= bit;
  window->lines++;

  char number[sizeof "0123456789abcdef"];
  snprintf(number, sizeof number, "%016" PRIx64, request->from);
  const struct member *member = members_find_number(&context->members, request->from);
  const struct log_field fields[] = {LOG_STR("candidate", member != NULL ? member->at.id : number),
                                     LOG_U64("term", request->term),
                                     LOG_STR("kind", request->as.vote.pre ? "pre_vote" : "vote"),
                                     LOG_STR("reason", raft_vote_reason_name(reason)),
                                     LOG_STR("why", explanations[reason]),
                                     LOG_U64("omitted", window->omitted)};
  const size_t count = sizeof fields / sizeof fields[0];
  if (reason == RAFT_VOTE_GRANTED)
    log_write(LOG_LEVEL_INFO, "raft", "vote_granted", fields, count);
  else
    log_write(LOG_LEVEL_INFO, "raft", "vote_refused", fields, count);
  window->omitted = 0;
}
