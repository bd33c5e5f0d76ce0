--- Merges and checks the options of a node. Precedence, lowest first: defaults, configuration file, flags.
-- kvserver.node.config_file reads the file.
--
--     local config = assert(require("kvserver.node.config").complete({ listen = "127.0.0.1:0" }))
local endpoint = require "kvserver.base.endpoint"
local mistake = require "kvserver.base.mistake"
local options = require "kvserver.node.options"
local values = require "kvserver.base.values"

local M = {}

-- For each result of M.complete, the options that the user has given.
local sources <const> = setmetatable({}, { __mode = "k" })

local function port_of(address)
  return address:match(":(%d+)$")
end

-- Converts the URLs among the addresses of members to HOST:PORT. Members use TLS if they have certificates, so a node
-- without a certificate cannot follow an https URL.
local function convert_urls(config)
  local problem
  local function convert(flag, text)
    local found <const> = endpoint.parse(text)
    if found.scheme == "https" and not config.tls_ca then
      problem = problem or ("%s: %s needs --tls-cert, --tls-key and --tls-ca"):format(flag, text)
    end
    return found.address
  end
  config.advertise = config.advertise and convert("--advertise", config.advertise)
  config.join = config.join and config.join:gsub("[^,]+", function(text) return convert("--join", text) end)
  if config.peers then
    local peers <const> = {}
    for _, id in ipairs(values.sorted_keys(config.peers)) do peers[id] = convert("--peers", config.peers[id]) end
    config.peers = peers
  end
  return not problem or nil, problem
end

local function lists_only(peers, id)
  return peers ~= nil and peers[id] ~= nil and next(peers, (next(peers))) == nil
end

-- Beside --join, a --peers with only this node just gives the node's address. So --join can be added to the options of
-- any first node.
local function take_own_peer(config)
  if not config.join or not lists_only(config.peers, config.id) then return true end
  local address <const> = config.peers[config.id]
  if port_of(address) ~= "0" and not options.is_wildcard(address) then
    config.advertise = config.advertise or address
  end
  config.peers = nil
  return true
end

-- Checks that --join is consistent with the other options. A joining node sends its address to the cluster, so other
-- nodes must be able to connect to this address.
local function check_join(config)
  if not config.join then return true end
  if config.peers then return nil, "--join: cannot be used with --peers, which is only for a new cluster" end
  if config.fixed_leader then
    return nil, "--join: cannot be used with --fixed-leader, because the members of such a cluster cannot change"
  end
  if config.advertise or not options.is_wildcard(config.listen) then return true end
  return nil, ("--advertise: required with --join, because other nodes cannot connect to %s"):format(config.listen)
end

-- Checks that --peers is consistent with the other options. This node's address in --peers and its --listen address
-- can have different hosts, because --listen can be a wildcard address. Without --advertise, the two addresses must
-- have the same port.
local function check_peers(config)
  local peers, id = config.peers, config.id
  if not peers then return true end
  if not peers[id] then
    return nil, ("--peers: expected this node (%s) among the peers (%s)"):format(id,
      table.concat(values.sorted_keys(peers), ", "))
  end
  if not config.advertise and port_of(peers[id]) ~= port_of(config.listen) then
    return nil, ("--peers: expected %s at port %s (from --listen), got %s=%s"):format(id, port_of(config.listen), id,
      peers[id])
  end
  local taken = {}
  for _, peer in ipairs(values.sorted_keys(peers)) do
    local address = peers[peer]
    if next(peers, next(peers)) and port_of(address) == "0" then
      return nil, ("--peers: expected a fixed port, got %s=%s"):format(peer, address)
    end
    if taken[address] then
      return nil, ("--peers: expected a different address for each member, got %s for both %s and %s"):format(address,
        taken[address], peer)
    end
    taken[address] = peer
  end
  return true
end

local function check_timing(config)
  local min = math.tointeger(tonumber(config.election_ms:match("^%d+")))
  if min > config.heartbeat_ms then return true end
  return nil, ("--election-ms: expected more than --heartbeat-ms (%d), got %s"):format(config.heartbeat_ms,
    config.election_ms)
end

