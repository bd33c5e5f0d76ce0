--- Records the HTTP requests of programs, in all APIs, as operations of the history (kvserver.scenario.history).
--
--     local recorder = traffic.of(cluster)
--     local entry = recorder:begin { client = "app.py", node = "n1", number = 3, method = "GET", target = "/kv/k" }
--     entry:finish { status = 200, headers = {}, body = '{"ok":true,"value":"v","created":3,"modified":3}' }
--
-- A request is an attempt of a *call*, and a call has the operations. Several requests belong to one call only if at
-- most one of them can take effect: they have the same content and seq, or the earlier ones were redirected.
--
-- Each API has a module in traffic/ with two functions. `describe` converts a request to an *action*, in which all
-- fields are optional:
--
--   ops, is_batch     the operations on keys, and whether they are a batch
--   see(reply)        records the result of an executed request in the operations
--   leases(reply, known)  after a success, returns `lease`, `ends_lease` and `lock_delay_ms` of the meaning
--   writes, stale, waits, keys  as in the meaning (default for keys: the keys of the operations)
--   uses_lease        the path of the lease or session that the request names; also in the meaning
--   is_conditional    true if a condition guards all operations
--   is_unreadable     true for a write of keys that seems to be malformed
--   client_id, seq    set if the cluster recognizes retries of the request
--   content           a text that is equal for requests with the same operations (default: the target and the body)
--   etcd              the call of etcd's API (traffic/etcd_messages.lua); also in the meaning
--   range             without `ops`, the field `range` of the history
--   contender, has_turn(message)  for a queued lock (traffic/etcd_queues.lua). The meaning has the contender, and
--                     after a success the boolean `has_turn`
--   polls             the id of the asynchronous write whose result the request asks for
--
-- `decode` converts a response to a *reply* and its class (kvserver.errors). A reply has `status` and `ok`, and can
-- have `err_code`, `replay`, `op_id`, `leader_hint` and `lacks_body`. The result of an asynchronous write is in `final`
-- and `final_class`.
local consul = require "kvserver.scenario.history.traffic.consul"
local etcd = require "kvserver.scenario.history.traffic.etcd"
local etcd_messages = require "kvserver.scenario.history.traffic.etcd_messages"
local histories = require "kvserver.scenario.history"
local http = require "kvserver.scenario.history.traffic.http"
local native = require "kvserver.scenario.history.traffic.native"

local M = {}

local Recorder <const> = {}
Recorder.__index = Recorder

local Entry <const> = {}
Entry.__index = Entry

local CREDENTIALS <const> = {
  "authorization", "x-token", "x-consul-token", "token", "grpc-metadata-token", "grpc-metadata-authorization", "cookie",
}

--- Creates the recorder of a cluster. All programs must use the same recorder, because they can share a client_id.
-- @tparam table cluster
-- @return the recorder
function M.new(cluster)
  return setmetatable({
    world = cluster.world, history = cluster.history,
    numbered = {}, -- client_id and seq -> identity -> call
    redirected = {}, -- client, leader and identity -> call
    accepted = {}, -- op_id -> the entry of an asynchronous write
    known = {
      read_policy = cluster.config.read_policy,
      leases = {}, locks = {}, -- the `lease` of a meaning, by the number of the lease and by the key of the lock
      sessions = {}, -- id -> lease, delay_ms and keeps_keys
      contenders = {}, -- see traffic/etcd_queues.lua
    },
  }, Recorder)
end

--- Returns the recorder that the programs of a cluster and n:http share.
-- @tparam table cluster
-- @return the recorder
function M.of(cluster)
  cluster.traffic = cluster.traffic or M.new(cluster)
  return cluster.traffic
end

-- ---- requests ----

