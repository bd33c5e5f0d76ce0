local child = require "spec.support.child"
local frames = require "spec.support.h2_frames"
local heap = require "native.heap"
local http = require "spec.support.http"
local httpclient = require "kvserver.httpclient"
local json = require "kvserver.json"
local own_address = require "spec.support.own_address"
local server = require "kvserver.server"
local task = require "kvserver.task"
local uv = require "luv"
local virtual_time = require "spec.support.virtual_time"
local wait_until = require "spec.support.wait_until"

local directory = require "spec.support.directory"
local process = require "kvserver.process"
local rawsocket = require "native.rawsocket"
local sanitizer = require "spec.support.sanitizer"

local GET <const> = "GET /healthz HTTP/1.1\r\nHost: h\r\n\r\n"
local NO_PROBE <const> = http.request "GET /status"

local function start(options)
  options = options or {}
  options.listen = options.listen or "127.0.0.1:0"
  return assert(server.start(options))
end

local function connect(node, host)
  return rawsocket.open { host = host, port = node:port() }
end

-- Receives one response with a Content-Length. Returns its head and its body, or nil and an error message.
local function receive(socket, timeout_ms)
  local head, why = socket:receive { until_ = "\r\n\r\n", timeout_ms = timeout_ms }
  if why then return nil, why, head end
  local length = math.tointeger(tonumber(head:match("Content%-Length: (%d+)")))
  return head, length > 0 and socket:receive { until_ = length, timeout_ms = timeout_ms } or ""
end

local function status(socket, timeout_ms)
  local head, why = receive(socket, timeout_ms)
  return head and head:match("^HTTP/1%.1 (%d+) ") or why
end

-- Sends one request on a new connection, which the idle timeout cannot have closed yet. Returns the status.
local function ask(node, request)
  local socket <close> = connect(node)
  socket:send(request)
  return status(socket)
end

-- Returns whether the node has closed a connection, without reading from it. The node answers new bytes on a closed
-- connection with a reset, so a later call returns true.
local function is_disconnected(socket)
  return not socket:send "\r\n"
end

local function assert_disconnected(socket)
  local text <const>, why = socket:receive {}
  assert.equal("", text)
  assert.is_true(why == "end" or why == "closed", why)
end

local function proc(file, pattern)
  local f <close> = assert(io.open("/proc/" .. file))
  return f:read("a"):match(pattern)
end

-- Sanitizers have their own heap, and make the program slow. So with a sanitizer, the specs open fewer connections, and
-- do not check how much memory the program uses.
local SANITIZED <const> = sanitizer.name() ~= nil

-- Returns the allocated memory, after the node has finished its work.
local function heap_kib()
  task.sleep(1)
  collectgarbage()
  collectgarbage() -- frees the objects that had a finalizer
  return SANITIZED and 0 or heap.used_bytes() // 1024
end

local function assert_grown_less(limit_kib, before_kib)
  local grown_kib = heap_kib() - before_kib
  assert.is_true(grown_kib < limit_kib, grown_kib .. " KiB more")
end

-- Returns the CPU time that a process has used, in ticks of 10 ms.
local function cpu_ticks(pid)
  local user, system = proc(pid .. "/stat", "^.*%) %u" .. (" %S+"):rep(10) .. " (%d+) (%d+)")
  return tonumber(user) + tonumber(system)
end

