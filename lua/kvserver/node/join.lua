--- Makes a new node a member of a running cluster (`kvserver --join HOST:PORT,...`). The new node asks the listed
-- members in turn to add it, until one of them confirms this. Entries from the leader are no confirmation, because the
-- leader can fail before the entry that adds the node is committed.
--
-- A node that is alone in a cluster of its own asks, too. If the listed members belong to another cluster, they refuse
-- it, and it stops. Otherwise they are its future members, and it serves while it waits for them.
local addresses = require "kvserver.node.addresses"
local client = require "kvserver.client"
local endpoint = require "kvserver.base.endpoint"
local errors = require "kvserver.errors"
local log = require "kvserver.log"
local targets = require "kvserver.client.targets"
local task = require "kvserver.task"

local M = {}

local REQUEST_TIMEOUTS <const> = 2 -- the leader waits for this many election timeouts before it refuses a request
local REQUEST_MS <const> = 2000 -- additional time for a request; after it, the node asks the next member
local RETRY_MS <const> = 500
local FIRST_CHECK_MS <const> = 500

local REFUSED <const> = "--join: %s refuses this node: %s"
local NO_CLUSTER <const> = "that node does not belong to a cluster yet"
local HOW_TO_BOOTSTRAP <const> = "; the first nodes of a cluster start without --join, and list each other in --peers, "
  .. "but if that node had data before, check that its disk is mounted"
-- These errors show that the members belong to another cluster than the node's data directory.
local OTHER_CLUSTER <const> = { foreign = true, id_used = true }
-- Advice that is appended to the error message, by error code.
local ADVICE <const> = {
  unauthorized = "; set the environment variable KVSERVER_TOKEN to the secret of an admin token, or use --tls-cert",
}

-- Returns the address to which the other members connect.
local function address_of(node, config)
  local address <const> = config.advertise or config.listen
  return (address:gsub(":0$", ":" .. node:port()))
end

-- Returns "member" if the node's configuration shows that it has joined, "alone" if the node is the only member, and
-- otherwise "new". A learner is "new", because the entry that has added it may not be committed.
local function standing_of(node)
  local known <const>, number <const> = node:members(), node:standing().number
  for _, member in ipairs(known and known.members or {}) do
    if member.number == number and member.role ~= "learner" then return #known.members > 1 and "member" or "alone" end
  end
  return "new"
end

-- Returns whether a member is ready in another cluster than the node's. This question needs no token.
local function serves_other_cluster(http, node)
  return (http:readyz() or {}).ok and http.last_cluster ~= nil and http.last_cluster ~= node:members().cluster
end

