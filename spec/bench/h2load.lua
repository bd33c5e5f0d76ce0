--- Uses the program h2load to measure gRPC calls to etcd or kvserver. h2load always sends the same request.
--
--     print(h2load.puts(server, { connections = 4, streams = 64 }, 2).rate)

local fill = require "spec.bench.fill"
local peers = require "spec.bench.peers"
local usage = require "spec.bench.usage"
local uv = require "luv"

local M = {}

local UNCOUNTED_MAX <const> = 4 -- maximum number of puts per stream that a server applies but h2load does not count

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

-- Returns the current revision of a server. Each put increments the revision.
local function revision(url)
  local client <close> = fill.connect(url)
  local response = assert(client:request { method = "POST", target = "/v3/kv/range", body = '{"key":"YQ=="}' })
  return math.tointeger(tonumber(response.body:match('"revision":"(%d+)"')))
end

-- Sends a message for as long as the option `extent` says. Returns the number of responses, and their size.
local function run(server, method, message, load, extent)
  local body <const> = server.directory .. "/request"
  do
    local file <close> = assert(io.open(body, "wb"))
    file:write(string.pack(">I1 s4", 0, message))
  end
  local output <const> = peers.execute("h2load", "-t1", "-c" .. load.connections, "-m" .. load.streams, extent, "-d",
    body, "-H", "content-type: application/grpc", "-H", "te: trailers", server.url .. "/etcdserverpb.KV/" .. method)
  local counted <const> = tonumber(output:match "(%d+) succeeded, 0 failed, 0 errored")
  assert(counted and counted > 0, ("calls to %s have failed: %s"):format(server.name, output))
  server:check()
  return counted, tonumber(output:match "%((%d+)%) data")
end

local function put_request(number)
  return field(1, fill.key(number)) .. field(2, fill.value(number))
end

--- Measures puts, and checks that the server has applied all of them. A failed gRPC call has the HTTP status 200, too.
-- @param server a server of peers.lua
-- @tparam table load the number of `connections`, and of `streams` in each
-- @tparam integer seconds
-- @treturn table rate (per second)
function M.puts(server, load, seconds)
  local before <const> = revision(server.url)
  local counted <const> = run(server, "Put", put_request(0), load, "-D" .. seconds)
  local applied <const> = revision(server.url) - before
  assert(applied >= counted and applied <= counted + UNCOUNTED_MAX * load.connections * load.streams,
    ("h2load counted %d puts, but %s applied %d"):format(counted, server.name, applied))
  return { rate = counted / seconds }
end

--- Measures linearizable ranges of one key, and checks the size of the responses.
-- @param server a server of peers.lua
-- @tparam table load as for `puts`
-- @tparam integer seconds
-- @treturn table rate (per second), and client_limit: the rate at which h2load would need a whole core
function M.ranges(server, load, seconds)
  local one <const>, request <const> = { connections = 1, streams = 1 }, field(1, fill.key(1))
  run(server, "Put", put_request(1), one, "-n1")
  local _, response_bytes <const> = run(server, "Range", request, one, "-n1")
  local cpu_s <const> = usage.ended_children_cpu_s(uv.os_getpid())
  local counted <const>, bytes <const> = run(server, "Range", request, load, "-D" .. seconds)
  assert(response_bytes > fill.VALUE_BYTES and bytes >= counted * response_bytes,
    ("%d ranges of %s had %d bytes, expected %d each"):format(counted, server.name, bytes, response_bytes))
  return { rate = counted / seconds, client_limit = counted / (usage.ended_children_cpu_s(uv.os_getpid()) - cpu_s) }
end

return M
