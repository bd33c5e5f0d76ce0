--- Reads the log of a cluster with GET /backup/log. src/httpapi/native/backup_log.c describes the response.
--
--     local source <close> = feed.open(node)
--     local reply <const> = source:read(position.index)
--
-- Any node can answer. So a node that is frozen or belongs to another cluster only makes the feed use the next one.
local clock = require "kvserver.admin.saved_log.clock"
local clocks = require "kvserver.admin.clocks"
local errors = require "kvserver.errors"
local format = require "kvserver.admin.saved_log.format"
local link = require "kvserver.admin.transfer.link"
local retry = require "kvserver.client.retry"
local targets = require "kvserver.client.targets"
local task = require "kvserver.task"
local timeline = require "kvserver.admin.saved_log.timeline"

local M = {}

local BODY_VERSION <const>, STATE <const> = 1, "<i8 I4 I2 c32 i8 i8 B"
local OK <const>, GONE <const> = 200, 410
local ATTEMPT_MS <const> = 1000 -- after this silence, the request goes to the next node; then it doubles

local Feed = {}
Feed.__index = Feed

--- Prepares to read from the endpoints of a connection.
-- @param node the connection of a console (see kvserver.tools.session.node)
-- @return the feed, a `<close>` value. After the first response, its field `cluster` has the id of the cluster
function M.open(node)
  return setmetatable({ node = node, link = link.open(node), clock = clock.open(node) }, Feed)
end

local function decode(body)
  if body:byte() ~= BODY_VERSION or #body <= STATE:packsize() then
    error("the node's response has an unknown format; upgrade kvctl", 0)
  end
  local state <const>, reply <const> = {}, {}
  local count, at
  state.index, state.level, state.digest_version, state.digest, state.members, reply.members, count, at =
    STATE:unpack(body, 2)
  local entries_at <const> = at + count * format.FINGERPRINT_BYTES
  reply.state, reply.fingerprints, reply.entries = state, body:sub(at, entries_at - 1), body:sub(entries_at)
  return reply
end

local function refusal_of(response)
  local failure <const> = link.failure(response)
  if failure.kind ~= "other_cluster" then return failure end
  return errors.failure(failure.kind, "the nodes now belong to another cluster; the next start saves its log in a new "
    .. "folder")
end

-- Sends a request to each node in turn, and returns the first successful response; or nil, the refusals by the
-- position of their node, and whether all nodes have responded.
local function ask_each(to, path, request)
  local refusals <const>, count = {}, 0
  while true do
    local response <const> = to:send("GET", path, request)
    if response.status == OK then return response end
    local is_repeated <const> = refusals[to.at] ~= nil
    refusals[to.at], count = response, is_repeated and count or count + 1
    to:leave_node()
    if is_repeated or count == #to.targets then return nil, refusals, count == #to.targets end
  end
end

-- Returns the first successful response of any node; nil if the nodes have dropped the entries.
local function ask(self, path)
  local to <const>, retry_ms <const> = self.link, self.link:retry_ms()
  local deadline_ms <const> = task.now_ms() + retry_ms
  local request <const> = {
    headers = { ["X-Cluster"] = self.cluster }, timeout_ms = math.min(ATTEMPT_MS, retry_ms // (2 * #to.targets) + 1),
  }
  for round = 1, math.maxinteger do
    local response <const>, refusals <const>, have_all_refused <const> = ask_each(to, path, request)
    if response then return response end
    local _, refusal = next(refusals)
    for _, other in pairs(refusals) do
      if other.status == GONE then refusal = other end
    end
    if refusal.status == GONE then
      -- A node that is silent for two rounds is down, and waiting for it would only widen the gap.
      if have_all_refused or round > 1 then return nil end
    elseif have_all_refused then
      error(refusal_of(refusal))
    elseif task.now_ms() >= deadline_ms then
      errors.raise("timeout", ("a node does not respond, and the others refuse: %s"):format(refusal_of(refusal)))
    end
    task.sleep(retry.PAUSE_MS)
  end
end

--- Reads the next entries. Raises an error if no node responds within the timeout of the connection.
-- @tparam ?integer after nil: only read the state
-- @tparam ?integer last read no entry after this index
-- @treturn ?table nil if the nodes have dropped the entry after `after`. Otherwise `entries`; the `fingerprints` and
-- the hash of the `members` (0: unknown) at `after`; and `state`: the cluster's position without its fingerprints
-- (kvserver.admin.saved_log.format), and with `monotonic_ms` and `earliest_ms` (the clock that is furthest behind)
-- beside its `time_ms`
function Feed:read(after, last)
  local query <const> = (after and "?after=" .. after or "") .. (last and "&at=" .. last or "")
  local sent_ms <const> = clock.monotonic_ms()
  local response <const> = ask(self, "/backup/log" .. query)
  if not response then return nil end
  self.cluster = self.cluster or response.headers["x-cluster"]
  if not (self.cluster or ""):find("^" .. ("%x"):rep(16) .. "$") then
    error("the response lacks the header X-Cluster; expected a kvserver node", 0)
  end
  local received_ms <const>, reply <const> = clock.monotonic_ms(), decode(response.body)
  local state <const> = reply.state
  local offset_ms <const>, earliest_ms <const> = self.clock:offset(self.cluster, state.members,
    clocks.reading("the node", response.headers.date, sent_ms, received_ms))
  state.monotonic_ms, state.earliest_ms = received_ms, received_ms + earliest_ms
  state.asked_ms, state.time_ms = timeline.NO_TIME, timeline.NO_TIME
  if offset_ms then state.asked_ms, state.time_ms = sent_ms + offset_ms - 1, received_ms + offset_ms + 2 end -- rounding
  return reply
end

--- Directs the next request of the connection to the node that has just responded.
function Feed:share_node()
  targets.select(self.node:http(), self.link.at)
end

function Feed:__close()
  local _ <close> = self.link
  self.clock:__close()
end

return M
