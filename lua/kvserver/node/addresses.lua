--- Keeps a node with --join from giving its default address, which is a loopback address, to a cluster on other
-- machines. The other members could not reach it there, and the cluster would lose a member without any error.
--
--     local why <const> = addresses.check_default(config, { "10.0.0.1:7000" })
local configuration = require "kvserver.node.config"
local options = require "kvserver.node.options"
local uv = require "luv"

local M = {}

-- Returns whether a HOST:PORT belongs to this machine; nil if its name cannot be resolved. The lookup blocks.
local function is_local(address)
  if options.is_loopback(address) then return true end
  local host <const> = address:match("^(.+):%d+$"):gsub("^%[(.*)%]$", "%1")
  local found <const> = uv.getaddrinfo(host, nil, { socktype = "dgram" })
  if not found then return nil end
  for _, one in ipairs(found) do
    local socket <const> = uv.new_udp()
    local is_bound <const> = socket:bind(one.addr, 0)
    socket:close()
    if is_bound then return true end
  end
  return false
end

--- Returns whether a node joins a cluster without being told its own address.
-- @tparam table config the result of kvserver.node.config.complete
-- @treturn boolean
function M.joins_with_default(config)
  return config.join ~= nil and not config.advertise and not configuration.is_given(config, "listen")
end

--- Checks that the default address suits a cluster.
-- @tparam table config
-- @tparam {string,...} others the addresses of the other members
-- @tparam[opt] boolean is_strict true: a name that cannot be resolved counts as another machine
-- @treturn ?string the error message
function M.check_default(config, others, is_strict)
  for _, address in ipairs(others) do
    local is_here <const> = is_local(address)
    if is_here == false or is_here == nil and is_strict then
      return ("--listen: required with --join, because the member %s is on another machine, and cannot connect to the "
        .. "default, %s; set --listen (`listen` in a configuration file) to the address of this machine")
        :format(address, config.listen)
    end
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
  local others <const>, is_moved = {}, false
  for _, member in ipairs((node:members() or { members = {} }).members) do
    if member.id == config.id then
      is_moved = not options.is_loopback(member.address)
    else
      table.insert(others, member.address)
    end
  end
  if not is_moved then return nil end
  if not others[1] then -- a restored node; --join names its future members
    for address in config.join:gmatch "[^,]+" do table.insert(others, address) end
  end
  return M.check_default(config, others, true)
end

return M
