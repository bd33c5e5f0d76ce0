--- Reads the changes for a hook (see kvserver.tools.hook_worker), even if a response does not fit into the memory.
--
--     local reader <const> = hook_reader.new(address, access, 64 << 20)
--     local ok <const> = pcall(reader.changes, reader, { prefix = "a/", after = 7 })
--     if not ok then print("this event is too large:", reader.failed_index) end
--
-- A response of GET /watch has several events, and an event has all changes of one log entry. If a response does not
-- fit, the hook must skip only the event that is too large. So the reader repeats the request, and then stops reading
-- after the first event, as if the node had had no further ones.
local client = require "kvserver.client"
local httpclient = require "kvserver.httpclient"
local splitter = require "kvserver.base.splitter"

local M = {}

local OK <const> = 200
local EVENT_START <const> = '{"index":'
local EVENT_INDEX <const> = EVENT_START .. "(%d+),"
local HEAD_BYTES <const> = 100 -- the beginning of a response, with the index of its first event

local Reader = {}
Reader.__index = Reader

-- Sends a request on a connection whose pieces go to `self.on_piece`. Returns the response, without the events that
-- end after the piece that completes the first one.
local function receive_first_event(self, connection, request)
  local parts, head, bytes = {}, "", 0 -- the first part is the text before the events
  local input <const> = splitter.new(EVENT_START, function(part) parts[#parts + 1] = part end)
  function self.on_piece(piece)
    if #head < HEAD_BYTES then
      head = head .. piece:sub(1, HEAD_BYTES)
      self.failed_index = math.tointeger(tonumber(head:match(EVENT_INDEX)))
    end
    input:write(piece)
    bytes = bytes + #piece
    -- An error is the only way to end a request early. Lua's memory limit does not apply in this callback.
    if #parts > 1 or bytes > self.event_bytes_max then error("not enough memory", 0) end
  end
  local response, kind, text = connection:request(request)
  self.on_piece = nil
  if #parts > 1 then
    local last <const> = parts[#parts]
    parts[#parts] = ('%s],"index":%s}'):format(last:sub(1, -2), last:match(EVENT_INDEX))
    response = { status = OK, headers = {} }
  elseif kind == "invalid" then
    error(text, 0)
  elseif not response or response.status ~= OK then
    return response, kind, text
  else
    parts[#parts + 1] = input:rest()
  end
  response.body = table.concat(parts)
  return response
end

--- Like `changes` of kvserver.client. If even the first event does not fit, raises an error, and sets the field
-- `failed_index` to the index of this event.
-- @tparam table options
-- @treturn ?table the response; or nil, the kind of the failure, and a message
function Reader:changes(options)
  local fits, news, kind, text = pcall(self.client.changes, self.client, options)
  if not fits then
    collectgarbage()
    news, kind, text = self.cutting_client:changes(options)
    self.failed_index = nil
  end
  return news, kind, text
end

--- Creates a reader.
-- @tparam string address
-- @tparam table access the options of kvserver.client.connect
-- @tparam integer event_bytes_max the largest event that is still read after its response did not fit
-- @treturn table the reader; its fields `client` and `clock` are an ordinary kvserver.client and its clock
function M.new(address, access, event_bytes_max)
  local self <const> = setmetatable({ client = client.connect(address, access), event_bytes_max = event_bytes_max },
    Reader)
  local options <const> = {}
  for name, value in pairs(access) do options[name] = value end
  function options.open(to)
    function to.on_piece(piece) self.on_piece(piece) end
    local connection <const> = httpclient.open(to)
    return {
      request = function(_, request) return receive_first_event(self, connection, request) end,
      close = function() connection:close() end,
    }
  end
  self.cutting_client, self.clock = client.connect(address, options), self.client.clock
  return self
end

return M
