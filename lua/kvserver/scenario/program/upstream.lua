--- Sends one request of a program to a node, on a connection of its own, and reads the response.
local http = require "kvserver.http"

local M = {}

local Upstream = {}
Upstream.__index = Upstream

local RESPONSE_BYTES_MAX <const> = 1 << 32
-- These headers describe one connection, so they are not passed on.
local OF_CONNECTION <const> = {
  connection = true, ["content-length"] = true, expect = true, ["keep-alive"] = true, ["transfer-encoding"] = true,
}

--- Returns the headers of a message of kvserver.http in two forms.
-- @tparam table message
-- @treturn table lower-case name -> value
-- @treturn string the lines of the headers that are passed on
function M.headers_of(message)
  local values <const>, lines <const> = {}, {}
  for _, header in ipairs(message.headers) do
    local name <const> = header.name:lower()
    values[name] = values[name] and values[name] .. ", " .. header.value or header.value
    if not OF_CONNECTION[name] then lines[#lines + 1] = ("%s: %s\r\n"):format(header.name, header.value) end
  end
  return values, table.concat(lines)
end

local function on_data(self, bytes)
  local event <const> = bytes and self.parser:feed(bytes)[1] or not bytes and self.parser:finish()
  local message <const> = event and event.type == "message" and event or self.parser:drain()
  if message then
    self.head = self.head or message
    table.insert(self.pieces, message.body)
  end
  self.is_complete = self.is_complete or message ~= nil and message == event
  if event or not bytes then self:abort() else self.signal:notify() end
end

--- Sends a request.
-- @param world
-- @tparam table request node (its id), method, target, headers, header_lines and body
-- @return the exchange
function M.send(world, request)
  local self <const> = setmetatable({
    signal = world:signal(), pieces = {}, parser = http.parser { kind = "response", max_body = RESPONSE_BYTES_MAX },
  }, Upstream)
  if request.method == "HEAD" then self.parser:expect_head() end
  local headers <const> = request.headers
  local has_length <const> = headers["content-length"] or headers["transfer-encoding"]
  self.connection = world:dial(request.node, function(bytes) on_data(self, bytes) end)
  self.connection:write(("%s %s HTTP/1.1\r\n%s%s%s\r\n"):format(request.method, request.target, request.header_lines,
    headers.host and "" or "Host: 127.0.0.1\r\n", has_length and ("Content-Length: %d\r\n"):format(#request.body) or "")
    .. request.body)
  return self
end

--- Closes the connection, which ends the waits of this exchange.
function Upstream:abort()
  self.is_over = true
  if self.connection then self.connection:reset() end
  self.signal:notify()
end

-- Returns a function that waits for the next server-sent event. It returns nil at the end of the stream, and whether
-- the node has ended the stream.
local function events_of(self)
  local text = ""
  return function()
    while true do
      local pieces <const> = self.pieces
      self.pieces = {}
      text = text .. table.concat(pieces)
      local _, last <const> = text:find("\n\n", 1, true)
      if last then
        local event <const> = text:sub(1, last)
        text = text:sub(last + 1)
        return event
      end
      if self.is_over and not self.pieces[1] then return nil, self.is_complete end
      self.signal:wait()
    end
  end
end

--- Waits for the response, or for the head of a stream of events.
-- @treturn ?table status, headers, header_lines, and either body or next_event; or nil and "closed"
function Upstream:response()
  while not self.head and not self.is_over do self.signal:wait() end
  if not self.head then return nil, "closed" end
  local response <const> = { status = self.head.status, keep_alive = self.head.keep_alive }
  response.headers, response.header_lines = M.headers_of(self.head)
  if (response.headers["content-type"] or ""):find "^text/event%-stream" and not self.is_complete then
    response.next_event, response.is_partial = events_of(self), true
    return response
  end
  while not self.is_over do self.signal:wait() end
  if not self.is_complete then return nil, "closed" end
  response.body = table.concat(self.pieces)
  return response
end

return M
