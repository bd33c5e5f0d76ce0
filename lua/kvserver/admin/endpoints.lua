--- Checks that the endpoints of a connection belong to one cluster. A client uses the first endpoint that responds, so
-- it would not notice a node that runs alone, or that has returned with an empty disk, or that was removed.
--
--     local mixed <const> = endpoints.compare(node) --> "the endpoints belong to different clusters: ..."
local arguments = require "kvserver.base.arguments"
local common = require "kvserver.admin.commands.common"
local errors = require "kvserver.errors"
local targets = require "kvserver.client.targets"
local task = require "kvserver.task"

local M = {}

local ANSWER_MS <const> = 2000 -- an endpoint that is silent for so long is not compared
local TIMEOUT_SHARE <const> = 4
local MEMBERS_MS <const> = 1000 -- for the list of another endpoint
local OLD_LIST <const> = "the list of members can be old: it is from a node that knows no leader, or that was removed"

-- Returns the `id` and the `cluster` of the node at a target; nil if none responds.
local function identify(node, target)
  local http <close> = targets.connect({ target }, node.access)
  local own <const> = http:healthz {
    timeout_ms = math.min(ANSWER_MS, (node.timeout_ms or math.huge) / TIMEOUT_SHARE), retry_ms = 0,
  }
  if own and type(own.id) == "string" then return { id = own.id, cluster = http.last_cluster } end
  return nil
end

local function labels_of(list)
  local labels <const> = {}
  for i, one in ipairs(list) do labels[i] = targets.label(one) end
  return table.concat(labels, ",")
end

-- Counts the endpoints of each cluster. A name counts once: for the cluster of most of its nodes, or else of the first.
local function count_endpoints(list, nodes)
  local tallies <const> = {}
  for i, one in ipairs(list) do
    local id <const>, endpoint <const> = nodes[i] and nodes[i].cluster, one.ip and one.address or i
    if id then
      local tally <const> = tallies[endpoint] or {}
      tallies[endpoint], tally[#tally + 1], tally[id] = tally, id, (tally[id] or 0) + 1
    end
  end
  local counts <const>, total = {}, 0
  for _, tally in pairs(tallies) do
    local best = tally[1]
    for _, id in ipairs(tally) do
      if tally[id] > tally[best] then best = id end
    end
    counts[best], total = (counts[best] or 0) + 1, total + 1
  end
  return counts, total
end

--- Asks all targets (see kvserver.client.targets) for their cluster. This needs no token.
-- @param node the connection of a console (see kvserver.tools.session.node)
-- @treturn ?string a message if the clusters differ
-- @treturn ?table in that case, the targets of the cluster that has the majority of the endpoints that have responded.
-- Its field `is_unanimous` is true if only the addresses within a name differ
-- @treturn table the position of a target -> the `id` of its node, and its `cluster` if it has one
function M.compare(node)
  local list <const>, asked <const> = targets.all(node:http()), {}
  local nodes <const> = {}
  if #list == 1 then return nil, nil, nodes end
  for i, one in ipairs(list) do asked[i] = task.spawn(identify, node, one) end
  local clusters <const>, by_id <const> = {}, {}
  local seen <const> = {} -- several addresses of a name can lead to one node, which counts once
  for i, one in ipairs(list) do
    local found <const> = asked[i]:join()
    local key <const> = found and ("%s %s %s"):format(one.ip and one.address or i, found.id, found.cluster)
    if found and not seen[key] then nodes[i], seen[key] = found, true end
    local id <const> = nodes[i] and nodes[i].cluster
    if id then
      if not by_id[id] then clusters[#clusters + 1] = { id = id } end
      by_id[id] = by_id[id] or clusters[#clusters]
      table.insert(by_id[id], one)
    end
  end
  if #clusters < 2 then return nil, nil, nodes end
  local parts <const>, majority = {}, nil
  local counts <const>, total <const> = count_endpoints(list, nodes)
  for i, cluster in ipairs(clusters) do
    parts[i] = ("%s has %s"):format(cluster.id, labels_of(cluster))
    cluster.is_unanimous = counts[cluster.id] == total
    if 2 * (counts[cluster.id] or 0) > total then majority = cluster end
  end
  return "the endpoints belong to different clusters: " .. table.concat(parts, "; "), majority, nodes
end

-- Only a list from the leader has the field `reachable`.
local function is_from_leader(members)
  return members[1] ~= nil and type(members[1].reachable) == "boolean"
end

local function members_at(node, target)
  local http <close> = targets.connect({ target }, node.access)
  local reply <const> = common.checked(http:cluster { timeout_ms = MEMBERS_MS, retry_ms = 0 })
  return reply and is_from_leader(reply.members) and reply.members
end

-- Returns the list of an endpoint that has a leader, or nil.
local function find_current(node)
  local list <const>, asked <const>, current = targets.all(node:http()), {}, nil
  for i, one in ipairs(#list > 1 and list or {}) do asked[i] = task.spawn(members_at, node, one) end
  for _, one in ipairs(asked) do
    if current then one:cancel() else current = one:join() end
  end
  return current
end

local function with_warning(old)
  arguments.warn(OLD_LIST)
  return old, true
end

--- Returns the members as GET /cluster lists them. Asks the other endpoints if the node has no leader, and warns if
-- none has one. Raises an error if the node does not answer, or has been removed.
-- @param node the connection of a console
-- @treturn {table,...}
-- @treturn ?boolean true if the list can be old
function M.members(node)
  local members <const> = common.expect(node:http():cluster()).members
  local current <const> = is_from_leader(members) and members or find_current(node)
  if current then return current end
  if (node:http():readyz { retry_ms = 0 } or {}).reason == "removed" then
    errors.raise("removed", "this node is no longer a member, so its list of members is old; name a current member")
  end
  return with_warning(members)
end

--- Like M.members, but needs neither a leader nor the check of a token. A member may have only `id` and `address`.
-- @param node the connection of a console
-- @treturn {table,...}
function M.peers(node)
  local peers <const> = common.expect(node:call "raft.peers")
  for _, peer in ipairs(peers) do
    if peer.role == "leader" then return peers end
  end
  return find_current(node) or with_warning(peers)
end

--- Returns a connection to one cluster, for a command that copies its data. If the endpoints differ, warns and keeps
-- those of the majority, so that one stray node does not end the nightly backups. Raises an error if there is none.
-- @param node the connection of a console
-- @return a connection for kvserver.admin.transfer.link; a `<close>` value that leaves `node` open
function M.of_one_cluster(node)
  local mixed <const>, majority <const> = M.compare(node)
  if mixed and not majority then error(mixed .. "; name the endpoints of one cluster", 0) end
  if mixed then arguments.warn(("%s; using only %s"):format(mixed, labels_of(majority))) end
  local own <const> = majority and targets.connect(majority, node.access)
  return setmetatable({
    http = function() return own or node:http() end,
  }, { __index = node, __close = function() return own and own:close() end })
end

return M
