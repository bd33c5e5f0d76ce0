--- Bugs that let hooks or watches miss or repeat changes. ../list.lua describes the fields.

local POSITIONS <const> = "lua/kvserver/node/hooks/positions.lua"
local FEED <const> = "lua/kvserver/node/hooks/feed.lua"
local STEP <const> = "src/raft/node/step.c"

local function bug(name, text, detector, edit)
  return {
    name = name, seen = "this project", bug = text, campaign = "spec/suites/hooks.lua", expect = { detector },
    edits = { edit },
  }
end

return {
  bug("hooks-start-after-log", "hooks begin after the last entry of the log, although a leader replaces entries",
    "missed change", { STEP, "    keep_only(&node->context, out->truncate_from - 1);\n", "" }),
  bug("hooks-start-too-early", "the start of the hooks is fixed before the entries of the log are committed",
    "missed change", { POSITIONS, " or status.last_applied < math.max(status.kept_index, 1) then", " then" }),
  bug("hooks-replay-log", "new hooks get the changes that a node applies from its log at the start",
    "repeated change", { POSITIONS, "  after = math.max(after, get(self, PRESENT))\n", "" }),
  bug("hooks-drop-backlog", "after a restart, hooks skip the changes that they had not handled before it",
    "missed change", { POSITIONS, "    return saved, text\n", "    return {}, text\n" }),
  bug("hooks-repeat-entry", "a new process of the hooks begins an entry again that its predecessor has handled in part",
    "repeated change", { FEED, "if index == after + 1 and number <= count then", "if false then" }),
  bug("watch-asks-one-node", "a watch gives up its position at the first node that lacks its changes",
    "watch", { "lua/kvserver/watch.lua", "if self.lacking[node] then", "if node then" }),
}
