--- Descriptions of other servers, so that scenarios can test them. src/manual/testing-servers.md is the guide.
--
--     local servers = require "kvserver.servers"
--     return servers.kv { command = function(node) return { "./mykv", "--port", node.port } end }
--
-- A description is a table that says how to start a node, and how to talk to it. Each function of this module returns
-- one, in which the given fields replace the built-in ones.
local httpclient = require "kvserver.httpclient"
local mistake = require "kvserver.base.mistake"
local signature = require "kvserver.base.signature"
local types = require "kvserver.types"
local uv = require "luv"

local M = {}

-- The metatables of descriptions. `channel` names the module of kvserver.world.external that carries their requests.
local OF_HTTP <const>, OF_CLI <const> = { channel = "http" }, { channel = "cli" }

--- The fields of a description: name -> kind (kvserver.base.signature).
M.FIELDS = {
  command = "function", env = { values = { any_of = { "word", "boolean" } } }, start_within = "duration",
  slack = "duration", ports = { values = { fields = { same_port = "boolean", udp = "boolean" } } },
  memory = "boolean", reads = { choices = { "linearizable", "stale" } }, deduplicates = "boolean", wipe = "boolean",
  kv_api = "boolean", power_cuts = "boolean",
  ready = "function", status = "function", get = "function", local_get = "function", put = "function",
  delete = "function", cas = "function", mget = "function", mput = "function", mdelete = "function",
}

local COMPLETE <const> = { signature.required("fields", { fields = M.FIELDS, needs = { "command", "get", "put" } }) }
local BUILT_IN <const> = { "consul", "etcd" } -- the descriptions that need no field of the user

local function check(name, description)
  local problem <const> = signature.problem(COMPLETE, description)
  if problem then mistake.raise(("%s: %s"):format(name, problem)) end
  return description
end

local function describe(name, built_in, fields)
  local description <const> = {}
  for _, part in ipairs { built_in, fields or {} } do
    for field, value in pairs(part) do description[field] = value end
  end
  return setmetatable(check(name, description), OF_HTTP)
end

--- Describes a server with the HTTP API of the specification.
-- @tparam table fields at least `command`
-- @treturn table the description
function M.kv(fields)
  local description <const> = describe("servers.kv", require "kvserver.servers.kv", fields)
  -- The specification answers a stale read from the node's own state.
  if description.reads == "stale" and description.local_get == nil then description.local_get = description.get end
  return description
end

--- Describes etcd, whose program `etcd` comes from PATH.
-- @tparam[opt] table fields
-- @treturn table the description
function M.etcd(fields)
  return describe("servers.etcd", require "kvserver.servers.etcd", fields)
end

--- Describes Consul, whose program `consul` comes from PATH.
-- @tparam[opt] table fields
-- @treturn table the description
function M.consul(fields)
  return describe("servers.consul", require "kvserver.servers.consul", fields)
end

--- Describes any other server with an HTTP API.
-- @tparam table fields at least `command`, `get` and `put`
-- @treturn table the description
function M.http(fields)
  return describe("servers.http", {}, fields)
end

--- Describes a server by its own command-line client. Its functions get `run` instead of `http`, and then the node.
-- @tparam table fields at least `command`, `get` and `put`
-- @treturn table the description
function M.cli(fields)
  return setmetatable(describe("servers.cli", {}, fields), OF_CLI)
end

--- Percent-encodes a text for a path or a query.
-- @tparam string text
-- @treturn string
function M.escape(text)
  return httpclient.percent_encode(text)
end

--- Encodes bytes as base64.
-- @tparam string bytes
-- @treturn string
function M.to_base64(bytes)
  return types.base64_encode(bytes)
end

--- Decodes base64. Raises an error for any other text.
-- @tparam string text
-- @treturn string
function M.from_base64(text)
  return types.base64_decode(text) or error("expected base64, got " .. text, 2)
end

local function read_file(path)
  if (uv.fs_stat(path) or {}).type ~= "file" then
    mistake.raise(mistake.unknown("server", path, BUILT_IN) .. "; expected etcd, consul or the path of a Lua file")
  end
  local chunk <const>, why <const> = loadfile(path)
  if not chunk then mistake.raise(why) end
  local ok <const>, result <const> = pcall(chunk)
  if not ok then mistake.raise(tostring(result)) end
  return result
end

--- Returns the description that `--server` names.
-- @tparam string|table server "etcd", "consul", the path of a file that returns a description, or a description
-- @treturn table the description
function M.find(server)
  for _, name in ipairs(BUILT_IN) do
    if server == name then return M[name]() end
  end
  local name <const> = type(server) == "string" and server or "server"
  if type(server) == "string" then server = read_file(server) end
  if getmetatable(server) ~= OF_HTTP and getmetatable(server) ~= OF_CLI then
    mistake.raise(name .. ": expected a description, as in `return servers.kv { command = ... }`")
  end
  return check(name, server) -- the file can have changed its fields
end

local GIVEN <const> = { signature.options(M.FIELDS) }
signature.functions(M, "servers.", {
  kv = GIVEN, etcd = GIVEN, consul = GIVEN, http = GIVEN, cli = GIVEN,
  escape = { signature.required("text", "string") },
  to_base64 = { signature.required("bytes", "string") }, from_base64 = { signature.required("text", "string") },
  find = { signature.required("server", { any_of = { "string", "table" } }) },
})

return M
