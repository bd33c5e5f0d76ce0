-- Tests the links between the nodes of another server.
local external = require "spec.support.external"
local httpclient = require "kvserver.httpclient"
local kv = require "kvserver.scenario"
local mock = require "spec.support.mock_server"
local uv = require "luv"

local function expect(verdict, text, f)
  return external.expect(verdict, text, mock.describe { has_leader = true }, function(c)
    f(c, table.unpack(c:nodes()))
  end, { nodes = 3 })
end

local function send(from, to, text, path)
  return assert(from:http("POST", path or "/send", { body = to.id .. " " .. text, timeout_ms = 600000 })).status
end

local function await_note(node, text)
  kv.eventually(text, "10s", function() return node:log("POST /note " .. text)[1] end)
end

-- Runs f, and waits until a cut has stopped something.
local function await_stop(c, f, ...)
  local before <const> = c.world.relays.stopped_count
  local task <const> = kv.spawn(f, ...)
  kv.eventually("a cut stops it", "10s", function() return c.world.relays.stopped_count > before end)
  return task
end

describe("a cut between the nodes of another server", function()
  it("holds the bytes of an open connection until it ends, and leaves other links alone", function()
    expect("pass", nil, function(c, n1, n2, n3)
      assert.equal(200, send(n1, n2, "before"))
      c.net:partition { { n1 }, { n2, n3 } }
      local held <const> = await_stop(c, send, n1, n2, "during")
      assert.equal(200, send(n3, n2, "beside"))
      await_note(n2, "beside")
      assert.same({}, n2:log "during")
      c.net:heal()
      assert.equal(200, held:join())
      await_note(n2, "during")
    end)
  end)

  it("keeps a new connection from its node, and closes it afterwards #long", function()
    expect("pass", nil, function(c, n1, n2)
      c.net:isolate(n1)
      local parked <const> = await_stop(c, send, n1, n2, "during")
      c.net:heal()
      assert.equal(502, parked:join())
      assert.equal(200, send(n1, n2, "after"))
      await_note(n2, "after")
      assert.same({}, n2:log "during")
    end)
  end)

  it("can have one direction", function()
    expect("pass", nil, function(c, n1, n2)
      c.net:oneway(n2, n1)
      local unanswered <const> = await_stop(c, send, n1, n2, "arrives")
      await_note(n2, "arrives")
      assert.is_true(unanswered:is_running())
      c.net:reconnect(n2, n1)
      assert.equal(200, unanswered:join())
    end)
  end)

  it("does not affect a client that uses the address of a relay #long", function()
    expect("pass", nil, function(c, n1, n2)
      c.net:isolate(n2)
      await_stop(c, send, n1, n2, "during")
      local client <close> = httpclient.open { port = tonumber(c.world.nodes.n2.address:match "%d+$") }
      assert.equal(200, client:request { target = "/healthz", timeout_ms = 60000 }.status)
    end)
  end)

  it("also stops a sender that has closed its socket before the relay looks for it #long", function()
    expect("pass", nil, function(c, n1, n2, n3)
      assert.equal(200, send(n3, n2, "before"))
      c.net:oneway(n1, n2)
      local curl <const> = ("curl -s -d 'n2 forgotten' http://%s/forget >/dev/null"):format(c.world.addresses.n1)
      await_stop(c, function() assert(os.execute(curl)) end) -- the relays stand still meanwhile
      assert.equal(200, send(n3, n2, "after"))
      await_note(n2, "after")
      assert.same({}, n2:log "forgotten")
    end)
  end)

  it("is undecided if no node has ever used a relay, whether the scenario fails or not #long", function()
    expect("undecided", "no link could be cut", function(c, n1)
      c.net:isolate(n1)
      c.kv.put("a", "1")
    end)
    expect("undecided", "no link could be cut", function(c, n1)
      c.net:isolate(n1)
      assert.is_false(c:client { via = n1, timeout = "60s" }:put("a", "1").ok)
    end)
  end)
end)

describe("the datagrams between the nodes of another server", function()
  it("pass the relays of both nodes, unless their direction is cut", function()
    local network <const> = require("kvserver.world.external.relays").new(function() end)
    local _ <close> = setmetatable({}, { __close = function() network:close() end })
    local host <const>, nodes <const>, got <const> = require("kvserver.cluster").own_host(), {}, {}
    for _, id in ipairs { "n1", "n2" } do
      local udp <const> = uv.new_udp()
      assert(udp:bind("127.0.0.1", 0))
      local port <const> = udp:getsockname().port
      udp:recv_start(function(_, bytes, source) got[#got + 1] = bytes and bytes .. " from " .. source.ip end)
      network:open(id, { host = "127.0.0.1", port = port, address = host .. ":" .. port }, true)
      nodes[id] = { udp = udp, port = port }
    end
    network:set("n1", "n2", true)
    nodes.n1.udp:try_send("cut", host, nodes.n2.port)
    nodes.n2.udp:try_send("back", host, nodes.n1.port)
    require "spec.support.wait_until"(function() return got[1] end)
    network:set("n1", "n2", false)
    nodes.n1.udp:try_send("healed", host, nodes.n2.port)
    require "spec.support.wait_until"(function() return got[2] end)
    for _, node in pairs(nodes) do node.udp:close() end
    assert.same({ "back from " .. host, "healed from " .. host }, got)
  end)
end)
