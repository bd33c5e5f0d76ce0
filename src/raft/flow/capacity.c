#include "raft/flow/capacity.h"

#include "base/log.h"

enum {
  NEAR_THOUSANDTHS = 800, /* below this usage, a refusal only means that the write is too large */
  /* A full store has room again when the data has shrunk, or the limit has risen, by these shares of the limit. */
  SHRINK_SHARE = 128,
  RISE_SHARE = 32,
  /* Tools use a new client_id for each run. If their writes add nothing else, their records may exceed the limit. */
  RECORDS_SHARE = 32,
  CROWDED_LEVEL = 8 /* the first command level at which all members can decode raft_leader_report.is_crowded */
};

static const char *const resource_names[STORE_RESOURCES] = {"quota", "memory", "disk"};

static uint64_t need_of(int resource, struct data_size size) {
  if (resource == STORE_MEMORY) return 2 * size.memory_bytes + size.snapshot_bytes / 4;
  return resource == STORE_QUOTA ? size.memory_bytes : size.snapshot_bytes;
}

static uint64_t excess(uint64_t bytes, uint64_t limit) {
  return bytes > limit ? bytes - limit : 0;
}

/* ---- the limits of the members ---- */

static void set_limits(struct capacity *capacity, struct store_limits *known, const struct store_limits *limits) {
  if (memcmp(known, limits, sizeof *known) != 0) capacity->safe_bytes = 0;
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

static bool is_overfull(int resource, struct limit limit) {
  return resource == STORE_DISK && limit.bytes == STORE_DISK_OVERFULL;
}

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
    if (bytes[i] > most && raft_can_decide(core, holders)) most = bytes[i];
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

bool capacity_awaits_reports(const struct capacity *capacity) {
  const struct raft *core = &capacity->context->core;
  for (uint8_t i = 0; capacity->doubts_disk_limit && i < core->members.count; i++)
    if (core->members.list[i].role == MEMBER_VOTER && raft_is_in_contact(core, i) && core->peers[i].start == 0)
      return true;
  return false;
}

void capacity_fill(const struct capacity *capacity, struct raft_message *message) {
  if (message->type == RAFT_APPEND_REPLY && message->as.append_reply.success)
    message->as.append_reply.health.limits = capacity->own;
  if (message->type != RAFT_APPEND || capacity->context->level < CROWDED_LEVEL) return;
  int at = find_report(capacity, message->to);
  message->as.append.health.is_crowded =
      at >= 0 && capacity->reports[at].is_overfull && majority_bytes(capacity) > STORE_DISK_OVERFULL;
}

uint64_t capacity_limit(const struct capacity *capacity, int resource) {
  return lowest_limit(capacity, resource).bytes;
}

double capacity_share(const struct capacity *capacity, int resource, struct data_size size) {
  return (double)need_of(resource, size) / (double)capacity_limit(capacity, resource);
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
    if (bytes == STORE_UNLIMITED || bytes >= need_of(resource, size)) continue;
    if (!leads) return resource;
    /* The data can exceed the limit of the voters, too. A member of their size must still be able to replace one. */
    const uint64_t of_voters = capacity_limit(capacity, resource);
    if (bytes < of_voters - of_voters / RISE_SHARE) return resource;
  }
  return -1;
}

void capacity_log_lack(const char *id, int resource) {
  LOG_WARN("raft", "learner_too_small", LOG_STR("member", id), LOG_STR("limit", resource_names[resource]),
           LOG_STR("effect", "this member cannot hold the data, and does not vote; raise its limit, or delete keys"));
}

/* ---- the full store ---- */

static uint32_t thousandths_of(uint64_t used, struct limit limit) {
  return used >= limit.bytes ? STORE_USED_WHOLE : (uint32_t)(used * STORE_USED_WHOLE / limit.bytes);
}

static void become_full(struct capacity *capacity, int resource, uint64_t used, struct limit limit) {
  if (capacity->full[resource].is_full || thousandths_of(used, limit) < NEAR_THOUSANDTHS) return;
  const struct member *member = members_find_number(&capacity->context->members, limit.member);
  capacity->full[resource] = (struct fullness){true, used, limit.bytes};
  LOG_WARN("raft", "store_full", LOG_STR("limit", resource_names[resource]),
           LOG_STR("member", member != NULL ? member->at.id : ""),
           LOG_STR("effect", "writes that add data are refused; delete keys, or raise this limit"));
}

