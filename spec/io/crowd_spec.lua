-- Tests the size at which the receive buffers of new connections start, on real sockets. The kernel is the judge.
local child = require "spec.support.child"
local process = require "kvserver.process"
local uv = require "luv"

-- Opens `crowd` connections and then another one, which uploads to the stopped node. Prints how many bytes the node's
-- socket has taken, and the largest window that it can announce.
local PROBE <const> = [=[
import os, signal, socket, sys, time
port, pid, crowd = map(int, sys.argv[1:])
def connect():
    client = socket.create_connection(("127.0.0.1", port))
    client.sendall(b"GET /livez HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
    client.recv(999)
    return client
clients = [connect() for _ in range(crowd + 2)]
last = clients[-1]
os.kill(pid, signal.SIGSTOP)
while open(f"/proc/{pid}/stat").read().split()[2] != "T": time.sleep(0.001)
last.send(b"x" * 100000, socket.MSG_DONTWAIT)
time.sleep(0.1)
ends = ["0100007F:%04X" % port, "0100007F:%04X" % last.getsockname()[1]]
taken = [int(row[4].split(":")[1], 16) for row in map(str.split, open("/proc/net/tcp")) if row[1:3] == ends][0]
os.kill(pid, signal.SIGCONT)
print(taken, 65536 << (last.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 8)[6] & 15))
]=]

local function probe(memory, crowd)
  local node <close> = child.node { "--memory", "--max-memory-bytes", memory }
  local ended <const> = process.run {
    args = { "python3", "-c", PROBE, tostring(node.port), tostring(node.pid), tostring(crowd) }, timeout_ms = 60000,
  }
  assert.equal("", ended.stderr)
  local taken <const>, window <const> = ended.stdout:match "(%d+) (%d+)"
  return tonumber(taken), tonumber(window)
end

describe("a new connection #long", function()
  local major <const>, minor <const> = uv.os_uname().release:match "^(%d+)%.(%d+)"
  if major * 1000 + minor < 5014 then return pending "needs Linux 5.14" end

  it("starts with the usual buffer at an idle node with 256 MiB", function()
    assert.is_true(probe("256MiB", 0) > 32768)
  end)

  it("starts small if a crowd would not fit, and its window can still grow", function()
    local taken <const>, window <const> = probe("256MiB", 500)
    assert.is_true(taken <= 32768, taken)
    assert.is_true(window >= 1 << 20, window)
  end)
end)
