-- Tests what handovers (src/raft/handover.h) and changes of the tokens do to the writes that a leader holds back.
local consul = require "spec.support.consul"

local VALUE <const>, WRITE_MS <const> = ("v"):rep(5000), 50 -- the time on a link

local c

local function start(options, window_bytes)
  c = consul.cluster {
    nodes = 3, byte_ns = 0, snapshot_threshold = 0, link_backlog_bytes = window_bytes or 4096,
    message_bytes_max = 40000, segment_bytes = 1 << 20, options = options,
  }
  c.world:net { bandwidth = #VALUE * 1000 // WRITE_MS, delay_us = 10000, jitter_us = 0 }
  c:run(500)
end

-- Sends writes for which the links need `ms`. Returns a function that waits for them, and lists those that have failed.
local function burst(ms, token)
  local outcomes <const> = {}
  for i = 1, ms // WRITE_MS do outcomes[i] = c:send(("PUT /kv/k%d?raw"):format(i), VALUE, { token = token }) end
  c:run(10)
  return function()
    local failed <const> = {}
    for i, outcome in ipairs(outcomes) do
      local response <const> = c:await(outcome)
      if response.status ~= 200 then failed[#failed + 1] = { key = "k" .. i, code = response.json.err_code } end
    end
    return failed
  end
end

local function has_new_leader() return (c.world:leader() or c.leader) ~= c.leader end

local function transfer() return c:send("POST /cluster/leader", ('{"id":"n%d"}'):format(c.follower)) end

describe("a handover", function()
  after_each(function() c:__close() end)

  for _, way in ipairs {
    { "a stop", function() c.world:stop(c.leader) end, wait_ms = 750, code = "no_leader" },
    { "the console", function() assert(c.world:transfer(c.leader, c.follower)) end, wait_ms = 2500 },
    { "POST /cluster/leader", transfer, wait_ms = 2500, status = 200 },
    { "the removal of the leader", function() return c:send("DELETE /cluster/members/n" .. c.leader) end,
      wait_ms = 2500, status = 307 },
  } do
    it(("by %s completes the held writes, and accepts new ones meanwhile"):format(way[1]), function()
      start()
      local failures <const> = burst(way.wait_ms * 9 // 10) -- heartbeats share the links
      local outcome <const> = way[2]()
      c:run(100)
      assert.equal(200, c:ask("PUT /kv/small?raw", "s").status)
      assert.same({}, failures())
      assert.is_true(c.world:run(100, has_new_leader))
      assert.equal(way.status, outcome and c:await(outcome).status)
    end)

    it(("by %s does not wait for the end of an overload"):format(way[1]), function()
      start()
      local failures <const> = burst(6000)
      way[2]()
      assert.is_true(c.world:run(way.wait_ms + 600, has_new_leader))
      local failed <const> = failures()
      assert.is_true(#failed > 0)
      for _, write in ipairs(failed) do
        assert.equal(way.code or "not_leader", write.code)
        assert.equal(404, c:ask("GET /kv/" .. write.key, nil, { node = c.follower }).status)
      end
    end)
  end

  it("returns the held writes of a follower, which sends them to the successor", function()
    start()
    local outcomes <const> = {}
    for i = 1, 70 do -- several share each connection to the leader
      outcomes[i] = c:send("PUT /kv/k?raw&forward=true", VALUE, { node = c.follower })
    end
    c:run(50)
    c.world:stop(c.leader)
    for _, outcome in ipairs(outcomes) do assert.equal(200, c:await(outcome).status) end
  end)

  it("waits only if more than half a window is in transit", function()
    local WINDOW_BYTES <const>, COMMAND_BYTES <const> = 8192, 21 -- a command without its value
    for excess, status in pairs { [0] = 307, [1] = 200 } do
      start(nil, WINDOW_BYTES)
      local _ <close> = c
      c:send("PUT /kv/k?raw", VALUE:sub(1, WINDOW_BYTES // 2 - COMMAND_BYTES + excess))
      c:run(5)
      assert.is_true(c.world:transfer(c.leader, c.follower))
      assert.equal(status, c:ask("PUT /kv/small?raw", "s").status)
    end
  end)

  it("by a stop completes a large first burst, although the round trip has just grown", function()
    start { election_ms = "1500-3000" }
    c.world:net { delay_us = 85000, jitter_us = 0 }
    local failures <const> = burst(40 * WRITE_MS)
    c.world:stop(c.leader)
    assert.same({}, failures())
  end)

  it("by a stop admits no more than slow links can deliver in time", function()
    for _, burst_age_ms in ipairs { 10, 2000 } do
      start({ election_ms = "1000-2000" }, 16384)
      local _ <close> = c
      c.world:net { bandwidth = #VALUE * 1000 // WRITE_MS, delay_us = 80000, jitter_us = 0 }
      c:run(1000)
      local failures <const> = burst(4000)
      c:run(burst_age_ms)
      c.world:stop(c.leader)
      assert.is_true(c.world:run(1800, has_new_leader))
      for _, write in ipairs(failures()) do assert.matches("^not?_leader$", write.code) end
    end
  end)

  it("that waits keeps its successor, and is hurried by a stop", function()
    start()
    burst(6000)
    assert.is_true(c.world:transfer(c.leader, c.follower))
    assert.is_false(c.world:transfer(c.leader, 6 - c.leader - c.follower))
    c.world:stop(c.leader)
    assert.is_true(c.world:run(1350, has_new_leader))
    assert.equal(c.follower, (c.world:leader()))
  end)

  it("is forgotten if the leader steps down while it waits", function()
    start()
    burst(6000)
    assert.is_true(c.world:transfer(c.leader, c.follower))
    for node = 1, 3 do c.world:cut(c.leader, node); c.world:cut(node, c.leader) end
    assert.equal(503, c:ask("PUT /kv/held?raw", VALUE).status)
    local response <const>, ms <const> = c:ask("PUT /kv/a?raw&forward=true", "v")
    assert.equal("no_leader", response.json.err_code)
    assert.is_true(ms < 50, ms) -- it has not waited for a successor
  end)

  it("forwards a write that arrives during the transfer to the successor, if the client allows that", function()
    start()
    assert.is_true(c.world:transfer(c.leader, c.follower))
    local forwarded <const> = c:send("PUT /kv/a?raw&forward=true", "v")
    assert.equal("not_leader", c:ask("PUT /kv/b?raw", "v").json.err_code)
    assert.equal(200, c:await(forwarded).status)
    assert.equal(c.follower, (c.world:leader()))
  end)

  it("ends within a short request timeout", function()
    start { request_timeout_ms = 1500 }
    burst(6000)
    local response <const> = c:await(transfer())
    assert.equal(200, response.status, response.body)
  end)
end)

describe("a change of the tokens", function()
  local secrets

  local function change(line, body)
    local response <const> = c:ask(line, body)
    assert.equal(200, response.status, response.body)
    return response.json.secret
  end

  local function rotate() return change("POST /tokens/b/rotate", "{}") end

  before_each(function()
    start { tokens = true }
    secrets = {}
    for _, id in ipairs { "c", "b", "a" } do
      secrets[id] = change("POST /tokens", ('{"id":"%s","grants":{"":"rw"}}'):format(id))
    end
  end)
  after_each(function() c:__close() end)

  local function outlive_old_secret()
    change("POST /tokens/b/rotate", '{"expires_in_ms":2000}')
    secrets.b = change("POST /tokens/b/rotate", '{"expires_in_ms":100000}')
    c:run(2000)
  end

  for _, case in ipairs {
    { "creates a token", "POST /tokens", '{"id":"ab","admin":true}', refuses = "" },
    { "removes a token", "DELETE /tokens/b", refuses = "b" },
    { "removes the last token", "DELETE /tokens/c", refuses = "c" },
    { "replaces all tokens", "POST /tokens", '{"id":"b","admin":true,"remove_others":true}', refuses = "abc" },
    { "keeps the old secret", "POST /tokens/b/rotate", "{}", refuses = "" },
    { "revokes the oldest secret", "POST /tokens/b/rotate", "{}", prepare = rotate, refuses = "b" },
    { "drops an expired secret", "POST /tokens/b/rotate", "{}", prepare = outlive_old_secret, refuses = "" },
  } do
    it(("that %s refuses the held writes of {%s}"):format(case[1], case.refuses), function()
      if case.prepare then case.prepare() end
      local of_console <const>, failures <const>, refused = burst(1000), {}, ""
      for id in ("abc"):gmatch "." do failures[id] = burst(2 * WRITE_MS, secrets[id]) end
      change(case[2], case[3])
      for id in ("abc"):gmatch "." do
        local failed <const> = failures[id]()
        if #failed > 0 then
          refused = refused .. id
          assert.same({ { key = "k1", code = "overloaded" }, { key = "k2", code = "overloaded" } }, failed)
        end
      end
      assert.equal(case.refuses, refused)
      assert.same({}, of_console())
    end)
  end
end)
