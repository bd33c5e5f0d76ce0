-- Tests the messages that a node sends to the service manager (systemd) that started it: READY=1 and STOPPING=1.

local datagram = require "native.datagram"
local directory = require "spec.support.directory"
local process = require "kvserver.process"
local task = require "kvserver.task"
local unixsocket = require "kvserver.unixsocket"
local uv = require "luv"

local WAIT_MS <const> = 60000

local function start(address, ...)
  return process.spawn {
    args = { process.self(), "--memory", "--listen", "127.0.0.1:0", ... }, env = { NOTIFY_SOCKET = address },
  }
end

local function next_datagram(socket)
  local text
  task.wait_until(function()
    text = socket:receive()
    return text
  end, WAIT_MS)
  return text
end

local function expect_both_messages(address)
  local manager <close> = datagram.bind(address)
  local node <close> = start(address)
  node:wait_line("ready on http://", WAIT_MS)
  assert.equal("READY=1", next_datagram(manager))
  assert.is_nil(manager:receive())
  node:kill("sigterm")
  assert.equal("STOPPING=1", next_datagram(manager))
  assert.equal(0, assert(node:wait(WAIT_MS)).code)
  assert.is_nil(manager:receive())
end

describe("a node with NOTIFY_SOCKET", function()
  it("sends READY=1 once when it is ready, and STOPPING=1 once when it stops", function()
    local home <close> = directory.new()
    expect_both_messages(home.path .. "/notify")
  end)

  it("starts and stops even if the socket's queue is full, and sends READY=1 once the queue has free space", function()
    local home <close> = directory.new()
    local address <const> = home.path .. "/notify"
    local manager <close> = datagram.bind(address)
    while unixsocket.send(address, "full") do end
    local node <close> = start(address)
    node:wait_line("ready on http://", WAIT_MS)
    local text
    repeat text = next_datagram(manager) until text ~= "full"
    assert.equal("READY=1", text)
    while unixsocket.send(address, "full") do end
    node:kill "sigterm"
    local result <const> = assert(node:wait(WAIT_MS))
    assert.equal(0, result.code)
    assert.not_matches("not_sent", result.stderr, 1, true)
  end)

  it("can send to an abstract socket, which has no file", function()
    expect_both_messages(("@kvserver-spec-%d"):format(uv.os_getpid()))
  end)

  it("does not send READY=1 if its start fails", function()
    local home <close> = directory.new()
    local manager <close> = datagram.bind(home.path .. "/notify")
    local node <close> = start(home.path .. "/notify", "--fixed-leader", "n2")
    assert.equal(2, assert(node:wait(WAIT_MS)).code)
    assert.is_nil(manager:receive())
  end)

  it("starts and stops even if the socket does not exist, and logs the error", function()
    local node <close> = start("/nowhere/notify")
    node:wait_line("ready on http://", WAIT_MS)
    node:kill("sigterm")
    local result = assert(node:wait(WAIT_MS))
    assert.equal(0, result.code)
    assert.matches("not_sent.-READY=1.-/nowhere/notify: No such file", result.stderr)
    assert.matches("not_sent.-STOPPING=1", result.stderr)
  end)
end)

describe("kvserver.unixsocket's send", function()
  it("returns an error for an address that is invalid or too long", function()
    assert.same({ nil, "notify: expected an absolute path, or @ and a name" }, { unixsocket.send("notify", "x") })
    local long <const> = "/" .. ("x"):rep(107)
    assert.same({ nil, long .. ": the address of a socket must have at most 107 bytes" },
      { unixsocket.send(long, "x") })
  end)

  it("accepts an address of the maximum length", function()
    local name <const> = ("@%d-"):format(uv.os_getpid())
    local address <const> = name .. ("x"):rep(107 - #name)
    local receiver <close> = datagram.bind(address)
    assert.is_true(unixsocket.send(address, "all of\0it"))
    assert.equal("all of\0it", receiver:receive())
  end)
end)
