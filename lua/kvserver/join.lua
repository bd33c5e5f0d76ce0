--- Makes a new node a member of a running cluster (`kvserver --join HOST:PORT,...`). The new node asks the listed
-- members in turn to add it, until it receives the configuration of the cluster. A node that has this configuration no
-- longer needs --join.
local client = require "kvserver.client"
local log = require "kvserver.log"
local task = require "kvserver.task"

local M = {}

local REQUEST_MS <const> = 10000
local RETRY_MS <const> = 500
local CONFIGURATION_TIMEOUT_MS <const> = 5000 -- timeout for the new member to receive the configuration from the leader

-- After these errors, a retry cannot succeed.
local PERMANENT_ERRORS <const> = {
  bad_request = true, forbidden = true, foreign = true, foreign_site = true, id_used = true, unauthorized = true,
  unsupported = true,
}
-- Advice that is appended to the error message, by error code.
local ADVICE <const> = {
  unauthorized = "; set the environment variable KVSERVER_TOKEN to the secret of an admin token, or use --tls-cert",
}

-- Returns the address to which the other members connect.
local function address_of(node, config)
  local address <const> = config.advertise or config.listen
  return (address:gsub(":0$", ":" .. node:port()))
end

-- Asks one member to add the node. Returns true; or nil, an error message, and whether the error is permanent.
local function ask(member, node, config)
  local http <close> = client.connect(member, {
    timeout_ms = REQUEST_MS, ca = config.tls_ca, cert = config.tls_cert, key = config.tls_key,
  })
  local reply <const>, kind, text = http:add_member { id = config.id, address = address_of(node, config) }
  if not reply then return nil, ("%s: %s"):format(kind, text), false end
  if reply.ok then return true end
  if reply.err_code == "no_leader" and (http:readyz() or {}).reason == "founding" then
    return nil, "that node does not belong to a cluster yet; the first nodes of a cluster start without --join", false
  end
  local why <const> = (reply.err_msg or ("HTTP status %d"):format(reply.status)) .. (ADVICE[reply.err_code] or "")
  return nil, why, PERMANENT_ERRORS[reply.err_code] == true
end

--- Joins the cluster. Returns at once if the node already belongs to a cluster.
-- @param node the new node (see kvserver.server)
-- @tparam table config the result of kvserver.config.complete
-- @treturn ?boolean true; or nil and a message if the cluster does not accept the node
function M.run(node, config)
  local logged <const> = {} -- member -> the last logged error; a repeated error is not logged again
  while not node:members() do
    for member in config.join:gmatch "[^,]+" do
      local added <const>, why, final = ask(member, node, config)
      if final then return nil, ("--join: %s refuses this node: %s"):format(member, why) end
      if added then
        log.write("info", "join", "added", { by = member })
        task.wait_until(function() return node:members() ~= nil end, CONFIGURATION_TIMEOUT_MS)
        break
      end
      if logged[member] ~= why then log.write("warn", "join", "not_added", { by = member, why = why }) end
      logged[member] = why
    end
    if not node:members() then task.sleep(RETRY_MS) end
  end
  return true
end

return M
