--- Measures PUT through Consul's API on three durable nodes, and compares it with:
--
--   * three Consul servers on the same disk, if the program `consul` is on PATH
--   * the native route of the same nodes
--   * the same route while 5,000 blocking reads wait for other keys
--
-- Each write changes its key; see load.lua.

local peers = require "spec.bench.peers"
local task = require "kvserver.task"
local uv = require "luv"
local wrk = require "spec.bench.wrk"

local READS <const> = 5000
local AT_ONCE <const> = 200 -- number of connections that are opened at the same time
local TIMEOUT_MS <const> = 30000

local function await_watchers(nodes, count)
  assert(task.wait_until(function() return (nodes.cluster:status(nodes.leader) or {}).watchers == count end,
    TIMEOUT_MS), ("expected %d waiting reads at the leader"):format(count))
end

-- Starts the blocking reads at the leader; half of them wait for a key, and half for a prefix. Returns a `<close>`
-- value. Its field `ended` is the number of reads that have got a response.
local function start_reads(nodes)
  local host <const>, port <const> = nodes.url:match "//(.*):(%d+)$"
  local index <const> = nodes.cluster:status(nodes.leader).last_applied
  local reads <const> = { ended = 0 }
  for number = 1, READS do
    local socket <const> = uv.new_tcp()
    reads[number] = socket
    socket:connect(host, math.tointeger(port), function(why)
      assert(not why, why)
      socket:write(("GET /v1/kv/other-%d/?index=%d&wait=10m%s HTTP/1.1\r\nHost: localhost\r\n\r\n"):format(number,
        index, number % 2 == 0 and "&recurse" or ""))
      socket:read_start(function()
        socket:read_stop()
        reads.ended = reads.ended + 1
      end)
    end)
    if number % AT_ONCE == 0 then await_watchers(nodes, number) end
  end
  return setmetatable(reads, { __close = function()
    for _, socket in ipairs(reads) do socket:close() end
  end })
end

local function puts(b)
  local nodes <close> = peers.kvserver { durable = true }
  local function consul() return b:keep("consul", peers.consul) end
  local own <const> = wrk.runner(nodes, { method = "CONSUL_PUT" })
  local got <const> = b:rounds {
    warm_up = true,
    { "consul", needs = { "consul" }, run = wrk.runner(consul, { method = "CONSUL_PUT" }) },
    { "native", run = wrk.runner(nodes, { method = "PUT" }) },
    { "own", run = own },
    { "waiting", run = function(seconds)
      local measured
      do
        local reads <close> = start_reads(nodes)
        measured = own(seconds)
        assert(reads.ended == 0, "blocking reads have ended without a change")
      end
      await_watchers(nodes, 0)
      return measured
    end },
  }
  local figure <const> = "PUT through Consul's API, three durable nodes"
  b:row { figure, "/s", got.own.rate, "Consul", got.consul.rate, at_least = 5 }
  b:row { figure, "/s", got.own.rate, "the native route", got.native.rate, at_least = 0.9 }
  b:row { "the same, with 5,000 blocking reads", "/s", got.waiting.rate, "no reads", got.own.rate, at_least = 0.8 }
end

return { { "consul", puts } }
