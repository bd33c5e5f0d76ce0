-- Tests that renewals do not queue inside a node, where their leases could end meanwhile.
local etcd = require "spec.support.etcd"
local frames = require "spec.support.h2_frames"
local grpc = require "spec.support.grpc"

local KEEP_ALIVE <const>, TTL <const> = "Lease/LeaseKeepAlive", 3

describe("with syncs of 100 ms, a short lease survives behind thousands of renewals", function()
  local c, long, short
  before_each(function()
    c = etcd.cluster { nodes = 3, byte_ns = 0 }
    long, short = c:call("lease/grant", { TTL = 600 }).ID, c:call("lease/grant", { TTL = 2 }).ID
    for node = 1, 3 do c.world:sync_latency(node, 100) end
    c:run(1000)
  end)
  after_each(function() c:__close() end)

  for _, role in ipairs { "leader", "follower" } do
    it("on one stream of gRPC at the " .. role, function()
      local client <const>, count <const> = grpc.connect(c, c[role]), 7000
      local stream <const>, sent = client:open(KEEP_ALIVE), 0
      local bytes <const> = grpc.message { long }:rep(count - 1) .. grpc.message { short }
      client.socket:write(frames.window(stream.id, 1 << 20))
      for _ = 1, 200 do
        local piece <const> = bytes:sub(sent + 1, math.min(stream.credit, sent + grpc.WINDOW))
        if piece ~= "" then stream:write(piece) end
        sent = sent + #piece
        client:run(10)
      end
      local replies <const> = stream:read()
      assert.equal(count, #replies)
      assert.equal(2, grpc.field(replies[count], TTL))
    end)
  end

  it("in one pipeline of HTTP/1.1", function()
    local socket <close> = c.world:connect(c.leader)
    local renewal <const> = "POST /leases/%d/renew HTTP/1.1\r\nHost: localhost\r\n\r\n"
    socket:write(renewal:format(long):rep(3999) .. renewal:format(short))
    c:run(2000)
    assert.equal(4000, select(2, socket:read():gsub("HTTP/1.1 200", "")))
  end)
end)

describe("a renewal", function()
  it("overtakes the writes of other streams of its connection that the leader holds back", function()
    local c <close> = etcd.cluster { nodes = 3, pending_work_max = 32 }
    local client <const>, lease <const> = grpc.connect(c), c:call("lease/grant", { TTL = 2 }).ID
    local puts <const> = grpc.message { [2] = { [2] = { "k###", "v" } } }:sub(6)
    local txn = ""
    for i = 100, 140 do txn = txn .. puts:gsub("###", i) end
    for node = 1, 3 do c.world:sync_latency(node, 50) end
    for _ = 1, 60 do client:open("KV/Txn"):write(grpc.message(txn), true) end
    client:run()
    assert.equal(2, grpc.field(client:open(KEEP_ALIVE):send { lease }:read(5000)[1], TTL))
  end)
end)
