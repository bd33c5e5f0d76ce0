-- Tests `kvserver --console` without a terminal, as scripts use it: output and exit codes.
local child = require "spec.support.child"
local directory = require "spec.support.directory"
local fake_node = require "spec.support.fake_node"
local json = require "kvserver.json"
local process = require "kvserver.process"
local wait_until = require "spec.support.wait_until"

local TIMEOUT_MS <const> = 60000

local home <const> = directory.new()
local data <const> = home.path .. "/data"
local node

local function console(arguments, stdin, env)
  return child.run({ "--console", table.unpack(arguments) }, stdin, env)
end

local function assert_output(expected, result)
  assert.same({ expected.code or 0, expected.stdout or "", expected.stderr or "" },
    { result.code, result.stdout, result.stderr })
end

local function shell(command)
  return process.run {
    args = { "/bin/bash", "--norc", "-c", command, "bash", process.self(), data }, timeout_ms = TIMEOUT_MS,
  }
end

describe("kvserver --console", function()
  setup(function()
    node = child.node { "--data", data }
  end)

  teardown(function()
    node:kill()
    node:wait(TIMEOUT_MS)
    home:remove()
  end)

  it("runs the statements on stdin one after the other", function()
    assert_output({ stdout = '3\n{"a":[1,2]}\n10\n20\nnil\n' },
      console({ data }, "1 +\n2\n{a = {1, 2}}\n\nfor i = 1, 2 do\n  print(10 * i)\n\nend\n-- remark\nnil\nx = 1"))
    assert_output({}, console({ data }, ""))
    assert_output({ stdout = "2\n" }, console({ data .. "/admin.sock" }, "1 + 1"))
  end)

  it("runs a statement as soon as it is complete, without waiting for the next line", function()
    local result <const> = shell(([[
      mkfifo %s/fifo
      { echo "'now'"; read -r -t 10 <> %s/fifo; } | "$1" --console "$2" |
        { read -r line; echo "$line"; echo go > %s/fifo; }]]):gsub("%%s", home.path))
    assert.equal("now\n", result.stdout)
  end)

  it("runs the code of -e and the scripts of -f in the order of the command line", function()
    home:write("script.lua", "print('script', ...) return x")
    assert_output({ stdout = "1\nscript\ta\tb\n1\n3\n" },
      console { data, "-e", "x = 1 return x", "-f", home.path .. "/script.lua", "-e", "x + 2", "--", "a", "b" })
    assert_output({ stdout = "a b\n" }, console { data, "-e", "arg[1] .. ' ' .. arg[2]", "a", "b" })
    assert_output({ stdout = "4\n" }, console({ data, "-f", "-" }, "local a = 4\nreturn a"))
  end)

  it("prints JSON with -o json or KVSERVER_OUTPUT=json", function()
    local result <const> = shell [["$1" --console "$2" -o json -e 'status()' | jq -r '.id, .role, (.term | type)']]
    assert_output({ stdout = "n1\nleader\nnumber\n" }, result)
    local from_environment <const> = console({ data, "-e", "{1.5, '\\xff', nil}" }, nil, { KVSERVER_OUTPUT = "json" })
    assert_output({ stdout = '[1.5,{"base64":"/w=="}]\n' }, from_environment)
  end)

  it("prints only results to stdout with -o json, and everything else to stderr", function()
    local result <const> = console { data, "-o", "json", "-e", "print('said') return 'result'" }
    assert_output({ stdout = '"result"\n', stderr = "said\n" }, result)
  end)

  it("prints the lines of the node's log that match the pattern of log.tail", function()
    local result <const> = console { data, "-e", "log.tail { grep = 'event=op%l+', lines = 1 }" }
    assert.matches("^ts=%S+ level=info module=server event=opened [^\n]+\n$", result.stdout)
  end)

  it("exits with 1 on an error in a statement, and shows the line of the error", function()
    assert_output({ code = 1, stdout = "1\n", stderr = "kvserver: stdin:3: unexpected symbol near '='\n" },
      console({ data }, "1\n\nx = = 1\n2\n"))
    local result <const> = console { data, "-e", "local function f() error('boom') end\nf()" }
    assert.equal(1, result.code)
    assert.equal("kvserver: (-e):1: boom\nstack traceback:\n\t(-e):1: in local 'f'\n\t(-e):2: in main chunk\n",
      result.stderr)
  end)

  it("also prints errors as JSON with -o json", function()
    local result <const> = console { data, "-o", "json", "-e", "raft.peer()" }
    local said <const> = json.decode(result.stderr)
    assert.same({ false, "runtime", "did you mean raft.peers?" }, { said.ok, said.kind, said.hint })
    assert.same({ 1, "" }, { result.code, result.stdout })
    local bytes <const> = console { data, "-o", "json", "-e", "error('\\xff\\n', 0)" }
    assert.same({ 1, "\\xff\n" }, { bytes.code, json.decode(bytes.stderr).message })
  end)

  it("shows the file and line of an error in an admin script", function()
    home:write("wrong.lua", "local function f()\n  raft.log(0)\nend\nf()\n")
    local result = console { data, "-f", home.path .. "/wrong.lua" }
    assert.equal(1, result.code)
    assert.matches("^kvserver: " .. home.path:gsub("%p", "%%%0") .. "/wrong.lua:2: raft.log: expected 1 or more\n"
      .. "stack traceback:\n.-wrong.lua:2: in .-'f'\n.-wrong.lua:4: in main chunk\n$", result.stderr)
    assert.matches("cannot open nowhere.lua", console({ data, "-f", "nowhere.lua" }).stderr, 1, true)
    home:write("syntax.lua", "x = = 1")
    result = console { data, "-f", home.path .. "/syntax.lua" }
    assert.matches("syntax.lua:1: unexpected symbol", result.stderr, 1, true)
  end)

  it("stops at the first error, unless --keep-going is given", function()
    assert_output({ code = 1, stderr = "kvserver: stdin:1: unexpected symbol near '='\n" },
      console({ data }, "= =\n2\n"))
    local result <const> = console({ data, "--keep-going" }, "= =\n2\n")
    assert.same({ 1, "2\n" }, { result.code, result.stdout })
  end)

  it("refuses commands that write unless --rw is given", function()
    local refused <const> = console { data, "-e", "kv.put('a', '1')" }
    assert.equal(1, refused.code)
    assert.matches("this console is read-only", refused.stderr, 1, true)
    assert.equal(0, console({ data, "--rw", "-e", "kv.put('a', '1')" }).code)
    home:write("put.lua", "kv.put('a', kv.get 'a' .. '2') return kv.get 'a'")
    assert_output({ stdout = "12\n" }, console { data, "--rw", "-f", home.path .. "/put.lua" })
    assert.equal(1, console({ data, "-f", home.path .. "/put.lua" }).code)
  end)

  it("exits with 3 and prints one line if no node is running", function()
    local empty <close> = directory.new()
    local fake <close> = fake_node.listen()
    fake:die()
    assert_output({ code = 3, stderr = ("kvserver: %s: no node runs there; the node that created this socket has "
      .. "ended\n"):format(fake.path) }, console { fake.path })
    assert_output({ code = 3, stderr = ("kvserver: %s: no node runs there (there is no %s/admin.sock)\n"):format(
      empty.path, empty.path) }, console { empty.path })
    assert_output({ code = 3, stderr = "kvserver: /nowhere: expected an existing data directory or socket\n" },
      console { "/nowhere" })
  end)

  it("prints the error as JSON with -o json if no node is running", function()
    local result <const> = console { "/nowhere", "-o", "json" }
    local message <const> = "/nowhere: expected an existing data directory or socket"
    assert.same({ 3, { ok = false, kind = "no_node", message = message } },
      { result.code, json.decode(result.stderr) })
  end)

  it("ignores all input after \\q", function()
    assert_output({ stdout = "1\n" }, console({ data }, "1\n\\q\n2\n"))
  end)

  it("also accepts backslash commands on stdin", function()
    assert_output({ stdout = '"a"\n- a\n' }, console({ data }, "\\o json\n'a'\n\\o yaml\n{'a'}\n"))
    assert.same({ 1, "kvserver: \\p: unknown command (did you mean \\o?)\n" }, (function(result)
      return { result.code, result.stderr }
    end)(console({ data }, "\\p\n")))
  end)

  it("answers confirm() with yes if --yes is given; without --yes, confirm() needs a terminal", function()
    home:write("asks.lua", "local yes = confirm 'Really?' return yes")
    assert_output({ stdout = "true\n" }, console { data, "--yes", "-f", home.path .. "/asks.lua" })
    local result <const> = process.run {
      args = { "/usr/bin/setsid", process.self(), "--console", data, "-f", home.path .. "/asks.lua" },
    }
    assert.equal(1, result.code)
    assert.matches("asks.lua:1: Really? This question needs a terminal; use --yes to", result.stderr, 1, true)
  end)

  it("exits with 2 if the command line is wrong", function()
    local hint <const> = "Try kvserver --console --help.\n"
    assert_output({ code = 2, stderr = "kvserver: --keep-gong: unknown option "
      .. "(did you mean --keep-going?)\n" .. hint }, console { data, "--keep-gong" })
    local result <const> = console { "ftp://h:7000" }
    assert.equal(2, result.code)
    assert.matches("expected a URL such as https://HOST:PORT", result.stderr, 1, true)
    assert.equal(2, console({ ("x"):rep(108) }).code)
    assert.equal(2, child.run({ "--memory", "--console", data }).code)
  end)

  it("attaches to the node of ./kvdata by default", function()
    local result <const> = process.run {
      args = { "/bin/sh", "-c", 'ln -s data "$1/kvdata"; cd "$1"; "$0" --console -e 1', process.self(), home.path },
      timeout_ms = TIMEOUT_MS,
    }
    assert_output({ stdout = "1\n" }, result)
  end)

  it("cancels a statement that takes longer than --timeout", function()
    assert_output({ code = 1, stderr = "kvserver: timeout: the statement took more than 0.05 s\n" },
      console { data, "--timeout", "0.05", "-e", "while true do end" })
    assert_output({ stdout = "1\n" }, console { data, "--timeout", "5", "-e", "#who()" })
  end)

  it("exits with 130 on SIGINT, both while it runs code and while it waits for the node", function()
    local fake <close> = fake_node.listen()
    home:write("waits.lua", "io.stderr:write 'begun' status()")
    for _, arguments in ipairs {
      { "-e", "io.stderr:write 'begun' while true do end" }, { "-e", "io.stderr:write 'begun' status()" },
      { "-f", home.path .. "/waits.lua" },
    } do
      local c <close> = process.spawn { args = { process.self(), "--console", fake.path, table.unpack(arguments) } }
      wait_until(function() return c.stderr:find "begun" end)
      c:kill "sigint"
      assert_output({ code = 130, stderr = "begun" }, c:wait(TIMEOUT_MS))
    end
  end)

  it("exits with 3 if the node closes the connection during a command", function()
    local fake <close> = fake_node.listen(function(session) session:close() end)
    assert_output({ code = 3, stderr = "kvserver: (-e):1: status: the connection is closed\n" },
      console { fake.path, "-e", "status()" })
  end)

  it("exits with 3 if the socket's server is not a node, does not answer, or refuses the connection", function()
    for answer, expected in pairs {
      ["hello\n"] = "the node sent an invalid response: hello",
      ['{"ok":true,"result":7}\n'] = "this is not the admin socket of a node",
      ['{"ok":false,"err_msg":"too many connections: the limit is 64"}\n'] = "too many connections: the limit is 64",
      [""] = "no response in 0.05 s; the node may be hung",
    } do
      local fake <close> = fake_node.listen(nil, answer)
      assert_output({ code = 3, stderr = ("kvserver: %s: %s\n"):format(fake.path, expected) },
        console { fake.path, "--timeout", answer == "" and "0.05" or "5", "-e", "1" })
    end
  end)

  it("exits with 141, without a message, if its output is a closed pipe", function()
    local result <const> = shell [["$1" --console "$2" -e 'for i = 1, 20000 do print(i) end' | head -n 1
      echo "${PIPESTATUS[0]}"]]
    assert_output({ stdout = "1\n141\n" }, result)
  end)

  it("exits with 1 if its output cannot be written", function()
    for _, code in ipairs { "1", "print(1)" } do
      local result <const> = shell(('"$1" --console "$2" -e "%s" >/dev/full'):format(code))
      assert_output({ code = 1, stderr = "kvserver: cannot write: No space left on device\n" }, result)
    end
  end)

  it("warns if the node has a different version, and continues", function()
    local fake <close> = fake_node.listen(nil, { version = "9.9.9" })
    local result <const> = console { fake.path, "-e", "1" }
    assert.same({ 0, "1\n" }, { result.code, result.stdout })
    assert.matches("the node has version 9.9.9", result.stderr, 1, true)
  end)

  it("shows a prompt without a terminal if -i is given", function()
    local last_line <const> = ("n1 is still running (pid %d)\n"):format(node.pid)
    assert_output({ stdout = "n1 leader> 2\nn1 leader> \n", stderr = last_line },
      console({ data, "-i", "-X" }, "1 + 1\n"))
  end)

  it("describes all its options with --help", function()
    local result <const> = console { "--help" }
    assert.equal(0, result.code)
    for _, row in ipairs(require("kvserver.tools.console.options").rows) do
      assert.matches(row.flag .. " ", result.stdout, 1, true)
      assert.matches(row.help:match "^%S+ %S+", result.stdout, 1, true)
    end
  end)
end)
