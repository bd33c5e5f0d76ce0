-- Tests the console at a terminal: line editing, completion, history, the prompt, and the output.
local child = require "spec.support.child"
local directory = require "spec.support.directory"
local fake_node = require "spec.support.fake_node"
local process = require "kvserver.process"
local sanitizer = require "spec.support.sanitizer"
local terminal = require "spec.support.terminal"
local texts = require "kvserver.base.texts"
local uv = require "luv"
local wait_until = require "spec.support.wait_until"

local TIMEOUT_MS <const> = 60000
local CTRL_A <const>, CTRL_C <const>, CTRL_D <const>, CTRL_R <const>, CTRL_Z <const> = "\1", "\3", "\4", "\18", "\26"
local UP <const>, HOME <const> = "\27[A", "\27[H"

local home <const> = directory.new()
local node

local function console(target, ...)
  return terminal.start({ process.self(), "--console", target, ... }, { HOME = home.path, PAGER = "cat" })
end

-- Starts a console for the real node, and waits for its prompt.
local function at_prompt(...)
  local t <const> = console(home.path .. "/data", ...)
  t:expect "Ctrl-D to leave\nn1 leader> "
  return t
end

-- Starts a console for a fake node, and waits for its prompt.
local function at_fake(fake)
  local t <const> = console(fake.path)
  t:expect "n2 follower> "
  return t
end

