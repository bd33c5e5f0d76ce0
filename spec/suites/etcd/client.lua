--- A client of spec/suites/etcd.lua. It records each request in the history, in the form that rules.lua describes, and
-- changes to another node after an error. It never repeats a request.
--
--     local client <const> = clients.new(c, judge, gateway, "worker1")
--     local response = client:call("Put", { key = "a", value = "1" })
local json = require "kvserver.json"
local kv = require "kvserver.scenario"

local M = {}

local REQUEST_MS <const> = 1500
local POLL_MS <const> = 100
local TEXT_BYTES_MAX <const> = 4000 -- of a request in the history
local STEPS <const> = { Range = "range", Put = "put", DeleteRange = "delete_range" }
local PROGRESS_ID <const> = -1
local COMPACTED <const> = "etcdserver: mvcc: required revision has been compacted"
local FUTURE <const> = "etcdserver: mvcc: required revision is a future revision"
local UNAVAILABLE <const> = 14
-- The errors that a valid call can get, and their outcomes. Any other text with the code UNAVAILABLE means "fail".
local OUTCOMES <const> = {
  connect = "fail", closed = "unknown", timeout = "unknown", ["etcdserver: request timed out"] = "unknown",
  [COMPACTED] = "fail", [FUTURE] = "fail", ["etcdserver: key not found"] = "fail",
  ["etcdserver: requested lease not found"] = "fail", ["etcdserver: mvcc: database space exceeded"] = "fail",
  ["etcdserver: too many requests"] = "fail", refused = "fail",
}

local Client = {}
Client.__index = Client

--- Creates a client.
-- @tparam table c the cluster
-- @tparam table judge see rules.lua
-- @tparam table transport gateway.lua, or one of grpc.lua
-- @tparam string name
-- @treturn table the client. Its requests use its fields `node` and `transport`
function M.new(c, judge, transport, name)
  local self <const> = setmetatable({ c = c, judge = judge, transport = transport, name = name }, Client)
  self:move()
  return self
end

