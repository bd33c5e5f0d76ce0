local raft = require "native.raft"

local nodes = require "spec.raft.node.nodes"

local function put(key, value)
  return { op = "put", key = key, value = value }
end

-- Writes the keys k<first> to k<last>, and waits until all running nodes have applied them.
local function write(n, leader, first, last)
  for number = first, last do n[leader]:propose(put("k" .. number, "v" .. number)) end
  n:settle()
  n:heartbeat(leader)
end

local function run_jobs(node)
  while node:work() do end
end

-- Runs all nodes, including their background jobs, until there is nothing left to do.
local function settle_all(n, drops)
  for _ = 1, 200 do
    n:settle(drops)
    local worked = false
    for number = 1, n.count do
      while not n.down[number] and n[number]:work() do worked = true end
    end
    if not worked then return end
  end
  error("the nodes still have work after 200 rounds", 2)
end

-- Lets time pass until the leader no longer keeps log entries for nodes that are down.
local function wait_until_log_released(n, leader)
  for _ = 1, 13 do n:heartbeat(leader) end
end

local function counts(n, number)
  return n[number]:counts()
end

describe("a snapshot", function()
  local n

  before_each(function()
    n = nodes.new(3, { snapshot_threshold = 10, snapshot_tail = 2 })
    n:elect(1)
  end)
  after_each(function() n:__close() end)

  it("removes the covered log entries, except for a few [TestRaft_M5_CreateSnapshot_TruncatesLogPrefix]", function()
    write(n, 1, 1, 5)
    assert.equal(1, n[1]:status().first_index)
    assert.is_true(n[1]:create_snapshot())
    run_jobs(n[1])
    n:settle()
    local status <const> = n[1]:status()
    assert.equal(7, status.snapshot_index)
    assert.equal(status.term, status.snapshot_term)
    assert.equal(6, status.first_index)
    assert.equal(7, status.last_index)
  end)

  it("is taken automatically once enough entries have been applied since the last snapshot", function()
    write(n, 1, 1, 7)
    assert.equal(0, n[1]:jobs_count())
    write(n, 1, 8, 8)
    assert.equal(1, n[1]:jobs_count())
    run_jobs(n[1])
    n:settle()
    assert.equal(10, n[1]:status().snapshot_index)
    write(n, 1, 9, 17)
    assert.equal(0, n[1]:jobs_count())
  end)

  it("is not taken before the log is as large as the last snapshot", function()
    n[1]:propose(put("large", ("x"):rep(5000)))
    write(n, 1, 1, 9)
    run_jobs(n[1])
    n:settle()
    write(n, 1, 10, 29)
    assert.equal(0, n[1]:jobs_count())
    n[1]:propose(put("large", ("y"):rep(5000)))
    write(n, 1, 30, 45)
    assert.equal(1, n[1]:jobs_count())
  end)

  it("is taken once the log has many bytes, even if it has few entries", function()
    n:__close()
    n = nodes.new(1, { snapshot_threshold = 1000, snapshot_threshold_bytes = 3000, snapshot_tail = 100,
      snapshot_tail_bytes = 2000 })
    n:elect(1)
    for round = 1, 20 do
      write(n, 1, 1, 1)
      n[1]:propose(put("large", ("x"):rep(900) .. round))
      n:settle()
      run_jobs(n[1])
      n:settle()
    end
    local status <const> = n[1]:status()
    assert.equal(5, counts(n, 1).taken) -- one snapshot per four writes of 900 bytes
    assert.is_true(status.last_index - status.snapshot_index <= 8)
    local tail_bytes <const> = n.storage[1]:bytes(status.first_index, status.snapshot_index)
    assert.is_true(tail_bytes > 1000 and tail_bytes <= 2000)
  end)

  it("is taken even if the node restarts several times before the log reaches the threshold", function()
    n:__close()
    n = nodes.new(1, { snapshot_threshold = 1000, snapshot_threshold_bytes = 10000 })
    n:elect(1)
    for _ = 1, 9 do -- between two restarts, the node writes less than the threshold
      n[1]:propose(put("large", ("x"):rep(3000)))
      n:settle()
      run_jobs(n[1])
      n:settle()
      n:restart(1)
      n:elect(1)
    end
    assert.is_true(n[1]:status().snapshot_index > 0)
    assert.is_true(n.storage[1]:bytes(n[1]:status().first_index, n[1]:status().last_index) < 13000)
  end)

  it("waits after a restart until the node has applied its log", function()
    n:__close()
    n = nodes.new(1, { snapshot_threshold = 10, work_us = 500 }) -- a turn applies only a few entries
    n:elect(1)
    local function run_turns()
      for _ = 1, 40 do n:heartbeat(1) end
    end
    write(n, 1, 1, 40)
    run_turns()
    n:restart(1) -- the job that writes the snapshot has not run
    n:elect(1)
    run_turns()
    assert.is_true(n[1]:work())
    n:settle()
    assert.is_true(n[1]:status().snapshot_index > 40)
  end)

  it("is never taken automatically if the threshold is 0", function()
    n:__close()
    n = nodes.new(1, { snapshot_threshold = 0 })
    n:elect(1)
    write(n, 1, 1, 50)
    assert.equal(0, n[1]:jobs_count())
  end)

  it("is complete before the log is compacted", function()
    write(n, 1, 1, 9)
    assert.equal(1, n[1]:jobs_count())
    write(n, 1, 10, 30)
    assert.equal(1, n[1]:status().first_index)
    assert.equal(0, n[1]:status().snapshot_index)
  end)

  it("contains the state at the time when it was started, without later writes", function()
    write(n, 1, 1, 8)
    write(n, 1, 9, 12)
    run_jobs(n[1])
    n:settle()
    assert.equal(10, n[1]:status().snapshot_index)
    n:restart(1)
    assert.equal(10, n[1]:status().last_applied)
    assert.equal("v8", n[1]:get("k8"))
    assert.is_nil(n[1]:get("k9"))
  end)

  it("is refused if another snapshot is in progress, or if nothing was applied since the last snapshot", function()
    write(n, 1, 1, 3)
    assert.is_true(n[1]:create_snapshot())
    assert.same({ nil, "overloaded" }, { n[1]:create_snapshot() })
    run_jobs(n[1])
    n:settle()
    assert.same({ nil, "invalid" }, { n[1]:create_snapshot() })
  end)

  it("is retried less and less often while there is no space for it", function()
    n:__close()
    n = nodes.new(1, { snapshot_threshold = 10, install_bytes = 4096 })
    n:elect(1)
    n.storage[1]:set_snapshot_max(2000)
    for number = 1, 20 do n[1]:propose(put("k" .. number, ("v"):rep(200))) end
    local tries = {}
    local function wait(ms)
      for _ = 1, ms // 100 do
        n:advance(1, 100)
        n:settle()
        if n[1]:jobs_count() > 0 then tries[#tries + 1] = n.clock[1] end
        run_jobs(n[1])
      end
    end
    n:settle()
    wait(40000)
    assert.is_true(#tries >= 5 and #tries <= 7, #tries)
    for position = 3, #tries do
      assert.is_true(tries[position] - tries[position - 1] >= 1.8 * (tries[position - 1] - tries[position - 2]))
    end
    n.storage[1]:set_snapshot_max()
    wait(40000)
    assert.is_true(n[1]:status().snapshot_index > 0)
    n:restart(1)
    n:elect(1)
    assert.equal(("v"):rep(200), n[1]:get("k20"))
  end)

  it("is used after a restart even if the log has no record of it yet", function()
    write(n, 1, 1, 8)
    n[1]:work() -- the job has written the snapshot, but the node has not processed the result yet
    n:restart(1)
    assert.equal(10, n[1]:status().snapshot_index)
    assert.equal(10, n[1]:status().last_applied)
    assert.equal(9, n[1]:status().first_index)
    n:settle()
    n:elect(2)
    n:heartbeat(2)
    write(n, 2, 10, 10)
    assert.equal("v10", n[1]:get("k10"))
  end)

  it("leaves enough entries in the log for a node that was down for a short time", function()
    n.down[3] = true
    write(n, 1, 1, 9)
    n.down[3] = nil
    n[1]:peer_down(3)
    n:heartbeat(1)
    n.down[3] = true
    write(n, 1, 10, 11)
    run_jobs(n[1])
    n.down[3] = nil
    n[1]:peer_down(3)
    n:heartbeat(1)
    n:heartbeat(1)
    assert.equal("v11", n[3]:get("k11"))
    assert.equal(0, counts(n, 1).sent)
  end)
end)

describe("a new member", function()
  -- Returns how many milliseconds a learner needs to install a snapshot of a few pieces.
  local function join(clients_write)
    local n <close> = nodes.new(4, { nodes = 3, snapshot_threshold = 30, snapshot_tail = 2, install_bytes = 80 },
      { [4] = { joins = true } })
    n:elect(1)
    write(n, 1, 1, 30)
    settle_all(n)
    n[1]:change("add", 4, "voter")
    for ms = 1, 1000 do
      if clients_write then n[1]:propose(put("k", "v")) end
      for number = 1, 4 do n:advance(number, 1) end
      settle_all(n)
      if counts(n, 4).installed == 1 then return ms end
    end
    error("the learner did not get the snapshot within a second")
  end

  it("receives a snapshot faster if no client writes during the transfer", function()
    local quick <const>, slow <const> = join(false), join(true)
    assert.is_true(quick < 100, quick .. " ms without writes")
    assert.is_true(slow > quick + 60, slow .. " ms with writes, " .. quick .. " ms without")
  end)
end)

describe("a member that needs entries which are no longer in the leader's log", function()
  local n

  before_each(function()
    n = nodes.new(3, { snapshot_threshold = 10, snapshot_tail = 2, install_bytes = 100, install_window = 300 })
    n:elect(1)
    n:heartbeat(1)
    n.down[3] = true
    wait_until_log_released(n, 1)
    write(n, 1, 1, 20)
    settle_all(n)
    write(n, 1, 21, 25)
    settle_all(n)
  end)
  after_each(function() n:__close() end)

  local function come_back()
    n.down[3] = nil
    n[1]:peer_down(3)
    n:heartbeat(1)
    settle_all(n)
    n:heartbeat(1)
    settle_all(n)
  end

  it("receives a snapshot in pieces, then entries [TestRaft_M5_FollowerInstallSnapshot_RestoresState]", function()
    assert.is_true(n[1]:status().first_index > 3)
    come_back()
    assert.equal(1, counts(n, 3).installed)
    assert.equal(1, counts(n, 1).sent)
    for number = 1, 25 do assert.equal("v" .. number, n[3]:get("k" .. number)) end
    local leader <const>, follower <const> = n[1]:status(), n[3]:status()
    assert.equal(leader.last_applied, follower.last_applied)
    assert.equal(leader.last_index, follower.last_index)
    assert.equal("replicate", leader.core.peers[3].state)
  end)

  it("receives one piece first, and a full window of pieces once it has replied", function()
    local sent, replies, most = {}, 0, 0
    n.down[3] = nil
    n[1]:peer_down(3)
    n:heartbeat(1)
    for _ = 1, 100 do
      n:settle(function(message)
        if message.type == "install_reply" then replies = replies + 1 end
        if message.type ~= "install" then return false end
        assert.is_true(#message.entries <= 100)
        sent[#sent + 1] = message
        return true -- the piece is delivered below, when the leader has stopped sending
      end)
      if not n[1]:work() and not n[3]:work() then
        if #sent == 0 then break end
        if replies == 0 then assert.equal(1, #sent) end
        most = math.max(most, #sent)
        n:deliver(sent)
        sent = {}
      end
    end
    assert.equal(3, most)
    assert.equal(1, counts(n, 3).installed)
  end)

  it("answers heartbeats while it receives the snapshot", function()
    n.down[3] = nil
    n[1]:peer_down(3)
    n:heartbeat(1)
    local replies = 0
    for _ = 1, 3 do
      n:advance(1, 50)
      n:settle(function(message)
        if message.type == "append_reply" and message.from == 3 then replies = replies + 1 end
      end)
    end
    assert.is_true(replies >= 3)
    assert.equal("snapshot", n[1]:status().core.peers[3].state)
  end)

  it("receives the pieces that the leader resends after they were lost", function()
    local lost = {}
    n.down[3] = nil
    n[1]:peer_down(3)
    n:heartbeat(1)
    for _ = 1, 400 do
      settle_all(n, function(message)
        local key <const> = message.type .. (message.offset or "")
        if not message.type:find("install") or lost[key] then return false end
        lost[key] = true
        return true
      end)
      if counts(n, 3).installed > 0 and counts(n, 1).sent > 0 then break end
      n:advance(1, 50)
      n:advance(2, 50)
      n:advance(3, 50)
    end
    assert.equal(1, counts(n, 3).installed)
    n:heartbeat(1)
    settle_all(n)
    assert.equal("v25", n[3]:get("k25"))
  end)

  describe("behind a slow link", function()
    local on_the_way, sent_bytes

    -- Lets time pass while the pieces stay on their way. Other messages arrive, unless `drops` drops them.
    local function wait(ms, drops)
      for _ = 1, ms // 50 do
        for number = 1, 3 do n:advance(number, 50) end
        settle_all(n, function(message)
          if message.type ~= "install" then return drops and drops(message) end
          table.insert(on_the_way, message)
          if #message.entries > 1 then sent_bytes = sent_bytes + #message.entries end
          return true
        end)
      end
    end

    local function arrive()
      local pieces <const> = on_the_way
      on_the_way = {}
      n:deliver(pieces)
      wait(50)
    end

    -- The window of three pieces is on its way when a spec begins.
    before_each(function()
      on_the_way, sent_bytes = {}, 0
      n.down[3] = nil
      n[1]:peer_down(3)
      wait(50)
      arrive()
      assert.equal(400, sent_bytes)
      on_the_way = { table.unpack(on_the_way, #on_the_way - 2) } -- without the check of the first piece
    end)

    it("gets each piece once, however long it takes, and only a few checks of one byte", function()
      wait(5000)
      assert.equal(400, sent_bytes)
      assert.is_true(#on_the_way > 3 and #on_the_way < 3 + 15, #on_the_way)
      arrive()
      assert.equal(700, sent_bytes)
    end)

    it("gets no copies because its disk is slow", function()
      wait(100)
      n:deliver(on_the_way)
      for _ = 1, 10 do n:heartbeat(1) end -- no background job runs
      on_the_way = {}
      wait(50)
      assert.equal(400, on_the_way[1].offset)
    end)

    it("gets no copies because the connection for heartbeats fails, or because heartbeats are late", function()
      n[1]:peer_down(3, "control")
      wait(3000, function(message) return message.from == 3 end)
      wait(100)
      assert.equal(400, sent_bytes)
    end)

    it("gets the pieces again, one at first, after their connection has failed", function()
      on_the_way = {}
      n[1]:peer_down(3, "snapshot")
      wait(50)
      assert.same({ 500, 100 }, { sent_bytes, on_the_way[1].offset })
    end)

    it("gets the next piece as soon as the pause after a failure ends, even between two heartbeats", function()
      n:advance(1, 20)
      n[1]:peer_down(3, "snapshot")
      local resume_ms <const> = n.clock[1] + 50
      n:advance(1, 30)
      settle_all(n)
      assert.equal(resume_ms, n[1]:deadline())
      n:advance(1, 20)
      n:turn(1)
      run_jobs(n[1])
      assert.equal(100, n:turn(1)[1].offset)
      assert.is_true(n[1]:deadline() > resume_ms) -- a deadline in the past would keep the leader's loop busy
    end)

    it("gets a lost piece again only once, although it refuses each later piece", function()
      local late <const> = table.remove(on_the_way)
      table.remove(on_the_way, 1)
      arrive()
      wait(50)
      assert.same({ 500, 100 }, { sent_bytes, on_the_way[#on_the_way].offset })
      n:deliver { late }
      wait(500)
      assert.equal(500, sent_bytes)
    end)

    it("gets nothing more once it has been silent for long", function()
      wait(12100, function(message) return message.from == 3 end)
      on_the_way = {}
      wait(1000, function(message) return message.from == 3 end)
      assert.same({}, on_the_way)
    end)
  end)

  it("installs the snapshot even if the member restarts during the transfer", function()
    n.down[3] = nil
    n[1]:peer_down(3)
    n:heartbeat(1)
    local reached = false
    settle_all(n, function(message)
      reached = reached or message.type == "install" and message.offset == 300
      return reached
    end)
    n:restart(3)
    for _ = 1, 30 do
      n:heartbeat(1)
      settle_all(n)
    end
    assert.equal(1, counts(n, 3).installed)
    assert.equal("v25", n[3]:get("k25"))
  end)

  -- These nodes have no catch_up_bytes_max, like those with --memory.
  it("finds the entries after its snapshot, even if the leader has no memory for a longer log than usual", function()
    local function is_piece(message) return message.type == "install" end
    local sent <const> = n[1]:status().snapshot_index
    n.down[3] = nil
    n[1]:peer_down(3)
    n:heartbeat(1)
    settle_all(n, is_piece)
    assert.is_true(n[1]:create_snapshot())
    settle_all(n, is_piece)
    local status <const> = n[1]:status()
    assert.is_true(status.snapshot_index > sent + 2) -- the tail alone does not reach back to the sent snapshot
    assert.is_true(status.first_index <= sent + 1)
  end)

  it("gets the next snapshot, and no further attempt before, if that one has already replaced the file", function()
    assert.is_true(n[1]:create_snapshot())
    local status <const> = n[1]:status()
    assert(n.storage[1]:save_snapshot(status.last_applied, status.term, "the job has published its file"))
    n.down[3] = nil
    n[1]:peer_down(3)
    n:heartbeat(1)
    assert.is_true(n[1]:work(2)) -- the transfer finds no file
    for _ = 1, 3 do n:heartbeat(1) end
    assert.equal(1, n[1]:jobs_count())
    settle_all(n)
    assert.equal(status.last_applied, n[3]:status().snapshot_index)
  end)

  it("gets its snapshot only once if it has no space for the entries that follow", function()
    n.storage[3]:set_space(0, true)
    come_back()
    assert.same({ 1, 1 }, { counts(n, 1).sent, counts(n, 3).installed })
    n.storage[3]:set_space(1 << 30, false)
    n:run(200)
    assert.equal("v25", n[3]:get "k25")
  end)

  it("ignores delayed pieces of an older snapshot", function()
    local older
    n.down[3] = nil
    n[1]:peer_down(3)
    n:heartbeat(1)
    settle_all(n, function(message)
      if message.type == "install" and message.offset == 300 then older = message end
      return older ~= nil
    end)
    assert.is_not_nil(older)
    older.index = older.index - 1
    older.offset = 0
    n[3]:receive(older, 7)
    n:advance(1, 50)
    local offsets = {}
    for _ = 1, 30 do
      n:heartbeat(1)
      settle_all(n, function(message)
        if message.type == "install" then offsets[#offsets + 1] = message.offset end
      end)
    end
    assert.is_true(math.min(table.unpack(offsets)) >= 200)
    assert.equal(1, counts(n, 3).installed)
  end)

  it("ignores duplicated and delayed pieces", function()
    local all = {}
    n.down[3] = nil
    n[1]:peer_down(3)
    n:heartbeat(1)
    settle_all(n, function(message)
      if message.type == "install" then all[#all + 1] = message end
      return false
    end)
    n:heartbeat(1)
    settle_all(n)
    local applied <const> = n[3]:status().last_applied
    for _, message in ipairs(all) do
      n[3]:receive(message)
      settle_all(n)
    end
    assert.equal(applied, n[3]:status().last_applied)
    assert.equal(1, counts(n, 3).installed)
    assert.equal("v25", n[3]:get("k25"))
  end)

  it("continues the transfer with a new leader that has the same snapshot", function()
    n:__close()
    n = nodes.new(3, { snapshot_threshold = 10, snapshot_tail = 0, install_bytes = 100 })
    n:elect(1)
    n:heartbeat(1)
    n.down[3] = true
    wait_until_log_released(n, 1)
    write(n, 1, 1, 8)
    settle_all(n)
    assert.equal(10, n[1]:status().snapshot_index)
    assert.equal(10, n[2]:status().snapshot_index)
    n.down[3] = nil
    n[1]:peer_down(3)
    n:heartbeat(1)
    local pieces = 0
    for _ = 1, 8 do -- the jobs of node 1 read pieces, and the jobs of node 3 write them
      n[1]:work()
      n:settle(function(message)
        pieces = pieces + (message.type == "install" and 1 or 0)
      end)
      n[3]:work()
      n:settle()
      if pieces == 3 then break end
    end
    assert.equal(3, pieces)
    n.down[1] = true
    n:elect(2)
    n[2]:peer_down(3)
    local offsets = {}
    n:heartbeat(2)
    settle_all(n, function(message)
      if message.type == "install" then offsets[#offsets + 1] = message.offset end
    end)
    assert.equal(0, offsets[1])
    assert.equal(300, offsets[2])
    assert.equal(1, counts(n, 2).resumed)
    assert.equal(1, counts(n, 3).installed)
    assert.equal("v8", n[3]:get("k8"))
  end)

  it("acknowledges the snapshot only after its log has a durable record of the snapshot", function()
    n.down[3] = nil
    n[1]:peer_down(3)
    n:heartbeat(1)
    local function until_last_piece()
      for _ = 1, 100 do
        n[1]:work()
        for _, message in ipairs(n:turn(1)) do
          if message.to == 3 and message.type == "install" then
            n[3]:receive(message, 7)
            if message.done then return end
          elseif message.to == 3 then
            n[3]:receive(message)
          end
        end
        n[3]:work()
        n:deliver(n:turn(3))
      end
    end
    until_last_piece()
    n[3]:work()
    n[3]:turn(n.clock[3])
    for _, message in ipairs(n[3]:sent()) do assert.not_equal("install_reply", message.type) end
    assert.equal(1, counts(n, 3).installed)
    assert.is_true(n[3]:synced())
    local sent <const> = n[3]:sent()
    assert.equal("install_reply", sent[#sent].type)
    assert.is_true(sent[#sent].done)
    assert.equal(7, sent[#sent].token)
  end)

  it("has the snapshot's state after a power cut, even if its log has no record of the snapshot yet", function()
    n.down[3] = nil
    n[1]:peer_down(3)
    n:heartbeat(1)
    for _ = 1, 100 do
      n:settle()
      if n[3]:jobs_count() > 0 then
        n[3]:work()
        if n.storage[3]:newest_snapshot() then break end
      end
      n[1]:work()
    end
    assert.is_true(n.storage[3]:newest_snapshot() >= 20)
    assert.equal(0, n[3]:status().snapshot_index)
    n:restart(3)
    assert.is_true(n[3]:status().snapshot_index >= 20)
    assert.equal(n[3]:status().snapshot_index, n[3]:status().last_index)
    come_back()
    assert.equal("v25", n[3]:get("k25"))
  end)

  -- Runs the transfer until node 3 has a job for the last piece. Returns the message with this piece.
  local function receive_last_piece()
    n.down[3] = nil
    n[1]:peer_down(3)
    n:heartbeat(1)
    local last
    for _ = 1, 200 do
      n:settle(function(message)
        if message.type ~= "install" or not message.done then return false end
        last = message
        return true
      end)
      if last then break end
      if not n[3]:work() then n[1]:work() end
    end
    n[3]:receive(last)
    n[3]:turn(n.clock[3])
    return last
  end

  -- Gives node 3 the committed entries up to `index`, from the sender of `piece`.
  local function receive_entries(piece, index)
    local entries <const> = {}
    for number = 1, index - 2 do
      entries[number] = { term = piece.term, command = put("k" .. number, "v" .. number) }
    end
    n[3]:receive { type = "append", from = 1, to = 3, term = piece.term, cluster = piece.cluster, start = piece.start,
      prev_index = 2, prev_term = piece.term, commit_index = index, round = 0, entries = raft.encode_entries(entries) }
  end

  it("keeps its state if it has applied later entries while the snapshot was written", function()
    local last <const> = receive_last_piece()
    n.down[1], n.down[2] = true, true
    receive_entries(last, last.index + 1)
    n:settle()
    assert.equal(last.index + 1, n[3]:status().last_applied)
    n[3]:applied()
    assert.is_true(n[3]:work())
    n:settle()
    assert.equal(last.index, n[3]:status().snapshot_index)
    assert.same({}, n[3]:applied()) -- no entry is applied again
    assert.equal("v" .. last.index - 1, n[3]:get("k" .. last.index - 1))
  end)

  it("installs a complete snapshot even if the covered entries have arrived in its log meanwhile", function()
    local last <const> = receive_last_piece()
    assert.is_true(n[3]:work()) -- the job has written the snapshot, but the node has not processed the result yet
    receive_entries(last, last.index)
    n:settle()
    assert.is_true(n[3]:status().last_applied >= last.index)
    assert.equal(last.index, n[3]:status().snapshot_index)
    assert.equal("v" .. last.index - 2, n[3]:get("k" .. last.index - 2))
  end)

  it("deletes an incomplete snapshot once all entries that the snapshot covers are applied", function()
    n.down[3] = nil
    n[1]:peer_down(3)
    n:heartbeat(1)
    local piece
    for _ = 1, 20 do
      n:settle(function(message)
        if message.type ~= "install" or message.offset < 300 then return false end
        piece = message
        return true
      end)
      if piece then break end
      if not n[3]:work() then n[1]:work() end
    end
    assert.equal(0, n[3]:jobs_count())
    receive_entries(piece, piece.index)
    n:turn(3)
    assert.equal(2, n[3]:jobs_count()) -- one job deletes the pieces, and the other job takes a snapshot of node 3
    run_jobs(n[3])
    n:turn(3)
    n[3]:receive(piece, 7) -- a delayed piece
    run_jobs(n[3])
    come_back()
    assert.equal(0, counts(n, 3).installed)
    assert.equal("v25", n[3]:get("k25"))
  end)

  it("ignores a snapshot that is older than its state", function()
    come_back()
    local message
    n.down[2] = true
    n[3]:receive({ type = "install", from = 1, to = 3, term = n[1]:status().term, cluster = n[1]:status().core.cluster,
      start = 1 << 32, index = 5,
      snapshot_term = 1, offset = 0, done = true, entries = "nonsense" }, 9)
    n:turn(3)
    assert.equal("v25", n[3]:get("k25"))
    message = n[3]:status()
    assert.is_true(message.last_applied >= 26)
  end)

  it("refuses a corrupt snapshot, and installs it once the leader has sent an intact copy", function()
    n.down[3] = nil
    local spoilt = false
    n[1]:peer_down(3)
    n:heartbeat(1)
    settle_all(n, function(message)
      if message.type == "install" and message.offset == 100 and not spoilt then
        spoilt = true
        message.entries = message.entries:gsub("k", "j")
      end
    end)
    for _ = 1, 50 do
      n:heartbeat(1)
      n:advance(3, 50)
      settle_all(n)
    end
    assert.is_true(spoilt)
    assert.equal("v25", n[3]:get("k25"))
    assert.is_nil(n[3]:get("j25"))
  end)

  it("compacts its own log like the other members after it has installed the snapshot", function()
    come_back()
    for _ = 1, 10 do
      write(n, 1, 1, 30)
      settle_all(n)
    end
    for number = 1, 3 do
      local status <const> = n[number]:status()
      assert.is_true(status.last_index - status.first_index < 100)
    end
  end)
end)

describe("the log that a leader keeps for a member", function()
  local USUAL_BYTES <const> = 20000

  -- Overwrites a key while node 3 cannot catch up. Returns the largest size of the leader's log in the second half.
  local function longest_log(n, drops)
    local most = 0
    for round = 1, 120 do
      for _ = 1, 5 do n[1]:propose(put("k", ("v"):rep(1000))) end
      n:run(50, drops)
      settle_all(n, drops)
      local status <const> = n[1]:status()
      if round > 60 then most = math.max(most, n.storage[1]:bytes(status.first_index, status.last_index)) end
    end
    return most
  end

  local function is_later_piece_or_entry(message)
    if message.type == "append" then return message.to == 3 and message.entries ~= "" end
    return message.type == "install" and message.offset > 0
  end

  for cause, fill in pairs {
    ["no space for entries"] = function(storage)
      storage:set_space(0, true)
      return is_later_piece_or_entry -- it stays slow
    end,
    ["space for only a part of the snapshot"] = function(storage) storage:set_snapshot_max(700) end,
  } do
    it("returns to the usual size when a slow member has " .. cause, function()
      local n <close> = nodes.new(3, {
        snapshot_threshold = 10, install_bytes = 500, catch_up_bytes = USUAL_BYTES, catch_up_bytes_max = 1 << 30,
      })
      n:elect(1)
      assert.is_true(longest_log(n, is_later_piece_or_entry) > 4 * USUAL_BYTES)
      assert.is_true(longest_log(n, fill(n.storage[3])) < 1.5 * USUAL_BYTES)
    end)
  end
end)

describe("a write whose index is covered by an installed snapshot", function()
  it("ends with the status `timeout`, because its outcome is unknown", function()
    local n <close> = nodes.new(3, { snapshot_threshold = 10, snapshot_tail = 0, install_bytes = 4096 })
    n:elect(1)
    n:heartbeat(1)
    n.down[1] = true
    local wait = n[1]:propose(put("lost", "1"))
    n[1]:turn(n.clock[1])
    n:elect(2)
    wait_until_log_released(n, 2)
    write(n, 2, 1, 20)
    settle_all(n)
    n.down[1] = nil
    n[2]:peer_down(1)
    n:heartbeat(2)
    settle_all(n)
    n:heartbeat(2)
    settle_all(n)
    assert.equal(1, n[1]:counts().installed)
    assert.equal("timeout", (n[1]:outcome(wait)))
  end)
end)
