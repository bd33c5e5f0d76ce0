#include "httpapi/etcd/queue.h"

#include "httpapi/calls/view_response.h"

struct api_error queue_error(enum err_code code, const char *text) {
  if (code == ERR_LEASE_NOT_FOUND)
    return (struct api_error){.code = ERR_OF_QUEUE, .text = ETCD_TEXT "requested lease not found"};
  return (struct api_error){.code = code, .text = text};
}

void queue_append_prefix(const struct request *request, struct buffer *out) {
  struct pb_fields fields;
  etcd_read(request, &fields);
  buffer_append_bytes(out, pb_bytes(&fields, F_ELECTION_NAME)); /* all requests have the same number for it */
  buffer_append_byte(out, '/');
}

bool queue_search_step(struct queue_search *search, struct httpapi *api, struct gate_state *state, struct bytes prefix,
                       uint64_t before) {
  struct kvsm_view *view = gate_take_view(state);
  struct kvsm_scan scan;
  struct entry entry = {0};
  if (!search->is_running) search->created = 0;
  kvsm_scan_begin(&scan, view, prefix, buffer_view(&search->passed), 1 + API_STEP_BYTES / VIEW_KEY_WORK_BYTES,
                  API_STEP_BYTES);
  scan.keys_only = true;
  while (kvsm_scan_next(&scan, &entry.key, &entry.value, &entry.versions)) {
    uint64_t created = entry.versions.created;
    bool is_better = before == QUEUE_FIRST ? search->created == 0 || created < search->created
                                           : created < before && created > search->created;
    if (!is_better) continue;
    search->created = created;
    buffer_clear(&search->found);
    buffer_append_bytes(&search->found, entry.key);
  }
  search->is_running = scan.more;
  buffer_clear(&search->passed);
  if (search->is_running) buffer_append_bytes(&search->passed, entry.key);
  gate_release_view(api->dkv, view);
  return !search->is_running;
}

void queue_search_deinit(struct queue_search *search) {
  buffer_deinit(&search->passed);
  buffer_deinit(&search->found);
}

struct key_versions queue_versions(struct httpapi *api, struct gate_state *state, struct bytes key) {
  struct key_versions versions;
  return gate_get(state, key, 0, &api->value, &versions) ? versions : (struct key_versions){0};
}

struct api_error queue_check_wait(struct httpapi *api, const struct access_pass *pass) {
  if (!access_is_valid(api, pass)) return (struct api_error){.code = ERR_UNAUTHORIZED, .text = API_UNKNOWN_TOKEN};
  if (api->stopping) return (struct api_error){.code = ERR_NOT_READY, .text = ETCD_TEXT "server stopped"};
  if (api->contact == STATUS_REMOVED)
    return (struct api_error){.code = ERR_REMOVED, .text = "this node was removed from the cluster; use a member"};
  return (struct api_error){.code = ERR_NONE};
}
