--- Bugs that let hooks or watches miss or repeat changes. ../list.lua describes the fields.

local POSITIONS <const> = "lua/kvserver/node/hooks/positions.lua"
local STEP <const> = "src/raft/node/step.c"

local function bug(name, text, detector, edit)
  return {
    name = name, seen = "this project", bug = text, campaign = "scenarios/hooks.lua", expect = { detector },
    edits = { edit },
  }
end

return {
  bug("hooks-start-after-log", "hooks begin after the last entry of the log, although a leader replaces entries",
    "missed change", { STEP, "    keep_only(&node->context, out->truncate_from - 1);\n", "" }),
  bug("hooks-start-too-early", "the start of the hooks is fixed before the entries of the log are committed",
    "missed change", { POSITIONS, " or status.last_applied < status.kept_index then", " then" }),
  bug("hooks-replay-log", "hooks get the changes again that a node applies from its log at the start",
    "repeated change", { POSITIONS, "  if start > self.after then self:move(start, 0) end\n", "" }),
  bug("hooks-drop-backlog", "a new process of the hooks skips the changes that its predecessor has not handled",
    "missed change", { POSITIONS, "known.at, known.after, known.count = at, get(self, at + 1), get(self, at + 2)",
      "known.at = at" }),
  bug("hooks-repeat-entry", "a new process of the hooks begins an entry again that its predecessor has handled in part",
    "repeated change", { POSITIONS, "event.index == self.after + 1 and self.count + 1 or 1", "1" }),
  bug("watch-asks-one-node", "a watch gives up its position at the first node that lacks its changes",
    "watch", { "lua/kvserver/watch.lua", "if self.lacking[node] then", "if node then" }),
}
