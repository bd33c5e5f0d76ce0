-- Tests clusters in which some disks have less room than others.
local etcd = require "spec.support.etcd"

local VALUE <const> = ("x"):rep(1000)
local SMALL_BYTES <const>, LARGE_BYTES <const> = 150000, 600000 -- disks for about 60 and 250 values

local function start(nodes, options)
  local c <const> = etcd.cluster { nodes = nodes, segment_bytes = 4096, snapshot_threshold = 50, snapshot_tail = 0,
    snapshot_threshold_bytes = 50000, catch_up_bytes = 0, options = options }
  c.others, c.keys = {}, 0
  for n = 1, nodes do c.others[#c.others + 1] = n ~= c.leader and n or nil end
  return c
end

local function set_disk(c, n, bytes)
  c.world:set_free_space(n, bytes and bytes - c.world:status(n).disk_bytes)
  c:run(2500)
end

-- Sends a request to the leader, and repeats it as a client does.
local function ask(c, line, body)
  for _ = 1, 100 do
    local leader <const> = c.world:leader()
    local response <const> = leader and c:ask(line, body, { node = leader })
    if response and response.status ~= 503 and response.status ~= 307 then return response end
    c:run(20)
  end
  error(line .. " gets no result")
end

-- Writes new keys. Returns the first refusal, if there is one.
local function write(c, count)
  for _ = 1, count do
    local response <const> = ask(c, ("PUT /kv/junk/%d?raw"):format(c.keys), VALUE)
    if response.status ~= 200 then return response.json end
    c.keys = c.keys + 1
    c:run(20)
  end
end

local function readiness(c, n)
  return c:ask("GET /readyz", nil, { node = n }).json
end

local function assert_returns(c, n)
  c:run(10000)
  assert.is_nil(readiness(c, n).err_msg)
  assert.equal(c.world:status(c.world:leader()).last_applied, c.world:status(n).last_applied)
end

describe("a follower with a crowded disk", function()
  local c, crowded
  before_each(function()
    c = start(3)
    crowded = c.others[1]
    set_disk(c, crowded, SMALL_BYTES)
  end)
  after_each(function() c:__close() end)

  it("does not stop the majority, says why it is not ready, and returns when it has room", function()
    assert.is_nil(write(c, 75))
    c:run(2500)
    assert.equal("disk_full", readiness(c, crowded).reason)
    for _ = 1, 10 do
      assert.is_nil(write(c, 30))
      assert.equal("disk_full", readiness(c, crowded).reason)
    end
    set_disk(c, crowded, nil)
    assert_returns(c, crowded)
  end)

  it("returns when the data has shrunk", function()
    assert.is_nil(write(c, 400))
    c:run(5000)
    assert.equal(200, ask(c, "DELETE /kv?prefix=junk/").status)
    c:run(20000)
    assert_returns(c, crowded)
  end)

  it("does not stop the majority while it is down, and says why it cannot catch up", function()
    c.world:kill(crowded)
    assert.is_nil(write(c, 400))
    c.world:restart(crowded)
    c:run(5000)
    assert.equal("disk_full", readiness(c, crowded).reason)
    set_disk(c, crowded, nil)
    assert_returns(c, crowded)
  end)

  it("limits the data while commits need it, so that deletions keep their quorum", function()
    assert.is_nil(write(c, 50)) -- no snapshot follows soon, so only its silence disqualifies the other follower
    c:run(1000)
    c.world:kill(c.others[2])
    c:run(500)
    local refusal <const> = write(c, 400)
    local limit <const> = ("the limit is the disk of n%d, which allows %%d+ bytes for data"):format(crowded)
    assert.matches(limit, refusal.err_msg)
    assert.matches(limit, readiness(c, c.leader).store_full)
    assert.is_true(readiness(c, crowded).ok)
    assert.equal(200, ask(c, "DELETE /kv/junk/0").status)
    c.world:restart(c.others[2])
    c:run(2500)
    assert.is_nil(write(c, 100))
  end)

  it("limits the data if another disk is full", function()
    c.world:set_free_space(c.others[2], 0)
    assert.matches("the disk of n" .. crowded, write(c, 400).err_msg)
    assert.equal(200, ask(c, "DELETE /kv?prefix=junk/").status)
  end)

  it("is named at once if the majority needs it after it has run out of space", function()
    assert.is_nil(write(c, 400))
    c.world:kill(c.others[2])
    c:run(1000)
    assert.matches(("the disk of n%d, which has no room left"):format(crowded), write(c, 1).err_msg)
  end)

  it("causes no refusal while a new leader waits for the reply of a larger disk", function()
    assert.is_nil(write(c, 70))
    c:run(2500)
    c.world:net({ delay_us = 100000 }, c.leader, c.others[2])
    assert.is_true(c.world:transfer(c.leader, c.others[2]))
    for _ = 1, 30 do assert.is_nil(write(c, 1)) end
    assert.equal(c.others[2], (c.world:leader()))
  end)
end)

describe("a leader with a crowded disk", function()
  it("hands over before any write is refused", function()
    local c <close> = start(3)
    set_disk(c, c.leader, SMALL_BYTES)
    assert.is_nil(write(c, 30))
    assert.equal(c.leader, (c.world:leader()))
    assert.is_nil(write(c, 30))
    local successor <const>, term <const> = c.world:leader()
    assert.not_equal(c.leader, successor)
    assert.is_nil(write(c, 300))
    assert.same({ successor, term }, { c.world:leader() })
  end)

  it("hands over if other files fill the disk while clients write", function()
    local c <close> = start(3)
    c.world:set_free_space(c.leader, 0)
    assert.is_nil(write(c, 100))
  end)

  it("stays if the disks of the majority are no larger", function()
    local c <close> = start(3)
    local term <const> = select(2, c.world:leader())
    for n = 1, 3 do set_disk(c, n, n == c.others[1] and LARGE_BYTES or SMALL_BYTES + 1000 * n) end
    assert.equal("disk_full", write(c, 400).err_code)
    c:run(20000)
    assert.same({ c.leader, term }, { c.world:leader() })
    for n = 1, 3 do assert.is_true(readiness(c, n).ok) end
  end)

  it("limits the data if it is the fixed leader", function()
    local c <close> = start(3, { fixed_leader = "n1" })
    set_disk(c, 1, SMALL_BYTES)
    assert.matches("the disk of n1, which allows", write(c, 400).err_msg)
    assert.equal(200, ask(c, "DELETE /kv?prefix=junk/").status)
  end)
end)

describe("five voters", function()
  it("hold what their third largest disk holds", function()
    local c <close> = start(5)
    for i, bytes in ipairs { SMALL_BYTES, SMALL_BYTES, LARGE_BYTES } do set_disk(c, c.others[i], bytes) end
    assert.matches("the disk of n" .. c.others[3], write(c, 400).err_msg)
    assert.is_true(c.keys > 200, c.keys)
    assert.equal(200, ask(c, "DELETE /kv?prefix=junk/").status)
  end)
end)
