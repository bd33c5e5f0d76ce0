--- Judges the writes, watches and headers of spec/suites/etcd_clients.lua.
--
-- Each write creates a key of its own, and a deletion also creates a receipt. So the final keys tell whether, when and
-- how often each write was applied. Unlike the chronicle of rules.lua, this record has no gaps, and can show that a
-- watch has ended without need.
--
--     local ledger <const> = ledgers.new(judge)
--     ledger:put(client, "data/busy/", { timeout_ms = 1000 })
--     ledger:finish(client:call("Range", ledgers.ALL, {}))
local kv = require "kvserver.scenario"

local model = require "etcd.model"

local M = {}

--- The interval of the keys that a ledger writes.
M.ALL = { key = "data/", range_end = "data0" }

local RECEIPTS <const> = "data/receipt/"

local Ledger = {}
Ledger.__index = Ledger

--- Creates a ledger.
-- @tparam table judge see rules.lua
-- @treturn table the ledger. The caller fills `member_ids`, by the id of the node
function M.new(judge)
  return setmetatable({ judge = judge, writes = {}, deletable = {}, member_ids = {}, given = {}, applied = {} },
    Ledger)
end

-- ---- headers ----

--- Returns the highest revision that a node has given out since its start.
-- @param node
-- @treturn integer
function Ledger:given_by(node)
  return self.given[node.id] or 0
end

--- Returns the highest revision of which a node has sent events since its start. A follower that is behind can have
-- given out later ones, in the responses that it has relayed.
-- @param node
-- @treturn integer
function Ledger:applied_by(node)
  return self.applied[node.id] or 0
end

--- Notes that a node has sent the events up to a revision.
-- @param node
-- @tparam integer revision
function Ledger:note_events(node, revision)
  self.applied[node.id] = math.max(self:applied_by(node), revision)
end

--- Notes that a node starts again. It then knows only what its disk has.
-- @param node
function Ledger:forget(node)
  self.given[node.id], self.applied[node.id] = nil, nil
end

--- Checks the header of a response.
-- @tparam table op
-- @param node
-- @tparam table header
-- @tparam integer given the result of Ledger:given_by before the request; 0 for a response that can be about the past
function Ledger:check_header(op, node, header, given)
  local own <const>, revision <const> = self.member_ids[node.id], header.revision or 0
  self.judge:require(not own or header.member_id == own, "header", op, "the member id is %s, expected %s",
    header.member_id, own)
  self.judge:require(revision >= given, "header", op, "the revision is %d, but the node has given out %d", revision,
    given)
  self.given[node.id] = math.max(self:given_by(node), revision)
end

-- ---- writes ----

local function send(self, write, client, ...)
  table.insert(self.writes, write)
  local response <const>, op <const> = client:call(...)
  write.op = op
  if response then self.judge:answered(op, response.header.revision, true) end
  return op
end

--- Creates a new key.
-- @tparam table client see go_client.lua
-- @tparam string prefix inside of M.ALL
-- @tparam table context see Client:call
-- @treturn table the operation
function Ledger:put(client, prefix, context)
  local write <const> = { key = prefix .. #self.writes }
  local op <const> = send(self, write, client, "Put", { key = write.key, value = client.name }, context)
  self.deletable[prefix] = op.revision and write or self.deletable[prefix]
  return op
end

--- Deletes the key that was last created below a prefix. If that was tried already, creates a key.
-- @tparam table client
-- @tparam string prefix
-- @tparam table context
-- @treturn table the operation
function Ledger:delete(client, prefix, context)
  local victim <const> = self.deletable[prefix]
  if not victim then return self:put(client, prefix, context) end
  self.deletable[prefix], victim.receipt, victim.deleted_ms = nil, RECEIPTS .. #self.writes, kv.now()
  return send(self, { key = victim.receipt }, client, "Txn", {
    success = { { request_delete_range = { key = victim.key } }, { request_put = { key = victim.receipt } } },
  }, context)
end

-- Returns all changes but the receipts, in the order of their revisions.
local function check_writes(self, state)
  local judge <const>, changes <const> = self.judge, {}
  for _, write in ipairs(self.writes) do
    local key <const>, op <const> = write.key, write.op
    local entry <const>, receipt <const> = model.find(state, key), write.receipt and model.find(state, write.receipt)
    if receipt then
      judge:require(not entry, "exactly once", op, "%s exists again after its deletion", key)
      changes[#changes + 1] = { key = key, revision = op.revision, deleted_ms = write.deleted_ms }
      changes[#changes + 1] = { key = key, revision = receipt.create_revision, type = "DELETE" }
    elseif entry then
      judge:require(entry.version == 1, "exactly once", op, "one call has written %s %d times", key, entry.version)
      judge:require(op.outcome ~= "fail", "refused write", op, "%s exists after the error %s", key, op.response)
      judge:require(entry.mod_revision == (op.revision or entry.mod_revision), "not linearizable", op,
        "%s has the revision %d, but its response had %s", key, entry.mod_revision, op.revision)
      judge:saw("write without a response", not op.revision)
      if key:sub(1, #RECEIPTS) ~= RECEIPTS then changes[#changes + 1] = { key = key, revision = entry.mod_revision } end
    else
      judge:require(not op.revision, "acknowledged write", op, "%s is lost", key)
      judge:saw("refused write", op.outcome == "fail")
    end
  end
  table.sort(changes, function(a, b) return a.revision < b.revision end)
  return changes
end

-- ---- watches ----

-- Returns whether a change that a watch has not got is a reason to end it. A key that was created and deleted after the
-- gap counts, too: its deletion hides from the node whether an earlier key of this name was deleted in the gap.
local function ends_watch(change, watch)
  return change.revision < watch.compact_revision or (change.deleted_ms or math.huge) < watch.ended_ms
end

local function check_watch(judge, watch, changes)
  local reached <const>, name <const> = math.max(watch.last_event, watch.progress), watch.request.key
  local unexplained, is_justified = 0, not watch.compact_revision
  for _, events in pairs(watch.events) do unexplained = unexplained + #events end
  for _, change in ipairs(changes) do
    local is_watched <const> = change.revision >= watch.first and model.covers(watch.request, change.key)
    if is_watched and change.revision > reached then
      is_justified = is_justified or ends_watch(change, watch)
    elseif is_watched then
      local event <const> = (watch.events[change.revision] or {})[1]
      judge:require(event and event.kv.key == change.key and event.type == change.type, "watch", watch.op,
        "the watch of %s misses the change of %s at revision %d", name, change.key, change.revision)
      unexplained = unexplained - 1
    end
  end
  judge:require(unexplained == 0, "watch", watch.op, "no write explains %d events of %s", unexplained, name)
  judge:require(is_justified, "ended watch", watch.op,
    "the watch of %s ends as compacted at %s, although its keys have not changed since %d", name,
    watch.compact_revision, reached)
  judge:saw("compacted watch", watch.compact_revision)
end

--- Checks all writes, and the watches of their keys. No write may be on its way.
-- @tparam table listing the RangeResponse for M.ALL
function Ledger:finish(listing)
  local changes <const> = check_writes(self, listing.kvs or {})
  for _, watch in ipairs(self.judge.watches) do
    if model.covers(M.ALL, watch.request.key) then check_watch(self.judge, watch, changes) end
  end
end

return M
