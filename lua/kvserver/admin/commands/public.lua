--- Asks a node for what it tells everybody (see kvserver.admin.commands). A node without a leader accepts no token,
-- because it cannot know whether the token was removed. But it still answers the calls of etcd's API that need none.
--
--     local members = public.members(node.access, "10.0.0.1:7000", 1000)
local client = require "kvserver.client"
local common = require "kvserver.admin.commands.common"
local json = require "kvserver.json"

local M = {}

local function ask(access, address, path, timeout_ms)
  local anonymous <const> = common.merged(access)
  anonymous.token, anonymous.cert, anonymous.key = false, nil, nil
  local http <close> = client.connect(address, anonymous)
  local response <const> = http:http("POST", path, { body = "{}", timeout_ms = timeout_ms })
  local reply <const> = response and response.status == 200 and json.decode(response.body)
  return type(reply) == "table" and reply or nil
end

--- Lists the members that a node has in its log.
-- @tparam table access the options of kvserver.client.connect
-- @tparam string address
-- @tparam ?number timeout_ms
-- @treturn ?{table,...} `id` and `address` of each member; nil if the node lists none
function M.members(access, address, timeout_ms)
  local reply <const>, members <const> = ask(access, address, "/v3/cluster/member/list", timeout_ms), {}
  for i, member in ipairs(reply and reply.members or {}) do
    members[i] = { id = member.name, address = member.clientURLs[1]:match "//(.*)" }
  end
  return members[1] and members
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
