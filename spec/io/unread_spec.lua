-- Tests clients that do not read, on real sockets. The kernel's table of sockets is the judge.
local clock = require "native.clock"
local effort = require "spec.support.effort"
local frames = require "spec.support.h2_frames"
local http = require "spec.support.http"
local task = require "kvserver.task"
local uv = require "luv"
local virtual_time = require "spec.support.virtual_time"

local MIB <const>, TIMEOUT_MS <const> = 1 << 20, 600000
local VALUE <const> = ("v"):rep(900000)

-- Returns how many bytes wait in the sockets of the node, also in closed ones, and how many sockets have some.
-- The third result says whether sent bytes still wait for their acknowledgement.
local function queued(node)
  local pattern <const> = ("^%%s*%%d+: 0100007F:%04X (%%S+) %%x+ (%%x+):%%x+ (%%x+):"):format(node.server:port())
  local bytes, sockets, is_in_flight = 0, 0, false
  local is_counted <const> = {} -- the kernel repeats rows if its table changes between two reads
  for line in io.lines "/proc/net/tcp" do
    local peer <const>, digits <const>, timer <const> = line:match(pattern)
    if timer == "01" then is_in_flight = true end
    local own <const> = tonumber(digits or "0", 16)
    if own > 0 and not is_counted[peer] then bytes, sockets, is_counted[peer] = bytes + own, sockets + 1, true end
  end
  return bytes, sockets, is_in_flight
end

local function start()
  local node <const> = http.node { connections_bytes = MIB, request_timeout_ms = TIMEOUT_MS,
    idle_timeout_ms = 5 * TIMEOUT_MS }
  node:put("large", VALUE)
  node:put("medium", VALUE:sub(1, 250000))
  return node
end

-- The virtual clock does not jump by itself while sockets have unsent bytes. The kernel delays acknowledgements by up
-- to 200 ms of real time; a jump across this delay would make received bytes look unread for seconds.
local function pass(node, ms)
  for _ = 1, 10 do
    for _ = 1, 5 do
      if not select(3, queued(node)) then break end
      uv.sleep(50)
    end
    clock.advance(ms // 10)
    task.sleep(10)
  end
end

local function stall(node, count, request)
  local clients <const> = {}
  for i = 1, count do
    clients[i] = node:connect()
    clients[i]:send(request)
  end
  pass(node, 2000)
  return setmetatable(clients, { __close = function()
    for _, client in ipairs(clients) do client.socket:reset() end
  end })
end

describe("clients that do not read", function()
  virtual_time.use()

  for _, case in ipairs {
    { "a value", http.request "GET /kv/large", is_quick = true },
    { "pipelined values", http.request("GET /kv/large"):rep(30) },
    { "a last response", http.request("GET /kv/medium", nil, { "Connection: close" }) },
    { "events", http.request("GET /watch?key=large&after=1", nil, { "Accept: text/event-stream" }) },
    { "a value of Consul's API", http.request "GET /v1/kv/large" },
    { "a range of etcd's API", http.request("POST /v3/kv/range", '{"key":"bGFyZ2U="}') },
    { "a stream of HTTP/2", frames.HELLO .. frames.head(1, "GET /kv/large", { ":authority", "localhost" })
      .. frames.window(0, MIB) .. frames.window(1, MIB) },
  } do
    local tag <const> = effort.long_if(not case.is_quick)
    it(case[1] .. " keep little in their sockets, and delay no request from their address" .. tag, function()
      local node <close> = start()
      local clients <close> = stall(node, 40, case[2])
      local bytes <const>, sockets <const> = queued(node)
      assert.is_true(sockets > 0 and bytes < MIB + #clients * 8192, bytes)
      node:put("other", VALUE)
      assert.equal(#VALUE, #node:ask("GET /kv/other?raw").body)
      for i = 1, #clients, 8 do clients[i]:expect(250000) end -- the node has not made room by disconnecting them
    end)
  end

  it("are disconnected after the request timeout, until their memory has room again #long", function()
    local node <close> = start()
    local _ <close> = stall(node, 200, http.request "GET /kv/large")
    pass(node, 3 * TIMEOUT_MS)
    local bytes <const>, sockets <const> = queued(node)
    assert.is_true(sockets > 0 and sockets < 200, sockets)
    assert.is_true(bytes <= MIB // 4 * 3, bytes)
  end)

  for _, case in ipairs { { "a short pause of many #long", 40, 0.5 }, { "a long pause of one", 1, 3 } } do
    it("get their whole responses after " .. case[1], function()
      local node <close> = start()
      local clients <close> = stall(node, case[2], http.request("GET /kv/medium?raw", nil, { "Connection: close" }))
      pass(node, case[3] * TIMEOUT_MS)
      for _, client in ipairs(clients) do
        assert.equal(250000, #client:receive().body)
        assert.same({ "", "end" }, { client:rest() })
      end
    end)
  end
end)
