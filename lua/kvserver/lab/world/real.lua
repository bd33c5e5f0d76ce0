--- The base class of the worlds inproc and child, whose nodes use real time, HTTP and files.
--
-- inproc and child add the functions that depend on how a node runs:
--
--   * launch(id): starts a node. Returns true if the node is serving; or false and the reason. With the option
--     `tokens`, also sets console_tokens[id]
--   * halt(id): stops a node cleanly
--   * destroy(id, how): ends a node at once
--   * send_fault(id, name, ...): sends a fault command
--   * faults_of(id): returns the result of the admin command fault.get
--   * state, raft_log, transfer and close
local active_faults = require "kvserver.world.active_faults"
local cluster = require "kvserver.cluster"
local files = require "kvserver.base.files"
local host = require "kvserver.world.host"
local json = require "kvserver.json"
local options = require "kvserver.node.options"
local recorder = require "kvserver.world.recorder"
local requests = require "kvserver.world.requests"
local sim = require "kvserver.sim"
local socket = require "kvserver.world.socket"
local task = require "kvserver.task"
local tasks = require "kvserver.world.tasks"
local values = require "kvserver.base.values"
local worlds = require "kvserver.world"

local M = {}

M.FIRST_PORT = 7001

-- Size of a log segment; smaller than the default, because each node preallocates a segment.
local SEGMENT_BYTES <const> = 4 << 20
local RESEND_MS <const>, UNKNOWN_PEER <const> = 50, "expected another member of the cluster"
local READYZ_TIMEOUT_MS <const> = 1000
local FLIP_SEED_OFFSET <const> = 11 -- gives `flip` its own sequence of random numbers
local GIVEN_BY_WORLD <const> = {
  id = true, listen = true, peers = true, data = true, enable_faults = true, admin_socket = true, bootstrap = true,
}

local World = setmetatable({}, { __index = worlds.World })
M.World = World

-- ---- opening a world ----

local function check_config(given)
  local checked = { segment_bytes = SEGMENT_BYTES }
  for key, value in pairs(given or {}) do
    local row <const> = options.by_key[key]
    if not row or row.flag_only or GIVEN_BY_WORLD[key] then
      error(("config.%s: a scenario cannot set this option"):format(tostring(key)), 0)
    end
    local parsed, why = values.check(row, value, "config." .. key)
    if parsed == nil then error(why, 0) end
    checked[key] = parsed
  end
  return checked
end

--- Creates a world object.
-- @tparam table class the class of the world, which inherits from World
-- @tparam table spec the argument of kvserver.world.open
-- @tparam table own the settings that are specific to the class
-- @tparam string own.name the name of the world
-- @tparam integer own.poll_ms the time between two checks of a condition
-- @return the world
function M.open(class, spec, own)
  local self = setmetatable({
    name = own.name, seed = spec.seed or 1, config = check_config(spec.config), ids = {}, addresses = {},
    founders = {}, starts = {}, tasks = tasks.new(), poll_ms = own.poll_ms, queued = {},
    is_recorded = spec.record, records = {}, console_tokens = {}, sockets_open = {}, host = cluster.own_host(),
  }, class)
  for i = 1, spec.nodes do
    local id <const> = "n" .. i
    self.ids[i], self.addresses[id] = id, ("%s:%d"):format(self.host, M.FIRST_PORT + i - 1)
    self.starts[id], self.queued[id] = 0, {}
    if i <= (spec.founders or spec.nodes) then self.founders[id] = self.addresses[id] end
  end
  self.directory, self.is_temporary = spec.directory or files.make_temporary "world", not spec.directory
  self.random = sim.prng(self.seed + FLIP_SEED_OFFSET)
  self.requests = requests.new(self.addresses, function(id) return self.console_tokens[id] end)
  self.active = active_faults.new(function(...) return self:pass_on(...) end)
  self.hosting = host.new(self)
  self.recorder = spec.record and recorder.new(self) or nil
  return self
end

