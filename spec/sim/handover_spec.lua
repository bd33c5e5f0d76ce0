-- Tests that a planned change of the leader only delays requests, while a failure of the leader is reported at once.
local consul = require "spec.support.consul"
local frames = require "spec.support.h2_frames"

local DELAY_MS <const> = 10 -- in each direction
local ELECTION_MS <const> = 600
local WAIT_MS_MAX <const> = 4 * ELECTION_MS
local ADD <const>, ONE <const> = "POST /kv/add?forward=true", '{"key":"n","by":1}'

local c, other -- `other` is a second follower

local function start(config)
  config = config or {}
  config.nodes, config.wire, config.byte_ns = config.nodes or 3, true, 0
  config.net = { delay_us = DELAY_MS * 1000, jitter_us = 0 }
  c = consul.cluster(config)
  for node = 1, config.nodes do
    if node ~= c.leader and node ~= c.follower then other = node end
  end
  assert.equal(200, c:ask("PUT /kv/n?raw", "0").status)
  c:run(200)
end

local function send(node, line, body) return c:send(line, body, { node = node }) end
local function ask(node, line, body) return c:await(send(node, line, body)) end
local function sum() return tonumber(ask(c.follower, "GET /kv/n").json.value) end
local function transfer() assert(c.world:transfer(c.leader, c.follower)) end
local function stop() c.world:stop(c.leader) end

local function isolate(node, nodes)
  for peer = 1, nodes or 3 do
    c.world:cut(node, peer)
    c.world:cut(peer, node)
  end
end

local function make_reader(node)
  assert.equal(200, c:ask("PUT /cluster/members/n" .. node, '{"role":"reader"}').status)
end

-- Sends a request to each node every 10 ms, and returns how often each status has occurred. `events` maps times to
-- functions.
local function keep_sending(nodes, line, ms, body, events)
  local outcomes <const>, counts <const> = {}, {}
  for at_ms = 0, ms - 10, 10 do
    if events and events[at_ms] then events[at_ms]() end
    for _, node in ipairs(nodes) do table.insert(outcomes, send(node, line, body)) end
    c:run(10)
  end
  for _, outcome in ipairs(outcomes) do
    local status <const> = c:await(outcome).status
    counts[status] = (counts[status] or 0) + 1
  end
  return counts
end

