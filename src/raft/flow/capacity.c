#include "raft/flow/capacity.h"

#include "base/log.h"
#include "kvsm/growth.h"
#include "raft/base/context.h"

/* ---- the limits of the members ---- */

static void set_limits(struct capacity *capacity, struct store_limits *known, const struct store_limits *limits) {
  if (memcmp(known, limits, sizeof *known) != 0) capacity->version++;
  *known = *limits;
}

void capacity_set_own(struct capacity *capacity, struct store_limits limits) {
  set_limits(capacity, &capacity->own, &limits);
}

static int find_report(const struct capacity *capacity, uint64_t member) {
  for (int i = 0; i < MEMBERS_MAX; i++)
    if (capacity->reports[i].member == member) return i;
  return -1;
}

void capacity_receive(struct capacity *capacity, const struct raft_message *message) {
  const struct members *members = &capacity->context->members;
  if (message->type != RAFT_APPEND_REPLY || !message->as.append_reply.success) return;
  int at = find_report(capacity, message->from);
  for (int i = 0; at < 0 && i < MEMBERS_MAX; i++) {
    if (members_find_number(members, capacity->reports[i].member) != NULL) continue;
    capacity->reports[i] = (struct capacity_report){.member = message->from};
    at = i;
  }
  if (at < 0) return;
  struct capacity_report *report = &capacity->reports[at];
  set_limits(capacity, &report->limits, &message->as.append_reply.health.limits);
  report->term = message->term;
  if (report->limits.bytes[STORE_DISK] != STORE_DISK_EXHAUSTED)
    report->is_overfull = report->limits.bytes[STORE_DISK] == STORE_DISK_OVERFULL;
}

struct limit {
  uint64_t bytes; /* UINT64_MAX: none */
  uint64_t member;
};

static uint64_t reported_bytes(const struct capacity *capacity, uint64_t member, int resource) {
  if (member == capacity->context->options.number) return capacity->own.bytes[resource];
  int at = find_report(capacity, member);
  return at >= 0 ? capacity->reports[at].limits.bytes[resource] : STORE_UNLIMITED;
}

static struct limit limit_of(const struct capacity *capacity, uint64_t member, int resource) {
  uint64_t bytes = reported_bytes(capacity, member, resource);
  if (resource == STORE_DISK && bytes == STORE_DISK_EXHAUSTED) bytes = STORE_UNLIMITED;
  return (struct limit){bytes == STORE_UNLIMITED ? UINT64_MAX : bytes, member};
}

/* Returns how much data the cluster can rely on the disk of members.list[position] to take; 0: it takes no entries now,
 * or soon will not. */
static uint64_t reliable_bytes(const struct capacity *capacity, uint8_t position) {
  const struct raft *core = &capacity->context->core;
  const struct raft_peer *peer = &core->peers[position];
  uint64_t member = core->members.list[position].number;
  int at = find_report(capacity, member);
  bool takes_entries = at >= 0 && capacity->reports[at].term == core->hard_state.term &&
                       raft_is_in_contact(core, position) && !peer->disk_full && peer->state != RAFT_PEER_SNAPSHOT;
  if (member == core->config.self) takes_entries = !core->disk_full;
  if (!takes_entries || reported_bytes(capacity, member, STORE_DISK) == STORE_DISK_EXHAUSTED) return 0;
  return limit_of(capacity, member, STORE_DISK).bytes;
}

/* Returns the most data that the disks of a majority can be relied on to take; 0: there is no such majority. */
static uint64_t majority_bytes(const struct capacity *capacity) {
  const struct raft *core = &capacity->context->core;
  uint64_t bytes[MEMBERS_MAX], most = 0;
  for (uint8_t i = 0; i < core->members.count; i++)
    bytes[i] = reliable_bytes(capacity, i);
  for (uint8_t i = 0; i < core->members.count; i++) {
    uint64_t holders = 0;
    for (uint8_t j = 0; j < core->members.count; j++)
      holders |= (uint64_t)(bytes[j] >= bytes[i]) << j;
    if (bytes[i] > most && raft_is_quorum(core, holders)) most = bytes[i];
  }
  return most;
}

/* Returns the lowest limit of the voters that count. All count for memory and quotas, because no node survives beyond
 * them. A disk counts if commits need it, as they do that of a fixed leader. */
