--- HTTP/1 between a program and kvserver.scenario.program.relay, which describes a framing. The connection has one
-- channel, which takes one request after the other.
local http = require "kvserver.http"
local json = require "kvserver.json"

local M = {}

local Channel = {}
Channel.__index = Channel

local function write_head(self, status, lines, framing)
  self.socket:write(("HTTP/1.1 %d %s\r\n%s%sConnection: %s\r\n\r\n"):format(status, http.reason(status), lines, framing,
    self.is_last and "close" or "keep-alive"))
end

function Channel:write_head(status, lines)
  self.is_last, self.has_stream = true, true
  write_head(self, status, lines, self.is_chunked and "Transfer-Encoding: chunked\r\n" or "")
end

function Channel:write_event(event)
  self.socket:write(self.is_chunked and ("%x\r\n"):format(#event) .. event .. "\r\n" or event)
end

-- Without its last chunk, the program can see that a stream has broken.
function Channel:write_end()
  if self.is_chunked then self.socket:write "0\r\n\r\n" end
end

function Channel:write_response(response, lines, body)
  local length <const> = body and #body or response.headers["content-length"]
  self.is_last = self.is_last or response.keep_alive == false
  write_head(self, response.status, lines, length and ("Content-Length: %s\r\n"):format(length) or "")
  if body and body ~= "" then self.socket:write(body) end
end

--- Serves a connection until it ends.
-- @tparam table connection
-- @tparam table relay
function M.serve(connection, relay)
  local socket <const>, parser <const> = connection.socket, http.parser { kind = "request" }
  local self <const> = setmetatable({ socket = socket, signal = connection.signal, has_ended = connection.has_ended },
    Channel)
  connection.channel = self
  for bytes in relay.read, connection do
    for _, event in ipairs((parser:feed(bytes))) do
      if event.type == "continue" then
        socket:write "HTTP/1.1 100 Continue\r\n\r\n"
      elseif event.type == "failure" then
        local body <const> = json.encode { ok = false, err_code = "bad_request", err_msg = event.text }
        socket:write(http.encode_response(event.status, "application/json", "", body, false, true))
        return socket:close()
      elseif event.type ~= "head" then
        self.is_last, self.is_chunked = not event.keep_alive, not event.http_1_0
        if not relay.handle(connection, self, event) and not self.has_stream then return socket:reset() end
        if self.is_last then return socket:close() end
      end
    end
  end
  socket:close()
end

return M
