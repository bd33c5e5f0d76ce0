--- The roles of Raft, as the languages of servers spell them.
--
--     roles.of "StateLeader"     --> "leader"
--     roles.of "Role.FOLLOWER"   --> "follower"
local M = {}

local ROLES <const> = { leader = "leader", follower = "follower", candidate = "candidate", precandidate = "candidate" }
local AFFIXES <const> = { "^raft", "^node", "^server", "^role", "^state", "state$", "role$" }

--- Returns the role that a text means.
-- @param text
-- @treturn ?string "leader", "follower" or "candidate"
function M.of(text)
  local word = tostring(text):lower():match "[^.:]*$":gsub("[%s_-]", "")
  for _, affix in ipairs(AFFIXES) do word = word:gsub(affix, "") end
  return ROLES[word]
end

return M
