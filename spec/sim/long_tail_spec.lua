-- Tests the long tail: the entries that a node keeps for continuous backups, although its snapshot covers them.
local etcd = require "spec.support.etcd"

local TAIL <const> = 300
local FINGERPRINT_COUNT_AT <const> = 64 -- in the body of /backup/log

local function start(nodes, config)
  config = config or {}
  config.nodes, config.segment_bytes = nodes, config.segment_bytes or 8192
  config.snapshot_tail = config.snapshot_tail or 0
  config.snapshot_long_tail = config.snapshot_long_tail or TAIL
  return etcd.cluster(config)
end

local function value_of(number)
  return ("%10d"):format(number):rep(20)
end

-- Writes values of 200 bytes to one key.
local function write(c, count)
  for i = 1, count do
    assert.equal(200, c:ask("PUT /kv/0?raw", value_of(i)).status)
  end
end

local function snapshot(c, n)
  c:run(100)
  assert.equal(200, c:ask("POST /snapshot", nil, { node = n }).status)
  c:run(500)
end

local function tail_of(c, n)
  local status <const> = c.world:status(n)
  return status.snapshot_index + 1 - status.first_index
end

local function restart(c, n)
  assert(c.world:restart(n))
  c:run(2000)
end

local function oldest_segment(c, n)
  local oldest
  for name in pairs(c.world:files(n)) do
    if name:find "^wal/%x+%.wal$" and (not oldest or name < oldest) then oldest = name end
  end
  return oldest
end

describe("the long tail", function()
  it("stays on the leader and on its followers #long", function()
    local c <close> = start(3)
    write(c, 400)
    for n = 1, 3 do
      snapshot(c, n)
      assert.equal(TAIL, tail_of(c, n))
    end
  end)

  it("has at most 128 MiB #long", function()
    local c <close> = start(1, { segment_bytes = 8 << 20 })
    local value <const> = ("v"):rep(1 << 20)
    for _ = 1, 135 do
      assert.equal(200, c:ask("PUT /kv/0?raw", value).status)
    end
    snapshot(c, 1)
    assert.equal(127, tail_of(c, 1)) -- an entry is slightly larger than its value
  end)

  it("is read only after a start, and readers are told to wait for it #long", function()
    local c <close> = start(1)
    write(c, 600)
    snapshot(c, 1)
    local first, last = c.world:status(1).first_index, c.world:status(1).last_index
    local entries <const> = c.world:raft_log(1, first, last)
    c.world:crash(1)
    assert(c.world:restart(1))
    assert.is_true(tail_of(c, 1) < TAIL // 4)
    local statuses <const> = {}
    assert(c.world:run(2000, function() return c.world:leader() end))
    repeat
      local status <const> = c:ask("GET /backup/log?after=" .. first - 1).status
      statuses[status] = true
    until status ~= 503
    assert.same({ [200] = true, [503] = true }, statuses)
    assert.equal(TAIL, tail_of(c, 1))
    assert.same(entries, c.world:raft_log(1, first, last))
  end)

  it("is not needed for the fingerprints that reveal a rollback #long", function()
    local c <close> = start(1)
    write(c, 600)
    snapshot(c, 1)
    local before <const> = c.world:status(1)
    c.world:crash(1)
    assert(c.world:restart(1))
    assert(c.world:run(2000, function() return c.world:leader() end))
    local body <const> = c:ask("GET /backup/log?after=" .. before.last_index).body
    assert.equal(503, c:ask("GET /backup/log?after=" .. before.first_index - 1).status)
    assert.is_true(body:byte(FINGERPRINT_COUNT_AT) > 0)
  end)

  it("is given up if it is damaged, and the node starts #long", function()
    local c <close> = start(1)
    write(c, 200)
    snapshot(c, 1)
    c.world:crash(1)
    local damaged <const> = oldest_segment(c, 1)
    c.world:damage(1, damaged, "cut")
    restart(c, 1)
    assert.matches("segment_damaged", c.world:log(1))
    assert.is_nil(c.world:files(1)[damaged])
    assert.equal(value_of(200), c:ask("GET /kv/0?raw").body)
  end)

  it("gives way when another program fills the disk of an idle node #long", function()
    local c <close> = start(1)
    write(c, 400)
    snapshot(c, 1)
    c.world:set_free_space(1, 10000)
    c:run(1500)
    assert.equal(0, tail_of(c, 1))
    write(c, 100)
  end)

  it("gives way before the short tail #long", function()
    local c <close> = start(1, { snapshot_tail = 50, snapshot_long_tail = 1000 })
    write(c, 1000)
    snapshot(c, 1)
    c.world:set_free_space(1, 100000)
    c:run(1500)
    assert.equal(50, tail_of(c, 1))
    c.world:set_free_space(1, 1000)
    c:run(1500)
    assert.equal(0, tail_of(c, 1))
  end)

  it("gives way when memory becomes short #long", function()
    local c <close> = start(1, { snapshot_long_tail = 100000 })
    write(c, 9000)
    snapshot(c, 1)
    assert.equal(1, c.world:status(1).first_index)
    c.world:set_memory(1, 24 << 20)
    c:run(1500)
    assert.equal((256 << 10) // 32, tail_of(c, 1))
  end)

  it("is not sent to a lagging member, which gets the snapshot #long", function()
    local c <close> = start(3)
    c.world:crash(c.follower)
    write(c, 200)
    c:run(3000)
    for n = 1, 3 do
      if n ~= c.follower then snapshot(c, n) end
    end
    assert.equal(1, c.world:status(c.leader).first_index)
    restart(c, c.follower)
    local status <const> = c.world:status(c.follower)
    assert.equal(c.world:status(c.leader).last_applied, status.last_applied)
    assert.is_true(status.snapshot_index > 200)
  end)
end)
