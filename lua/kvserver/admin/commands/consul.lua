--- The admin commands that show the sessions, holders and flags of Consul's API (see kvserver.admin.commands). They use
-- that API.
local httpclient = require "kvserver.httpclient"
local errors = require "kvserver.errors"
local json = require "kvserver.json"
local link = require "kvserver.admin.transfer.link"
local signature = require "kvserver.base.signature"

local optional <const>, required <const> = signature.optional, signature.required

local NS_PER_MS <const> = 1000000
local CONSUL_KEY_COLUMNS <const> = { "key", "session", "name", "flags", "lock_index", "created", "modified" }

-- Returns the list that a route responds with; for a missing key or prefix, an empty list. Flags become strings,
-- because a number in JSON loses digits above 2^53.
local function get(node, target)
  local to <close> = link.open(node)
  local response <const> = to:send("GET", target)
  if response.status == 404 and response.body == "" then return {} end
  if response.status == 404 then error("this node does not have Consul's API; upgrade it", 0) end
  if response.status ~= 200 then error(errors.failure(link.failure(response).kind, response.body)) end
  local list <const>, why = json.decode((response.body:gsub(',"Flags":(%d+),', ',"Flags":"%1",')))
  if type(list) ~= "table" then errors.raise("bad_response", why or "expected a list") end
  return list
end

-- Converts entries to records. The name of a holder is missing if its session belongs to another token.
local function describe_keys(node, entries)
  local records <const>, names = {}, nil
  for i, entry in ipairs(entries) do
    if entry.Session and not names then
      names = {}
      for _, session in ipairs(get(node, "/v1/session/list")) do names[session.ID] = session.Name end
    end
    records[i] = {
      key = entry.Key, session = entry.Session, name = entry.Session and names[entry.Session], flags = entry.Flags,
      lock_index = entry.LockIndex, created = entry.CreateIndex, modified = entry.ModifyIndex,
    }
  end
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
      local records <const> = {}
      for i, session in ipairs(get(node, "/v1/session/list")) do
        records[i] = {
          session = session.ID, name = session.Name, node = session.Node, ttl = session.TTL,
          lock_delay_ms = math.floor(session.LockDelay / NS_PER_MS + 0.5), behavior = session.Behavior,
          created = session.CreateIndex,
        }
      end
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
      local held <const> = {}
      for _, entry in ipairs(get(node, ("/v1/kv/%s?recurse"):format(httpclient.percent_encode(prefix or "")))) do
        if entry.Session then held[#held + 1] = entry end
      end
      return describe_keys(node, held)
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
      return describe_keys(node, get(node, "/v1/kv/" .. httpclient.percent_encode(key)))[1]
    end,
  },
}
