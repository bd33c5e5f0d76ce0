local child = require "spec.support.child"
local process = require "kvserver.process"
local terminal = require "spec.support.terminal"

describe("the progress line", function()
  it("follows the work on a terminal, and is erased at the end", function()
    local script <close> = child.file [[
      local task = require "kvserver.task"
      local steps = 0
      do
        local line <close> = require("kvserver.base.progress").follow(function() return steps .. "% done" end)
        steps = 7
        task.wait_until(function() return line.has_text end, math.huge)
      end
      print "finished"
    ]]
    local t <close> = terminal.start { process.self(), "--script", script.path }
    t:expect "finished"
    assert.matches("7% done\r\27[Kfinished", t.raw, 1, true)
  end)
end)