static bool has_room_again(const struct capacity *capacity, int resource) {
  const struct fullness *full = &capacity->full[resource];
  uint64_t used = need_of(resource, kvsm_data_size(capacity->context->sm));
  uint64_t limit = lowest_limit(capacity, resource).bytes, margin = full->limit_bytes / SHRINK_SHARE;
  if (excess(limit, used) <= margin) return false;
  return excess(full->used_bytes, used) > margin || excess(limit, full->limit_bytes) > full->limit_bytes / RISE_SHARE;
}

void capacity_update(struct capacity *capacity) {
  uint64_t disk_bytes = lowest_limit(capacity, STORE_DISK).bytes; /* it also changes with the contact to the voters */
  if (disk_bytes < capacity->disk_bytes) capacity->safe_bytes = 0;
  capacity->disk_bytes = disk_bytes;
  for (int resource = 0; resource < STORE_RESOURCES; resource++) {
    struct fullness *full = &capacity->full[resource];
    if (full->is_full && !raft_leads(&capacity->context->core)) full->is_full = false;
    if (!full->is_full || !has_room_again(capacity, resource)) continue;
    full->is_full = false;
    LOG_INFO("raft", "store_has_room", LOG_STR("limit", resource_names[resource]));
  }
}

uint64_t capacity_successor(struct capacity *capacity) {
  const struct raft_context *context = capacity->context;
  const struct raft *core = &context->core;
  if (!raft_leads(core) || core->config.has_fixed_leader || context->now_ms < capacity->hand_over_ms) return RAFT_NONE;
  const struct limit own = limit_of(capacity, core->config.self, STORE_DISK);
  const bool is_exhausted = capacity->own.bytes[STORE_DISK] == STORE_DISK_EXHAUSTED;
  if (!is_exhausted && thousandths_of(need_of(STORE_DISK, kvsm_data_size(context->sm)), own) < NEAR_THOUSANDTHS)
    return RAFT_NONE;
  const uint64_t bytes = majority_bytes(capacity);
  if (bytes <= STORE_DISK_OVERFULL || (!is_exhausted && own.bytes >= bytes - bytes / RISE_SHARE)) return RAFT_NONE;
  int best = -1;
  for (uint8_t i = 0; i < core->members.count; i++) {
    const struct raft_peer *peer = &core->peers[i];
    if (core->members.list[i].role != MEMBER_VOTER || reliable_bytes(capacity, i) < bytes || peer->is_unfit) continue;
    if (best < 0 || peer->match_index > core->peers[best].match_index) best = i;
  }
  if (best < 0) return RAFT_NONE;
  capacity->hand_over_ms = context->now_ms + raft_timeouts_ms(&context->core, CROWDED_TIMEOUTS);
  LOG_WARN("raft", "disk_crowded", LOG_STR("effect", "this node transfers its leadership, if it can"));
  return core->members.list[best].number;
}

/* Returns the member whose log has no space, if this stops the writes at this node; otherwise RAFT_NONE. */
static uint64_t member_without_space(const struct raft *core) {
  if (core->disk_full) return core->config.self;
  for (uint8_t i = 0; i < core->members.count && raft_leads(core) && !raft_has_space(core); i++)
    if (core->members.list[i].role == MEMBER_VOTER && core->peers[i].disk_full) return core->members.list[i].number;
  return RAFT_NONE;
}

void capacity_fill_status(const struct capacity *capacity, struct raft_status *out) {
  const struct raft *core = &capacity->context->core;
  const struct data_size size = kvsm_data_size(capacity->context->sm);
  double highest = 0;
  out->store = (struct store_usage){0, resource_names[STORE_MEMORY], core->config.self, 0};
  for (int resource = 0; resource < STORE_RESOURCES; resource++) {
    struct limit limit = lowest_limit(capacity, resource);
    uint64_t used = capacity->full[resource].is_full ? limit.bytes : need_of(resource, size);
    out->limits[resource] =
        (struct store_usage){thousandths_of(used, limit), resource_names[resource], limit.member, limit.bytes};
    double ratio = (double)used / (double)limit.bytes;
    if (limit.bytes == UINT64_MAX) out->limits[resource] = (struct store_usage){0};
    if (limit.bytes == UINT64_MAX || ratio < highest) continue;
    highest = ratio;
    out->store = out->limits[resource];
  }
  const uint64_t member = member_without_space(core);
  struct store_usage *disk = &out->limits[STORE_DISK];
  if (member != RAFT_NONE)
    *disk = (struct store_usage){STORE_USED_WHOLE, resource_names[STORE_DISK], member, STORE_DISK_EXHAUSTED};
  else if (disk->thousandths < STORE_USED_WHOLE && capacity->own.bytes[STORE_DISK] == STORE_DISK_EXHAUSTED)
    *disk =
        (struct store_usage){STORE_USED_WHOLE - 1, resource_names[STORE_DISK], core->config.self, STORE_DISK_EXHAUSTED};
  if (disk->thousandths > out->store.thousandths) out->store = *disk;
}

