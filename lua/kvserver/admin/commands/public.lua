--- Asks a node for what it tells everybody (see kvserver.admin.commands). A node without a leader accepts no token,
-- because it cannot know whether the token was removed. But it still answers the calls of etcd's API that need none.
--
--     local members = assert(public.cluster(node)).members
local client = require "kvserver.client"
local common = require "kvserver.admin.commands.common"
local errors = require "kvserver.errors"
local json = require "kvserver.json"
local task = require "kvserver.task"

local M = {}

local function ask(access, address, path, timeout_ms)
  local anonymous <const> = common.merged(access)
  anonymous.token, anonymous.cert, anonymous.key = false, nil, nil
  local http <close> = client.connect(address, anonymous)
  local response <const> = http:http("POST", path, { body = "{}", timeout_ms = timeout_ms })
  local reply <const> = response and response.status == 200 and json.decode(response.body)
  return type(reply) == "table" and reply or nil
end

-- Lists the members that a node has in its log, if the node has refused GET /cluster because it has no leader.
local function instead_of(failure, access, address)
  if errors.kind_of(failure) ~= "no_leader" then return nil end
  local reply <const>, members <const> = ask(access, address, "/v3/cluster/member/list"), {}
  for i, member in ipairs(reply and reply.members or {}) do
    members[i] = { id = member.name, address = member.clientURLs[1]:match "//(.*)" }
  end
  return members[1] and { members = members, leader_id = "" }
end

--- Sends GET /cluster, but does not wait for a leader. Without one, a member can have only its `id` and `address`.
-- @param node a connection of kvserver.tools.console.remote
-- @treturn ?table the response; or nil and a failure
function M.cluster(node)
  local http <const> = node:http()
  local address <const>, deadline_ms <const> = http.targets[http.at].address, task.now_ms() + http.retry_ms
  local cluster, why = common.checked(http:cluster { retry_ms = 0 })
  cluster = cluster or instead_of(why, node.access, address)
  if not cluster and errors.is_outage(errors.kind_of(why)) and task.now_ms() < deadline_ms then
    cluster, why = common.checked(http:cluster { retry_ms = deadline_ms - task.now_ms() })
    cluster = cluster or instead_of(why, node.access, address)
  end
  return cluster, not cluster and why or nil
end

--- Returns the progress of a node, or nothing if the node does not tell it.
-- @tparam table access
-- @tparam string address
-- @tparam ?number timeout_ms
-- @treturn ?integer the last applied index
-- @treturn ?integer the commit index
function M.progress(access, address, timeout_ms)
  local reply <const> = ask(access, address, "/v3/maintenance/status", timeout_ms)
  if reply then return tonumber(reply.raftAppliedIndex or 0), tonumber(reply.raftIndex or 0) end
end

return M