describe("HTTP server", function()
  virtual_time.use()

  it("answers pipelined requests in order", function()
    local node <close> = start()
    local s <close> = connect(node)
    local requests = {}
    for i = 1, 300 do
      requests[i] = ("PUT /kv/k%d HTTP/1.1\r\nHost: h\r\nContent-Length: 15\r\n\r\n{\"value\":\"%03d\"}"):format(i, i)
        .. ("GET /kv/k%d HTTP/1.1\r\nHost: h\r\n\r\n"):format(i)
    end
    s:send(table.concat(requests))
    for i = 1, 300 do
      local _, put = receive(s)
      local _, get = receive(s)
      assert.equal('{"ok":true}', put)
      assert.equal(("%03d"):format(i), json.decode(get).value)
    end
  end)

  it("answers all complete requests when the client closes its sending side, then closes the connection", function()
    local node <close> = start()
    local s <close> = connect(node)
    s:send(GET .. GET .. "GET /heal")
    s:shutdown()
    local text, why = s:receive {}
    assert.equal("end", why)
    local _, responses = text:gsub("HTTP/1%.1 200 ", "")
    assert.equal(2, responses)
  end)

  it("still works after a client resets the connection during a request or before its response", function()
    local node <close> = start()
    for _, text in ipairs { "", "GE", GET, "PUT /kv/a HTTP/1.1\r\nHost: h\r\nContent-Length: 100\r\n\r\nhalf" } do
      local s = connect(node)
      s:send(text)
      s:receive { until_ = 1, timeout_ms = 5 }
      s:reset()
    end
    local s <close> = connect(node)
    s:send(GET)
    assert.equal("200", status(s))
  end)

  it("delivers the response to a refused upload while the client is still sending the body", function()
    local node <close> = start { max_body_bytes = 1000 }
    local s <close> = connect(node)
    s:send("PUT /kv/a HTTP/1.1\r\nHost: h\r\nContent-Length: 900000\r\n\r\n")
    for _ = 1, 30 do -- the node must read these bytes; otherwise a TCP reset would discard the response
      s:send(("x"):rep(30000))
      task.yield()
    end
    assert.equal("413", status(s))
    local _, why = s:receive {}
    assert.equal("end", why)
  end)

  it("delivers the response to a refused upload even if the body is far above the limit", function()
    local node <close> = start { max_body_bytes = 1000 }
    local s <close> = connect(node)
    s:send("PUT /kv/a HTTP/1.1\r\nHost: h\r\nContent-Length: 8388608\r\n\r\n")
    local piece = ("x"):rep(65536)
    for _ = 1, 128 do
      s:send(piece)
      task.yield()
    end
    s:shutdown()
    assert.equal("413", status(s))
    local _, why = s:receive {}
    assert.equal("end", why)
  end)

  it("disconnects a client that is still sending data two seconds after the last response", function()
    local node <close> = start()
    local s <close> = connect(node)
    local elapsed_ms <const> = virtual_time.stopwatch()
    s:send("nonsense\r\n\r\n")
    assert.equal("400", status(s))
    local gone
    while not gone and elapsed_ms() < 30000 do
      task.sleep(10)
      gone = is_disconnected(s)
    end
    assert.is_true(gone)
    assert.near(2010, elapsed_ms(), 10) -- the client notices the reset with its next bytes
  end)

  it("answers 408 to a request that does not arrive in time, and closes the connection", function()
    local node <close> = start { request_timeout_ms = 80 }
    local s <close> = connect(node)
    local elapsed_ms <const> = virtual_time.stopwatch()
    s:send("GET /healthz HTTP/1.1\r\nHo")
    local head, body = receive(s)
    assert.matches("^HTTP/1%.1 408 ", head)
    assert.equal("request_timeout", json.decode(body).err_code)
    assert.equal(80, elapsed_ms())
    assert.equal("end", select(2, s:receive {}))
  end)

  it("does not extend the deadline for a client that sends one byte at a time", function()
    local node <close> = start { request_timeout_ms = 150 }
    local s <close> = connect(node)
    local dripping = task.spawn(function()
      for byte in GET:gmatch(".") do
        s:send(byte)
        task.sleep(10)
      end
    end)
    assert.equal("408", status(s))
    dripping:cancel()
  end)

  it("closes an idle connection without a response", function()
    local node <close> = start { idle_timeout_ms = 80 }
    local fresh <close> = connect(node)
    local used <close> = connect(node)
    used:send(GET)
    assert.equal("200", status(used))
    for _, s in ipairs { fresh, used } do
      local text, why = s:receive { timeout_ms = 30000 }
      assert.same({ "", "end" }, { text, why })
    end
  end)

  it("uses little memory for a client that reads nothing, and disconnects it after the idle timeout", function()
    local node <close> = start { idle_timeout_ms = 300 }
    assert.equal("200", ask(node, http.request("PUT /kv/big", json.encode { value = ("v"):rep(200000) })))
    local wanted = ("GET /kv/big HTTP/1.1\r\nHost: h\r\n\r\n"):rep(20000) -- 4 GB of responses
    local before_kib = heap_kib()
    local start_ms = task.now_ms()
    local greedy <close> = connect(node)
    greedy:send(wanted)
    assert.equal("HTTP/1.1 200", greedy:receive { until_ = 12 })
    local cut = task.wait_until(function()
      assert.equal("200", ask(node, GET)) -- other clients are served
      return is_disconnected(greedy)
    end, 30000)
    assert_grown_less(20000, before_kib)
    assert.is_true(cut, "still connected")
    assert.is_true(task.now_ms() - start_ms >= 300)
  end)

  it("serves all clients and uses little memory, even if many clients request long listings and never read #long",
  function()
    local node <close> = child.node { "--memory" }
    local port <const> = node.port
    local honest <close> = httpclient.open { port = port }
    for i = 1, 40 do
      local body = json.encode { value = ("v"):rep(100000) }
      assert.equal(200, honest:request({ method = "PUT", target = "/kv/list" .. i, body = body }).status)
    end
    local function peak_kib() return tonumber(proc(node.pid .. "/status", "VmHWM:%s*(%d+) kB")) end
    local before_kib = peak_kib()
    local LIST <const> = "GET /kv?prefix=list&limit=100 HTTP/1.1\r\nHost: h\r\n\r\n"
    local idle, busy = {}, {}
    for i = 1, 40 do
      idle[i] = rawsocket.open { port = port }
      idle[i]:send(LIST:rep(3))
    end
    for i = 1, 10 do
      busy[i] = rawsocket.open { port = port }
      busy[i]:send(LIST)
    end
    for i = 1, 10 do
      assert.equal(200, honest:request({ target = "/livez" }).status)
      assert.equal(200, honest:request({ method = "PUT", target = "/kv/a", body = '{"value":"b"}' }).status)
      local text = busy[i]:receive { until_ = "\r\n0\r\n\r\n", timeout_ms = 60000 }
      assert.is_true(#text > 4000000, #text)
    end
    local grown_kib = peak_kib() - before_kib
    assert.is_true(SANITIZED or grown_kib < 40000, grown_kib .. " KiB more")
    for _, s in ipairs(idle) do s:close() end
    for _, s in ipairs(busy) do s:close() end
  end)

  it("lets an upload take longer than the request timeout", function()
    local node <close> = start { request_timeout_ms = 100 }
    local s <close> = connect(node)
    s:send("PUT /kv/a HTTP/1.1\r\nHost: h\r\nContent-Type: application/octet-stream\r\nContent-Length: 100000\r\n\r\n")
    local start_ms = task.now_ms()
    for _ = 1, 10 do -- 300 kB/s
      s:send(("x"):rep(10000))
      task.sleep(30)
    end
    assert.equal("200", status(s))
    assert.is_true(task.now_ms() - start_ms >= 300)
  end)

  it("delivers all responses to a client that reads slowly", function()
    local node <close> = start()
    local c <close> = httpclient.open { port = node:port() }
    c:request { method = "PUT", target = "/kv/big", body = json.encode { value = ("v"):rep(1000000) } }
    local slow <close> = connect(node)
    slow:send(("GET /kv/big HTTP/1.1\r\nHost: h\r\nAccept: application/octet-stream\r\n\r\n"):rep(30))
    task.sleep(30) -- the output buffer is now full
    for _ = 1, 30 do
      local head, body = receive(slow)
      assert.matches("^HTTP/1%.1 200 ", head)
      assert.equal(1000000, #body)
    end
  end)

  it("answers 429 if an address has too many connections, and still serves other addresses", function()
    local node <close> = start { max_connections = 200 }
    local sockets <const> = {}
    local refused
    for i = 1, 200 do
      sockets[i] = connect(node)
      sockets[i]:send(NO_PROBE)
      local head <const>, body = receive(sockets[i])
      refused = not head:find "^HTTP/1%.1 200 " and { i, head, body }
      if refused then break end
    end
    assert.equal(179, refused[1]) -- the address has 178 connections, more than 8 times the 22 free ones
    assert.matches("^HTTP/1%.1 429 Too Many Requests\r\n.*\r\nRetry%-After: 1\r\n", refused[2])
    assert.equal("too_many_requests", json.decode(refused[3]).err_code)

    local other <const> = uv.new_tcp()
    local answer = ""
    assert(other:bind("127.0.0.2", 0))
    other:connect("127.0.0.1", node:port(), function(problem)
      assert(not problem, problem)
      other:write(NO_PROBE)
      other:read_start(function(_, data) answer = answer .. (data or "") end)
    end)
    assert(task.wait_until(function() return answer:find "^HTTP/1%.1 200 " end, 60000))
    other:close()
    for _, socket in ipairs(sockets) do socket:close() end
  end)

  it("answers 503 on connections above the limit, and accepts connections again after one has closed", function()
    local node <close> = start { max_connections = 3 }
    local inside = { connect(node), connect(node), connect(node) }
    for _, s in ipairs(inside) do
      s:send(GET)
      assert.equal("200", status(s))
    end
    local outside <close> = connect(node)
    outside:send(NO_PROBE)
    local head, body = receive(outside)
    assert.matches("^HTTP/1%.1 503 ", head)
    assert.matches("\r\nRetry%-After: 1\r\n", head)
    assert.matches("\r\nConnection: close\r\n", head)
    local problem = json.decode(body)
    assert.same({ false, "overloaded" }, { problem.ok, problem.err_code })
    assert.equal("end", select(2, outside:receive {}))
    inside[1]:close()
    local deadline_ms = task.now_ms() + 30000
    local answered
    repeat
      local again <close> = connect(node)
      again:send(NO_PROBE)
      answered = status(again)
    until answered == "200" or task.now_ms() > deadline_ms
    assert.equal("200", answered)
    inside[2]:close()
    inside[3]:close()
  end)

  it("answers one probe on a connection above the limit, and nothing behind it", function()
    local node <close> = http.node { max_connections = 1 }
    local inside <close> = node:connect()
    inside:start(http.request "GET /watch?key=k&wait=1m")
    for _, path in ipairs { "/livez", "/readyz", "/metrics", "/healthz", "/health" } do
      local outside <close> = node:connect()
      outside:send(http.request("GET " .. path) .. NO_PROBE)
      assert.equal(200, outside:receive().status, path)
      assert.same({ "", "end" }, { outside:rest() })
    end
    local outside <close>, bodies <const>, host <const> = node:connect(), {}, { ":authority", "localhost" }
    outside:send(frames.HELLO .. frames.head(1, "GET /livez", host) .. frames.head(3, "GET /status", host))
    frames.split(outside:rest(), function(kind, _, id, payload)
      if kind == frames.DATA then bodies[id] = json.decode(payload) end
    end)
    assert.equal("leader", bodies[1].role)
    assert.equal("overloaded", bodies[3].err_code)
  end)

  it("does not leak memory over thousands of connections #long", function()
    local node <close> = start()
    local function visit(count)
      for _ = 1, count do
        local s <close> = connect(node)
        s:send(GET)
        assert.equal("200", status(s))
      end
    end
    visit(100)
    local before_kib <const> = heap_kib()
    visit(SANITIZED and 1000 or 4000)
    assert_grown_less(100, before_kib) -- the smallest allocation takes 32 bytes
  end)

  it("serves a thousand connections at once, and releases their memory #long", function()
    local node <close> = start()
    local function crowd()
      local sockets = {}
      for i = 1, 1000 do
        sockets[i] = connect(node)
        sockets[i]:send(GET)
      end
      for _, s in ipairs(sockets) do assert.equal("200", status(s)) end
      for _, s in ipairs(sockets) do s:close() end
    end
    crowd()
    local before_kib <const> = heap_kib()
    for _ = 1, SANITIZED and 0 or 3 do crowd() end
    assert_grown_less(2048, before_kib)
  end)

  -- A node fits its connections only to the limit that it has at its start.
  local function lower_descriptors(node, limit)
    assert.equal(0, process.run { args = { "prlimit", "--pid", tostring(node.pid), "--nofile=" .. limit } }.code)
  end

  it("waits without using the CPU when it has no file descriptors left, and accepts connections again later", function()
    local node <close> = child.node { "--memory" }
    lower_descriptors(node, 48)
    local crowd = {}
    for i = 1, 80 do
      crowd[i] = rawsocket.open { port = node.port }
      crowd[i]:send(GET)
    end
    assert.equal("200", status(crowd[1]))
    local pid = node.pid
    wait_until(function() return node.stderr:find "accept_failed" end)
    local before = cpu_ticks(pid)
    assert.equal("timeout", status(crowd[80], 500))
    assert.is_true(cpu_ticks(pid) - before < 15, "the node uses the CPU while it waits")
    local _, warnings = node.stderr:gsub("accept_failed", "")
    assert.equal(1, warnings)
    for i = 1, 76 do crowd[i]:close() end
    assert.equal("200", status(crowd[80]))
    for i = 77, 80 do crowd[i]:close() end
  end)

  it("reserves file descriptors for the Raft log, even if there are many connections", function()
    local home <close> = directory.new()
    local options <const> = { "--segment-bytes", "4096", "--data", home.path .. "/n1" }
    local node <close> = child.node(options)
    lower_descriptors(node, 64)
    local writer <close> = httpclient.open { port = node.port }
    local crowd = {}
    assert.equal(200, writer:request { method = "PUT", target = "/kv/a", body = '{"value":"b"}' }.status)
    for i = 1, 80 do
      crowd[i] = rawsocket.open { port = node.port }
      crowd[i]:send(GET)
    end
    for _ = 1, 40 do -- each write fills a large part of a log segment
      local body <const> = '{"value":"' .. ("x"):rep(1000) .. '"}'
      assert.equal(200, writer:request { method = "PUT", target = "/kv/a", body = body }.status)
    end
    for i = 1, 80 do crowd[i]:close() end
  end)

  it("releases its port when it is closed", function()
    local node = start { listen = own_address.ANY_PORT }
    local port = node:port()
    local s <close> = connect(node, own_address.HOST)
    s:send(GET)
    assert.equal("200", status(s))
    node:close()
    local again <close> = start { listen = own_address.HOST .. ":" .. port }
    assert.equal(port, again:port())
    assert_disconnected(s)
  end)

  -- The server answers this request only after its timeout, because min_index is never reached.
  local WAITING <const> = "GET /kv/a?min_index=99 HTTP/1.1\r\nHost: h\r\n\r\n"

  it("answers requests that arrived before the call of stop, even if it has not read them yet", function()
    local node <close> = start()
    local sockets = {}
    for i = 1, 20 do
      sockets[i] = connect(node)
      sockets[i]:send(GET)
      assert.equal("200", status(sockets[i]))
    end
    for _, s in ipairs(sockets) do s:send(GET) end
    node:stop(4000) -- the server has not read the requests yet
    for _, s in ipairs(sockets) do
      assert.equal("200", status(s))
      s:close()
    end
  end)

  it("answers the requests in flight when it stops, closes idle connections, and refuses new connections", function()
    local node <close> = start { request_timeout_ms = 150, listen = own_address.ANY_PORT }
    local busy <close> = connect(node, own_address.HOST)
    local idle <close> = connect(node, own_address.HOST)
    busy:send(GET .. WAITING)
    idle:send(GET)
    assert.equal("200", status(busy))
    assert.equal("200", status(idle))
    local start_ms = task.now_ms()
    node:stop(4000)
    assert.near(160, task.now_ms() - start_ms, 10) -- the node looks for late requests every 20 ms
    local head = receive(busy)
    assert.matches("^HTTP/1%.1 504 ", head)
    assert.matches("\r\nConnection: close\r\n", head)
    assert.equal("end", select(2, busy:receive {}))
    assert.equal("end", select(2, idle:receive {}))
    local late <close> = connect(node, own_address.HOST)
    assert.equal("closed", select(2, late:receive {}))
  end)

  it("closes connections with unanswered requests at the end of the grace period", function()
    local node <close> = start { request_timeout_ms = 60000 }
    local busy <close> = connect(node)
    busy:send(GET .. WAITING)
    assert.equal("200", status(busy))
    local elapsed_ms <const> = virtual_time.stopwatch()
    node:stop(200)
    assert.equal(200, elapsed_ms())
    assert_disconnected(busy)
  end)
end)

-- The virtual time does not wait for the lookup of a name.
describe("HTTP server, in real time,", function()
  it("reports which address it cannot listen on, and why", function()
    local node <close> = start()
    local second, why = server.start { listen = "127.0.0.1:" .. node:port() }
    assert.is_nil(second)
    assert.equal(("listen 127.0.0.1:%d: address already in use"):format(node:port()), why)
    local foreign, what = server.start { listen = "192.0.2.1:7000" }
    assert.is_nil(foreign)
    assert.equal("listen 192.0.2.1:7000: address not available", what)
    local nameless, which = server.start { listen = "no-such-host..invalid:7000" } -- asks no name server
    assert.is_nil(nameless)
    assert.matches("^listen no%-such%-host%.%.invalid:7000: ", which)
  end)

  it("listens on a host name, and on an IPv6 address", function()
    local named <close> = start { listen = "localhost:0" }
    local c <close> = httpclient.open { host = "localhost", port = named:port() }
    assert.equal(200, c:request({ target = "/healthz" }).status)
    local six, why = server.start { listen = "[::1]:0" }
    if not six then return pending("this machine has no IPv6: " .. why) end
    local c6 <close> = httpclient.open { host = "::1", port = six:port() }
    assert.equal(200, c6:request({ target = "/healthz" }).status)
    six:close()
  end)
end)
