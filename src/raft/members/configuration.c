#include "raft/members/configuration.h"

#include <string.h>

#include "base/check.h"
#include "raft/health/damage.h"

bool configuration_is_founded(const struct raft_context *context) {
  struct log_store *log = context->storage->log;
  return context->snapshot.index > 0 || log->ops->last_index(log) > 1;
}

struct client_request client_request_make(struct bytes client_id, uint64_t seq, uint64_t token) {
  if (client_id.len == 0 || client_id.len > CLIENT_ID_BYTES_MAX || seq == 0) return (struct client_request){.seq = 0};
  struct client_request request = {.client_id_bytes = client_id.len, .seq = seq, .token = token};
  memcpy(request.client_id, client_id.data, client_id.len);
  return request;
}

void configuration_appended(struct configuration *configuration, uint64_t index, struct bytes encoded) {
  struct command command;
  if (index == 2) configuration->changed = true; /* the second entry completes the founding of the cluster */
  if (!command_is_members(encoded)) return;
  CHECK(command_decode(encoded, &command) == STATUS_OK); /* the command was checked before it entered the log */
  configuration->before = configuration->in_force;
  CHECK(members_decode(command.value, &configuration->in_force) == STATUS_OK);
  configuration->request = client_request_make(command.client_id, command.seq, command.token);
  configuration->index = index;
  configuration->changed = true;
}

static void note_entry(void *context, const struct log_entry *entry) {
  configuration_appended(context, entry->index, entry->command);
}

/* Reads the last two configurations. The state machine has the last applied one, and the log has the later ones. */
void configuration_reset(struct configuration *configuration) {
  struct raft_context *context = configuration->context;
  struct log_store *log = context->storage->log;
  uint64_t first = context->last_applied + 1, last = log->ops->last_members(log, first, log->ops->last_index(log));
  uint64_t indices[] = {last > first ? log->ops->last_members(log, first, last - 1) : 0, last};
  configuration->changed = true;
  configuration->before.count = 0;
  configuration->index = kvsm_members(context->sm, &configuration->in_force);
  for (size_t i = 0; i < 2; i++) {
    if (indices[i] == 0) continue;
    enum status status = log->ops->read_range(log, indices[i], indices[i], note_entry, configuration);
    if (status != STATUS_OK) damage_give_up_log(context, indices[i], indices[i], status);
  }
}

void configuration_cut(struct configuration *configuration, uint64_t index) {
  if (index <= 2) configuration->changed = true;
  if (index <= configuration->index) configuration_reset(configuration);
}

/* Returns the number of voters, and sets *last to the number of the last one. */
static uint32_t count_voters(const struct members *members, uint64_t *last) {
  uint32_t count = 0;
  for (uint8_t i = 0; i < members->count; i++) {
    if (members->list[i].role != MEMBER_VOTER) continue;
    *last = members->list[i].number;
    count++;
  }
  return count;
}

uint64_t configuration_grown_from(const struct configuration *configuration) {
  uint64_t voter = RAFT_NONE;
  bool has_grown =
      count_voters(&configuration->in_force, &voter) == 2 && count_voters(&configuration->before, &voter) == 1;
  return has_grown && configuration->index > 1 ? voter : RAFT_NONE;
}
