-- Tests what the sockets of a node ask of the kernel.
local child = require "spec.support.child"
local directory = require "spec.support.directory"
local httpclient = require "kvserver.httpclient"
local own_host = require("kvserver.cluster").own_host
local process = require "kvserver.process"
local rawsocket = require "native.rawsocket"
local server = require "kvserver.server"
local surroundings = require "spec.support.surroundings"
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
    assert.equal(147, limit_of(node))
    wait_until(function() return node.stderr:find "few_descriptors max_connections=147 wanted=10000" end)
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

  local WATCH <const> = "GET /watch?key=quiet&wait=10m HTTP/1.1\r\nHost: localhost\r\n\r\n"

  -- Opens watches from one address, and waits until the node serves all of them.
  local function watch(node, count)
    local client <close>, crowd <const> = httpclient.open { host = node.host, port = node.port }, {}
    local function watchers() return tonumber(client:request { target = "/status" }.body:match '"watchers":(%d+)') end
    assert.equal(0, watchers())
    for i = 1, count do
      crowd[i] = rawsocket.open { host = node.host, port = node.port }
      crowd[i]:send(WATCH)
    end
    wait_until(function() return watchers() == count end)
    return setmetatable(crowd, { __close = function()
      for _, socket in ipairs(crowd) do socket:close() end
    end })
  end

  it("serves about 900 connections with 1,024 descriptors, even from one address", function()
    local _ <close> = assert(server.start { listen = "127.0.0.1:0" }) -- raises the limit of this process
    local node <close> = child.node(OPTIONS, { prefix = "ulimit -n 1024; exec" })
    assert.is_true(limit_of(node) >= 900)
    local _ <close> = watch(node, 890)
  end)

  it("takes descriptors from its clients when the cluster grows #long", function()
    local host <const> = own_host()
    local node <close> = child.node(OPTIONS, { prefix = "ulimit -n 256; exec", host = host, grows = true })
    local _ <close> = watch(node, 140)
    local others <close> = setmetatable({}, { __close = function(list)
      for _, other in ipairs(list) do other:__close() end
    end })
    for i = 1, 3 do
      others[i] = child.node({ "--memory", "--id", "m" .. i, "--join", node.address }, { host = host })
      wait_until(function() return others[i].stderr:find "event=added" end)
    end
    wait_until(function() return node.stderr:find "few_descriptors max_connections=137" end)
    wait_until(function() -- the state 08 is CLOSE_WAIT
      return select(2, directory.read_file("/proc/net/tcp"):gsub((":%04X 08 "):format(node.port), "")) >= 140 - 137
    end)
    assert.is_nil(node.stderr:find "accept_failed")
  end)

  it("keeps a limit that fits after it has raised the soft limit", function()
    local node <close> = child.node({ "--memory", "--max-connections", "600" },
      { prefix = "ulimit -n 1024; ulimit -S -n 128; exec" })
    assert.equal(600, limit_of(node))
  end)
end)

describe("a node that listens on [::]", function()
  -- Runs in a network namespace that has only a loopback device. Returns which ways lead to the node.
  local function ways(setup, env)
    local result <const> = process.run { env = env, timeout_ms = 120000, args = {
      "unshare", "--map-root-user", "--net", "sh", "-ec", "ip link set lo up; " .. setup .. [=[;
      cd "$(mktemp -d)"; trap 'kill $!; wait; rm -r "$PWD"' EXIT
      mkfifo ready; "$0" --listen "[::]:7000" --insecure >ready & read -r _ <ready
      for host in 127.0.0.1 "[::1]"; do curl -sfgo /dev/null --noproxy "*" "$host:7000/livez" && echo "$host"; done
      "$0" --console kvdata -e "backup 'b'" >/dev/null && echo console]=], process.self() } }
    return (result.stdout:gsub("\n", " "))
  end

  if process.run { args = { "unshare", "--map-root-user", "--net", "ip", "link", "set", "lo", "up" } }.code ~= 0 then
    return pending "cannot be tested here: it needs a network namespace"
  end

  it("serves both families", function()
    assert.equal("127.0.0.1 [::1] console ", ways ":")
  end)

  it("serves IPv4 and its console if IPv6 is turned off, or is missing in the kernel", function()
    local off <const> = "echo 1 >/proc/sys/net/ipv6/conf/lo/disable_ipv6"
    local around <close> = surroundings.new { no_ipv6 = true }
    assert.equal("127.0.0.1 console ", ways(off))
    assert.equal("127.0.0.1 console ", ways(off, around.env))
  end)
end)
