--- Checks that the endpoints of a connection belong to one cluster. A client uses the first endpoint that responds, so
-- it would not notice a node that runs alone, or that has returned with an empty disk.
--
--     local mixed <const> = endpoints.compare(node) --> "the endpoints belong to different clusters: ..."
local arguments = require "kvserver.base.arguments"
local client = require "kvserver.client"
local endpoint = require "kvserver.base.endpoint"
local task = require "kvserver.task"

local M = {}

local ANSWER_MS <const> = 2000 -- an endpoint that is silent for so long is not compared
local TIMEOUT_SHARE <const> = 4

local function cluster_of(node, address)
  local http <close> = client.connect(address, node.access)
  http:healthz { timeout_ms = math.min(ANSWER_MS, (node.timeout_ms or math.huge) / TIMEOUT_SHARE), retry_ms = 0 }
  return http.last_cluster
end

--- Asks all endpoints for their cluster. This needs no token.
-- @param node the connection of a console (see kvserver.tools.console.node)
-- @treturn ?string a message if the clusters differ
-- @treturn ?string in that case, the endpoints of the cluster that has most of those that have told theirs
function M.compare(node)
  local list <const>, asked <const> = endpoint.parse_list(node.about.address), {}
  if #list == 1 then return nil end
  for i, one in ipairs(list) do asked[i] = task.spawn(cluster_of, node, one.address) end
  local clusters <const>, by_id <const>, count = {}, {}, 0
  for i, one in ipairs(list) do
    local id <const> = asked[i]:join()
    if id then
      if not by_id[id] then clusters[#clusters + 1] = { id = id } end
      by_id[id], count = by_id[id] or clusters[#clusters], count + 1
      table.insert(by_id[id], one.address)
    end
  end
  if #clusters < 2 then return nil end
  local parts <const>, majority = {}, nil
  for i, cluster in ipairs(clusters) do
    parts[i] = ("%s has %s"):format(cluster.id, table.concat(cluster, ","))
    if 2 * #cluster > count then majority = table.concat(cluster, ",") end
  end
  return "the endpoints belong to different clusters: " .. table.concat(parts, "; "), majority
end

--- Returns a connection to one cluster, for a command that copies its data. If the endpoints differ, warns and keeps
-- those of the majority, so that one stray node does not end the nightly backups. Raises an error if there is none.
-- @param node the connection of a console
-- @return a connection for kvserver.admin.transfer.link; a `<close>` value that leaves `node` open
function M.of_one_cluster(node)
  local mixed <const>, majority <const> = M.compare(node)
  if mixed and not majority then error(mixed .. "; name the endpoints of one cluster", 0) end
  if mixed then arguments.warn(("%s; using only %s"):format(mixed, majority)) end
  local own <const> = majority and client.connect(majority, node.access)
  return setmetatable({
    about = majority and { address = majority }, http = function() return own or node:http() end,
  }, { __index = node, __close = function() return own and own:close() end })
end

return M
