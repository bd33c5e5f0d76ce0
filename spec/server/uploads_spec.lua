-- Tests the memory of uploads that wait in their sockets (SHARE_UPLOADS).
local child = require "spec.support.child"
local directory = require "spec.support.directory"
local etcd = require "spec.support.etcd"
local grpc = require "spec.support.grpc"
local http = require "spec.support.http"
local uv = require "luv"
local wait_until = require "spec.support.wait_until"

local MIB <const>, SOCKET_BYTES <const> = 1 << 20, 128 << 10
local BODY <const> = ("v"):rep(200000)

local function head(key)
  return ("PUT /kv/%s?raw HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: %d\r\n\r\n"):format(key, #BODY)
end

describe("a crowd of uploads", function()
  local c

  local function start(memory_bytes, values, nodes)
    c = etcd.cluster { nodes = nodes, byte_ns = 0, options = { request_timeout_ms = 60000 } }
    c.world:set_memory(c.leader, memory_bytes)
    c:run(1500)
    for i = 1, values do assert.equal(200, c:ask("PUT /kv/data/" .. i .. "?raw", ("v"):rep(1000000)).status) end
  end

  -- Sends only the heads. Returns the sockets that have not been refused.
  local function begin_uploads(count)
    local sockets <const>, waiting <const> = {}, {}
    for i = 1, count do
      sockets[i] = c.world:connect(c.leader)
      sockets[i]:write(head("k" .. i % 2))
    end
    c:run(200)
    for _, socket in ipairs(sockets) do
      local response <const> = socket:read()
      if response == "" then
        waiting[#waiting + 1] = socket
      else
        assert.matches("^HTTP/1.1 503 .*Retry%-After.*too many uploads wait for memory; nothing was done", response)
      end
    end
    return waiting
  end

  local function finish_uploads(sockets)
    for _, socket in ipairs(sockets) do socket:write(BODY) end
    c:run(10000)
    for _, socket in ipairs(sockets) do assert.matches("^HTTP/1.1 200 ", (socket:read())) end
  end

  local function used_ratio()
    return tonumber(c:ask "GET /metrics".body:match '\nkvserver_share_used_ratio{share="uploads"} (%S+)')
  end

  after_each(function() c:__close() end)

  it("is refused as far as it exceeds the memory, until the others have ended #long", function()
    start(64 * MIB, 10)
    local waiting <const> = begin_uploads(400)
    assert.is_true(#waiting > 50 and #waiting * SOCKET_BYTES < 32 * MIB, #waiting)
    assert.is_true(used_ratio() > 0.9)
    assert.equal(200, c:ask("PUT /kv/small?raw", "v").status)
    finish_uploads(waiting)
    assert.equal(#waiting, c:get "k0".version + c:get "k1".version)
    assert.equal(0, used_ratio())
    assert.equal(50, #begin_uploads(50))
  end)

  it("frees its room when its clients disconnect", function()
    start(64 * MIB, 0)
    for _, socket in ipairs(begin_uploads(400)) do socket:__close() end
    c:run(1000)
    assert.equal(0, used_ratio())
  end)

  it("of 300 fits into 128 MiB beside 36 MB of data #long", function()
    start(128 * MIB, 36)
    assert.equal(300, #begin_uploads(300))
  end)

  it("also counts in HTTP/2, where only the stream is refused #long", function()
    start(64 * MIB, 10)
    local waiting <const> = begin_uploads(400)
    local status, client, waiters <const> = "open", nil, {}
    while status == "open" and #waiters < 20 do
      client = grpc.connect(c)
      waiters[#waiters + 1] = client:open "KV/Put":write((">BI4"):pack(0, #BODY))
      status = waiters[#waiters]:status(10)
    end
    assert.matches("^14 too many uploads wait for memory", status)
    assert.equal("0", client:call("KV/Put", { "small", "v" }):status())
    finish_uploads(waiting)
  end)

  it("does not close the link on which a follower forwards the writes of many clients #long", function()
    start(64 * MIB, 10, 3)
    local at <const> = { node = c.follower }
    assert.equal(200, c:ask("PUT /v1/kv/a", "v", at).status)
    local waiting <const> = begin_uploads(400)
    local forwarded <const> = c:send("PUT /v1/kv/a", BODY, at)
    c:run(200)
    finish_uploads(waiting)
    assert.equal(200, c:await(forwarded).status)
  end)
end)

describe("a node with little memory", function()
  local major <const>, minor <const> = uv.os_uname().release:match "(%d+)%.(%d+)"
  local it_with_kernel <const> = major * 100 + minor >= 514 and it or pending -- an older Linux lacks SO_BUF_LOCK

  it_with_kernel("lets the kernel keep little of a body whose head it has not read yet", function()
    local root <close> = directory.new()
    local node <close> = child.node {
      "--data", root.path .. "/n1", "--max-memory-bytes", "64MiB", "--request-timeout-ms", "600000",
    }
    local function unread_bytes()
      local sum = 0
      for line in io.lines "/proc/net/tcp" do
        local port <const>, bytes <const> = line:match ": %x+:(%x+) %S+ 01 %x+:(%x+)"
        if port and tonumber(port, 16) == node.port then sum = sum + tonumber(bytes, 16) end
      end
      return sum
    end
    local first <close> = http.connect(node.port)
    for _ = 1, 2 do -- the second response comes after the end of a turn
      first:send(http.request("PUT /kv/a?raw", "v"))
      assert.equal(200, first:receive().status)
    end
    node:kill "sigstop"
    local client <close> = http.connect(node.port)
    client:send(head "a" .. BODY)
    wait_until(function() return unread_bytes() > 0 end)
    local bytes <const> = unread_bytes()
    node:kill "sigcont"
    assert.equal(200, client:receive().status)
    assert.is_true(bytes <= 32768, bytes)
  end)
end)
