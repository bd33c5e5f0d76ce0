--- Calls etcd's API of a simulated cluster, through its JSON gateway. Messages are tables, in which keys and values are
-- plain strings, and numbers are integers.
--
--     local etcd = require "spec.support.etcd"
--     local c <close> = etcd.cluster { nodes = 3 }
--     local watch = c:watch({ key = "a" }, { node = c.follower })
--     c:call("kv/put", { key = "a", value = "1" })
--     assert.equal("a=1", watch:events())
local consul = require "spec.support.consul"
local json = require "cjson"
local types = require "kvserver.types"

local M = {}

local BYTES <const> = { key = true, keys = true, range_end = true, value = true }
local SETTLE_MS <const> = 100 -- long enough for a change to reach every node and its clients

local function to_wire(value, name)
  if math.type(value) then return ("%d"):format(value) end
  if type(value) ~= "table" then return name ~= "keys" and BYTES[name] and types.base64_encode(value) or value end
  local copy <const> = {}
  for field, inner in pairs(value) do copy[field] = to_wire(inner, field) end
  return copy
end

local function from_wire(value, name)
  if type(value) ~= "table" then
    return BYTES[name] and assert(types.base64_decode(value)) or math.tointeger(value) or value
  end
  for field, inner in pairs(value) do value[field] = from_wire(inner, math.type(field) and name or field) end
  return value
end

local function encode(message)
  return type(message) == "string" and message or json.encode(to_wire(message or {}))
end

--- Adds the interval of all keys with a prefix to a message, and returns the message.
-- @tparam string prefix
-- @tparam[opt] table message
function M.prefix(prefix, message)
  message = message or {}
  message.key, message.range_end = prefix, prefix:sub(1, -2) .. string.char(prefix:byte(-1) + 1)
  return message
end

--- Returns a list of entries as one string: "a=1 b=2".
-- @tparam[opt] table entries
function M.shown(entries)
  local words <const> = {}
  for i, entry in ipairs(entries or {}) do words[i] = entry.key .. "=" .. (entry.value or "") end
  return table.concat(words, " ")
end

local Stream = {}
Stream.__index = Stream

--- Runs the cluster for some time, and returns the new messages of the stream. Sets the field `state` to "open", to
-- "ended" after the last chunk, or to "broken". Counts the chunks in the field `chunks`.
-- @tparam[opt] number ms
-- @treturn table a list; an error is a message with the field `error`
function Stream:read(ms)
  self.cluster:run(ms or SETTLE_MS)
  local bytes <const>, state <const> = self.connection:read()
  local input <const>, parts <const>, messages <const> = self.input .. bytes, { self.line }, {}
  local at = self.state and 1 or assert(input:match "^HTTP/1.1 200 .-\r\n\r\n()", input)
  self.state = self.state == "ended" and "ended" or state == "open" and "open" or "broken"
  while true do
    local digits <const>, first <const> = input:match("^(%x+)\r\n()", at)
    local size <const> = digits and tonumber(digits, 16)
    if not size or first + size + 1 > #input then break end
    if size == 0 then self.state = "ended" end
    parts[#parts + 1], at, self.chunks = input:sub(first, first + size - 1), first + size + 2, self.chunks + 1
  end
  self.input, self.line = input:sub(at), ""
  for line, ending in table.concat(parts):gmatch "([^\n]+)(\n?)" do
    local message <const> = ending ~= "" and from_wire(json.decode(line))
    if message then messages[#messages + 1] = message.result or message else self.line = line end
  end
  return messages
end

--- Like `read`, but expects only events, and returns them as one string. "a=2(1) -b" is a put with its previous value,
-- and a deletion.
-- @tparam[opt] number ms
function Stream:events(ms)
  local words <const> = {}
  for _, message in ipairs(self:read(ms)) do
    for _, event in ipairs(message.events or error("expected events, got " .. json.encode(message))) do
      words[#words + 1] = (event.type == "DELETE" and "-" .. event.kv.key or M.shown { event.kv })
        .. (event.prev_kv and ("(%s)"):format(event.prev_kv.value) or "")
    end
  end
  return table.concat(words, " ")
end

local Cluster = {}

--- Starts a cluster of spec.support.consul that also has the methods below. Their `options` are those of its `send`.
-- @tparam[opt] table config as for sim.world
function M.cluster(config)
  local cluster <const> = consul.cluster(config)
  for name, method in pairs(Cluster) do cluster[name] = method end
  return cluster
end

local function headers_of(cluster, options)
  local headers <const> = { Authorization = options.token ~= false and (options.token or cluster.token) or nil }
  for name, value in pairs(options.headers or {}) do headers[name] = value end
  return headers
end

--- Sends a call, and returns the result of `send`.
-- @tparam string path after "/v3/"
-- @tparam[opt] table|string message a string is sent unchanged
-- @tparam[opt] table options
function Cluster:begin(path, message, options)
  options = options or {}
  return self:send("POST /v3/" .. path, encode(message),
    { node = options.node, token = false, headers = headers_of(self, options) })
end

--- Makes a call that must succeed. Returns its message, and the HTTP response.
function Cluster:call(path, message, options)
  local response <const> = self:await(self:begin(path, message, options))
  if response.status ~= 200 then error(("%s: %d %s"):format(path, response.status, response.body), 2) end
  return from_wire(response.json.result or response.json), response
end

--- Makes a call, and returns "ok", or the code and the text of its error: "3 etcdserver: key not found". Also returns
-- the HTTP response.
function Cluster:try(path, message, options)
  local response <const> = self:await(self:begin(path, message, options))
  return response.status == 200 and "ok" or ("%d %s"):format(response.json.code, response.json.message), response
end

--- Writes a key, and returns the revision.
function Cluster:put(key, value, options)
  return self:call("kv/put", { key = key, value = value }, options).header.revision
end

--- Returns the entry of a key; nil if the key does not exist.
function Cluster:get(key, options)
  return (self:call("kv/range", { key = key }, options).kvs or {})[1]
end

--- Returns the entries of a range, as `shown` does. By default, the range has all keys.
function Cluster:list(range, options)
  return M.shown(self:call("kv/range", range or { key = "\0", range_end = "\0" }, options).kvs)
end

--- Sends a call with a list of messages on a new connection.
-- @treturn table a stream, whose field `connection` is the result of world:connect
function Cluster:stream(path, messages, options)
  options = options or {}
  local connection <const>, lines <const>, texts <const> = self.world:connect(options.node or self.leader), {}, {}
  for name, value in pairs(headers_of(self, options)) do lines[#lines + 1] = ("%s: %s\r\n"):format(name, value) end
  for i, message in ipairs(messages) do texts[i] = encode(message) end
  local body <const> = table.concat(texts)
  connection:write(("POST /v3/%s HTTP/1.1\r\nHost: kv\r\n%sContent-Length: %d\r\n\r\n")
    :format(path, table.concat(lines), #body) .. body)
  return setmetatable({ cluster = self, connection = connection, input = "", line = "", chunks = 0 }, Stream)
end

--- Creates one watch, and returns its stream. The first message, which must confirm the watch, is already read.
function Cluster:watch(request, options)
  local stream <const> = self:stream("watch", { { create_request = request } }, options)
  local early <const> = stream:read()
  local first <const> = table.remove(early, 1)
  assert(first.created and not first.canceled, first.cancel_reason)
  function stream.read(_, ms)
    stream.read = nil
    local later <const> = stream:read(ms)
    return table.move(later, 1, #later, #early + 1, early)
  end
  return stream
end

return M
