local child = require "spec.support.child"
local is_alive = require "spec.support.is_alive"
local process = require "kvserver.process"
local wait_until = require "spec.support.wait_until"

-- Returns code that raises an error object whose __tostring has this body.
local function with_tostring(body)
  return ("error(setmetatable({}, { __tostring = function() %s end }))"):format(body)
end

describe("a script", function()
  it("exits with 0 when it returns, regardless of the return values", function()
    assert.are.same({ code = 0, signal = 0, stdout = "done\n", stderr = "" },
      child.run_script("print 'done' return 5"))
  end)

  it("exits with 1 and a traceback on stderr when it fails", function()
    local result = child.run_script("local function f() error('boom') end\nf()")
    assert.are.equal(1, result.code)
    assert.are.equal("", result.stdout)
    assert.matches("^kvserver: stdin:1: boom\nstack traceback:\n", result.stderr)
    assert.matches("stdin:1: in local 'f'", result.stderr, 1, true)
    assert.matches("stdin:2: in main chunk", result.stderr, 1, true)
  end)

  it("prints the __tostring result of an error object, or its type if there is no __tostring", function()
    local result = child.run_script("error(setmetatable({}, { __tostring = function() return 'an object' end }))")
    assert.are.equal(1, result.code)
    assert.matches("kvserver: an object\n", result.stderr, 1, true)
    assert.matches("(error object is a table value)", child.run_script("error({})").stderr, 1, true)
  end)

  it("reports an error object whose __tostring fails", function()
    for body, text in pairs {
      ["error('boom', 0)"] = "boom", ["error({})"] = "table"
    } do
      local result = child.run_script("local function f() " .. with_tostring(body) .. " end\nf()")
      assert.are.equal(1, result.code)
      assert.matches("kvserver: (error object is a table value, whose __tostring failed: " .. text, result.stderr, 1,
        true)
      assert.matches("in local 'f'", result.stderr, 1, true)
    end
  end)

  it("reports a task's error object whose __tostring fails", function()
    for body, text in pairs { ["error('boom', 0)"] = "boom", ["error({})"] = "table" } do
      local result = child.run_script("local task = require('kvserver.task') task.spawn(function() "
        .. with_tostring(body) .. " end) task.sleep(1)")
      assert.are.equal(1, result.code)
      assert.matches("whose __tostring failed: " .. text, result.stderr, 1, true)
    end
  end)

  it("exits with 1 and names the line of a syntax error", function()
    local result = child.run_script("\nx = = 1")
    assert.are.equal(1, result.code)
    assert.matches("kvserver: stdin:2: unexpected symbol near '='", result.stderr, 1, true)
  end)

  it("exits with 1 and names the file if the file does not exist", function()
    local result = child.run { "/nowhere/x.lua" }
    assert.are.equal(1, result.code)
    assert.matches("cannot open /nowhere/x.lua", result.stderr, 1, true)
  end)

  it("can begin with a #! line", function()
    local file <close> = child.file("#!/usr/bin/env kvserver\nprint('ran', ...)")
    assert.are.equal("ran\ta\tb\n", child.run({ file.path, "a", "b" }).stdout)
  end)

  it("gets its arguments in `arg` and `...`, and the options of kvserver at negative indices of `arg`", function()
    local source = "print(arg[0], arg[1], arg[2], #arg, arg[-1], arg[-2], ...)"
    local file <close> = child.file(source)
    local result = child.run({ "--script", file.path, "--listen", "x y" })
    assert.matches("^" .. file.path .. "\t%-%-listen\tx y\t2\t%-%-script\t[^\t]+\t%-%-listen\tx y\n$",
      result.stdout)
    result = child.run({ "--log-level", "warn", file.path, "--help" })
    assert.matches("^" .. file.path .. "\t%-%-help\tnil\t1\twarn\t%-%-log%-level\t%-%-help\n$", result.stdout)
  end)

  it("cancels all unfinished tasks when it ends, and runs their close handlers", function()
    local result = child.run_script [[
      local task = require "kvserver.task"
      task.spawn(function()
        local _ <close> = setmetatable({}, { __close = function() print "closed" end })
        task.sleep(60000)
      end)
      task.yield()
    ]]
    assert.are.same({ code = 0, signal = 0, stdout = "closed\n", stderr = "" }, result)
  end)

  it("runs normally if stdin, stdout or stderr is closed", function()
    local file <close> = child.file([[
      local node <close> = assert(require("kvserver.server").start { listen = "127.0.0.1:0" })
      io.stderr:write("this text must not reach a socket")
      os.exit(7, true)
    ]])
    for _, closed in ipairs { "<&-", ">&-", "2>&-", "<&- >&- 2>&-" } do
      local result = process.run { args = { "/bin/sh", "-c", 'exec "$0" "$1" ' .. closed, process.self(), file.path } }
      assert.are.same({ 7, 0 }, { result.code, result.signal }, closed)
    end
  end)

  it("exits normally even if a finalizer starts a server, a timer or a request when the VM closes", function()
    for _, started in ipairs {
      "server.start { listen = '127.0.0.1:0' }", "httpclient.open { port = 1 }", "task.sleep(1)",
      "uv.new_timer():start(1, 0, print)", "uv.new_tcp()", "uv.spawn('true', {}, print)",
      "uv.getaddrinfo('localhost', nil, nil, print)",
    } do
      local result = child.run_script([[
        server, httpclient = require "kvserver.server", require "kvserver.httpclient"
        task, uv = require "kvserver.task", require "luv"
        kept = setmetatable({}, { __gc = function() started = ]] .. started .. [[ end })
      ]])
      assert.are.same({ code = 0, signal = 0, stdout = "", stderr = "" }, result, started)
    end
  end)

  it("cancels pending file operations and other libuv requests when it ends", function()
    assert.are.same({ code = 0, signal = 0, stdout = "", stderr = "" }, child.run_script [[
      local uv = require "luv"
      local null = uv.fs_open("/dev/null", "w", 0)
      for _ = 1, 100 do
        uv.fs_write(null, "text", 0, function() end)
        uv.getaddrinfo("localhost", nil, nil, function() end)
      end
    ]])
  end)

  it("exits normally even if a finalizer loads luv for the first time when the VM closes", function()
    assert.are.same({ code = 0, signal = 0, stdout = "", stderr = "" }, child.run_script [[
      kept = setmetatable({}, { __gc = function() started = require("luv").new_timer():start(1, 0, print) end })
    ]])
  end)

  it("fails instead of hanging when it waits for an event that no task can set", function()
    local result = child.run_script("require('kvserver.task').event():wait()")
    assert.are.equal(1, result.code)
    assert.matches("waiting forever", result.stderr, 1, true)
  end)
end)

