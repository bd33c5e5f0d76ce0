-- Tests that tasks in endless loops are preempted, so that a node in the same process keeps serving.

local child = require "spec.support.child"
local uv = require "luv"
local server = require "kvserver.server"
local task = require "kvserver.task"

describe("a task in an endless loop", function()
  it("does not block a node in the same process, even if there are many such tasks", function()
    local node <close> = assert(server.start { listen = "127.0.0.1:0" })
    local spinners = {}
    local _ <close> = setmetatable({}, { __close = function() for _, s in ipairs(spinners) do s:cancel() end end })
    local turn, slices <const>, counter <const> = 1, {}, uv.new_check() -- `slices`: how many tasks ran in each turn
    finally(function() counter:close() end)
    counter:start(function() turn = turn + 1 end)
    for i = 1, 40 do
      spinners[i] = task.spawn(function()
        local seen
        while true do
          if seen ~= turn then seen, slices[turn] = turn, (slices[turn] or 0) + 1 end
        end
      end)
    end
    -- The client is a separate process. As a task in this process, it would have to wait for all other tasks.
    local result = child.run_script(([[
      local client = require "kvserver.client".connect("127.0.0.1:%d")
      for _ = 1, 9 do assert(client:put("k", "v", { timeout_ms = 60000 }).ok) end
    ]]):format(node:port()))
    assert.are.equal("", result.stderr)
    assert.is_not_nil((next(slices)))
    for _, count in pairs(slices) do assert.is_true(count <= 4, count .. " tasks ran in one turn of the loop") end
  end)

  it("is preempted inside pcall, metamethods and generators, too", function()
    local bodies = {
      function() pcall(function() while true do end end) end,
      function()
        local t = setmetatable({}, { __index = function() while true do end end })
        return t.x
      end,
      function()
        local numbers = coroutine.wrap(function()
          while true do
            for i = 1, 600 do local _ = i end -- runs long enough for the scheduler to check the time
            coroutine.yield(1)
          end
        end)
        while true do numbers() end
      end,
    }
    for _, body in ipairs(bodies) do
      local spinner = task.spawn(body)
      for _ = 1, 3 do task.sleep(1) end
      assert.are.equal("ready", spinner:status())
      spinner:cancel()
    end
  end)
end)
