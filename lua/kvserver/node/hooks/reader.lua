--- Reads a response of GET /watch change by change, so that the memory does not depend on the size of an event.
--
--     local http <const> = client.connect(address, { open = reader.open })
--     local response <close> = assert(reader.request(http, { prefix = "a/", after = 7, wait_ms = 0 }))
--     while response.index do print(response.index, response:take(math.huge).key) end
--
-- The connection pauses while its reader is busy, so the unread changes stay in the history of the node. The body is
-- cut where a change begins. No JSON string can contain that text, because its quotes would be escaped:
--
--     {"ok":true,"events":[{"index":8,"changes":[CHANGE,CHANGE]},{"index":9,"changes":[CHANGE]}],"index":9}
local errors = require "kvserver.errors"
local httpclient = require "kvserver.httpclient"
local json = require "kvserver.json"
local task = require "kvserver.task"

local M = {}

local OK <const>, COMMA <const> = 200, (","):byte()
local PART_BYTES <const> = 1 << 16 -- the connection pauses when this much is unread
local TIMEOUT_MS <const> = 2000 -- for the silence of a node, in addition to the wait
local CHANGE <const> = '{"op":"'
local EVENT_START <const>, BODY_END <const> = '{"index":(%d+),"changes":%[$', '%],"index":(%d+)}$'
local TAIL_BYTES <const> = 64 -- more than the text between two changes, together with CHANGE

-- Joins texts, and empties their list. This needs twice the size of the result. table.concat needs three times, and
-- fails at the memory limit without collecting the garbage first.
local function join(parts)
  while parts[2] do
    local count <const> = #parts
    for i = 1, count, 4 do
      local text <const> = parts[i] .. (parts[i + 1] or "") .. (parts[i + 2] or "") .. (parts[i + 3] or "")
      parts[i], parts[i + 1], parts[i + 2], parts[i + 3] = nil, nil, nil, nil
      parts[i // 4 + 1] = text
    end
  end
  return table.remove(parts)
end

--- Opens a connection for kvserver.client. A response with the status 200 has only the first part of its `body`. Its
-- function `more` returns the next part; nil after the last one; or false if the connection has failed.
-- @tparam table options see kvserver.httpclient.open
-- @treturn table the methods `request` and `close`
function M.open(options)
  local pieces <const>, bytes, outcome, ready = {}, 0, nil, nil
  function options.on_piece(piece)
    pieces[#pieces + 1], bytes = piece, bytes + #piece
    if bytes < PART_BYTES then return nil end
    ready:set()
    return "pause"
  end
  options.max_body = math.maxinteger
  local connection <const> = httpclient.open(options)

  local function send(request)
    outcome = { connection:request(request) }
    ready:set()
  end

  local function more()
    ready = task.event()
    connection:resume()
    if not outcome and bytes < PART_BYTES then ready:wait() end
    bytes = 0
    if pieces[1] then return join(pieces) end
    if not outcome[1] then return false end
    return nil
  end

  local function request(_, sent)
    outcome, ready = nil, task.event()
    task.spawn(send, sent)
    local body <const> = more()
    if not body then return table.unpack(outcome, 1, 3) end
    return { status = OK, headers = {}, body = body, more = more }
  end
  return { request = request, close = function() connection:close() end }
end

-- The fields for the caller are `index`, the log index of the next change (nil: none follows), and `last`, the index up
-- to which the response has had all changes (nil until its end, and if it was cut off).
local Response = {}
Response.__index = Response

-- Passes the next change, or the beginning of the body. Returns its text; false if it is longer than `bytes_max`; nil
-- if the response was cut off.
local function cut(self, bytes_max)
  local text, from, parts, bytes = self.text, self.at, nil, 0
  local next_at = text:find(CHANGE, from + 1, true)
  while not next_at and self.more do
    local part <const> = self.more()
    if part == nil then break end
    if not part then
      self.index = nil
      return nil
    end
    local tail_at <const> = math.max(from, #text - TAIL_BYTES)
    bytes = bytes + tail_at - from
    parts = bytes <= bytes_max and (parts or {}) or nil
    if parts then parts[#parts + 1] = text:sub(from, tail_at - 1) end
    text, from = text:sub(tail_at) .. part, 1
    next_at = text:find(CHANGE, 2, true)
  end
  self.text, self.at = text, next_at

  local stop
  if next_at and text:byte(next_at - 1) == COMMA then
    stop = next_at - 2
  else
    local tail_end <const> = next_at and next_at - 1 or #text
    local tail <const> = text:sub(math.max(from, tail_end - TAIL_BYTES), tail_end)
    local found <const>, _, digits = tail:find(next_at and EVENT_START or BODY_END)
    if not found then error("GET /watch: expected an index, got " .. tail, 0) end
    stop = tail_end - #tail + found - 1 - (next_at and #"]}," or #"]}")
    if next_at then self.index = tonumber(digits) else self.index, self.last = nil, tonumber(digits) end
  end
  if bytes + stop - from >= bytes_max then return false end
  if not parts then return text:sub(from, stop) end
  parts[#parts + 1] = text:sub(from, stop)
  return join(parts)
end

--- Reads the next change.
-- @tparam number bytes_max a change whose JSON is longer is passed without keeping it
-- @treturn ?table|false the change, with its `index`; false if it is too long; nil if the response was cut off
function Response:take(bytes_max)
  local index <const> = self.index
  local text <const> = cut(self, bytes_max)
  if not text then return text end
  local change <const> = assert(json.decode(text))
  change.index = index
  return change.value_base64 and json.restore_bytes(change) or change
end

--- Passes the next change without decoding it.
function Response:skip()
  cut(self, 0)
end

function Response:__close()
  if not self.last then self.client:close() end -- otherwise the next response would follow the unread rest
end

--- Asks a node for changes.
-- @param client a kvserver.client of one node. Unless it uses M.open, it reads the whole response at once
-- @tparam table query `prefix`, `wait_ms`, `after` (default: from now on), and `cluster` (default: any)
-- @return the response, a `<close>` value; or nil and a table with `text`, `is_temporary`, `cluster`, and `start`: the
-- index after which the history of the node begins, if that is too late
function M.request(client, query)
  local path <const> = ("/watch?prefix=%s&wait=%dms%s")
    :format(httpclient.percent_encode(query.prefix), query.wait_ms, query.after and "&after=" .. query.after or "")
  local answer <const>, kind, text = client:http("GET", path, {
    timeout_ms = query.wait_ms + TIMEOUT_MS, headers = query.cluster and { ["X-Cluster"] = query.cluster },
  })
  if not answer then return nil, { text = ("%s: %s"):format(kind, text), is_temporary = true } end
  if answer.status == OK then
    local response <const> = setmetatable({ client = client, text = answer.body, at = 1, more = answer.more }, Response)
    response:skip()
    return response
  end
  local body = json.decode(answer.body)
  if type(body) ~= "table" then body = {} end
  body.status = answer.status
  local is_too_late <const> = body.err_code == "compacted" and body.first_index - 1 > query.after
  return nil, {
    text = ("%s: %s"):format(body.err_code or body.status, body.err_msg), is_temporary = errors.can_retry(body),
    cluster = answer.headers["x-cluster"], start = is_too_late and body.first_index - 1 or nil,
  }
end

return M