describe("the console at a terminal", function()
  setup(function()
    node = child.node { "--data", home.path .. "/data" }
  end)

  teardown(function()
    node:kill()
    node:wait(TIMEOUT_MS)
    home:remove()
  end)

  it("shows the name of the node, evaluates statements, and says on exit that the node is still running", function()
    local t <const> = console(home.path .. "/data")
    local _ <close> = t
    t:expect(("kvserver %s, node n1 (leader, term 1), 1 member\n"):format(require "kvserver.version"))
    t:expect "n1 leader> "
    t:press "1 + 1\r"
    t:expect "\n2\nn1 leader> "
    t:press "_ * 21\r"
    t:expect "\n42\nn1 leader> "
    t:press "x = 'assigned'\r"
    t:expect "\nn1 leader> "
    t:press "= x\r"
    t:expect "\nassigned\nn1 leader> "
    t:press(CTRL_D)
    t:expect("n1 is still running (pid " .. node.pid .. ")")
    assert.equal(0, t:wait())
  end)

  it("reads lines until the statement is complete, or until an empty line", function()
    local t <close> = at_prompt()
    t:press "for i = 1, 2 do\r"
    t:expect "\n       ..> "
    t:press "print('line', i)\rend\r"
    t:expect "\nline\t1\nline\t2\nn1 leader> "
    t:press "f(\r"
    t:expect "..> "
    t:press "\r"
    t:expect "unexpected symbol near <eof>"
    t:expect "n1 leader> "
    t:press "f(;;\r"
    t:expect "unexpected symbol near <eof>"
  end)

  it("shows results as tables by default, or in the chosen format", function()
    local t <close> = at_prompt()
    t:press "{{a = 'x', b = 12345}, {a = 'yy', b = 6}}\r"
    t:expect "\n a  |      b\n----+--------\n x  | 12,345\n yy |      6\nn1 leader> "
    t:press "\\o json\r"
    t:expect "n1 leader> "
    t:press "{a = {1}}\r"
    t:expect '\n{"a":[1]}\nn1 leader> '
    t:press "\\o jsn\r"
    t:expect "(did you mean json?)"
    t:expect "n1 leader> "
    t:press "\\timing\r"
    t:expect "timing is on"
    t:press "1\r"
    t:expect " ms of it waiting for nodes)"
  end)

  it("escapes terminal control sequences in values and errors", function()
    local t <close> = at_prompt()
    t:press "print('\\27[31mred') return '\\27]0;title\\7', {['\\27[2J'] = '\\27[2J'}, '\\xff'\r"
    t:expect "\n\\x1b[31mred\n\\x1b]0;title\\x07\n\\x1b[2J = \\x1b[2J\n\\xff (1 bytes)\nn1 leader> "
    assert.is_nil(t.raw:find("\27[31mred", 1, true))
    assert.is_nil(t.raw:find("\27[2J", 1, true))
    t:press "error '\\27[5mboo'\r"
    t:expect "\\x1b[5mboo"
    assert.is_nil(t.raw:find("\27[5m", 1, true))
  end)

  it("can edit a line with wide characters at any position", function()
    local t <close> = at_prompt()
    t:press("'世界'" .. HOME .. "#" .. CTRL_A .. "1 + \r")
    t:expect "\n7\nn1 leader> "
  end)

  it("clears the line on Ctrl-C, or cancels the running statement", function()
    local t <close> = at_prompt()
    t:press("rubbish(" .. CTRL_C)
    t:expect "\nn1 leader> "
    for _, code in ipairs {
      "while true do end", "while true do status() end", "coroutine.wrap(function() while true do end end)()",
      "table.sort({ 1, 2, 3 }, function() while true do end end)",
    } do
      t:press("print 'runs' " .. code .. "\r")
      t:expect "\nruns\n" -- while the statement runs, Ctrl-C sends a signal
      t:press(CTRL_C)
      t:expect "cancelled\nn1 leader> "
    end
    t:press "'still here'\r"
    t:expect "\nstill here\n"
  end)

  it("completes names, lists candidates, and shows the arguments of a command in grey", function()
    local t <close> = at_prompt()
    t:press "raft.tra\t"
    t:expect "raft.transfer"
    t:press "("
    t:expect_raw "\27[90mid)\27[0m"
    t:press(CTRL_C)
    t:expect "n1 leader> "
    t:press "\\w"
    t:expect_raw "\27[90m COLUMNS\27[0m"
    t:press(CTRL_C)
    t:expect "n1 leader> "
    t:press(("x = '%s/dat\t"):format(home.path))
    t:expect(home.path .. "/data/")
    t:press(CTRL_C)
    t:expect "n1 leader> "
    t:press "raft.t\t"
    t:expect "\ntimers    transfer\nn1 leader> raft.t"
    t:press(CTRL_C .. "\\tim\t\r")
    t:expect "timing is on"
    t:press "raft.transfer('\t"
    t:expect "raft.transfer('n1"
  end)

  it("keeps a history across sessions, and omits statements that begin with a space", function()
    do
      local t <close> = at_prompt()
      t:press "'first'\r"
      t:expect "\nfirst\n"
      t:press " 'hidden'\r"
      t:expect "\nhidden\n"
      t:press "for i = 3, 4 do\rprint(i)\rend\r"
      t:expect "\n3\n4\nn1 leader> "
      t:press(CTRL_D)
      assert.equal(0, t:wait())
    end
    local t <close> = at_prompt()
    t:press(UP)
    t:expect "for i = 3, 4 do\nprint(i)\nend"
    t:press "\r"
    t:expect "\n3\n4\nn1 leader> "
    t:press(CTRL_R .. "'fir")
    t:expect "'first'"
    t:press "\r"
    t:expect "\nfirst\n"
    assert.is_nil(home:read(".kvserver_history"):find "hidden")
    assert.equal(384, uv.fs_stat(home.path .. "/.kvserver_history").mode & 511) -- rw-------
  end)

  it("runs a pasted statement of several lines as a single statement", function()
    local t <close> = at_prompt()
    t:expect_raw "\27[?2004h"
    t:press "\27[200~for i = 1, 2 do\n\tprint('pasted', i)\r\nend\n\27[201~"
    t:expect "end"
    assert.is_nil(t:rest():find("pasted\t1", 1, true))
    t:press "\r"
    t:expect "\npasted\t1\npasted\t2\nn1 leader> "
  end)

  it("accepts keystrokes after a paste of more than a million characters #long", function()
    local t <close> = at_prompt()
    t:expect_raw "\27[?2004h"
    t:press("\27[200~" .. ("x"):rep(1 << 20) .. "y\27[201~")
    t:press "\21print(6 * 7)\r" -- Ctrl-U removes the line
    t:expect "\n42\n"
  end)

  it("runs pasted statements one by one until a statement fails", function()
    local t <close> = at_prompt()
    t:expect_raw "\27[?2004h"
    t:press "\27[200~n = 6\nn * 7\n\\o json\n{n}\nwrong()\n'not reached'\n\27[201~"
    t:expect "not reached"
    t:press "\r"
    t:expect "\n42\n[6]\n"
    t:expect "n1 leader> "
    assert.is_nil(t:rest():find("not reached", 1, true))
  end)

  it("runs the user's start-up file, unless -X is given", function()
    home:write(".kvserverrc.lua", "function double(x) return 2 * x end")
    do
      local t <close> = at_prompt()
      t:press "double(4)\r"
      t:expect "\n8\n"
    end
    local t <close> = at_prompt "-X"
    t:press "double(4)\r"
    t:expect "attempt to call a nil value (global 'double')"
    os.remove(home.path .. "/.kvserverrc.lua")
  end)

  it("repeats the statement of \\watch until Ctrl-C", function()
    local t <close> = at_prompt()
    t:press "n = 0\r"
    t:expect "n1 leader> "
    t:press "\\watch 0.01 n = n + 1 return 'n is', n\r"
    t:expect "\nn is\n3\n"
    t:press(CTRL_C)
    t:expect "\nn1 leader> "
    t:press "'over'\r"
    t:expect "\nover\n"
  end)

  it("allows writes after \\rw", function()
    local t <close> = at_prompt()
    t:press "kv.put('a', '1')\r"
    t:expect "this console is read-only"
    t:expect "n1 leader> "
    t:press "\\rw\r"
    t:expect "[y/N] "
    t:press "y\r"
    t:expect "n1 leader# "
    t:press "kv.put('a', '1')\r"
    t:expect "index = "
  end)

  it("uses a pager for output that is longer than the terminal", function()
    local t <close> = terminal.start({ process.self(), "--console", home.path .. "/data" },
      { HOME = home.path, PAGER = "sed s/^/paged:/" })
    t:expect "n1 leader> "
    t:press "local t = {} for i = 1, 30 do t[i] = {i = i} end return t\r"
    t:expect "\npaged: 30\nn1 leader> "
    t:press "'short'\r"
    t:expect "\nshort\n"
  end)

  it("gives the terminal to a program that it starts, in its normal modes, also after Ctrl-C", function()
    local t <close> = at_prompt()
    for _, before in ipairs { "", "1 +" .. CTRL_C } do
      t:press(before .. [[os.execute "echo ready$((1)); read line; echo got $line"]] .. "\r")
      t:expect "ready1\n"
      assert.is_true(t:is_as_found())
      t:press "text\r"
      t:expect "text\ngot text\n"
      t:expect "n1 leader> "
    end
  end)

  it("restores the terminal settings when it ends, even when it is ended by a signal", function()
    local ends <const> = {
      function(t) t:press(CTRL_D) end, function(t) t:press "\\q\r" end,
      function(t) uv.kill(t.pid, "sigterm") end, function(t) uv.kill(t.pid, "sighup") end,
      function(t) uv.kill(t.pid, "sigsegv") end,
    }
    for i, finish in ipairs(ends) do
      local t <close> = at_prompt()
      assert.is_false(t:is_as_found())
      finish(t)
      t:wait()
      assert.is_true(t:is_as_found(), tostring(i))
      t:expect_raw "\27[?2004l"
    end
  end)

  it("restores the terminal settings while it is suspended with Ctrl-Z", function()
    local t <close> = terminal.start({ "/bin/bash", "--norc", "-i" }, { HOME = home.path, PS1 = "shell> " })
    t:expect "shell> "
    t:press(texts.shell_word(process.self()) .. " --console " .. home.path .. "/data\r")
    t:expect "n1 leader> "
    t:press("1 +" .. CTRL_Z)
    t:expect "Stopped"
    t:expect "shell> "
    t:press "fg\r"
    t:expect "n1 leader> 1 +"
    t:press " 1\r"
    t:expect "\n2\nn1 leader> "
    t:press(CTRL_D)
    t:expect "shell> "
    t:press "exit\r"
    assert.equal(0, t:wait())
  end)
end)