describe("the error of a task that has not been joined yet", function()
  it("is reported at once if the script has not kept the task's handle, and the script exits with 1", function()
    local result = child.run_script [[
      local task = require "kvserver.task"
      task.spawn(function() error("lost") end)
      task.sleep(1)
      io.stderr:write("main continues\n")
    ]]
    assert.are.equal(1, result.code)
    assert.matches("^kvserver: a task failed: stdin:2: lost\nstack traceback:\n.*main continues\n$", result.stderr)
  end)

  it("is reported at the end of the script if the script still holds the task's handle", function()
    local result = child.run_script [[
      Kept = require("kvserver.task").spawn(function() error("lost") end)
      require("kvserver.task").sleep(1)
    ]]
    assert.are.equal(1, result.code)
    assert.matches("kvserver: a task failed: stdin:1: lost", result.stderr, 1, true)
  end)

  it("changes the exit code of os.exit(0, true) to 1", function()
    local result = child.run_script [[
      Kept = require("kvserver.task").spawn(function() error("lost") end)
      require("kvserver.task").sleep(1)
      os.exit(0, true)
    ]]
    assert.are.equal(1, result.code)
  end)

  it("is not reported if the task is joined later; then join raises the error", function()
    local result = child.run_script [[
      local task = require "kvserver.task"
      local handle = task.spawn(function() error("found") end)
      task.sleep(1)
      print(pcall(handle.join, handle))
    ]]
    assert.are.same({ code = 0, signal = 0, stdout = "false\tstdin:2: found\n", stderr = "" }, result)
  end)
end)

