--- The admin command that shows whether nodes are ready (see kvserver.admin.commands).
local arguments = require "kvserver.base.arguments"
local client = require "kvserver.client"
local clocks = require "kvserver.admin.clocks"
local common = require "kvserver.admin.commands.common"
local endpoint = require "kvserver.base.endpoint"
local compare_clusters = require("kvserver.admin.endpoints").compare
local errors = require "kvserver.errors"
local targets = require "kvserver.client.targets"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local uv = require "luv"

local checked <const> = common.checked

local ATTEMPT_MS <const> = 1000 -- the first wait for the list of members, which a follower gets from the leader
local NS_PER_MS <const> = 1000000
local ROWS <const> = { columns = { "id", "address", "ready", "reason", "behind", "next_action" } }
local NO_RESPONSE <const> = "no_response"
local LEADERLESS <const> = { no_leader = true, no_quorum = true, founding = true, [NO_RESPONSE] = true }

-- Calls `ask` for all items at the same time. Returns the results by position, as soon as all are there, one of them
-- `is_enough`, or the time is over.
local function ask_all(items, timeout_ms, ask, is_enough)
  local results <const>, tasks <const>, done <const>, left = {}, {}, task.event(), #items
  for i, item in ipairs(items) do
    tasks[i] = task.spawn(function()
      results[i] = ask(item)
      left = left - 1
      if left == 0 or is_enough and is_enough(results[i]) then done:set() end
    end)
  end
  done:wait(timeout_ms)
  for _, one in ipairs(tasks) do one:cancel() end
  return results
end

local function silent(why)
  return { reason = NO_RESPONSE, next_action = why .. "; check that the node runs, and whether it needs --ca" }
end

local function has_leader(answer)
  return answer.members ~= nil and answer.leader_id ~= ""
end

