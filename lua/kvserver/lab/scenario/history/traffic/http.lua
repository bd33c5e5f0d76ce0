--- Takes HTTP requests and responses apart for kvserver.scenario.history.traffic. Nothing is validated here: the
-- response of the node tells whether a request was valid.
--
--     local request = http.parse { method = "GET", target = "/v1/kv/a%2Fb?raw&token=secret" }
--     http.flag(request, "raw"), request.line   --> true, "GET /v1/kv/a%2Fb?raw&token=..."
local json = require "kvserver.json"
local texts = require "kvserver.base.texts"
local types = require "kvserver.types"

local M = {}

local LINE_BYTES_MAX <const> = 100

-- The query parameters whose values the history shows. Any other parameter may be a token, also a misspelled one.
local SHOWN <const> = {}
for name in ([[acquire after at before cas consistent dc flags forward index key keys keys_only lease limit min_index
  mode prefix previous raw read recurse release reverse separator stale ttl ttl_ms wait]]):gmatch "%S+" do
  SHOWN[name] = true
end

--- Decodes percent-encoding.
-- @tparam string text
-- @treturn string
function M.unescape(text)
  if not text:find("%", 1, true) then return text end
  return (text:gsub("%%(%x%x)", function(digits) return string.char(tonumber(digits, 16)) end))
end

--- Splits the target of a request.
-- @tparam table given method, target, headers (with names in lower case) and body
-- @treturn table method (GET for HEAD), is_head, path (not decoded), query (name -> decoded value), headers, body, and
-- line (the method and the target, shortened and without secrets)
function M.parse(given)
  local path <const>, rest <const> = given.target:gsub("^%a+://[^/?]*", ""):match "^([^?]*)%??(.*)$"
  local query <const>, shown <const> = {}, {}
  for part in rest:gmatch "[^&]+" do
    local name <const>, value <const> = part:match "^([^=]*)=?(.*)$"
    query[name] = query[name] or M.unescape((value:gsub("%+", " ")))
    shown[#shown + 1] = (SHOWN[name] or value == "") and part or name .. "=..."
  end
  -- Consul has routes with a token in the path.
  local target <const> = path:gsub("^(/v1/acl/).+", "%1...") .. (#shown > 0 and "?" .. table.concat(shown, "&") or "")
  return {
    method = given.method == "HEAD" and "GET" or given.method, is_head = given.method == "HEAD", path = path,
    query = query, headers = given.headers or {}, body = given.body or "",
    line = texts.short(given.method .. " " .. target, LINE_BYTES_MAX, LINE_BYTES_MAX - 3),
  }
end

--- Adds a key to the line of a request whose path has none.
-- @tparam string line
-- @tparam ?string key
-- @treturn string
function M.with_key(line, key)
  if not key or key == "" then return line end
  return texts.short(line .. " " .. texts.printable(key), LINE_BYTES_MAX, LINE_BYTES_MAX - 3)
end

--- Finds the route of a request.
-- @tparam table routes a list of {METHOD, PATTERN, FUNCTION}; the pattern for the path can have one capture
-- @tparam table request the result of M.parse
-- @treturn ?function the function of the first route that matches
-- @treturn ?string the decoded capture
function M.route(routes, request)
  for _, route in ipairs(routes) do
    local capture <const> = route[1] == request.method and request.path:match(route[2])
    if capture then return route[3], M.unescape(capture) end
  end
  return nil
end

--- Returns whether a boolean query parameter is true.
-- @tparam table request the result of M.parse
-- @tparam string name
-- @treturn boolean
function M.flag(request, name)
  return request.query[name] ~= nil and types.boolean(request.query[name]) ~= false
end

--- Returns whether a request or a response has a raw value as its body, according to its Content-Type.
-- @tparam table headers
-- @treturn boolean
function M.is_raw(headers)
  return (headers["content-type"] or ""):lower():match "^%s*([^;%s]*)" == "application/octet-stream"
end

--- Converts decimal digits to an integer.
-- @tparam ?string text
-- @treturn ?integer nil for any other text, or for a number that is too large
function M.integer(text)
  local number <const> = text and text:find "^%d+$" and tonumber(text)
  return math.type(number) == "integer" and number or nil
end

local function drop_nulls(value)
  for name, item in pairs(value) do
    if item == json.null then value[name] = nil elseif type(item) == "table" then drop_nulls(item) end
  end
  return value
end

--- Parses a body as the server does: null counts as absent, and a byte order mark is skipped.
-- @tparam ?string body
-- @treturn ?table nil unless the body is a JSON object or array
function M.json(body)
  if not body or body == "" then return nil end
  local value <const> = json.decode((body:gsub("^\xef\xbb\xbf", "")))
  if type(value) ~= "table" then return nil end
  return body:find("null", 1, true) and drop_nulls(value) or value
end

--- Converts each item of a list from a body.
-- @param list
-- @tparam function convert returns the converted item, or a false value if the item is malformed
-- @treturn ?table nil if the list or one of its items is malformed
function M.map(list, convert)
  if type(list) ~= "table" then return nil end
  local converted <const> = {}
  for i, item in ipairs(list) do
    converted[i] = convert(item)
    if not converted[i] then return nil end
  end
  return converted
end

--- Returns a value if it is a string.
-- @param value
-- @treturn ?string
function M.text(value)
  return type(value) == "string" and value or nil
end

return M
