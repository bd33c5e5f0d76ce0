-- A lease ends when its TTL has passed on the leader's clock. The leader then writes an entry that ends the lease on
-- all members. In these specs, each node has its own clock.
local nodes = require "spec.raft.node.nodes"
local seeded = require "spec.support.seeded"

local STEP_MS <const> = 50 -- time by which the clocks advance in one step
local LEASE_CLOCK_MS <const> = 500 -- interval at which the leader writes the time to the log while leases exist

-- Proposes a command at the leader, waits for its outcome, and returns its index and its result.
local function write(n, leader, command)
  local wait <const> = assert(n[leader]:propose(command))
  n:settle()
  n:heartbeat(leader)
  local status <const>, index <const>, result <const> = n[leader]:outcome(wait)
  assert.equal("ok", status)
  return index, result
end

local function put(key, ttl_ms)
  return { op = "put", key = key, value = "v", ttl_ms = ttl_ms }
end

-- Lets time pass until the key no longer exists at this node. Returns how many milliseconds have passed.
local function time_to_end(n, number, key)
  for passed = 0, 20000, STEP_MS do
    if not n[number]:get(key) then return passed end
    n:run(STEP_MS)
  end
  error(key .. " still exists", 2)
end

local function assert_between(least, most, found)
  if found < least or found > most then error(("expected %d to %d, got %d"):format(least, most, found), 2) end
end

-- Pauses a node until `resume` is called. Messages to the node are lost.
local function pause(n, number) n.down[number] = true end

-- Resumes a paused node, and advances its clock by the length of the pause.
local function resume(n, number, ms)
  n.down[number] = nil
  n:advance(number, ms)
end

