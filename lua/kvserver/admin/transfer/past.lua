--- Reads changes from the history of a node. Unlike kvserver.client, it holds only one change in memory, although a
-- response has all changes of a log entry, which can have deleted a million keys.
--
--     local after <const> = past.read(node, { prefix = "config/", after = 5, previous = true }, print)
local httpclient = require "kvserver.httpclient"
local json = require "kvserver.json"
local json_stream = require "kvserver.admin.transfer.json_stream"
local link = require "kvserver.admin.transfer.link"
local source = require "kvserver.admin.transfer.source"
local spool = require "kvserver.admin.transfer.spool"
local types = require "kvserver.types"

local M = {}

local function with_value(record)
  if record.value_base64 then record.value = types.base64_decode(record.value_base64) end
  return record
end

-- The fields are read one by one, because two of the largest values would exceed the limit of the stream.
local function read_change(stream)
  local change <const> = {}
  for name in stream:fields() do change[name] = stream:value() end
  change.previous = change.previous and change.previous ~= json.null and with_value(change.previous) or nil
  return with_value(change)
end

local function read_event(stream, on_change)
  local index
  for name in stream:fields() do
    if name == "changes" then
      for _ in stream:items() do on_change(index, read_change(stream)) end
    else
      local value <const> = stream:value()
      if name == "index" then index = math.tointeger(value) end
    end
  end
end

--- Sends one request to /watch. Raises an error if it fails, unless the history is too short.
-- @param node the connection of a console (see kvserver.tools.session.node)
-- @tparam table what `prefix`; `after`, a log index; and `previous`, true to get the replaced entries
-- @tparam function on_change gets the index and each change, as the method `changes` of kvserver.client has them,
--   except that numbers are digits
-- @treturn ?integer the index up to which the changes have been read; nil if the history lacks the next ones
-- @treturn ?integer in that case, the first index that the history has
function M.read(node, what, on_change)
  local file <close> = spool.open()
  local response <const> = link.download(node, ("/watch?wait=0ms&after=%d&previous=%s&prefix=%s"):format(what.after,
    what.previous or false, httpclient.percent_encode(what.prefix)), file)
  if response.status ~= 200 then
    local body <const> = json.decode(response.body)
    if type(body) == "table" and body.err_code == "compacted" and body.first_index then return nil, body.first_index end
    error(link.failure(response))
  end
  local stream <const>, index = json_stream.open(source.of(file:rewind(), "the response of the node")), nil
  for name in stream:fields() do
    if name == "events" then
      for _ in stream:items() do read_event(stream, on_change) end
    else
      local value <const> = stream:value()
      if name == "index" then index = math.tointeger(value) end
    end
  end
  return index
end

return M
