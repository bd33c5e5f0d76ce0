--- The cuts between the nodes of the world "external", and what they have done. The relays ask here whether a message
-- may pass, and kvserver.world.external.diagnosis reads the counts.
--
--     links:set("n1", "n2", true)
--     links:stops("n1", "n2")   --> true
local M = {}

local Links = {}
M.Links = Links

--- Stands for a sender that has closed its socket before it was found. It can be any node, so a cut of any link to the
-- receiver stops its message.
M.GONE = "gone"

local CLIENT <const> = "client"

--- Returns the fields of a network without cuts.
-- @treturn table `senders` (the set of the nodes that can send), `is_used` (a node has sent something to a relay),
-- `has_cut` (a link was ever cut), `heard_count` (how often anything has reached a relay),
-- `stopped_count` (how often a cut has stopped something), and `lost_count` (how often its link may have been healthy)
function M.new()
  return { cuts = {}, senders = {}, heard_count = 0, stopped_count = 0, lost_count = 0 }
end

--- Cuts the messages from one node to another, or ends this cut.
-- @tparam string from
-- @tparam string to
-- @tparam boolean is_cut
function Links:set(from, to, is_cut)
  self.cuts[from .. " " .. to] = is_cut and { from = from, to = to } or nil
  self.has_cut = self.has_cut or is_cut
end

--- Returns whether the messages from one node to another are cut.
-- @tparam string from a node, or GONE
-- @tparam string to the same
-- @treturn boolean
function Links:is_cut(from, to)
  for _, cut in pairs(self.cuts) do
    if (from == cut.from or from == M.GONE) and (to == cut.to or to == M.GONE) then return true end
  end
  return false
end

--- Notes who has sent something to a relay.
-- @tparam ?string|boolean found the id of a node; false for another process; nil if the socket is closed
-- @treturn string the name of the sender for the other functions
function Links:sender(found)
  if found == false then return CLIENT end
  self.is_used = true
  return found or M.GONE
end

--- Like `is_cut`, for a message that is about to be passed on.
-- @tparam string from
-- @tparam string to
-- @treturn boolean
function Links:stops(from, to)
  if not self:is_cut(from, to) then return false end
  self.stopped_count = self.stopped_count + 1
  return true
end

--- Notes that bytes were stopped. They count as lost if they can have come on a healthy link.
-- @tparam string from
-- @tparam string to
-- @treturn boolean whether they count as lost
function Links:note_loss(from, to)
  if from ~= M.GONE then return false end
  for id in pairs(self.senders) do
    if id ~= to and not self:is_cut(id, to) then
      self.lost_count = self.lost_count + 1
      return true
    end
  end
  return false
end

return M
