-- Tests a member that has a large state and installs a snapshot. It must not have both states in memory.
local kvsm = require "native.kvsm"
local nodes = require "spec.raft.node.nodes"

local KEYS <const> = 20

describe("a member with a large state that installs a snapshot", function()
  local n

  local function write(value)
    for number = 1, KEYS do n[1]:propose { op = "put", key = "k" .. number, value = value } end
    n:settle()
    n:heartbeat(1)
  end

  -- Runs the nodes and their background jobs, one job at a time, until `check` returns true.
  local function work_until(check)
    for _ = 1, 1000 do
      n:settle()
      if check() then return end
      if not (n[1]:work() or n[3]:work()) then n:heartbeat(1) end
    end
    error("the condition never became true", 2)
  end

  -- Lets the leader write and take a snapshot while the member is down.
  local function snapshot_without_member(value)
    n.down[3] = true
    for _ = 1, 13 do n:heartbeat(1) end -- the leader stops keeping entries for the member
    write(value)
    assert.is_true(n[1]:create_snapshot())
    while n[1]:work() do n:settle() end
    n.down[3] = nil
    n[1]:peer_down(3)
  end

  -- Each spec begins when the snapshot is installed, and the job that loads its keys has not run.
  before_each(function()
    n = nodes.new(3, { install_bytes = 100, install_window = 300 })
    n:elect(1)
    write "old"
    assert.equal("old", n[3]:get "k1")
    snapshot_without_member "new"
    work_until(function() return n[3]:counts().installed == 1 end)
    n:heartbeat(1)
  end)
  after_each(function() n:__close() end)

  local function load_keys()
    assert.is_true(n[3]:work())
    n:settle()
  end

  it("builds the new keys only after it has given up the old ones", function()
    assert.is_false(n[3]:get "k1")
    load_keys()
    for number = 1, KEYS do assert.equal("new", n[3]:get("k" .. number)) end
  end)

  it("stops, and says what to do, if the file is damaged before it has the keys", function()
    local index <const>, term <const> = n.storage[3]:newest_snapshot()
    assert(n.storage[3]:save_snapshot(index, term, "damaged\n"))
    load_keys()
    assert.matches("^the received snapshot of index %d+ is damaged on the disk: line 1: .*; keep the data directory",
      n[3]:refused())
  end)

  it("stops if the file is replaced with the snapshot of another index", function()
    local index <const>, term <const> = n.storage[3]:newest_snapshot()
    local other <close> = kvsm.new()
    other:apply_noop(index - 1)
    assert(n.storage[3]:save_snapshot(index, term, other:snapshot()))
    load_keys()
    assert.matches("the index in the file does not match the file name", n[3]:refused())
  end)

  it("fails, but does not declare its data damaged, if the disk cannot read the file", function()
    n.storage[3]:fail_snapshot_reads()
    load_keys()
    assert.is_true(n[3]:failed())
    assert.is_nil(n[3]:refused())
  end)

  it("completes no read until it has the keys", function()
    local stale <const>, linearizable <const> = n[3]:wait_applied(0), n[3]:read()
    n:settle()
    assert.is_nil(n[3]:outcome(stale))
    assert.is_nil(n[3]:outcome(linearizable))
    load_keys()
    assert.equal("ok", (n[3]:outcome(stale)))
    assert.equal("ok", (n[3]:outcome(linearizable)))
  end)

  it("is not ready until it has the keys", function()
    assert.equal("the node is catching up", n[3]:status().not_ready)
    load_keys()
    assert.is_nil(n[3]:status().not_ready)
  end)

  it("stores later entries, and applies them when it has the keys", function()
    local applied <const> = n[3]:status().last_applied
    write "later"
    assert.equal(n[1]:status().last_index, n[3]:status().last_index)
    assert.equal(applied, n[3]:status().last_applied)
    assert.is_true(n[3]:deadline() > n.clock[3], "the node must not spin while it waits")
    load_keys()
    assert.equal("later", n[3]:get "k1")
  end)

  it("receives the next snapshot only when it has the keys", function()
    snapshot_without_member "later"
    for _ = 1, 5 do
      n:heartbeat(1)
      while n[1]:work() do n:settle() end
    end
    assert.equal(1, n[3]:jobs_count())
    work_until(function() return n[3]:get "k1" == "later" end)
  end)

  it("has the keys after a restart", function()
    n:restart(3)
    assert.equal("new", n[3]:get "k1")
  end)
end)

describe("a member with many keys that installs a snapshot", function()
  it("frees the old keys in several turns without a pause, and only then loads the new ones", function()
    local n <close> = nodes.new(3, { install_window = 65536, install_bytes = 16384 }, { [3] = { look_us = 2000 } })
    n:elect(1)
    for batch = 1, 20 do
      local entries <const> = {}
      for number = 1, 100 do entries[number] = { key = batch .. "/" .. number, value = ("v"):rep(300) } end
      n[1]:propose { op = "mput", entries = entries }
    end
    n:wait(function() return n[3]:get "20/100" end)
    n.down[3] = true
    n[1]:propose { op = "put", key = "k", value = "new" }
    n:run(700) -- the leader stops keeping entries for the member
    assert.is_true(n[1]:create_snapshot())
    while n[1]:work() do n:settle() end
    n.down[3] = nil
    n[1]:peer_down(3)
    n:wait(function()
      n[1]:work()
      n[3]:work()
      n[3]:turn(n.clock[3])
      return n[3]:counts().installed == 1
    end)
    assert.equal(0, n[3]:jobs_count())
    for _ = 1, 100 do
      if n[3]:deadline() <= n.clock[3] then n[3]:turn(n.clock[3]) end
    end
    assert.is_true(n[3]:work())
    n:settle()
    assert.equal("new", n[3]:get "k")
  end)
end)
