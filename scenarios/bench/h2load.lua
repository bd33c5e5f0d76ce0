--- Uses the program h2load to measure puts to etcd over gRPC. h2load always sends the same request.
--
--   local results = h2load.puts(etcd.url, { connections = 64, seconds = 5 })

local fill = require "scenarios.bench.fill"
local httpclient = require "kvserver.httpclient"
local peers = require "scenarios.bench.peers"

local M = {}

local KEY <const> = "key-000000000001"
local US_PER_S <const> = 1000000
local UNLOGGED_MAX <const> = 4 -- maximum number of puts per connection that etcd applies but h2load does not log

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
  local message <const> = field(1, KEY) .. field(2, ("v"):rep(fill.VALUE_BYTES))
  return string.pack(">I1 I4", 0, #message) .. message
end

-- Returns the current revision of etcd. Each put increments the revision.
local function revision(url)
  local host, port = url:match("//(.*):(%d+)$")
  local client <close> = httpclient.open { host = host, port = math.tointeger(tonumber(port)) }
  local response = assert(client:request { method = "POST", target = "/v3/kv/range", body = '{"key":"YQ=="}' })
  return math.tointeger(tonumber(response.body:match('"revision":"(%d+)"')))
end

local function percentile(sorted, percent)
  return sorted[math.max(1, math.ceil(#sorted * percent / 100))]
end

-- Reads the log of h2load, and returns the request durations, sorted. Each line has the start time, the HTTP status and
-- the duration of one request. Times are in microseconds.
local function read_log(path)
  local durations = {}
  for line in io.lines(path) do
    local status, duration = line:match("^%d+\t(%S+)\t(%d+)$")
    if status ~= "200" then error("h2load: a request failed: " .. line) end
    durations[#durations + 1] = math.tointeger(tonumber(duration))
  end
  table.sort(durations)
  return durations
end

local function run(url, body, log, options)
  local seconds <const> = options.seconds
  local load <close> = peers.spawn {
    "h2load", "-t1", "-c" .. options.connections, "-m1", "-D" .. seconds, "--log-file=" .. log, "-d", body,
    "-H", "content-type: application/grpc", "-H", "te: trailers", url .. "/etcdserverpb.KV/Put",
  }
  local result = assert(load:wait((seconds + 30) * 1000))
  if result.code ~= 0 then error("h2load: " .. result.stdout .. result.stderr) end
end

--- Measures puts, and checks that etcd has applied all of them.
-- @param url the URL of etcd
-- @param options a table with `connections` (the number of connections) and `seconds` (the duration)
-- @return the results in the format of wrk.run
function M.puts(url, options)
  local body <const>, log <const> = os.tmpname(), os.tmpname()
  local _ <close> = setmetatable({}, { __close = function() os.remove(body) os.remove(log) end })
  do
    local file <close> = assert(io.open(body, "wb"))
    file:write(put_call())
  end
  local before <const> = revision(url)
  run(url, body, log, options)
  local done <const>, durations <const> = revision(url) - before, read_log(log)
  -- h2load does not log the puts that are in flight at the end, but etcd may apply them.
  if done < #durations or done > #durations + UNLOGGED_MAX * options.connections then
    error(("h2load logged %d puts, but etcd applied %d"):format(#durations, done))
  end
  return {
    requests = #durations, duration_us = options.seconds * US_PER_S, rate = #durations / options.seconds,
    p50_us = percentile(durations, 50), p99_us = percentile(durations, 99), max_us = durations[#durations],
  }
end

return M
