-- A program for `kvserver --test`. For each name, a task with its own connections adds 1 to the key n under a lock.
--
--     kvserver --script spec/support/contenders.lua API unfenced|fenced TTL NAME...
--
-- API is native, consul, json, grpc or service (etcd's Lock), and TTL is in seconds. A contender takes the lock only
-- when both have a lease, which they tell each other through files in TMPDIR.
-- It adds a line to the file `added` there if its write succeeds.
local httpclient = require "kvserver.httpclient"
local json = require "kvserver.json"
local messages = require "kvserver.scenario.history.traffic.etcd_messages"
local task = require "kvserver.task"
local types = require "kvserver.types"

local api_name <const>, is_fenced <const>, ttl <const> = arg[1], arg[2] == "fenced", math.tointeger(arg[3])
local host <const>, port <const> = os.getenv "CONSUL_HTTP_ADDR":match "^(.*):(%d+)$"
local POLL_MS <const>, TIMEOUT_MS <const> = 50, 600000

local function send(method, target, body, headers)
  local connection <close> = httpclient.open { host = host, port = math.tointeger(port) }
  return assert(connection:request {
    method = method, target = target, body = type(body) == "table" and json.encode(body) or body, headers = headers,
    timeout_ms = TIMEOUT_MS,
  })
end

local function ask(...)
  return json.decode(send(...).body)
end

local function read()
  return tonumber(send("GET", "/kv/n?raw").body) or 0
end

-- Each API has grant, renew, try, write and revoke. `try` and `write` return whether they have succeeded; `try` returns
-- nil if the lease has ended.
local native <const>, consul <const> = {}, {}

function native.grant() return ask("POST", "/leases", { ttl_ms = ttl * 1000 }).lease end
function native.renew(id) send("POST", ("/leases/%d/renew"):format(id)) end
function native.revoke(id) send("DELETE", ("/leases/%d"):format(id)) end

function native.try(id)
  local lock <const> = { value = tostring(id), lease = id }
  local status <const> = send("PUT", "/kv/lock", lock, { ["if-none-match"] = "*" }).status
  if status == 200 or status == 412 then return status == 200 end
end

function native.write(id, value)
  if not is_fenced then return ask("PUT", "/kv/n", { value = value }).ok end
  return ask("POST", "/txn",
    { ["if"] = { { key = "lock", value = tostring(id) } }, ["then"] = { { put = "n", value = value } } }).ok
end

function consul.grant() return ask("PUT", "/v1/session/create", { TTL = ttl .. "s", LockDelay = "1ms" }).ID end
function consul.renew(id) send("PUT", "/v1/session/renew/" .. id) end
function consul.revoke(id) send("PUT", "/v1/session/destroy/" .. id) end

function consul.try(id)
  local response <const> = send("PUT", "/v1/kv/lock?acquire=" .. id, "")
  if response.status == 200 then return response.body == "true" end
end

function consul.write(id, value)
  if not is_fenced then return send("PUT", "/v1/kv/n", value).status == 200 end
  return send("PUT", "/v1/txn", {
    { KV = { Verb = "check-session", Key = "lock", Session = id } },
    { KV = { Verb = "set", Key = "n", Value = types.base64_encode(value) } },
  }).status == 200
end

local function etcd(is_grpc, uses_service)
  local api <const>, has_joined <const> = {}, {}
  local function bytes(text) return is_grpc and text or types.base64_encode(text) end
  local function key_of(id) return ("lock/%x"):format(id) end
  local function call(json_path, grpc_path, message)
    local path <const> = is_grpc and "/etcdserverpb." .. grpc_path or "/v3/" .. json_path
    local described <const> = messages.call_of(path)
    local response <const> = send("POST", path, is_grpc and messages.encode(described, "request", message) or message,
      is_grpc and { ["content-type"] = "application/grpc" } or nil)
    return response.status == 200 and messages.decode(described, "response", response.body) or {}
  end
  function api.grant() return call("lease/grant", "Lease/LeaseGrant", { TTL = ttl }).ID end
  function api.renew(id) call("lease/keepalive", "Lease/LeaseKeepAlive", { ID = id }) end
  function api.revoke(id) call("lease/revoke", "Lease/LeaseRevoke", { ID = id }) end
  function api.try(id)
    if uses_service then
      if not call("lock/lock", nil, { name = bytes "lock", lease = id }).key then return nil end
      has_joined[id] = ask("GET", "/kv/" .. key_of(id)).created
      return has_joined[id] and true
    end
    local key <const> = bytes(key_of(id))
    has_joined[id] = has_joined[id] or call("kv/txn", "KV/Txn", {
      compare = { { key = key, target = 1, create_revision = 0 } },
      success = { { request_put = { key = key, lease = id } } },
    }).header.revision
    local own, is_oldest = nil, true
    for _, kv in ipairs(call("kv/range", "KV/Range", { key = bytes "lock/", range_end = bytes "lock0" }).kvs or {}) do
      own, is_oldest = own or kv.key == key_of(id), is_oldest and kv.create_revision >= has_joined[id]
    end
    if own then return is_oldest end
  end
  function api.write(id, value)
    local put <const> = { key = bytes "n", value = bytes(value) }
    if not is_fenced then return call("kv/put", "KV/Put", put).header ~= nil end
    return call("kv/txn", "KV/Txn", {
      compare = { { key = bytes(key_of(id)), target = 1, create_revision = has_joined[id] } },
      success = { { request_put = put } },
    }).succeeded
  end
  return api
end

local api <const> = ({
  native = native, consul = consul, json = etcd(false), grpc = etcd(true), service = etcd(false, true),
})[api_name]

-- Appends a text to a file in TMPDIR, and returns the size of the file.
local function append(name, text)
  local file <close> = assert(io.open(os.getenv "TMPDIR" .. "/" .. name, "a"))
  return file:write(text):seek "end"
end

local function contend()
  local id <const> = api.grant()
  local renewals <const> = task.spawn(function()
    repeat task.sleep(ttl * 1000 // 5) until not pcall(api.renew, id)
  end)
  append("ready", "x")
  while append("ready", "") < 2 do task.sleep(POLL_MS) end
  local has_lock = api.try(id)
  while has_lock == false do
    task.sleep(POLL_MS)
    has_lock = api.try(id)
  end
  if has_lock and api.write(id, tostring(read() + 1)) then append("added", "\n") end
  renewals:cancel()
  api.revoke(id)
end

local tasks <const> = {}
for _ = 4, #arg do tasks[#tasks + 1] = task.spawn(contend) end
for _, contender in ipairs(tasks) do contender:join() end
