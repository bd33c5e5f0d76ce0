-- Tests the queue of a follower's large writes (src/server/uploads.h) on a model of one link, whose bandwidth the
-- started writes share equally. spec/sim/slow_links_spec.lua has the whole follower.
local uploads = require "native.uploads"

local TIMEOUT_MS <const>, STEP_MS <const> = 6000, 20

-- Each writer begins its next write as soon as the previous one has arrived or was refused. Returns the number of
-- refusals, and for the second half of the run, the longest successful write and the used fraction of the link.
local function run(given)
  local queue <const>, waiting <const>, started <const> = uploads.open(TIMEOUT_MS), {}, {}
  local refused, slowest_ms, arrived_bytes, idle = 0, 0, 0, given.writers
  local end_ms <const> = given.seconds * 1000
  for now_ms = STEP_MS, end_ms, STEP_MS do
    local share <const> = given.bytes_per_ms * STEP_MS // math.max(#started, 1)
    local delivered = 0
    for i = #started, 1, -1 do
      local write <const> = started[i]
      local bytes <const> = math.min(share, write.left)
      write.left, delivered = write.left - bytes, delivered + bytes
      if write.left == 0 then
        table.remove(started, i)
        idle = idle + 1
        if write.since_ms > end_ms / 2 then slowest_ms = math.max(slowest_ms, now_ms - write.since_ms) end
        if now_ms > end_ms / 2 then arrived_bytes = arrived_bytes + given.bytes end
      end
    end
    queue:update(now_ms, delivered, #started * given.bytes)
    for _ = 1, idle do
      queue:add(now_ms, given.bytes)
      waiting[#waiting + 1] = { since_ms = now_ms, left = given.bytes }
    end
    idle = 0
    for turn in function() return queue:take(now_ms) end do
      local write <const> = table.remove(waiting, 1)
      if turn == "starts" then
        started[#started + 1] = write
      else
        refused, idle = refused + 1, idle + 1
      end
    end
  end
  return refused, slowest_ms, arrived_bytes / (given.bytes_per_ms * end_ms / 2)
end

describe("a follower's queue of large writes", function()
  it("refuses nothing while the link can carry all writes within the timeout", function()
    for writers, bytes_per_ms in pairs { [3] = 600, [6] = 1200, [12] = 2400 } do
      assert.equal(0, (run { writers = writers, bytes = 1000000, bytes_per_ms = bytes_per_ms, seconds = 30 }))
    end
  end)

  it("may grow while no write has been late, also right after the clock has started", function()
    local queue <const>, bytes <const> = uploads.open(TIMEOUT_MS), 1000000
    queue:update(0, 0, 0)
    for now_ms = 100, TIMEOUT_MS, 100 do -- twice as many writes as the link delivers
      for _ = 1, 2 do queue:add(now_ms, bytes) end
      for turn in function() return queue:take(now_ms) end do assert.equal("starts", turn) end
      queue:update(now_ms + 100, bytes, 0)
    end
  end)

  it("refuses a write that has waited for a timeout behind a link that delivers nothing", function()
    local queue <const> = uploads.open(TIMEOUT_MS)
    queue:update(STEP_MS, 0, 0)
    repeat queue:add(STEP_MS, 1000000) until not queue:take(STEP_MS)
    assert.is_nil(queue:take(STEP_MS + TIMEOUT_MS - 1))
    assert.equal("late", queue:take(STEP_MS + TIMEOUT_MS))
  end)

  it("sheds a write after a late one only if its wait and the queue behind it both exceed a short time", function()
    local SHORT_MS <const>, WINDOW_MIB <const> = TIMEOUT_MS // 8, 8 -- the first window counts as SHORT_MS
    local function turn(waited_ms, behind_ms)
      local queue <const>, since_ms <const> = uploads.open(TIMEOUT_MS), TIMEOUT_MS - waited_ms
      queue:update(0, 0, 0)
      queue:add(0, 10000)
      queue:add(since_ms, 10000)
      for _ = 1, behind_ms do queue:add(since_ms, (WINDOW_MIB << 20) // SHORT_MS + 1) end
      assert.equal("late", queue:take(TIMEOUT_MS))
      return queue:take(TIMEOUT_MS + 1)
    end
    assert.equal("late", turn(SHORT_MS + 1, SHORT_MS + 1))
    assert.equal("starts", turn(SHORT_MS, SHORT_MS + 1))
    assert.equal("starts", turn(SHORT_MS + 1, SHORT_MS))
  end)

  it("starts a write beside one that exceeds the window, unless that one takes seconds", function()
    local function turn(write_ms)
      local queue <const>, bytes <const> = uploads.open(TIMEOUT_MS), 1000000
      queue:update(0, 0, 0)
      queue:add(0, bytes)
      assert.equal("starts", queue:take(0))
      for _ = 1, 2 do queue:add(write_ms, bytes) end
      queue:update(write_ms, bytes, 0)
      assert.equal("starts", queue:take(write_ms))
      return queue:take(write_ms)
    end
    assert.equal("starts", turn(2400))
    assert.is_nil(turn(2600))
  end)

  it("expects a write to share the link with the next one if the link cannot carry all", function()
    local function turn(writes)
      local queue <const>, bytes <const> = uploads.open(TIMEOUT_MS), 100000
      queue:update(0, 0, 0)
      for _ = 1, writes do queue:add(0, bytes) end
      assert.equal("starts", queue:take(0))
      queue:update(TIMEOUT_MS // 3, bytes, 0)
      return queue:take(TIMEOUT_MS // 3)
    end
    assert.equal("starts", turn(3))
    assert.equal("late", turn(5))
  end)

  for _, case in ipairs {
    { name = "a slight overload #long", writers = 18, bytes = 1000000, bytes_per_ms = 2400 },
    { name = "a heavy overload", writers = 40, bytes = 200000, bytes_per_ms = 500 },
    { name = "an overload of a very slow link #long", writers = 100, bytes = 10000, bytes_per_ms = 40 },
  } do
    it("keeps the link busy with writes that arrive in time under " .. case.name, function()
      case.seconds = 80
      local refused <const>, slowest_ms <const>, used <const> = run(case)
      assert.is_true(refused > 0)
      assert.is_true(slowest_ms > 0 and slowest_ms <= TIMEOUT_MS, slowest_ms)
      assert.is_true(used > 0.9, used)
    end)
  end
end)
