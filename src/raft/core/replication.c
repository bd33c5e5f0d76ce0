/* The leader replicates its log (thesis 3.5).
 *
 * Heartbeats and read rounds are AppendEntries without entries. They use a separate connection (raft_lane in
 * message.h), so they can arrive before entries that were sent earlier. For this reason, their prev_index is the index
 * of the last entry that the peer has acknowledged.
 *
 * Each peer has one of three states:
 * - REPLICATE: the peer receives new entries at once. After an election, all peers are in this state.
 * - PROBE: the peer receives only heartbeats, for example because it refused a message, has restarted, or has a full
 *   disk. Heartbeats find the index up to which the logs agree.
 * - SNAPSHOT: the log no longer has the entries that the peer needs.
 *
 * This file alone limits the entries and read rounds in flight; the transport delivers a message or reports a failure.
 * The leader resends entries only after such a report, or after a refusal, so a slow disk or link never causes a
 * resend. An injected fault can lose entries without a report. The peer then refuses the next entries, or the message
 * without entries that follows them (check_arrival). */
#include "raft/core/internal.h"

#include "base/check.h"

/* Changes the state of a peer to PROBE. Begins a round, so that refusals of earlier messages can be ignored. */
void raft_probe(struct raft *raft, struct raft_peer *peer, uint64_t next_index) {
  peer->state = RAFT_PEER_PROBE;
  peer->next_index = next_index;
  peer->probe_round = ++raft->round;
  peer->heartbeat_due = true;
  peer->window = 1;
  peer->inflight_count = 0;
  peer->inflight_first = 0;
}

struct raft_peer raft_new_peer(const struct raft *raft) {
  return (struct raft_peer){
      .contact_ms = raft->now_ms, .next_index = raft->last_index + 1, .window = raft->config.inflight_max};
}

void raft_peer_down(struct raft *raft, uint64_t peer, enum raft_lane lane) {
  int position = raft_position_of(&raft->members, peer);
  if (raft->role != RAFT_LEADER || position < 0) return;
  raft_note_failed_lane(raft, (uint8_t)position, lane);
  struct raft_peer *down = &raft->peers[position];
  /* On a congested link, a heartbeat can time out while the other connections still deliver their data. The
   * next heartbeat also repeats a lost probe. */
  bool is_unconfirmed = down->received_index + 1 < down->next_index;
  if (down->state == RAFT_PEER_SNAPSHOT || (is_unconfirmed && !raft_lane_has_failed(lane, RAFT_LANE_ENTRIES))) {
    down->heartbeat_due = true;
    return;
  }
  uint64_t next_index = down->received_index + 1;
  /* A peer that has acknowledged nothing in this term, such as the former leader, may still have most of the log. A
   * probe at the start of the log would succeed, and the peer would get all entries again. */
  if (down->received_index == 0) next_index = raft_min(down->next_index, raft->term_first_index);
  raft_probe(raft, down, next_index);
}

/* ---- sending ---- */

/* Sends AppendEntries with the entries prev + 1 .. last; none if prev == last. Returns NULL if the output is full. */
static struct raft_append *send_append(struct raft *raft, uint8_t position, uint64_t prev, uint64_t last,
                                       struct raft_output *out) {
  struct raft_message *message = raft_send(raft, out, RAFT_APPEND, raft->members.list[position].number);
  if (message == NULL) return NULL;
  message->after_sync = raft_unsynced(raft, raft->term_sync);
  message->as.append = (struct raft_append){.prev_index = prev,
                                            .prev_term = raft_term_of(raft, prev),
                                            .commit_index = raft->commit_index,
                                            .round = raft->round,
                                            .entries_count = (uint32_t)(last - prev)};
  struct raft_peer *peer = &raft->peers[position];
  uint64_t told_index = raft_min(raft->commit_index, raft_max(last, peer->received_index));
  if (told_index > peer->told_index) peer->notice_ms = 0;
  peer->told_index = raft_max(peer->told_index, told_index);
  return &message->as.append;
}

/* Returns when a peer should get the newest read round; UINT64_MAX if it has got it. */
static uint64_t next_round_ms(const struct raft *raft, const struct raft_peer *peer) {
  if (raft->round <= peer->sent_round) return UINT64_MAX;
  const uint64_t unanswered = peer->sent_round - raft_min(peer->acked_round, peer->sent_round);
  return raft_next_round_ms(unanswered, peer->round_ms, peer->round_trip_ms);
}

