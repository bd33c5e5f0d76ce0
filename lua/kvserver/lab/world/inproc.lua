--- The world "inproc": all nodes run inside this process, with real sockets and files, so that a debugger can inspect
-- them. kvserver.world lists the functions of all worlds.
local failure = require "kvserver.world.failure"
local log = require "kvserver.log"
local mistake = require "kvserver.base.mistake"
local options = require "kvserver.node.options"
local real = require "kvserver.world.real"
local server = require "kvserver.server"
local task = require "kvserver.task"
local values = require "kvserver.base.values"
local worlds = require "kvserver.world"

local M = {}

local World = setmetatable({}, { __index = real.World })
World.__index = World

local POLL_MS <const> = 5
local GRACE_MS <const> = 2000 -- time limit for a stopping node to answer its pending requests
local STOP_MS <const> = 10000
local LOG_LEVEL <const> = "error" -- at a more verbose level, the nodes' log would clutter the scenario's output
-- The options of a process that this world follows for all its nodes together.
local OF_PROCESS <const> = { memory = true, log_level = true, log_format = true }

--- Opens a world. Does not start any node.
-- @tparam table spec the argument of kvserver.world.open
-- @return the world
function M.open(spec)
  for _, key in ipairs(values.sorted_keys(spec.config or {})) do
    if spec.config[key] and (options.by_key[key] or {}).of_process and not OF_PROCESS[key] then
      mistake.raise(("config.%s: the world inproc cannot follow this option, because the nodes share a process")
        :format(key))
    end
  end
  local self = real.open(World, spec, { name = "inproc", poll_ms = POLL_MS })
  self.servers = {} -- id -> kvserver.server
  self.deaths = {}  -- id -> why the node ended by itself
  self.watches = {} -- id -> the task that waits for a failure of the node
  log.configure(self.config.log_level or LOG_LEVEL, self.config.log_format or "logfmt")
  if not self.config.log_level then log.disable_audit() end
  return self
end

-- Sets the options that tell a node about the other nodes, as kvserver.cluster does.
local function add_cluster_options(self, id, given)
  local first <const>, second <const> = self.ids[1], self.ids[2]
  if not self.founders[id] then
    given.join = self.founders[first]
  elseif not second or self.founders[second] then
    given.peers = self.founders
  else -- the only founder needs `join`, or it would add no member
    local has_grown = false
    given.join = {}
    for i = 2, #self.ids do
      table.insert(given.join, self.addresses[self.ids[i]])
      has_grown = has_grown or self.starts[self.ids[i]] > 0
    end
    given.bootstrap = self.starts[id] == 1 or not has_grown
  end
end

local function options_of(self, id)
  local given = {
    id = id, listen = self.addresses[id], enable_faults = true, failover = "timeout",
    data = not self.config.memory and self:data_of(id) or nil,
  }
  add_cluster_options(self, id, given)
  for key, value in pairs(self.config) do
    if options.of_node[key] then given[key] = value end
  end
  if self.starts[id] > 1 then given.command_level = nil end
  return given
end

-- Closes a node when it fails. In the other worlds, a failed node ends by itself.
local function watch(self, id, node)
  self.deaths[id] = node:wait_failed()
  self.servers[id] = nil
  node:close()
end

function World:launch(id)
  local node, why = server.start(options_of(self, id))
  if not node then return false, why end
  self.servers[id], self.console_tokens[id] = node, self.config.tokens and node:console_secret() or nil
  self.watches[id] = task.spawn(watch, self, id, node)
  return true
end

function World:state(id)
  if self.deaths[id] then return "dead", self.deaths[id] end
  return self.servers[id] and "up" or "down"
end

local function close_node(self, id)
  local node <const> = self.servers[id]
  if not node then return end
  self.watches[id]:cancel()
  self.servers[id] = nil
  node:close()
end

function World:halt(id)
  local node <const>, stopped = self.servers[id], task.event()
  local stopping <const> = task.spawn(function() stopped:set(node:stop(GRACE_MS)) end)
  self:wait_until(function() return stopped:is_set() or self.deaths[id] end, STOP_MS)
  stopping:cancel()
  close_node(self, id)
  if not stopped:is_set() and not self.deaths[id] then
    failure.raise { failed = ("%s did not stop within %d ms"):format(id, STOP_MS) }
  end
end

function World:destroy(id, how)
  self.deaths[id] = nil
  local ok, _, why = true, nil, nil
  if how.lose_unsynced and self.servers[id] then ok, _, why = self.servers[id]:fault_lose() end
  close_node(self, id)
  if not ok then failure.raise { failed = ("%s: the power cut could not be simulated: %s"):format(id, why) } end
end

function World:raft_log(id, from, to)
  if not self.servers[id] then return nil end
  return self.servers[id]:raft_log(from, to)
end

function World:transfer(id, to)
  if not self.servers[id] then return nil end
  return self.servers[id]:transfer(to)
end

function World:send_fault(id, what, ...)
  local node <const> = self.servers[id]
  node["fault_" .. what](node, ...)
end

function World:faults_of(id)
  return self.servers[id]:faults()
end

function World:close()
  self:close_shared()
  for _, id in ipairs(self.ids) do close_node(self, id) end
  self:remove_temporary()
end

World.__close = World.close

worlds.add_faults(World, "inproc")

return M
