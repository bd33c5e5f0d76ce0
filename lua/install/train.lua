--- Gives the compiler its counts for the program of the packages (see install.mk). It runs the frequent requests in a
-- simulated cluster without faults, so the build needs neither a network nor a client.
local http2 = require "kvserver.http2"
local sim = require "kvserver.sim"
local wire = require "kvserver.etcdwire"

local NODES <const>, WINDOW_BYTES <const>, TIMEOUT_MS <const> = 3, 1 << 24, 10000
local KEYS <const>, CALLERS <const> = 32000, 64
local VALUE <const> = ("v"):rep(256)
local GRPC <const> = { { "content-type", "application/grpc" }, { "te", "trailers" }, { "user-agent", "training" } }

local config <const> = {
  nodes = NODES, seed = 1, connections = true, byte_ns = 0, options = { snapshot_threshold = KEYS },
}
for _, row in ipairs(sim.thresholds()) do config[row.name] = row.production end
local world <close> = sim.world(config)
local connections <const> = {}

local function key(number)
  return ("training/%d/%d"):format(number % 257, number % 8)
end

-- ---- etcd's API ----

local function send(connection, path, request, is_last)
  local fields <const> = {
    { ":method", "POST" }, { ":scheme", "http" }, { ":authority", "127.0.0.1" }, { ":path", path }, table.unpack(GRPC),
  }
  local id <const> = connection.session:request(fields)
  connection.session:send(id, (">Bs4"):pack(0, wire.encode(path, "request", request)))
  if is_last then connection.session:finish(id) end
end

-- Returns the number of calls that have ended.
local function exchange(connection)
  local session <const>, ended = connection.session, 0
  assert(session:feed((connection.stream:read())))
  for _, event in ipairs(session:events()) do
    if event.kind == "data" then
      session:consume(event.id, #event.data)
      connection.last_data = event.data
    end
    if event.kind == "headers" and event.is_last then
      assert(event.headers[1][1] == "grpc-status" and event.headers[1][2] == "0", "a call has failed")
      ended = ended + 1
    end
  end
  connection.stream:write((session:output()))
  return ended
end

-- Makes `count` calls, at all nodes in turn. At most `callers` of them wait at a time.
local function call(count, callers, method, make_request)
  local sent, ended, deadline_ms <const> = 0, 0, world:now() + count * TIMEOUT_MS
  while ended < count do
    while sent < math.min(count, ended + callers) do
      sent = sent + 1
      send(connections[sent % NODES + 1], "/etcdserverpb." .. method, make_request(sent), true)
    end
    for _, connection in ipairs(connections) do ended = ended + exchange(connection) end
    assert(world:run(1))
    assert(world:now() < deadline_ms, "a call has no response")
  end
end

local function train_etcd()
  for node = 1, NODES do
    connections[node] = { session = http2.client(WINDOW_BYTES), stream = world:connect(node) }
    for _ = 1, 100 do send(connections[node], "/etcdserverpb.Watch/Watch", { create_request = { key = key(0) } }) end
  end
  for _, load in ipairs { { 2000, 1 }, { 20000, 256 } } do
    call(load[1], load[2], "KV/Put", function(i) return { key = key(i), value = VALUE } end)
    call(load[1], load[2], "KV/Range", function(i) return { key = key(i) } end)
  end
  call(4000, 64, "KV/Txn", function(i)
    return {
      compare = { { key = key(i), target = "MOD", result = "GREATER", mod_revision = 0 } },
      success = { { request_put = { key = key(i), value = VALUE:rep(8) } } },
      failure = { { request_range = { key = key(i) } } },
    }
  end)
  call(200, 16, "KV/Put", function(i) return { key = key(i % 16 + 1), value = VALUE:rep(400) } end)
  call(100, 1, "KV/Range", function() return { key = "training/2", range_end = "training0", limit = 500 } end)
  call(NODES, 1, "Lease/LeaseGrant", function() return { TTL = 600 } end)
  local lease <const> = wire.decode("/etcdserverpb.Lease/LeaseGrant", "response", connections[1].last_data:sub(6)).ID
  call(4000, 16, "Lease/LeaseKeepAlive", function() return { ID = lease } end)
end

-- ---- the native API, snapshots and restarts ----

local function request_many(count, make_request)
  for first = 1, count, CALLERS do
    for i = first, first + CALLERS - 1 do world:send(make_request(i), world:leader()) end
    local ended = 0
    while ended < CALLERS do
      assert(world:run(TIMEOUT_MS, "response"))
      for _, response in ipairs(world:responses()) do
        assert(assert(response[2], response[4]).status == 200, response[2].body)
        ended = ended + 1
      end
    end
  end
end

local function train_native()
  local function target(i) return ("/kv/key%013d"):format(i * 7919 % KEYS) end
  local body <const> = ('{"value":"%s"}'):format(VALUE)
  request_many(KEYS, function(i) return { method = "PUT", target = target(i), body = body } end)
  request_many(KEYS, function(i) return { method = "GET", target = target(i) } end)
end

local function train_restarts()
  for node = 1, NODES do
    world:crash(node)
    assert(world:restart(node))
    assert(world:run(TIMEOUT_MS))
  end
end

assert(world:run(TIMEOUT_MS, function() return world:leader() end))
assert(world:run(1000))
train_etcd()
train_native()
train_restarts()
