-- Tests the server side of a connection in HTTP/2, frame by frame and in virtual time. The heads of responses, and
-- gRPC, are in spec/httpapi/etcd/grpc_spec.lua.
local frames = require "spec.support.h2_frames"
local h2 = require "spec.support.h2_client"
local http = require "native.http"

local head <const>, data <const> = frames.head, frames.data
local open <const>, many <const>, get <const>, put <const> = h2.open, h2.many, h2.get, h2.put
local replies_with <const> = h2.replies_with
local KIB <const>, MIB <const> = 1 << 10, 1 << 20
local WINDOW <const>, DEFAULT_WINDOW <const>, STREAMS_MAX <const> = 16 * KIB, 65535, 2048
local REQUEST_TIMEOUT_MS <const>, IDLE_TIMEOUT_MS <const> = 5000, 60000
local NO_ERROR <const>, INTERNAL_ERROR <const>, REFUSED_STREAM <const> = 0, 2, 7

describe("a connection in HTTP/2", function()
  it("handles reads and writes at the same time, and responds in any order", function()
    local c <close> = open { hello = "" }
    for byte in (frames.HELLO .. put(1) .. data(1, "a") .. get(3) .. data(1, "b", true)):gmatch "." do c:send(byte) end
    assert.equal("ab", c.requests["/1"].body)
    c.exchanges["/3"]:reply(200, nil, "", "three")
    assert.same({ [3] = "three" }, c:read().ended)
    c.exchanges["/1"]:reply(200, nil, "", "one")
    assert.equal("one", c:read().ended[1])
  end)

  it("fails without handling a request if any byte of the preface after its first line is wrong", function()
    for at = #"PRI * HTTP/2.0" + 1, #"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" do
      local c <close> = open { hello = "" }
      c:send(frames.HELLO:sub(1, at - 1) .. "x" .. frames.HELLO:sub(at + 1) .. get(1))
      assert.same({}, c.requests)
      assert.is_true(c.connection:failed(), at)
    end
  end)

  it("refuses a head that HTTP/1.1 would read differently, or that is too large, and stays open", function()
    local c <close>, fields <const> = open(), {}
    for i = 1, 2 * 102 do fields[i] = "a" end
    for i, case in ipairs {
      { "GET /a b" }, { "GET /a\r\nb" }, { "GET a" }, { "GET " }, { "G:T /" }, { "GET /", { "a", "b\r\nc: d" } },
      { "GET /", { "a", "\0" } }, { "GET /", { "a: b", "c" } }, { "GET /", { "A", "b" } }, { "GET /", { "", "b" } },
      { "GET /", { ":path", "/" } }, { "GET /", { ":authority", "a/b" } }, { "GET /", { "connection", "close" } },
      { "PUT /", { "transfer-encoding", "chunked" } }, { "PUT /", { "content-length", 1, "content-length", 1 } },
      { "GET /", { "content-length", 1 } }, { "GET /", { "grpc-timeout", "1" } }, { "PUT /", { "expect", "a" }, 417 },
      { "GET /", { "a", ("b"):rep(32 * KIB) }, 431 }, { "GET /", fields, 431 },
    } do
      assert.matches("^" .. (case[3] or 400), c:send(head(2 * i - 1, case[1], case[2])).ended[2 * i - 1])
    end
    assert.same({}, c.requests)
    assert.truthy(c:send(get(99)).requests["/99"])
  end)

  it("refuses a body that is too long, and resets its stream if the client goes on", function()
    local c <close> = open { max_body = 3 }
    c:send(put(1, 4) .. put(3) .. data(3, "1234", true) .. put(5, 1) .. data(5, "12", true))
    assert.matches("^413 the body of 4 bytes", c.ended[1])
    assert.matches("^413 the body of at least 4 bytes", c.ended[3])
    assert.matches("^400 ", c.ended[5])
    assert.same({}, c.resets)
    assert.same({ NO_ERROR }, c:at(2000).resets)
  end)

  it("drops the bodies that were on their way when it reset their streams, and stays open", function()
    local c <close> = open { max_body = 3 }
    c:send(frames.window(0, MIB) .. many(STREAMS_MAX, function(id) return put(id, 4) end))
    assert.equal(NO_ERROR, c:at(2000).resets[2 * STREAMS_MAX - 1])
    assert.is_nil(c:send(many(STREAMS_MAX, function(id) return data(id, "1234", true) end)).goaway)
    assert.truthy(c:send(get(9999)).requests["/9999"])
  end)

  it("takes 2,048 streams at once", function()
    local c <close> = open { hello = frames.PREFACE }
    assert.same({ [2 * STREAMS_MAX + 1] = REFUSED_STREAM }, c:send(many(STREAMS_MAX + 1, get)).resets)
    assert.equal(STREAMS_MAX, c.connection:inflight())
  end)

  it("counts a request against its address until the handler replies, even after a reset", function()
    local shared <const> = http.shared(MIB)
    shared:requests(49152, 63)
    local c <close> = open { shared = shared }
    c:send(get(1)):send(frames.reset(1)):send(get(3))
    assert.is_false(c.exchanges["/1"]:alive())
    assert.matches("^429 ", c.ended[3])
    c.exchanges["/1"]:reply(200)
    assert.truthy(c:send(get(5)).requests["/5"])
    assert.is_nil(c.ended[1])
  end)

  it("does not handle a request whose reset has already arrived", function()
    local c <close> = open()
    assert.same({}, c:send(many(3000, function(id) return get(id) .. frames.reset(id) end)).requests)
    assert.truthy(c:send(get(9999)).requests["/9999"])
  end)

  it("is throttled for a second after a flood of resets or of useless frames", function()
    local function reset(id) return get(id) .. frames.reset(id) end
    local function useless() return frames.window(0, 1) end
    for _, case in ipairs { { reset, 2048, false }, { reset, 2049, true }, { useless, 8000, false },
      { useless, 8200, true } } do
      local c <close> = open():send(many(case[2], case[1]))
      assert.equal(case[3], c:at(999).connection:throttled())
      assert.is_false(c:at(1000).connection:throttled())
    end
  end)

  it("counts a reset after the response, unless it reports no error", function()
    local function finish(id) return frames.frame(frames.RESET, 0, id, (">I4"):pack(NO_ERROR)) end
    for _, reset in ipairs { frames.reset, finish } do
      local c <close> = open { handle = function(_, exchange) exchange:reply(200, "text/plain", "", "done") end }
      assert.equal("done", c:send(many(2048, get)):send(get(4097)).ended[4097])
      assert.equal(reset ~= finish, c:send(many(2049, reset)).connection:throttled())
    end
  end)

  it("stays throttled while the flood goes on at the speed that it is read", function()
    local function useless() return frames.window(0, 1) end
    local c <close> = open():send(many(8200, useless))
    c:at(900):send(many(1000, useless))
    assert.is_true(c:at(1899).connection:throttled())
    assert.is_false(c:at(1900).connection:throttled())
  end)

  it("is throttled after a flood of requests that exceed its quota", function()
    local c <close> = open { handle = function(_, exchange) exchange:reply(429) end }
    assert.is_false(c:send(many(2048, get)):send(get(4097)).connection:throttled())
    assert.is_true(c:send(get(4099)).connection:throttled())
  end)

  -- The reset of a closed stream costs nine times as much.
  it("saves up the resets of at most a minute", function()
    local c <close> = open():send(get(1)):at(3600000):send(frames.reset(1))
    assert.is_false(c:send(frames.reset(1):rep(60 * 2048 // 9)).connection:throttled())
    assert.is_true(c:send(frames.reset(1)).connection:throttled())
  end)

  it("resets only the stream whose response fails", function()
    local c <close> = open():send(get(1) .. get(3))
    c.exchanges["/1"]:stream(200, "text/plain", "", { next = function() return "", "failed" end })
    c.exchanges["/3"]:stream(200, "text/plain", "", { next = function() return "all", "last" end })
    assert.same({ { INTERNAL_ERROR }, { [3] = "all" } }, { c:read().resets, c.ended })
  end)

  it("gives a body, and a head, the request timeout", function()
    local c <close> = open():send(put(1, 2) .. data(1, "a"))
    assert.same({}, c:at(REQUEST_TIMEOUT_MS - 1).ended)
    assert.matches("^408 ", c:at(REQUEST_TIMEOUT_MS).ended[1])
    assert.is_true(c:send(get(3):sub(1, -2)):at(2 * REQUEST_TIMEOUT_MS).connection:failed())
  end)

  it("answers a ping, and says GOAWAY after the idle timeout", function()
    local c <close> = open():at(1000)
    assert.equal("12345678", c:send(frames.frame(frames.PING, 0, 0, "12345678")).pong)
    assert.is_nil(c:at(IDLE_TIMEOUT_MS).goaway)
    assert.equal(h2.FIRST_GOAWAY, c:at(IDLE_TIMEOUT_MS + 1000).goaway)
    assert.equal(h2.FIRST_GOAWAY, c:at(IDLE_TIMEOUT_MS + 1499).goaway)
    assert.equal("last 0, error 0", c:at(IDLE_TIMEOUT_MS + 1500).goaway)
    assert.is_true(c.connection:finished())
  end)

  describe("with a bandwidth probe of Go's client", function()
    local PROBE <const> = "\2\4\16\16\9\14\7\7"
    local function ping(payload) return frames.frame(frames.PING, 0, 0, payload) end

    it("answers after 100 ms while the responses are small", function()
      local c <close> = open():send(ping(PROBE) .. get(1))
      c.exchanges["/1"]:reply(200, nil, "", "small")
      assert.equal("small", c:read().ended[1])
      assert.is_nil(c:at(99).pong)
      assert.equal(PROBE, c:at(100).pong)
    end)

    it("answers at once if a large response comes before or after it, so that the window grows", function()
      for _, is_early in ipairs { true, false } do
        local c <close> = open():send(get(1))
        if is_early then c:send(ping(PROBE)) end
        c.exchanges["/1"]:reply(200, nil, "", ("x"):rep(32 * KIB))
        c:read()
        if not is_early then c:send(ping(PROBE)) end
        assert.equal(PROBE, c.pong)
      end
    end)

    it("answers a keepalive at once, and behind the probe", function()
      local c <close> = open():send(ping(PROBE))
      assert.same({ PROBE, "12345678" }, c:send(ping "12345678").pongs)
      assert.equal(2, #c:at(100).pongs)
    end)
  end)

  it("does not say CANCEL, after which clients repeat a call, when the input ends", function()
    local c <close> = open():send(put(1))
    c.connection:finish()
    assert.same({ INTERNAL_ERROR }, c:read().resets)
  end)

  it("finishes the streams that cross its first GOAWAY, and handles none after the last one", function()
    local c <close> = open()
    c.connection:drain()
    assert.same({ h2.FIRST_GOAWAY, frames.PING }, { c:read().goaway, c.last_kind })
    c.connection:feed(put(1) .. frames.frame(frames.PING, 1, 0, c.ping))
    assert.equal("last 1, error 0", c:send(get(3) .. data(1, "a", true)).goaway)
    assert.is_nil(c.requests["/3"])
    assert.is_false(c.connection:finished())
    c.exchanges["/1"]:reply(200, nil, "", "done")
    assert.same({ "done" }, c:read().ended)
    assert.is_true(c.connection:finished())
  end)

  it("closes after a protocol error, and after the 503 for too many connections", function()
    local wrong <close> = open():send(get(2))
    local refused <close> = open { members_only = true }:send(get(1))
    assert.equal("last 0, error 1", wrong.goaway)
    assert.matches("^503 the node has too many connections", refused.ended[1])
    assert.is_true(wrong.connection:finished() and refused.connection:finished())
  end)
end)

describe("the memory of HTTP/2", function()
  it("is granted for a whole body, even before the client knows the size of the first window", function()
    local c <close> = open { hello = frames.PREFACE }
    assert.is_true(WINDOW + c:send(put(1, 100 * KIB)):send(frames.ACK).credit[1] >= 100 * KIB)
    assert.equal(100 * KIB, #c:send(data(1, ("x"):rep(100 * KIB), true)).requests["/1"].body)
  end)

  it("is granted for the next body when a connection has less than a quarter of it", function()
    local shared <const> = http.shared(MIB)
    local c <close> = open { shared = shared }:send(put(1, 300 * KIB) .. put(3, 300 * KIB))
    assert.is_nil(c.credit[3])
    assert.truthy(c:send(frames.reset(1)).credit[3])
    c:send(frames.reset(3))
    assert.equal(0, shared:used())
  end)

  it("keeps the bodies of unanswered writes only while they take less than an eighth of it", function()
    local shared <const>, body <const> = http.shared(MIB), ("x"):rep(100 * KIB)
    local c <close> = open { shared = shared }
    for id = 1, 9, 2 do
      c:send(put(id, #body)):send(data(id, body, true))
      assert.truthy(c.requests["/" .. id])
      assert.is_near(#body, shared:used(), 20 * KIB)
    end
    c.exchanges["/1"]:reply(200, nil, "", "")
    c:read()
    assert.is_true(shared:used() < 20 * KIB)
  end)

  it("does not keep the body of a write whose response comes in pieces", function()
    local shared <const>, body <const> = http.shared(16 * MIB), ("x"):rep(100 * KIB)
    local c <close> = open { shared = shared }
    c:send(put(1, #body)):send(data(1, body, true))
    c.exchanges["/1"]:stream(200, "a/b", "", { next = function() return "", "later" end, finish = function() end })
    c:read()
    assert.is_true(shared:used() < 20 * KIB)
  end)

  it("keeps a body beside other uploads only while the largest one would still fit into half of it", function()
    for max_body, kept_bytes in pairs { [200 * KIB] = 50 * KIB, [300 * KIB] = 0 } do
      local shared <const>, body <const> = http.shared(MIB), ("x"):rep(50 * KIB)
      local _ <close> = open { shared = shared }:send(put(1, 200 * KIB))
      local c <close> = open { shared = shared, max_body = max_body }:send(put(1, #body)):send(data(1, body, true))
      assert.truthy(c.requests["/1"])
      assert.is_near(200 * KIB + kept_bytes, shared:used(), 20 * KIB)
    end
  end)

  it("keeps only the used part of the grant for a body of unknown length", function()
    local shared <const> = http.shared(128 * MIB)
    local c <close> = open { shared = shared, max_body = 8 * MIB }:send(put(1) .. data(1, ("x"):rep(WINDOW)))
    assert.is_true(shared:used() >= MIB)
    assert.truthy(c:send(data(1, "x", true)).requests["/1"])
    assert.is_near(2 * WINDOW, shared:used(), WINDOW)
  end)

  it("is granted for a body that needs all of it", function()
    local shared <const> = http.shared(MIB)
    local c <close> = open { shared = shared }:send(put(1, MIB) .. put(3, MIB) .. data(3, ("x"):rep(WINDOW)))
    assert.truthy(c:send(frames.reset(1)).credit[3])
  end)

  it("does not stay filled with the beginnings of bodies that wait for it", function()
    local c <close> = open { shared = http.shared(MIB) }
    c:send(many(40, function(id) return put(id, 500 * KIB) .. data(id, ("x"):rep(WINDOW)) end)):send(frames.reset(1))
    assert.is_nil(c.credit[3])
    assert.truthy(c:at(REQUEST_TIMEOUT_MS).credit[3])
    assert.matches("^503 the node has no memory", c.ended[5])
  end)

  it("includes an incomplete head", function()
    local shared <const>, bytes <const> = http.shared(MIB), head(1, "GET /", { "a", ("b"):rep(30 * KIB), "c", "d" })
    local _ <close> = open { shared = shared }:send(bytes:sub(1, 20)):send(bytes:sub(21, -2))
    assert.is_true(shared:used() > 20 * KIB)
  end)

  it("is bounded for 1,000 streams that never read, which are reset while others wait", function()
    local shared <const> = http.shared(8 * MIB)
    local c <close> = open { shared = shared, handle = replies_with(128 * KIB) }
    c:send(frames.window(0, 1 << 30) .. many(1000, get))
    assert.is_true(shared:used() < 4 * MIB)
    assert.same({}, c:at(REQUEST_TIMEOUT_MS - 1).resets)
    assert.equal(INTERNAL_ERROR, c:at(REQUEST_TIMEOUT_MS).resets[1])
    assert.is_true(shared:used() < 4 * MIB)
    c:send(many(1000, frames.reset))
    assert.equal(0, shared:used())
  end)

  it("holds only the rest of responses that are a little larger than their windows", function()
    local shared <const> = http.shared(64 * MIB)
    local c <close> = open { shared = shared, handle = replies_with(DEFAULT_WINDOW + 100) }
    c:send(frames.window(0, 1 << 30) .. many(50, get))
    assert.equal(DEFAULT_WINDOW, #c.bodies[99])
    assert.is_true(shared:used() < MIB)
  end)

  it("keeps an unread response for the idle timeout, and serves other streams meanwhile", function()
    local c <close> = open { handle = replies_with(100 * KIB) }
    c:send(frames.window(0, MIB) .. get(1) .. get(3) .. frames.window(3, MIB))
    assert.same({ DEFAULT_WINDOW, 100 * KIB }, { #c.bodies[1], #c.ended[3] })
    assert.same({}, c:at(IDLE_TIMEOUT_MS - 1).resets)
    assert.same({ INTERNAL_ERROR }, c:at(IDLE_TIMEOUT_MS + 1000).resets)
  end)

  it("is taken from a client that opens either window too slowly while another one waits", function()
    for _, case in ipairs { { 0, 1, INTERNAL_ERROR }, { 1, 1, INTERNAL_ERROR }, { 0, 20000 }, { 1, 20000 } } do
      local shared <const>, id <const> = http.shared(MIB), case[1]
      local slow <close> = open { shared = shared, handle = replies_with(1524 * KIB) } -- 1 MiB delays nobody
      slow:send(get(1) .. frames.window(1 - id, MIB))
      local _ <close> = open { shared = shared, client = 1 }:send(put(1, 500 * KIB))
      for second = 1, 7 do slow:at(1000 * second):send(frames.window(id, case[2])) end
      assert.equal(case[3], slow.resets[1])
    end
  end)

  it("does not grow with the responses to reset streams, if the client does not read its socket", function()
    local c <close> = open { handle = function(_, exchange) exchange:reply(200, nil, "", ("x"):rep(200 * KIB)) end }
    c.connection:feed(get(1) .. frames.window(0, MIB) .. frames.window(1, MIB))
    c.connection:resume()
    for id = 3, 41, 2 do c.connection:feed(get(id) .. frames.reset(id - 2)) end
    assert.is_false(c.connection:wants_input())
    assert.is_true(c:read().connection:wants_input())
  end)
end)
