-- Tests the server side of one HTTP connection, in virtual time: calls of the handler, responses, deadlines and
-- closing.
local http = require "native.http"
local task = require "kvserver.task"

local PIPELINE_MAX <const> = 64
local OUTPUT_BYTES_MAX <const> = 4194304
local REQUEST_TIMEOUT_MS <const> = 5000
local IDLE_TIMEOUT_MS <const> = 60000

local function request(method, path, lines, body)
  local length = body and ("Content-Length: %d\r\n"):format(#body) or ""
  return ("%s %s HTTP/1.1\r\nHost: h\r\n%s%s\r\n%s"):format(method, path, lines or "", length, body or "")
end

local function get(path, lines)
  return request("GET", path, lines)
end

local function put(path, body, lines)
  return request("PUT", path, lines, body or "")
end

--- Opens a connection whose handler only records each request. A spec sends the response later, with world.reply.
local function open(options)
  local world = { handled = {}, order = {}, requests = {} }
  options = options or {}
  options.handle = options.handle or function(message, exchange)
    world.handled[message.path] = exchange
    world.requests[message.path] = message
    world.order[#world.order + 1] = message.path
  end
  options.error_body = options.error_body or function(status, text)
    return ("<%d %s>"):format(status, text)
  end
  options.max_body = options.max_body or 1000
  options.request_timeout_ms = options.request_timeout_ms or REQUEST_TIMEOUT_MS
  options.idle_timeout_ms = IDLE_TIMEOUT_MS
  world.connection = http.connection(options)
  function world.reply(path, body, status)
    world.handled[path]:reply(status or 200, "text/plain", "", body or path)
  end
  return world.connection, world
end

--- Opens a connection whose handler answers each request immediately. The body of the response is the request's path.
local function open_echo(options)
  options = options or {}
  options.handle = function(message, exchange)
    exchange:reply(200, "text/plain", "", message.path)
  end
  return (open(options))
end

--- Parses the responses in `output`. Returns a list of "status body" strings and a list of the parser's events.
-- If `first_is_head` is true, the first response belongs to a HEAD request and has no body.
local function parse(output, first_is_head)
  local parser = http.parser { kind = "response" }
  local responses, events = {}, {}
  if first_is_head then parser:expect_head() end
  for _, event in ipairs(parser:feed(output)) do
    events[#events + 1] = event
    responses[#responses + 1] = event.type == "message" and (event.status .. " " .. event.body) or event.text
  end
  assert.is_false(parser:in_message(), "the last response is incomplete")
  return responses, events
end

local function header(event, name)
  for _, field in ipairs(event.headers) do
    if field.name == name then return field.value end
  end
end

describe("a connection", function()
  it("answers a request and stays open", function()
    local connection = open_echo()
    connection:feed(get "/a", 0)
    assert.are.equal("HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 2\r\n\r\n/a", connection:output())
    assert.are.equal("", connection:output())
    assert.is_false(connection:finished())
    connection:feed(get "/b", 0)
    assert.are.same({ "200 /b" }, (parse(connection:output())))
  end)

  it("calls the handler only when the request is complete", function()
    local connection, world = open()
    local bytes = put("/a", "hello")
    for i = 1, #bytes - 1 do
      connection:feed(bytes:sub(i, i), 0)
    end
    assert.are.same({}, world.order)
    connection:feed(bytes:sub(-1), 0)
    assert.are.equal("hello", world.requests["/a"].body)
  end)

  it("sends the responses to pipelined requests as one piece of output", function()
    local connection = open_echo()
    connection:feed(get "/a" .. get "/b" .. get "/c", 0)
    assert.are.same({ "200 /a", "200 /b", "200 /c" }, (parse(connection:output())))
  end)

  it("sends responses in the order of the requests, even if the handler completes them in another order", function()
    local connection, world = open()
    connection:feed(put "/1" .. put "/2" .. put "/3" .. put "/4", 0)
    world.reply "/3"
    world.reply "/2"
    assert.are.equal("", connection:output())
    world.reply "/1"
    assert.are.same({ "200 /1", "200 /2", "200 /3" }, (parse(connection:output())))
    world.reply "/4"
    assert.are.same({ "200 /4" }, (parse(connection:output())))
  end)

  it("notifies its owner of each large response, so that its memory counts while the client reads nothing", function()
    local connection, world = open()
    connection:feed(put "/1" .. put "/2" .. put "/3", 0)
    for count, path in ipairs { "/3", "/1", "/2" } do
      local before <const> = connection:readies()
      world.handled[path]:reply(200, "text/plain", "", ("x"):rep(100000))
      assert.is_true(connection:readies() > before, "response " .. count)
    end
  end)

  it("notifies its owner only once when asynchronous responses become ready to send", function()
    local connection, world = open()
    connection:feed(put "/1" .. put "/2" .. put "/3", 0)
    assert.are.equal(0, connection:readies())
    world.reply "/2" -- this response must wait for the response to /1
    assert.are.equal(0, connection:readies())
    world.reply "/1"
    assert.are.equal(1, connection:readies())
    world.reply "/3"
    assert.are.equal(1, connection:readies())
    connection:output()
    connection:feed(put "/4", 0)
    world.reply "/4"
    assert.are.equal(2, connection:readies())
  end)

  it("does not notify its owner of responses that the handler produces during a call of feed", function()
    local connection = open_echo()
    connection:feed(get "/a", 0)
    assert.are.equal(0, connection:readies())
  end)

  it("lets the owner send the output in pieces of any size", function()
    local connection = open_echo()
    connection:feed(get "/a" .. get "/b", 0)
    local pieces = {}
    repeat
      pieces[#pieces + 1] = connection:output(1)
      if #pieces == 3 then connection:feed(get "/c", 0) end
    until pieces[#pieces] == ""
    assert.are.same({ "200 /a", "200 /b", "200 /c" }, (parse(table.concat(pieces))))
  end)

  it("answers HEAD with a Content-Length but no body", function()
    local connection = open_echo()
    connection:feed(request("HEAD", "/abc") .. get "/d", 0)
    local responses, events = parse(connection:output(), true)
    assert.are.same({ "200 ", "200 /d" }, responses)
    assert.are.equal("4", header(events[1], "Content-Length"))
  end)

  it("sends no body with its own errors for HEAD", function()
    for bytes, status in pairs {
      [request("HEAD", "/a", "Host: again\r\n")] = 400, ["HEAD /\0"] = 400, ["\r\nHEAD / HTTP/1.1\rx"] = 400,
      [request("HEAD", "/a", "Content-Length: 1001\r\n")] = 413, [request("HEAD", "/a", "Expect: tea\r\n")] = 417,
      ["HEAD /" .. ("a"):rep(40000)] = 431, ["HEAD / HTTP/2.0\r\n"] = 505, ["HEAD /incomplete"] = 408,
    } do
      local connection = open_echo()
      connection:feed(bytes, 0)
      connection:tick(REQUEST_TIMEOUT_MS)
      assert.matches(("^HTTP/1.1 %d [^<]*Content%%-Length: [1-9][^<]*\r\n\r\n$"):format(status), connection:output())
    end
  end)

  it("sends a body with an error that follows a request with HEAD", function()
    local connection = open_echo()
    connection:feed(request("HEAD", "/a") .. "\0", 0)
    assert.matches("\r\n\r\n<400 line: ", connection:output())
  end)

  it("sends the header lines that the handler adds", function()
    local connection = open {
      handle = function(_, exchange)
        exchange:reply(307, nil, "Location: /b\r\nX-A: b\r\n", "")
      end,
    }
    connection:feed(get "/a", 0)
    assert.are.equal("HTTP/1.1 307 Temporary Redirect\r\nContent-Length: 0\r\nLocation: /b\r\nX-A: b\r\n\r\n",
      connection:output())
  end)
end)

describe("a connection with pipelined reads and writes", function()
  it("does not make writes wait for each other", function()
    local connection, world = open()
    connection:feed(put "/1" .. put "/2" .. put "/3", 0)
    assert.are.same({ "/1", "/2", "/3" }, world.order)
    assert.are.equal(3, connection:inflight())
  end)

  it("does not make reads wait for each other", function()
    local connection, world = open()
    connection:feed(get "/1" .. get "/2", 0)
    assert.are.same({ "/1", "/2" }, world.order)
  end)

  it("makes a read wait for earlier writes", function()
    local connection, world = open()
    connection:feed(put "/1" .. put "/2" .. get "/3" .. get "/4", 0)
    assert.are.same({ "/1", "/2" }, world.order)
    assert.is_false(connection:wants_input())
    world.reply "/2"
    connection:resume(0)
    assert.are.same({ "/1", "/2" }, world.order)
    world.reply "/1"
    connection:resume(0)
    assert.are.same({ "/1", "/2", "/3", "/4" }, world.order)
    assert.is_true(connection:wants_input())
  end)

  it("makes a write wait for earlier reads", function()
    local connection, world = open()
    connection:feed(get "/1" .. put "/2" .. put "/3", 0)
    assert.are.same({ "/1" }, world.order)
    world.reply "/1"
    connection:resume(0)
    assert.are.same({ "/1", "/2", "/3" }, world.order)
  end)

  it("buffers the bytes that arrive while a request waits", function()
    local connection, world = open()
    connection:feed(put "/1" .. get "/2" .. put("/3", "abc"):sub(1, -3), 0)
    connection:feed("bc" .. get "/4", 0)
    world.reply "/1"
    connection:resume(0)
    world.reply "/2"
    connection:resume(0)
    assert.are.equal("abc", world.requests["/3"].body)
    world.reply "/3"
    connection:resume(0)
    world.reply "/4"
    assert.are.same({ "200 /1", "200 /2", "200 /3", "200 /4" }, (parse(connection:output())))
  end)

  it("uses the option `classify` to decide whether a request is a read or a write", function()
    local connection, world = open {
      classify = function(message)
        return message.path == "/kv/mget" and "read" or "write"
      end,
    }
    connection:feed(request("POST", "/kv/mget") .. request("POST", "/kv/mget") .. get "/w", 0)
    assert.are.same({ "/kv/mget", "/kv/mget" }, world.order)
  end)
end)

describe("a connection under load", function()
  it("stops reading at 64 requests in flight, and continues when some of them are answered", function()
    local connection, world = open()
    local all = {}
    for i = 1, PIPELINE_MAX + 3 do
      all[i] = put("/" .. i)
    end
    connection:feed(table.concat(all, "", 1, PIPELINE_MAX - 1), 0)
    assert.is_true(connection:wants_input())
    connection:feed(table.concat(all, "", PIPELINE_MAX), 0)
    assert.are.equal(PIPELINE_MAX, #world.order)
    assert.is_false(connection:wants_input())
    world.reply "/1"
    world.reply "/2"
    connection:resume(0)
    assert.are.equal(PIPELINE_MAX + 2, #world.order)
    assert.is_false(connection:wants_input())
    world.reply "/3"
    connection:resume(0)
    assert.are.equal(PIPELINE_MAX + 3, #world.order)
    assert.are.equal(PIPELINE_MAX, connection:inflight())
    world.reply "/4"
    assert.is_true(connection:wants_input())
  end)

  it("stops reading when 63 finished responses wait for the response to the first request", function()
    local connection, world = open()
    for i = 1, PIPELINE_MAX do
      connection:feed(put("/" .. i), 0)
    end
    for i = 2, PIPELINE_MAX do
      world.reply("/" .. i)
    end
    assert.are.equal(1, connection:inflight())
    assert.is_false(connection:wants_input())
  end)

  it("stops reading while 4 MiB of responses are unsent", function()
    local body = ("x"):rep(1 << 20)
    local calls = 0
    local connection = open {
      handle = function(_, exchange)
        calls = calls + 1
        exchange:reply(200, "text/plain", "", body)
      end,
    }
    connection:feed(get("/a"):rep(6), 0)
    assert.are.equal(OUTPUT_BYTES_MAX // #body, calls)
    assert.is_false(connection:wants_input())
    assert.is_nil(connection:deadline())
    connection:output(#body // 2)
    connection:resume(0)
    assert.are.equal(5, calls)
    local rest = 0
    repeat
      local piece = connection:output()
      rest = rest + #piece
      connection:resume(0)
    until piece == ""
    assert.are.equal(6, calls)
    assert.is_true(connection:wants_input())
  end)

  it("counts a response that waits for an earlier response as unsent bytes", function()
    local connection, world = open()
    connection:feed(put "/1" .. put "/2" .. put "/3", 0)
    world.reply("/2", ("x"):rep(OUTPUT_BYTES_MAX))
    connection:feed(put "/4", 0)
    assert.are.same({ "/1", "/2", "/3" }, world.order)
    world.reply "/1"
    connection:output()
    connection:resume(0)
    assert.are.same({ "/1", "/2", "/3", "/4" }, world.order)
  end)
end)

describe("one call of feed or resume", function()
  it("handles at most 64 requests, even if they are answered immediately", function()
    local handled = 0
    local connection = open {
      handle = function(_, exchange)
        handled = handled + 1
        exchange:reply(200, "text/plain", "", "x")
      end,
    }
    connection:feed(get("/"):rep(2 * PIPELINE_MAX + 10), 0)
    assert.are.equal(PIPELINE_MAX, handled)
    assert.is_false(connection:wants_input())
    assert.is_true(connection:wants_resume())
    connection:resume(0)
    assert.are.equal(2 * PIPELINE_MAX, handled)
    connection:resume(0)
    assert.are.equal(2 * PIPELINE_MAX + 10, handled)
    assert.is_false(connection:wants_resume())
    assert.is_true(connection:wants_input())
  end)

  it("produces one large response or several small responses", function()
    for _, case in ipairs { { 70000, 1 }, { 1000, 8 } } do
      local size <const>, wanted <const> = table.unpack(case)
      local connection, world = open()
      local made = 0
      connection:feed(get "/first", 0)
      for i = 1, 8 do connection:feed(get("/" .. i), 0) end
      world.reply("/first", ("x"):rep(OUTPUT_BYTES_MAX))
      for i = 1, 8 do
        local exchange = world.handled["/" .. i]
        assert.is_true(exchange:wait_for_space(function()
          made = made + 1
          exchange:reply(200, "text/plain", "", ("x"):rep(size))
        end))
      end
      connection:output()
      connection:resume(0)
      assert.are.equal(wanted, made)
    end
  end)
end)

describe("a response that waits for space in the output buffer", function()
  local MIB <const> = ("x"):rep(1 << 20)

  --- Opens a connection whose responses contain `body`. world.ready(path) produces the response to a request as soon as
  -- there is space, and returns true if the response must wait. world.produced lists the paths of the responses so far.
  local function open_waiting(body)
    local connection, world = open()
    world.produced = {}
    function world.ready(path)
      local exchange = world.handled[path]
      local function answer()
        world.produced[#world.produced + 1] = path
        exchange:reply(200, "text/plain", "", body)
      end
      local waits = exchange:wait_for_space(answer)
      if not waits then answer() end
      return waits
    end
    return connection, world
  end

  local function feed(connection, count)
    for i = 1, count do connection:feed(get("/" .. i), 0) end
  end

  it("is produced only after some of the earlier output was sent", function()
    local connection, world = open_waiting(MIB)
    feed(connection, 8)
    local waits = {}
    for i = 1, 8 do waits[i] = world.ready("/" .. i) end
    assert.are.same({ false, false, false, false, true, true, true, true }, waits)
    assert.are.equal(4, connection:inflight())
    connection:resume(0)
    assert.are.equal(4, #world.produced)
    assert.is_false(connection:wants_resume())
    connection:output(#MIB)
    assert.is_true(connection:wants_resume())
    assert.are.equal(4, #world.produced)
    connection:resume(0)
    assert.are.same({ "/1", "/2", "/3", "/4", "/5" }, world.produced)
    assert.is_false(connection:wants_resume())
    local all = ""
    repeat
      local piece = connection:output()
      all = all .. piece
      connection:resume(0)
    until piece == ""
    assert.are.same({ "/1", "/2", "/3", "/4", "/5", "/6", "/7", "/8" }, world.produced)
    assert.are.equal(0, connection:inflight())
  end)

  it("is not produced while the output buffer is full, unless all other responses must wait for it #long", function()
    local large <const>, MANY <const> = MIB:rep(OUTPUT_BYTES_MAX // #MIB), 16
    local connection, world = open_waiting(large)
    feed(connection, MANY)
    for i = MANY, 2, -1 do world.ready("/" .. i) end
    assert.are.same({ "/" .. MANY }, world.produced)
    assert.is_false(world.ready("/1")) -- all other responses must wait for this response
    connection:resume(0)
    assert.are.same({ "/" .. MANY, "/1" }, world.produced)
    local count = 0
    repeat
      local piece = connection:output()
      count = count + select(2, piece:gsub("HTTP/1.1 200 OK", ""))
      assert.is_true(#piece < 2 * #large + 1000)
      connection:resume(0)
      task.yield() -- 64 MB in total: let other tasks run
    until piece == ""
    assert.are.equal(MANY, count)
  end)

  it("is produced before a response that becomes ready later", function()
    local connection, world = open_waiting(MIB)
    feed(connection, 6)
    for i = 1, 5 do world.ready("/" .. i) end
    connection:output()
    assert.is_true(world.ready("/6"))
    connection:resume(0)
    connection:resume(0)
    assert.are.same({ "/1", "/2", "/3", "/4", "/5", "/6" }, world.produced)
  end)

  it("delays later writes and the closing of the connection", function()
    local connection, world = open_waiting(MIB)
    feed(connection, 5)
    connection:feed(put "/w", 0)
    for i = 1, 5 do world.ready("/" .. i) end
    connection:finish(0)
    assert.are.equal(5, #world.order)
    connection:output()
    assert.is_false(connection:finished())
    assert.is_true(connection:wants_resume())
    connection:resume(0)
    assert.are.equal("/w", world.order[6])
    world.reply "/w"
    connection:output()
    assert.is_true(connection:finished())
  end)

  it("is still sent after a call of drain", function()
    local connection, world = open_waiting(MIB)
    feed(connection, 5)
    for i = 1, 5 do world.ready("/" .. i) end
    connection:drain()
    connection:output()
    assert.is_false(connection:finished())
    connection:resume(0)
    assert.matches("\r\nConnection: close\r\n", connection:output(), 1, true)
    assert.is_true(connection:finished())
  end)

  it("is discarded when the client disconnects, and its callback runs immediately", function()
    local connection, world = open_waiting(MIB)
    feed(connection, 7)
    for i = 1, 6 do world.ready("/" .. i) end
    connection:close()
    assert.are.same({ "/1", "/2", "/3", "/4", "/5", "/6" }, world.produced)
    assert.is_false(world.handled["/7"]:alive())
    assert.is_false(world.ready("/7")) -- a response does not wait on a closed connection
  end)
end)

describe("a streamed response", function()
  local PIECE <const> = ("p"):rep(65536)

  --- Opens a connection that streams `pieces`, a list of { bytes, state }, as the response to each request.
  local function open_stream(pieces, options)
    local world = { next_calls = 0, finish_calls = 0 }
    options = options or {}
    options.handle = function(_, exchange)
      world.exchange = exchange
      local at = 0
      exchange:stream(200, "text/plain", "X-A: b\r\n", {
        next = function()
          at = at + 1
          world.next_calls = world.next_calls + 1
          return table.unpack(pieces[at])
        end,
        finish = function() world.finish_calls = world.finish_calls + 1 end,
      })
    end
    return open(options), world
  end

  local function drain_output(connection)
    local all = {}
    repeat
      all[#all + 1] = connection:output()
      local more = connection:wants_resume()
      connection:resume(0)
    until not more
    return table.concat(all) .. connection:output()
  end

  it("is sent in chunks, and the connection stays open", function()
    local connection, world = open_stream { { "abc", "more" }, { "", "more" }, { "de", "last" } }
    connection:feed(get "/a", 0)
    assert.are.equal("HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nTransfer-Encoding: chunked\r\nX-A: b\r\n\r\n"
      .. "3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n", drain_output(connection))
    assert.are.equal(1, world.finish_calls)
    assert.are.equal(0, connection:inflight())
    assert.is_true(connection:wants_input())
    assert.are.equal(IDLE_TIMEOUT_MS, connection:deadline())
  end)

  it("has a Content-Length and no chunks when all its data is in one piece", function()
    local connection, world = open_stream { { "", "more" }, { "abc", "last" } }
    connection:feed(get "/a", 0)
    assert.are.equal("HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 3\r\nX-A: b\r\n\r\nabc",
      drain_output(connection))
    assert.are.equal(1, world.finish_calls)
  end)

  it("has a Content-Length when the handler states the length in advance", function()
    for _, method in ipairs { "GET", "HEAD" } do
      local connection, world
      connection, world = open {
        handle = function(_, exchange)
          local left = 3
          exchange:stream(200, "text/plain", "", {
            length = 6,
            next = function()
              left = left - 1
              return "ab", left > 0 and "more" or "last"
            end,
          })
        end,
      }
      connection:feed(request(method, "/a"), 0)
      assert.are.equal("HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 6\r\n\r\n"
        .. (method == "GET" and "ababab" or ""), drain_output(connection))
      assert.is_true(connection:wants_input())
      assert.is_not_nil(world)
    end
  end)

  it("is produced only as fast as the client receives it", function()
    local pieces = {}
    for i = 1, 10 do pieces[i] = { PIECE, i < 10 and "more" or "last" } end
    local connection, world = open_stream(pieces)
    connection:feed(get "/a", 0)
    for _ = 1, 5 do connection:resume(0) end
    assert.are.equal(1, world.next_calls)
    assert.is_false(connection:wants_resume())
    local taken = connection:output(#PIECE)
    assert.is_true(connection:wants_resume())
    connection:resume(0)
    assert.are.equal(2, world.next_calls)
    assert.are.same({ "200 " .. PIECE:rep(10) }, (parse(taken .. drain_output(connection))))
  end)

  it("is produced one piece per call of resume, so that other connections are served in between", function()
    local connection, world = open_stream { { "a", "more" }, { "b", "more" }, { "c", "last" } }
    connection:feed(get "/a", 0)
    assert.are.equal(0, world.next_calls)
    for i = 1, 3 do
      assert.is_true(connection:wants_resume())
      connection:resume(0)
      assert.are.equal(i, world.next_calls)
    end
  end)

  it("is sent in the order of the requests", function()
    local connection, world
    connection, world = open {
      handle = function(message, exchange)
        world.handled[message.path] = exchange
        if message.path ~= "/s" then return end
        exchange:stream(200, "text/plain", "", { next = function() return "streamed", "last" end })
      end,
    }
    connection:feed(get "/1" .. get "/s" .. get "/2", 0)
    world.reply "/2"
    connection:resume(0)
    assert.are.equal("", connection:output())
    world.reply "/1"
    assert.are.same({ "200 /1", "200 streamed", "200 /2" }, (parse(drain_output(connection))))
  end)

  it("delays later writes until it is complete", function()
    local connection, world
    connection, world = open {
      handle = function(message, exchange)
        world.order[#world.order + 1] = message.path
        if message.path == "/w" then return exchange:reply(200, "text/plain", "", "written") end
        exchange:stream(200, "text/plain", "", {
          next = function() return "x", #world.order > 1 and "last" or "more" end,
        })
      end,
    }
    connection:feed(get "/s" .. put "/w", 0)
    for _ = 1, 3 do connection:resume(0) end
    assert.are.same({ "/s" }, world.order)
  end)

  it("can wait for more data without a deadline, and sends its head with the first bytes", function()
    local pieces = { { "", "later" }, { "event", "later" }, { "", "last" } }
    local connection, world = open_stream(pieces)
    connection:feed(get "/a", 0)
    assert.are.equal("", drain_output(connection))
    assert.is_false(connection:wants_resume())
    assert.is_nil(connection:deadline())
    local readies = connection:readies()
    world.exchange:wake()
    assert.are.equal(readies + 1, connection:readies())
    world.exchange:wake()
    assert.are.equal(readies + 1, connection:readies())
    assert.matches("\r\nX%-A: b\r\n\r\n5\r\nevent\r\n$", drain_output(connection))
    world.exchange:wake()
    assert.are.equal("0\r\n\r\n", drain_output(connection))
    assert.are.equal(1, world.finish_calls)
  end)

  --- Opens a connection whose responses wait until the time 1000, or until the client has sent its FIN. The
  -- response then has status 410. Its body is "ended" after a FIN, and "time" without a FIN.
  local function open_long_poll()
    local connection
    local calls = 0
    connection = open {
      handle = function(_, exchange)
        exchange:stream(200, "text/plain", "", {
          next = function()
            calls = calls + 1
            exchange:wake_at(1000)
            if calls == 1 then return "", "later" end
            exchange:change_status(410)
            return exchange:input_ended() and "ended" or "time", "last"
          end,
        })
      end,
    }
    connection:feed(get "/a", 0)
    assert.are.equal("", drain_output(connection))
    return connection
  end

  it("continues at the time passed to wake_at, and may change its status until its head is sent", function()
    local connection = open_long_poll()
    assert.are.equal(1000, connection:deadline())
    connection:tick(999)
    assert.is_false(connection:wants_resume())
    connection:tick(1000)
    assert.are.same({ "410 time" }, (parse(drain_output(connection))))
  end)

  it("can end early when its client has sent a FIN, because the client may have stopped waiting", function()
    local connection = open_long_poll()
    connection:finish(5)
    assert.are.same({ "410 ended" }, (parse(drain_output(connection))))
    assert.is_true(connection:finished())
  end)

  it("continues if wake is called while a piece is produced", function()
    local connection, world
    local calls = 0
    connection, world = open {
      handle = function(_, exchange)
        exchange:stream(200, "text/plain", "", {
          next = function()
            calls = calls + 1
            exchange:wake()
            return "x", calls < 3 and "later" or "last"
          end,
        })
      end,
    }
    connection:feed(get "/a", 0)
    drain_output(connection)
    assert.are.equal(3, calls)
    assert.is_not_nil(world)
  end)

  it("aborts the connection when it fails, so that the client can detect the truncation", function()
    local connection, world = open_stream { { "abc", "more" }, { "", "failed" } }
    connection:feed(get "/a" .. get "/b", 0)
    assert.is_false(connection:failed())
    drain_output(connection)
    assert.is_true(connection:failed())
    assert.is_false(connection:wants_input())
    assert.is_false(connection:wants_resume())
    assert.are.equal(0, world.finish_calls)
    connection:close()
    assert.are.equal(2, world.finish_calls)
  end)

  it("ends when the client disconnects", function()
    local connection, world = open_stream { { "abc", "more" } }
    connection:feed(get "/a", 0)
    connection:resume(0)
    connection:close()
    assert.are.equal(1, world.finish_calls)
  end)

  it("has the same header fields for HEAD as for GET, but no body", function()
    local small = open_stream { { "abc", "last" } }
    small:feed(request("HEAD", "/a"), 0)
    assert.are.equal("HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 3\r\nX-A: b\r\n\r\n",
      drain_output(small))
    local large, world = open_stream { { "abc", "more" } }
    large:feed(request("HEAD", "/a"), 0)
    assert.are.equal("HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nTransfer-Encoding: chunked\r\nX-A: b\r\n\r\n",
      drain_output(large))
    assert.are.same({ 1, 1 }, { world.next_calls, world.finish_calls })
    assert.is_true(large:wants_input())
  end)

  it("is ended by closing the connection if the request uses HTTP/1.0; later requests are ignored", function()
    local connection, world = open_stream { { "abc", "more" }, { "de", "last" } }
    connection:feed("GET /a HTTP/1.0\r\nConnection: keep-alive\r\n\r\n" .. get "/b", 0)
    assert.are.equal("HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nX-A: b\r\nConnection: close\r\n\r\nabcde",
      drain_output(connection))
    assert.are.equal(2, world.next_calls)
    assert.is_true(connection:finished())
  end)

  it("is still completed after a call of drain", function()
    local connection = open_stream { { "abc", "more" }, { "de", "last" } }
    connection:feed(get "/a", 0)
    connection:resume(0)
    connection:drain()
    assert.matches("2\r\nde\r\n0\r\n\r\n$", drain_output(connection))
    assert.is_true(connection:finished())
  end)
end)

describe("a request that is handled in steps", function()
  --- Opens a connection whose handler needs `steps` steps for each request with a body. world.steps lists the body that
  -- each step received, or "gone" for the step that follows a disconnect.
  local function open_steps(steps)
    local world = { steps = {}, order = {} }
    local connection = open {
      max_body = 100000,
      handle = function(message, exchange)
        world.order[#world.order + 1] = message.path
        local left = steps
        local function step(again)
          world.steps[#world.steps + 1] = again and again.body or "gone"
          if not again then return exchange:reply(200) end
          left = left - 1
          if left > 0 then return exchange:yield(step) end
          exchange:reply(200, "text/plain", "", again.path)
        end
        if #message.body == 0 then return exchange:reply(200, "text/plain", "", message.path) end
        exchange:yield(step)
      end,
    }
    return connection, world
  end

  it("takes one step per call of resume, and later requests wait", function()
    local connection, world = open_steps(3)
    connection:feed(put("/1", "body") .. put "/2", 0)
    connection:feed(put "/3", 0)
    local before = #world.steps
    assert.is_false(connection:wants_input())
    assert.is_nil(connection:deadline())
    for i = before + 1, 3 do
      assert.are.same({ "/1" }, world.order)
      assert.is_true(connection:wants_resume())
      connection:resume(0)
      assert.are.equal(i, #world.steps)
    end
    assert.are.same({ "body", "body", "body" }, world.steps)
    assert.is_false(connection:wants_resume())
    assert.are.same({ "200 /1", "200 /2", "200 /3" }, (parse(connection:output())))
  end)

  it("gets one last step without the request when the client disconnects", function()
    local connection, world = open_steps(3)
    connection:feed(put("/1", "body"), 0)
    connection:close()
    assert.are.same({ "gone" }, world.steps)
  end)

  it("is still answered after the client has closed its sending side, or after a call of drain", function()
    for _, method in ipairs { "finish", "drain" } do
      local connection = open_steps(2)
      connection:feed(put("/1", "body"), 0)
      connection[method](connection, 0)
      assert.is_false(connection:finished())
      connection:resume(0)
      connection:resume(0)
      assert.are.same({ "200 /1" }, (parse(connection:output())))
      assert.is_true(connection:finished())
    end
  end)
end)

describe("Expect: 100-continue", function()
  local function expecting(path)
    return put(path, "hello", "Expect: 100-continue\r\n"):sub(1, -6)
  end

  it("is answered with 100 before the body arrives", function()
    local connection, world = open()
    connection:feed(expecting "/a", 0)
    assert.are.equal("HTTP/1.1 100 Continue\r\n\r\n", connection:output())
    connection:feed("hello", 0)
    assert.are.equal("", connection:output())
    world.reply "/a"
    assert.are.same({ "200 /a" }, (parse(connection:output())))
  end)

  it("is resolved once, although its head and its body arrive separately", function()
    local resolved <const> = {}
    local connection, world = open { classify = function(head)
      resolved[#resolved + 1] = head.path
      return "write"
    end }
    connection:feed(expecting "/a", 0)
    assert.are.same({ "/a" }, resolved)
    connection:feed("hello" .. put "/b", 0)
    assert.are.same({ "/a", "/b" }, resolved)
    assert.are.same({ "/a", "/b" }, world.order)
    world.reply "/a"
    world.reply "/b"
  end)

  it("is answered with the final status if the handler does not need the body, and the connection closes", function()
    local connection, world = open { needs_body = function(head) return head.path ~= "/b" end }
    connection:feed(put "/1" .. expecting "/a", 0)
    world.reply "/1"
    assert.matches("^HTTP/1.1 200 .*HTTP/1.1 100 Continue\r\n\r\n$", connection:output())
    connection:feed("hello" .. expecting "/b", 0)
    assert.are.same({ "/1", "/a", "/b" }, world.order)
    assert.are.equal("", world.requests["/b"].body)
    world.reply("/b", "elsewhere", 307)
    assert.are.equal("", connection:output()) -- the response to /a must come first
    world.reply "/a"
    local output = connection:output()
    assert.are.same({ "200 /a", "307 elsewhere" }, (parse(output)))
    assert.matches("307 Temporary Redirect\r\n.*Connection: close\r\n", output)
    assert.is_true(connection:finished())
    connection:feed("hello" .. put "/c", 0) -- the client sent the body without waiting
    assert.are.same({ "/1", "/a", "/b" }, world.order)
  end)

  it("gets no 100 when the body arrives with the head", function()
    local connection, world = open()
    connection:feed(expecting "/a" .. "hello", 0)
    assert.are.equal("", connection:output())
    world.reply "/a"
    assert.are.same({ "200 /a" }, (parse(connection:output())))
  end)

  it("gets no 100 when the first bytes of the body arrive with the head", function()
    local connection = open()
    connection:feed(expecting "/a" .. "h", 0)
    assert.are.equal("", connection:output())
  end)

  it("is answered after all earlier requests", function()
    local connection, world = open()
    connection:feed(put "/1" .. put "/2" .. expecting "/3", 0)
    assert.are.equal("", connection:output())
    world.reply "/1"
    world.reply "/2"
    connection:feed("hello", 0)
    world.reply "/3"
    assert.are.same({ "200 /1", "200 /2", "100 ", "200 /3" }, (parse(connection:output())))
  end)

  it("gets no 100 when the body arrives before the responses to earlier requests", function()
    local connection, world = open()
    connection:feed(put "/1" .. expecting "/2", 0)
    connection:feed("hello", 0)
    world.reply "/1"
    world.reply "/2"
    assert.are.same({ "200 /1", "200 /2" }, (parse(connection:output())))
  end)

  it("is answered with 413 when the body is too large", function()
    local connection = open { max_body = 4 }
    connection:feed(expecting "/a", 0)
    assert.are.same({ "413 <413 the body of 5 bytes exceeds --max-body-bytes 4>" }, (parse(connection:output())))
    assert.is_true(connection:finished())
  end)
end)

describe("malformed input", function()
  it("is answered with 400, and the connection closes", function()
    local connection = open_echo()
    connection:feed("\n", 0)
    local responses, events = parse(connection:output())
    assert.are.same({ "400 <400 line: contains a control character, or LF without CR>" }, responses)
    assert.are.equal("close", header(events[1], "Connection"))
    assert.are.equal("application/json", header(events[1], "Content-Type"))
    assert.is_true(connection:finished())
    assert.is_false(connection:wants_input())
  end)

  it("is answered after all earlier requests", function()
    local connection, world = open()
    connection:feed(put "/1" .. put "/2" .. "\n", 0)
    assert.are.equal("", connection:output())
    world.reply "/2"
    world.reply "/1"
    assert.are.same({ "200 /1", "200 /2", "400 <400 line: contains a control character, or LF without CR>" },
      (parse(connection:output())))
    assert.is_true(connection:finished())
  end)

  it("ends the parsing, and later bytes are ignored", function()
    local connection, world = open()
    connection:feed(get "/1" .. "\n" .. get "/2", 0)
    connection:feed(get "/3", 0)
    world.reply "/1"
    connection:resume(0)
    assert.are.same({ "/1" }, world.order)
  end)
end)

describe("the end of a connection", function()
  it("follows the response to a request with Connection: close, and later requests are ignored", function()
    local connection, world = open()
    connection:feed(get("/1", "Connection: close\r\n") .. get "/2", 0)
    connection:feed(get "/3", 0)
    assert.is_false(connection:wants_input())
    assert.is_false(connection:finished())
    world.reply "/1"
    connection:resume(0)
    local responses, events = parse(connection:output())
    assert.are.same({ "200 /1" }, responses)
    assert.are.equal("close", header(events[1], "Connection"))
    assert.are.same({ "/1" }, world.order)
    assert.is_true(connection:finished())
  end)

  it("follows the response to an HTTP/1.0 request", function()
    local connection = open_echo()
    connection:feed("GET /a HTTP/1.0\r\n\r\n", 0)
    local _, events = parse(connection:output())
    assert.are.equal("close", header(events[1], "Connection"))
    assert.is_true(connection:finished())
  end)

  it("does not occur after an HTTP/1.0 request with Connection: keep-alive; the response repeats the header", function()
    local connection = open_echo()
    connection:feed("GET /a HTTP/1.0\r\nConnection: keep-alive\r\n\r\n", 0)
    local _, events = parse(connection:output())
    assert.are.equal("keep-alive", header(events[1], "Connection"))
    assert.is_false(connection:finished())
    connection:feed(get "/b", 0)
    local _, second = parse(connection:output())
    assert.is_nil(header(second[1], "Connection"))
  end)

  it("waits until all output was sent", function()
    local connection = open_echo()
    connection:feed(get("/1", "Connection: close\r\n"), 0)
    connection:output(10)
    assert.is_false(connection:finished())
    connection:output()
    assert.is_true(connection:finished())
  end)

  it("is immediate when the client closes an idle connection", function()
    local connection = open_echo()
    connection:finish(0)
    assert.is_true(connection:finished())
  end)

  it("comes after the responses if the client closes only its sending side", function()
    local connection, world = open()
    connection:feed(put "/1" .. get "/2", 0)
    connection:finish(0)
    assert.is_false(connection:finished())
    assert.is_true(world.handled["/1"]:alive())
    world.reply "/1"
    connection:resume(0)
    world.reply "/2"
    connection:resume(0)
    assert.are.same({ "200 /1", "200 /2" }, (parse(connection:output())))
    assert.is_true(connection:finished())
  end)

  it("waits for the responses to all complete requests, even if many are queued", function()
    local connection, world = open()
    local all = {}
    for i = 1, 3 * PIPELINE_MAX do
      all[i] = put("/" .. i)
    end
    connection:feed(table.concat(all), 0)
    connection:finish(0)
    local responses = {}
    for i = 1, 3 * PIPELINE_MAX do
      world.reply("/" .. i)
      connection:resume(0)
      table.insert(responses, (parse(connection:output()))[1])
    end
    assert.are.equal(3 * PIPELINE_MAX, #responses)
    assert.are.equal("200 /192", responses[192])
    assert.is_true(connection:finished())
  end)

  it("waits for queued requests, even if the output buffer was full", function()
    local body = ("x"):rep(OUTPUT_BYTES_MAX)
    local connection = open {
      handle = function(_, exchange)
        exchange:reply(200, "text/plain", "", body)
      end,
    }
    connection:feed(get "/1" .. get "/2", 0)
    connection:finish(0)
    assert.is_false(connection:wants_resume())
    connection:output()
    assert.is_true(connection:wants_resume())
    connection:resume(0)
    assert.is_false(connection:wants_resume())
    connection:output()
    assert.is_true(connection:finished())
  end)

  it("follows a 400 response if the client closes its sending side in the middle of a request", function()
    local connection = open_echo()
    connection:feed(put("/a", "hello"):sub(1, -2), 0)
    connection:finish(0)
    assert.are.same({ "400 <400 the connection ended inside a message>" }, (parse(connection:output())))
    assert.is_true(connection:finished())
  end)

  it("lets the handler answer pending requests, but discards the responses", function()
    local connection, world = open()
    connection:feed(put "/1" .. put "/2", 0)
    world.reply "/2"
    assert.is_true(world.handled["/1"]:alive())
    connection:close()
    assert.is_false(world.handled["/1"]:alive())
    world.reply "/1"
    assert.has_error(function() world.reply "/1" end, "this request already has a response")
  end)
end)

describe("deadlines", function()
  it("close the connection without a response when no request has begun", function()
    local connection = open_echo()
    assert.are.equal(IDLE_TIMEOUT_MS, connection:deadline())
    connection:tick(IDLE_TIMEOUT_MS - 1)
    assert.is_false(connection:finished())
    connection:tick(IDLE_TIMEOUT_MS)
    assert.are.equal("", connection:output())
    assert.is_true(connection:finished())
  end)

  it("cause a 408 response when a request is incomplete", function()
    local connection = open_echo()
    connection:feed("G", 100)
    assert.are.equal(100 + REQUEST_TIMEOUT_MS, connection:deadline())
    connection:tick(99 + REQUEST_TIMEOUT_MS)
    assert.are.equal("", connection:output())
    connection:tick(100 + REQUEST_TIMEOUT_MS)
    local responses, events = parse(connection:output())
    assert.are.equal("408 <408 the request did not arrive within --request-timeout-ms 5000; "
      .. "a large body must arrive at 16 kB/s or faster>", responses[1])
    assert.are.equal("close", header(events[1], "Connection"))
    assert.is_true(connection:finished())
    assert.is_nil(connection:deadline())
  end)

  it("start with the first byte of a request and are not extended by further bytes of its head", function()
    local connection = open_echo()
    local bytes = get("/", ("X: y\r\n"):rep(20))
    for i = 1, #bytes - 1 do
      connection:feed(bytes:sub(i, i), i * 50)
      connection:tick(i * 50)
      if connection:finished() then break end
    end
    assert.are.equal(50 + REQUEST_TIMEOUT_MS, 50 * 101)
    assert.are.equal("408", (parse(connection:output()))[1]:sub(1, 3))
  end)

  it("include the time for a short body", function()
    local connection = open_echo()
    connection:feed(put("/", "xx"):sub(1, -2), 0)
    connection:tick(REQUEST_TIMEOUT_MS)
    assert.are.equal("408", (parse(connection:output()))[1]:sub(1, 3))
  end)

  local BODY_BYTES <const> = 2000000

  --- Uploads a body of 2 MB at `rate` bytes per ms, in one piece per second. Returns the number of seconds
  -- until the response, and the status of the response.
  local function upload(rate)
    local connection = open_echo { max_body = BODY_BYTES }
    local head = put("/", ("x"):rep(BODY_BYTES)):sub(1, -BODY_BYTES - 1)
    connection:feed(head, 0)
    local piece = ("x"):rep(rate * 1000)
    for second = 1, BODY_BYTES // #piece do
      connection:feed(piece, second * 1000)
      connection:tick(second * 1000)
      local output = connection:output()
      if output ~= "" then return second, (parse(output))[1]:sub(1, 3) end
    end
  end

  it("do not expire while a large body arrives at 16 kB/s", function()
    assert.are.same({ 125, "200" }, { upload(16) })
  end)

  it("cause a 408 response to an upload at 8 kB/s", function()
    local second, status = upload(8)
    assert.are.equal("408", status)
    assert.are.equal(2 * REQUEST_TIMEOUT_MS // 1000, second)
  end)

  it("end a stalled upload after the idle timeout, even if the upload was fast until it stalled", function()
    local connection = open_echo { max_body = BODY_BYTES }
    connection:feed(put("/", ("x"):rep(BODY_BYTES)):sub(1, -2), 1000)
    assert.are.equal(1000 + IDLE_TIMEOUT_MS, connection:deadline())
  end)

  it("start again with each request", function()
    local connection = open_echo()
    connection:feed(get "/1", 0)
    connection:output()
    connection:feed("GET /2", 30000)
    assert.are.equal(30000 + REQUEST_TIMEOUT_MS, connection:deadline())
    connection:feed(" HTTP/1.1\r\nHost: h\r\n\r\nG", 34000)
    assert.are.equal(34000 + REQUEST_TIMEOUT_MS, connection:deadline())
    assert.are.same({ "200 /2" }, (parse(connection:output())))
    connection:tick(34000 + REQUEST_TIMEOUT_MS)
    assert.are.equal("408", (parse(connection:output()))[1]:sub(1, 3))
  end)

  it("cause a 408 response only after the responses to earlier requests", function()
    local connection, world = open()
    connection:feed(put "/1" .. "P", 0)
    connection:tick(REQUEST_TIMEOUT_MS)
    assert.are.equal("", connection:output())
    world.reply "/1"
    local responses = parse(connection:output())
    assert.are.equal("200 /1", responses[1])
    assert.are.equal("408", responses[2]:sub(1, 3))
  end)

  it("are longer for requests from cluster members, once the head has arrived", function()
    local connection = open_echo { member = { request_timeout_ms = 30000 } }
    connection:feed("POST /raft/append_entries HTTP/1.1\r\nHost: h\r\nContent-Length: 5\r\n", 100)
    assert.are.equal(100 + REQUEST_TIMEOUT_MS, connection:deadline())
    connection:feed("\r\nbo", 200)
    assert.are.equal(100 + 30000, connection:deadline())
    connection:feed("dy!", 29000)
    assert.are.same({ "200 /raft/append_entries" }, (parse(connection:output())))
    connection:feed("PUT /kv/a HTTP/1.1\r\nHost: h\r\nContent-Length: 5\r\n\r\n", 29100)
    assert.are.equal(29100 + REQUEST_TIMEOUT_MS, connection:deadline())
  end)

  it("start again when a connection becomes idle", function()
    local connection = open_echo()
    connection:feed(get "/1", 1000)
    connection:output()
    assert.are.equal(1000 + IDLE_TIMEOUT_MS, connection:deadline())
  end)

  it("are not extended by empty lines", function()
    local connection = open_echo()
    connection:feed("\r\n", 5000)
    assert.are.equal(IDLE_TIMEOUT_MS, connection:deadline())
    connection:tick(IDLE_TIMEOUT_MS)
    assert.are.equal("", connection:output())
    assert.is_true(connection:finished())
  end)

  it("are suspended while the handler works on the request", function()
    local connection, world = open()
    connection:feed(put "/1", 0)
    assert.is_nil(connection:deadline())
    world.reply "/1"
    connection:resume(7000)
    connection:output()
    assert.are.equal(7000 + IDLE_TIMEOUT_MS, connection:deadline())
  end)

  it("are suspended while a request waits for earlier reads or writes", function()
    local connection, world = open()
    connection:feed(put "/1" .. get "/2" .. "G", 0)
    assert.is_nil(connection:deadline())
    world.reply "/1"
    connection:resume(9000)
    assert.are.equal(9000 + REQUEST_TIMEOUT_MS, connection:deadline())
  end)

  it("are suspended while the client waits for 100 Continue", function()
    local connection, world = open()
    connection:feed(put "/1" .. put("/2", "x", "Expect: 100-continue\r\n"):sub(1, -2), 0)
    assert.is_nil(connection:deadline())
    world.reply "/1"
    connection:resume(4000)
    assert.are.same({ "200 /1", "100 " }, (parse(connection:output())))
    assert.are.equal(4000 + REQUEST_TIMEOUT_MS, connection:deadline())
  end)

  it("do not close a connection while the client still receives the response", function()
    local connection = open_echo()
    connection:feed(get "/1", 0)
    connection:output(5)
    connection:tick(IDLE_TIMEOUT_MS)
    assert.is_true(connection:wants_input())
    connection:output()
    connection:tick(2 * IDLE_TIMEOUT_MS)
    assert.is_true(connection:finished())
  end)
end)

describe("the limit of requests in flight over all connections", function()
  local PLACES <const>, SHARE <const> = 49152, 512

  --- Sends `count` requests over a new connection. Returns the number of handled requests, and the results of `open`.
  local function pipeline(shared, count)
    local connection, world = open { shared = shared }
    for i = 1, count do connection:feed(get("/" .. i), 0) end
    return #world.order, connection, world
  end

  it("allows fewer requests in flight per connection when the total is close to the limit", function()
    local shared = http.shared(1 << 20)
    assert.are.equal(PIPELINE_MAX, (pipeline(shared, 100)))
    shared:requests(PLACES - 11 * SHARE + 1)
    assert.are.equal(10, (pipeline(shared, 100)))
  end)

  it("always allows each connection one request in flight", function()
    local shared = http.shared(1 << 20)
    shared:requests(PLACES + 1000)
    local handled, connection, world = pipeline(shared, 3)
    assert.are.equal(1, handled)
    assert.is_false(connection:wants_input())
    for i = 1, 3 do
      world.reply("/" .. i)
      connection:resume(0)
    end
    assert.are.same({ "200 /1", "200 /2", "200 /3" }, (parse(connection:output())))
    assert.is_true(connection:wants_input())
  end)
end)

describe("a client address with too many requests in flight", function()
  it("gets 429 for further requests, and its connection stays open", function()
    local shared <const> = http.shared(1 << 20)
    local connection <const>, world = open { shared = shared }
    shared:requests(49152 - 20, 200)
    connection:feed(get "/1", 0)
    assert.are.same({}, world.order)
    local responses <const>, events = parse(connection:output())
    assert.are.same({ "429 <429 your address has too many requests in flight; nothing was done, try again later>" },
      responses)
    assert.are.equal("1", header(events[1], "Retry-After"))
    shared:requests(49152 - 20, 100)
    connection:feed(get "/2", 0)
    assert.are.same({ "/2" }, world.order)
  end)
end)

describe("a request whose client has disconnected", function()
  it("counts towards the limit of the client's address until it is answered", function()
    local shared <const> = http.shared(1 << 20)
    shared:requests(49152, 63)
    local gone <const>, gone_world = open { shared = shared }
    gone:feed(get "/gone", 0)
    gone:close()
    local connection <const>, world = open { shared = shared }
    connection:feed(get "/1", 0)
    assert.are.same({}, world.order)
    gone_world.reply "/gone"
    connection:feed(get "/2", 0)
    assert.are.same({ "/2" }, world.order)
  end)
end)

describe("an access token with too many requests in flight", function()
  it("allows no further requests, even from other addresses, until some of its requests are answered", function()
    local shared <const> = http.shared(1 << 20)
    local exchanges <const> = {}
    local function ask(client)
      local allowed
      local connection <const> = open {
        shared = shared, client = client,
        handle = function(_, exchange)
          allowed = exchange:set_token(7)
          if allowed then exchanges[#exchanges + 1] = exchange else exchange:reply(429) end
        end,
      }
      connection:feed(get "/", 0)
      return allowed
    end
    for i = 1, 64 do assert.is_true(ask(i)) end
    shared:requests(49152 - 1)
    assert.is_false(ask(65))
    exchanges[1]:reply(200)
    assert.is_true(ask(66))
  end)
end)

describe("the memory limit over all connections", function()
  local LARGE <const> = 400000
  local HEAD_BYTES <const> = #put("/", ("x"):rep(LARGE)) - LARGE
  local clients = 0

  local function new_client()
    clients = clients + 1
    return clients
  end

  --- Opens a connection and sends a request with a large body, without its last byte. If the connection stops reading
  -- after the first 100 bytes of the body, no more bytes are sent.
  local function open_large(memory, path, lines, client)
    local connection, world = open { shared = memory, max_body = LARGE, client = client or new_client() }
    local bytes = put(path, ("x"):rep(LARGE), lines)
    connection:feed(bytes:sub(1, HEAD_BYTES + 100), 0)
    if connection:wants_input() then connection:feed(bytes:sub(HEAD_BYTES + 101, -2), 0) end
    return connection, world
  end

  it("does not count small requests and responses", function()
    local memory = http.shared(1000000)
    local connection = open_echo { shared = memory }
    connection:feed(get "/a" .. put("/b", ("x"):rep(1000)), 0)
    assert.are.equal(0, memory:used())
    assert.are.same({ "200 /a", "200 /b" }, (parse(connection:output())))
  end)

  it("reserves memory for a whole large body before reading it, and releases the memory after the response", function()
    local memory = http.shared(1000000)
    local connection, world = open { shared = memory, max_body = LARGE }
    local bytes = put("/a", ("x"):rep(LARGE))
    connection:feed(bytes:sub(1, 200), 0)
    assert.is_true(memory:used() >= LARGE - 8192)
    connection:feed(bytes:sub(201), 0)
    assert.are.equal(LARGE, #world.requests["/a"].body)
    world.reply "/a"
    connection:output()
    connection:resume(0)
    assert.are.equal(0, memory:used())
  end)

  it("makes large bodies wait for memory in the order of their arrival, without a deadline", function()
    local memory = http.shared(1000000)
    local first, world = open_large(memory, "/1")
    local second = open_large(memory, "/2")
    local third = open_large(memory, "/3")
    local fourth = open_large(memory, "/4")
    assert.are.same({ true, true, false, false },
      { first:wants_input(), second:wants_input(), third:wants_input(), fourth:wants_input() })
    assert.is_nil(third:deadline())
    first:feed("x", 0)
    world.reply "/1"
    first:output()
    first:resume(0)
    assert.are.same({ 1, 0 }, { third:readies(), fourth:readies() })
    third:resume(0)
    assert.is_true(third:wants_input())
    second:close()
    assert.are.equal(1, fourth:readies())
  end)

  it("gives at most half of the memory to the large bodies of one client, so that other clients can proceed", function()
    local memory = http.shared(1000000)
    local first, world = open_large(memory, "/1", nil, 1)
    local second = open_large(memory, "/2", nil, 1)
    local other = open_large(memory, "/3", nil, 2)
    assert.are.same({ true, false, true }, { first:wants_input(), second:wants_input(), other:wants_input() })
    first:feed("x", 0)
    world.reply "/1"
    first:output()
    first:resume(0)
    assert.equal(1, second:readies())
    second:resume(0)
    assert.is_true(second:wants_input())
  end)

  it("does not deadlock when parts of many large bodies have arrived", function()
    local memory = http.shared(1000000)
    local PART <const>, COUNT <const> = 60000, 30
    local bytes, many, answered = put("/", ("x"):rep(LARGE)), {}, 0
    for i = 1, COUNT do
      many[i] = open_echo { shared = memory, max_body = LARGE, client = i }
      many[i]:feed(bytes:sub(1, PART), 0)
    end
    for _ = 1, COUNT do
      for _, connection in ipairs(many) do
        connection:resume(0)
        if connection:wants_input() and connection:inflight() == 0 then
          connection:feed(bytes:sub(PART + 1), 0)
          if connection:output() ~= "" then answered = answered + 1 end
          connection:close()
        end
      end
      for i = #many, 1, -1 do
        if not pcall(many[i].wants_input, many[i]) then table.remove(many, i) end
      end
    end
    assert.are.equal(COUNT, answered)
  end)

  it("does not make small requests wait", function()
    local memory = http.shared(1000000)
    local _, _, waits = open_large(memory, "/1"), open_large(memory, "/2"), open_large(memory, "/3")
    assert.is_false(waits:wants_input())
    local connection = open_echo { shared = memory }
    connection:feed(put("/a", ("x"):rep(1000)), 0)
    assert.are.same({ "200 /a" }, (parse(connection:output())))
  end)

  it("reserves memory for the body before sending 100 Continue", function()
    local memory = http.shared(1000000)
    local first, _ = open_large(memory, "/1"), open_large(memory, "/2")
    local connection = open { shared = memory, max_body = LARGE }
    connection:feed(put("/3", ("x"):rep(LARGE), "Expect: 100-continue\r\n"):sub(1, -LARGE - 1), 0)
    assert.are.equal("", connection:output())
    first:close()
    connection:resume(0)
    assert.are.equal("HTTP/1.1 100 Continue\r\n\r\n", connection:output())
  end)

  it("reserves memory for the largest allowed body once a chunked body has become large", function()
    local memory = http.shared(1000000)
    local connection, world = open { shared = memory, max_body = LARGE }
    connection:feed("POST /a HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n3e8\r\n", 0)
    connection:feed(("x"):rep(1000) .. "\r\n", 0)
    assert.are.equal(0, memory:used())
    connection:feed("4e20\r\n" .. ("x"):rep(20000) .. "\r\n", 0)
    assert.is_true(memory:used() >= LARGE - 8192)
    connection:feed("0\r\n\r\n", 0)
    assert.are.equal(21000, #world.requests["/a"].body)
  end)

  it("does not let chunked bodies wait for the first chunks of each other", function()
    local memory <const>, connections <const> = http.shared(1000000), {}
    for i = 1, 10 do
      connections[i] = open { shared = memory, max_body = 2000000, client = 1 }
      connections[i]:feed("PUT / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\nffff\r\n" .. ("x"):rep(60000))
    end
    for i, connection in ipairs(connections) do
      connection:resume()
      assert.is_true(connection:wants_input())
      assert.is_falsy(connections[i + 1] and connections[i + 1]:wants_input())
      connection:close()
    end
  end)

  it("frees the previous body of a connection while its next one waits", function()
    local memory <const> = http.shared(1000000)
    local _ <close> = open_large(memory, "/other")
    local used <const> = memory:used()
    local connection <close> = open { shared = memory, max_body = 600000 }
    connection:feed(put("/1", ("x"):rep(300000)) .. "PUT /2 HTTP/1.1\r\nHost: a\r\nContent-Length: 600000\r\n\r\n")
    assert.is_false(connection:wants_input())
    assert.equal(used, memory:used())
  end)

  it("takes a body beyond the quota while another connection of its client holds a little memory", function()
    local memory <const>, connections <const> = http.shared(1000000), {}
    for i, bytes in ipairs { 20000, 2000000 } do
      connections[i] = open { shared = memory, max_body = bytes, client = 1 }
      connections[i]:feed(("PUT /a HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\nx"):format(bytes))
      assert.is_true(connections[i]:wants_input())
    end
  end)

  it("shortens the deadline of a stalled upload while other uploads wait for memory", function()
    local memory = http.shared(1000000)
    local connection = open_large(memory, "/1")
    assert.are.equal(LARGE // 16 + REQUEST_TIMEOUT_MS - 1, connection:deadline())
    local others = { open_large(memory, "/2"), open_large(memory, "/3") }
    assert.are.equal(REQUEST_TIMEOUT_MS, connection:deadline())
    others[2]:close()
    assert.is_true(connection:deadline() > REQUEST_TIMEOUT_MS)
  end)

  it("limits the memory for responses that clients do not read", function()
    local memory = http.shared(450000) -- unread output may use as much again
    local made = 0
    local many = {}
    for i = 1, 30 do
      many[i] = open {
        shared = memory,
        handle = function(_, exchange)
          exchange:stream(200, "text/plain", "", {
            next = function()
              made = made + 1
              return ("x"):rep(65536), "more"
            end,
          })
        end,
      }
      many[i]:feed(get "/a", 0)
      for _ = 1, 3 do many[i]:resume(0) end
    end
    assert.is_true(memory:used() < 1100000)
    assert.is_true(made >= 7 and made < 20, made)
    local waiting = many[made + 1]
    assert.is_false(waiting:wants_resume())
    many[1]:close()
    assert.are.equal(1, waiting:readies())
    assert.is_true(waiting:wants_resume())
  end)
end)

describe("a call of drain", function()
  it("closes an idle connection", function()
    local connection = open_echo()
    connection:drain()
    assert.is_true(connection:finished())
    assert.is_nil(connection:deadline())
  end)

  it("closes a connection after the last response in flight, and adds Connection: close to this response", function()
    local connection, world = open()
    connection:feed(put "/1" .. put "/2", 0)
    connection:drain()
    assert.is_false(connection:wants_input())
    world.reply "/1"
    world.reply "/2"
    local responses, events = parse(connection:output())
    assert.are.same({ "200 /1", "200 /2" }, responses)
    assert.is_nil(header(events[1], "Connection"))
    assert.are.equal("close", header(events[2], "Connection"))
    assert.is_true(connection:finished())
  end)

  it("does not discard a waiting request that is already parsed", function()
    local connection, world = open()
    connection:feed(put "/1" .. get "/2" .. get "/3", 0)
    connection:drain()
    world.reply "/1"
    assert.are.same({ "200 /1" }, (parse(connection:output())))
    assert.is_false(connection:finished())
    connection:resume(0)
    assert.are.same({ "/1", "/2" }, world.order)
    world.reply "/2"
    local responses, events = parse(connection:output())
    assert.are.same({ "200 /2" }, responses)
    assert.are.equal("close", header(events[1], "Connection"))
    assert.is_true(connection:finished())
  end)

  it("discards an incomplete request", function()
    local connection, world = open()
    connection:feed(put "/1" .. "GET", 0)
    connection:drain()
    connection:feed(" /2 HTTP/1.1\r\nHost: h\r\n\r\n", 0)
    world.reply "/1"
    connection:resume(0)
    assert.are.same({ "/1" }, world.order)
    connection:output()
    assert.is_true(connection:finished())
  end)

  it("can be made by a handler", function()
    local connection
    connection = open {
      handle = function(message, exchange)
        connection:drain()
        exchange:reply(200, "text/plain", "", message.path)
      end,
    }
    connection:feed(get "/1" .. get "/2", 0)
    local responses, events = parse(connection:output())
    assert.are.same({ "200 /1" }, responses)
    assert.are.equal("close", header(events[1], "Connection"))
    assert.is_true(connection:finished())
  end)
end)

describe("http.connection", function()
  it("rethrows an error of a handler after the other requests were handled", function()
    local connection = open {
      handle = function(message, exchange)
        if message.path == "/bad" then error("oops", 0) end
        exchange:reply(200, "text/plain", "", message.path)
      end,
    }
    assert.has_error(function() connection:feed(get "/1" .. get "/bad" .. get "/2", 0) end, "oops")
    assert.are.same({ "200 /1", "500 the handler did not reply", "200 /2" }, (parse(connection:output())))
    connection:feed(get "/3", 0)
    assert.are.same({ "200 /3" }, (parse(connection:output())))
  end)

  it("answers 500 when an exchange is garbage-collected before the handler has answered", function()
    local connection = open { handle = function() end }
    connection:feed(get "/1", 0)
    collectgarbage()
    collectgarbage()
    assert.are.same({ "500 the handler did not reply" }, (parse(connection:output())))
  end)

  it("raises an error when a handler calls feed on its own connection", function()
    local connection
    connection = open {
      handle = function(_, exchange)
        exchange:reply(200)
        connection:feed("x", 0)
      end,
    }
    assert.has_error(function() connection:feed(get "/1", 0) end)
  end)

  it("raises an error that names an invalid option", function()
    assert.has_error(function() http.connection {} end, "handle: expected a function")
    assert.has_error(function() http.connection { handle = print, max_body = -1 } end,
      "max_body: expected 0 to 67108864")
  end)
end)

describe("a connection for members only", function()
  local function open_members_only()
    return open_echo { members_only = true, max_body = 10, member = { max_body = 100, idle_timeout_ms = 7000 } }
  end

  it("serves members and applies the limits for members", function()
    local connection = open_members_only()
    connection:feed(request("POST", "/raft/append_entries", "", ("x"):rep(100)), 0)
    assert.are.same({ "200 /raft/append_entries" }, (parse(connection:output())))
    assert.are.equal(7000, connection:deadline())
    assert.is_false(connection:finished())
  end)

  for what, bytes in pairs {
    [""] = get "/kv/a",
    [" with an incomplete body"] = put("/kv/a", "12345"):sub(1, -5),
    [" with a body that is too large"] = put("/kv/a", ("x"):rep(11)),
    [" with Expect: 100-continue"] = put("/kv/a", "12345", "Expect: 100-continue\r\n"):sub(1, -6),
  } do
    it(("answers 503 to a client's request%s, and closes the connection"):format(what), function()
      local connection = open_members_only()
      connection:feed(bytes, 0)
      local responses, events = parse(connection:output())
      assert.are.same({ "503 <503 the node has too many connections; try again later>" }, responses)
      assert.are.equal("1", header(events[1], "Retry-After"))
      assert.are.equal("close", header(events[1], "Connection"))
      assert.is_true(connection:finished())
    end)
  end

  it("answers 503 to a client's request even after a member's request", function()
    local connection = open_members_only()
    connection:feed(request("POST", "/raft/vote", "", "v") .. get "/kv/a", 0)
    assert.are.same({ "200 /raft/vote", "503 <503 the node has too many connections; try again later>" },
      (parse(connection:output())))
    assert.is_true(connection:finished())
  end)

  it("closes after the request timeout, not the idle timeout, if no request arrives", function()
    local connection = open_members_only()
    assert.are.equal(REQUEST_TIMEOUT_MS, connection:deadline())
    connection:tick(REQUEST_TIMEOUT_MS)
    assert.is_true(connection:finished())
  end)
end)
