--- Tests how long the HTTP server works in one turn of the event loop, and which connections it handles first. The
-- clock is simulated: a request for /path?us=1000 takes 1000 microseconds. With pieces=2, the response has two pieces,
-- and each piece takes 1000 microseconds.
local native_server = require "native.http_server"
local virtual_time = require "spec.support.virtual_time"

local function get(path)
  return ("GET %s HTTP/1.1\r\nHost: h\r\n\r\n"):format(path)
end

--- Connects `count` clients and sends one request from each client. Returns the clients. The server gives priority
-- to the first request of a connection, so the specs must use later requests.
local function clients(server, count, path)
  local list = {}
  for i = 1, count do
    list[i] = server:connect()
    list[i]:send(get(path or "/known"))
    server:turn()
    server:turn() -- the second turn clears the event in epoll
    list[i]:receive()
  end
  server:take()
  return list
end

--- Connects `count` clients from 127.0.0.`from`. Each of them sends enough requests as a stranger to be throttled.
local function strangers(server, count, from)
  local list = {}
  for i = 1, count do
    list[i] = server:connect(from)
    list[i]:send(get("/?stranger=1"):rep(16))
    server:turn()
    server:turn()
    list[i]:receive()
  end
  server:take()
  return list
end

--- Runs `count` turns. Returns one list per turn, with the paths of the requests that the server worked on.
local function turns(server, count)
  local list = {}
  for i = 1, count do
    server:turn()
    list[i] = server:take()
  end
  return list
end

virtual_time.use()

describe("a turn of the HTTP server", function()
  it("spends 3 ms on reading from clients, and continues with the remaining clients in the next turn", function()
    local server <close> = native_server.open()
    local many = clients(server, 8)
    for i = 1, 7 do many[i]:send(get("/" .. i .. "?us=1000")) end
    assert.same({ "/1", "/2", "/3" }, turns(server, 1)[1])
    many[8]:send(get "/8?us=1000")
    assert.same({ { "/4", "/5", "/6" }, { "/7", "/8" }, {} }, turns(server, 3))
    for i = 1, 8 do assert.matches("\r\n\r\n/" .. i .. "$", many[i]:receive()) end
  end)

  it("reads from cluster members first, even when clients use up the time of the turn", function()
    local server <close> = native_server.open()
    local member = clients(server, 1, "/raft/vote")[1]
    local many = clients(server, 4)
    many[1]:send(get "/1?us=5000")
    server:turn()
    for i = 1, 4 do many[i]:send(get("/" .. i .. "?us=5000")) end
    server:turn()
    server:take()
    member:send(get "/raft/append")
    assert.same({ "/raft/append", "/2" }, turns(server, 1)[1])
    assert.matches("/raft/append$", member:receive())
  end)

  it("reads the first request of a new connection before the requests of waiting clients", function()
    local server <close> = native_server.open()
    local many = clients(server, 4)
    local new = server:connect()
    for i = 1, 4 do many[i]:send(get("/" .. i .. "?us=3000")) end
    server:turn()
    server:take()
    new:send(get "/new")
    assert.same({ "/new", "/2" }, turns(server, 1)[1])
  end)

  it("spends 3 ms on producing responses, one piece per connection in round-robin order", function()
    local server <close> = native_server.open()
    local many = clients(server, 5)
    for i = 1, 5 do many[i]:send(get("/" .. i .. "?us=1000&pieces=2")) end
    assert.same({ { "/1", "/2", "/3" }, { "/4", "/1", "/5" }, { "/2", "/3", "/4" }, { "/5" }, {} }, turns(server, 5))
    for i = 1, 5 do assert.matches("\r\n0\r\n\r\n$", many[i]:receive()) end
  end)

  it("produces at least one piece of a response, even if this piece takes longer than 3 ms", function()
    local server <close> = native_server.open()
    local one, two = table.unpack(clients(server, 2))
    one:send(get "/1?us=9000&pieces=2")
    two:send(get "/2?us=9000&pieces=1")
    assert.same({ { "/1" }, { "/2" }, { "/1" }, {} }, turns(server, 4))
  end)

  it("answers a short request before it continues many long responses", function()
    local server <close> = native_server.open()
    local many = clients(server, 31)
    for i = 1, 30 do many[i]:send(get("/long?us=1000&pieces=9")) end
    turns(server, 25)
    many[31]:send(get "/short?us=10&pieces=1")
    server:turn()
    assert.matches("/short$", many[31]:receive())
  end)

  it("continues an incomplete response without new input from the client", function()
    local server <close> = native_server.open()
    local one = clients(server, 1)[1]
    one:send(get "/1?us=9000&pieces=3")
    assert.same({ { "/1" }, { "/1" }, { "/1" }, {} }, turns(server, 4))
  end)
end)

