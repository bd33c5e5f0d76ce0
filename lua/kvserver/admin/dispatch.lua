--- Runs the requests of the admin socket on the node: finds the row of the command (kvserver.admin.commands), checks
-- the arguments, logs a command that writes, and calls the row's `on_node`.
--
--     local entries <const> = dispatch.run(context, "raft.log", { 1, 10 })
--
-- The request `attach` has no row. A console sends it first, and gets the description of the commands.
-- Neither has `audit`. With it, a console announces a command that writes over HTTP, where the node cannot see the
-- Unix user.
local commands = require "kvserver.admin.commands"
local json = require "kvserver.json"
local log = require "kvserver.log"
local mistake = require "kvserver.base.mistake"
local signature = require "kvserver.base.signature"
local uv = require "luv"
local values = require "kvserver.base.values"

local M = {}

local ROOT_UID <const> = 0

-- ---- consoles ----

-- Returns the options of kvserver.client that give the console all rights. With TLS, the options name the certificate
-- files of the node, because members have all rights. With tokens, the options also contain a secret that only this
-- node knows.
local function access_of(context)
  local config <const>, secret = context.config, context.node:console_secret()
  local access <const> = {
    token = secret ~= "" and secret or nil,
    members = { [context:address()] = config.id }, -- the certificate may name a host instead of this address
  }
  for _, name in ipairs { "ca", "cert", "key" } do
    local path <const> = config["tls_" .. name]
    access[name] = path and (uv.fs_realpath(path) or path)
  end
  return access
end

local function attach(context, user, pid)
  context.connection.console = { user = tostring(user), pid = pid }
  local about <const>, rows = commands.by_name.ping.on_node(context), {}
  for i, row in ipairs(commands.rows) do
    rows[i] = {}
    for _, name in ipairs(commands.DESCRIPTION) do rows[i][name] = row[name] end
    if context.config.tokens and context.connection.is_external and row.writes and not row.on_node then
      rows[i].is_audited = true
    end
  end
  about.commands = rows
  about.access = access_of(context)
  -- With TLS, the console prefers the certificate, which is valid at all nodes. But a public one gives no rights.
  if not context.node:is_certified() then about.uncertified = { token = about.access.token } end
  return about
end

-- ---- commands ----

--- Returns an error as text, without its position in the Lua files of kvserver.
-- @param why an error value
-- @treturn string
function M.reason(why)
  local text <const> = mistake.text_of(why) or tostring(why):gsub("^[^%s:]+%.lua:%d+: ", "")
  return text:match "^bad argument #%d+ to '.-' %((.*)%)$" or text
end

local function log_command(context, fields)
  if context.config.tokens then return log.audit(fields.why and "command_failed" or "command", fields) end
  if not fields.why then log.write("warn", "admin", "command", fields) end
end

local own_user -- the name of the node's user; it is looked up only once, because that can block

-- Returns the fields of a line of the log that say who has sent a command. The mode of the socket admits only root and
-- the node's own user.
local function fields_of(connection, row)
  local fields <const> = {
    ["do"] = row.name, user = connection.console and connection.console.user, uid = connection.uid,
    pid = connection.pid,
  }
  if connection.uid == ROOT_UID then
    fields.unix_user = "root"
  elseif connection.uid == uv.getuid() then
    own_user = own_user or (uv.os_get_passwd() or {}).username or tostring(connection.uid)
    fields.unix_user = own_user
  end
  return fields
end

local function audit(context, name, target)
  local row <const> = commands.by_name[name]
  if not (row and row.writes) then error("audit: expected the name of a command that writes", 0) end
  local fields <const> = fields_of(context.connection, row)
  fields.target = type(target) == "string" and target or nil
  log_command(context, fields)
  return true
end

-- In JSON, null means that an argument or an option is absent.
local function without_nulls(value)
  if value == json.null then return nil end
  if type(value) ~= "table" then return value end
  local copy <const> = {}
  for name, item in next, value do
    if item ~= json.null then copy[name] = item end
  end
  return copy
end

--- Runs a command. Raises an error if the command fails.
-- @param context see kvserver.admin.context
-- @param name the name of the command
-- @tparam ?table list the arguments, decoded from JSON
-- @return a value that can be written as JSON
function M.run(context, name, list)
  if list == json.null then list = nil end
  if list ~= nil and (type(list) ~= "table" or #list == 0 and next(list)) then error("args: expected an array", 0) end
  if name == "attach" then return attach(context, table.unpack(list or {})) end
  if name == "audit" then return audit(context, table.unpack(list or {})) end
  if type(name) ~= "string" then error("do: expected the name of a command", 0) end
  local row <const> = commands.by_name[name]
  if not row then
    error(("do: unknown command %q%s"):format(name, mistake.suggestion(name, values.sorted_keys(commands.by_name))), 0)
  end
  if not row.on_node then error(row.name .. ": only the console has this command; use the HTTP API", 0) end
  if row.faults and not context.config.enable_faults then
    error("faults are not enabled: the node was started without --enable-faults", 0)
  end
  local arguments <const> = { n = #(list or {}) }
  for i, value in ipairs(list or {}) do arguments[i] = without_nulls(value) end
  local problem <const> = signature.problem(row.takes, table.unpack(arguments, 1, arguments.n))
  if problem then error(problem, 0) end
  if not row.writes then return row.on_node(context, table.unpack(arguments, 1, arguments.n)) end
  -- The command is logged before it runs, because it may end the process.
  local fields <const> = fields_of(context.connection, row)
  fields.args = json.encode(json.array(list or {}))
  log_command(context, fields)
  local ok <const>, result = pcall(row.on_node, context, table.unpack(arguments, 1, arguments.n))
  if ok then return result end
  fields.why = M.reason(result)
  log_command(context, fields)
  error(result, 0)
end

return M
