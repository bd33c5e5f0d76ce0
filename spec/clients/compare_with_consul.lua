-- Sends the same random calls to Consul and to kvserver, and compares the status and the body of each response. The
-- program `consul` must be on PATH; the texts of errors are those of version 1.7.3.
--
--     build/kvserver spec/clients/compare_with_consul.lua [CALLS [SEED]]
--
-- The servers have different indices and session ids. So each of these is replaced with its number in the order in
-- which the server has first shown it. Two responses are then equal only if the same versions have changed.
-- The calls avoid the deliberate differences; src/manual/reference/consul.md lists those that clients can notice.
local httpclient = require "kvserver.httpclient"
local server = require "kvserver.server"
local sim = require "kvserver.sim"
local task = require "kvserver.task"
local uv = require "luv"

local CALLS <const> = math.tointeger(tonumber(arg[1] or 10000))
local SEED <const> = math.tointeger(tonumber(arg[2] or 1))
local TIMEOUT_MS <const> = 60000
local ROUND_CALLS <const> = 250 -- each round has its own keys, so that no lock delay ends while its key is in use
local NO_SESSION <const> = "11111111-2222-3333-4444-555555555555"

-- ---- the servers ----

local function free_ports(count)
  local sockets <const>, ports <const> = {}, {}
  for i = 1, count do
    sockets[i] = uv.new_tcp()
    assert(sockets[i]:bind("127.0.0.1", 0))
    ports[i] = sockets[i]:getsockname().port
  end
  for _, socket in ipairs(sockets) do socket:close() end
  return table.unpack(ports)
end

local function start_consul()
  local http <const>, serf <const>, raft <const> = free_ports(3)
  local config <const> = ([[
    disable_update_check = true
    connect { enabled = false }
    ports { http = %d, serf_lan = %d, server = %d, serf_wan = -1, dns = -1, grpc = -1 }
  ]]):format(http, serf, raft)
  local consul <const> = { port = http }
  local process <const>, why = uv.spawn("consul", {
    args = { "agent", "-dev", "-node", "n1", "-bind", "127.0.0.1", "-client", "127.0.0.1", "-hcl", config },
  }, function() consul.has_ended = true end)
  if not process then error("cannot start consul; is it on PATH? " .. why, 0) end
  return setmetatable(consul, { __close = function()
    process:kill "sigkill"
    task.wait_until(function() return consul.has_ended end, TIMEOUT_MS)
    process:close()
  end })
end

local Side = {}
Side.__index = Side

local function new_side(port)
  local client <const> = httpclient.open { host = "127.0.0.1", port = port }
  return setmetatable({ client = client, numbers = {}, count = 0, sessions = {} }, Side)
end

function Side:request(method, target, body)
  return self.client:request { method = method, target = target, body = body, timeout_ms = TIMEOUT_MS }
end

-- Sessions need a leader, and a node that has passed its health check.
function Side:await_start()
  for _ = 1, 300 do
    local response <const> = self:request("PUT", "/v1/session/create", '{"TTL":"10s"}')
    if response and response.status == 200 then
      return assert(self:request("PUT", "/v1/session/destroy/" .. response.body:match '"ID": ?"(.-)"'))
    end
    task.sleep(100)
  end
  error "the server has not started within 30 s"
end

function Side:number_of(text)
  if not self.numbers[text] then
    self.count = self.count + 1
    self.numbers[text] = self.count
  end
  return "#" .. self.numbers[text]
end

-- Replaces @S1@ with the id of the first session, and @I:KEY@ with the current ModifyIndex of the key.
function Side:fill(text)
  return text and text:gsub("@S(%d+)@", function(n) return self.sessions[tonumber(n)] or NO_SESSION end)
    :gsub("@I:(.-)@", function(key)
      return assert(self:request("GET", "/v1/kv/" .. key)).body:match '"ModifyIndex": ?(%d+)' or "1"
    end)
end

