#include "writer/admission.h"

#include "base/check.h"
#include "base/machine.h"
#include "types/tokens.h"

enum {
  WRITE_QUEUE_BYTES_MAX = 67108864,      /* maximum size of the queued commands; a single command can be larger */
  WRITER_BYTES_MAX = 2 * BODY_BYTES_CAP, /* maximum size of the held writes and the unfinished entries */
  RELEASE_SLICE_US = 2000,               /* time limit per turn for releasing held writes */
  /* A cheap write has at most CHEAP_WORK. It may raise the pending work to CHEAP_FACTOR times the limit, unless other
   * writes are held. So it is replicated while a large command is applied, and a renewal keeps its lease. A write
   * with a lease is not cheap while leases are overdue, because the entries before it would end these leases. */
  CHEAP_WORK = 4,
  CHEAP_FACTOR = 8,
  /* Small writes (LINK_SMALL_WRITE_BYTES) may exceed `bytes_max` by this much, so large ones cannot lock them out. */
  SMALL_WRITE_RESERVE_BYTES = 4 << 20,
  /* Thousands of writes can arrive at once, so estimating a held write must cost little. Its work is counted only up to
   * this fraction of the limit. It is estimated again when it enters the queue. */
  ROUGH_DIVISOR = 16
};

void write_admission_init(struct write_admission *admission) {
  admission->bytes_max = WRITER_BYTES_MAX;
  held_writes_init(&admission->held);
  list_init(&admission->holding);
  list_init(&admission->refused);
}

void write_admission_deinit(struct write_admission *admission) {
  held_writes_deinit(&admission->held);
}

void write_admission_limit_bytes(struct write_admission *admission, uint64_t bytes_max) {
  admission->bytes_max = bytes_max;
}

/* Returns the held write that has arrived first, and is not marked as refused; NULL if there is none. */
static const struct held_write *oldest_held(const struct write_admission *admission) {
  return list_empty(&admission->holding) ? NULL : raft_wait_of(admission->holding.next)->held;
}

uint64_t write_admission_longest_wait_ms(const struct write_admission *admission) {
  const struct held_write *oldest = oldest_held(admission);
  return oldest != NULL ? intake_view(admission->intake).now_ms - oldest->since_ms : 0;
}

/* ---- reasons to refuse a new write ---- */

/* Returns true if another command can be queued. The queue has a limit, and so has the sum of the held writes and the
 * unfinished entries. While that sum is low, a command of any size fits. For a small command, the held writes do not
 * count, so that they cannot lock out other clients. */
static bool has_space(const struct write_admission *admission, struct bytes command) {
  size_t queued = admission->queue->entries.len;
  if (queued > 0 && queued + command.len > WRITE_QUEUE_BYTES_MAX) return false;
  const bool is_small = command.len <= LINK_SMALL_WRITE_BYTES;
  const uint64_t bytes = write_queue_unfinished_bytes(admission->queue) + (is_small ? 0 : admission->held.bytes);
  if (bytes + command.len > WRITER_BYTES_MAX) return false;
  return bytes <= admission->bytes_max / 4 ||
         bytes + command.len <= admission->bytes_max + (is_small ? SMALL_WRITE_RESERVE_BYTES : 0);
}

/* Returns whether a write is still held that arrived before the cluster reached this level. No command of this level
 * may overtake it, because its encoding can rely on the older level. For example, before binary keys exist, a deletion
 * without an end is encoded with the end 0xff. It would miss a binary key whose put had overtaken it. */
static bool has_held_write_from_before(const struct write_admission *admission, uint64_t level) {
  const struct held_write *oldest = oldest_held(admission);
  return oldest != NULL && oldest->level < level;
}

/* Returns STATUS_OK if all members understand a command. A new leader knows the level of the cluster only after it has
 * applied the entries of earlier terms; until then, the client must try again. */
