local closed_port = require "spec.support.closed_port"
local fake_server = require "spec.io.fake_server"
local httpclient = require "kvserver.httpclient"
local server = require "kvserver.server"
local task = require "kvserver.task"
local uv = require "luv"
local virtual_time = require "spec.support.virtual_time"

local RESPONSE <const> = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"

-- Returns a function for fake_server.start that sends `text` once for each request.
local function respond_to_each(text)
  local answered = {}
  return function(connection, input, number)
    local _, requests = input:gsub("\r\n\r\n", "")
    for _ = (answered[number] or 0) + 1, requests do connection:write(text) end
    answered[number] = requests
  end
end

local function fails(...)
  local response, kind, text = ...
  assert.is_nil(response)
  return kind, text
end

describe("HTTP client", function()
  it("returns the status, the body, and the headers with lower-case names", function()
    local fake <close> = fake_server.start(respond_to_each(
      "HTTP/1.1 404 Not Found\r\nX-Two: a\r\nx-two: b\r\nContent-Type: text/plain\r\nContent-Length: 4\r\n\r\ngone"))
    local c <close> = httpclient.open { port = fake.port }
    assert.same({ status = 404, headers = { ["x-two"] = "a, b", ["content-type"] = "text/plain",
      ["content-length"] = "4" }, body = "gone" }, c:request { target = "/x" })
  end)

  it("sends method, target, headers and body unchanged", function()
    local seen
    local fake <close> = fake_server.start(function(connection, input)
      seen = input
      if input:find("payload", 1, true) then connection:write(RESPONSE) end
    end)
    local c <close> = httpclient.open { port = fake.port }
    assert(c:request { method = "PUT", target = "/kv/a%2Fb?x=1", headers = { ["X-Seq"] = "7" }, body = "payload" })
    assert.matches("^PUT /kv/a%%2Fb%?x=1 HTTP/1%.1\r\n", seen)
    assert.matches(("\r\nHost: 127.0.0.1:%d\r\n"):format(fake.port), seen)
    assert.matches("\r\nX%-Seq: 7\r\n", seen)
    assert.matches("\r\nContent%-Length: 7\r\n.*\r\n\r\npayload$", seen)
  end)

  it("reuses its connection for many requests", function()
    local fake <close> = fake_server.start(respond_to_each(RESPONSE))
    local c <close> = httpclient.open { port = fake.port }
    for _ = 1, 10 do assert.equal("ok", c:request({ target = "/" }).body) end
    assert.equal(1, #fake.connections)
  end)

  it("pipelines requests and assigns each response to its request", function()
    local fake <close> = fake_server.start(function(connection, input)
      local _, requests = input:gsub("\r\n\r\n", "")
      if requests < 3 then return end -- the client sends all three requests before the first response
      for name in input:gmatch("GET /(%a)") do
        connection:write("HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n" .. name)
      end
    end)
    local c <close> = httpclient.open { port = fake.port }
    local calls = { c:start { target = "/a" }, c:start { target = "/b" }, c:start { target = "/c" } }
    assert.equal("c", calls[3]:wait().body)
    assert.equal("a", calls[1]:wait().body)
    assert.equal("b", calls[2]:wait().body)
  end)

  it("reports that requests after a response with Connection: close were not handled", function()
    local fake <close> = fake_server.start(function(connection)
      connection:write("HTTP/1.1 413 Too Large\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")
    end)
    local c <close> = httpclient.open { port = fake.port }
    local first <const>, second <const> = c:start { target = "/a" }, c:start { target = "/b" }
    assert.equal(413, first:wait().status)
    local kind <const>, text = fails(second:wait())
    assert.same({ "connect", "the server closed the connection after an earlier request" }, { kind, text })
  end)

  it("refuses more than 64 requests in flight, and continues to work", function()
    local fake <close> = fake_server.start(respond_to_each(RESPONSE))
    local c <close> = httpclient.open { port = fake.port }
    local calls = {}
    for i = 1, 64 do calls[i] = c:start { target = "/" } end
    assert.equal("overloaded", fails(c:request { target = "/" }))
    for i = 1, 64 do assert.equal(200, calls[i]:wait().status) end
    assert.equal(200, c:request({ target = "/" }).status)
  end)

  it("reads a response that arrives byte by byte", function()
    local text <const> = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n4\r\ndefg\r\n0\r\n\r\n"
    local fake <close> = fake_server.start(function(connection)
      task.spawn(function()
        for i = 1, #text do
          connection:write(text:sub(i, i))
          task.yield()
        end
      end)
    end)
    local c <close> = httpclient.open { port = fake.port }
    assert.equal("abcdefg", c:request({ target = "/" }).body)
  end)

  it("ignores 1xx responses", function()
    local fake <close> = fake_server.start(respond_to_each(
      "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: x\r\n\r\n" .. RESPONSE))
    local c <close> = httpclient.open { port = fake.port }
    assert.equal("ok", c:request({ target = "/" }).body)
    assert.equal("ok", c:request({ target = "/" }).body)
  end)

  it("expects no body in the response to HEAD, even for pipelined requests", function()
    local fake <close> = fake_server.start(function(connection, input)
      if not input:find("/3", 1, true) then return end
      connection:write(RESPONSE .. "HTTP/1.1 200 OK\r\nContent-Length: 500\r\n\r\n" .. RESPONSE)
    end)
    local c <close> = httpclient.open { port = fake.port }
    local first, head = c:start { target = "/1" }, c:start { method = "HEAD", target = "/2" }
    local last = c:start { target = "/3" }
    assert.equal("ok", first:wait().body)
    local response = head:wait()
    assert.equal("", response.body)
    assert.equal("500", response.headers["content-length"])
    assert.equal("ok", last:wait().body)
  end)

  it("reads a body without a length until the connection ends", function()
    local fake <close> = fake_server.start(function(connection)
      connection:write("HTTP/1.1 200 OK\r\n\r\nall of it")
      connection:shutdown()
    end)
    local c <close> = httpclient.open { port = fake.port }
    assert.equal("all of it", c:request({ target = "/" }).body)
  end)

  it("reconnects after the server closed an idle connection", function()
    local fake <close> = fake_server.start(function(connection)
      connection:write(RESPONSE)
      connection:shutdown()
    end)
    local c <close> = httpclient.open { port = fake.port }
    for _ = 1, 3 do assert.equal("ok", c:request({ target = "/" }).body) end
    assert.equal(3, #fake.connections)
  end)

  it("sends the next request on a new connection after a response with Connection: close", function()
    local fake <close> = fake_server.start(respond_to_each("HTTP/1.1 200 OK\r\nConnection: close\r\n" ..
      "Content-Length: 2\r\n\r\nok"))
    local c <close> = httpclient.open { port = fake.port }
    assert.equal("ok", c:request({ target = "/" }).body)
    assert.equal("ok", c:request({ target = "/" }).body)
    assert.equal(2, #fake.connections)
  end)

  it("fails unanswered requests with the error `closed` when the server closes the connection", function()
    local fake <close> = fake_server.start(function(connection) connection:close() end)
    local c <close> = httpclient.open { port = fake.port }
    local first, second = c:start { target = "/1" }, c:start { target = "/2" }
    assert.equal("closed", fails(first:wait()))
    assert.equal("closed", fails(second:wait()))
  end)

  it("fails with the error `closed` when a response is incomplete", function()
    local fake <close> = fake_server.start(function(connection)
      connection:write("HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhalf")
      connection:shutdown()
    end)
    local c <close> = httpclient.open { port = fake.port }
    assert.equal("closed", fails(c:request { target = "/" }))
  end)

  it("fails with the error `closed` and an error message when the response is not HTTP", function()
    local fake <close> = fake_server.start(respond_to_each("SSH-2.0-OpenSSH_9.2\r\n"))
    local c <close> = httpclient.open { port = fake.port }
    local kind, text = fails(c:request { target = "/" })
    assert.equal("closed", kind)
    assert.matches("^the response is invalid: ", text)
  end)

  it("fails with the error `closed` when the body is larger than max_body", function()
    local fake <close> = fake_server.start(respond_to_each("HTTP/1.1 200 OK\r\nContent-Length: 11\r\n\r\n12345678901"))
    local c <close> = httpclient.open { port = fake.port, max_body = 10 }
    assert.equal("closed", fails(c:request { target = "/" }))
    local roomy <close> = httpclient.open { port = fake.port, max_body = 11 }
    assert.equal("12345678901", roomy:request({ target = "/" }).body)
  end)

  it("fails a timed-out request with `timeout` and the requests behind it with `closed`, and then recovers", function()
    local _ <close> = virtual_time.start()
    local silent = true
    local each = respond_to_each(RESPONSE)
    local fake <close> = fake_server.start(function(...)
      if not silent then each(...) end
    end)
    local c <close> = httpclient.open { port = fake.port }
    local elapsed_ms <const> = virtual_time.stopwatch()
    local first, second = c:start { target = "/1", timeout_ms = 60 }, c:start { target = "/2", timeout_ms = 5000 }
    assert.equal("closed", fails(second:wait()))
    assert.equal("timeout", fails(first:wait()))
    assert.equal(60, elapsed_ms())
    silent = false
    assert.equal("ok", c:request({ target = "/3" }).body)
  end)

  it("accepts a response that arrived in time but is read after the deadline", function()
    local peer
    local fake <close> = fake_server.start(function(connection)
      if not peer then connection:write(RESPONSE) end
      peer = connection
    end)
    local c <close> = httpclient.open { port = fake.port }
    assert(c:request { target = "/" })
    local request <const> = c:start { target = "/", timeout_ms = 40 }
    peer:write(RESPONSE) -- the loop does not run between the start of the request and its deadline
    uv.sleep(80) -- a timer of libuv must be overdue; a longer pause does no harm
    assert.equal("ok", assert(request:wait()).body)
  end)

  it("fails with the error `connect` when the port is closed or the name does not exist", function()
    local c <close> = httpclient.open { port = closed_port.PORT }
    local kind, text = fails(c:request { target = "/" })
    assert.same({ "connect", "connection refused" }, { kind, text })
    -- A name with an empty label fails without a question to a name server.
    local nowhere <close> = httpclient.open { host = "no-such-host..invalid", port = closed_port.PORT }
    assert.equal("connect", fails(nowhere:request { target = "/" }))
  end)

  it("tries all addresses of a host name", function()
    local fake <close> = fake_server.start(respond_to_each(RESPONSE))
    -- localhost can also resolve to ::1, where the port is closed.
    local c <close> = httpclient.open { host = "localhost", port = fake.port }
    assert.equal("ok", c:request({ target = "/" }).body)
  end)

  it("fails the requests in flight when it is closed, and refuses new requests", function()
    local fake <close> = fake_server.start(function() end)
    local c = httpclient.open { port = fake.port }
    local call = c:start { target = "/" }
    c:close()
    assert.equal("closed", fails(call:wait()))
    assert.error_matches(function() c:request { target = "/" } end, "the client is closed")
  end)

  it("closes its connection after an unexpected response", function()
    local fake <close> = fake_server.start(function(connection, _, number)
      connection:write(number == 1 and RESPONSE .. RESPONSE or RESPONSE:gsub("ok$", "no"))
    end)
    local c <close> = httpclient.open { port = fake.port }
    assert.equal("ok", c:request({ target = "/1" }).body)
    assert.equal("no", c:request({ target = "/2" }).body)
    assert.equal(2, #fake.connections)
  end)

  it("refuses header lines that would split the request", function()
    local c <close> = httpclient.open { port = closed_port.PORT }
    assert.error_matches(function() c:request { target = "/", headers = { a = "b\r\nEvil: 1" } } end, "CR, LF")
    assert.error_matches(function() c:request { target = "/", headers = { ["a\nb"] = "c" } } end, "CR, LF")
  end)

  it("returns the response if the server refuses an incomplete upload", function()
    local node <close> = assert(server.start { listen = "127.0.0.1:0", max_body_bytes = 1000 })
    local c <close> = httpclient.open { port = node:port() }
    for _ = 1, 5 do
      assert.equal(413, c:request({ method = "PUT", target = "/kv/big", body = ("x"):rep(6000000) }).status)
    end
    assert.equal(200, c:request({ target = "/healthz" }).status)
  end)

  it("sends and receives large bodies", function()
    local node <close> = assert(server.start { listen = "127.0.0.1:0", max_value_bytes = 4194304 })
    local c <close> = httpclient.open { port = node:port() }
    local value = ("0123456789abcdef"):rep(262144)
    local octets <const> = "application/octet-stream"
    assert.equal(200, c:request({ method = "PUT", target = "/kv/big", body = value,
      headers = { ["Content-Type"] = octets } }).status)
    assert.is_true(c:request({ target = "/kv/big", headers = { Accept = octets } }).body == value)
  end)
end)