-- Sends a call, and returns its outcome as text.
function Side:run(call)
  local response <const> = assert(self:request(call[1], self:fill(call[2]), (self:fill(call[3]))))
  local body = response.body
  if response.headers["content-type"] == "application/json" then
    body = body:gsub("\n *", ""):gsub('": ', '":')
  end
  if call[2] == "/v1/session/create" then self.sessions[#self.sessions + 1] = body:match '"ID":"(.-)"' end
  if call.is_unordered then
    local items <const> = {}
    for item in body:gmatch "%b{}" do items[#items + 1] = item end
    table.sort(items, function(a, b) return a:match '"Name":"(.-)"' < b:match '"Name":"(.-)"' end)
    body = table.concat(items)
  end
  local index <const>, modified = response.headers["x-consul-index"], body:match '"ModifyIndex":(%d+)'
  local header <const> = call.is_one_key and modified and tostring(index == modified) or tostring(index ~= nil)
  -- For an identical write in a transaction, Consul 1.7.3 reports an index that it does not store.
  if call.is_txn then body = body:gsub('"ModifyIndex":%d+', '"ModifyIndex":_') end
  body = body:gsub("index %d+ != %d+", "index _ != _")
    :gsub('(eIndex":)(%d+)', function(name, n) return name .. self:number_of(n) end)
    :gsub('(yIndex":)(%d+)', function(name, n) return name .. self:number_of(n) end)
    :gsub("%x+%-%x+%-%x+%-%x+%-%x+", function(id) return self:number_of(id) end)
  return ("%d, index header %s, %s"):format(response.status, header, body)
end

-- ---- the calls ----

local random <const> = sim.prng(SEED)
local round, sessions = 0, 0

local function pick(list) return list[random(#list)] end

local NAMES <const> = { "a", "ab", "a/", "a/b", "a/c", "a/b/c", "b", "b--c", "é" }
local function key() return ("r%d/%s"):format(round, pick(NAMES)) end
local function prefix() return ("r%d/%s"):format(round, pick { "", "a", "a/", "a/b", "b", "none" }) end
local function escape(text) return (text:gsub("[\128-\255]", function(c) return ("%%%02X"):format(c:byte()) end)) end
local function flags() return pick { "0", "0", "7", "3304740253564472344", "18446744073709551615" } end
local function index_of(name) return pick { "0", "1", "@I:" .. escape(name) .. "@", "@I:" .. escape(name) .. "@" } end

local function session()
  if random(12) == 1 then return pick { NO_SESSION, "x" } end
  return ("@S%d@"):format(math.max(1, sessions - random(0, 3)))
end

local function operation()
  local verb <const> = pick {
    "set", "set", "set", "set", "cas", "lock", "unlock", "delete", "delete-cas", "delete-tree", "get", "get-tree",
    "check-index", "check-session", "check-not-exists",
  }
  local name <const> = verb:find "tree" and prefix() or key()
  return ('{"%s":{"%s":"%s","Key":"%s","Value":%s,"Flags":%s,"Index":%s,"Session":"%s"}}'):format(
    pick { "KV", "kv" }, pick { "Verb", "verb" }, verb, name, pick { "null", '""', '"eA=="', '"AP8="' }, flags(),
    index_of(name), random(10) == 1 and "" or session())
end

local function put(query)
  local name <const> = key()
  return { "PUT", ("/v1/kv/%s?flags=%s%s"):format(escape(name), flags(), query(name)), pick { "", "x", "x", "\0\255" } }
end

local KINDS <const> = { -- how often, and a function that makes the call
  { 12, function() return put(function() return "" end) end },
  { 6, function() return put(function(name) return "&cas=" .. index_of(name) end) end },
  { 12, function() return put(function() return "&acquire=" .. session() end) end },
  { 8, function() return put(function() return "&release=" .. session() end) end },
  { 2, function() return { "DELETE", "/v1/kv/" .. escape(key()) } end },
  { 2, function()
    local name <const> = key()
    return { "DELETE", ("/v1/kv/%s?cas=%s"):format(escape(name), index_of(name)) }
  end },
  { 1, function() return { "DELETE", "/v1/kv/" .. prefix() .. "?recurse" } end },
  { 12, function()
    local query <const> = pick { "", "?raw", "?stale", "?consistent", "?dc=dc1" }
    return { "GET", "/v1/kv/" .. escape(key()) .. query, is_one_key = true }
  end },
  { 8, function() return { "GET", "/v1/kv/" .. prefix() .. "?recurse" } end },
  { 5, function()
    return { "GET", "/v1/kv/" .. prefix() .. "?keys" .. pick { "", "&separator=/", "&separator=--", "&separator=" } }
  end },
  { 16, function()
    local operations <const> = {}
    for i = 1, random(0, 4) do operations[i] = operation() end
    return { "PUT", "/v1/txn", "[" .. table.concat(operations, ",") .. "]", is_txn = true }
  end },
  { 3, function()
    sessions = sessions + 1
    return { "PUT", "/v1/session/create", ('{"Name":"s%06d","%s":"%s","%s":%s,"Behavior":"%s","Checks":[]}'):format(
      sessions, pick { "TTL", "ttl" }, pick { "1h", "3600.0s", "24h" }, pick { "LockDelay", "lockdelay" },
      pick { '"0s"', '"0ms"', "0", "0", "0", '"60000ms"', "59", "90000000000" }, pick { "", "release", "delete" }) }
  end },
  { 2, function() return { "PUT", "/v1/session/destroy/" .. session() } end },
  { 2, function() return { "PUT", "/v1/session/renew/" .. session() } end },
  { 2, function() return { "GET", "/v1/session/info/@S" .. random(sessions + 1) .. "@" } end },
  { 1, function() return { "GET", "/v1/session/" .. pick { "list", "node/n1", "node/n2" }, is_unordered = true } end },
  { 2, function()
    return pick {
      { "GET", "/v1/kv/" }, { "PUT", "/v1/kv/", "x" }, { "DELETE", "/v1/kv/" }, { "GET", "/v1/kv/a?index=x" },
      { "GET", "/v1/kv/a?index=1&wait=x" }, { "GET", "/v1/kv/a?stale&consistent" }, { "PUT", "/v1/kv/a?acquire=", "" },
      { "PUT", "/v1/session/renew/" }, { "PUT", "/v1/session/create?dc=dc1", '{"TTL":"9s"}' },
      { "PUT", "/v1/session/create?dc=dc1", '{"TTL":"25h"}' }, { "PUT", "/v1/session/create?dc=dc1", '{"TTL":"x"}' },
      { "PUT", "/v1/session/create?dc=dc1", '{"TTL":"10s","Behavior":"x"}' },
      { "PUT", "/v1/session/create?dc=dc1", '{"TTL":"10s","Node":"x"}' },
      { "PUT", "/v1/txn", '[{"KV":{"Verb":"set","Key":""}}]' }, { "PUT", "/v1/txn", '[{"KV":{"Verb":"x","Key":"a"}}]' },
    }
  end },
}

local makers <const> = {}
for _, kind in ipairs(KINDS) do
  for _ = 1, kind[1] do makers[#makers + 1] = kind[2] end
end

-- ---- the comparison ----

local consul <close> = start_consul()
local node <close> = assert(server.start { id = "n1", listen = "127.0.0.1:0" })
local theirs <const>, ours <const> = new_side(consul.port), new_side(node:port())
theirs:await_start()
ours:await_start()

local statuses <const> = {}
for number = 1, CALLS do
  round = number // ROUND_CALLS
  local call <const> = pick(makers)()
  local expected <const>, got <const> = theirs:run(call), ours:run(call)
  if expected ~= got then
    error(("call %d of seed %d differs: %s %s %s\nConsul:   %s\nkvserver: %s"):format(
      number, SEED, call[1], call[2], call[3] or "", expected, got), 0)
  end
  statuses[got:sub(1, 3)] = (statuses[got:sub(1, 3)] or 0) + 1
end
local counts <const> = {}
for status, count in pairs(statuses) do counts[#counts + 1] = ("%s: %d"):format(status, count) end
table.sort(counts)
print(("%d calls of seed %d gave the same responses (%s)"):format(CALLS, SEED, table.concat(counts, ", ")))
