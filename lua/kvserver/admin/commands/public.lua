--- Asks a node for what it tells everybody (see kvserver.admin.commands). A node without a leader accepts no token,
-- because it cannot know whether the token was removed. But it still answers the calls of etcd's API that need none.
--
--     local members = assert(public.cluster(node)).members
local common = require "kvserver.admin.commands.common"
local endpoint = require "kvserver.base.endpoint"
local json = require "kvserver.json"
local retry = require "kvserver.client.retry"
local targets = require "kvserver.client.targets"

local M = {}

local function ask(access, target, path, timeout_ms)
  local anonymous <const> = common.merged(access)
  anonymous.token, anonymous.cert, anonymous.key = false, nil, nil
  local http <close> = targets.connect({ target }, anonymous)
  local response <const> = http:http("POST", path, { body = "{}", timeout_ms = timeout_ms })
  local reply <const> = response and response.status == 200 and json.decode(response.body)
  return type(reply) == "table" and reply or nil
end

-- Lists the members that a node has in its log.
local function list_members(access, target, timeout_ms)
  local reply <const>, members <const> = ask(access, target, "/v3/cluster/member/list", timeout_ms), {}
  for i, member in ipairs(reply and reply.members or {}) do
    members[i] = { id = member.name, address = member.clientURLs[1]:match "//(.*)" }
  end
  return members[1] and { ok = true, status = 200, members = members, leader_id = "" }
end

--- Sends GET /cluster, but does not wait for a leader. Without one, a member can have only its `id` and `address`.
-- @param node a connection of kvserver.tools.session.remote
-- @treturn ?table the response; or nil and a failure
function M.cluster(node)
  local http <const> = node:http()
  local function send(timeout_ms)
    local target <const> = http.targets[http.at]
    local reply <const>, kind, text = http:cluster { timeout_ms = timeout_ms, retry_ms = 0 } -- moves on if it fails
    return kind == "no_leader" and list_members(node.access, target, timeout_ms) or reply, kind, text
  end
  local last <const> = retry.run(http.clock, { send = send, move_on = function() return "other" end }, {
    effect = "read", retry_ms = http.retry_ms, timeout_ms = http.timeout_ms, is_bounded = http.is_bounded,
  })
  return common.checked(last.response, last.kind, last.text)
end

--- Returns the progress of a node, or nothing if the node does not tell it.
-- @tparam table access
-- @tparam string address
-- @tparam ?number timeout_ms
-- @treturn ?integer the last applied index
-- @treturn ?integer the commit index
function M.progress(access, address, timeout_ms)
  local reply <const> = ask(access, endpoint.parse(address), "/v3/maintenance/status", timeout_ms)
  if reply then return tonumber(reply.raftAppliedIndex or 0), tonumber(reply.raftIndex or 0) end
end

return M
