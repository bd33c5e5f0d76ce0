--- The state that all commands of one admin socket share: the first argument of `on_node` (kvserver.admin.commands).
--
--     context:keep("fault.disk", 60000, undo)
--     print(context.node:status().role, context.config.id, context:address())
--
-- During a command, the field `connection` is the connection of the request. A command can set the field `afterwards`
-- to a function, which runs after the response is sent.
local log = require "kvserver.log"
local task = require "kvserver.task"
local uv = require "luv"
local values = require "kvserver.base.values"

local M = {}

local Context = {}
Context.__index = Context

--- Creates a context.
-- @param socket the admin socket (see kvserver.admin.socket)
-- @tparam table given the options of kvserver.admin.socket.listen
-- @return the context; the caller must close it
function M.new(socket, given)
  return setmetatable({
    socket = socket, node = given.node, config = given.config, restart = given.restart, stop = given.stop,
    program = given.program, start_ms = task.now_ms(), temporary = {},
  }, Context)
end

--- Returns the members of the cluster, sorted by id. If the node belongs to no cluster yet, returns the nodes listed in
-- --peers, or only this node if --peers is not set.
-- @treturn {table,...}
function Context:members()
  local known <const>, config, members = self.node:members(), self.config, {}
  if known then return known.members end
  local addresses <const> = config.peers or { [config.id] = config.listen or "" }
  for i, id in ipairs(values.sorted_keys(addresses)) do members[i] = { id = id, address = addresses[id] } end
  return members
end

-- A node at [::] also serves IPv4, which is the only way to it if IPv6 is turned off.
local function loopback_of_any()
  for _, interface in pairs(uv.interface_addresses() or {}) do
    for _, address in ipairs(interface) do
      if address.ip == "::1" then return "[::1]" end
    end
  end
  return "127.0.0.1"
end

--- Returns the HTTP address by which other processes on this machine can reach the node.
-- @treturn string
function Context:address()
  local host <const> = (self.config.listen or "127.0.0.1:0"):match "^(.+):%d+$"
  local everywhere <const> = { ["0.0.0.0"] = "127.0.0.1", ["[::]"] = host == "[::]" and loopback_of_any() }
  return ("%s:%d"):format(everywhere[host] or host, self.node:port())
end

--- Undoes a temporary change.
-- @tparam string name
-- @treturn boolean false if no change has this name
function Context:finish(name)
  local entry <const> = self.temporary[name]
  if not entry then return false end
  self.temporary[name] = nil
  entry.undo()
  log.write("warn", "admin", "undone", { name = name })
  return true
end

--- Registers a temporary change. Replaces an earlier change with the same name.
-- @tparam string name
-- @tparam ?integer for_ms the change is undone after this time; nil: it stays until `finish` is called
-- @tparam function undo
function Context:keep(name, for_ms, undo)
  local entry <const> = { undo = undo }
  self.temporary[name] = entry
  if not for_ms then return end
  task.spawn(function()
    task.sleep(for_ms)
    if self.temporary[name] == entry then self:finish(name) end
  end)
end

--- Forgets the temporary changes, so that no timer undoes them at a node that has stopped.
function Context:close()
  self.temporary = {}
end

return M