--- Changes to a random node.
function Client:move()
  local nodes <const> = self.c:nodes()
  self.node = nodes[math.random(#nodes)]
end

--- Waits.
-- @tparam number ms
function Client:sleep(ms)
  self.c.world:sleep(ms)
end

local function begin(self, text, txn, is_read)
  return self.c.history:begin {
    client = self.name, kind = "request", node = self.node.id, request = text:sub(1, TEXT_BYTES_MAX), txn = txn,
    is_read = is_read, floor = self.judge.revision,
  }
end

local function finish(self, op, outcome, text)
  self.c.history:set_returned(op)
  op.outcome, op.response = outcome, text
  self.c.history:note(op)
  if outcome ~= "ok" then self:move() end
end

-- ---- etcd's API ----

local function has_changed(result)
  for _, response in ipairs(result.responses or {}) do
    if response.response_put or (response.response_delete_range or {}).deleted then return true end
  end
  return false
end

--- Sends a call. Sometimes the client gives up so early that only the response is lost.
-- @tparam string method
-- @tparam table request
-- @treturn ?table the response
-- @treturn table the operation in the history
function Client:call(method, request)
  local judge <const>, step <const>, mark <const> = self.judge, STEPS[method], self.judge.mark
  local txn <const> = step and { success = { { ["request_" .. step] = request } } } or method == "Txn" and request
  local op <const> = begin(self, method .. " " .. json.encode(request), txn, method == "Range")
  local response <const>, why <const>, code <const> = self.transport.call(self.node, method, request,
    math.random(30) == 1 and math.random(10) or REQUEST_MS)
  op.stale = request.serializable
  finish(self, op, response and "ok" or OUTCOMES[why] or code == UNAVAILABLE and "fail",
    why or "revision " .. (response.header.revision or 0))
  judge:require(op.outcome and (request.revision or why ~= COMPACTED and why ~= FUTURE), "answers", op,
    "a valid call gets the error %s", why)
  if request.revision and not op.stale then
    judge:require(why ~= FUTURE or request.revision > op.floor, "old revision", op, "a past revision counts as future")
    judge:require(not response or request.revision >= mark, "old revision", op, "the compaction at %d is ignored", mark)
    judge:saw("compacted read", op.is_read and why == COMPACTED)
  end
  if response and txn then
    op.result = step and { succeeded = true, responses = { { ["response_" .. step] = response } } } or response
    judge:answered(op, response.header.revision, has_changed(op.result))
  end
  return response, op
end

--- Sends calls to one node without waiting for their responses, and then waits for all of them.
-- @tparam string method
-- @tparam table requests
-- @tparam number gap_ms the time between two calls
function Client:call_together(method, requests, gap_ms)
  local tasks <const> = {}
  for i, request in ipairs(requests) do
    local sender <const> = M.new(self.c, self.judge, self.transport, self.name .. "." .. i)
    sender.node = self.node
    tasks[i] = kv.spawn(function() sender:call(method, request) end)
    self:sleep(gap_ms)
  end
  for _, task in ipairs(tasks) do task:join() end
end

local function dispatch(judge, op, creations, watches, response)
  local id <const>, revision <const> = response.watch_id or 0, response.header.revision
  local watch <const> = watches[id]
  if response.created then
    local request <const> = creations[#watches + 1]
    judge:require(id == request.watch_id and not response.canceled, "answers", op, "watch %d is not created: %s",
      request.watch_id, response.cancel_reason)
    judge:answered(op, revision, false)
    watches[id] = judge:created(op, request, request.start_revision or revision + 1)
  elseif id == PROGRESS_ID then
    for _, each in ipairs(watches) do
      if not each.is_canceled then judge:progressed(each, revision) end
      judge:saw("progress after catching up", not each.is_canceled and each.last_event >= each.first)
    end
  elseif not watch or watch.is_canceled then
    judge:require(watch and response.canceled, "watch", op, "a response is for watch %d, which does not exist", id)
  elseif response.canceled then
    watch.is_canceled, watch.is_compacted = true, response.compact_revision ~= nil
    judge:saw(watch.is_compacted and "compacted watch" or "canceled watch", true)
  elseif response.events then
    judge:notified(watch, response.events)
  else
    judge:progressed(watch, revision)
    judge:saw("periodic progress", true)
  end
end

--- Runs a stream of watches until it ends, or until a condition holds.
-- @tparam table requests the WatchRequests. The watches get the watch_id 1, 2 and so on
-- @tparam function is_done gets the list of the created watches (see Judge:created). These have the additional fields
-- `is_canceled` and `is_compacted`
-- @tparam[opt] boolean is_gradual whether some requests follow on the running stream, if the transport allows that
-- @treturn table this list
function Client:watch(requests, is_done, is_gradual)
  local creations <const> = {}
  for _, request in ipairs(requests) do creations[#creations + 1] = request.create_request end
  for id, request in ipairs(creations) do request.watch_id = id end
  local sent = is_gradual and self.transport.is_duplex and math.random(#requests) or #requests
  local op <const>, watches <const> = begin(self, "Watch " .. json.encode(requests)), {}
  local stream <close> = self.transport.watch(self.node, { table.unpack(requests, 1, sent) }, math.random(2) == 1)
  repeat
    self:sleep(POLL_MS - kv.now() % POLL_MS) -- the simulation stops only once for all streams
    local responses <const>, is_open <const> = stream:read()
    for _, response in ipairs(responses) do dispatch(self.judge, op, creations, watches, response) end
    while sent < #requests and math.random(2) == 1 do
      sent = sent + 1
      stream:send(requests[sent])
      self.judge:saw("watch on a running stream", is_open and watches[1] and requests[sent].create_request)
    end
  until not is_open or is_done(watches) or not watches[1] and kv.now() > op.called + REQUEST_MS
  finish(self, op, watches[1] and "ok" or "fail", #watches .. " watches")
  return watches
end

-- ---- the other APIs ----

-- Returns the decoded body of a response that is no error, the operation, and the response.
local function send(self, method, target, body, step)
  local op <const> = begin(self, method .. " " .. target, step and { success = { step } }, method == "GET")
  local response <const>, why <const> = self.transport.http(self.node, method, target,
    { body = body, timeout_ms = REQUEST_MS })
  local status <const> = response and response.status
  local is_ok <const> = status == 200 or status == 404
  finish(self, op, is_ok and "ok" or OUTCOMES[why] or "unknown", why or tostring(status))
  self.judge:require(status ~= 400, "answers", op, "a valid request gets %s", status and response.body)
  return is_ok and json.decode(response.body), op, response
end

-- The next functions follow the manual's rule for binary keys, and share no code with the node.

local function escape(byte)
  return ("%%%02X"):format(byte:byte())
end

local function in_url(key)
  local text <const>, rest <const> = key:match "^([\1-\127]*)(.*)$" -- the text of these keys is ASCII
  return rest == "" and key or text .. "%00" .. rest:gsub(".", escape):gsub("%%", escape)
end

local function bytes_of(spelling)
  return (spelling:gsub("\0(.*)", function(rest)
    return (rest:gsub("%%(%x%x)", function(hex) return string.char(tonumber(hex, 16)) end))
  end))
end

local function key_value(key, entry)
  if entry == json.null then return nil end
  return { key = key, value = entry.value, create_revision = entry.created, mod_revision = entry.modified }
end

--- Writes or deletes a key through the native API or Consul's.
-- @tparam string api "native" or "consul"
-- @tparam string key
-- @tparam ?string value nil deletes the key
function Client:write(api, key, value)
  local is_native <const> = api == "native"
  local body <const>, op <const>, response <const> = send(self, value and "PUT" or "DELETE",
    (is_native and "/kv/%s?forward=true" or "/v1/kv/%s"):format(in_url(key)),
    value and is_native and json.encode { value = value } or value,
    { [value and "request_put" or "request_delete_range"] = { key = key, value = value } })
  if body and is_native and value then self.judge:answered(op, tonumber(response.headers.etag:match "%d+"), true) end
end

--- Reads a key, or lists a prefix, at an old index through the native API.
-- @tparam table request a RangeRequest for a key or a prefix, with `revision`, and for a prefix with `limit`
function Client:read_natively(request)
  local target <const> = request.range_end and "/kv?prefix=%s&at=%d&limit=%d" or "/kv/%s?at=%d"
  local body <const>, op <const> = send(self, "GET",
    target:format(in_url(request.key), request.revision, request.limit), nil, { request_range = request })
  if not body then return end
  local kvs <const> = { body.value and key_value(request.key, body) }
  for i, entry in ipairs(body.entries or {}) do kvs[i] = key_value(bytes_of(entry.key), entry) end
  request.is_native = true
  op.result = { succeeded = true, responses = { { response_range = { kvs = kvs, more = (body.next or "") ~= "" } } } }
end

--- Asks the native API once for past changes with their previous values.
-- @tparam table request key and range_end of a prefix
-- @tparam integer after a revision
function Client:watch_natively(request, after)
  local body <const>, op <const> = send(self, "GET",
    ("/watch?prefix=%s&after=%d&previous=true&wait=0ms"):format(request.key, after))
  if not body then return end
  request.is_native, request.prev_kv = true, true
  local watch <const> = self.judge:created(op, request, after + 1)
  for _, command in ipairs(body.events) do
    local events <const> = {}
    for i, change in ipairs(command.changes) do
      change.modified = change.modified or command.index
      events[i] = {
        type = change.op == "delete" and "DELETE" or nil, kv = key_value(bytes_of(change.key), change),
        prev_kv = key_value(bytes_of(change.key), change.previous),
      }
    end
    self.judge:notified(watch, events)
  end
  self.judge:progressed(watch, body.index)
end

return M
