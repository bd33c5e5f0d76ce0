-- Tests sync_p99_ms of GET /status.
local etcd = require "spec.support.etcd"

describe("sync_p99_ms", function()
  local c
  local function sync_ms(node) return c:ask("GET /status", nil, { node = node }).json.sync_p99_ms end
  local function write_for(seconds)
    for _ = 1, seconds do
      c:put("a", "1")
      c:run(1000)
    end
  end

  before_each(function() c = etcd.cluster { nodes = 3, sync_us = 1000 } end)
  after_each(function() c:__close() end)

  it("shows a slow disk only at its node, and forgets it after a minute", function()
    c.world:sync_latency(c.follower, 150)
    write_for(5)
    assert.near(150, sync_ms(c.follower), 5)
    assert.near(3, sync_ms(c.leader), 2)
    c.world:sync_latency(c.follower, 0)
    write_for(38)
    assert.near(150, sync_ms(c.follower), 25)
    write_for(22)
    assert.near(3, sync_ms(c.follower), 2)
    c:run(60000)
    assert.equal(0, sync_ms(c.follower))
  end)

  it("counts a sync that hangs with its age", function()
    c.world:hang_disk(c.follower, true)
    c:put("a", "1")
    c:run(90000)
    assert.near(90000, sync_ms(c.follower), 50)
  end)
end)