static struct limit lowest_limit(const struct capacity *capacity, int resource) {
  const struct raft *core = &capacity->context->core;
  if (!raft_leads(core)) return limit_of(capacity, core->config.self, resource);
  struct limit lowest = {UINT64_MAX, core->config.self};
  const uint64_t least_bytes = resource == STORE_DISK ? majority_bytes(capacity) : 0;
  for (uint8_t i = 0; i < core->members.count; i++) {
    if (core->members.list[i].role != MEMBER_VOTER) continue;
    struct limit limit = limit_of(capacity, core->members.list[i].number, resource);
    bool counts = resource != STORE_DISK || (limit.member == core->config.self && core->config.has_fixed_leader) ||
                  ((limit.member == core->config.self || raft_is_in_contact(core, i)) &&
                   reliable_bytes(capacity, i) >= least_bytes);
    if (counts && limit.bytes < lowest.bytes) lowest = limit;
  }
  return lowest;
}

bool capacity_lacks_reports(const struct capacity *capacity) {
  const struct raft *core = &capacity->context->core;
  for (uint8_t i = 0; i < core->members.count; i++)
    if (core->members.list[i].role == MEMBER_VOTER && raft_is_in_contact(core, i) && core->peers[i].start == 0)
      return true;
  return false;
}

void capacity_fill(const struct capacity *capacity, struct raft_message *message) {
  if (message->type == RAFT_APPEND_REPLY && message->as.append_reply.success)
    message->as.append_reply.health.limits = capacity->own;
  if (message->type != RAFT_APPEND) return;
  int at = find_report(capacity, message->to);
  message->as.append.health.is_crowded =
      at >= 0 && capacity->reports[at].is_overfull && majority_bytes(capacity) > STORE_DISK_OVERFULL;
}

uint64_t capacity_limit(const struct capacity *capacity, int resource) {
  return lowest_limit(capacity, resource).bytes;
}

const char *capacity_limiting_member(const struct capacity *capacity, int resource) {
  const uint64_t number = lowest_limit(capacity, resource).member;
  const struct member *member = members_find_number(&capacity->context->members, number);
  return member != NULL ? member->at.id : "";
}

void capacity_update(struct capacity *capacity, uint64_t arrived_bytes) {
  uint64_t disk_bytes = lowest_limit(capacity, STORE_DISK).bytes; /* it also changes with the contact to the voters */
  if (disk_bytes < capacity->disk_bytes) capacity->version++;
  capacity->disk_bytes = disk_bytes;
  capacity->arrived_bytes = arrived_bytes;
}

uint64_t capacity_version(struct capacity *capacity) {
  const struct raft *core = &capacity->context->core;
  if (capacity->term != core->hard_state.term || capacity->members_index != core->members.index) capacity->version++;
  capacity->term = core->hard_state.term;
  capacity->members_index = core->members.index;
  return capacity->version;
}

/* ---- learners ---- */

bool capacity_can_judge(const struct capacity *capacity, uint64_t member) {
  const struct raft *core = &capacity->context->core;
  int at = find_report(capacity, member);
  return at >= 0 && capacity->reports[at].term == core->hard_state.term &&
         capacity->context->last_applied >= core->term_first_index;
}

int capacity_lack(const struct capacity *capacity, uint64_t member) {
  const bool leads = raft_leads(&capacity->context->core);
  struct data_size size = kvsm_data_size(capacity->context->sm);
  /* A node that is far too small must say so before the kernel ends it. Data needs at least about half as much memory
   * as its snapshot has bytes. */
  if (!leads && capacity->arrived_bytes > size.snapshot_bytes)
    size = (struct data_size){.memory_bytes = capacity->arrived_bytes / 2, .snapshot_bytes = capacity->arrived_bytes};
  for (int resource = 0; resource < STORE_RESOURCES; resource++) {
    const uint64_t bytes = reported_bytes(capacity, member, resource);
    if (bytes == STORE_UNLIMITED || bytes >= store_need(resource, size)) continue;
    if (!leads) return resource;
    /* The data can exceed the limit of the voters, too. A member of their size must still be able to replace one. */
    const uint64_t of_voters = capacity_limit(capacity, resource);
    if (bytes < of_voters - of_voters / STORE_SAME_LIMIT_SHARE) return resource;
  }
  return -1;
}

void capacity_log_lack(const char *id, int resource) {
  LOG_WARN("raft", "learner_too_small", LOG_STR("member", id), LOG_STR("limit", store_resource_name(resource)),
           LOG_STR("effect", "this member cannot hold the data, and does not vote; raise its limit, or delete keys"));
}