--- Returns the lines of the headers that say who sends a request.
-- @tparam table headers with names in lower case
-- @treturn string
function M.credential_lines(headers)
  local lines <const> = {}
  for _, name in ipairs(CREDENTIALS) do
    lines[#lines + 1] = headers[name] and ("%s: %s\r\n"):format(name, headers[name])
  end
  return table.concat(lines)
end

-- Returns a text that is equal for a request and its retries. The cluster counts the seq of each token separately.
local function identity_of(given, request, action)
  local parts <const> = action.content and { given.method, request.path, action.content }
    or { given.method, given.target, request.body }
  for _, name in ipairs(CREDENTIALS) do parts[#parts + 1] = request.headers[name] or "" end
  return table.concat(parts, "\0")
end

local function begin_call(self, given, request, action)
  local call <const> = { ops = action.ops or {}, action = action, attempts = {}, open = 0 }
  if #call.ops == 0 then call.ops = { { kind = "request", range = action.range } } end
  local batch <const> = action.is_batch and self.history:batch() or nil
  for _, op in ipairs(call.ops) do
    op.client, op.number, op.request, op.attempts = given.client, given.number, request.line, call.attempts
    op.seq, op.batch, op.stale, op.waits = action.seq, batch, action.stale or nil, action.waits or nil
    op.sent_by = given.sent_by
    op.process = given.process and { pid = given.process.pid, name = given.process.name }
    self.history:begin(op)
  end
  return call
end

-- Returns the call to which a request belongs; this can be a new call.
local function call_of(self, given, request, action, identity)
  if not action.seq then
    local name <const> = identity and table.concat({ given.client, given.node, identity }, "\0")
    local call <const> = self.redirected[name]
    if call then self.redirected[name] = nil end
    return call or begin_call(self, given, request, action)
  end
  local name <const> = ("%d %s"):format(action.seq, action.client_id)
  local calls <const> = self.numbered[name] or {}
  self.numbered[name], calls[identity] = calls, calls[identity] or begin_call(self, given, request, action)
  calls[identity].rivals = calls
  return calls[identity]
end

local function meaning_of(action, is_consul)
  local keys <const>, has <const>, overwrites = {}, {}, false
  local function add(key)
    keys[#keys + 1], has[key] = not has[key] and key or nil, true
  end
  for _, key in ipairs(action.keys or {}) do add(key) end
  for _, op in ipairs(action.ops or {}) do
    if op.key then add(op.key) end
    overwrites = overwrites or (op.kind == "put" or op.kind == "delete") and not op.condition
  end
  return {
    writes = action.writes == true, stale = action.stale == true, keys = keys, has_seq = action.seq ~= nil,
    overwrites = overwrites and not action.is_conditional, waits = action.waits == true, consul = is_consul,
    etcd = action.etcd, contender = action.contender, uses_lease = action.uses_lease,
  }
end

local function set_outcome(self, call, outcome, node, summary)
  for _, op in ipairs(call.ops) do
    self.history:set_outcome(op, outcome)
    op.node, op.gave_up = node, summary and op.gave_up
    op.response = outcome == "ok" and op.key and ("%s, %s"):format(summary, histories.result(op)) or summary
    self.history:note(op)
  end
end

--- Records that a program has sent a request. Call this before the request can reach a node.
-- @tparam table given client (the name of the program), node (an id), number (of the request), method, target, headers
-- (with names in lower case), body, and if they are known, process (pid and name) and sent_by (a worker's name). With
-- `only_keys`, a request that neither reads nor changes keys is not recorded, and the result is nil
-- @treturn table the entry of the request, with the method `finish`, `operations` (at least one) and `meaning`. The
-- meaning has the booleans writes, stale, overwrites (an unconditional put or delete), has_seq, waits and consul, and
-- the list keys. If the request succeeds, `finish` can add fields. `lease` is something that expires and can act as
-- a lock, which the request has created or used: `path` identifies it, and `lasts_ms` is the time from its last renewal
-- until another client can take the lock; `delay_ms` is the lock delay in this time. `ends_lease` is the path of such a
-- thing that the request has given up, and `lock_delay_ms` the time for which its locks then stay blocked
function Recorder:begin(given)
  local request <const> = http.parse(given)
  local api <const> = request.path:find "^/v1/" and consul or etcd_messages.call_of(request.path) and etcd or native
  local action <const> = api.describe(request, self.known)
  local concerns_keys <const> = action.ops and action.ops[1] or action.is_unreadable or action.polls or action.leases
  if action.writes and not (action.ops or {})[1] then self.history:note_release() end
  if given.only_keys and not concerns_keys then return nil end
  local identity <const> = action.writes and identity_of(given, request, action) or nil
  local call <const> = call_of(self, given, request, action, identity)
  local attempt <const> = { node = given.node, at = self.world:now(), number = given.number }
  table.insert(call.attempts, attempt)
  call.open = call.open + 1 -- the number of attempts that have taken effect, or may do so
  if call.ops[1].outcome == "fail" then set_outcome(self, call, "unknown") end
  return setmetatable({
    operations = call.ops, meaning = meaning_of(action, api == consul), recorder = self, api = api, action = action,
    call = call, attempt = attempt, client = given.client, identity = identity, is_head = request.is_head,
  }, Entry)
end

-- ---- responses ----

-- Returns whether a stored response can belong to a different request with the same client_id and seq.
local function has_rival(self, call)
  for _, other in pairs(call.rivals or {}) do
    if other ~= call and other.open > 0 then return true end
  end
  return self.history.client_ids[call.action.client_id] ~= nil
end

local function note_leases(entry, reply)
  local known <const>, meaning <const> = entry.recorder.known, entry.meaning
  if meaning.contender then meaning.has_turn = entry.action.has_turn(reply.message) end
  if entry.action.leases then
    meaning.lease, meaning.ends_lease, meaning.lock_delay_ms = entry.action.leases(reply, known)
  end
  for _, op in ipairs(entry.operations) do
    local lock <const> = op.kind == "delete" and not op.skipped and not op.is_prefix and known.locks[op.key]
    if lock then meaning.ends_lease = lock.path end
  end
  local lease <const> = meaning.lease
  for _, op in ipairs(entry.operations) do
    op.lease = lease and { id = lease.path, ttl_ms = lease.lasts_ms - (lease.delay_ms or 0), delay_ms = lease.delay_ms }
    op.ends_lease = meaning.ends_lease
  end
end

local function see(call, reply)
  local action <const> = call.action
  if reply.lacks_body then
    for _, op in ipairs(call.ops) do op.skipped = op.key and true end
  elseif action.see then
    action.see(reply)
  end
  call.ops[1].unchecked = action.is_unreadable and reply.ok or nil
end

-- Updates a call with the result of one of its attempts. `reply` is nil if there is no response.
local function settle(entry, reply, class, summary)
  local self <const>, call <const> = entry.recorder, entry.call
  local replay <const> = reply and reply.replay
  local is_refused <const> = class == "temporary" or class == "refused" or reply and class == "unknown"
    and not entry.action.writes
  if replay or is_refused then call.open = call.open - 1 end
  -- A stored response is the result of this call only if no other request can have used the seq.
  local is_result <const> = class == "done"
    and (not replay or replay == "same" and call.open > 0 and not has_rival(self, call))
  local is_known <const> = call.ops[1].outcome == "ok"
  if is_result and not is_known then see(call, reply) end
  if is_result and reply.ok then note_leases(entry, reply) end
  if is_known then
    for _, op in ipairs(call.ops) do self.history:note(op) end
  elseif is_result then
    set_outcome(self, call, "ok", entry.attempt.node, summary)
  else
    set_outcome(self, call, call.open > 0 and "unknown" or "fail", reply and entry.attempt.node, summary)
  end
end

local function summary_of(reply, start)
  local summary <const> = reply.err_code and start .. " " .. reply.err_code or start
  return reply.replay and summary .. ", replay " .. reply.replay or summary
end

--- Records the result of a request. This can happen after later requests, or never.
-- @tparam table|string response what the node answered, even if the program did not get it: status, headers (with names
-- in lower case), body, and is_partial (true if the body is incomplete). Or "connect" if the request has reached no
-- node, or "closed" if no response came
-- @tparam[opt] string fault the name of the fault that was injected into this request
function Entry:finish(response, fault)
  local recorder <const>, attempt <const> = self.recorder, self.attempt
  attempt.fault = fault
  if type(response) == "string" then
    attempt.response = response
    return settle(self, nil, response == "connect" and "temporary" or "unknown", response)
  end
  local body <const> = not response.is_partial and not self.is_head and response.body or nil
  local reply <const>, class = self.api.decode({ status = response.status, headers = response.headers, body = body },
    self.action)
  attempt.response = reply.err_code or class == "done" and "ok" or tostring(reply.status)
  if self.action.polls then
    local write <const> = reply.final and recorder.accepted[self.action.polls]
    if write then
      recorder.accepted[self.action.polls] = nil
      settle(write, reply.final, reply.final_class, summary_of(reply.final, "202"))
    end
    reply.replay = nil -- the header is about the write
  elseif reply.op_id then
    recorder.accepted[reply.op_id], class = self, "unknown"
    for _, op in ipairs(self.operations) do op.op_id = op.outcome == "ok" and op.op_id or reply.op_id end
  elseif reply.err_code == "not_leader" and reply.leader_hint and self.identity and not self.action.seq then
    recorder.redirected[table.concat({ self.client, reply.leader_hint.leader_id, self.identity }, "\0")] = self.call
  end
  settle(self, reply, class, summary_of(reply, tostring(reply.status)))
end

return M
