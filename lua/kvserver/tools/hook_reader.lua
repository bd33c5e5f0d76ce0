--- Reads the changes for a hook (see kvserver.tools.hook_worker) within the memory limit for Lua values.
--
--     local reader <const> = hook_reader.new(address, access)
--     local ok <const> = pcall(reader.client.changes, reader.client, { prefix = "a/", after = 7 })
--     if not ok then print("too large, from the index", reader.first_index) end
--
-- A response of GET /watch has several events, and an event has all changes of one log entry. If a response does not
-- fit, the hook must skip only the event that is too large. So the reader notes the index of the first event before it
-- has the rest, and can end a response early, as if the node had had no further events.
local client = require "kvserver.client"
local httpclient = require "kvserver.httpclient"
local splitter = require "kvserver.base.splitter"

local M = {}

local OK <const> = 200
local EVENT_START <const> = '{"index":'
local EVENT_INDEX <const> = EVENT_START .. "(%d+),"
local HEAD_BYTES <const> = 100 -- the beginning of a response, with the index of its first event

-- Sends a request, and passes the pieces of a successful response through a splitter. `to` has `on_piece`.
local function receive(reader, connection, to, request)
  local parts, head, is_cut = {}, "", false
  local input <const> = splitter.new(EVENT_START, function(part) parts[#parts + 1] = part end)
  function to.read(piece)
    if #head < HEAD_BYTES then
      head = head .. piece:sub(1, HEAD_BYTES)
      reader.first_index = math.tointeger(tonumber(head:match(EVENT_INDEX)))
    end
    input:write(piece)
    is_cut = reader.is_cutting and #parts > 1 -- the first part is the text before the events
    if is_cut then error("the response has a whole event", 0) end
  end
  reader.first_index = nil
  local response, kind, text = connection:request(request)
  to.read = nil
  if is_cut then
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

--- Creates a reader.
-- @tparam string address
-- @tparam table access the options of kvserver.client.connect
-- @treturn table the reader, with these fields:
--
--   client       a kvserver.client, only for `changes`. It raises an error if a response does not fit
--   first_index  the index of the first event of the last response, if it has one
--   is_cutting   set this to true, and each response ends with the piece that completes its first event
function M.new(address, access)
  local reader <const>, options <const> = { is_cutting = false }, {}
  for name, value in pairs(access) do options[name] = value end
  options.max_body = math.maxinteger
  function options.open(to)
    function to.on_piece(piece) to.read(piece) end
    local connection <const> = httpclient.open(to)
    return {
      request = function(_, request) return receive(reader, connection, to, request) end,
      close = function() connection:close() end,
    }
  end
  reader.client = client.connect(address, options)
  return reader
end

return M
