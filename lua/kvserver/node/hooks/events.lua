--- Derives the events of hooks from successive looks at the state of a node. src/manual/hooks.md defines the events.
--
--     local seen <const> = events.new("n1", 600)
--     for _, event in ipairs(seen:look(node:status(), node:raft().peers, task.now_ms())) do print(event.name) end
--
-- The first look reports the current state, so a new process of the hooks learns the role of its node.
local M = {}

--- The names of the events that this module reports.
M.NAMES = { "leader", "follower", "member_down", "member_up", "disk_full" }

local DISK_CALM_MS <const> = 10000 -- a nearly full disk can alternate between full and not full; that is one event

local Events = {}
Events.__index = Events

--- Creates an observer that has seen nothing yet.
-- @tparam string id the id of the node
-- @tparam integer down_ms a member is down if the leader has not heard from it for this time
-- @return the observer
function M.new(id, down_ms)
  return setmetatable({ id = id, down_ms = down_ms, down = {}, full_ms = -math.huge }, Events)
end

--- Returns the events since the previous look.
-- @tparam table status the result of node:status()
-- @tparam {table,...} peers the field `peers` of node:raft()
-- @tparam number now_ms
-- @treturn {table,...} the events, each with `name`, `id`, `term` and `leader_id`
function Events:look(status, peers, now_ms)
  local found <const> = {}
  local function report(name, id)
    found[#found + 1] = { name = name, id = id or self.id, term = status.term, leader_id = status.leader_id }
  end
  local leads <const> = status.role == "leader"
  local has_lost <const> = self.role == "leader" and (not leads or status.term ~= self.term)
  if has_lost or not self.role and not leads and status.leader_id ~= "" then
    self.role, self.down = "follower", {}
    report "follower"
  end
  if leads and self.role ~= "leader" then
    self.role, self.term = "leader", status.term
    report "leader"
  end

  local down <const> = {}
  for _, peer in ipairs(peers) do
    down[peer.id] = peer.last_contact_ms >= self.down_ms or nil
    if down[peer.id] ~= self.down[peer.id] then report(down[peer.id] and "member_down" or "member_up", peer.id) end
  end
  self.down = down

  if status.not_ready_code == "disk_full" or status.store_full == "disk" then
    if now_ms - self.full_ms >= DISK_CALM_MS then report "disk_full" end
    self.full_ms = now_ms
  end
  return found
end

return M
