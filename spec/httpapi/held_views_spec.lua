-- Tests the limit on the old values that slow readers keep in memory: it counts only what these readers need.
local etcd = require "spec.support.etcd"
local frames = require "spec.support.h2_frames"
local grpc = require "spec.support.grpc"
local http = require "spec.support.http"

local MIB <const> = 1 << 20
local LARGE <const> = ("x"):rep(4 * MIB)
local READS <const> = {
  { "GET /kv?prefix=k&limit=1000" },
  { "GET /v1/kv/k?recurse" },
  { "POST /v3/kv/range", '{"key":"aw==","range_end":"bA=="}' },
  { "GET /backup" },
}

local function filled_node()
  local node <const> = http.node { max_body_bytes = 8 * MIB, max_value_bytes = 8 * MIB }
  for i = 10, 21 do node:put("k" .. i, ("a"):rep(MIB)) end
  return node
end

local function begin(node, line, body)
  local reader <const> = node:connect()
  reader:start(http.request(line, body))
  return reader
end

describe("a slow reader", function()
  it("does not pay for values that only short requests have kept #long", function()
    local node <close>, readers <const>, expected <const> = filled_node(), {}, {}
    for i, read in ipairs(READS) do
      expected[i], readers[i] = node:ask(table.unpack(read)).body, begin(node, table.unpack(read))
    end
    for _ = 1, 20 do -- a write that also reads keeps the state before it
      node:put("x", LARGE)
      assert.equal(200, node:ask("POST /v3/kv/txn",
        '{"success":[{"request_put":{"key":"eA=="}},{"request_range":{"key":"eQ=="}}]}').status)
    end
    for i, read in ipairs(READS) do
      local reader <close> = readers[i]
      assert(reader:receive().body == expected[i], read[1])
    end
  end)

  it("does not pay for values that only a later backup keeps #long", function()
    local node <close> = filled_node()
    local expected <const> = node:ask(READS[1][1]).body
    local listing <close> = begin(node, READS[1][1])
    for i = 1, 17 do node:put("x" .. i, LARGE) end
    local _ <close> = begin(node, "GET /backup")
    for i = 1, 17 do node:put("x" .. i, "") end
    assert.is_true(listing:receive().body == expected)
  end)
end)

describe("a write whose response loses its view before its first byte", function()
  it("gets the error after which clients do not repeat it #long", function()
    local c <close> = etcd.cluster { byte_ns = 0, output_bytes_max = 4096, options = { max_value_bytes = #LARGE } }
    for i = 1, 17 do assert.equal(200, c:ask(("PUT /kv/x%d?raw"):format(i), LARGE).status) end
    c:put("unread", ("u"):rep(MIB))
    local no_window <const> = frames.frame(frames.SETTINGS, 0, 0, (">I2I4"):pack(4, 0))
    local client <const> = grpc.connect(c, c.leader, frames.HELLO .. no_window)
    for _ = 1, 4 do client:request("GET /kv/unread?raw", { ":authority", "kv" }) end
    client:run()
    local put <const> = client:call("KV/Put", { "unread", "new", [4] = 1 }) -- with prev_kv
    assert.equal("open", put:status())
    for i = 1, 17 do c:put("x" .. i) end
    for i = 1, 4 do client.socket:write(frames.reset(client.streams[i].id)) end
    assert.equal("14 etcdserver: request timed out", put:status())
    assert.matches("the write was applied", put.fields["x-cause"])
    assert.equal("new", c:get("unread").value)
  end)
end)
