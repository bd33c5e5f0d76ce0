-- Tests that SIGINT, SIGTERM and SIGHUP end a tool in the same way, with cleaning up.
local child = require "spec.support.child"
local client = require "kvserver.client"
local directory = require "spec.support.directory"
local process = require "kvserver.process"
local server = require "kvserver.server"
local task = require "kvserver.task"
local uv = require "luv"

local WAIT_MS <const> = 60000
local ENDINGS <const> = { sigint = { 130, 0 }, sigterm = { 0, 15 }, sighup = { 0, 1 } } -- exit code, signal

local function ending_of(script)
  local result <const> = assert(script:wait(WAIT_MS))
  assert.equal("", result.stderr)
  return { result.code, result.signal }
end

for name, ending in pairs(ENDINGS) do
  describe(name:upper(), function()
    it("releases the locks of a script, and ends its children", function()
      local node <close> = assert(server.start { listen = "127.0.0.1:0" })
      local script <close> = child.spawn_script(([[
        local c <close> = require("kvserver.client").connect("127.0.0.1:%d", { timeout_ms = 60000 })
        local lock <close> = assert(c:lock("l", { ttl = "1h" }))
        print(require("kvserver.process").spawn { args = { "sleep", "600" } }.pid)
        io.stdout:flush()
        require("kvserver.task").sleep(600000)
      ]]):format(node:port()))
      local pid <const> = math.tointeger(script:wait_line("(%d+)\n", WAIT_MS))
      script:kill(name)
      assert.same(ending, ending_of(script))
      local c <close> = client.connect("127.0.0.1:" .. node:port(), { timeout_ms = WAIT_MS })
      assert.is_true(task.wait_until(function() return c:get("l").err_code == "not_found" end, WAIT_MS))
      assert.is_true(task.wait_until(function() return process.is_gone(pid) end, WAIT_MS))
    end)

    it("lets no other task continue while a close handler waits", function()
      local script <close> = child.spawn_script [[
        local task = require "kvserver.task"
        local closing <const> = task.event()
        local _ <close> = setmetatable({}, { __close = function()
          closing:set()
          task.spawn(task.sleep, 1):join()
          print "closed"
        end })
        task.spawn(function() print "up" io.stdout:flush() closing:wait() print "continued" end)
        while true do end
      ]]
      script:wait_line("up", WAIT_MS)
      script:kill(name)
      assert.same(ending, ending_of(script))
      assert.equal("up\nclosed\n", script.stdout)
    end)

    it("removes the unfinished files, even if the loop is blocked", function()
      local dir <close> = directory.new()
      local script <close> = child.spawn_script(([[
        local program, directory = require "kvserver.program", %q
        for _, name in ipairs { "/finished", "/unfinished" } do
          io.open(directory .. name, "w"):close()
          program.remove_at_end(directory .. name, true)
        end
        program.remove_at_end(directory .. "/finished", false)
        print "up"
        io.stdout:flush()
        require("luv").sleep(600000)
      ]]):format(dir.path))
      script:wait_line("up", WAIT_MS)
      repeat script:kill(name) until script:wait(50) -- SIGINT has no time limit, but the second one does not wait
      assert.same(ending, ending_of(script))
      assert.is_nil((uv.fs_stat(dir.path .. "/unfinished")))
      assert.is_table((uv.fs_stat(dir.path .. "/finished")))
    end)
  end)
end

describe("a repeated SIGTERM", function()
  it("does not cut the cleaning up short", function()
    local script <close> = child.spawn_script [[
      local task, uv = require "kvserver.task", require "luv"
      local _ <close> = setmetatable({}, { __close = function()
        uv.kill(uv.os_getpid(), "sigterm")
        task.sleep(1)
        print "closed"
      end })
      uv.kill(uv.os_getpid(), "sigterm")
      task.sleep(600000)
    ]]
    assert.same(ENDINGS.sigterm, ending_of(script))
    assert.equal("closed\n", script.stdout)
  end)
end)