local function addition(by)
  local body <const> = ('{"key":"n","by":%d}'):format(by)
  return ("%s HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n%s"):format(ADD, #body, body)
end

local function h2_addition(id)
  return frames.head(id, ADD) .. frames.data(id, ONE, true)
end

after_each(function() c:__close() end)

describe("a transfer", function()
  for _, line in ipairs { "GET /kv/n", "GET /watch?key=n&wait=1ms", "GET /cluster", "GET /v1/kv/n" } do
    it("fails no " .. line, function()
      start()
      transfer()
      assert.same({ [200] = 30 }, keep_sending({ 1, 2, 3 }, line, 100))
    end)
  end

  it("applies each forwarded write once", function()
    start()
    transfer()
    assert.same({ [200] = 30 }, keep_sending({ 1, 2, 3 }, ADD, 100, ONE))
    assert.equal(30, sum())
  end)

  it("applies each write of an HTTP/2 connection once", function()
    start()
    local stream <close> = c.world:connect(other)
    stream:write(frames.HELLO)
    transfer()
    for id = 1, 19, 2 do
      stream:write(h2_addition(id))
      c:run(10)
    end
    c:run(500)
    assert.equal(10, select(2, stream:read():gsub('"ok":true', "")))
    assert.equal(10, sum())
  end)

  it("refuses an HTTP/2 write whose body was dropped for lack of memory", function()
    start { options = { connections_bytes = "4MiB" } }
    local stream <close> = c.world:connect(other)
    stream:write(frames.HELLO .. frames.head(1, "PUT /kv/large?raw&forward=true", { "content-length", 3 << 20 }))
    c:run(10)
    transfer()
    stream:write(frames.head(3, "PUT /kv/n?raw&forward=true") .. frames.data(3, "1", true))
    c:run(500)
    assert.matches("no_leader", (stream:read()))
    assert.equal(0, sum())
  end)

  it("fails no upload that still needs seconds to reach the old leader", function()
    start()
    c.world:use_production_sizes()
    c.world:net({ delay_us = DELAY_MS * 1000, bandwidth = 50000 }, other, c.leader)
    local outcome <const> = send(other, "PUT /kv/large?raw&forward=true", ("v"):rep(100000))
    c:run(50)
    transfer()
    assert.equal(200, c:await(outcome).status)
  end)

  it("does not delay the redirect of a follower that knows a leader", function()
    start()
    transfer()
    local response <const>, ms <const> = ask(other, "PUT /kv/a?raw", "v")
    assert.equal(307, response.status)
    assert.is_true(ms < DELAY_MS, ms)
  end)

  for _, gap_ms in ipairs { 3, 15, 45 } do
    it(("keeps the order of additions pipelined every %d ms, and applies none twice"):format(gap_ms), function()
      start()
      local stream <close> = c.world:connect(other)
      for bit = 0, 29 do
        if bit == 2 then transfer() end
        stream:write(addition(1 << bit))
        c:run(gap_ms)
      end
      c:run(500)
      local expected, bit = 0, 0
      for status, body in stream:read():gmatch "HTTP/1.1 (%d+).-\r\n\r\n(%b{})" do
        if status == "200" then
          expected = expected + (1 << bit)
          assert.equal(tostring(expected), body:match '"value":"(%d+)"')
        else
          assert.equal("503", status)
        end
        bit = bit + 1
      end
      assert.same({ 30, expected }, { bit, sum() })
      assert.is_true(expected > 1 << 29)
    end)
  end

  it("does not repeat a write after a part of the next request has arrived", function()
    start()
    local stream <close> = c.world:connect(other)
    transfer()
    stream:write(addition(1) .. addition(2):sub(1, -2))
    c:run(500)
    stream:write "}"
    c:run(500)
    assert.matches("^HTTP/1.1 503.*leader_hint.*HTTP/1.1 200", (stream:read()))
    assert.equal(2, sum())
  end)

  for _, how in ipairs { "close", "reset" } do
    it(("leaves nothing behind if clients %s their connections while they wait"):format(how), function()
      start()
      local streams <const> = {}
      transfer()
      for step = 1, 12 do
        for node = 1, 3 do
          for _, bytes in ipairs { addition(1), frames.HELLO .. h2_addition(1) } do
            table.insert(streams, c.world:connect(node))
            streams[#streams]:write(bytes)
          end
        end
        c:run(8)
        while step % 3 == 0 and streams[1] do table.remove(streams):control(how) end
      end
      c:run(1000)
      for node = 1, 3 do
        local metrics <const> = ask(node, "GET /metrics").body
        assert.matches('="election"} 0\n', metrics)
        assert.matches('="forwarding"} 0\n', metrics)
      end
    end)
  end
end)

describe("writes that wait through a handover", function()
  local function put(node, key, value)
    local stream <const> = c.world:connect(node)
    stream:write(("PUT /kv/%s?raw&forward=true HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n%s")
      :format(key, #value, value))
    return stream
  end

  local function value_of(key) return ask(c.follower, "GET /kv/" .. key).json.value end

  -- Begins a transfer to a paused node, and returns a function that lets it end.
  local function stall_transfer(succeeds)
    start()
    c.world:pause(c.follower)
    transfer()
    c:run(12) -- so that the rounds of retries do not coincide with the end of the transfer
    return function()
      if succeeds then c.world:resume(c.follower) end
      c:run(1000)
      c.world:resume(c.follower)
      c:run(1000)
    end
  end

  for clients, half_closes in pairs { ["stay connected"] = false, ["close their sending side"] = true } do
    it("enter the log in order, also with those that arrive at its end, if some clients " .. clients, function()
      local finish <const>, streams <const> = stall_transfer(false), {}
      for i = 1, 120 do
        streams[i] = c.world:connect(c.leader)
        streams[i]:write(addition(1))
        if half_closes and i % 3 == 0 then streams[i]:control "shutdown" end
        c:run(7)
      end
      finish()
      for i, stream in ipairs(streams) do assert.matches(('^HTTP/1.1 200.*"value":"%d"'):format(i), (stream:read())) end
    end)
  end

  for _, case in ipairs {
    { "the transfer fails", at = "leader" },
    { "the transfer fails, and a follower forwards them", at = "other" },
    { "the old leader forwards them", at = "leader", succeeds = true },
    { "a follower forwards them to the successor", at = "other", succeeds = true },
  } do
    it("are not overwritten by earlier ones that their clients have given up, if " .. case[1], function()
      local finish <const> = stall_transfer(case.succeeds)
      local node <const>, streams <const> = case.at == "leader" and c.leader or other, {}
      c.world:use_production_sizes()
      c.world:net { delay_us = DELAY_MS * 1000, jitter_us = 5000 }
      for key = 1, 4 do
        local old <const> = put(node, key, ("o"):rep((key - 1) % 2 * 200000 + 1))
        c:run(45)
        old:control "close"
        c:run(5)
        streams[key] = put(node, key, "new")
      end
      finish()
      for key = 1, 4 do
        assert.matches("^HTTP/1.1 200", (streams[key]:read()))
        assert.equal("new", value_of(key):sub(1, 3))
      end
    end)
  end

  it("are not overwritten by one that was given up on its way to the leader, at any moment #long", function()
    for patience_ms = 200, 400, 4 do
      local finish <const> = stall_transfer(false)
      c.world:net({ delay_us = 40000 }, other, c.leader)
      c.world:net({ delay_us = 40000 }, c.leader, other)
      local old <const> = put(other, "a", "old")
      c:run(patience_ms)
      old:control "close"
      c:run(1)
      put(other, "a", "new")
      finish()
      assert.equal("new", value_of "a", patience_ms)
      c:__close()
    end
    start()
  end)

  it("are forwarded together even if their clients have closed their sending side, and get their responses", function()
    stall_transfer(true)
    local streams <const> = {}
    for key = 1, 30 do
      streams[key] = put(c.leader, key, "v")
      streams[key]:control "shutdown"
      c:run(1)
    end
    c:run(50)
    local later <const> = send(c.leader, ADD, ONE)
    c.world:resume(c.follower)
    local response <const>, ms <const> = c:await(later)
    assert.equal(200, response.status)
    assert.is_true(ms < 25 * DELAY_MS, ms)
    for key = 1, 30 do assert.matches("^HTTP/1.1 200", (streams[key]:read())) end
  end)

  it("delay no other client while one of them, whose client is still connected, crosses a slow link", function()
    start()
    c.world:use_production_sizes()
    c.world:net({ delay_us = DELAY_MS * 1000, bandwidth = 250000 }, other, c.follower)
    transfer()
    c:run(25)
    put(other, "large", ("v"):rep(400000))
    c:run(300)
    c.world:connect(other):write(addition(1):rep(30))
    c:run(200)
    assert.equal(30, sum())
  end)

  it("delay no error at a node that is cut off while an abandoned one is on its way", function()
    start()
    transfer()
    local old <const> = put(other, "a", "old")
    c:run(80)
    isolate(other)
    c:run(1000)
    assert.equal("", (old:read() or ""))
    old:control "close"
    c:run(1)
    local response <const>, ms <const> = ask(other, ADD, ONE)
    assert.equal(503, response.status)
    assert.is_true(ms < 50, ms)
  end)

  it("delay no write once the handover is over, even under steady load from clients that half-close", function()
    stall_transfer(true)
    for step = 1, 100 do
      if step == 20 then c.world:resume(c.follower) end
      local stream <const> = put(other, "a", "v")
      c:run(4)
      stream:control "shutdown"
      if step > 80 then assert.matches('="election"} 0\n', ask(other, "GET /metrics").body) end
    end
  end)
end)

describe("a leader that leaves", function()
  for _, at in ipairs { "leader", "follower" } do
    it("answers the request for its removal that the " .. at .. " may forward", function()
      start()
      assert.equal(200, ask(c[at], ("DELETE /cluster/members/n%d?forward=true"):format(c.leader)).status)
      assert.is_nil(c.world:membership(c.leader))
    end)
  end

  local function stop_after_transfer()
    transfer()
    assert(c.world:run(1000, function() return c.world:leader() == c.follower end))
    stop()
  end

  for _, way in ipairs {
    { "a stop", stop },
    { "a stop just after a transfer", stop_after_transfer },
    { "its removal", function() c:send(("DELETE /cluster/members/n%d?forward=true"):format(c.leader)) end },
  } do
    for _, role in ipairs { "voter", "reader" } do
      it(("by %s fails no write at a distant %s"):format(way[1], role), function()
        start { nodes = 5 }
        if role == "reader" then make_reader(other) end
        c.world:net { delay_us = 200, jitter_us = 0 }
        for node = 1, 5 do
          c.world:net({ delay_us = 35000 }, node, other)
          c.world:net({ delay_us = 35000 }, other, node)
        end
        c:run(2000)
        assert.same({ [200] = 30 }, keep_sending({ other }, ADD, 300, ONE, { [40] = way[2] }))
        assert.equal(30, sum())
      end)
    end
  end

  it("by a stop does not wait for a distant member that is down", function()
    start()
    c.world:net({ delay_us = 200000 }, other, c.leader)
    c:run(2000)
    c.world:kill(other)
    c:run(3000)
    stop()
    assert.is_true(c.world:run(400, function() return c.world:state(c.leader) == "down" end))
  end)

  it("by a stop fails no write if slow disks make the transfer longer than an election timeout", function()
    start()
    c.world:net { delay_us = 30000, jitter_us = 0 }
    for node = 1, 3 do c.world:sync_latency(node, 200) end
    assert.same({ [200] = 150 }, keep_sending({ other }, ADD, 1500, ONE, { [410] = stop }))
    assert.equal(150, sum())
  end)
end)

describe("a request without a leader", function()
  local function assert_refused(node, line, within_ms)
    local response <const>, ms <const> = ask(node, line, line == ADD and ONE or nil)
    assert.same({ 503, "no_leader" }, { response.status, response.json.err_code })
    assert.is_true(ms <= within_ms, ms)
    return ms
  end

  for _, after in ipairs { "", ", even just after a transfer" } do
    local function begin()
      start()
      if after == "" then return c.leader end
      transfer()
      c:run(200)
      return c.follower
    end

    it("gets 503 at once after a kill" .. after, function()
      local leader <const> = begin()
      c.world:kill(leader)
      c.world:kill(6 - leader - other)
      for _ = 1, 10 do assert_refused(other, ADD, 3 * DELAY_MS) end
      c:run(100)
      for _, line in ipairs { ADD, "GET /kv/n", "GET /watch?key=n" } do assert_refused(other, line, 5) end
    end)

    it("gets 503 at once after an isolation" .. after, function()
      local leader <const> = begin()
      isolate(leader)
      isolate(other)
      c:run(ELECTION_MS + DELAY_MS)
      for node = 1, 3 do
        for _, line in ipairs { ADD, "GET /kv/n", "GET /watch?key=n" } do assert_refused(node, line, 5) end
      end
    end)
  end

  it("gets 503 at once although an abandoned write of Consul's API still waits", function()
    start()
    isolate(other)
    c:run(ELECTION_MS + DELAY_MS)
    local stream <const> = c.world:connect(other)
    stream:write "PUT /v1/kv/n HTTP/1.1\r\nHost: h\r\nContent-Length: 1\r\n\r\n1"
    c:run(10)
    stream:control "close"
    c:run(100)
    assert_refused(other, ADD, 5)
  end)

  it("gets 503 at once if the leader has lost its majority, and the follower does not know yet", function()
    start { nodes = 5 }
    for node = 1, 5 do
      if node ~= c.leader and node ~= other then isolate(node, 5) end
    end
    assert(c.world:run(1000, function() return c.world:position(c.leader) ~= "leader" end))
    assert_refused(other, ADD, 5 * DELAY_MS)
  end)

  it("waits for at most four election timeouts if the handover fails", function()
    start()
    transfer()
    assert(c.world:run(100, function() return c.world:position(c.follower) == "candidate" end))
    isolate(c.follower)
    assert.is_near(WAIT_MS_MAX, assert_refused(c.follower, ADD, WAIT_MS_MAX + 5), 50)
    c:run(50)
    assert_refused(c.follower, ADD, 5)
  end)

  it("waits for at most four election timeouts if one transfer after the other fails", function()
    start()
    isolate(c.follower)
    transfer()
    c:run(15) -- so that no retry falls between two transfers
    local outcome <const> = send(c.leader, ADD, ONE)
    for _ = 1, WAIT_MS_MAX + DELAY_MS do
      c:run(1)
      c.world:transfer(c.leader, c.follower)
    end
    assert.equal(503, assert(outcome(), "the write still waits").status)
  end)

  it("stops waiting when the leader loses its majority during the transfer", function()
    start()
    transfer()
    isolate(c.leader)
    local response <const>, ms <const> = ask(c.leader, ADD, ONE)
    assert.equal(503, response.status)
    assert.is_true(ms < ELECTION_MS, ms)
  end)

  it("is not repeated if its response is lost during a handover", function()
    start()
    assert.equal(200, ask(other, ADD, ONE).status)
    local outcome <const> = send(other, ADD, ONE)
    c:run(DELAY_MS + 5)
    c.world:silence(other, c.leader, "forwarding")
    transfer()
    assert.equal(504, c:await(outcome).status)
    assert.equal(2, sum())
  end)
end)

describe("a connection for forwarded writes", function()
  it("fails no pipelined writes at the end of its idle timeout", function()
    start { options = { idle_timeout_ms = 1000 } }
    assert.equal(200, ask(other, ADD, ONE).status)
    c:run(1000 - DELAY_MS)
    local stream <close> = c.world:connect(other)
    stream:write(addition(1):rep(3))
    c:run(200)
    assert.equal(4, sum())
  end)

  it("stays open if the right member responds, whose name the client does not get", function()
    start()
    local function accepted()
      return ask(c.leader, "GET /metrics").body:match "\nkvserver_http_connections_accepted_total (%d+)"
    end
    local function forward()
      local response <const> = ask(other, "GET /cluster?forward=true")
      assert.same({ 200 }, { response.status, response.headers["x-responding-member"] })
    end
    forward()
    local first <const>, second <const> = accepted(), accepted()
    for _ = 1, 5 do forward() end
    assert.equal(second - first, accepted() - second)
  end)

  it("fails no write if the leader has a shorter idle timeout than the follower", function()
    start { options = { idle_timeout_ms = 1000 } }
    c.world:configure { nodes = 3, wire = true, options = { idle_timeout_ms = 60000 } }
    c.world:kill(other)
    assert(c.world:restart(other))
    c:run(1000)
    assert.equal(200, ask(other, ADD, ONE).status)
    c:run(1000 - DELAY_MS)
    assert.equal(200, ask(other, ADD, ONE).status)
  end)

  it("is replaced if the leader reboots and is elected again", function()
    start()
    keep_sending({ other }, ADD, 100, ONE) -- opens several connections
    local lost <const> = send(other, ADD, ONE)
    c:run(DELAY_MS + 5)
    c.world:crash(c.leader)
    c:run(100)
    assert(c.world:restart(c.leader))
    for _, node in ipairs { c.follower, other } do c.world:cut(node, 6 - c.leader - node) end
    c:run(215)
    c.world:campaign(c.leader)
    c:run(200)
    assert.equal(c.leader, (c.world:leader()))
    assert.same({ [200] = 100 }, keep_sending({ other }, ADD, 1000, ONE))
    assert.equal(504, lost().status)
  end)

  it("completes a slow upload although the leader is elected again meanwhile", function()
    start()
    c.world:net({ bandwidth = 20000 }, other, c.leader)
    local outcome <const> = send(other, "PUT /kv/large?raw&forward=true", ("v"):rep(40000))
    c:run(50)
    transfer()
    c:run(150)
    assert(c.world:transfer(c.follower, c.leader))
    local response <const>, ms <const> = c:await(outcome)
    assert.equal(200, response.status)
    assert.is_true(ms > 2 * ELECTION_MS, ms)
  end)

  it("outlasts a short hang of the leader, so that a write of Consul's API goes to the successor", function()
    start()
    assert.equal(200, ask(other, ADD, ONE).status)
    c.world:pause(c.leader)
    local outcome <const> = send(other, "PUT /v1/kv/n", "2")
    c:run(1100)
    c.world:resume(c.leader)
    assert.equal(200, c:await(outcome).status)
    assert.equal(2, sum())
  end)
end)

describe("a member without a leader", function()
  it("tells a forwarding member of 0.11.0 that it need not wait for a handover", function()
    start()
    isolate(other)
    c:run(WAIT_MS_MAX)
    local response <const> = c:await(c:send(ADD, ONE, { node = other, headers = { ["X-Forwarded-By-Member"] = "n9" } }))
    assert.same({ 503, "true" }, { response.status, response.headers["x-no-handover"] })
  end)
end)
