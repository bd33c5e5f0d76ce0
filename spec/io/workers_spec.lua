local native_loop = require "native.loop"

describe("a thread for jobs", function()
  it("runs its jobs in order, and calls each job's callback in a turn of the loop", function()
    local loop <close> = native_loop.create()
    local thread <close> = loop:thread()
    local trace = {}
    for i = 1, 5 do
      thread:run(i == 1 and 20 or 0, function()
        assert(loop:in_turn())
        trace[#trace + 1] = i
      end)
    end
    assert.same({}, trace)
    while #trace < 5 do loop:turn(true) end
    assert.same({ 1, 2, 3, 4, 5 }, trace)
    assert.equal(5, thread:ran())
  end)

  it("lets the turn end, even if each callback starts a job that finishes at once", function()
    local loop <close> = native_loop.create()
    local thread <close> = loop:thread()
    local done = 0
    local function start_next()
      done = done + 1
      if done == 100 then return end
      thread:run(0, start_next)
      while thread:ran() <= done do native_loop.create():close() end
    end
    thread:run(0, start_next)
    while done == 0 do loop:turn(true) end
    assert.is_true(done < 10)
    while done < 100 do loop:turn(true) end
  end)

  it("can be closed by the callback of a job; the callbacks of other finished jobs are then not called", function()
    local loop <close> = native_loop.create()
    local thread = loop:thread()
    local done = 0
    for _ = 1, 2 do
      thread:run(0, function()
        done = done + 1
        thread:close()
      end)
    end
    while thread:ran() < 2 do native_loop.create():close() end
    loop:turn(true)
    loop:turn()
    assert.equal(1, done)
  end)
end)

describe("the shared pool of threads", function()
  it("runs jobs in parallel, and calls each job's callback in a turn of the loop", function()
    local loop <close> = native_loop.create()
    local pool <close> = loop:pool()
    local trace = {}
    for i = 1, 2 do
      pool:run(0, function()
        assert(loop:in_turn())
        trace[#trace + 1] = i
        pool:release()
      end, i == 1)
    end
    while #trace < 2 do loop:turn(true) end
    assert.same({ 2, 1 }, trace)
  end)
end)

for _, kind in ipairs { "thread", "pool" } do
  describe(("a %s with a long job"):format(kind), function()
    it("does not delay the loop", function()
      local loop <close> = native_loop.create()
      local workers <close> = loop[kind](loop)
      local over = false
      workers:run(0, function() over = true end, true)
      local fired = 0
      local timer <close> = loop:timer(function() fired = fired + 1 end)
      for i = 1, 3 do
        timer:arm(1)
        while fired < i do loop:turn(true) end
      end
      assert.is_false(over)
    end)

    it("waits for its running jobs when it is closed, but starts no queued job and calls no callback", function()
      local loop <close> = native_loop.create()
      local workers = loop[kind](loop)
      local done = 0
      local function count() done = done + 1 end
      workers:run(0, count)
      while done == 0 do loop:turn(true) end
      for _ = 1, 2000 do workers:run(30, count, true) end
      while workers:started() < 2 do native_loop.create():close() end
      workers:close()
      local ran = workers:ran()
      assert.equal(workers:started(), ran)
      assert.is_true(ran < 2001, ran)
      loop:turn()
      loop:turn()
      assert.equal(1, done)
      assert.equal(ran, workers:ran())
    end)
  end)
end
