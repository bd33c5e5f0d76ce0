-- Tests standard streams that are non-blocking pipes or sockets, as a Node.js parent passes them on.
local child = require "spec.support.child"
local kvctl = require "spec.support.kvctl"
local process = require "kvserver.process"

local TEXT <const> = ("x"):rep(500000)

-- Runs a program with one non-blocking stream, and copies between this stream and its own. libuv cannot do this,
-- because it makes the streams of a child blocking. The parent begins to read when the stream is full, and to write
-- when the program sleeps after it has read the first byte. It fails if the program leaves the stream blocking.
local PARENT <const> = [[
import os, select, socket, subprocess, sys, time
name, kind = sys.argv[1:3]
reader, writer = os.pipe() if kind == "pipe" else (end.detach() for end in socket.socketpair())
shared = reader if name == "stdin" else writer
os.set_blocking(shared, False)
program = subprocess.Popen(sys.argv[3:], **{name: shared})
def wait_until_stuck(*ends):
    while program.poll() is None:
        if not any(select.select(*ends, [], 0)) and ") S " in open(f"/proc/{program.pid}/stat").read(): return
        time.sleep(0.005)
if name == "stdin":
    os.write(writer, os.read(0, 1))
    wait_until_stuck([reader], [])
    if program.poll() is None: subprocess.run("cat", stdout=writer)
    os.close(writer)
else:
    wait_until_stuck([], [writer])
    subprocess.Popen("cat", stdin=reader, stdout=getattr(sys, name))
sys.exit(program.wait() or os.get_blocking(shared))
]]

for _, kind in ipairs { "pipe", "socket" } do
  describe("a non-blocking " .. kind, function()
    local function run(name, input, ...)
      local result <const> = process.run {
        args = { "python3", "-I", "-c", PARENT, name, kind, ... }, stdin = input, timeout_ms = 120000,
      }
      assert.equal(0, result.code, result.stderr:sub(-300))
      return result
    end

    it("gets all that a script prints and writes, in order, and the rest of its buffer at the end", function()
      local script <const> = "local x = ('x'):rep(500000) io.write 'a' print(x, 1) io.write(x, 'z') io.stderr:write(x)"
      assert(run("stdout", script, process.self(), "-").stdout == "a" .. TEXT .. "\t1\n" .. TEXT .. "z")
      assert.equal(#TEXT, #run("stderr", script, process.self(), "-").stderr)
    end)

    it("carries a whole value to kvctl, and a whole backup from kvctl and to --inspect #long", function()
      local node <close> = child.node { "--memory" }
      local endpoints <const> = "--endpoints=127.0.0.1:" .. node.port
      run("stdin", TEXT, kvctl.PATH, endpoints, "--timeout=1m", "put", "a", "-")
      local backup <const> = run("stdout", nil, kvctl.PATH, endpoints, "--timeout=1m", "backup", "-").stdout
      assert.equal(#TEXT, #backup:match '"value":"(x*)"')
      run("stdin", backup, process.self(), "--inspect", "-")
    end)
  end)
end
