--- Collects the committed changes of the keys with a prefix, in the order of the log, while nodes fail.
--
--     local feed <const> = feeds.open(cluster, "account/")
--     feed:await_listing()
--     feed:catch_up "end"
--     for _ = 1, feed:count() do print(feed:take().index) end
--     print(feed:gap() or "complete")
--
-- A feed lists the keys once, and then watches them. It watches every node, because a node that has crashed has only
-- the changes since its last snapshot: while a single watch waited at a silent node, the others could lose them. Its
-- requests belong to no client, so they neither enter the history nor use up a c:fault.
local errors = require "kvserver.errors"
local scan = require "kvserver.admin.commands.scan"

local M = {}

local WAIT_MS <const> = 2000 -- of a watch request without changes
local RESPONSE_MS <const> = 2000
local PAUSE_MS <const> = 50 -- after a request that has failed, or whose changes another node has sent first
local QUIET_MS <const> = 250 -- all nodes are asked after this time without a change; an election takes longer
local SETTLE_MS <const> = 200
local LEADER_MS <const> = 10000
local UNLISTED <const> = -1 -- the index of a feed before its first listing

local NO_LEADER <const> = "the cluster had no leader at the end; call c:calm() before the end, or before c:stop()"
local NO_HISTORY <const> = "no running member has them in its history; a crash or a snapshot from the leader shortens "
  .. "a history, so raise snapshot_threshold, or watch_history_bytes if the writes are large"
local WRITES_DURING_STOP <const> = "the node has acknowledged writes while it stopped; stop the load before c:stop()"
local REPLACED <const> = "the nodes have lost their data, and have formed another cluster"

local Feed = {}
Feed.__index = Feed

-- ---- requests ----

-- Returns the results of kvserver.client. A response from another cluster counts as none, because its indices mean
-- something else.
local function send(self, node, request)
  local id
  function request.intercept(_, _, deliver)
    local response <const>, kind, text = deliver()
    id = response and response.headers["x-cluster"]
    return response, kind, text
  end
  local timeout_ms <const> = (request.wait_ms or 0) + RESPONSE_MS + self.cluster.slack_ms
  local response <const>, kind = self.world:operate(node.id, request, timeout_ms)
  if not response then return nil, kind end
  if response.ok and not self.cluster_id then self.cluster_id = id end
  if not self.cluster_id or id == self.cluster_id then return response end
  if request.op == "scan" and response.ok then self.is_replaced = true end
  return nil, "other_cluster"
end

-- Adds the events that are new, and moves the feed to an index. In a coroutine, this is not preempted by the task of
-- another node, which may have the same events. Returns whether there was a new event.
local function advance(self, events, index)
  return coroutine.wrap(function()
    if self.is_closed then return false end
    local last <const> = self.last
    for _, event in ipairs(events) do
      if event.index > self.index then
        self.last = self.last + 1
        self.events[self.last], self.index = event, event.index
      end
    end
    self.index = math.max(self.index, index)
    return self.last > last
  end)()
end

-- Lists the keys at the leader, and continues from there. If the keys were listed before, states are missing.
local function start_anew(self)
  local leader <const>, from <const> = self.cluster:leader(), self.index
  if not leader then return end
  local listing <const>, why = scan.all({ op = "scan", prefix = self.prefix, read = "readindex" },
    function(request) return send(self, leader, request) end)
  if errors.kind_of(why) == "bad_request" then self.refusal = why.message end
  if not listing or self.index ~= from then return end
  if from ~= UNLISTED and not self.missed then
    self.missed = ("states after log index %d are unchecked: %s"):format(from, NO_HISTORY)
  end
  advance(self, { { index = listing.index, entries = listing.entries } }, listing.index)
end

local function has_lost_track(self)
  for _, node in ipairs(self.cluster:member_nodes()) do
    if self.lacks_after[node] ~= self.index then return false end
  end
  return true
end

-- Asks a node for the next changes. Returns false if the next request can wait.
local function ask(self, node, wait_ms)
  local after <const> = self.index
  if after == UNLISTED then return start_anew(self) end
  local news <const> = send(self, node, { op = "watch", prefix = self.prefix, after = after, wait_ms = wait_ms })
  if news and news.ok then return advance(self, news.events, news.index) end
  if not news or news.err_code ~= "compacted" then return false end
  self.lacks_after[node] = after
  if has_lost_track(self) then start_anew(self) end
  return false
end

-- A follower is not asked while the leader delivers the changes, because that would triple the cost of each write.
local function follow(self, node)
  while true do
    if self.world:state(node.id) == "up" and ask(self, node, WAIT_MS) then
      self.source, self.quiet_at_ms = node, self.world:now() + QUIET_MS
    else
      if self.source == node then self.source = nil end
      repeat
        self.world:sleep(PAUSE_MS)
      until not self.source or node == self.cluster.last_leader or self.world:now() >= self.quiet_at_ms
    end
  end