local function check_fixed_leader(config)
  local leader = config.fixed_leader
  if not leader or leader == config.id or config.peers and config.peers[leader] then return true end
  return nil, ("--fixed-leader: expected one of the peers, got %s"):format(leader)
end

local function check_tls(config)
  local files <const> = { config.tls_cert or false, config.tls_key or false, config.tls_ca or false }
  for i, name in ipairs { "--tls-cert", "--tls-key", "--tls-ca" } do
    if not files[i] and (files[1] or files[2] or files[3] or config.tls_required) then
      return nil, name .. ": missing; TLS needs --tls-cert, --tls-key and --tls-ca"
    end
  end
  if config.tls_client_ca and not config.tls_cert then
    return nil, "--tls-client-ca: requires TLS; add --tls-cert, --tls-key and --tls-ca"
  elseif config.prefer_http1 and not config.tls_cert then
    return nil, "--prefer-http1: requires TLS; without TLS, each client chooses its protocol"
  elseif config.tls_client_ca and not config.tokens then
    return nil, "--tls-client-ca: requires --tokens, because every client has all rights without it"
  end
  return true
end

local function check_test_options(config)
  local flag <const> = config.command_level and "--command-level" or config.bootstrap and "--bootstrap"
  if config.enable_faults or not flag then return true end
  return nil, flag .. ": requires --enable-faults, because it is only for tests"
end

local function check_data(config, given)
  if not config.memory then return true end
  if given.data ~= nil then return nil, "--memory: cannot be used with --data" end
  config.data = nil
  return true
end

-- Sets the default path of the admin socket, which is in the data directory. There is no default if the node has no
-- data directory, or if the path would be too long.
local function choose_admin_socket(config)
  if config.admin_socket or not config.data then return true end
  config.admin_socket = options.socket_path(config.data .. "/admin.sock")
  return true
end

--- Merges the options from the file with the flags. A flag overrides the same option in the file. If two options are
-- mutually exclusive, a flag for one of them also removes the file's value for the other. There are two such pairs:
--   - `data` and `memory`
--   - `join` and `peers`, unless `peers` lists only this node
-- @tparam table file key -> checked value
-- @tparam table flags key -> checked value
-- @tparam[opt] string id the id of this node, if neither table has it
-- @treturn table key -> checked value
function M.merge(file, flags, id)
  id = id or flags.id or file.id or options.by_key.id.default
  local merged = {}
  for key, value in pairs(file) do merged[key] = value end
  if flags.data then merged.memory = nil end
  if flags.memory then merged.data = nil end
  if flags.join and not lists_only(file.peers, id) then merged.peers = nil end
  if flags.peers then merged.join = nil end
  for key, value in pairs(flags) do merged[key] = value end
  return merged
end

--- Adds the defaults, and checks all rules that concern several options.
-- @tparam table given key -> checked value
-- @treturn ?table the configuration, or nil and a message
function M.complete(given)
  local config = {}
  for _, row in ipairs(options.rows) do
    if given[row.key] ~= nil then
      config[row.key] = given[row.key]
    else
      config[row.key] = row.default
    end
  end
  sources[config] = given
  local converted <const>, why <const> = convert_urls(config)
  if not converted then return nil, why end
  -- The default of --listen is the node's own address in --peers.
  if given.listen == nil and config.peers and config.peers[config.id] then config.listen = config.peers[config.id] end
  for _, check in ipairs {
    take_own_peer, check_join, check_peers, check_timing, check_fixed_leader, check_tls, check_test_options, check_data,
    choose_admin_socket,
  } do
    local ok, problem = check(config, given)
    if not ok then return nil, problem end
  end
  return config
end

--- Checks that the node is protected if other machines can reach it. Such a node needs both --tls-required and
-- --tokens, unless it has --insecure.
-- @tparam table config the result of M.complete
-- @treturn ?boolean true; or nil and a two-line message that says what to do
function M.check_protection(config)
  if options.is_loopback(config.listen) or config.insecure or config.tls_required and config.tokens then return true end
  local host <const> = options.is_wildcard(config.listen) and "HOST" or config.listen:match "^(.+):%d+$"
  return nil, ("--listen: other machines can reach %s, so add --tls-required and --tokens (`kvserver --pki certs "
    .. "%s=%s` creates the files for --tls-cert, --tls-key and --tls-ca);\nor add --insecure to allow access without "
    .. "encryption or tokens"):format(config.listen, config.id, host)
