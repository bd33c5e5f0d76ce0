--- Checks that the addresses in the options of a node suit its cluster:
--
--   * A node with --join must not give its default address, which is a loopback address, to a cluster on other
--     machines. The other members could not reach it there, and the cluster would lose a member without any error.
--   * A member of a larger cluster must be told about another member (`must_stay_alone` in kvserver.node.config).
--
--     local why <const> = addresses.check_default(config, { "10.0.0.1:7000" }, nil, addresses.is_local)
local configuration = require "kvserver.node.config"
local log = require "kvserver.log"
local options = require "kvserver.node.options"
local program = require "kvserver.program"
local targets = require "kvserver.client.targets"
local uv = require "luv"

local M = {}

local function host_of(address)
  return (address:match("^(.+):%d+$"):gsub("^%[(.*)%]$", "%1"))
end

local function join_list(config)
  local list <const> = {}
  for address in config.join:gmatch "[^,]+" do table.insert(list, address) end
  return list
end

-- Looks up a host without letting the event loop run, so that a node does not get its first turn meanwhile.
local function look_up_blocking(host)
  local found <const> = uv.getaddrinfo(host, nil, { socktype = "stream" })
  for i, one in ipairs(found or {}) do found[i] = one.addr end
  return found
end

-- Removes the zone of an IPv6 address, and the prefix of a mapped IPv4 address.
local function plain(ip)
  return ip:match "^::ffff:(%d+%..*)$" or ip:match "^[^%%]*"
end

local function resolves_to_own(address, resolve)
  if options.is_loopback(address) or options.is_wildcard(address) then return true end
  local found <const> = resolve(host_of(address))
  if not found then return nil end
  local own <const> = {}
  for _, ip in ipairs(program.own_addresses()) do own[plain(ip)] = true end
  for _, ip in ipairs(found) do
    if own[plain(ip)] or plain(ip):find "^127%." then return true end
  end
  return false
end

--- Returns whether an address belongs to this machine. The calling task waits for the lookup of a name.
-- @tparam string address HOST:PORT
-- @treturn ?boolean nil if the name cannot be resolved
function M.is_local(address)
  return resolves_to_own(address, targets.look_up)
end

--- Returns whether a node joins a cluster without being told its own address.
-- @tparam table config the result of kvserver.node.config.complete
-- @treturn boolean
function M.joins_with_default(config)
  return config.join ~= nil and not config.advertise and not configuration.is_given(config, "listen")
end

--- Checks that the default address suits a cluster. If the name of a member cannot be resolved, the addresses in --join
-- decide. A failure of the name server must not stop a cluster on one machine, so a doubt only causes a warning.
-- @tparam table config
-- @tparam {string,...} others the addresses of the other members
-- @tparam ?string alias an address whose host stands for this machine, such as its public address behind a NAT
-- @tparam function is_local tests an address, like M.is_local
-- @treturn ?string the error message
function M.check_default(config, others, alias, is_local)
  local function find_remote(list)
    local unresolved
    for _, address in ipairs(list) do
      local is_here <const> = alias and host_of(address) == host_of(alias) or is_local(address)
      if is_here == false then return address end
      if is_here == nil then unresolved = address end
    end
    return nil, unresolved
  end
  local remote, unresolved <const> = find_remote(others)
  if unresolved then remote = find_remote(join_list(config)) end
  if remote then
    return ("--listen: required with --join, because the member %s is on another machine, and cannot connect to the "
      .. "default, %s; set --listen (`listen` in a configuration file) to the address of this machine")
      :format(remote, config.listen)
  end
  if unresolved then
    log.write("warn", "join", "address_unchecked", { member = unresolved, listen = config.listen,
      why = "the member's name cannot be resolved; if the member is on another machine, set --listen" })
  end
  return nil
end

--- Does the same for a node that is a member already, and would move to the default address. Call this before the
-- node's first turn, in which it can send its address.
-- @param node see kvserver.server
-- @tparam table config
-- @treturn ?string the error message
function M.check_member(node, config)
  if not M.joins_with_default(config) then return nil end
  local others, own = {}, nil
  for _, member in ipairs((node:members() or { members = {} }).members) do
    if member.id == config.id then own = member.address else table.insert(others, member.address) end
  end
  if not own or options.is_loopback(own) then return nil end
  if not others[1] then others = join_list(config) end -- a restored node; --join names its future members
  return M.check_default(config, others, own, function(address) return resolves_to_own(address, look_up_blocking) end)
end

--- Checks that the options of a member name another member, if its cluster has any.
-- @tparam {table,...} members the `id` and the `address` of each member
-- @tparam table config the options `id`, `listen`, `advertise`, `peers`, `join` and `fixed_leader`
-- @treturn ?string the error message, which ends with the options to add
function M.check_others(members, config)
  if not configuration.must_stay_alone(config) then return nil end
  local others, peers, own = {}, {}, nil
  for i, member in ipairs(members) do
    peers[i] = member.id .. "=" .. member.address
    if member.id == config.id then own = member.address else table.insert(others, member.address) end
  end
  if not own or not others[1] then return nil end
  local problem <const> = ("%s is a member of a larger cluster, but its options name no other member, so after the "
    .. "loss of its data it might create a second cluster"):format(config.id)
  if config.fixed_leader then return ("%s; start it with --peers %s"):format(problem, table.concat(peers, ",")) end
  local advertise = ""
  if options.is_wildcard(config.advertise or config.peers and config.peers[config.id] or config.listen) then
    advertise = ("--advertise %s "):format(options.is_wildcard(own) and "HOST:" .. own:match "%d+$" or own)
  end
  return ("%s; keep its options, and add %s--join %s"):format(problem, advertise, table.concat(others, ","))
end

--- Does the same for a node in this process. kvserver.server calls this function before the node's first turn.
-- @param node see kvserver.server
-- @tparam table given the argument of kvserver.server.start
-- @treturn ?string the error message
function M.check_start(node, given)
  local known <const> = node:members()
  return known and M.check_others(known.members, configuration.node(given))
end

return M
