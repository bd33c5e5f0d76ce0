-- Tries the guards of a connection (src/manual/reference/capacity.md) with the honest clients that come closest
-- to them.
local frames = require "spec.support.h2_frames"
local h2 = require "spec.support.h2_client"
local hpack = require "native.hpack"
local http = require "native.http"

local open <const>, many <const>, get <const>, put <const> = h2.open, h2.many, h2.get, h2.put
local replies_with <const> = h2.replies_with
local data <const>, reset <const>, window <const> = frames.data, frames.reset, frames.window
local KIB <const>, MIB <const> = 1 << 10, 1 << 20
local FRAME <const> = ("x"):rep(16 * KIB)

local function setting(id, value) return frames.frame(frames.SETTINGS, 0, 0, (">I2I4"):pack(id, value)) end
local function stream_windows(bytes) return setting(4, bytes) end

-- Sends `make(id)` for further streams, in reads of 100, and returns whether the connection was ever throttled.
local function is_throttled_by(c, count, make)
  local was_throttled = false
  for _ = 1, count // 100 do
    local base <const> = c.last_id or 0
    c.last_id = base + 200
    was_throttled = c:send(many(100, function(id) return make(base + id) end)).connection:throttled() or was_throttled
  end
  return was_throttled
end

local function cancelled(id) return get(id) .. reset(id) end

describe("the guard against floods", function()
  it("spares the cancellations that have piled up in a pause", function()
    local c <close> = open():at(6000)
    assert.is_false(is_throttled_by(c, 12000, cancelled))
  end)

  it("spares a busy client that cancels eight times as many calls as it has completed", function()
    local c <close> = open { handle = replies_with(1) }
    assert.is_false(is_throttled_by(c, 1000, get))
    assert.is_false(is_throttled_by(c, 8000, cancelled))
  end)

  it("spares a client whose backlog exceeds its share of the requests", function()
    local shared <const> = http.shared(MIB)
    shared:requests(49152, 64)
    local c <close> = open { shared = shared }:at(2000):send(window(0, MIB))
    assert.is_false(is_throttled_by(c, 4000, get))
    assert.matches("^429 ", c.ended[7999])
  end)

  it("spares cancelled writes, which are slow to read in a throttled connection", function()
    local c <close>, value <const> = open(), ("x"):rep(125)
    assert.is_false(is_throttled_by(c, 6000, function(id) return put(id) .. data(id, value, true) .. reset(id) end))
  end)

  it("spares a client that closes all its watches, and then their successors", function()
    local c <close> = open():send(many(2048, get)):at(1000):send(many(2048, reset))
    c.last_id = 4096
    assert.is_false(is_throttled_by(c, 2000, cancelled))
  end)

  it("sends a client that stays throttled to a new connection, and refuses nothing", function()
    local c <close> = open()
    for ms = 0, 1000, 500 do
      assert.is_nil(c.goaway)
      assert.is_true(is_throttled_by(c:at(ms), 2100, cancelled))
    end
    assert.truthy(c:at(9000):send(get(99999)).requests["/99999"])
    assert.same({ h2.FIRST_GOAWAY, false }, { c.goaway, c.connection:throttled() })
    c.connection:drain()
    assert.equal("last 99999, error 0", c:read():at(9500).goaway)
  end)
end)

describe("the minimum speed of requests", function()
  it("spares bodies that share a slow link", function()
    local c <close> = open():send(many(10, function(id) return put(id, 2 * #FRAME) end))
    for i = 0, 19 do c:at(900 * i):send(data(i % 10 * 2 + 1, FRAME, i >= 10)) end
    assert.same({ {}, 10 }, { c.ended, c.connection:inflight() })
  end)

  it("gives a body that is stuck in a busy connection only one more idle timeout", function()
    local c <close> = open():send(put(1, 2) .. put(3, 2 * MIB))
    for second = 0, 64 do c:at(1000 * second):send(data(3, FRAME)) end
    assert.same({}, c.ended)
    assert.matches("^408 ", c:at(65000).ended[1])
  end)

  it("spares a body of HTTP/1.1 that has waited in the socket while the node paused", function()
    local c <close> = open { hello = "PUT /a HTTP/1.1\r\nHost: a\r\nContent-Length: 32768\r\n\r\n" }
    c.connection:feed(FRAME, 15000)
    assert.truthy(c:at(15000):send(FRAME).requests["/a"])
  end)

  it("spares a head that the node does not read, because its responses fill the link", function()
    local c <close> = open { handle = function(_, exchange) exchange:reply(200, nil, "", FRAME:rep(10)) end }
    c.connection:feed(stream_windows(MIB) .. window(0, 8 * MIB) .. get(1))
    c.connection:resume()
    c.connection:feed(many(20, function(id) return get(id + 2) end) .. get(99):sub(1, -2))
    assert.is_false(c.connection:wants_input())
    assert.truthy(c:at(6000):send(get(99):sub(-1)).ended[99])
  end)
end)

describe("the minimum speed of responses", function()
  it("spares streams that share a slow link, while further ones wait for their memory", function()
    local c <close> = open { shared = http.shared(8 * MIB), handle = replies_with(128 * KIB) }
    c:send(window(0, 1 << 30) .. many(40, get))
    for i = 0, 19 do c:at(900 * i):send(window(i % 10 * 2 + 1, #FRAME)) end
    assert.same({}, c.resets)
    assert.is_nil(c.bodies[79])
  end)

  it("spares a stream whose turn comes only after the idle timeout", function()
    local c <close> = open { handle = replies_with(#FRAME) }:send(many(80, get))
    for second = 1, 77 do c:at(1000 * second):send(window(0, #FRAME)) end
    assert.same({ {}, #FRAME }, { c.resets, #c.ended[159] })
  end)
end)

describe("the streams of a connection", function()
  it("take turns, so a small response waits for one frame of each large one", function()
    local c <close> = open():send(stream_windows(MIB) .. many(4, get))
    for id = 1, 5, 2 do c.exchanges["/" .. id]:reply(200, nil, "", ("x"):rep(MIB)) end
    c:read().exchanges["/7"]:reply(200, nil, "", "small")
    assert.same({ [7] = "small" }, c:send(window(0, 4 * #FRAME)).ended)
  end)

  it("tell a client of gRPC that a response was given up, if no part of it was sent", function()
    local c <close>, fields <const> = open(), {}
    c:send(setting(1, 0) .. frames.head(1, "POST /1", { "content-type", "application/grpc" }) .. data(1, "", true))
    c.exchanges["/1"]:stream(200, "text/plain", "", { next = function() return "", "failed" end })
    c.connection:resume()
    frames.split(c.connection:output(), function(kind, _, _, payload)
      assert.equal(frames.HEADERS, kind)
      hpack.decode(payload, fields)
    end)
    assert.equal("14", fields["grpc-status"])
  end)
end)