static enum status check_level(const struct write_admission *admission, struct bytes command) {
  const struct intake_view node = intake_view(admission->intake);
  struct kvsm_stats stats;
  uint64_t level = command_level(command);
  if (level <= node.level) return has_held_write_from_before(admission, level) ? STATUS_OVERLOADED : STATUS_OK;
  kvsm_stats(admission->sm, &stats); /* this node may have applied an OP_LEVEL of an earlier leader */
  if (level <= stats.level) return STATUS_OK;
  return node.last_applied + 1 < node.term_first_index ? STATUS_NO_LEADER : STATUS_UNSUPPORTED;
}

/* ---- reasons to hold a write back ---- */

static bool takes_work(const struct write_admission *admission, uint64_t limit) {
  return write_queue_work_ahead(admission->queue) < limit && !pending_work_lags(admission->intake->pending);
}

static bool links_take_large(const struct write_admission *admission) {
  return links_have_room(admission->intake->links, admission->queue->large_bytes);
}

static bool links_take(const struct write_admission *admission, size_t command_bytes) {
  return command_bytes <= LINK_SMALL_WRITE_BYTES || links_take_large(admission);
}

static void find_bottleneck(struct write_admission *admission) {
  if (!takes_work(admission, PENDING_WORK_MAX) || admission->awaits_results)
    admission->links_are_bottleneck = false;
  else if (!links_take_large(admission))
    admission->links_are_bottleneck = true;
}

static bool must_hold(const struct write_admission *admission, struct bytes command, const struct raft_wait *wait) {
  if (!links_take(admission, command.len)) return true;
  if (admission->held.count > 0) {
    bool may_pass = admission->links_are_bottleneck && command.len <= LINK_SMALL_WRITE_BYTES;
    if (!may_pass || held_writes_has_origin(&admission->held, wait)) return true;
  }
  if (takes_work(admission, PENDING_WORK_MAX)) return false;
  bool is_cheap = write_queue_work_of(admission->queue, command, CHEAP_WORK + 1) <= CHEAP_WORK &&
                  (command_leases_max(command) == 0 || !lease_clock_has_overdue(admission->lease_clock, 0));
  return !is_cheap || !takes_work(admission, CHEAP_FACTOR * PENDING_WORK_MAX);
}

static bool has_writes_ahead(const struct write_admission *admission) {
  const struct intake_view node = intake_view(admission->intake);
  if (admission->queue->count > 0 || node.last_applied < node.term_first_index) return true;
  if (forgetting_is_ahead(admission->forgetting)) return true;
  return node.last_applied < admission->queue->last_write_index && node.last_applied < node.last_index;
}

static struct write_verdict check_guests(const struct write_admission *admission, struct bytes command) {
  static const struct write_verdict verdicts[] = {[LOSS_NONE] = {.action = WRITE_ADMIT},
                                                  [LOSS_UNDECIDED] = {.action = WRITE_WAIT},
                                                  [LOSS_TOO_COSTLY] = {WRITE_REFUSE, STATUS_TOO_LARGE},
                                                  [LOSS_FOREIGN] = {WRITE_REFUSE, STATUS_FOREIGN_GUEST},
                                                  [LOSS_ATTACHED] = {WRITE_REFUSE, STATUS_ATTACHED_GUEST}};
  if (!guests_can_be_lost(command)) return verdicts[LOSS_NONE];
  const struct intake_view node = intake_view(admission->intake);
  const bool knows_writes = node.last_applied >= node.term_first_index;
  const struct guest_outlook outlook = {.has_writes_ahead = has_writes_ahead(admission),
                                        .attachments = knows_writes ? &admission->queue->attachments : NULL,
                                        .last_applied_write = write_queue_last_applied_write(admission->queue),
                                        .time_ms = lease_clock_latest_time_ms(admission->lease_clock)};
  return verdicts[kvsm_guest_loss(admission->sm, command, &outlook)];
}

static struct write_verdict check_growth(struct write_admission *admission, struct bytes command) {
  const struct writes_ahead ahead = {has_writes_ahead(admission), admission->queue->entries.len};
  struct write_verdict verdict = room_judge(admission->room, command, ahead);
  if (verdict.action == WRITE_REFUSE && forgetting_makes_room(admission->forgetting, command))
    verdict = (struct write_verdict){.action = WRITE_WAIT};
  return verdict;
}

