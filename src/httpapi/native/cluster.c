/* The routes that manage the cluster: /cluster, /cluster/members with its dry runs, /cluster/leader and /snapshot. */
#include "base/check.h"
#include "base/encoding.h"
#include "base/time_units.h"
#include "httpapi/access/access.h"
#include "httpapi/access/audit.h"
#include "httpapi/access/trust.h"
#include "httpapi/calls/backup.h"
#include "httpapi/calls/leader.h"
#include "httpapi/native/native.h"
#include "types/json.h"

#include <inttypes.h>

/* ---- GET /cluster ---- */

static const struct raft_peer_status *find_peer(const struct raft_status *raft, const char *id) {
  for (uint32_t i = 0; i < raft->peers_count; i++)
    if (strcmp(raft->peers[i].id, id) == 0) return &raft->peers[i];
  return NULL;
}

/* Appends the progress of a member. Only the leader knows the progress, so other nodes append null. Such a node
 * responds itself only if it cannot forward the request to the leader. */
static void append_progress(struct httpapi *api, const struct member *member, const struct raft_status *raft,
                            struct buffer *out) {
  const struct raft_peer_status *peer = find_peer(raft, member->at.id);
  bool is_self = strcmp(member->at.id, api->config->id) == 0;
  if (raft->peers_count == 0 && !(is_self && dkv_is_leader(api->dkv))) {
    buffer_append_text(out, ",\"match_index\":null,\"last_contact_ms\":null,\"reachable\":null");
    return;
  }
  uint64_t match_index = is_self ? raft->last_index : peer->match_index;
  uint64_t silent_ms = is_self ? 0 : peer->last_contact_ms;
  buffer_append_format(out, ",\"match_index\":%" PRIu64 ",\"last_contact_ms\":%" PRIu64 ",\"reachable\":%s",
                       match_index, silent_ms, silent_ms < api->config->election_max_ms ? "true" : "false");
  if (!is_self && peer->round_trip_us > 0)
    buffer_append_format(out, ",\"round_trip_ms\":%" PRIu64 ".%03" PRIu64, peer->round_trip_us / US_PER_MS,
                         peer->round_trip_us % US_PER_MS);
}

void route_cluster_get(struct request *request) {
  struct httpapi *api = request->api;
  const struct members *members = dkv_members(api->dkv);
  struct raft_status raft;
  struct kvsm_stats stats;
  struct leader_hint hint;
  struct buffer *out = &api->reply;
  if (leader_relay(request, NULL)) return;
  dkv_status(api->dkv, &raft, &stats);
  dkv_leader_hint(api->dkv, &hint);
  buffer_clear(out);
  buffer_append_format(out, "{\"ok\":true,\"cluster\":\"%016" PRIx64 "\",\"index\":%" PRIu64 ",\"leader_id\":",
                       dkv_cluster(api->dkv), raft.last_applied);
  json_write_string(out, bytes_of(hint.leader_id));
  buffer_append_text(out, ",\"members\":[");
  for (uint8_t i = 0; i < members->count; i++) {
    const struct member *member = &members->list[i];
    char address[ADDRESS_CHARS_MAX];
    node_address_format(&member->at, address);
    buffer_append_text(out, i == 0 ? "{\"id\":" : ",{\"id\":");
    json_write_string(out, bytes_of(member->at.id));
    buffer_append_text(out, ",\"address\":");
    json_write_string(out, bytes_of(address));
    buffer_append_format(out, ",\"role\":\"%s\",\"number\":\"%016" PRIx64 "\"", member_role_name(member->role),
                         member->number);
    uint64_t version = member->program.version;
    buffer_append_format(out, ",\"version\":\"%u.%u.%u\"", (unsigned)(version >> 32),
                         (unsigned)(version >> 16 & 0xffff), (unsigned)(version & 0xffff));
    append_progress(api, member, &raft, out);
    buffer_append_byte(out, '}');
  }
  buffer_append_text(out, "]}");
  api_write_json(api, request->exchange, 200, 0, "", buffer_view(out));
}

/* ---- changes ---- */