-- A removed node also lists the members, but only a single member's own answer has the address at which it is reached.
local function is_complete(answer)
  return has_leader(answer) and (#answer.members > 1 or answer.members[1].id == answer.endpoint_id)
end

-- Asks one target for the members. Returns the response of GET /cluster, or a table with the `failure`.
local function ask_for_members(access, target, timeout_ms)
  local http <close> = targets.connect({ target }, access)
  local own <const>, silence = checked(http:healthz { timeout_ms = timeout_ms, retry_ms = 0 })
  if not own then return { failure = silence } end
  local answer <const>, why = checked(http:cluster {
    timeout_ms = math.min(ATTEMPT_MS, timeout_ms), retry_ms = timeout_ms,
  })
  if not answer or not answer.members[1] then return { failure = why } end
  -- A single node is often behind a forwarded port, where its own address is of no use.
  if #answer.members == 1 and answer.members[1].id == own.id then answer.members[1].address = target.address end
  answer.endpoint_id = own.id
  return answer
end

-- Returns the best answer of the endpoints: one with a leader is up to date. Returns nil if no endpoint knows the
-- members, and nil and true if they need a token and there is none. Raises an error for any other reason than an
-- outage, such as a wrong token.
local function find_members(access, endpoints, timeout_ms)
  local answers <const> = ask_all(endpoints, timeout_ms, function(one)
    return ask_for_members(access, one, timeout_ms)
  end, is_complete)
  local best, refusal
  for i = 1, #endpoints do
    local answer <const> = answers[i] or {}
    if is_complete(answer) then return answer end
    if has_leader(answer) then best = answer end
    best = best or answer.members and answer
    refusal = refusal or answer.failure and not errors.is_outage(errors.kind_of(answer.failure)) and answer.failure
  end
  if best or not refusal then return best end
  if errors.kind_of(refusal) == "unauthorized" and (client.default_token() or "") == "" then return nil, true end
  error(refusal)
end

-- Returns the record of one node, with the reading of its `clock`, and its `role` if it is ready. If `member` has an
-- id, the node must have this id, and belong to `cluster`.
local function ask_node(access, target, member, cluster, timeout_ms)
  local http <close> = targets.connect({ target }, access)
  local sent_ms <const> = uv.hrtime() // NS_PER_MS
  local now <const>, _, text = http:readyz { timeout_ms = timeout_ms, retry_ms = 0 }
  if not now then return silent(text) end
  local clock <const> = clocks.reading(member.id or member.address, http.last_date, sent_ms, uv.hrtime() // NS_PER_MS)
  if not now.ok then
    local action <const> = now.store_full and now.err_msg .. "; " .. now.store_full or now.err_msg
    return { reason = now.reason or now.err_code, behind = now.behind, next_action = action, clock = clock }
  end
  if member.id and (now.id ~= member.id or (http.last_cluster or cluster) ~= cluster) then
    return { reason = "other_node", next_action = ("the node %s of the cluster %s has the address of this member")
      :format(now.id, http.last_cluster) }
  end
  if not now.store_full then return { id = now.id, ready = true, role = now.role, clock = clock } end
  return { id = now.id, ready = true, role = now.role, reason = "store_full", clock = clock,
    next_action = ("the store is full; %s; delete keys (see kvctl du), or raise this limit"):format(now.store_full) }
end

-- Returns the record of a member or an endpoint. If it has several of the targets in `given`, the best answer counts.
local function ask_member(access, given, member, cluster, timeout_ms)
  local own <const> = {}
  for _, target in ipairs(given) do
    if target.address == member.address then own[#own + 1] = target end
  end
  own[1] = own[1] or endpoint.parse(member.address)
  local rows <const> = ask_all(own, timeout_ms, function(target)
    return ask_node(access, target, member, cluster, timeout_ms)
  end, function(row) return row.ready end)
  local best = silent "no response in time"
  for i = 1, #own do
    if rows[i] and (rows[i].ready or best.reason == NO_RESPONSE) then best = rows[i] end
  end
  return best
end

-- Returns the value of --node for a target. It keeps the http:// of its endpoint, without which no token is sent.
local function node_option(endpoints, target)
  local ip <const> = target.ip
  local address <const> = ip and (ip:find ":" and "[%s]:%d" or "%s:%d"):format(ip, target.port) or target.address
  for _, one in ipairs(endpoints) do
    if one.scheme == "http" and one.address == target.address then return "http://" .. address end
  end
  return address
end

-- Warns of each endpoint at which a node runs that is not a member, such as one that waits for a cluster that another
-- node has already bootstrapped alone. An endpoint can be another name of a member, so the ids are compared.
local function warn_of_strangers(endpoints, given, nodes, found)
  local addresses <const> = {}
  for _, member in ipairs(found.members) do addresses[member.id] = member.address end
  if #given == 1 then nodes = { { id = found.endpoint_id, cluster = found.cluster } } end
  for i, one in ipairs(given) do
    local node <const> = nodes[i]
    local address <const> = node and addresses[node.id]
    if node and not (address == one.address or address and node.cluster == found.cluster) then
      arguments.warn(texts.terminal(("health: %s (%s) runs, but is not a member of this cluster; for the reason, run "
        .. "kvctl health --node %s"):format(node.id, one.address, node_option(endpoints, one))))
    end
  end
end

-- Returns whether the rows of the endpoints can replace those of the members, as before the first token of a cluster.
local function stands_for_cluster(rows, leader_id)
  if not leader_id then return false end
  for _, row in ipairs(rows) do
    if row.id ~= leader_id then return true end
  end
  return false
end

-- Runs kvctl health. Half of the time is for finding the members, so that the rest is enough to ask them.
local function run(shell, call)
  local access <const>, timeout_ms <const> = shell.node.access, shell.node.access.retry_ms
  local endpoints <const> = endpoint.parse_list(shell.node.path) -- --node takes the place of --endpoints
  local comparing <const> = not call.given.node and task.spawn(compare_clusters, shell.node)
  local given <const> = call.given.node and endpoints or targets.all(shell.node:http())
  local deadline_ms <const> = task.now_ms() + timeout_ms
  local found, lacks_token
  if not call.given.node then found, lacks_token = find_members(access, given, math.ceil(timeout_ms / 2)) end
  found = found or {}
  local members <const>, left_ms <const> = found.members or endpoints, math.max(1, deadline_ms - task.now_ms())
  local answers <const> = {}
  for i, member in ipairs(members) do
    answers[i] = task.spawn(ask_member, access, given, member, found.cluster, left_ms)
  end
  local rows <const>, problems <const>, is_led = setmetatable({}, ROWS), {}, false
  local readings <const>, hint, leader_id = {}, "", nil
  for i, member in ipairs(members) do
    local row <const> = answers[i]:join()
    row.id, row.address, row.ready = member.id or row.id, member.address, row.ready or false
    if row.role == "leader" then leader_id = row.id end
    readings[#readings + 1], row.clock, row.role = row.clock, nil, nil
    row.behind = row.behind ~= 0 and row.behind or nil
    rows[i], is_led = setmetatable(row, ROWS), is_led or not LEADERLESS[row.reason]
    if not row.ready then problems[#problems + 1] = ("%s (%s)"):format(row.id or row.address, row.reason) end
    if #endpoints == 1 and row.ready and row.id == found.endpoint_id then
      hint = ("; %s is ready; to ask only this node, use --node %s")
        :format(row.id, node_option(endpoints, endpoints[1]))
    end
  end
  shell:show(rows)
  local skew <const> = clocks.compare(readings)
  if skew then arguments.warn(texts.terminal("health: " .. skew)) end
  local mixed, majority, nodes
  if comparing then mixed, majority, nodes = comparing:join() end
  if found.members then warn_of_strangers(endpoints, given, nodes, found) end
  if nodes and next(nodes, (next(nodes))) then hint = "" end -- the endpoint stands for several nodes
  if mixed and not (majority and majority.is_unanimous) then error(mixed, 0) end
  if mixed then arguments.warn("health: " .. mixed) end
  if lacks_token and not stands_for_cluster(rows, leader_id) then
    error(("the list of members needs a token; set KVSERVER_TOKEN, name the leader and the other members as endpoints, "
      .. "or ask a single node with --node %s"):format(node_option(endpoints, endpoints[1])), 0)
  end
  if lacks_token then arguments.warn "health: only the endpoints are asked; to ask all members, set KVSERVER_TOKEN" end
  if problems[1] then
    error(errors.failure(not is_led and "no_leader" or nil, "not ready: " .. table.concat(problems, ", ") .. hint))
  end
  if not (found.members or call.given.node or lacks_token) then
    errors.raise("timeout", "no endpoint has listed the members")
  end
end

return {
  {
    name = "health",
    takes = {},
    summary = "Shows whether this node is ready to serve, as GET /readyz does",
    help = "The command works without a leader.",
    returns = "a record with the field ready; if ready is false, also the reason, the number of missing entries, and "
      .. "what to do",
    example = "health()",
    columns = { "ready", "reason", "behind", "next_action" },
    on_node = function(context)
      local now <const> = context.node:status()
      return {
        ready = now.not_ready == nil, reason = now.not_ready, behind = now.behind, next_action = now.next_action,
      }
    end,
    over_http = function(node)
      local now <const>, kind, text = node:http():readyz { retry_ms = 0 }
      if now and now.err_code == "not_ready" then
        return { ready = false, reason = now.reason, behind = now.behind, next_action = now.err_msg }
      end
      local ok <const>, why = checked(now, kind, text)
      return ok and { ready = true }, why
    end,
    kvctl = {
      summary = "Shows whether all members are ready to serve", connects_itself = true, run = run,
      help = "The command asks all members at the same time, and ends within --timeout. The exit code is 0 if all are "
        .. "ready, 3 if none of them responds or has a leader, and otherwise 1, as for endpoints of different "
        .. "clusters. If the cluster needs a token and there is none, the exit code is 1. But if there are several "
        .. "endpoints and one of them leads, the command checks these instead of the members.",
      more_flags = { {
        flag = "--node", argument = "HOST:PORT", help = "Ask only this node instead of the members; needs no token",
        parse = function(text) return endpoint.parse(text) and text, "HOST:PORT or a URL" end,
      } },
    },
  },
}
