-- Tests what the sockets of a node ask of the kernel.
local child = require "spec.support.child"
local httpclient = require "kvserver.httpclient"
local rawsocket = require "native.rawsocket"
local wait_until = require "spec.support.wait_until"

local OPTIONS <const> = { "--memory", "--request-timeout-ms", "600000", "--idle-timeout-ms", "600000" }

local function limit_of(node)
  local client <close> = httpclient.open { port = node.port }
  return tonumber(client:request { target = "/metrics" }.body:match "\nkvserver_http_connections_max (%d+)")
end

describe("a quiet connection", function()
  it("has a keepalive timer at both ends", function()
    local node <close> = child.node(OPTIONS)
    local client <close> = httpclient.open { port = node.port }
    assert.equal(200, client:request { target = "/livez" }.status)
    local port <const> = (":%04X"):format(node.port)
    for _, ends in ipairs { port .. " %S+", port } do
      wait_until(function()
        local sockets <close> = assert(io.open "/proc/net/tcp")
        return sockets:read "a":find(ends .. " 01 %S+ 02:") -- established, with the timer of kind 2
      end)
    end
  end)
end)

describe("a node with few descriptors", function()
  it("lowers its limit of connections, so that a member gets in after a crowd of clients", function()
    local node <close> = child.node(OPTIONS, { prefix = "ulimit -n 256; exec" })
    assert.equal(46, limit_of(node))
    wait_until(function() return node.stderr:find "few_descriptors max_connections=46 wanted=10000" end)
    local crowd <const> = {}
    for i = 1, 300 do
      crowd[i] = rawsocket.open { port = node.port }
      crowd[i]:send "GET /watch?key=quiet&wait=10m HTTP/1.1\r\nHost: localhost\r\n\r\n"
    end
    local member <close> = httpclient.open { port = node.port }
    assert.equal(415, member:request { method = "POST", target = "/raft/request_vote", body = "" }.status)
    assert.is_nil(node.stderr:find "accept_failed")
    for _, socket in ipairs(crowd) do socket:close() end
  end)

  it("keeps a limit that fits after it has raised the soft limit", function()
    local node <close> = child.node({ "--memory", "--max-connections", "600" },
      { prefix = "ulimit -n 1024; ulimit -S -n 128; exec" })
    assert.equal(600, limit_of(node))
  end)
end)
