--- Runs console statements on a node in this process.
--
--     local w <close> = console.world()
--     local c <close> = w:console { rw = true }
--     assert.equal("1", c:run "kv.put('a', '1') return kv.get 'a'")
--     assert.matches("kv.get: argument 1", c:fail "kv.get()")
local admin = require "kvserver.admin.socket"
local commands = require "kvserver.tools.session.commands"
local console_node = require "kvserver.tools.session.node"
local directory = require "spec.support.directory"
local server = require "kvserver.server"
local statement = require "kvserver.base.statement"

local M = {}

local Console = {}
Console.__index = Console

function Console:print(text)
  self.printed[#self.printed + 1] = text
end

function Console:show(value)
  self.shown[#self.shown + 1] = value
end

-- Runs a statement. Returns its values, or nil and a table with the error in the field `message`.
local function evaluate(self, code)
  return statement.run(assert(statement.compile(code, "=console", 1, self.environment)))
end

function Console:run(code)
  local values <const>, failure = evaluate(self, code)
  if not values then error(failure.message, 2) end
  return table.unpack(values, 1, values.n)
end

--- Runs a statement that must fail.
function Console:fail(code)
  local values <const>, failure = evaluate(self, code)
  if values then error("expected an error from this statement: " .. code, 2) end
  return failure.message
end

function Console:close()
  self.node:close()
end

Console.__close = Console.close

--- Attaches a console to the admin socket at this path.
-- @tparam[opt] table settings `rw`: true allows statements that write
-- @return the console, a `<close>` value with `printed` (a list of texts) and `node` (see kvserver.tools.session.node)
function M.attach(path, settings)
  local self <const> = setmetatable({ rw = settings and settings.rw, printed = {}, shown = {}, waited_ms = 0,
    cuts = {}, style = { format = "json" } }, Console)
  self.node = assert(console_node.attach(path))
  self.environment = setmetatable(commands.of(self.node, self), { __index = _G })
  return self
end

local World = {}
World.__index = World

--- Starts a node in this process, with an admin socket.
-- @tparam[opt] table options options for the node (see kvserver.server)
-- @tparam[opt] table socket_options options for the admin socket (see kvserver.admin.socket)
-- @return a `<close>` value with `node`, `socket`, `path` (of the socket) and `console()`
function M.world(options, socket_options)
  local all <const> = { listen = "127.0.0.1:0" }
  for name, value in pairs(options or {}) do all[name] = value end
  local dir <const> = directory.new()
  local node <const> = assert(server.start(all))
  local about <const> = { path = dir.path .. "/admin.sock", node = node, config = {
    id = all.id or "n1", listen = all.listen, peers = all.peers, enable_faults = all.enable_faults,
    log_format = "logfmt", log_level = "error", heartbeat_ms = 50, election_ms = "300-600",
  } }
  for name, value in pairs(socket_options or {}) do about[name] = value end
  return setmetatable({ dir = dir, node = node, path = about.path, socket = assert(admin.listen(about)) }, World)
end

function World:console(settings)
  return M.attach(self.path, settings)
end

function World:__close()
  self.socket:close()
  self.node:close()
  self.dir:remove()
end

return M