/* Sends a heartbeat, a read round or a probe, if one is due. This message never contains entries, so that the peer can
 * reply without waiting for entries to be synced. */
static void send_control(struct raft *raft, uint8_t position, struct raft_output *out) {
  struct raft_peer *peer = &raft->peers[position];
  bool takes_round = raft->now_ms >= next_round_ms(raft, peer);
  if (!peer->heartbeat_due && !takes_round) return;
  uint64_t prev = peer->next_index - 1;
  if (peer->state == RAFT_PEER_REPLICATE) prev = peer->match_index >= raft_base_index(raft) ? peer->match_index : 0;
  /* A peer with another history notices the difference at the first entry of this term. */
  if (peer->is_ahead) prev = raft_max(raft->term_first_index, raft_base_index(raft));
  if (send_append(raft, position, prev, prev, out) == NULL) return;
  peer->heartbeat_due = false;
  peer->sent_round = raft->round;
  peer->round_ms = raft->now_ms;
}

/* The window limits the messages in flight and their bytes, because one entry can be far larger than message_bytes_max.
 * The oldest message does not count, so that even a huge entry leaves the link no pause. */
static bool is_window_full(const struct raft *raft, const struct raft_peer *peer) {
  if (peer->inflight_count >= peer->window) return true;
  if (peer->inflight_count < 2) return false;
  const struct raft_log_view *log = &raft->config.log;
  const uint64_t first = raft_max(peer->inflight[peer->inflight_first], raft_base_index(raft)) + 1;
  return log->bytes(log->context, first, peer->next_index - 1) >=
         raft->config.inflight_max * raft->config.message_bytes_max;
}

static void send_entries(struct raft *raft, uint8_t position, uint64_t allowance, struct raft_output *out) {
  struct raft_peer *peer = &raft->peers[position];
  const struct raft_log_view *log = &raft->config.log;
  uint64_t bytes_max = raft_min(allowance, raft->config.message_bytes_max);
  int batches_max = allowance == UINT64_MAX ? RAFT_BATCHES_MAX : allowance > 0;
  for (int sent = 0; sent < batches_max; sent++) {
    if (peer->next_index > raft->last_index || is_window_full(raft, peer)) return;
    uint64_t last = log->batch_end(log->context, peer->next_index, raft->last_index, bytes_max);
    CHECK(last >= peer->next_index && last <= raft->last_index);
    if (send_append(raft, position, peer->next_index - 1, last, out) == NULL) return;
    uint32_t slot = (peer->inflight_first + peer->inflight_count++) % RAFT_INFLIGHT_MAX;
    peer->inflight[slot] = last;
    peer->next_index = last + 1;
    peer->entries_ms = raft->now_ms;
    peer->check_ms = raft->now_ms + raft->config.heartbeat_ms;
  }
}

/* Sends a message without entries that arrives after the entries in flight. The peer refuses it if entries were
 * lost. */
static bool follow_entries(struct raft *raft, uint8_t position, struct raft_output *out) {
  const uint64_t last_sent = raft->peers[position].next_index - 1;
  struct raft_append *append = send_append(raft, position, last_sent, last_sent, out);
  if (append != NULL) append->after_entries = true;
  return append != NULL;
}

/* Checks for lost entries if the peer has not reported the sent entries within a heartbeat interval. If the entries are
 * only delayed, more checks do not help, so the interval between checks grows. */
static void check_arrival(struct raft *raft, uint8_t position, struct raft_output *out) {
  struct raft_peer *peer = &raft->peers[position];
  if (peer->received_index + 1 == peer->next_index || raft->now_ms <= peer->check_ms) return;
  if (!follow_entries(raft, position, out)) return;
  peer->check_ms = raft->now_ms + raft_min(raft->now_ms - peer->entries_ms, raft->config.election_max_ms);
}

/* Sends a new commit index, so that the peer's clients see a write before the next heartbeat. While writes follow each
 * other closely, their entries carry the index, so a message of its own waits for a moment. A peer commits only entries
 * that it has, so this message must not overtake them. */
