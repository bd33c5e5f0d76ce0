--- The world "child": each node is a separate kvserver process, as in production. kvserver.world lists the functions of
-- all worlds.
local admin_client = require "kvserver.admin_client"
local cluster = require "kvserver.cluster"
local failure = require "kvserver.world.failure"
local files = require "kvserver.base.files"
local options = require "kvserver.node.options"
local real = require "kvserver.world.real"
local worlds = require "kvserver.world"

local M = {}

local World = setmetatable({}, { __index = real.World })
World.__index = World

local POLL_MS <const> = 10
local START_MS <const> = 30000
local READY <const> = "ready on http://"
local END_MS <const> = 10000
local RESPONSE_MS <const> = 5000
local TAIL_LINES <const> = 3

local function flags_of(self, id)
  local list <const> = { "--admin-socket", self.sockets .. "/" .. id }
  local own <const> = self.start_options[id] and self.start_options[id].config or {}
  for _, row in ipairs(options.rows) do
    local value = own[row.key]
    if value == nil then value = self.config[row.key] or row.key == "enable_faults" end
    if row.key == "command_level" and self.starts[id] > 1 then value = nil end
    if row.key == "failover" then value = value or "timeout" end
    if value == true then
      list[#list + 1] = "--" .. row.name
    elseif value then
      table.move({ "--" .. row.name, tostring(value) }, 1, 2, #list + 1, list)
    end
  end
  return list
end

--- Opens a world. Does not start any node.
-- @tparam table spec the argument of kvserver.world.open
-- @return the world
function M.open(spec)
  local self = real.open(World, spec, { name = "child", poll_ms = POLL_MS })
  self.sockets = files.make_temporary("admin", #self.ids[#self.ids]) -- the directory for the admin sockets
  self.admins = {}    -- id -> kvserver.admin_client
  self.serves = {}    -- id -> true while the node is expected to serve
  self.paused = {}    -- id -> true
  self.log_start = {} -- id -> the size that the log file had when the node last started
  self.start_options = {} -- id -> the argument of `start_with`, while the node starts
  self.cluster = cluster.start {
    size = spec.nodes, founders = spec.founders, host = self.host, first_port = real.FIRST_PORT,
    data = not self.config.memory and self.directory or nil,
    options = function(id) return flags_of(self, id) end, logs = self.directory, idle = true,
    env = function(id) return self.start_options[id] and self.start_options[id].env end,
    program = function(id) return self.starts[id] <= 1 and spec.first_program or nil end,
  }
  return self
end

-- ---- log files ----

local function read_log(self, id, from)
  local path <const> = self.cluster:log_path(id)
  local file <close> = files.open(path)
  if not file then return "" end
  files.seek(file, path, "set", from)
  return files.read(file, path, "a")
end

function World:log(id)
  return read_log(self, id, 0)
end

local function log_bytes(self, id)
  local status <const> = files.stat(self.cluster:log_path(id))
  return status and status.size or 0
end

-- Returns why the node ended. If its log ends with an error message, returns this message. If not, returns the last
-- few lines of the log.
local function final_message(self, id)
  local lines = {}
  for line in read_log(self, id, self.log_start[id]):gmatch "[^\n]+" do lines[#lines + 1] = line end
  local own <const> = lines[#lines] and lines[#lines]:match "^kvserver: (.*)"
  return own or table.concat(lines, "\n", math.max(1, #lines - TAIL_LINES + 1))
end

local function how_it_ended(self, id)
  local child <const> = self.cluster.processes[id]
  local status <const> = child.exit_status
  if not child.final_message then child.final_message = final_message(self, id) end
  return ("%s: %s"):format(status.signal ~= 0 and "signal " .. status.signal or "exit code " .. status.code,
    child.final_message)
end

-- ---- admin sockets ----

-- Sends a command to the admin socket of a node. Returns nil and an error message if the command fails, or if the node
-- ends. If the node keeps running but its socket is unreachable, the scenario fails.
local function ask(self, id, ...)
  local client, why = self.admins[id], nil
  if not client then
    client, why = admin_client.connect(self.sockets .. "/" .. id, RESPONSE_MS)
    self.admins[id] = client
  end
  local response
  if client then response, why = client:call(...) end
  if client and not client.why_closed then return response, why end
  local child <const> = self.cluster.processes[id]
  if not self:wait_until(function() return child.exit_status end, END_MS) then
    failure.raise { failed = ("%s does not respond on its admin socket: %s"):format(id, why) }
  end
  return nil, why
end

function World:send_fault(id, what, ...)
  local ok <const>, why = ask(self, id, "fault." .. what, ...)
  if not ok and self:state(id) == "up" then failure.raise { failed = ("%s: fault.%s: %s"):format(id, what, why) } end
end

function World:faults_of(id)
  return (ask(self, id, "fault.get"))
end

function World:raft_log(id, from, to)
  if self:state(id) ~= "up" then return nil end
  return ask(self, id, "raft.log", from or 1, to)
end

function World:transfer(id, to)
  if self:state(id) ~= "up" then return nil end
  return ask(self, id, "raft.transfer", to)
end

-- ---- nodes ----

function World:launch(id)
  self.log_start[id] = log_bytes(self, id)
  self.cluster:spawn(id)
  local child <const> = self.cluster.processes[id]
  local function is_decided() return child.exit_status or child.stdout:find(READY, 1, true) end
  local within_ms <const> = self.start_options[id] and self.start_options[id].within_ms or START_MS
  self:wait_until(is_decided, within_ms)
  if child.stdout:find(READY, 1, true) then
    self.serves[id] = true
    local about <const> = self.config.tokens and ask(self, id, "attach", "scenario")
    self.console_tokens[id] = about and about.access.token or nil
    return true
  end
  local why <const> = child.exit_status and how_it_ended(self, id)
    or ("the node did not start serving within %d ms"):format(within_ms)
  self:destroy(id, {})
  return false, why
end

--- Starts a node as `start` does, with settings that apply only to this start.
-- @tparam string id
-- @tparam table how
-- @tparam ?table how.config options that replace those of the world; false omits an option
-- @tparam ?table how.env additional environment variables
-- @tparam ?integer how.within_ms the node is killed unless it serves after this time
-- @treturn boolean whether the node is serving
-- @treturn ?string the reason if it is not
function World:start_with(id, how)
  self.start_options[id] = how
  local _ <close> = setmetatable({}, { __close = function() self.start_options[id] = nil end })
  return self:start(id)
end

function World:state(id)
  if not self.serves[id] then return "down" end
  if self.cluster.processes[id].exit_status then return "dead", how_it_ended(self, id) end
  return self.paused[id] and "paused" or "up"
end

local function forget(self, id)
  if self.admins[id] then self.admins[id]:close() end
  self.cluster.processes[id], self.admins[id], self.serves[id], self.paused[id] = nil, nil, nil, nil
end

function World:halt(id)
  local child <const> = self.cluster.processes[id]
  self.serves[id] = nil -- keeps state() from returning "dead" when the process ends
  child:kill "sigterm"
  local ended <const> = child:wait(END_MS)
  if not ended then
    self:destroy(id, {})
    failure.raise { failed = ("%s did not stop within %d ms"):format(id, END_MS) }
  end
  if ended.code == 0 and ended.signal == 0 then return forget(self, id) end
  self.serves[id] = true -- the node failed during its shutdown, so state() must return "dead"
end

-- Simulates a power cut: the node undoes all changes that were not synced, and kills itself.
local function lose_power(self, id)
  local child <const> = self.cluster.processes[id]
  if self.paused[id] then self:resume(id) end
  self.serves[id] = nil
  local _, why = ask(self, id, "fault.lose_power")
  if not child.exit_status then
    failure.raise { failed = ("%s: the power cut could not be simulated: %s"):format(id, why) }
  end
end

function World:destroy(id, how)
  local child <const> = self.cluster.processes[id]
  if not child then return end
  if how.lose_unsynced and not child.exit_status then lose_power(self, id) end
  self.serves[id] = nil
  child:kill()
  assert(child:wait(END_MS), id .. " does not end")
  forget(self, id)
end

function World:pause(id)
  if self:state(id) ~= "up" then return end
  self.cluster:pause(id)
  self.paused[id] = true
end

function World:resume(id)
  if self:state(id) ~= "paused" then return end
  self.cluster:resume(id)
  self.paused[id] = nil
  self:pass_on_queued(id)
end

-- ---- the end ----

function World:close()
  self:close_shared()
  for _, child in pairs(self.cluster.processes) do child:kill() end -- kills all children before waiting for any of them
  for id, child in pairs(self.cluster.processes) do
    child:destroy()
    forget(self, id)
  end
  files.remove_tree(self.sockets)
  self:remove_temporary()
end

World.__close = World.close

worlds.add_faults(World, "child")

return M
