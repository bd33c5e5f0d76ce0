--- Judges whether the revision in a response belongs to this response. A follower relays the leader's responses at once
-- while it is behind, so it knows of revisions that are later than its own state.
--
--     local revisions <const> = require("etcd.revisions").new(judge)
--     revisions:wrote(op, node, "key", response.header.revision)
--     revisions:finish(listing.kvs)
local model = require "etcd.model"

local M = {}

local Revisions = {}
Revisions.__index = Revisions

--- Creates the record of a run.
-- @tparam table judge see rules.lua
-- @treturn table
function M.new(judge)
  return setmetatable({ judge = judge, writes = {}, holders = {}, finished = {} }, Revisions)
end

--- Returns the revision of the last write that has finished at a node.
-- @tparam table node
-- @treturn integer
function Revisions:finished_at(node)
  return self.finished[node.id] or 0
end

--- Notes the response to the only write of a key.
-- @tparam table op
-- @tparam table node
-- @tparam string key
-- @tparam integer revision
function Revisions:wrote(op, node, key, revision)
  self.judge:saw("write that was overtaken", revision < self:finished_at(node))
  self.finished[node.id] = math.max(self:finished_at(node), revision)
  table.insert(self.writes, { op = op, key = key, revision = revision })
end

--- Checks the response to a write that changes no key.
-- @tparam table op
-- @tparam integer last_index an index of the log that is not before the entry of this write
-- @tparam integer revision
function Revisions:appended(op, last_index, revision)
  self.judge:require(revision <= last_index, "own revision", op,
    "the log had the write at index %d or before, but its response has the revision %d", last_index, revision)
end

--- Notes that a call has got a lock. The holders take turns in the order in which their keys were created.
-- @tparam table op
-- @tparam table node
-- @tparam table key the LeaderKey of a campaign
-- @tparam integer revision
function Revisions:locked(op, node, key, revision)
  local holders <const>, created <const> = self.holders[key.name] or {}, key.rev
  self.holders[key.name] = holders
  self.judge:saw("lock that was overtaken", revision < self:finished_at(node))
  for _, other in ipairs(holders) do
    self.judge:require(other.revision ~= revision and (other.created < created) == (other.revision < revision),
      "fencing", op, "the holder with the key of revision %d has got the revision %d, and the one of %d has got %d",
      other.created, other.revision, created, revision)
  end
  table.insert(holders, { created = created, revision = revision })
end

--- Checks a response for a watch without a revision.
-- @tparam integer finished the result of Revisions:finished_at before the watch was requested
-- @tparam table response a WatchResponse
function Revisions:watched(finished, response)
  self.judge:require(not response.created or response.header.revision >= finished, "late start", nil,
    "a watch begins after revision %d, but the write of revision %d had finished", response.header.revision, finished)
  for _, event in ipairs(response.events or {}) do
    self.judge:require(event.kv.mod_revision > finished, "late start", nil,
      "a watch gets the write of revision %d, but that of %d had finished", event.kv.mod_revision, finished)
  end
end

--- Compares the writes with the final keys.
-- @tparam table state the KeyValues, sorted by key
function Revisions:finish(state)
  for _, write in ipairs(self.writes) do
    local entry <const> = model.find(state, write.key)
    self.judge:require(entry, "acknowledged write", write.op, "%s is lost", write.key)
    self.judge:require(entry.mod_revision == write.revision, "own revision", write.op,
      "%s has the revision %d, but its response had %d", write.key, entry.mod_revision, write.revision)
  end
end

return M