describe("a lease", function()
  it("ends on all members when its TTL has passed on the leader's clock, even if no client writes", function()
    local writes <const> = {
      put("k", 3000), { op = "mput_leased", entries = { { key = "k", value = "v", ttl_ms = 3000 } } },
      { op = "txn", ["then"] = { { put = "k", value = "v", ttl_ms = 3000 } } },
    }
    for count, command in ipairs(writes) do
      local n <close> = nodes.new(count)
      n:elect(1)
      n:run(5000) -- a long time passes without leases
      write(n, 1, command)
      assert_between(3000 - STEP_MS, 3000 + STEP_MS, time_to_end(n, 1, "k"))
      n:run(100)
      for number = 1, count do assert.is_nil(n[number]:get "k") end
    end
  end)

  it("adds no more entries to the log after it has ended", function()
    local n <close> = nodes.new(3)
    n:elect(1)
    write(n, 1, put("k", 1000))
    n:run(3000)
    local last <const> = n[1]:status().last_index
    n:run(10000)
    assert.equal(last, n[1]:status().last_index)
  end)

  it("makes the leader write the time to the log twice a second", function()
    local n <close> = nodes.new(3)
    n:elect(1)
    write(n, 1, put("k", 1000000))
    local last <const>, time_ms <const> = n[1]:status().last_index, n[1]:status().time_ms
    n:run(10000)
    assert_between(19, 21, n[1]:status().last_index - last)
    assert_between(9500, 10000, n[1]:status().time_ms - time_ms)
  end)

  it("does not end when an old leader resumes after the new leader has renewed the lease", function()
    local n <close> = nodes.new(3)
    n:elect(1)
    write(n, 1, put("k", 2000))
    local lease <const> = write(n, 1, put("l", 2000))
    pause(n, 1)
    n:elect(2)
    n:run(1500)
    assert.is_true(select(2, write(n, 2, { op = "renew", lease = lease })).ok)
    resume(n, 1, 5000)
    n:run(1000)
    assert.equal(2, n:leader())
    for number = 1, 3 do assert.equal("v", n[number]:get "l") end
    n:run(2000)
    for number = 1, 3 do assert.is_nil(n[number]:get "l") end
  end)

  it("does not end while there is no leader", function()
    local n <close> = nodes.new(3)
    n:elect(1)
    local lease <const> = write(n, 1, put("k", 2000))
    n.down[2], n.down[3] = true, true
    n:run(20000)
    assert.equal("v", n[1]:get "k")
    n.down[2], n.down[3] = nil, nil
    n:run(1000)
    local leader <const> = n:leader()
    assert.is_true(select(2, write(n, leader, { op = "renew", lease = lease })).ok)
    assert_between(2000 - STEP_MS, 2000 + STEP_MS, time_to_end(n, leader, "k"))
  end)

  it("does not end while a fixed leader has no contact with a majority", function()
    local n <close> = nodes.new(3, { fixed_leader = 1 })
    n:run(1000)
    write(n, 1, put("k", 2000))
    n.down[2], n.down[3] = true, true
    n:run(20000)
    n.down[2], n.down[3] = nil, nil
    n:run(200)
    assert.equal("v", n[1]:get "k")
    assert_between(0, 2000, time_to_end(n, 1, "k"))
  end)

  it("loses at most an election timeout and 150 ms of its TTL while a fixed leader has no majority", function()
    local n <close> = nodes.new(3, { fixed_leader = 1 })
    n:run(1000)
    local lease <const> = write(n, 1, put("k", 300 + 150 + 3 * STEP_MS))
    n.down[2], n.down[3] = true, true
    n:run(2000)
    n.down[2], n.down[3] = nil, nil
    n:heartbeat(1)
    local wait <const> = assert(n[1]:propose { op = "renew", lease = lease })
    n:wait(function() return n[1]:outcome(wait) end)
    assert.equal("v", (n[1]:get "k"))
  end)

  it("loses at most 150 ms of its TTL during a pause of the leader", function()
    local n <close> = nodes.new(1)
    n:elect(1)
    write(n, 1, put("k", 3000))
    n:advance(1, 60000)
    n:settle()
    assert.equal("v", n[1]:get "k")
    assert_between(2850 - STEP_MS, 2850 + STEP_MS, time_to_end(n, 1, "k"))
  end)

  it("ends even if the leader changes several times during its TTL", function()
    local n <close> = nodes.new(3)
    n:elect(1)
    write(n, 1, put("k", 4000))
    local changes, passed = 0, 0
    while n[1]:get "k" or n[2]:get "k" do
      n:run(1500)
      passed = passed + 1500
      changes = changes + 1
      n:elect(changes % 3 + 1)
      assert.is_true(passed <= 4000 + (changes + 1) * (LEASE_CLOCK_MS + 1000))
    end
    assert.is_true(changes >= 2)
  end)

  it("still exists after a restart of all members", function()
    local n <close> = nodes.new(3)
    n:elect(1)
    write(n, 1, put("k", 4000))
    n:run(2000)
    for number = 1, 3 do n:restart(number) end
    n:elect(1)
    n:heartbeat(1)
    assert.equal("v", n[1]:get "k")
    assert_between(1000, 2000 + LEASE_CLOCK_MS + STEP_MS, time_to_end(n, 1, "k"))
  end)

  it("ends on time even if 3,000 leases end together and need several log entries", function()
    local n <close> = nodes.new(3)
    n:elect(1)
    for i = 1, 3000 do assert(n[1]:propose(put("k" .. i, 1000))) end
    n:settle()
    local last <const> = n[1]:status().last_index
    n:run(1200)
    assert.equal(0, n[1]:status().leases)
    assert_between(12, 18, n[1]:status().last_index - last)
  end)

  it("gets its whole TTL if the leader was paused between reading its clock and reading the request", function()
    for _, renews in ipairs { false, true } do
      local n <close> = nodes.new(1)
      n:elect(1)
      local lease <const> = write(n, 1, put("k", 2000))
      n[1]:set_clock(n.clock[1] + 400)
      assert(n[1]:propose(renews and { op = "renew", lease = lease } or put("k", 2000)))
      n:settle() -- these turns have the time from before the pause
      n:advance(1, 400)
      assert_between(2000, 2000 + STEP_MS, time_to_end(n, 1, "k"))
    end
  end)

  -- Returns an mput that grants `count` leases.
  local function grants(prefix, count)
    local entries <const> = {}
    for i = 1, count do entries[i] = { key = prefix .. i, value = "", ttl_ms = 500 } end
    return { op = "mput_leased", entries = entries }
  end

  it("ends after few commits if many leases end together", function()
    local n <close> = nodes.new(1)
    n:elect(1)
    write(n, 1, grants("k", 20000))
    n:run(450)
    n:run(14 * STEP_MS) -- there is one commit in each step
    assert.equal(0, n[1]:status().leases)
  end)

  it("shares a commit with its neighbours if a lease ends in every millisecond", function()
    local n <close> = nodes.new(1)
    n:elect(1)
    local command <const> = grants("k", 60)
    for i, entry in ipairs(command.entries) do entry.ttl_ms = 600 + i end
    write(n, 1, command)
    n:run(550)
    local last <const> = n[1]:status().last_index
    for _ = 1, 64 do
      n:advance(1, 1)
      n:settle()
    end
    assert.equal(0, n[1]:status().leases)
    assert_between(19, 21, n[1]:status().last_index - last) -- one entry in 3 ms
  end)

  it("ends before later writes get as many new leases", function()
    local n <close> = nodes.new(1)
    n:elect(1)
    write(n, 1, grants("old", 10000))
    n:run(450)
    n:advance(1, 2)
    n:turn(1) -- the leases are overdue, and few have ended
    local waits <const> = {}
    for i = 1, 2 do -- nothing is committed meanwhile
      waits[i] = assert(n[1]:propose(grants("new" .. i, 5000)))
      n[1]:turn(n.clock[1])
    end
    repeat n:turn(1) until n[1]:outcome(waits[2])
    assert.equal(10000, n[1]:status().leases)
  end)

  it("ends soon after its TTL has passed on the leaders' clocks, and never earlier", seeded.run(function(random)
    local n <close> = nodes.new(3)
    n:elect(1)
    local rates <const> = {}
    for number = 1, 3 do rates[number] = random.pick { 25, 50, 100 } end -- clock rates in ms per step
    -- `total_ms` is the time that all leaders together have counted. Each write stores this total as `written_ms`.
    local total_ms, changes, last_leader, paused, written, waits = 0, 0, 1, nil, {}, {}
    local ended = 0
    for _ = 1, 1500 do
      if not paused and random.chance(1) then
        local number <const> = random.chance(60) and n:leader() or random.int(3)
        paused = { number = number, steps = random.int(5, 80), ms = 0 }
        n.down[paused.number] = true
      end
      local counted = 0
      for number = 1, 3 do
        if paused and paused.number == number then
          paused.ms = paused.ms + rates[number]
        else
          n:advance(number, rates[number])
          if n[number]:status().role == "leader" then counted = math.max(counted, rates[number]) end
        end
      end
      total_ms = total_ms + counted
      if paused then
        paused.steps = paused.steps - 1
        if paused.steps == 0 then
          resume(n, paused.number, paused.ms)
          total_ms = total_ms + math.min(paused.ms, 150) -- a leader counts a pause as at most 150 ms
          paused = nil
        end
      end
      n:settle()
      local leader <const> = n:leader()
      if leader and leader ~= last_leader then changes, last_leader = changes + 1, leader end
      if leader and random.chance(20) then
        local key <const>, ttl_ms <const> = "k" .. random.int(5), random.int(500, 4000)
        local wait <const> = n[leader]:propose(put(key, ttl_ms))
        if wait then
          waits[#waits + 1] = { wait = wait, at = leader, key = key, ttl_ms = ttl_ms, written_ms = total_ms }
        end
        n:settle()
      end
      for i = #waits, 1, -1 do
        local w <const> = waits[i]
        local status <const>, index <const> = n[w.at]:outcome(w.wait)
        if status then table.remove(waits, i) end
        if status == "ok" and (not written[w.key] or written[w.key].index < index) then
          written[w.key] = { index = index, ttl_ms = w.ttl_ms, written_ms = w.written_ms, changes = changes }
        elseif status and status ~= "ok" then
          written[w.key] = nil -- it is unknown whether the write was applied
        end
      end
      for key, w in pairs(written) do
        local busy = false
        for _, waiting in ipairs(waits) do busy = busy or waiting.key == key end
        if leader and not busy and n[leader]:status().last_applied >= w.index and not n[leader]:get(key) then
          if total_ms - w.written_ms < w.ttl_ms then
            error(("%s ended after %d ms, expected at least %d ms"):format(key, total_ms - w.written_ms, w.ttl_ms))
          end
          ended = ended + 1
          written[key] = nil
        elseif total_ms - w.written_ms > w.ttl_ms + (changes - w.changes + 1) * 2500 then
          error(("%s still exists after %d ms, but its TTL is %d ms"):format(key, total_ms - w.written_ms, w.ttl_ms))
        end
      end
    end
    assert.is_true(ended > 5)
  end))
end)
