--- Reads the beginning of a response of GET /watch that did not fit into the memory of a hook (see
-- kvserver.tools.hook_worker).
--
--     local news <const> = hook_reader.read_leading(address, access, { prefix = "a/", after = 7 })
--
-- An event has all changes of one log entry. The node ends a large response after its current event, so only the last
-- event can be huge.
local client = require "kvserver.client"
local httpclient = require "kvserver.httpclient"

local M = {}

local OK <const> = 200
local BYTES_MAX <const> = 8 << 20 -- more than the node sends before the last event begins
local LAST_EVENT <const> = '^(.*){"index":(%d+),' -- JSON strings cannot contain this, because their quotes are escaped

-- Returns a connection for kvserver.client that removes the last event from each response, without reading all of it.
local function open(options)
  local pieces <const>, bytes = {}, 0
  function options.on_piece(piece)
    pieces[#pieces + 1], bytes = piece, bytes + #piece
    if bytes > BYTES_MAX then error("the rest is not needed", 0) end -- only an error ends a request early
  end
  local connection <const> = httpclient.open(options)
  local function request(_, sent)
    connection:request(sent)
    local leading <const>, index <const> = table.concat(pieces):match(LAST_EVENT)
    if not leading then return nil, "bad_response", "expected an event" end
    local body <const> = ('%s],"index":%d,"leading_bytes":%d,"last_bytes":%d}')
      :format(leading:gsub(",$", ""), index - 1, #leading, bytes - #leading)
    return { status = OK, headers = {}, body = body }
  end
  return { request = request, close = function() connection:close() end }
end

--- Like `changes` of kvserver.client, but ends before the last event, whose index is `index` + 1. That event has at
-- least `last_bytes` bytes, and the others have `leading_bytes` together.
-- @tparam string address
-- @tparam table access the options of kvserver.client.connect
-- @tparam table options `prefix` and `after`
-- @treturn ?table the response; nil if the node sends no event
function M.read_leading(address, access, options)
  local connect_options <const> = { open = open }
  for name, value in pairs(access) do connect_options[name] = value end
  local http <close> = client.connect(address, connect_options)
  local ok <const>, news <const> = pcall(http.changes, http,
    { prefix = options.prefix, after = options.after, wait_ms = 0, retry_ms = 0 })
  return ok and news or nil
end

return M