static void tell_commit(struct raft *raft, uint8_t position, struct raft_output *out) {
  struct raft_peer *peer = &raft->peers[position];
  const uint64_t index = raft_min(raft->commit_index, peer->next_index - 1);
  if (index <= peer->told_index) {
    peer->notice_ms = 0;
    return;
  }
  if (peer->notice_ms == 0) peer->notice_ms = raft->now_ms + RAFT_COMMIT_NOTICE_MS;
  const bool has_entries = peer->received_index >= index;
  if (raft->now_ms < peer->notice_ms && !(has_entries && raft->commit_index == raft->last_index)) return;
  if (has_entries) {
    peer->heartbeat_due = true;
    send_control(raft, position, out);
  } else {
    follow_entries(raft, position, out);
  }
}

void raft_flush(struct raft *raft, const uint64_t *allowance, struct raft_output *out) {
  if (raft->role != RAFT_LEADER || raft->now_ms < raft->quiet_until_ms) return;
  for (uint8_t i = 0; i < raft->members.count; i++) {
    struct raft_peer *peer = &raft->peers[i];
    if (raft_is_self(raft, i)) continue;
    /* An AppendEntries contains prev_term, so the log must still have the term of the entry before next_index. */
    uint64_t base = raft_base_index(raft);
    if (peer->next_index <= base) {
      raft_probe(raft, peer, base + 1);
      peer->state = RAFT_PEER_SNAPSHOT;
    }
    send_control(raft, i, out);
  }
  for (uint8_t i = 0; i < raft->members.count; i++) {
    if (raft_is_self(raft, i) || raft->peers[i].state != RAFT_PEER_REPLICATE) continue;
    send_entries(raft, i, allowance != NULL ? allowance[i] : UINT64_MAX, out);
    check_arrival(raft, i, out);
    tell_commit(raft, i, out);
  }
}

uint64_t raft_flush_deadline_ms(const struct raft *raft) {
  uint64_t deadline_ms = UINT64_MAX;
  for (uint8_t i = 0; i < raft->members.count && raft->role == RAFT_LEADER; i++) {
    const struct raft_peer *peer = &raft->peers[i];
    if (raft_is_self(raft, i)) continue;
    deadline_ms = raft_min(deadline_ms, next_round_ms(raft, peer));
    if (peer->state == RAFT_PEER_REPLICATE && peer->notice_ms != 0)
      deadline_ms = raft_min(deadline_ms, peer->notice_ms);
  }
  return raft_max(deadline_ms, raft->quiet_until_ms);
}

/* ---- replies ---- */

/* Records the progress that a peer has reported. After messages were lost, peer->window grows gradually, to avoid an
 * overload. */
static void advance(const struct raft *raft, struct raft_peer *peer, uint64_t match_index, uint64_t received_index) {
  uint64_t received = raft_max(match_index, received_index);
  if (received > peer->received_index) raft_forget_failed_lanes(peer);
  if (received > peer->received_index)
    peer->window = (uint32_t)raft_min((uint64_t)2 * peer->window, raft->config.inflight_max);
  if (match_index > peer->match_index) peer->match_round = raft->round;
  peer->match_index = raft_max(peer->match_index, match_index);
  peer->received_index = raft_max(peer->received_index, received);
  peer->next_index = raft_max(peer->next_index, peer->received_index + 1);
  while (peer->inflight_count > 0 && peer->inflight[peer->inflight_first] <= peer->match_index) {
    peer->inflight_first = (peer->inflight_first + 1) % RAFT_INFLIGHT_MAX;
    peer->inflight_count--;
  }
}

static void replicate_if_ready(struct raft_peer *peer) {
  if (!peer->disk_full && peer->received_index + 1 == peer->next_index) peer->state = RAFT_PEER_REPLICATE;
}

static uint64_t last_with_term_at_most(const struct raft *raft, uint64_t term, uint64_t low, uint64_t high) {
  while (low < high) {
    uint64_t middle = low + (high - low + 1) / 2;
    if (raft_term_of(raft, middle) <= term) {
      low = middle;
    } else {
      high = middle - 1;
    }
  }
  return low;
}

/* Returns the highest index up to which the two logs can be equal. A single refusal lets the leader skip all entries of
 * a conflicting term (thesis 3.5). */