describe("the prompt of the console", function()
  it("shows the current role of the node, even while the user is typing a line", function()
    local fake <close> = fake_node.listen(function(session) session:answer(7) end)
    local t <close> = at_fake(fake)
    t:press "health()"
    t:expect "health()"
    fake.about.role = "leader"
    t:expect "n2 leader> health()"
    t:press "\r"
    t:expect "\n7\nn2 leader> "
  end)

  it("shows when the connection to the node is lost or restored; variables keep their values", function()
    local fake <close> = fake_node.listen(function(session) session:answer(7) end)
    local t <close> = at_fake(fake)
    t:press "x = health()\r"
    t:expect "n2 follower> "
    t:press "health() + "
    t:expect "health() + "
    fake:die()
    t:expect "disconnected: the connection is closed; trying to connect again\n"
    t:expect "n2 (disconnected)> health() + "
    t:press "x\r"
    t:expect "console:1: health: the connection is closed"
    t:expect "n2 (disconnected)> "
    fake:listen()
    t:expect "connected again to n2 (pid 99)\nn2 follower> "
    t:press "health() + x\r"
    t:expect "\n14\nn2 follower> "
  end)

  it("appears again after Ctrl-C if the node does not answer", function()
    local fake <close> = fake_node.listen()
    local t <close> = at_fake(fake)
    t:press "status()\r"
    wait_until(function() return #fake.requests == 2 end)
    t:press(CTRL_C)
    t:expect "cancelled\nn2 follower> "
  end)

  it("can be exited by pressing Ctrl-C twice if a statement cannot be cancelled", function()
    if sanitizer.name() == "tsan" then return end -- ThreadSanitizer delays signals while C code runs
    local fake <close> = fake_node.listen()
    local t <close> = at_fake(fake)
    t:press "print 'runs' local _ = ('x'):rep(100000):find '.-.-.-.-.-y'\r"
    t:expect "\nruns\n"
    t:press(CTRL_C)
    t:expect "^C"
    wait_until(function() -- a second signal is lost while the first is pending
      local file <close> = assert(io.open(("/proc/%d/status"):format(t.pid)))
      return file:read("a"):find "\nShdPnd:%s0+\n"
    end)
    t:press(CTRL_C)
    assert.equal(130, t:wait())
    assert.is_true(t:is_as_found())
  end)

  it("can be exited with Ctrl-D, even if the node is disconnected", function()
    local fake <close> = fake_node.listen()
    local t <close> = at_fake(fake)
    fake:die()
    t:expect "n2 (disconnected)> "
    t:press(CTRL_D)
    assert.equal(0, t:wait())
  end)
end)
