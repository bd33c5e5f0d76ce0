-- Tests how a node divides its memory. The sizes that the specs expect are those of src/manual/reference/capacity.md.
local etcd = require "spec.support.etcd"
local frames = require "spec.support.h2_frames"
local grpc = require "spec.support.grpc"
local http = require "spec.support.http"
local metrics = require "spec.support.metrics"
local sim = require "kvserver.sim"
local sim_worlds = require "spec.support.sim_worlds"

local MIB <const> = 1 << 20
local VALUE <const> = ("v"):rep(500000)

local Node = {}
Node.__index = Node

function Node:__close()
  self.world:close()
end

function Node:ask(method, target, body)
  self.world:send({ method = method, target = target, body = body }, 1)
  assert.is_true(self.world:run(10000, "response"))
  return self.world:responses()[1][2]
end

function Node:metric(name)
  return metrics.read(self:ask("GET", "/metrics").body):value("kvserver_" .. name)
end

-- Writes VALUE to `count` new keys, or until the store is full. Returns the size of the stored values.
function Node:add(count)
  for i = 1, count do
    local status <const> = self:ask("PUT", ("/kv/data/%d?raw"):format(i), VALUE).status
    if status == 507 then return (i - 1) * #VALUE end
    assert.equal(200, status)
  end
  return count * #VALUE
end

function Node:overwrite(bytes)
  for _ = 1, bytes // #VALUE do assert.equal(200, self:ask("PUT", "/kv/same?raw", VALUE).status) end
end

function Node:set_memory(bytes)
  self.world:set_memory(1, bytes)
  self.world:run(1100)
end

function Node:has_logged(pattern)
  return self.world:log(1):find(pattern) ~= nil
end

local function start(options)
  local world <const> = sim.world { nodes = 1, seed = 1, byte_ns = 0, segment_bytes = 4 * MIB, options = options,
    snapshot_threshold = 0 }
  sim_worlds.await_start(world)
  return setmetatable({ world = world }, Node)
end

