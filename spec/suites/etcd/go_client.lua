--- A client with the rules of etcd's Go client (clientv3 3.5 on grpc-go): it uses all endpoints in turn, and reads the
-- code of an error as an instruction. go_watcher.lua and go_concurrency.lua have its watches, sessions and locks.
--
--     local client <const> = go_clients.new(c, judge, ledger, c:nodes(), "app1")
--     local response, op = client:call("Put", { key = "a", value = "1" }, { timeout_ms = 1000 })
local kv = require "kvserver.scenario"

local channels = require "etcd.channel"
local grpc = require "etcd.grpc"

local M = {}

local OK <const>, CANCELLED <const>, DEADLINE_EXCEEDED <const>, INTERNAL <const>, UNAVAILABLE <const> = 0, 1, 4, 13, 14
local RESET_CODES <const> = { [7] = UNAVAILABLE, [8] = CANCELLED } -- any other RST_STREAM means INTERNAL
local ATTEMPTS_MAX <const>, BACKOFF_MS <const> = 100, 25
local WINDOW_BYTES <const> = 1 << 22 -- grpc-go widens its windows until they do not limit the link
local RECONNECT_MS <const>, READY_POLL_MS <const> = 1000, 20
local TIMER_LATE_MS <const> = 2 -- a context ends when its timer has run, so the node can notice the deadline first
local IS_REPEATABLE <const> = { Range = true, LeaseGrant = true, LeaseRevoke = true, MemberList = true }
local NO_LEADER <const>, NOT_SENT <const> = "etcdserver: no leader", "there is no connection available"
local MEANS_NOT_DONE <const> = {
  [NO_LEADER] = true, [NOT_SENT] = true, ["etcdserver: too many requests"] = true, refused = true,
}

local Client = {}
Client.__index = Client

--- Creates a client.
-- @tparam table c the cluster
-- @tparam table judge see rules.lua
-- @tparam table ledger see ledger.lua
-- @tparam table endpoints a list of nodes
-- @tparam string name
-- @treturn table
function M.new(c, judge, ledger, endpoints, name)
  return setmetatable({
    c = c, judge = judge, ledger = ledger, endpoints = endpoints, name = name, turn = math.random(#endpoints),
    channel = channels.new(c.world, judge, WINDOW_BYTES),
  }, Client)
end

-- Returns the next endpoint that is connected; nil if there is none in time. A paused node still counts as connected.
local function pick(self, until_ms)
  repeat
    for _ = 1, #self.endpoints do
      self.turn = self.turn % #self.endpoints + 1
      if self.channel:is_ready(self.endpoints[self.turn], RECONNECT_MS) then return self.endpoints[self.turn] end
    end
    self.c.world:sleep(READY_POLL_MS)
  until kv.now() >= until_ms
  return nil
end

-- Returns the code and the text that grpc-go reports for a stream that has ended.
local function status_of(call)
  local stream <const> = call.stream
  if call.code then return call.code, call:message() end
  return stream.reset_code and (RESET_CODES[stream.reset_code] or INTERNAL) or UNAVAILABLE, stream.ending
end

--- Adds an operation to the history.
-- @tparam string text
-- @treturn table the operation
function Client:begin(text)
  return self.c.history:begin { client = self.name, kind = "request", request = text, floor = self.judge.revision }
end

--- Completes an operation of the history.
-- @tparam table op
-- @tparam string outcome
-- @tparam string text
function Client:finish(op, outcome, text)
  self.c.history:set_returned(op)
  op.outcome, op.response = outcome, text
  self.c.history:note(op)
end

-- ---- streams ----

--- Opens a stream without a deadline at the next endpoint.
-- @tparam string method
-- @return a call of grpc.lua
-- @return its node
function Client:open(method)
  local node <const> = pick(self, math.huge)
  return grpc.open(self.channel, node, method), node
end

--- Decides whether the client replaces a stream of watches that has ended.
-- @param call
-- @treturn boolean
-- @treturn string the status of the stream
function Client.resumes_after(_, call)
  local code <const>, text <const> = status_of(call)
  return (code == UNAVAILABLE or code == INTERNAL) and text ~= NO_LEADER, ("code %d, %s"):format(code, text)
end

-- ---- calls ----

local function knows_leader(node)
  local status <const> = node:status()
  return status ~= nil and status.leader_hint.leader_id ~= ""
end

-- Returns the code, and the response or the text of the error. Returns nothing if the context ends first.
local function attempt(self, op, method, request, deadline_ms, ends_ms)
  local node <const> = pick(self, ends_ms)
  if not node then return end
  op.node = node.id
  local left_us <const> = deadline_ms and math.max(1, math.ceil((deadline_ms - kv.now()) * 1000))
  local call <close> = grpc.open(self.channel, node, method, left_us and { "grpc-timeout", left_us .. "u" })
  local given = self.ledger:given_by(node)
  call:send(request, true)
  while call.stream:wait(ends_ms) do end
  local responses <const>, is_open <const> = call:read()
  self.judge:saw("canceled call", is_open)
  if is_open then return end
  if call.code ~= OK then return status_of(call) end
  -- A node that has lost its leader can lack a write whose response it has relayed.
  if request.serializable and not knows_leader(node) then given = 0 end
  self.ledger:check_header(op, node, responses[1].header, given)
  return OK, responses[1]
end

--- Sends a call, and repeats it whenever the Go client does.
-- @tparam string method
-- @tparam table request
-- @tparam table context `timeout_ms` is a deadline, which the node knows. After `cancel_ms`, the caller gives up
-- @treturn ?table the response
-- @treturn table the operation in the history. Its outcome is "fail" if the error says that nothing was done
function Client:call(method, request, context)
  local op <const> = self:begin(method .. " " .. (request.key or request.name or request.ID or ""))
  local deadline_ms <const> = context.timeout_ms and op.called + context.timeout_ms
  local ends_ms <const> = deadline_ms and deadline_ms + TIMER_LATE_MS * math.random()
    or op.called + (context.cancel_ms or math.huge)
  local code, result
  for number = 1, ATTEMPTS_MAX do
    code, result = attempt(self, op, method, request, deadline_ms, ends_ms)
    if result == "refused" then code, result = attempt(self, op, method, request, deadline_ms, ends_ms) end -- grpc-go
    local is_context_error <const> = code == CANCELLED or code == DEADLINE_EXCEEDED
    if not (is_context_error or code == UNAVAILABLE and (IS_REPEATABLE[method] or result == NOT_SENT)) then break end
    if number % (#self.endpoints // 2 + 1) == 0 then self.c.world:sleep(BACKOFF_MS * (0.9 + 0.2 * math.random())) end
    if kv.now() >= ends_ms then break end
    self.judge:saw("repeated call", true)
  end
  if code == OK then
    self:finish(op, "ok", "revision " .. (result.header.revision or 0))
    return result, op
  end
  local is_refused <const> = code and (MEANS_NOT_DONE[result] or result:find "nothing was done")
  self:finish(op, is_refused and "fail" or "unknown", result or "no response in time")
  return nil, op
end

return M