describe("os.exit", function()
  local codes = {
    ["os.exit()"] = 0, ["os.exit(true)"] = 0, ["os.exit(false)"] = 1, ["os.exit(7)"] = 7, ["os.exit(7, true)"] = 7,
    ["os.exit(false, true)"] = 1, ["os.exit(256 + 3)"] = 3,
  }
  for call, code in pairs(codes) do
    it(call .. " exits with " .. code, function()
      local result = child.run_script(("io.write('flushed') %s print('no')"):format(call))
      assert.are.same({ code = code, signal = 0, stdout = "flushed", stderr = "" }, result)
    end)
  end

  it("ends the script when called in a coroutine, a comparator, a task, a finalizer or pcall", function()
    for _, call in ipairs {
      "coroutine.wrap(function() os.exit(9, true) end)()",
      "table.sort({ 1, 2, 3 }, function() os.exit(9, true) end)",
      "require('kvserver.task').spawn(function() os.exit(9, true) end):join()",
      "pcall(os.exit, 9, true)",
      "setmetatable({}, { __gc = function() os.exit(9, true) end }) collectgarbage()",
    } do
      assert.are.same({ code = 9, signal = 0, stdout = "", stderr = "" }, child.run_script(call .. " print('no')"))
    end
  end)

  it("ends the script when called in a libuv callback, even inside pcall", function()
    for _, close in ipairs { "true", "false" } do
      local result = child.run_script(([[
        local timer = require("luv").new_timer()
        timer:start(0, 0, function() pcall(os.exit, 9, %s) print("no") end)
        require("kvserver.task").sleep(60000)
      ]]):format(close))
      assert.are.same({ code = 9, signal = 0, stdout = "", stderr = "" }, result)
    end
  end)

  it("closes nodes, child processes, timers and requests in flight if its second argument is true", function()
    local result = child.run_script [[
      local uv, task, server = require "luv", require "kvserver.task", require "kvserver.server"
      local process = require "kvserver.process"
      require("kvserver.log").configure("error", "logfmt") -- suppresses warnings about slow turns of the loop
      Node = server.start { listen = "127.0.0.1:0" }
      uv.new_timer():start(60000, 0, print)
      uv.new_tcp():connect("127.0.0.1", Node:port())
      uv.fs_stat("/", function() end)
      local sleeper = process.spawn { args = { "/bin/sleep", "60" } }
      task.spawn(function() task.sleep(60000) end)
      task.yield()
      print(sleeper.pid)
      os.exit(0, true)
    ]]
    assert.are.equal("", result.stderr)
    assert.are.equal(0, result.code)
    local sleeper = tonumber(result.stdout)
    assert.is_truthy(sleeper)
    wait_until(function() return not is_alive(sleeper) end)
  end)
end)

describe("SIGINT", function()
  it("ends a script with exit code 130 if the script has no handler", function()
    for _, body in ipairs { "task.sleep(60000)", "while true do end", "coroutine.wrap(task.sleep)(60000)" } do
      local script <close> = child.spawn_script("local task = require 'kvserver.task' print 'up' io.stdout:flush() "
        .. body)
      script:wait_line("up")
      script:kill("sigint")
      local result = assert(script:wait(20000))
      assert.are.same({ code = 130, signal = 0, stdout = "up\n", stderr = "" }, result)
    end
  end)

  it("ends an endless loop in a task of a simulation, which runs without the hook", function()
    for _, body in ipairs { "spin()", "coroutine.wrap(spin)()", "coroutine.resume(coroutine.create(spin))" } do
      local script <close> = child.spawn_script([[
        local hrtime = require("luv").hrtime -- ThreadSanitizer delivers a signal only in a call of the C library
        local function spin() print "up" io.stdout:flush() while true do hrtime() end end
        local world <close> = require("kvserver.world").open("sim", { nodes = 1, seed = 1 })
        world:run(function() ]] .. body .. " end)")
      script:wait_line("up")
      script:kill("sigint")
      assert.are.equal(130, assert(script:wait(20000)).code)
    end
  end)

  it("does not end a script that has a SIGINT handler", function()
    local script <close> = child.spawn_script [[
      local uv, task = require "luv", require "kvserver.task"
      local stop = task.event()
      uv.new_signal():start("sigint", function() stop:set() end)
      print "up"
      io.stdout:flush()
      stop:wait()
      print "handled"
    ]]
    script:wait_line("up")
    script:kill("sigint")
    assert.are.same({ code = 0, signal = 0, stdout = "up\nhandled\n", stderr = "" }, script:wait(20000))
  end)
end)