-- Returns the endpoints in --join.
local function members_of(config)
  local members <const> = {}
  for address in config.join:gmatch "[^,]+" do members[#members + 1] = endpoint.parse(address) end
  return members
end

local function connect(member, config, timeout_ms)
  return targets.connect({ member }, {
    timeout_ms = timeout_ms, ca = config.tls_ca, cert = config.tls_cert, key = config.tls_key,
    insecure = true, -- see check_token
  })
end

-- Returns why the node must not send its token, or nil. A node without TLS that other machines reach is meant to use
-- plain text. Any other node that asks another machine may only lack its options for TLS.
local function check_token(config)
  local options <const> = { ca = config.tls_ca, insecure = config.insecure or config.advertise ~= nil }
  for _, member in ipairs(members_of(config)) do
    if client.exposed_endpoint({ member }, options) and not addresses.is_local(member.address) then
      return ("--join: KVSERVER_TOKEN would go to %s without TLS; add --tls-ca, --tls-cert and --tls-key, or "
        .. "--insecure if the cluster uses http://"):format(member.address)
    end
  end
  return nil
end

-- Asks a member whether its cluster can reach the default address of the node. Returns true; or nil, a message, and
-- "usage" if it cannot. The members count, and not the address that was asked, which can be a proxy.
local function check_default_address(http, member, config)
  if not addresses.joins_with_default(config) then return true end
  local own <const>, kind, text = http:healthz()
  if not own then
    return nil, ("%s: %s; if the cluster is on other machines, this node also needs --listen"):format(kind, text)
  end
  local reply <const>, failure, detail = http:cluster()
  if not reply then return nil, ("%s: %s"):format(failure, detail) end
  if reply.members and not reply.members[1] then return nil, NO_CLUSTER end
  local others <const>, alias = {}, nil
  for _, listed in ipairs(reply.members or {}) do
    if listed.id ~= config.id then table.insert(others, listed.address) end
    if listed.id == own.id and addresses.is_local(member.address) then alias = listed.address end
  end
  -- If no other member is known, the one that was asked counts.
  others[1] = others[1] or member.address
  local why <const> = addresses.check_default(config, others, alias, addresses.is_local)
  if why then return nil, why, "usage" end
  return true
end

--- Asks the members of --join once whether their cluster can reach the node, before its data directory is created.
-- @tparam table config the result of kvserver.node.config.complete
-- @treturn ?string why the node must not start
function M.check_address(config)
  if not addresses.joins_with_default(config) then return nil end
  local exposed <const> = check_token(config)
  if exposed then return exposed end
  for _, member in ipairs(targets.resolve(members_of(config))) do
    local http <close> = connect(member, config, FIRST_CHECK_MS)
    local is_reachable <const>, why, kind = check_default_address(http, member, config)
    if is_reachable or kind then return why end
  end
  return nil
end

-- Returns why one of the several addresses of a name is not worth asking, or nil. The name can include this node, and
-- other new nodes that do not know the name. Their answers are not those of the cluster. The second result is
-- "unknown_name" or "self" in these cases.
local function why_to_skip(http, node, config)
  local reply <const>, kind, text = http:healthz()
  if not reply then return ("%s: %s"):format(kind, text) end
  if reply.err_code == "foreign_site" then return reply.err_msg, "unknown_name" end
  if reply.id == config.id and http.last_cluster == (node:members() or {}).cluster then
    return "that is this node", "self"
  end
  return nil
end

-- Asks one member to add the node. Returns true; or nil, an error message, and whether the node must stop ("usage": its
-- options are wrong). A node that has data may be a member already, so a refusal of its token, for example, does not
-- stop it. The last result is the second one of why_to_skip.
local function ask(member, node, config)
  local election_ms <const> = tonumber(config.election_ms:match "%d+$")
  local http <close> = connect(member, config, REQUEST_TIMEOUTS * election_ms + REQUEST_MS)
  if member.ip then
    local skipped <const>, cause <const> = why_to_skip(http, node, config)
    if skipped then return nil, skipped, false, cause end
  end
  local is_reachable <const>, problem, final = check_default_address(http, member, config)
  if not is_reachable then return nil, problem, final end
  local reply <const>, kind, text = http:add_member { id = config.id, address = address_of(node, config) }
  if not reply then return nil, ("%s: %s"):format(kind, text), false end
  if reply.ok then return true end
  if reply.err_code == "no_leader" and (http:readyz() or {}).reason == "founding" then
    return nil, NO_CLUSTER, false
  end
  local why <const> = (reply.err_msg or ("HTTP status %d"):format(reply.status)) .. (ADVICE[reply.err_code] or "")
  if standing_of(node) == "alone" and (OTHER_CLUSTER[reply.err_code] or serves_other_cluster(http, node)) then
    return nil, "this node has run alone, so its data directory holds a cluster of its own; to keep its data, start "
      .. "the node without --join; to be a member, keep this directory for --restore, and start it with an empty "
      .. "directory"
      .. (reply.err_code == "id_used" and "; " .. why or ""), true
  end
  if node:members() then return nil, why, reply.err_code == "foreign" end
  return nil, why, errors.class(reply) == "refused"
end

local function ask_in_turn(members, node, config)
  local logged <const> = {} -- member -> the last logged error; a repeated error is not logged again
  while standing_of(node) ~= "member" do
    local rejections <const>, may_serve <const> = {}, {} -- both by the address in --join
    for _, target in ipairs(targets.resolve(members)) do
      local member <const> = targets.label(target)
      local added <const>, why, final, cause = ask(target, node, config)
      if final == "usage" then return nil, why, "usage" end
      if final then return nil, REFUSED:format(member, why), "refused" end
      if added then
        log.write("info", "join", "added", { by = target.address })
        return true
      end
      -- A node that has a cluster waits for its future members, which must not bootstrap another one.
      if why == NO_CLUSTER and not node:members() then why = why .. HOW_TO_BOOTSTRAP end
      if cause == "unknown_name" then rejections[target.address] = why end
      if not cause then may_serve[target.address] = true end
      if target.ip then why = ("at %s: %s"):format(target.ip, why) end
      if logged[member] ~= why then log.write("warn", "join", "not_added", { by = target.address, why = why }) end
      logged[member] = why
    end
    for _, member in ipairs(members) do
      local why <const> = not may_serve[member.address] and rejections[member.address]
      if why and not node:members() then return nil, REFUSED:format(member.address, why), "refused" end
    end
    task.sleep(RETRY_MS)
  end
  return true
end

--- Joins the cluster. Returns at once if the node is a member already.
-- @param node the new node (see kvserver.server)
-- @tparam table config the result of kvserver.node.config.complete
-- @treturn ?boolean true; or nil, a message, and "refused" (by the cluster) or "usage" (the options are wrong)
function M.run(node, config)
  local exposed <const> = standing_of(node) ~= "member" and check_token(config)
  if exposed then return nil, exposed, "usage" end
  local members <const> = {}
  for _, member in ipairs(members_of(config)) do
    -- All nodes can have the same list. A restored node would accept itself, and then not ask the others.
    if member.address ~= address_of(node, config) then members[#members + 1] = member end
  end
  members[1] = members[1] or endpoint.parse(address_of(node, config))
  if standing_of(node) ~= "alone" then return ask_in_turn(members, node, config) end
  -- This node serves as soon as it has listened for a cluster, so a silent member must not delay the others.
  local over <const>, askers = task.event(), {}
  for i, member in ipairs(targets.resolve(members)) do
    askers[i] = task.spawn(function() over:set(ask_in_turn({ member }, node, config)) end)
  end
  local _, joined, why, kind = over:wait()
  for _, asker in ipairs(askers) do asker:cancel() end
  return joined, why, kind
end

return M
