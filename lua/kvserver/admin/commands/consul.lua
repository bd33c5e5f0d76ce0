--- The admin commands that show the sessions, holders and flags of Consul's API (see kvserver.admin.commands). They use
-- that API.
local httpclient = require "kvserver.httpclient"
local errors = require "kvserver.errors"
local json = require "kvserver.json"
local link = require "kvserver.admin.transfer.link"
local signature = require "kvserver.base.signature"
local splitter = require "kvserver.base.splitter"

local optional <const>, required <const> = signature.optional, signature.required

local NS_PER_MS <const> = 1000000
local CONSUL_KEY_COLUMNS <const> = { "key", "session", "name", "flags", "lock_index", "created", "modified" }
local KEY_START <const>, SESSION_START <const> = '{"LockIndex":', '{"ID":'

-- Decodes an item of a list, with the comma or bracket after it. Flags become strings, because a number in JSON loses
-- digits above 2^53.
local function decode(text)
  local item <const>, why = json.decode((text:sub(1, -2):gsub(',"Flags":(%d+),', ',"Flags":"%1",', 1)))
  if type(item) ~= "table" then errors.raise("bad_response", why or "expected a list") end
  return item
end

-- Returns a record for each item of the list that a route responds with; for a missing key or prefix, an empty list.
-- Each item begins with `start`. `record_of` gets its text, and returns nil to leave it out. The response can be as
-- large as the store, so it is read while it arrives.
local function list(node, target, start, record_of)
  local sink <const>, records, input = {}, nil, nil
  local function add(text)
    if text ~= "[" then records[#records + 1] = record_of(text) end
  end
  function sink.clear() records, input = {}, splitter.new(start, add) end
  function sink.write(_, piece) input:write(piece) end
  local response <const> = link.download(node, target, sink)
  if response.status == 404 and response.body == "" then return {} end
  if response.status ~= 200 then error(errors.failure(link.failure(response).kind, response.body)) end
  local last <const> = input:rest()
  if last == "[]" then return records end
  -- A proxy can pass on a response that was cut short as if it were complete.
  if last:sub(1, #start) ~= start or last:sub(-2) ~= "}]" or not json.decode(last:sub(1, -2)) then
    errors.raise("bad_response", "expected a complete list")
  end
  add(last)
  return records
end

local function session_record(text)
  local session <const> = decode(text)
  return {
    session = session.ID, name = session.Name, node = session.Node, ttl = session.TTL,
    lock_delay_ms = math.floor(session.LockDelay / NS_PER_MS + 0.5), behavior = session.Behavior,
    created = session.CreateIndex,
  }
end

local function key_record(text)
  local entry <const> = decode(text)
  return {
    key = entry.Key, session = entry.Session, flags = entry.Flags, lock_index = entry.LockIndex,
    created = entry.CreateIndex, modified = entry.ModifyIndex,
  }
end

local function lock_record(text)
  return text:find('"Session":"', 1, true) and key_record(text) or nil
end

-- Adds the names of the holders to records of keys. A name is missing if its session belongs to another token.
local function add_names(node, records)
  local names <const> = {}
  for _, record in ipairs(records) do
    if record.session then names[record.session] = false end
  end
  if not next(names) then return records end
  list(node, "/v1/session/list", SESSION_START, function(text)
    local id <const> = text:match '^{"ID":"([^"]*)'
    if names[id] ~= nil then names[id] = decode(text).Name end
  end)
  for _, record in ipairs(records) do record.name = names[record.session] or nil end
  return records
end

return {
  {
    name = "consul.sessions",
    takes = {},
    summary = "Lists the Consul sessions",
    help = "A session ends after twice its ttl without a renewal. behavior: whether its keys are then released or "
      .. "deleted. A token without admin rights sees only the sessions that it may use.",
    returns = "a list of records, oldest first",
    example = "consul.sessions()",
    columns = { "session", "name", "node", "ttl", "lock_delay_ms", "behavior", "created" },
    in_console = function(node)
      local records <const> = list(node, "/v1/session/list", SESSION_START, session_record)
      table.sort(records, function(a, b) return a.created < b.created end)
      return records
    end,
  },
  {
    name = "consul.locks",
    takes = { optional("prefix", "string") },
    summary = "Lists the keys that a Consul session holds",
    help = "The command reads all keys and values with the prefix, so give a prefix if the store is large.",
    returns = "a list of records, as consul.key returns them",
    example = "consul.locks('service/')",
    columns = CONSUL_KEY_COLUMNS,
    in_console = function(node, prefix)
      local target <const> = ("/v1/kv/%s?recurse"):format(httpclient.percent_encode(prefix or ""))
      return add_names(node, list(node, target, KEY_START, lock_record))
    end,
  },
  {
    name = "consul.key",
    takes = { required("key", "string") },
    summary = "Shows the holder and the flags of a key",
    help = "session and name: the holder, if there is one. flags is a string, because it has 64 bits.",
    returns = "a record; nil if the key does not exist",
    example = "consul.key('greeting')",
    columns = CONSUL_KEY_COLUMNS,
    in_console = function(node, key)
      return add_names(node, list(node, "/v1/kv/" .. httpclient.percent_encode(key), KEY_START, key_record))[1]
    end,
  },
}
