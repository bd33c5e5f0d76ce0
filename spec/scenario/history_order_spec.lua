-- In worlds with real time, a task can be interrupted at any instruction, and other tasks run meanwhile.
local histories = require "kvserver.scenario.history"

describe("a history", function()
  it("keeps each operation at its own index, wherever another task interrupts the recording", function()
    for instructions = 1, 50 do
      local history <const> = histories.new { world = { now = function() return 0 end } }
      local first <const> = coroutine.create(function()
        history:begin { key = "a" }
        for _ = 1, instructions do history:batch() end
      end)
      debug.sethook(first, function()
        debug.sethook()
        history:begin { key = "b" }
      end, "", instructions)
      assert(coroutine.resume(first))
      assert.same({ 2, 1, 2 }, { #history, history[1].id, history[2].id })
      assert.not_equal(history[1].key, history[2].key)
    end
  end)
end)