end

--- Checks that --peers gives no wildcard address to another member. Only a new cluster needs this, because an existing
-- cluster has stored the addresses of its members.
-- @tparam table config the result of M.complete
-- @treturn ?boolean true; or nil and a message
function M.check_reachable(config)
  local ids <const> = values.sorted_keys(config.peers or {})
  for _, id in ipairs(ids) do
    if #ids > 1 and options.is_wildcard(config.peers[id]) then
      return nil, ("--peers: expected an address that other nodes can connect to, got %s=%s; to listen on all "
        .. "interfaces, use --listen"):format(id, config.peers[id])
    end
  end
  return true
end

--- Checks that the node has the least memory that works.
-- @tparam table config the result of M.complete
-- @tparam integer system_bytes the limit of the system
-- @tparam integer least_bytes
-- @treturn ?boolean true; or nil and a message
function M.check_memory(config, system_bytes, least_bytes)
  local given <const> = config.max_memory_bytes
  local is_given <const> = given > 0 and given <= system_bytes
  local bytes <const> = is_given and given or system_bytes
  if bytes >= least_bytes then return true end
  return nil, ("memory: a node needs at least %d MiB, but has only %.1f MiB; raise %s"):format(least_bytes >> 20,
    (bytes * 10 >> 20) / 10, is_given and "--max-memory-bytes" or "the limit of the container, the cgroup or ulimit")
end

--- Returns whether the options name no other member. Such a node must not be part of a larger cluster: after the loss
-- of its data, it could not find that cluster, and without --join it would bootstrap a second one.
-- @tparam table config the options `id`, `listen`, `advertise`, `peers` and `join`
-- @treturn boolean
function M.must_stay_alone(config)
  if config.peers and not lists_only(config.peers, config.id) then return false end
  for address in (config.join or ""):gmatch "[^,]+" do
    if address ~= config.listen and address ~= config.advertise then return false end
  end
  return true
end

--- Returns whether the user has given an option.
-- @tparam table config the result of M.complete
-- @tparam string key
-- @treturn boolean
function M.is_given(config, key)
  return (sources[config] or config)[key] ~= nil
end

--- Returns whether an option has a default that shrinks when memory is short. The same value would be fixed if it were
-- given, so whatever passes a configuration on must leave this option out.
-- @tparam table config the result of M.complete
-- @tparam table row of kvserver.node.options
-- @treturn boolean
function M.may_shrink(config, row)
  return row.gives_way == true and not M.is_given(config, row.key)
end

--- Returns the subset of the options that kvserver.server accepts, without those that may shrink.
-- @tparam table config the result of M.complete
-- @treturn table key -> value
function M.of_node(config)
  local chosen = {}
  for key, row in pairs(options.of_node) do
    if not M.may_shrink(config, row) then chosen[key] = config[key] end
  end
  chosen.has_hooks = config.hooks ~= nil
  return chosen
end

--- Checks the options of kvserver.server.start and adds the defaults. Raises an error that names the invalid key.
-- @tparam table given key -> value; without `data`, the node keeps everything in memory
-- @treturn table key -> value
function M.node(given)
  local config = { data = "", is_given = {} }
  for key, value in next, given do
    local row <const> = options.of_node[key]
    if not row then mistake.raise(mistake.unknown("option", key, values.sorted_keys(options.of_node))) end
    local checked <const>, why = values.check(row, value, key)
    if checked == nil then mistake.raise(why) end
    config[key], config.is_given[key] = checked, true
  end
  for key, row in next, options.of_node do
    if config[key] == nil then config[key] = row.default end
  end
  for _, check in ipairs {
    convert_urls, take_own_peer, check_join, check_timing, check_fixed_leader, check_tls, check_test_options,
  } do
    local ok, why = check(config)
    if not ok then mistake.raise(why) end
  end
  config.must_stay_alone = M.must_stay_alone(config)
  config.peers = config.peers or { [config.id] = config.advertise or config.listen }
  config.advertise = config.advertise or config.peers[config.id] or config.listen
  return config
end

return M