static uint64_t agreed_at_most(const struct raft *raft, const struct raft_peer *peer,
                               const struct raft_append_reply *reply) {
  uint64_t agreed = reply->conflict_index > 0 ? reply->conflict_index - 1 : 0;
  if (reply->conflict_term != 0) {
    uint64_t high = raft_min(reply->prev_index - 1, raft->last_index);
    uint64_t low = raft_max(peer->match_index, raft_base_index(raft));
    uint64_t index = last_with_term_at_most(raft, reply->conflict_term, low, high);
    if (raft_term_of(raft, index) == reply->conflict_term) agreed = index;
  }
  return raft_max(peer->match_index, raft_min(agreed, reply->prev_index - 1));
}

static void handle_refusal(struct raft *raft, struct raft_peer *peer, const struct raft_append_reply *reply) {
  bool late = reply->round < peer->probe_round || reply->prev_index <= peer->match_index;
  /* Is this refusal late, or has the peer lost acknowledged entries? If it has, it will also refuse in a new round. */
  if (late && reply->round == raft->round && peer->match_round == raft->round) raft->round++;
  if (late || reply->prev_index > raft->last_index || peer->state == RAFT_PEER_SNAPSHOT) return;
  /* The peer lacks an entry that it had received. So it has restarted, and has lost the entries that were not
   * durable. */
  if (reply->prev_index <= peer->received_index) peer->received_index = peer->match_index;
  raft_probe(raft, peer, agreed_at_most(raft, peer, reply) + 1);
}

/* Handles a reply whose start number differs from peer->start: the peer has restarted, and may have lost entries that
 * were not durable. Ignores delayed replies from an earlier start. */
static void restarted(struct raft *raft, struct raft_peer *peer, uint64_t start) {
  bool is_first = peer->start == 0;
  if (start_is_older(start, peer->start)) return;
  peer->start = start;
  if (is_first || peer->received_index == peer->match_index) return;
  peer->received_index = peer->match_index;
  raft_probe(raft, peer, peer->match_index + 1);
}

void raft_handle_append_reply(struct raft *raft, const struct raft_message *message, uint64_t round_trip_ms,
                              struct raft_output *out) {
  int position = raft_position_of(&raft->members, message->from);
  if (raft->role != RAFT_LEADER || position < 0) return;
  struct raft_peer *peer = &raft->peers[position];
  const struct raft_append_reply *reply = &message->as.append_reply;
  peer->contact_ms = raft->now_ms;
  peer->round_trip_ms = round_trip_ms;
  if (reply->round >= peer->acked_round) raft_note_health(raft, peer, message);
  /* Only after a rollback can a follower have received entries that the leader lacks. Its replies then confirm nothing.
   * If the leader has forgotten its own entries, this also holds after its log has grown again. */
  if (raft_leads(raft) && !raft_has_forgotten_entries(raft, peer))
    peer->is_ahead = reply->received_index > raft->last_index;
  bool possible = !peer->is_ahead && raft_max(reply->match_index, reply->received_index) <= raft->last_index;
  if (possible && reply->round <= raft->round) peer->acked_round = raft_max(peer->acked_round, reply->round);
  raft_confirm_rounds(raft);
  if (peer->start != message->start) restarted(raft, peer, message->start);
  bool was_behind = peer->match_index < raft->last_index;
  if (possible) advance(raft, peer, reply->match_index, reply->received_index);
  if (was_behind && peer->match_index == raft->last_index) raft_peer_caught_up(raft, message->from);
  if (!reply->success) handle_refusal(raft, peer, reply);
  if (peer->disk_full && peer->state == RAFT_PEER_REPLICATE) raft_probe(raft, peer, peer->received_index + 1);
  replicate_if_ready(peer);
  raft_try_commit(raft, out);
  raft_try_timeout_now(raft, out);
}

/* Handles the reply to a piece of a snapshot. Snapshots cover only committed entries, so an index above the commit
 * index is ignored. */
void raft_handle_install_reply(struct raft *raft, const struct raft_message *message) {
  int position = raft_position_of(&raft->members, message->from);
  if (raft->role != RAFT_LEADER || position < 0) return;
  struct raft_peer *peer = &raft->peers[position];
  const struct raft_install_reply *reply = &message->as.install_reply;
  peer->contact_ms = raft->now_ms;
  raft_forget_failed_lanes(peer);
  if (!reply->done || reply->index > raft->commit_index || reply->index <= peer->match_index) return;
  if (peer->start != message->start) restarted(raft, peer, message->start);
  advance(raft, peer, reply->index, reply->index);
  replicate_if_ready(peer);
}