/* Judges a command that would enter the queue next by its effect on the state, and updates `awaits_results`. */
static struct write_verdict check_effect(struct write_admission *admission, struct bytes command) {
  struct write_verdict verdict = check_guests(admission, command);
  if (verdict.action == WRITE_ADMIT) verdict = check_growth(admission, command);
  admission->awaits_results = verdict.action == WRITE_WAIT;
  return verdict;
}

/* ---- refusing held writes ---- */

static void end_held(struct write_admission *admission, struct raft_wait *wait, enum status status) {
  writer_count_refused(admission->metrics, status, 1);
  held_writes_remove(&admission->held, wait);
  intake_refuse_write(admission->intake, wait, status);
}

void write_admission_withdraw(struct write_admission *admission, struct raft_wait *wait, bool is_late) {
  if (is_late) writer_count_refused(admission->metrics, STATUS_OVERLOADED, 1);
  held_writes_remove(&admission->held, wait);
}

/* Marks all held writes as refused. write_admission_release ends them. */
static void refuse_held(struct write_admission *admission, enum status status) {
  list_move_all(&admission->holding, &admission->refused);
  admission->refusal = status;
}

void write_admission_close(struct write_admission *admission) {
  refuse_held(admission, STATUS_NO_LEADER);
  while (!list_empty(&admission->refused))
    end_held(admission, raft_wait_of(admission->refused.next), admission->refusal);
}

/* Marks the held writes of each token that loses a secret by a change of the tokens as refused. */
static void refuse_revoked(struct write_admission *admission, struct bytes encoded) {
  struct command change;
  struct buffer list = {0};
  struct token_numbers revoked;
  CHECK(command_decode(encoded, &change) == STATUS_OK);
  kvsm_tokens(admission->sm, 0, &list);
  tokens_find_revoked(buffer_view(&list), change.value, machine_wall_ms(), &revoked);
  buffer_deinit(&list);
  for (struct list *link = admission->holding.next, *next; link != &admission->holding; link = next) {
    next = link->next;
    const struct held_write *write = raft_wait_of(link)->held;
    if (!token_numbers_have(&revoked, command_token(bytes_make(write->command, write->command_bytes)))) continue;
    list_remove(link);
    list_push_back(&admission->refused, link);
    admission->refusal = STATUS_OVERLOADED;
  }
}

/* ---- a new write ---- */

static void hold(struct write_admission *admission, struct bytes command, struct raft_wait *wait) {
  const struct intake_view node = intake_view(admission->intake);
  const uint64_t work = write_queue_work_of(admission->queue, command, PENDING_WORK_MAX / ROUGH_DIVISOR);
  held_writes_add(&admission->held, wait, command, work, node.now_ms, node.level);
  list_push_back(&admission->holding, &wait->link);
  admission->metrics->held++;
  find_bottleneck(admission);
}

/* Applies the rules in admission.h, in their order. */
static struct write_verdict judge_new_write(struct write_admission *admission, struct bytes command,
                                            const struct raft_wait *wait, bool changes_tokens) {
  enum status status = intake_admit(admission->intake);
  if (status == STATUS_OK && command.len > COMMAND_BYTES_MAX) status = STATUS_TOO_LARGE;
  if (status == STATUS_OK) status = check_level(admission, command);
  if (status == STATUS_OK && !has_space(admission, command)) status = STATUS_OVERLOADED;
  if (status != STATUS_OK) return (struct write_verdict){WRITE_REFUSE, status};
  if (changes_tokens) return (struct write_verdict){.action = WRITE_ADMIT};
  if (must_hold(admission, command, wait)) return (struct write_verdict){.action = WRITE_WAIT};
  return check_effect(admission, command);
}