function World:note(kind, fields)
  fields.kind, fields.at = kind, self:now()
  if self.is_recorded then self.records[#self.records + 1] = json.encode(fields) .. "\n" end
end

function World:recording()
  return table.concat(self.records)
end

function World:data_of(id)
  return self.directory .. "/" .. id
end

-- ---- nodes ----

--- Returns whether a node is up or paused.
function World:is_running(id)
  local state <const> = self:state(id)
  return state == "up" or state == "paused"
end

function World:start(id)
  if self:is_running(id) then return true end
  if self:state(id) == "dead" then self:destroy(id, {}) end
  self.starts[id] = self.starts[id] + 1
  self.queued[id] = {}
  self.requests:disconnect_status(id) -- after a quick restart, a request to the old node can still be under way
  local ok, why = self:launch(id)
  if not ok then return false, why end
  self.active:apply(id)
  return true
end

function World:stop(id)
  if self:state(id) == "paused" then self:resume(id) end
  if self:is_running(id) then self:halt(id) end
end

local function has_effect(link)
  for _, value in pairs(link) do
    if value then return true end
  end
  return false
end

-- A node refuses the fault of a link to a node that it does not know, such as one that has not joined yet. A lasting
-- fault is then sent again until it ends, so that it takes effect if that node joins meanwhile.
local function send_fault(self, id, what, peer, ...)
  local ok <const>, why = pcall(self.send_fault, self, id, what, peer, ...)
  if ok then return end
  if what == "drop_next" or not tostring(why):find(UNKNOWN_PEER, 1, true) then error(why, 0) end
  local key <const> = what .. " " .. peer
  local refused <const> = self.active:command(id, key)
  if not refused or what == "link" and not has_effect(refused[3]) then return end
  self:spawn(function()
    self:sleep(RESEND_MS)
    if self.active:command(id, key) == refused then self:pass_on(id, table.unpack(refused)) end
  end)
end

-- Sends a fault command to a running node. If the node is paused, stores the command until the node resumes.
-- Returns false if the node is not running.
function World:pass_on(id, ...)
  local state <const> = self:state(id)
  if state == "up" then
    send_fault(self, id, ...)
  elseif state == "paused" then
    table.insert(self.queued[id], table.pack(...))
  end
  return state == "up" or state == "paused"
end

function World:pass_on_queued(id)
  local list <const> = self.queued[id]
  self.queued[id] = {}
  for _, what in ipairs(list) do send_fault(self, id, table.unpack(what, 1, what.n)) end
end

--- Returns the response to GET /status. An added field, `starts`, counts how many times the node has been started.
function World:status(id)
  local starts <const> = self.starts[id]
  local status <const> = self:state(id) == "up" and self.requests:status(id) or nil
  if status then status.starts = starts end
  if self.recorder then self.recorder:status(id, status) end
  return status
end

World.full_status = World.status

--- Returns what `pending` of kvserver.world.sim returns; nothing if that is unknown.
function World:pending(from, to, kind)
  local link <const> = self:state(from) == "up" and ((self:faults_of(from) or {}).links or {})[to]
  if link then return link.drop_next[kind or "any"] or 0, false, link.waiting > 0, link.sent end
  return self.active:has_missed(from) and math.huge or nil
end

--- Returns how many snapshots a node has installed since its start; nil if it does not respond.
function World:snapshots_installed(id)
  local response <const> = self.requests:metrics(id)
  return response and tonumber(response:match "\nkvserver_snapshot_received_total (%d+)")
end

function World:ready(id)
  if self:state(id) ~= "up" then return false end
  local response <const> = self:http(id, "GET", "/readyz", { timeout_ms = READYZ_TIMEOUT_MS })
  return response ~= nil and response.status == 200
end

--- Returns the members of the cluster, as the leader reports them.
-- @tparam[opt] string leader the id of the only node to ask
-- @treturn ?table id -> "voter", "learner" or "reader"; nil if no leader responds
function World:members(leader)
  for _, id in ipairs(leader and { leader } or self.ids) do
    local members <const> = self:state(id) == "up" and self.requests:members(id)
    if members then return members end
  end
  return nil
end

-- ---- real programs; kvserver.world.sim describes these functions ----

function World:dial(id, on_data)
  return socket.connect(self, self.addresses[id], on_data)
end

function World.post(_, f)
  f()
end

function World.signal()
  local event = task.event()
  return {
    notify = function() event:set() end,
    wait = function(_, ms)
      event:wait(ms)
      event = task.event()
    end,
  }
end

function World.follow_wall_clock() end

-- ---- the end ----

function World:close_shared()
  self.tasks:close()
  self.hosting:close()
  self.requests:close()
  socket.reset_all(self)
end

--- Removes the temporary directory. All nodes must have ended.
function World:remove_temporary()
  if self.is_temporary then files.remove_tree(self.directory) end
end

return M
