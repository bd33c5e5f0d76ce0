--- Drives the server side of one connection in HTTP/2, frame by frame and in virtual time.
--
--     local c <close> = h2.open():send(h2.get(1))
--     c.exchanges["/1"]:reply(200, nil, "", "one")
--     print(c:at(1000).ended[1])
local frames = require "spec.support.h2_frames"
local http = require "native.http"

local M = { FIRST_GOAWAY = "last 2147483647, error 0" }

local Client = {}
Client.__index = Client

function Client:__close() self.connection:close() end

-- Lets the connection work, and sorts its frames into the fields of the client, by their streams.
function Client:read()
  repeat
    self.connection:resume()
    frames.split(self.connection:output(), function(kind, flags, id, payload)
      if kind == frames.DATA then self.bodies[id] = (self.bodies[id] or "") .. payload end
      if kind <= frames.HEADERS and flags & 1 == 1 then self.ended[id] = self.bodies[id] or "" end
      if kind == frames.RESET then self.resets[id] = (">I4"):unpack(payload) end
      if kind == frames.WINDOW then self.credit[id] = (self.credit[id] or 0) + (">I4"):unpack(payload) end
      if kind == frames.PING then self[flags == 1 and "pong" or "ping"] = payload end
      if kind == frames.PING and flags == 1 then table.insert(self.pongs, payload) end
      self.last_kind = kind
      if kind == frames.GOAWAY then self.goaway = ("last %d, error %d"):format((">I4I4"):unpack(payload)) end
    end)
  until not self.connection:wants_resume()
  return self
end

function Client:send(bytes)
  self.connection:feed(bytes)
  return self:read()
end

function Client:at(ms)
  self.connection:tick(ms)
  return self:read()
end

--- Opens a connection. By default, its handler only records a request by its path.
-- The body of an error begins with its status.
-- @tparam[opt] table options those of native.http.connection, and `hello`: the first bytes
-- @return a `<close>` value
function M.open(options)
  local c <const> = { exchanges = {}, requests = {}, bodies = {}, ended = {}, resets = {}, credit = {}, pongs = {} }
  options = options or {}
  options.handle = options.handle or function(request, exchange)
    c.requests[request.path], c.exchanges[request.path] = request, exchange
  end
  function options.error_body(status, text) return status .. " " .. text end
  c.connection = http.connection(options)
  return setmetatable(c, Client):send(options.hello or frames.HELLO)
end

--- Joins the results of `make(id)` for the first `count` streams.
function M.many(count, make)
  local parts <const> = {}
  for i = 1, count do parts[i] = make(2 * i - 1) end
  return table.concat(parts)
end

--- Returns a request for the path /ID.
function M.get(id) return frames.head(id, "GET /" .. id) end

--- Returns the head of a write to the path /ID, with an optional length.
function M.put(id, bytes) return frames.head(id, "PUT /" .. id, bytes and { "content-length", bytes }) end

--- Returns a handler whose responses have this size.
function M.replies_with(bytes)
  return function(_, exchange)
    local function reply() exchange:reply(200, nil, "", exchange:alive() and ("x"):rep(bytes) or "") end
    if not exchange:wait_for_space(reply) then reply() end
  end
end

return M
