#include "raft/base/context.h"

#include <stdarg.h>
#include <stdio.h>

#include "base/log.h"

const struct raft_output *raft_context_step(struct raft_context *context, struct raft_event event) {
  return context->step(context, &event, bytes_make(NULL, 0), NULL);
}

static uint64_t append_own(struct raft_context *context, struct raft_event event, struct bytes entries) {
  const struct raft_output *out = context->step(context, &event, entries, NULL);
  return out->accepted ? out->append_index : 0;
}

uint64_t raft_context_propose(struct raft_context *context, uint32_t count, struct bytes entries) {
  return append_own(context, (struct raft_event){.type = RAFT_EVENT_PROPOSE, .count = count}, entries);
}

uint64_t raft_context_write(struct raft_context *context, const struct command *command,
                            const struct raft_members *members) {
  struct raft_event event = {.type = RAFT_EVENT_PROPOSE, .count = 1};
  if (members != NULL) event = (struct raft_event){.type = RAFT_EVENT_CHANGE, .members = members};
  struct buffer encoded = {0}, entry = {0};
  command_encode(command, &encoded);
  log_entry_encode(&entry, 0, buffer_view(&encoded));
  uint64_t index = append_own(context, event, buffer_view(&entry));
  buffer_deinit(&encoded);
  buffer_deinit(&entry);
  return index;
}

struct raft_message raft_context_message(const struct raft_context *context, enum raft_message_type type, uint64_t to) {
  const struct raft_members *members = &context->core.members;
  return (struct raft_message){.type = type,
                               .from = context->options.number,
                               .to = to,
                               .cluster = members->is_founded ? members->cluster : 0,
                               .start = context->options.start,
                               .term = context->core.hard_state.term};
}

void raft_context_reply(const struct raft_context *context, void *token, const struct raft_message *message) {
  const struct member *to = message != NULL ? members_find_number(&context->members, message->to) : NULL;
  if (token == NULL) return;
  context->transport->ops->reply(context->transport, to != NULL ? raft_context_address(context, to) : NULL, token,
                                 message);
}

void raft_context_fail(struct raft_context *context) {
  if (context->failed) return;
  context->failed = true;
  if (context->refused.text[0] != '\0') return; /* logged already */
  LOG_ERROR("raft", "storage_failed",
            LOG_STR("effect", "this node accepts and acknowledges nothing until it restarts"));
}

void raft_context_refuse(struct raft_context *context, const char *format, ...) {
  if (context->failed) return;
  va_list arguments;
  va_start(arguments, format);
  vsnprintf(context->refused.text, sizeof context->refused.text, format, arguments);
  va_end(arguments);
  LOG_ERROR("raft", "directory_refused", LOG_STR("why", context->refused.text));
  raft_context_fail(context);
}

uint64_t raft_context_first_sent(const struct raft_context *context) {
  struct log_store *log = context->storage->log;
  const uint64_t first = log->ops->first_index(log);
  return first > context->long_tail_until ? first : context->long_tail_until + 1;
}

uint64_t raft_context_log_bytes(const struct raft_context *context, uint64_t first, uint64_t last) {
  struct log_store *log = context->storage->log;
  uint64_t lowest = log->ops->first_index(log);
  return log->ops->bytes(log, first < lowest ? lowest : first, last);
}

static void encode_visited(void *context, const struct log_entry *entry) {
  log_entry_encode(context, entry->term, entry->command);
}

enum status raft_context_read_entries(struct raft_context *context, uint64_t first, uint64_t last, struct buffer *out) {
  struct log_store *log = context->storage->log;
  return log->ops->read_range(log, first, last, encode_visited, out);
}

enum status raft_context_decode(const struct raft_context *context, struct bytes encoded, struct command *out,
                                char why[COMMAND_REASON_MAX]) {
  uint64_t level = context->options.program.level;
  enum status status = command_decode(encoded, out);
  if (status == STATUS_OK && command_level(encoded) > level) status = STATUS_UNSUPPORTED;
  if (status == STATUS_UNSUPPORTED) command_explain_unsupported(encoded, level, why);
  return status;
}

uint64_t raft_context_clock_us(const struct raft_context *context) {
  return context->options.clock_us != NULL ? context->options.clock_us(context->options.clock_context) : 0;
}

void raft_context_add_duration(const struct raft_context *context, struct histogram *histogram, uint64_t since_us) {
  if (context->options.clock_us != NULL) histogram_add(histogram, raft_context_clock_us(context) - since_us);
}

void raft_context_begin_slice(struct raft_context *context) {
  context->slice_end_us = raft_context_clock_us(context) + NODE_SLICE_US;
}

bool raft_context_slice_is_over(const struct raft_context *context) {
  return raft_context_clock_us(context) >= context->slice_end_us;
}
