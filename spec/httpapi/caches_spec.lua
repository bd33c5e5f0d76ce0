-- Tests what caches, proxies and browsers need from the responses (src/manual/proxies.md). The specs with the real
-- programs are in spec/proxies/.
local fake_node = require "native.fake_node"
local http = require "spec.support.http"
local json = require "kvserver.json"
local nodes = require "spec.support.nodes"
local routes = require "native.routes"
local sim = require "kvserver.sim"
local sim_worlds = require "spec.support.sim_worlds"
local virtual_time = require "spec.support.virtual_time"
local wait_until = require "spec.support.wait_until"

local JSON <const>, RAW <const> = "application/json", "application/octet-stream"
local EVENTS <const> = "Accept: text/event-stream"
local DATE <const> = "^%u%l%l, %d%d %u%l%l %d%d%d%d %d%d:%d%d:%d%d GMT$"

local function assert_common_headers(response, what)
  assert.equal("no-store", response.headers["cache-control"], what)
  assert.matches(DATE, response.headers.date or what)
end

virtual_time.use()

describe("a raw value", function()
  it("tells browsers not to guess its type, whether it is small, large or old", function()
    local node <close> = http.node()
    local index <const> = node:put("a", "<script>")
    node:put("large", ("<script>"):rep(100000))
    for _, target in ipairs {
      "/kv/a?raw", "/kv/large?raw", "/kv/a?raw&at=" .. index, "/v1/kv/a?raw", "/backup/log?after=0",
    } do
      local response <const> = node:ask("GET " .. target)
      assert.same({ 200, "nosniff" }, { response.status, response.headers["x-content-type-options"] }, target)
    end
  end)
end)

describe("Date and Cache-Control: no-store", function()
  it("are in the responses of every route, with and without a token", function()
    local node <close> = http.node { tokens = true }
    local token <const> = "X-Token: " .. node.server:console_secret()
    node:ask("PUT /kv/1?raw", "1", { token })
    for _, route in ipairs(routes.list(node.server)) do
      local line <const> = route:gsub("{.-}", "1") .. (route == "GET /watch" and "?prefix=&wait=0ms" or "")
      local waits <const> = route:find "/Watch$" or route:find "/observe$" or route:find "/campaign$"
      local body <const> = waits and "[]" or nil -- a valid call would not end
      assert_common_headers(node:ask(line, body, { token }), route)
      assert_common_headers(node:ask(line, body), route)
    end
  end)

  it("are in a 304, in a stream, and in the errors that no route has made", function()
    local node <close> = http.node()
    node:put("a", "1")
    for status, request in pairs {
      [200] = http.request("GET /watch?key=a", nil, { EVENTS }),
      [304] = http.request("GET /kv/a", nil, { "If-None-Match: *" }),
      [404] = http.request "GET /nowhere", [405] = http.request "POST /kv/a", [505] = "GET / HTTP/2.0\r\n\r\n",
    } do
      local connection <close> = node:connect()
      connection:send(request)
      local response <const> = connection:receive_head()
      assert.equal(status, response.status)
      assert_common_headers(response, request)
    end
  end)

  it("occur once in a forwarded response", function()
    local c <close> = nodes.cluster()
    local _, followers = c:wait_leader()
    local response <const> = c:ask(followers[1], "PUT /kv/a?raw&forward=true", "1") -- fails on a duplicate header
    assert.equal(200, response.status)
    assert_common_headers(response, "forwarded")
  end)
end)

describe("Date", function()
  it("follows the clock of the machine, which is virtual in the simulator", function()
    local FIRST_SECOND <const> = 1700000000
    local world <close> = sim.world { nodes = 1, seed = 1 }
    sim_worlds.await_start(world)
    local stream <close> = world:connect(1)
    for _, second in ipairs { 6, 7, 47 } do
      assert(world:run(second * 1000 + 300 - world:now()))
      stream:write(http.request "GET /livez")
      assert(world:run(100))
      assert.equal(os.date("!%a, %d %b %Y %H:%M:%S GMT", FIRST_SECOND + second), stream:read():match "Date: (.-)\r\n")
    end
  end)
end)

