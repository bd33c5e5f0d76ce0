--- Bugs that let two clusters serve in place of one. ../list.lua describes the fields.

local RIVALS <const> = "src/raft/members/rivals.c"
local MEMBERS <const> = "src/raft/members/"
local SPEC <const> = "spec/raft/node/rivals_spec.lua"

return {
  {
    name = "founder-does-not-listen", seen = "this project",
    bug = "a wiped first node founds a second cluster at once",
    expect = { "one cluster", "members", "log matching", "election safety" },
    edits = { { RIVALS, "(founds_alone || (is_alone(context) && is_doubtful))",
      "!founds_alone && is_alone(context) && is_doubtful" } },
  },
  {
    name = "cluster-named-too-early", seen = "this project",
    bug = "a node names its cluster to clients while a power cut can still undo the founding",
    spec = "spec/httpapi/cluster_id_spec.lua", expect = { "is not named while a power cut" },
    edits = { { "src/raft/node/consensus.c", "core.commit_index > 0 ||", "core.members.is_founded ||" } },
  },
  {
    name = "claim-is-forgotten", seen = "this project",
    bug = "a wiped first node founds a cluster although a cluster without a leader lists it",
    spec = SPEC, expect = { "founds no cluster if the cluster that lists it has no leader" },
    edits = { { RIVALS, "    discovery_forbid_founding(rivals->discovery);\n", "" } },
  },
  {
    name = "late-claim-ignored", seen = "this project",
    bug = "a second cluster keeps serving when the first one is back",
    spec = SPEC, expect = { "stops if it hears later of a cluster" },
    edits = { { RIVALS, "    if (stops)\n", "    if (stops && false)\n" } },
  },
  {
    name = "listening-is-not-extended", seen = "this project",
    bug = "a wiped first node founds a cluster before a leader whose claims are lost has replaced its disk",
    spec = SPEC, expect = { "waits for a leader whose claims are lost" },
    edits = { { RIVALS, "until_ms < rivals->listen_limit_ms ? until_ms : rivals->listen_limit_ms",
      "until_ms > 0 ? rivals->listen_until_ms : 0" } },
  },
  {
    name = "lone-node-ignores-peers", seen = "this project",
    bug = "nodes that were restored one by one serve as separate clusters, although --peers names them all",
    spec = SPEC, expect = { "stops before it serves if one of them belongs to another cluster" },
    edits = { { RIVALS, "    rivals->listen_until_ms = 0;\n    stop_for_foreign_peer(rivals);",
      "    rivals->listen_until_ms = 0;" } },
  },
  {
    name = "silent-leader-not-probed", seen = "this project",
    bug = "a wiped leader founds a second cluster before its followers notice that it is gone",
    spec = SPEC, expect = { "hears from the followers that it has led" },
    edits = { { RIVALS, "if (core->role != RAFT_FOLLOWER ||", "if (true ||" } },
  },
  {
    name = "dead-cluster-stops-restored", seen = "this project",
    bug = "one node of a cluster without a quorum stops the restored node that replaces this cluster",
    spec = SPEC, expect = { "keeps serving after a restore if an old node" },
    edits = { { RIVALS, "    rivals->claiming_cluster = message->cluster;\n", "" } },
  },
  {
    name = "copy-displaces-original", seen = "this project",
    bug = "a copy of a running member's directory takes the member's place",
    spec = SPEC, expect = { "is refused as a copy if the original answers there" },
    edits = { { MEMBERS .. "copy_check.c", " || !node_address_equal(&listed->at, &options->self)", "" } },
  },
  {
    name = "reset-start-not-recorded", seen = "this project",
    bug = "a lone node whose starts were reset looks like an older copy to its future members",
    spec = SPEC, expect = { "records its start even if its count of starts was reset" },
    edits = { { MEMBERS .. "changes.c", "context->members.count == 1 && member->start != own.start", "false" } },
  },
  {
    name = "wildcard-given-to-new-member", seen = "this project",
    bug = "a new member gets 0.0.0.0 as the address of the first node",
    spec = SPEC, expect = { "of the only member prevents that a node is added" },
    edits = { { MEMBERS .. "member_request.c", "member == NULL && has_wildcard(next)",
      "false && has_wildcard(next)" } },
  },
  {
    name = "wildcard-replaces-host", seen = "this project",
    bug = "a member that restarts on all interfaces is listed as 0.0.0.0",
    spec = SPEC, expect = { "does not replace the listed host of a restarted" },
    edits = { { MEMBERS .. "discovery.c", "  discovery_replace_wildcard(discovery, &seen->at);\n", "" } },
  },
  {
    name = "listening-node-refuses-requests", seen = "this project",
    bug = "a single node answers 503 while it listens for a cluster",
    spec = "spec/integration/one_cluster_spec.lua", expect = { "lets a request wait while it listens for a cluster" },
    luck = "the request must arrive in the short time in which the node listens",
    edits = { { "src/httpapi/access/trust.c", "if (api->trust->is_starting) return", "if (false) return" } },
  },
}
