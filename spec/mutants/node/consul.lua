--- Bugs that break a rule of sessions, locks or blocking reads of Consul's API. ../list.lua describes the fields.

local APPLY <const> = "src/kvsm/apply/kvsm_consul.c"
local READ <const> = "src/httpapi/consul/read.c"
local RIGHTS <const> = "src/kvsm/rights.c"
local CONSUL <const> = "spec/suites/consul.lua"
local START_DELAY <const> = "if (delay_ms > 0) sessions_set_delay("
-- A client notices the early end of a session either directly, or because another client gets the lock.
local EARLY_END <const> = { "session", "two holders", "lock delay" }

return {
  {
    name = "consul-lock-is-taken-over", seen = "this project",
    bug = "a session gets a lock that another session holds",
    campaign = CONSUL, expect = { "two holders" },
    edits = { { APPLY, "session_id_is_set(entry->marks.holder) ? OUTCOME_OTHER_HOLDER : OUTCOME_OK;", "OUTCOME_OK;" } },
  },
  {
    name = "consul-session-lives-one-ttl", seen = "this project",
    bug = "a session ends after its TTL instead of twice its TTL",
    campaign = CONSUL, expect = EARLY_END,
    edits = { { APPLY, "SESSION_TTL_FACTOR * session->ttl_ms", "session->ttl_ms" } },
  },
  {
    name = "consul-renewal-at-old-time", seen = "this project",
    bug = "the TTL of a session begins at the last time in the log, which can be half a second old",
    campaign = CONSUL, expect = EARLY_END,
    edits = { { "src/types/command.c", "op_has_flag(command.op, OP_USES_TIME)",
      "command.op == OP_LEASE || command.op == OP_RENEW || command.op == OP_SESSION_DESTROY" } },
  },
  {
    name = "consul-delay-at-old-time", seen = "this project",
    bug = "the lock delay after a destroy begins at the last time in the log",
    campaign = CONSUL, expect = { "lock delay" },
    edits = { { "src/types/command.c", "op_has_flag(command.op, OP_USES_TIME)",
      "(op_has_flag(command.op, OP_USES_TIME) && command.op != OP_SESSION_DESTROY)" } },
  },
  {
    name = "consul-no-delay-after-destroy", seen = "this project",
    bug = "only an expiry starts the lock delay",
    campaign = CONSUL, expect = { "lock delay" },
    edits = { { APPLY, START_DELAY, "if (delay_ms > 0 && kind == CHANGE_EXPIRE) sessions_set_delay(" } },
  },
  {
    name = "consul-no-delay-after-expiry", seen = "this project",
    bug = "only a destroy starts the lock delay",
    campaign = CONSUL, expect = { "lock delay" },
    edits = { { APPLY, START_DELAY, "if (delay_ms > 0 && kind != CHANGE_EXPIRE) sessions_set_delay(" } },
  },
  {
    name = "consul-read-misses-change", seen = "this project",
    bug = "a blocking read of an existing key waits although the key has changed",
    campaign = CONSUL, expect = { "missed change" },
    edits = { { READ, "exists ? is_news(reader, view, versions.modified) : measures", "!exists && measures" } },
  },
  {
    name = "consul-read-misses-restore", seen = "this project",
    bug = "a blocking read waits although a restore has undone the change that its client has seen",
    spec = "spec/httpapi/consul/index_spec.lua", expect = { "a restore has undone" },
    edits = { { "src/server/restore.c", "  kvsm_restart_change_indices(sm);\n", "" } },
  },
  {
    name = "consul-read-without-keys", seen = "this project",
    bug = "a blocking read answers from an installed snapshot whose keys are not loaded yet",
    campaign = "spec/suites/reads.lua", expect = { "assertion" },
    edits = { { READ, "if (gate_enter(api->dkv, (struct gate_need){0}, &state) != GATE_OPEN) {",
      "state = &api->dkv->state;\n  if (false) {" },
      { READ, "#include <stdlib.h>", '#include "distributedkv/internal.h"\n#include <stdlib.h>' } },
  },
  {
    name = "consul-read-spins", seen = "this project",
    bug = "a blocking read with the current index of a key ends at once",
    campaign = CONSUL, expect = { "busy loop" },
    edits = { { READ, "return changed > seen ||", "return changed >= seen ||" } },
  },
  {
    name = "consul-read-spins-at-stop", seen = "this project",
    bug = "a stopping node answers each blocking read at once, without an error",
    campaign = CONSUL, expect = { "busy loop" },
    edits = { { READ, "api->stopping && !reader->has_waited", "false" } },
  },
  {
    name = "consul-index-is-applied-index", seen = "this project",
    bug = "the index of a prefix or a missing key grows with every write",
    campaign = CONSUL, expect = { "index", "busy loop" },
    edits = { { "src/kvsm/kvsm.c", "deletions_index(&view->sessions, key, is_prefix) :",
      "(deletions_index(&view->sessions, key, is_prefix), view->index) :" } },
  },
  {
    name = "consul-index-misses-deletion", seen = "this project",
    bug = "the index of a prefix or a missing key does not grow with a deletion",
    campaign = CONSUL, expect = { "index", "missed change" },
    edits = { { "src/kvsm/deletions.c", "  if (range.index == index) return;",
      "  if (range.index <= index) return;" } },
  },
  {
    name = "consul-joined-deletions-lose-index", seen = "this project",
    bug = "a joined range of deleted keys has the index of its last part, which can be older than the others",
    spec = "spec/httpapi/consul/index_spec.lua", expect = { "never misses a deletion" },
    edits = { { "src/kvsm/deletions.c", "is_joined && range->index < ranges[i - 1].index", "false" } },
  },
  {
    name = "consul-session-only-for-creator", seen = "this project",
    bug = "a token with the same grants cannot use a session",
    campaign = CONSUL, expect = { "rights" },
    edits = { { RIGHTS, "state->level < SHARED_USE_LEVEL || token == NULL", "!is_owner || token == NULL" } },
  },
  {
    name = "consul-session-for-any-writer", seen = "this project",
    bug = "a token can use a session although it may not write its keys",
    campaign = CONSUL, expect = { "rights", "session" },
    edits = { { RIGHTS, "return writes_all_keys(token, holding, key);",
      "return writes_all_keys(token, holding, key) || token_writes(token);" } },
  },
  {
    name = "txn-read-sees-later-write", seen = "this project",
    bug = "a transaction that only reads is overtaken by a later write of its connection",
    spec = "spec/httpapi/read_txn_spec.lua", expect = { "sees the earlier writes of its connection" },
    edits = { { "src/httpapi/calls/view_response.c", "HTTP_EFFECT_READ", "HTTP_EFFECT_WRITE" } },
  },
}