describe("the form of a response", function()
  local node
  lazy_setup(function()
    node = http.node()
    node:put("a", "1")
  end)
  lazy_teardown(function() node:__close() end)

  for _, row in ipairs {
    { JSON, "*/*" }, { JSON, "application/*" }, { JSON, "text/html" }, { JSON, "" }, { JSON, ",;,;q=,*;" },
    { JSON, "JSON, RAW;q=0" }, { JSON, "JSON, RAW;q=0.1" }, { JSON, "RAW;q=0" }, { JSON, "RAW ; Q=0.000" },
    { JSON, "RAW;q=0.5, */*" }, { JSON, "RAW;q=.2, *;q=.3" }, { JSON, "RAW;q=0.998, JSON;q=0.999" },
    { JSON, 'JSON;q=0.5;a="\\",RAW,"' }, { JSON, "RAW;q=0.5", "JSON" }, { JSON, "RAW;a=b;q=0" },
    { RAW, "RAW" }, { RAW, "JSON, RAW" }, { RAW, "RAW, */*" }, { RAW, "JSON;q=0.9, RAW;q=1.0" },
    { RAW, "Application/Octet-Stream;q=0.001" }, { RAW, "JSON;q=0, */*" }, { RAW, "JSON;q=0.1, application/*" },
    { RAW, "*/*;q=0.9, application/*;q=0.1, RAW;q=0.2" }, { RAW, "text/html", "RAW" }, { RAW, "RAW;q=high" },
  } do
    local headers <const> = {}
    for i = 2, #row do headers[i - 1] = "Accept: " .. row[i]:gsub("%u+", { JSON = JSON, RAW = RAW }) end
    it(("is %s for %s"):format(row[1], table.concat(headers, " and ")), function()
      assert.equal(row[1], node:ask("GET /kv/a", nil, headers).headers["content-type"])
    end)
  end

  it("is a stream only if the client prefers it", function()
    for accept, type in pairs {
      ["text/event-stream;q=0"] = JSON, ["text/event-stream;q=0.5, application/json"] = JSON,
      ["text/event-stream, application/json;q=0.5"] = "text/event-stream; charset=utf-8",
    } do
      local headers <const> = node:ask("HEAD /watch?key=a&wait=0ms", nil, { "Accept: " .. accept }).headers
      assert.same({ type, "Accept" }, { headers["content-type"], headers.vary }, accept)
    end
  end)

  it("is compressed only if the client prefers it", function()
    for codings, coding in pairs {
      ["gzip;q=0"] = false, ["gzip;q=0.5, identity"] = false, ["notgzip"] = false, ["*, gzip;q=0"] = false,
      ["br, GZIP;q=0.1"] = "gzip", ["identity;q=0, *"] = "gzip", ["gzip, identity"] = "gzip",
    } do
      local response <const> = node:ask("GET /ui/", nil, { "Accept-Encoding: " .. codings })
      assert.equal(coding, response.headers["content-encoding"] or false, codings)
    end
  end)
end)

describe("an event stream", function()
  it("tells nginx not to buffer it, and has no character that Python takes for the end of a line", function()
    local node <close> = http.node()
    local PART_BYTES <const> = 12288 -- a long value is written in parts of this size
    local value <const> = ("x"):rep(PART_BYTES - 1) .. "\u{2028}\u{2029}\u{85}\u{2027}\u{a0}\n"
    node:put("k%E2%80%A8", value)
    local connection <close> = node:connect()
    connection:send(http.request("GET /watch?prefix=&after=0", nil, { EVENTS }))
    assert.equal("no", connection:receive_head().headers["x-accel-buffering"])
    local data <const> = connection:expect "]}\n\n":match "data: (.*)\n\n$"
    assert.matches('x\\u2028\\u2029\\u0085\u{2027}\u{a0}\\n"', data, 1, true)
    assert.matches('"k\\u2028"', data, 1, true)
    assert.equal(value, json.decode(data).changes[1].value)
  end)

  describe("at an unavailable node", function()
    local node, fake, console
    before_each(function()
      fake = fake_node.create()
      node = http.node({ tokens = true }, fake)
      console = "X-Token: " .. node.server:console_secret()
    end)
    after_each(function() node:__close() end)

    local function assert_event(start, response)
      assert.same({ 200, "text/event-stream; charset=utf-8" }, { response.status, response.headers["content-type"] })
      assert.matches("^" .. start .. '\ndata: {"ok":false,[^\n]*}\n\n$', response.body)
    end

    it("has the error as an event that keeps the client's id, even before the token is checked", function()
      fake:set_freshness("no_leader", true)
      wait_until(function() return node:ask("GET /watch?key=a&wait=0ms", nil, { console }).status == 503 end)
      for _, token in ipairs { console, "X-Token: " .. ("x"):rep(43) } do
        assert_event("event: no_leader", node:ask("GET /watch?key=a", nil, { EVENTS, token }))
        local again <const> = node:ask("GET /watch?key=a", nil, { EVENTS, token, "Last-Event-ID: 7" })
        assert_event("id: 7\nevent: no_leader", again)
      end
    end)

    it("has the timeout of its first read as an event", function()
      fake:hold_reads(true)
      local connection <close> = node:connect()
      connection:send(http.request("GET /watch?key=a", nil, { EVENTS, console }))
      wait_until(function() return #fake:held_reads() == 1 end)
      fake:complete_read(1, "timeout")
      assert_event("event: timeout", connection:receive())
    end)

    it("does not replace the status of a lasting error, or of another route", function()
      fake:refuse_reads "no_leader"
      assert.equal(401, node:ask("GET /watch?key=a", nil, { EVENTS }).status)
      assert.equal(400, node:ask("GET /watch", nil, { EVENTS, console }).status)
      assert.equal(503, node:ask("GET /kv/a", nil, { EVENTS, console }).status)
    end)
  end)
end)