enum status write_admission_propose(struct write_admission *admission, struct bytes command, struct raft_wait *wait) {
  CHECK(command.len > 0 && command.len <= UINT32_MAX);
  const bool changes_tokens = command_is_tokens(command);
  const struct write_verdict verdict = judge_new_write(admission, command, wait, changes_tokens);
  if (verdict.action == WRITE_REFUSE) {
    writer_count_refused(admission->metrics, verdict.refusal, 1);
    return verdict.refusal;
  }
  if (changes_tokens) refuse_revoked(admission, command); /* no write of a revoked secret may follow in the log */
  if (verdict.action == WRITE_WAIT)
    hold(admission, command, wait);
  else
    write_queue_add(admission->queue, command, wait);
  intake_begin_write(admission->intake, wait);
  admission->metrics->accepted++;
  return STATUS_OK;
}

/* ---- releasing held writes ---- */

/* Returns the held write to release next: the first in the fair order, or the oldest if that first one is large and the
 * links are the bottleneck. Either way, the writes of each origin stay in order. */
static const struct held_write *next_held(const struct write_admission *admission) {
  const struct held_write *fairest = held_writes_first(&admission->held);
  if (!admission->links_are_bottleneck || fairest->command_bytes <= LINK_SMALL_WRITE_BYTES) return fairest;
  return raft_wait_of(admission->holding.next)->held;
}

/* Returns whether a held write is refused, because the links would not deliver it in time. */
static bool is_too_late(struct write_admission *admission, const struct held_write *write) {
  if (!admission->links_are_bottleneck || write->command_bytes <= LINK_SMALL_WRITE_BYTES) return false;
  const struct link_write waiting = {.bytes = write->command_bytes,
                                     .ahead_bytes = admission->queue->entries.len + write->command_bytes,
                                     .behind_bytes = admission->held.bytes - write->command_bytes,
                                     .since_ms = write->since_ms,
                                     .timeout_ms = write->wait->deadline_ms - write->since_ms};
  return links_refuse(admission->intake->links, waiting);
}

bool write_admission_can_release(const struct write_admission *admission) {
  if (!list_empty(&admission->refused)) return true;
  if (admission->held.count == 0) return false;
  if (admission->awaits_results && (has_writes_ahead(admission) || room_awaits_reports(admission->room))) return false;
  return takes_work(admission, PENDING_WORK_MAX) && links_take(admission, next_held(admission)->command_bytes);
}

void write_admission_release(struct write_admission *admission) {
  if (admission->held.count == 0) return;
  find_bottleneck(admission);
  const enum status status = intake_admit(admission->intake); /* STATUS_OVERLOADED applies only to new writes */
  if (status != STATUS_OK && status != STATUS_OVERLOADED) refuse_held(admission, status);
  const uint64_t slice_end_us = intake_clock_us(admission->intake) + RELEASE_SLICE_US;
  for (bool is_first = true; write_admission_can_release(admission); is_first = false) {
    if (!is_first && intake_clock_us(admission->intake) >= slice_end_us) return;
    if (!list_empty(&admission->refused)) {
      end_held(admission, raft_wait_of(admission->refused.next), admission->refusal);
      continue;
    }
    const struct held_write *first = next_held(admission);
    struct raft_wait *wait = first->wait;
    struct bytes command = bytes_make(first->command, first->command_bytes);
    const struct write_verdict too_late = {WRITE_REFUSE, STATUS_OVERLOADED};
    const struct write_verdict verdict = is_too_late(admission, first) ? too_late : check_effect(admission, command);
    if (verdict.action == WRITE_WAIT) return;
    if (verdict.action == WRITE_REFUSE) {
      end_held(admission, wait, verdict.refusal);
      continue;
    }
    list_remove(&wait->link);
    write_queue_add(admission->queue, command, wait);
    held_writes_remove(&admission->held, wait);
    find_bottleneck(admission);
    if (wait->released != NULL) wait->released(wait);
    const bool is_whole_batch = admission->queue->large_bytes > links_batch_bytes(admission->intake->links);
    if (admission->links_are_bottleneck && is_whole_batch) return;
  }
}
