-- Tests the memory limit of scripts.
local child = require "spec.support.child"

describe("--script-memory-bytes", function()
  local GREEDY <const> = [[
    print(pcall(function()
      local parts = {}
      for i = 1, 40 do parts[i] = ("x"):rep(1 << 20) .. i end
    end))
    collectgarbage()
    print(#("y"):rep(1 << 20))
  ]]

  it("makes a script fail that needs more memory, and lets it use the memory that it has freed", function()
    assert.equal("false\tnot enough memory\n1048576\n",
      child.run_script(GREEDY, "--script-memory-bytes", "16000000").stdout)
  end)

  it("is a key of the configuration file, and means no limit if it is 0 #long", function()
    local file <close> = child.file "return { script_memory_bytes = 0 }"
    assert.equal("true\n1048576\n", child.run_script(GREEDY, "--config", file.path).stdout)
  end)
end)