describe("the HTTP server, while it refuses requests,", function()
  local TURNS_MAX <const> = 10000000 -- throttled connections wait for a real timer

  -- Runs turns until the server has handled `count` requests. Returns one list of paths for each turn with work.
  local function busy_turns(server, count)
    local list <const> = {}
    for _ = 1, TURNS_MAX do
      local paths <const> = turns(server, 1)[1]
      if #paths > 0 then list[#list + 1] = paths end
      count = count - #paths
      if count <= 0 then return list end
    end
    error(count .. " requests were not handled")
  end

  -- Sends a request over each of three refused connections, and then over `other`. Returns the result of busy_turns.
  local function compete(server, refused, other)
    server:turn() -- clears old events in epoll, which would change the order
    for i = 1, 3 do refused[i]:send(get("/" .. i .. "?us=100")) end
    other:send(get "/other?us=100")
    return busy_turns(server, 4)
  end

  local function assert_throttled(list)
    assert.equal("/other", list[1][1])
    assert.same({ { "/2" }, { "/3" } }, { list[#list - 1], list[#list] })
  end

  it("serves other connections first, and only one stranger per turn", function()
    local server <close> = native_server.open()
    local many <const>, other <const> = strangers(server, 3), clients(server, 1)[1]
    assert_throttled(compete(server, many, other))
    assert.same({ { "/1", "/2", "/3", "/other" } }, compete(server, many, other)) -- they are no strangers any more
  end)

  it("does not throttle a stranger that has sent only a few requests", function()
    local server <close> = native_server.open()
    local few <const>, other <const> = clients(server, 3, "/?stranger=1"), clients(server, 1)[1]
    assert.same({ { "/1", "/2", "/3", "/other" } }, compete(server, few, other))
  end)

  it("lets throttled addresses take turns", function()
    local server <close> = native_server.open()
    local many <const>, one <const> = strangers(server, 6), strangers(server, 1, 2)[1]
    server:turn()
    for i = 1, 6 do many[i]:send(get "/many?us=100&stranger=1") end
    one:send(get "/one?us=100&stranger=1")
    assert.same({ "/one" }, busy_turns(server, 7)[2])
  end)

  it("does not throttle a member because a request that it has forwarded got a 429", function()
    local server <close> = native_server.open()
    local links <const>, other <const> = clients(server, 3, "/?forwarded=1&status=429"), clients(server, 1)[1]
    assert.same({ { "/1", "/2", "/3", "/other" } }, compete(server, links, other))
  end)

  it("throttles all connections of an address that got a 429, but no other address", function()
    local server <close> = native_server.open()
    local other <const>, refused <const> = server:connect(2), clients(server, 4)
    other:send(get "/known")
    refused[4]:send(get "/?status=429")
    busy_turns(server, 2)
    assert_throttled(compete(server, refused, other))
  end)

  it("answers all pipelined requests of throttled connections, but only a few per turn", function()
    local server <close> = native_server.open()
    local refused <const> = strangers(server, 8)
    for _, each in ipairs(refused) do each:send(get("/a?status=401&stranger=1&us=2"):rep(500)) end
    for _, paths in ipairs(busy_turns(server, 8 * 500)) do assert.is_true(#paths <= 128, #paths .. " in one turn") end
    for _, each in ipairs(refused) do assert.equal(500, select(2, each:receive():gsub("HTTP/1.1 401 ", ""))) end
  end)

  it("never throttles a cluster member", function()
    local server <close> = native_server.open()
    local members <const> = clients(server, 3, "/raft/vote?status=429")
    for i = 1, 3 do members[i]:send(get("/raft/" .. i .. "?us=100")) end
    assert.same({ { "/raft/1", "/raft/2", "/raft/3" } }, turns(server, 1))
  end)
end)

describe("the connections of the HTTP server", function()
  for kind, connect in pairs { waiting = clients, throttled = strangers } do
    it(("get responses to the requests that have arrived before a drain, even if they are %s"):format(kind), function()
      local server <close> = native_server.open()
      local many <const> = connect(server, 8)
      for i = 1, 8 do many[i]:send(get("/" .. i .. "?us=5000")) end -- a turn has time for only one of them
      server:drain()
      turns(server, 20)
      for i = 1, 8 do assert.matches("\r\n\r\n/" .. i .. "$", many[i]:receive()) end
    end)
  end

  local function is_served(server, client)
    client:receive()
    client:send(get "/a")
    for _ = 1, 3 do server:turn() end
    return client:receive():match("^HTTP/1.1 200 ") ~= nil
  end

  local function count_served(server, list)
    local count = 0
    for _, client in ipairs(list) do
      if is_served(server, client) then count = count + 1 end
    end
    return count
  end

  it("can all come from one address, but clients from a second address can take half of them", function()
    local server <close> = native_server.open(4)
    local first = {}
    for i = 1, 4 do first[i] = server:connect(2) end
    assert.equal(4, count_served(server, first))
    assert.matches("^HTTP/1.1 503 ", (function()
      local fifth = server:connect(2)
      fifth:send(get "/a")
      server:turn()
      return fifth:receive()
    end)())
    local second = { server:connect(3), server:connect(3) }
    assert.equal(2, count_served(server, second))
    assert.equal(2, count_served(server, first))
    local third = server:connect(3)
    assert.is_false(is_served(server, third))
    assert.equal(2, count_served(server, first))
  end)

  it("are not taken away from a client that waits for a response", function()
    local server <close> = native_server.open(2)
    local busy = { server:connect(2), server:connect(2) }
    for i = 1, 2 do busy[i]:send(get "/a?us=1&pieces=100") end
    server:turn()
    local other = server:connect(3)
    assert.is_false(is_served(server, other))
  end)
end)
