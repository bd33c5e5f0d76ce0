--- Measures what hostile clients of HTTP/2 (streams_attacker.lua) cost another client, and the memory of the leader.
local client = require "kvserver.client"
local peers = require "spec.bench.peers"
local process = require "kvserver.process"
local usage = require "spec.bench.usage"
local wrk = require "spec.bench.wrk"

local TIMEOUT_MS <const> = 30000
local CONNECTIONS_BYTES <const> = 128 << 20

-- Returns the part for an attack whose streams ask for a value of this size.
local function part(attack, value_bytes, label)
  return { attack, function(b)
    local nodes <close> = peers.kvserver { size = 3, options = { "--connections-bytes", tostring(CONNECTIONS_BYTES) } }
    local writer <close> = client.connect(nodes.address)
    assert(writer:put("wanted", ("x"):rep(value_bytes)).ok)
    local load <const> = wrk.runner(nodes, { method = "PUT", connections = 16, pause_ms = 10 })
    local pid <const> = nodes.processes[nodes.leader].pid
    local before_mb
    local got <const> = b:rounds { { "alone", run = load }, { "attacked", run = function(seconds)
      before_mb = before_mb or usage.memory_mb(pid)
      local attacker <close> = peers.spawn { -- with the lowest priority, as in tls.lua
        "nice", "-n19", process.self(), "--script", "spec/bench/streams_attacker.lua", attack, nodes.address,
        "wanted",
      }
      attacker:wait_line("attacking\n", TIMEOUT_MS)
      local measured <const> = load(seconds)
      attacker:kill "sigterm"
      measured.streams = tonumber((attacker:wait_line("opened (%d+)\n", TIMEOUT_MS)))
      measured.growth_mb = select(2, usage.memory_mb(pid)) - before_mb
      measured.limit_mb = CONNECTIONS_BYTES / 1e6
      return measured
    end } }
    local attacked <const> = got.attacked
    b:row { "p99 of PUT beside " .. label, "ms", attacked.p99_ms, "no attack", got.alone.p99_ms, at_most = 3 }
    b:row { "further memory of the leader beside " .. label, "MB", attacked.growth_mb, "--connections-bytes",
      attacked.limit_mb, at_most = 1 }
    if attack == "resets" then b:row { "streams that the flood has sent in a round", "", attacked.streams } end
  end }
end

return { part("unread", 1 << 20, "1,000 streams that never read"), part("resets", 100, "a flood of resets") }