static void begin(struct request *request, struct member_change *change) {
  const struct body *body = request->body;
  struct apply_result refused;
  bool is_joining = request->token == NULL && change->kind == MEMBER_ADD; /* such a node needs no token */
  if ((!is_joining && !trust_admit_write(request)) || !params_read(request, PARAMS_CLIENT)) return;
  if (change->kind != MEMBER_LEAD && !change->is_dry_run) {
    change->client_id = body->client_id;
    change->token = request->token != NULL ? request->token->number : 0;
    change->seq = body->seq;
    change->fingerprint = params_admin_fingerprint(request);
  }
  struct call *call = call_begin_write(request);
  wait_begin(call->api, call->exchange, WAIT_COMMIT);
  enum status status = dkv_change_members(call->api->dkv, &call->request, change, &refused);
  if (status == STATUS_INVALID) {
    request_refuse(request, refused.err_code, "%s", refused.err_msg);
    call_end(call);
  } else {
    call_proposed(call, status, NULL);
  }
}

static bool read_role(const struct request *request, struct member_change *out) {
  const struct body *body = request->body;
  if ((body->present & BODY_BIT(BODY_ROLE)) == 0) return true;
  if (bytes_equal(body->role, bytes_of("voter")))
    out->role = MEMBER_VOTER;
  else if (bytes_equal(body->role, bytes_of("reader")))
    out->role = MEMBER_READER;
  else
    return request_refuse(request, ERR_BAD_REQUEST, "role: expected \"voter\" or \"reader\"");
  return true;
}

static bool read_address(const struct request *request, struct member_change *out) {
  const struct body *body = request->body;
  if ((body->present & BODY_BIT(BODY_ADDRESS)) == 0 || node_address_parse(body->address, &out->at)) return true;
  return request_refuse(request, ERR_BAD_REQUEST, "address: expected HOST:PORT, such as 10.0.0.4:7000 or [::1]:7000");
}

static bool set_id(const struct request *request, struct member_change *out, struct bytes id) {
  audit_set_target(request->exchange, id);
  if (!node_id_valid(id))
    return request_refuse(request, ERR_BAD_REQUEST, "id: expected 1 to 63 characters: a-z A-Z 0-9 . _ -");
  memcpy(out->at.id, id.data, id.len);
  return true;
}

static void add_member(struct request *request, bool is_dry_run) {
  struct member_change change = {.kind = MEMBER_ADD, .is_dry_run = is_dry_run};
  struct bytes id = request->body->id;
  audit_set_target(request->exchange, id);
  if (!access_check_join(request, id) || !set_id(request, &change, id) || !read_address(request, &change) ||
      !read_role(request, &change))
    return;
  /* A node with a new id is added by an entry, so the response needs no confirmed state. */
  const struct members *members = dkv_members(request->api->dkv);
  bool is_new = members_find(members, change.at.id) == NULL && members->count < MEMBERS_MAX;
  if (is_new || trust_admit_change(request)) begin(request, &change);
}

static void update_member(struct request *request, bool is_dry_run) {
  struct member_change change = {.kind = MEMBER_UPDATE, .is_dry_run = is_dry_run};
  if (!set_id(request, &change, request->params.path) || !read_address(request, &change) ||
      !read_role(request, &change))
    return;
  if (change.at.port == 0 && change.role == 0)
    request_refuse(request, ERR_BAD_REQUEST, "body: expected an address or a role");
  else
    begin(request, &change);
}

static void remove_member(struct request *request, bool is_dry_run) {
  struct member_change change = {.kind = MEMBER_REMOVE, .is_dry_run = is_dry_run};
  if (set_id(request, &change, request->params.path)) begin(request, &change);
}

void route_member_add(struct request *request) {
  add_member(request, false);
}

void route_member_update(struct request *request) {
  update_member(request, false);
}

void route_member_remove(struct request *request) {
  remove_member(request, false);
}

void route_member_try_add(struct request *request) {
  add_member(request, true);
}

void route_member_try_update(struct request *request) {
  update_member(request, true);
}

void route_member_try_remove(struct request *request) {
  remove_member(request, true);
}

/* ---- the leader and snapshots ---- */

void route_cluster_leader(struct request *request) {
  struct member_change change = {.kind = MEMBER_LEAD};
  if (set_id(request, &change, request->body->id)) begin(request, &change);
}

void route_snapshot(struct request *request) {
  struct call *call = call_begin_write(request);
  enum status status = dkv_create_snapshot(request->api->dkv);
  if (status == STATUS_OK || status == STATUS_INVALID) /* STATUS_INVALID: the newest snapshot covers all entries */
    api_write_result(call, &(struct apply_result){.ok = true, .err_msg = ""});
  else
    api_write_status(call, status, NULL);
  call_end(call);
}

void route_backup(struct request *request) {
  backup_send(request, request->params.policy, "application/x-ndjson", NULL);
}
