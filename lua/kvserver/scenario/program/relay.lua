--- Serves one connection of a program. Each request enters the history, passes the faults
-- (kvserver.scenario.verbs.fault), and goes to the node. Addresses of nodes in the response become the addresses of
-- their ports.
local http = require "kvserver.http"
local json = require "kvserver.json"
local socket = require "kvserver.world.socket"
local upstream = require "kvserver.scenario.program.upstream"

local M = {}

local REDIRECT <const> = 307
local HAS_NO_BODY <const> = { [204] = true, [304] = true }
local NAMES_NODES <const> = { "^/status$", "^/cluster", "^/v1/status/" } -- paths; errors can name nodes, too

-- ---- the way to the node ----

local function remember_leases(request)
  local sender <const>, meaning <const> = request.sender, request.meaning
  if meaning.lease and request.process then request.process.has_lease = true end
  if meaning.lease then sender.leases[meaning.lease.path] = meaning.lease.lasts_ms end
  if meaning.ends_lease then sender.leases[meaning.ends_lease] = nil end
end

local function deliver(self, request, entry)
  request.is_delivered = true
  if self.node:state() ~= "up" and self.node:state() ~= "paused" then
    entry:finish("connect", request.fault)
    return nil, "connect"
  end
  request.upstream = upstream.send(self.world, request)
  if self.has_ended and request.meaning.waits then request.upstream:abort() end
  local response <const>, why = request.upstream:response()
  entry:finish(response or why, request.fault)
  request.meaning = entry.meaning
  remember_leases(request)
  return response, why
end

-- Returns a request in the form that kvserver.scenario.verbs.fault takes, and its entry in the history.
local function begin(self, message)
  local sender <const> = self.sender
  sender.requests_count = sender.requests_count + 1
  if self.process then self.process.requests_count = self.process.requests_count + 1 end
  local request <const> = {
    sender = sender, client = sender.name, number = sender.requests_count, node = self.node.id, method = message.method,
    target = message.path .. (message.query ~= "" and "?" .. message.query or ""), body = message.body,
    process = self.process,
  }
  request.headers, request.header_lines = upstream.headers_of(message)
  local entry <const> = self.recorder:begin(request)
  request.meaning, request.operations = entry.meaning, entry.operations
  request.takes_lock = entry.meaning.writes and entry.meaning.keys[1] ~= nil and not entry.meaning.overwrites
  function request.deliver() return deliver(self, request, entry) end
  function request.has_given_up() return self.has_ended end
  function request.await_timeout()
    while not self.has_ended do self.signal:wait() end
  end
  return request, entry
end

-- ---- the way back ----

local function translate(self, request, response)
  local names_nodes = response.status >= REDIRECT
  for _, pattern in ipairs(NAMES_NODES) do names_nodes = names_nodes or request.target:match "^[^?]*":find(pattern) end
  if not names_nodes or not response.body then return response.header_lines, response.body end
  return self.ports:translate(response.header_lines, "(Location: http://)([%d.]+:%d+)(/)"),
    self.ports:translate(response.body, '(")([%d.]+:%d+)(")')
end

local function write_head(self, status, lines, framing, is_last)
  self.socket:write(("HTTP/1.1 %d %s\r\n%s%sConnection: %s\r\n\r\n"):format(status, http.reason(status), lines, framing,
    is_last and "close" or "keep-alive"))
end

-- Passes on a stream of events. Without its last chunk, the program can see that a stream has broken.
local function write_events(self, request, response, is_chunked)
  write_head(self, response.status, response.header_lines, is_chunked and "Transfer-Encoding: chunked\r\n" or "", true)
  request.changes_count = 0
  while true do
    local event <const>, is_complete <const> = response.next_event()
    if not event then
      if is_complete and is_chunked then self.socket:write "0\r\n\r\n" end
      return
    end
    if event:find("\nevent: change\n", 1, true) then request.changes_count = request.changes_count + 1 end
    self.socket:write(is_chunked and ("%x\r\n"):format(#event) .. event .. "\r\n" or event)
  end
end

local function write_response(self, request, response, is_last)
  local lines <const>, body <const> = translate(self, request, response)
  local has_body <const> = request.method ~= "HEAD" and not HAS_NO_BODY[response.status]
  local length <const> = has_body and #body or response.headers["content-length"]
  write_head(self, response.status, lines, length and ("Content-Length: %s\r\n"):format(length) or "", is_last)
  if has_body and body ~= "" then self.socket:write(body) end
end

-- Returns "open" if the connection can take another request; otherwise "close" or "reset".
local function handle(self, message)
  local request <const>, entry <const> = begin(self, message)
  self.request = request
  local response <const> = self.faults:pass(request)
  if request.meaning.writes then
    self.sender.redirected = response and response.status == REDIRECT and self.faults:name(request)
  end
  if not request.is_delivered and not request.is_late then entry:finish("connect", request.fault) end
  if response and response.next_event then
    write_events(self, request, response, not message.http_1_0)
    request.upstream:abort()
    return "close"
  end
  if not response then
    if request.upstream and request.meaning.waits then request.upstream:abort() end
    return "reset"
  end
  local is_last <const> = not message.keep_alive or response.keep_alive == false
  write_response(self, request, response, is_last)
  return is_last and "close" or "open"
end

local function refuse(self, failure)
  local body <const> = json.encode { ok = false, err_code = "bad_request", err_msg = failure.text }
  self.socket:write(http.encode_response(failure.status, "application/json", "", body, false, true))
  return "close"
end

local function serve(self)
  local state = "open"
  while state == "open" do
    while not self.events[1] and not self.has_ended do self.signal:wait() end
    local event <const> = table.remove(self.events, 1)
    if not event then
      state = "close"
    elseif event.type == "continue" then
      self.socket:write "HTTP/1.1 100 Continue\r\n\r\n"
    elseif event.type ~= "head" then
      state = event.type == "failure" and refuse(self, event) or handle(self, event)
    end
  end
  if state == "reset" then self.socket:reset() else self.socket:close() end
end

-- A program that has closed its side may still read. So only a request that can wait for long is ended.
local function on_data(self, bytes)
  if bytes and not self.has_failed then
    for _, event in ipairs((self.parser:feed(bytes))) do
      table.insert(self.events, event)
      self.has_failed = event.type == "failure"
    end
  elseif not bytes then
    self.has_ended = true
    local request <const> = self.request
    if request and request.upstream and request.meaning.waits then request.upstream:abort() end
  end
  self.signal:notify()
end

--- Serves a connection until it ends. A libuv callback may call this function.
-- @tparam table self
-- @param self.world
-- @param self.node the node to whose port the connection leads
-- @param self.sender the program (see `sender` in kvserver.scenario.verbs.fault)
-- @param self.process its process that has the connection, if that is known (kvserver.scenario.program.owners)
-- @param self.ports a kvserver.scenario.program.ports
-- @param self.recorder a recorder of kvserver.scenario.history.traffic
-- @param self.faults the faults of the cluster
-- @param tcp the handle of the connection
function M.start(self, tcp)
  self.parser, self.events, self.signal = http.parser { kind = "request" }, {}, self.world:signal()
  self.socket = socket.adopt(self.world, tcp, function(bytes) on_data(self, bytes) end)
  self.world:post(function() self.world:spawn(serve, self) end)
end

return M