/* ---- a leader whose disk is too small ---- */

/* Returns the voter to which this leader should hand over now; or RAFT_NONE. */
static uint64_t find_successor(const struct capacity *capacity) {
  const struct raft_context *context = capacity->context;
  const struct raft *core = &context->core;
  if (!raft_leads(core) || core->config.has_fixed_leader || context->now_ms < capacity->hand_over_ms) return RAFT_NONE;
  const struct limit own = limit_of(capacity, core->config.self, STORE_DISK);
  const bool is_exhausted = capacity->own.bytes[STORE_DISK] == STORE_DISK_EXHAUSTED;
  if (!is_exhausted &&
      store_thousandths(store_need(STORE_DISK, kvsm_data_size(context->sm)), own.bytes) < STORE_USED_NEAR)
    return RAFT_NONE;
  const uint64_t bytes = majority_bytes(capacity);
  if (bytes <= STORE_DISK_OVERFULL || (!is_exhausted && own.bytes >= bytes - bytes / STORE_SAME_LIMIT_SHARE))
    return RAFT_NONE;
  int best = -1;
  for (uint8_t i = 0; i < core->members.count; i++) {
    const struct raft_peer *peer = &core->peers[i];
    if (core->members.list[i].role != MEMBER_VOTER || reliable_bytes(capacity, i) < bytes || peer->is_unfit) continue;
    if (best < 0 || peer->match_index > core->peers[best].match_index) best = i;
  }
  if (best < 0) return RAFT_NONE;
  return core->members.list[best].number;
}

void capacity_hand_over(struct capacity *capacity) {
  struct raft_context *context = capacity->context;
  const uint64_t successor = find_successor(capacity);
  if (successor == RAFT_NONE) return;
  capacity->hand_over_ms = context->now_ms + raft_timeouts_ms(&context->core, CROWDED_TIMEOUTS);
  LOG_WARN("raft", "disk_crowded", LOG_STR("effect", "this node transfers its leadership, if it can"));
  raft_context_step(
      context, (struct raft_event){.type = RAFT_EVENT_TRANSFER, .peer = successor, .reason = RAFT_LOSS_DISK_CROWDED});
}

/* ---- the status ---- */

/* Returns the member whose log has no space, if this stops the writes at this node; otherwise RAFT_NONE. */
static uint64_t member_without_space(const struct raft *core) {
  if (core->disk_full) return core->config.self;
  for (uint8_t i = 0; i < core->members.count && raft_leads(core) && !raft_has_space(core); i++)
    if (core->members.list[i].role == MEMBER_VOTER && core->peers[i].disk_full) return core->members.list[i].number;
  return RAFT_NONE;
}

void capacity_fill_status(const struct capacity *capacity, const bool is_full[STORE_RESOURCES],
                          struct raft_status *out) {
  const struct raft *core = &capacity->context->core;
  const struct data_size size = kvsm_data_size(capacity->context->sm);
  double highest = 0;
  out->store = (struct store_usage){0, store_resource_name(STORE_MEMORY), core->config.self, 0};
  for (int resource = 0; resource < STORE_RESOURCES; resource++) {
    struct limit limit = lowest_limit(capacity, resource);
    uint64_t used = is_full[resource] ? limit.bytes : store_need(resource, size);
    out->limits[resource] = (struct store_usage){store_thousandths(used, limit.bytes), store_resource_name(resource),
                                                 limit.member, limit.bytes};
    double ratio = (double)used / (double)limit.bytes;
    if (limit.bytes == UINT64_MAX) out->limits[resource] = (struct store_usage){0};
    if (limit.bytes == UINT64_MAX || ratio < highest) continue;
    highest = ratio;
    out->store = out->limits[resource];
  }
  const uint64_t member = member_without_space(core);
  struct store_usage *disk = &out->limits[STORE_DISK];
  if (member != RAFT_NONE)
    *disk = (struct store_usage){STORE_USED_WHOLE, store_resource_name(STORE_DISK), member, STORE_DISK_EXHAUSTED};
  else if (disk->thousandths < STORE_USED_WHOLE && capacity->own.bytes[STORE_DISK] == STORE_DISK_EXHAUSTED)
    *disk = (struct store_usage){STORE_USED_WHOLE - 1, store_resource_name(STORE_DISK), core->config.self,
                                 STORE_DISK_EXHAUSTED};
  if (disk->thousandths > out->store.thousandths) out->store = *disk;
}