describe("the limit for the data", function()
  for mib, bytes in pairs { [64] = 10e6, [256] = 80e6, [512] = 160e6, [1024] = 400e6 } do
    it(("lets %d MiB hold %d MB, with room for a second copy"):format(mib, bytes // 1e6), function()
      local node <close> = start { max_memory_bytes = mib * MIB }
      local capacity <const> = node:add(10) / node:metric "store_used_ratio"
      assert.is_true(capacity >= bytes and capacity < mib * MIB / 2.25, capacity)
    end)
  end

  it("follows the lower one of the option and the system's limit", function()
    local node <close> = start { max_memory_bytes = 128 * MIB }
    assert.equal(128 * MIB, node:metric "memory_limit_bytes")
    node:set_memory(64 * MIB)
    assert.equal(64 * MIB, node:metric "memory_limit_bytes")
    node:set_memory(256 * MIB)
    assert.equal(128 * MIB, node:metric "memory_limit_bytes")
  end)
end)

describe("the history of a node with little memory", function()
  it("gives way to the data, and returns after a deletion #long", function()
    local node <close> = start { max_memory_bytes = 64 * MIB }
    node:overwrite(20e6)
    local roomy <const> = node:metric "watch_history_bytes"
    assert.is_true(roomy > 10e6 and roomy < 16 * MIB, roomy)
    local data <const> = node:add(100)
    assert.is_true(data > 10e6 and data < 15e6, data)
    assert.is_true(node:metric "watch_history_bytes" + node:metric "watch_previous_bytes" < 8 * MIB)
    assert.equal(200, node:ask("DELETE", "/kv?prefix=data/").status)
    node:overwrite(20e6)
    assert.is_true(node:metric "watch_history_bytes" > 10e6)
  end)

  it("keeps its whole size in 256 MiB beside 10 MB of data #long", function()
    local node <close> = start { max_memory_bytes = 256 * MIB }
    node:add(20)
    node:overwrite(60e6)
    assert.is_true(node:metric "watch_history_bytes" > 63 * MIB)
  end)

  it("shrinks without a write when the limit falls, and keeps exactly the newest changes", function()
    local node <close> = start {}
    local indices <const> = {}
    for i = 1, 200 do
      indices[i] = node:ask("PUT", "/kv/k?raw", ("%03d"):format(i):rep(i * 211 % 20000 + 1)).headers["x-raft-index"]
    end
    local function value_at(i)
      local response <const> = node:ask("GET", "/kv/k?raw&at=" .. indices[i])
      return response.status == 200 and response.body or response.body:match '"err_code":"(.-)"'
    end
    assert.equal(("001"):rep(212), value_at(1))
    node:set_memory(24 * MIB)
    assert.equal("compacted", value_at(1))
    for i = 160, 200 do assert.equal(("%03d"):format(i):rep(i * 211 % 20000 + 1), value_at(i)) end
  end)

  it("has the size that the user has set, with a warning once that cannot fit", function()
    local node <close> = start { max_memory_bytes = 64 * MIB, watch_history_bytes = 16 * MIB }
    node:overwrite(20e6)
    node.world:run(1100)
    assert.is_false(node:has_logged "options_exceed_memory")
    node:add(16)
    node.world:run(1100)
    assert.is_true(node:metric "watch_history_bytes" > 15 * MIB)
    assert.is_true(node:has_logged "options_exceed_memory option=%-%-watch%-history%-bytes")
  end)
end)

describe("the limits for clients of a node with little memory", function()
  local function mput(count)
    return '{"entries":[' .. ('{"key":"k","value":"%s"}'):format(VALUE):rep(count, ",") .. "]}"
  end

  it("admit the largest value, but no body whose copies would not fit", function()
    local node <close> = start { max_memory_bytes = 64 * MIB }
    assert.equal(200, node:ask("PUT", "/kv/k", ('{"value_base64":"%sAA=="}'):format(("AAAA"):rep(MIB // 3))).status)
    local refusal <const> = node:ask("POST", "/kv/mput", mput(6))
    assert.equal(413, refusal.status)
    assert.matches("--max-body-bytes 2516582", refusal.body, 1, true)
  end)

  it("admit the usual bodies from 120 MiB on, or if the user says so", function()
    local node <close> = start { max_memory_bytes = 120 * MIB }
    assert.equal(200, node:ask("POST", "/kv/mput", mput(16)).status)
    local told <close> = start { max_memory_bytes = 64 * MIB, max_body_bytes = 8 * MIB }
    assert.equal(200, told:ask("POST", "/kv/mput", mput(6)).status)
  end)

  it("follow the weakest voter, which must take each entry", function()
    local c <close> = etcd.cluster { nodes = 3, byte_ns = 0 }
    c.world:set_memory(c.follower, 64 * MIB)
    c:run(1200)
    assert.equal(413, c:ask("POST /kv/mput", mput(6), { node = c.leader }).status)
    c.world:set_memory(c.follower)
    c:run(1200)
    assert.equal(200, c:ask("POST /kv/mput", mput(6), { node = c.leader }).status)
  end)

  it("admit a value of the size that the user has set, with a warning if its copies cannot fit", function()
    local node <close> = start { max_memory_bytes = 64 * MIB, max_value_bytes = 5 * MIB }
    assert.equal(200, node:ask("PUT", "/kv/k?raw", VALUE:rep(6)).status)
    assert.is_true(node:has_logged "options_exceed_memory option=%-%-max%-value%-bytes")
  end)

  it("allow fewer connections, but more than a thousand, unless the user has set the number", function()
    local node <close> = start { max_memory_bytes = 64 * MIB }
    node:add(100)
    local most <const> = node:metric "http_connections_max"
    assert.is_true(most >= 1280 and most <= 12 * 1024 // 5, most)
    local told <close> = start { max_memory_bytes = 64 * MIB, max_connections = 9000 }
    assert.equal(9000, told:metric "http_connections_max")
    assert.is_true(told:has_logged "options_exceed_memory option=%-%-max%-connections")
  end)

  it("refuse asynchronous writes whose results would not fit, until the memory grows", function()
    local node <close> = start {}
    node:set_memory(24 * MIB)
    local accepted = 0
    while accepted < 20000 and node:ask("PUT", "/kv/k?raw&mode=async", "v").status == 202 do accepted = accepted + 1 end
    assert.is_true(accepted > 1000 and accepted < 20000, accepted)
    node:set_memory(256 * MIB)
    assert.equal(202, node:ask("PUT", "/kv/k?raw&mode=async", "v").status)
  end)

  it("disconnect nobody whose body was admitted before the memory fell", function()
    local node <close> = start {}
    local request <const>, uploads <const> = http.request("PUT /kv/k?raw", VALUE), {}
    for i = 1, 12 do
      uploads[i] = node.world:connect(1)
      uploads[i]:write(request:sub(1, 1000))
    end
    node.world:run(10)
    node:set_memory(24 * MIB)
    for _, upload in ipairs(uploads) do
      upload:write(request:sub(1001))
      node.world:run(200)
      assert.matches("^HTTP/1.1 200", (upload:read()))
    end
  end)
end)

describe("the connections of a node with 64 MiB", function()
  -- Opens all connections before any sends a byte, so the node cannot know their kind when it accepts them.
  local function crowd(node, count, request)
    local sockets <const> = {}
    for i = 1, count do
      sockets[i] = node.world:connect(1)
      if i % 100 == 0 then node.world:run(5) end
    end
    for _, socket in ipairs(sockets) do socket:write(request) end
    node.world:run(100)
    return sockets
  end
  local WATCH <const> = "GET /watch?key=k&wait=1m"
  local IN_HTTP2 <const> = frames.HELLO .. frames.head(1, WATCH, { ":authority", "localhost" })

  it("are admitted by what they cost, and take it from the history #long", function()
    local node <close> = start { max_memory_bytes = 64 * MIB }
    node:overwrite(16e6)
    local sockets <const> = crowd(node, 1800, IN_HTTP2)
    local admitted <const> = node:metric "watch_watchers"
    assert.is_true(admitted >= 1000 and admitted < 1600, admitted)
    assert.is_true(node:metric "watch_history_bytes" < 5 * MIB)
    assert.is_false(node:has_logged "connections_exceed_memory")
    for _, socket in ipairs(sockets) do socket:control "close" end
    node.world:run(100)
    local plain <const> = crowd(node, 1800, http.request(WATCH))
    assert.equal(#plain, node:metric "watch_watchers")
  end)

  it("are closed as far as the data needs their memory #long", function()
    local node <close> = start { max_memory_bytes = 64 * MIB }
    local writer <const> = node.world:connect(1)
    local sockets <const> = crowd(node, 1000, IN_HTTP2)
    assert.equal(#sockets, node:metric "watch_watchers")
    for i = 1, 130 do
      writer:write(http.request(("PUT /kv/%d?raw"):format(i), VALUE:sub(1, 100000)))
      node.world:run(50)
      assert.matches("^HTTP/1.1 200", (writer:read()))
    end
    local kept <const> = node:metric "watch_watchers"
    assert.is_true(kept > 500 and kept < 750, kept)
    assert.is_true(node:has_logged "connections_exceed_memory")
  end)
end)

describe("a connection of gRPC to a node with little memory", function()
  -- Sends puts at once, as fast as their windows allow. Returns how many have ended with each status.
  local function put_together(count, bytes)
    local c <close> = etcd.cluster { byte_ns = 0 }
    c.world:set_memory(c.leader, 24 * MIB)
    c:run(1100)
    local client <const>, message <const> = grpc.connect(c), grpc.message { "k", ("v"):rep(bytes) }
    local streams <const>, sent <const>, statuses <const> = {}, {}, {}
    for i = 1, count do streams[i], sent[i] = client:open "KV/Put", 0 end
    for _ = 1, 3000 do
      local is_open = false
      for i, stream in ipairs(streams) do
        local last <const> = math.min(stream.credit, #message)
        if last > sent[i] and not stream.ended then stream:write(message:sub(sent[i] + 1, last), last == #message) end
        sent[i], is_open = last, is_open or not stream.ended
      end
      if not is_open then break end
      client:run(1)
    end
    for _, stream in ipairs(streams) do
      local status <const> = stream:status(0):match "%w+"
      statuses[status] = (statuses[status] or 0) + 1
    end
    return statuses
  end

  it("takes 200 large writes at once, one after the other #long", function()
    assert.same({ ["0"] = 200 }, put_together(200, 100000))
  end)

  it("stays open if the first windows of its writes do not fit, and the excess is refused #long", function()
    local statuses <const> = put_together(1000, 20000)
    assert.is_true(statuses["0"] > 200, statuses["0"]) -- what 6 MiB hold beside the heads of all streams
    assert.equal(1000, statuses["0"] + statuses["14"] + statuses["8"]) -- no memory for the body, or a full queue
  end)
end)

describe("the log of a node with --memory", function()
  it("may take 128 MiB for a member that catches up, if the memory is not short", function()
    local node <close> = http.node()
    node:ask("PUT /kv/k?raw", VALUE)
    local ratio <const> = node:ask("GET /metrics").body:match '\nkvserver_share_used_ratio{share="log"} (%S+)'
    assert.near(#VALUE / (128 * MIB), tonumber(ratio), 0.001)
  end)
end)
