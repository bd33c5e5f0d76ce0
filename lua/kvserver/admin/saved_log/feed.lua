--- Reads the log of a cluster with GET /backup/log. src/httpapi/routes/backup_log.c describes the response.
--
--     local source <close> = feed.open(node)
--     local reply <const> = source:read(position.index)
--
-- Any node can answer. So a node that is frozen, too old, or of another cluster only makes the feed use the next one.
local errors = require "kvserver.errors"
local link = require "kvserver.admin.transfer.link"
local retry = require "kvserver.client.retry"
local targets = require "kvserver.client.targets"
local task = require "kvserver.task"
local times = require "kvserver.base.times"

local M = {}

local BODY_VERSION <const>, STATE <const> = 1, "<i8 I4 I2 c32 B"
local FINGERPRINT_BYTES <const> = 8
local OK <const>, NOT_FOUND <const>, GONE <const> = 200, 404, 410
local ATTEMPT_MS <const> = 1000 -- after this silence, the request goes to the next node; then it doubles

local Feed = {}
Feed.__index = Feed

--- Prepares to read from the endpoints of a connection.
-- @param node the connection of a console (see kvserver.tools.console.node)
-- @return the feed, a `<close>` value. After the first response, its field `cluster` has the id of the cluster
function M.open(node)
  return setmetatable({ node = node, link = link.open(node) }, Feed)
end

local function decode(body)
  if body:byte() ~= BODY_VERSION or #body <= STATE:packsize() then
    error("the node's response has an unknown format; upgrade kvctl", 0)
  end
  local index <const>, level <const>, digest_version <const>, digest <const>, count <const>, at <const> =
    STATE:unpack(body, 2)
  local entries_at <const> = at + count * FINGERPRINT_BYTES
  return {
    state = { index = index, level = level, digest_version = digest_version, digest = digest },
    fingerprints = body:sub(at, entries_at - 1), entries = body:sub(entries_at),
  }
end

local function refusal_of(response)
  if response.status == NOT_FOUND then
    return errors.failure("unsupported", "--follow: the node is too old to send its log; upgrade it first")
  end
  local failure <const> = link.failure(response)
  if failure.kind ~= "other_cluster" then return failure end
  return errors.failure(failure.kind, "the nodes now belong to another cluster; the next start saves its log in a new "
    .. "folder")
end

-- Returns the first successful response of any node; nil if all nodes that respond lack the entries.
local function ask(self, path)
  local to <const>, retry_ms <const> = self.link, self.link:retry_ms()
  local request <const> = {
    headers = { ["X-Cluster"] = self.cluster }, timeout_ms = math.min(ATTEMPT_MS, retry_ms // (2 * #to.targets) + 1),
  }
  local deadline_ms <const>, refusals <const>, refusing, is_gone = task.now_ms() + retry_ms, {}, 0, false
  while true do
    local response <const> = to:send("GET", path, request)
    if response.status == OK then return response end
    is_gone = is_gone or response.status == GONE
    local count <const> = (refusals[to.at] or 0) + 1
    refusals[to.at], refusing = count, count == 1 and refusing + 1 or refusing
    -- After two rounds, a node that has not responded is down, and waiting for it would only widen the gap.
    if is_gone and (refusing == #to.targets or count > 2) then return nil end
    if refusing == #to.targets or not is_gone and task.now_ms() >= deadline_ms then error(refusal_of(response)) end
    if count > 1 then task.sleep(retry.PAUSE_MS) end
    to:leave_node()
  end
end

--- Reads the next entries. Raises an error if no node responds within the timeout of the connection.
-- @tparam ?integer after nil: only read the state
-- @tparam ?integer last read no entry after this index
-- @treturn ?table nil if the nodes have dropped the entry after `after`. Otherwise `entries`; the `fingerprints` that
-- end at `after`; and `state`: the cluster's position (kvserver.admin.saved_log.format), without its fingerprints
function Feed:read(after, last)
  local query <const> = (after and "?after=" .. after or "") .. (last and "&at=" .. last or "")
  local asked_ms <const> = times.now()
  local response <const> = ask(self, "/backup/log" .. query)
  if not response then return nil end
  self.cluster = self.cluster or response.headers["x-cluster"]
  if not (self.cluster or ""):find("^" .. ("%x"):rep(16) .. "$") then
    error("the response lacks the header X-Cluster; expected a kvserver node", 0)
  end
  local reply <const> = decode(response.body)
  reply.state.time_ms = times.now() + 1
  reply.state.asked_ms = math.min(asked_ms, reply.state.time_ms)
  return reply
end

--- Directs the next request of the connection to the node that has just responded.
function Feed:share_node()
  targets.select(self.node:http(), self.link.at)
end

function Feed:__close()
  local _ <close> = self.link
end

return M
