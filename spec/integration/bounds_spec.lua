-- Tests a node under extreme conditions: many waiting requests, a large value that is overwritten often, and few file
-- descriptors.

local child = require "spec.support.child"
local client = require "kvserver.client"
local directory = require "spec.support.directory"
local metrics = require "spec.support.metrics"
local httpclient = require "kvserver.httpclient"
local own_address = require "spec.support.own_address"
local server = require "kvserver.server"
local task = require "kvserver.task"
local rawsocket = require "native.rawsocket"

local WAIT_MS <const> = 60000
local RAW <const> = { ["Content-Type"] = "application/octet-stream" }

local function stop(node)
  node:kill "sigterm"
  local result <const> = assert(node:wait(WAIT_MS))
  assert.equal(0, result.code, result.stderr)
end

local function write(node, count, bytes)
  local c <close> = httpclient.open { host = node.host, port = node.port }
  for i = 1, count do
    local body <const> = ("%08d"):format(i):rep(bytes // 8)
    assert.equal(200, assert(c:request { method = "PUT", target = "/kv/one", headers = RAW, body = body }).status, i)
  end
end

describe("a node", function()
  it("answers reads while many clients wait for an index that is never reached", function()
    local node <close> = child.node { "--memory", "--request-timeout-ms", tostring(WAIT_MS) }
    local c <close> = client.connect("127.0.0.1:" .. node.port, { timeout_ms = WAIT_MS })
    assert.is_true(c:put("a", "1").ok)
    -- Starting a node raises this process's limit on open files. The connections below need a high limit.
    local _ <close> = assert(server.start { listen = "127.0.0.1:0" })
    local waiting <const> = {}
    for i = 1, 1100 do -- 70400 requests; at most 65536 requests can wait at a node
      waiting[i] = rawsocket.open { port = node.port }
      waiting[i]:send(("GET /kv/a?read=stale&min_index=9223372036854775807 HTTP/1.1\r\nHost: h\r\n\r\n"):rep(64))
    end
    assert(task.wait_until(function()
      return metrics.read(c:http("GET", "/metrics").body):value "kvserver_http_connections" > #waiting
    end, WAIT_MS))
    for _ = 1, 50 do assert.equal("1", c:get("a").value) end
    for _, socket in ipairs(waiting) do socket:close() end
    node:kill()
  end)

  it("compacts its log when one large value is overwritten many times #long", function()
    local dir <close> = directory.new()
    local node <close> = child.node { "--data", dir.path .. "/data", "--segment-bytes", "4194304" }
    write(node, 280, 1000000) -- the snapshots cover more than the 128 MiB that stay
    local c <close> = client.connect("127.0.0.1:" .. node.port)
    assert(task.wait_until(function() return c:status().first_index > 1 end, WAIT_MS), "the log was not compacted")
    stop(node)
  end)

  it("starts even if the number of its log segments exceeds the limit on open files #long", function()
    local dir <close> = directory.new()
    local options <const> = { "--data", dir.path .. "/data", "--segment-bytes", "16384", "--snapshot-threshold", "0" }
    local node <close> = child.node(options, { host = own_address.HOST })
    write(node, 150, 8000)
    stop(node)
    local again <close> = child.node(options, { prefix = "ulimit -n 64; exec" })
    local c <close> = client.connect("127.0.0.1:" .. again.port)
    assert.equal(("00000150"):rep(1000), c:get("one").value)
    stop(again)
  end)
end)
