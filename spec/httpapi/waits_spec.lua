-- Tests the metrics that show what requests wait for (src/httpapi/request/waits.h), and whether a node is behind.
local etcd = require "spec.support.etcd"
local examples = require "spec.support.examples"

local c, at

local function start(config)
  config.nodes = 3
  c = etcd.cluster(config)
  at = { node = c.follower }
  c:put("a", "1")
  c:run(50)
end

-- Returns the values of a metric by its label, and the labels in their order.
local function series(name, options)
  local values <const>, labels <const> = {}, {}
  for label, value in c:ask("GET /metrics", nil, options).body:gmatch("\n" .. name .. '{%a+="([%w_]+)"} (%S+)') do
    values[label], labels[#labels + 1] = tonumber(value), label
  end
  return values, labels
end

-- Returns the waits that have requests.
local function waiting(options)
  local counts <const> = series("kvserver_requests_waiting", options)
  assert.is_number(counts.commit)
  for name, count in pairs(counts) do counts[name] = count ~= 0 and count or nil end
  return counts
end

-- Returns the names in the first column of the table below a heading.
local function documented(heading)
  local names <const> = {}
  local section <const> = examples.open("src/manual/reference/metrics.md"):section(heading)
  for name in section:gmatch "\n| `([%w_]+)` |" do names[#names + 1] = name end
  return names
end

describe("kvserver_requests_waiting", function()
  after_each(function() c:__close() end)

  it("has the waits of the manual", function()
    start {}
    assert.same(documented "What requests wait for", select(2, series "kvserver_requests_waiting"))
  end)

  it("shows the commit at the leader, and forwarding at a follower, while the disks are slow", function()
    start {}
    for node = 1, 3 do c.world:sync_latency(node, 300) end
    c:send("PUT /kv/a?raw", "2")
    c:send("PUT /v1/kv/a", "3", at)
    c:begin("lock/unlock", { key = "job/1" }, at)
    c:run(50)
    assert.same({ { commit = 3 }, { forwarding = 2 } }, { waiting(), waiting(at) })
    c:run(2000)
    assert.same({ {}, {} }, { waiting(), waiting(at) })
  end)

  it("shows reads and the search for a leader at a node whose leader is gone", function()
    start {}
    c.world:pause(c.leader)
    c.world:pause(6 - c.leader - c.follower)
    c:send("GET /kv/a", nil, at)
    c:send("GET /kv/a?read=stale&min_index=999", nil, at)
    c:run(50)
    assert.same({ read_index = 1, applying = 1 }, waiting(at))
    c:run(10000)
    c:send("PUT /v1/kv/a", "2", at)
    c:run(50)
    assert.same({ election = 1 }, waiting(at))
    c:run(10000)
    assert.same({}, waiting(at))
  end)

  it("shows the reads of a client that does not read, until it disconnects", function()
    start { byte_ns = 0 }
    c:put("large", ("v"):rep(50000))
    local socket <const> = c.world:connect(c.leader)
    c:run(5) -- only an open connection can pause
    socket:control "pause"
    socket:write(("GET /kv/large HTTP/1.1\r\nHost: kv\r\n\r\n"):rep(200))
    c:run(200)
    assert.is_true(waiting().client > 0)
    socket:__close()
    c:run(200)
    assert.same({}, waiting())
  end)

  it("shows the writes that the leader holds back", function()
    start { part_items = 8 }
    c:fill("k", 2000, "v")
    for node = 1, 3 do c.world:sync_latency(node, 300) end
    for _ = 1, 20 do c:begin("kv/deleterange", etcd.prefix "k") end
    c:run(50)
    local counts <const> = waiting()
    assert.is_true(counts.backlog > 0)
    assert.equal(20, counts.backlog + counts.commit)
    c:run(10000)
    assert.same({}, waiting())
  end)

  it("shows the removal of a token", function()
    start { options = { tokens = true } }
    c:ask("POST /tokens", '{"id":"old","admin":true}')
    local removal <const> = c:send "DELETE /tokens/old"
    c:run(50)
    assert.same({ token_removal = 1 }, waiting())
    c:await(removal)
    assert.same({}, waiting())
  end)

  it("counts neither watches nor waiters for a lock", function()
    start {}
    local _ <const> = c:watch({ key = "a" }, at)
    for _ = 1, 2 do c:begin("lock/lock", { name = "am9i" }, at) end
    c:send("GET /watch?key=a", nil, at)
    c:send("GET /v1/kv/a?index=999", nil, at)
    c:run(300)
    assert.same({}, waiting(at))
  end)
end)

describe("a follower with a slow disk", function()
  it("has kvserver_behind at 1 although it keeps catching up, until its disk is fast again", function()
    start { inflight_max = 2 }
    local _ <close> = c
    local function behind(options) return c:ask("GET /metrics", nil, options).body:match "\nkvserver_behind (%d)" end
    c.world:sync_latency(c.follower, 200)
    for step = 1, 100 do
      c:put("a", "2")
      c:run(20)
      if step > 20 then assert.same({ "1", "0" }, { behind(at), behind() }) end
    end
    c.world:sync_latency(c.follower, 0)
    c:run(1500)
    assert.equal("0", behind(at))
  end)

  it("logs the beginning and the end only of a long stretch", function()
    start { inflight_max = 2 }
    local _ <close> = c
    for _, expected in ipairs { { 2000, "" }, { 7000, "behind no_longer_behind " } } do
      c.world:sync_latency(c.follower, 200)
      for _ = 1, expected[1] // 20 do
        c:put("a", "2")
        c:run(20)
      end
      c.world:sync_latency(c.follower, 0)
      c:run(1500)
      local events = ""
      for event in c.world:log(c.follower):gmatch "event=([%w_]*behind)" do events = events .. event .. " " end
      assert.equal(expected[2], events)
    end
  end)
end)

describe("kvserver_share_used_ratio", function()
  after_each(function() c:__close() end)

  it("has the shares of the manual, and grows with their use", function()
    start {}
    local before <const>, names <const> = series "kvserver_share_used_ratio"
    assert.same(documented "Memory pools", names)
    local creations <const> = {}
    for i = 1, 1311 do creations[i] = { create_request = { key = "a" } } end
    local stream <const> = c:stream("watch", creations)
    assert.equal(#creations, #stream:read(1000))
    assert.same({ 0, 0.01 }, { before.watches, series "kvserver_share_used_ratio".watches })
  end)
end)
