--- Answers the requests of servers.kv. Each function runs in the coroutine of its request.
--
--     local api = require("spec.external.raft.server.api").new(raft, network)
--     api:answer { method = "GET", path = "/kv/color", body = "" }   --> 200, { ok = true, value = "red" }
local json = require "kvserver.json"

local M = {}

local Api = {}
Api.__index = Api

local OK <const>, REDIRECT <const>, BAD_REQUEST <const>, NOT_FOUND <const> = 200, 307, 400, 404
local UNAVAILABLE <const> = 503

--- Creates the API of a node.
-- @param raft see raft.lua
-- @param network see network.lua
-- @return the API
function M.new(raft, network)
  return setmetatable({ raft = raft, network = network, on = raft.on, calls = {} }, Api)
end

local function unavailable(why)
  return UNAVAILABLE, { ok = false, error = why }
end

local function status(self)
  local raft <const>, on <const> = self.raft, self.on
  if on.no_status then return NOT_FOUND, {} end
  if on.hanging_status then raft:wait(function() return not raft:misses_peer() end, math.huge) end
  local role = raft.role == "precandidate" and "candidate" or raft.role
  if on.capital_roles or on.state_roles then role = role:gsub("^.", string.upper) end
  if on.state_roles then role = "State" .. role end
  if on.only_role then return OK, { role = role } end
  return OK, {
    role = role, term = raft.log.term, commit_index = raft.commit, last_applied = raft.applied,
    last_index = raft.log.last, snapshot_index = raft.log.snapshot.index,
  }
end

-- Returns the command of a write, or the `key` or `keys` of a read; or nil and a status.
local function parse(request)
  local key = request.path:match "^/kv/(.+)"
  if not key then return nil, NOT_FOUND end
  key = key:gsub("%%(%x%x)", function(digits) return string.char(tonumber(digits, 16)) end)
  if request.method == "GET" then return { key = key } end
  local body <const> = json.decode(request.body)
  if type(body) ~= "table" then return nil, BAD_REQUEST end
  local command <const> = { client = body.seq and tostring(body.client_id), seq = body.seq }
  if request.method == "PUT" then
    command.puts = { [key] = body.value }
  elseif request.method == "DELETE" then
    command.deletes = { key }
  elseif key == "mput" then
    command.puts = {}
    for _, entry in ipairs(body.entries) do command.puts[entry.key] = entry.value end
  elseif key == "mdelete" then
    command.deletes = body.keys
  elseif key == "mget" then
    return { keys = body.keys }
  else
    return nil, NOT_FOUND
  end
  return command
end

-- Sends a message to the leader, and returns its reply or nil.
local function call_leader(self, message)
  local call <const>, leader <const> = {}, self.raft.leader
  if not leader then return nil end
  message.call = math.random(1 << 50) -- a counter would begin again after a restart, and match an old reply
  self.calls[message.call] = call
  self.network:send(leader, message)
  self.raft:wait(function() return call.reply or self.raft.leader ~= leader end)
  self.calls[message.call] = nil
  return call.reply
end

local function look_up(self, query)
  local keys <const>, values <const> = self.raft.machine.keys, {}
  if query.key and not keys[query.key] then return NOT_FOUND, { ok = false } end
  if query.key then return OK, { ok = true, value = keys[query.key] } end
  for _, key in ipairs(query.keys) do values[key] = keys[key] end
  return OK, { ok = true, values = values }
end

local function read(self, query)
  local raft <const> = self.raft
  local index
  if raft.role == "leader" then
    index = raft:read_index()
  else
    index = (call_leader(self, { type = "read_index" }) or {}).index
  end
  if index and raft:wait(function() return raft.applied >= index end) then return look_up(self, query) end
  return unavailable "no leader has confirmed the read"
end

local function execute(self, operation, is_forwarded)
  local raft <const>, on <const> = self.raft, self.on
  local is_read <const> = operation.key or operation.keys
  if is_read and on.stale_reads then return look_up(self, operation) end
  if raft.role ~= "leader" then
    if is_forwarded then return unavailable "the leader has changed" end
    if is_read and on.follower_reads_locally then return look_up(self, operation) end
    if not raft.leader then return unavailable "no leader" end
    if on.forwards or on.forwards_directly then
      local reply <const> = call_leader(self, { type = "forward", operation = operation })
      if reply then return reply.status, reply.body end
      return unavailable "the leader has not answered"
    end
    if not is_read or on.only_leader_reads then return REDIRECT, { ok = false, leader = raft.leader } end
  end
  if is_read then return read(self, operation) end
  local is_applied <const>, deleted <const> = raft:write(operation)
  if is_applied then return OK, { ok = true, deleted = deleted } end
  return unavailable "the write is not committed yet"
end

--- Answers the request of a client.
-- @tparam table request `method`, `path` and `body`
-- @treturn integer the status
-- @treturn table the body
function Api:answer(request)
  if request.path == "/healthz" then return OK, {} end
  if request.path == "/status" then return status(self) end
  local operation <const>, refusal <const> = parse(request)
  if not operation then return refusal, { ok = false } end
  self.raft:awkward_moment()
  local code <const>, body <const> = execute(self, operation, false)
  self.raft:awkward_moment()
  return code, body
end

--- Handles a message with the field `call`: a follower's request to the leader, or the reply.
-- @tparam table message
-- @tparam function reply sends a message back
function Api:receive(message, reply)
  if message.type == "read_index" then
    reply { call = message.call, index = self.raft:read_index() }
  elseif message.type == "forward" then
    local code <const>, body <const> = execute(self, message.operation, true)
    reply { call = message.call, status = code, body = body }
  elseif self.calls[message.call] then
    self.calls[message.call].reply = message
  end
end

return M