/* ---- judging a write ---- */

static uint64_t worst_need(int resource, uint64_t entry_bytes) {
  return entry_bytes * need_of(resource, (struct data_size){GROWTH_FACTOR_MAX, GROWTH_FACTOR_MAX});
}

static uint64_t room_of(const struct capacity *capacity, int resource, struct data_size size) {
  return capacity->full[resource].is_full ? 0 : excess(lowest_limit(capacity, resource).bytes, need_of(resource, size));
}

/* Judges a command by one resource, with the results of capacity_admit. `ahead_bytes` is the size of the entries
 * that are applied before the command. */
static enum status judge(struct capacity *capacity, int resource, struct data_size size, const struct growth *growth,
                         uint64_t ahead_bytes) {
  const struct fullness *full = &capacity->full[resource];
  const struct limit limit = lowest_limit(capacity, resource);
  const uint64_t used = need_of(resource, size), next = need_of(resource, growth->next),
                 most = need_of(resource, growth->most), record = need_of(resource, growth->record);
  capacity->doubts_disk_limit = resource == STORE_DISK && next + record > excess(limit.bytes, used);
  if (capacity_awaits_reports(capacity)) return STATUS_OVERLOADED;
  if (used >= limit.bytes) become_full(capacity, resource, used, limit);
  const uint64_t room = room_of(capacity, resource, size);
  bool fits = next + record <= room;
  if (next == 0) {
    uint64_t base = full->is_full && full->used_bytes > limit.bytes ? full->used_bytes : limit.bytes;
    fits = record == 0 || growth->is_upkeep || excess(used, base) <= base / RECORDS_SHARE;
    if (is_overfull(resource, limit) && growth->writes_keys && !growth->is_upkeep) fits = false;
  }
  const bool cannot_grow = most == 0 && !(capacity->has_move_ahead && growth->writes_keys);
  if (fits && most > room && growth->writes_keys && ahead_bytes == 0) capacity->has_move_ahead = true;
  if (fits && (ahead_bytes == 0 || cannot_grow || worst_need(resource, ahead_bytes) + most + record <= room))
    return STATUS_OK;
  if (ahead_bytes > 0 && (fits || !full->is_full)) return STATUS_OVERLOADED;
  become_full(capacity, resource, used, limit);
  return resource == STORE_DISK ? STATUS_DISK_FULL : STATUS_STORE_FULL;
}

static bool take_safe_bytes(struct capacity *capacity, struct bytes command) {
  const uint64_t bytes = LOG_ENTRY_HEAD_BYTES + command.len;
  bool is_safe = bytes <= capacity->safe_bytes;
  capacity->safe_bytes = excess(capacity->safe_bytes, bytes);
  return is_safe;
}

enum status capacity_admit(struct capacity *capacity, struct bytes command, struct writes_ahead ahead) {
  const struct raft_context *context = capacity->context;
  const struct raft *core = &context->core;
  bool is_current = capacity->safe_term == core->hard_state.term && capacity->safe_members_index == core->members.index;
  if (is_current && take_safe_bytes(capacity, command)) return STATUS_OK;

  struct log_store *log = context->storage->log;
  const struct data_size size = kvsm_data_size(context->sm);
  uint64_t ahead_bytes = 0, safe_bytes = UINT64_MAX;
  if (ahead.exist) ahead_bytes = ahead.queued_bytes + log->ops->bytes(log, context->last_applied + 1, core->last_index);
  for (int resource = 0; resource < STORE_RESOURCES; resource++) {
    uint64_t bytes = room_of(capacity, resource, size) / worst_need(resource, 1);
    if (bytes < safe_bytes) safe_bytes = bytes;
  }
  capacity->safe_bytes = excess(safe_bytes, ahead_bytes);
  capacity->safe_term = core->hard_state.term;
  capacity->safe_members_index = core->members.index;
  if (take_safe_bytes(capacity, command)) return STATUS_OK;

  /* The state of a new leader can lack acknowledged writes and deletions. */
  if (context->last_applied < core->term_first_index) return STATUS_OVERLOADED;
  const struct growth growth = kvsm_command_growth(context->sm, command);
  if (ahead_bytes == 0) capacity->has_move_ahead = false;
  enum status result = STATUS_OK;
  for (int resource = 0; resource < STORE_RESOURCES; resource++) {
    enum status status = judge(capacity, resource, size, &growth, ahead_bytes);
    if (status != STATUS_OK && status != STATUS_OVERLOADED) return status;
    if (status != STATUS_OK) result = status;
  }
  return result;
}