end

-- ---- the end ----

local function count_starts(self)
  local count = 0
  for _, id in ipairs(self.world.ids) do count = count + (self.world.starts[id] or 0) end
  return count
end

-- Returns how long it makes sense to wait for a leader.
local function patience_ms(self)
  local voters, running = 0, 0
  for _, node in ipairs(self.cluster.list) do
    if node.is_voter then voters = voters + 1 end
    if node.is_voter and node:state() == "up" then running = running + 1 end
  end
  if running <= voters // 2 and (self.cluster.nemeses_running or 0) == 0 then return 0 end
  return LEADER_MS + self.cluster.slack_ms
end

--- Collects the changes up to the commit index of this moment.
-- @tparam string reason "end": the feed then takes no further changes. "stop": all nodes are about to stop, so the feed
-- is complete unless one starts again. "test": the function does not wait for an election
function Feed:catch_up(reason)
  if self.is_closed then return end
  local target
  if self.starts_at_stop ~= count_starts(self) then
    self.is_complete = self.world:wait_until(function()
      local leader <const> = self.cluster:leader()
      if leader and not target then
        local read <const> = send(self, leader, {
          op = "scan", prefix = self.prefix, limit = 1, keys_only = true, read = "readindex",
        })
        target = read and read.ok and read.index
      end
      if leader and target and self.index < target then ask(self, leader, 0) end
      return self.is_replaced or target and self.index >= target
    end, reason == "test" and 0 or patience_ms(self))
    self.has_leader = target
  end
  if reason == "stop" then self.starts_at_stop = count_starts(self) end
  if reason == "end" then self:close() end
end

--- Collects the changes that a node has committed, even if it no longer has a majority.
-- @param node
function Feed:drain(node)
  local target = 0
  self.world:wait_until(function() -- acknowledgements can still be on their way, or the node's own sync
    local status <const> = self.world:status(node.id)
    target = status and status.commit_index or target
    return not status or target >= status.last_index
  end, SETTLE_MS)
  self.world:wait_until(function()
    if self.index < target then ask(self, node, 0) end
    return self.index >= target
  end, self.is_complete and RESPONSE_MS + self.cluster.slack_ms or 0)
  self.is_complete = self.is_complete and self.index >= target
end

--- Returns why the feed may have missed states. Call `catch_up` first.
-- @treturn ?string
function Feed:gap()
  if self.missed then return self.missed end
  local why
  if self.is_replaced then
    why = REPLACED
  elseif not self.is_complete then
    why = self.has_leader and NO_HISTORY or NO_LEADER
  elseif self.starts_at_stop == count_starts(self) and self.cluster.acknowledged_index > self.index then
    why = WRITES_DURING_STOP
  end
  return why and ("states after log index %d may be unchecked: %s"):format(math.max(0, self.index), why)
end

--- Takes no further changes.
function Feed:close()
  self.is_closed = true
  for _, task in ipairs(self.tasks) do task:cancel() end
end

-- ---- the changes ----

--- Returns the number of events that `take` has not returned yet.
-- @treturn integer
function Feed:count()
  return self.last - self.taken
end

--- Returns the next event: `index`, and either `changes`, as in a watch, or `entries`, a listing of all keys.
-- @treturn table
function Feed:take()
  self.taken = self.taken + 1
  local event <const> = self.events[self.taken]
  self.events[self.taken] = nil
  return event
end

--- Waits for the first listing. If no leader answers, the feed has a gap, and lists the keys later.
-- @treturn ?string why the cluster has refused the prefix
function Feed:await_listing()
  local has_listed <const> = self.world:wait_until(function()
    if self.index == UNLISTED then start_anew(self) end
    return self.index ~= UNLISTED or self.refusal
  end, patience_ms(self))
  if not has_listed then self.missed = "the first states are unchecked: the cluster had no leader at the call" end
  for i, node in ipairs(self.is_closed and {} or self.cluster.list) do
    self.tasks[i] = self.world:spawn(follow, self, node)
  end
  return self.refusal
end

--- Creates a feed, without waiting.
-- @tparam table cluster
-- @tparam string prefix
-- @return the feed
function M.open(cluster, prefix)
  return setmetatable({
    cluster = cluster, world = cluster.world, prefix = prefix, events = {}, taken = 0, last = 0, tasks = {},
    index = UNLISTED, -- the log index up to which the feed has all changes
    source = nil, -- the node that has sent the last changes, until a request to it brings none
    lacks_after = {}, -- a node -> the index after which it has said that it lacks changes
  }, Feed)
end

return M
