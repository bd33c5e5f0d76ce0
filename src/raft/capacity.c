#include "raft/capacity.h"

#include "base/log.h"

enum {
  NEAR_THOUSANDTHS = 800, /* below this usage, a refusal only means that the write is too large */
  /* A full store has room again when the data has shrunk, or the limit has risen, by these shares of the limit. */
  SHRINK_SHARE = 128,
  RISE_SHARE = 32,
  /* Tools use a new client_id for each run. If their writes add nothing else, their records may exceed the limit. */
  RECORDS_SHARE = 32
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

void capacity_fill(const struct capacity *capacity, struct raft_message *message) {
  if (message->type == RAFT_APPEND_REPLY && message->as.append_reply.success)
    message->as.append_reply.limits = capacity->own;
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
  if (at >= 0) set_limits(capacity, &capacity->reports[at].limits, &message->as.append_reply.limits);
}

struct limit {
  uint64_t bytes; /* UINT64_MAX: none */
  uint64_t member;
};

static bool is_overfull(int resource, struct limit limit) {
  return resource == STORE_DISK && limit.bytes == STORE_DISK_OVERFULL;
}

static struct limit limit_of(const struct capacity *capacity, uint64_t member, int resource) {
  int at = find_report(capacity, member);
  uint64_t bytes = at >= 0 ? capacity->reports[at].limits.bytes[resource] : STORE_UNLIMITED;
  if (member == capacity->context->options.number) bytes = capacity->own.bytes[resource];
  if (resource == STORE_DISK && bytes == STORE_DISK_EXHAUSTED) bytes = STORE_UNLIMITED;
  return (struct limit){bytes == STORE_UNLIMITED ? UINT64_MAX : bytes, member};
}

static struct limit lowest_limit(const struct capacity *capacity, int resource) {
  const struct raft_context *context = capacity->context;
  if (!raft_leads(&context->core)) return limit_of(capacity, context->options.number, resource);
  struct limit lowest = {UINT64_MAX, context->options.number}, overfull = lowest;
  uint32_t voters = 0, with_room = 0;
  for (uint8_t i = 0; i < context->members.count; i++) {
    if (context->members.list[i].role != MEMBER_VOTER) continue;
    struct limit limit = limit_of(capacity, context->members.list[i].number, resource);
    voters++;
    if (is_overfull(resource, limit)) {
      overfull = limit;
    } else {
      with_room++;
      if (limit.bytes < lowest.bytes) lowest = limit;
    }
  }
  return with_room > voters / 2 ? lowest : overfull;
}

double capacity_share(const struct capacity *capacity, int resource, struct data_size size) {
  return (double)need_of(resource, size) / (double)lowest_limit(capacity, resource).bytes;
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
  for (int resource = 0; resource < STORE_RESOURCES; resource++) {
    struct fullness *full = &capacity->full[resource];
    if (full->is_full && !raft_leads(&capacity->context->core)) full->is_full = false;
    if (!full->is_full || !has_room_again(capacity, resource)) continue;
    full->is_full = false;
    LOG_INFO("raft", "store_has_room", LOG_STR("limit", resource_names[resource]));
  }
}

struct store_usage capacity_usage(const struct capacity *capacity) {
  const struct data_size size = kvsm_data_size(capacity->context->sm);
  struct store_usage usage = {0, resource_names[STORE_MEMORY], capacity->context->options.number};
  double highest = 0;
  for (int resource = 0; resource < STORE_RESOURCES; resource++) {
    struct limit limit = lowest_limit(capacity, resource);
    uint64_t used = capacity->full[resource].is_full ? limit.bytes : need_of(resource, size);
    double ratio = (double)used / (double)limit.bytes;
    if (limit.bytes == UINT64_MAX || ratio < highest) continue;
    highest = ratio;
    usage = (struct store_usage){thousandths_of(used, limit), resource_names[resource], limit.member};
  }
  const struct raft *core = &capacity->context->core;
  bool lacks_space = raft_leads(core) ? !raft_has_space(core) : core->disk_full;
  if (usage.thousandths < STORE_USED_WHOLE && (lacks_space || capacity->own.bytes[STORE_DISK] == STORE_DISK_EXHAUSTED))
    usage =
        (struct store_usage){STORE_USED_WHOLE - (lacks_space ? 0 : 1), resource_names[STORE_DISK], core->config.self};
  return usage;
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
