--- Uses the program h2load to measure puts to etcd over gRPC. h2load always sends the same request.
--
--     print(h2load.puts(etcd, 64, 2).rate)

local fill = require "scenarios.bench.fill"
local peers = require "scenarios.bench.peers"

local M = {}

local UNCOUNTED_MAX <const> = 4 -- maximum number of puts per connection that etcd applies but h2load does not count

local function varint(number)
  local out = ""
  while number >= 128 do
    out = out .. string.char(number % 128 + 128)
    number = number // 128
  end
  return out .. string.char(number)
end

-- Encodes a field of type "bytes" in the wire format of Protocol Buffers.
local function field(number, bytes)
  return varint(number * 8 + 2) .. varint(#bytes) .. bytes
end

-- Returns a PutRequest as a gRPC message: a flag (0: not compressed), the length, and the request.
local function put_call()
  local message <const> = field(1, fill.key(0)) .. field(2, fill.value(0))
  return string.pack(">I1 I4", 0, #message) .. message
end

-- Returns the current revision of etcd. Each put increments the revision.
local function revision(url)
  local client <close> = fill.connect(url)
  local response = assert(client:request { method = "POST", target = "/v3/kv/range", body = '{"key":"YQ=="}' })
  return math.tointeger(tonumber(response.body:match('"revision":"(%d+)"')))
end

--- Measures puts, and checks that etcd has applied all of them.
-- @param etcd a server of peers.lua
-- @tparam integer connections
-- @tparam integer seconds
-- @treturn table rate (per second)
function M.puts(etcd, connections, seconds)
  local body <const> = etcd.directory .. "/put"
  do
    local file <close> = assert(io.open(body, "wb"))
    file:write(put_call())
  end
  local before <const> = revision(etcd.url)
  local output <const> = peers.execute("h2load", "-t1", "-c" .. connections, "-m1", "-D" .. seconds, "-d", body, "-H",
    "content-type: application/grpc", "-H", "te: trailers", etcd.url .. "/etcdserverpb.KV/Put")
  local counted <const> = tonumber(output:match "(%d+) succeeded, 0 failed, 0 errored")
  assert(counted and counted > 0, "puts to etcd have failed: " .. output)
  -- A failed gRPC call has the HTTP status 200, too.
  local applied <const> = revision(etcd.url) - before
  assert(applied >= counted and applied <= counted + UNCOUNTED_MAX * connections,
    ("h2load counted %d puts, but etcd applied %d"):format(counted, applied))
  etcd:check()
  return { rate = counted / seconds }
end

return M
