--- Bugs in the handling of cloned and reverted machines. ../list.lua describes the fields.

local CHECK <const> = "src/raft/members/copy_check.c"
local DISCOVERY <const> = "src/raft/members/discovery.c"
local COPIES <const> = "spec/raft/node/copy_check_spec.lua"
local ROLLBACK <const> = "spec/raft/node/rollback_spec.lua"

return {
  {
    name = "clone-asks-only-itself", seen = "this project",
    bug = "a clone whose name resolves to itself stops its original",
    spec = COPIES, expect = { "all stop, and cost no member and no write" },
    edits = { { CHECK, "if (context->members.count == 1) return;", "check->is_pending = false;\n  return;" } },
  },
  {
    name = "clone-waits-offline", seen = "this project",
    bug = "a clone whose network comes up late stops its original",
    spec = COPIES, expect = { "stops if its network comes up late" },
    edits = { { CHECK, "if (check->has_heard ||", "if (true ||" } },
  },
  {
    name = "clone-of-previous-start", seen = "this project",
    bug = "a late reply to the previous start makes a restarted node take itself for a copy",
    spec = COPIES, expect = { "ignores late replies to the questions of its previous start" },
    edits = { { CHECK, "} else if (serves_own_check) {",
      "} else if (is_own && message->start != context->options.start) {\n"
        .. "refuse_copy(check->context, &context->options.self);\n} else if (serves_own_check) {" } },
  },
  {
    name = "clone-keeps-address", seen = "this project",
    bug = "after a copy has moved a member, an empty node at the first address never joins",
    spec = COPIES, expect = { "can be replaced by an empty directory" },
    edits = { { DISCOVERY, "    ask_returned_founder(discovery, message);\n", "" } },
  },
  {
    name = "revert-needs-restart", seen = "this project",
    bug = "a follower that is reverted with its memory never catches up, and never stops",
    spec = ROLLBACK, expect = { "stops as an older copy, even if no connection breaks" },
    edits = { { DISCOVERY, "(is_restart || is_later_round)", "is_restart" } },
  },
  {
    name = "revert-from-late-refusal", seen = "this project",
    bug = "a late refusal stops a healthy follower",
    spec = ROLLBACK, expect = { "is not confused with a follower whose refusals arrive late" },
    edits = { { DISCOVERY, "reply->round > peer->match_round && ", "" } },
  },
  {
    name = "revert-of-majority-ignored", seen = "this project",
    bug = "an intact node follows a leader of another history",
    spec = ROLLBACK, expect = { "keeps its log, and follows none of their leaders" },
    edits = { { "src/raft/core/follower.c", "if (differs_from_committed(raft, index, term))", "if (false)" } },
  },
}
